//! The settings that concern the groups.

use std::sync::LazyLock;
use std::time::Duration;

use bailiwick_group::group::{Eviction, Fsync, Tuning};
use bailiwick_keyspace::AccessPolicy;

use super::{EvictionPolicy, Settings, Storage};
use crate::{open_files, system};

/// A value without pages can exceed `maxmemory` by about this much, so a paged one may, too.
const VALUE_EXCESS_BYTES: u64 = 64 << 20;

static MACHINE_BYTES: LazyLock<u64> = LazyLock::new(system::usable_memory_bytes);

/// Returns the settings that concern the groups.
#[must_use]
pub fn tuning(settings: &Settings) -> Tuning {
    use EvictionPolicy as P;
    let policy = settings.maxmemory_policy;
    let volatile = policy.is_volatile();
    Tuning {
        fsync: match settings.fsync {
            _ if settings.storage == Storage::Memory => Fsync::Never,
            super::Fsync::Always => Fsync::Always,
            super::Fsync::Interval => Fsync::Interval,
            super::Fsync::Never => Fsync::Never,
        },
        max_memory_bytes: settings.maxmemory_bytes,
        is_tiered: settings.storage == Storage::Tiered,
        spill_above_bytes: settings.spill_above_bytes,
        whole_value_bytes: VALUE_EXCESS_BYTES.saturating_add(match settings.maxmemory_bytes {
            0 => *MACHINE_BYTES / 2,
            limit => limit,
        }),
        followed_value_bytes: VALUE_EXCESS_BYTES
            .saturating_add(settings.maxmemory_bytes.max(*MACHINE_BYTES / 2)),
        eviction: match policy {
            P::NoEviction => Eviction::None,
            P::AllkeysLru | P::VolatileLru => Eviction::LeastRecent { volatile },
            P::AllkeysLfu | P::VolatileLfu => Eviction::LeastFrequent { volatile },
            P::AllkeysRandom | P::VolatileRandom => Eviction::Random { volatile },
            P::VolatileTtl => Eviction::NearestExpiry,
        },
        eviction_samples: settings.maxmemory_samples,
        access: if policy.is_lfu() {
            AccessPolicy::Frequency {
                log_factor: settings.lfu_log_factor,
                decay_minutes: settings.lfu_decay_time_minutes,
            }
        } else {
            AccessPolicy::Recency
        },
        checkpoint_log_bytes: settings.checkpoint_log_bytes(),
        checkpoint_log_extra_bytes: match settings.checkpoint_log_size_bytes {
            0 => open_files::extra_checkpoint_log_bytes(),
            _ => 0,
        },
        disk_reserve_bytes: settings.disk_reserve_bytes,
        request_timeout: Duration::from_millis(settings.request_timeout_ms),
        open_transfer_bytes_per_s: settings.open_transfer_rate_bytes,
        busy_ms: settings.busy_reply_threshold_ms,
        reply_limits: settings.reply_limits(),
        skipped_entries: settings.skip_entries.clone(),
        lease_reads: settings.lease_reads,
        thrifty_replication: settings.thrifty_replication,
    }
}
