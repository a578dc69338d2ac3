//! Sections of INFO about the current state: server, clients, memory, persistence, cluster.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use bailiwick_cluster::cluster_node::ClusterNode;
use bailiwick_control::upgrade::UpgradeStatus;
use bailiwick_directory::cluster_file::Port;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::group::{Group, Totals};
use bailiwick_keyspace::slot_range::{SlotRange, prefix_of};
use bailiwick_replication::Level;
use bailiwick_replication::link::LinkState;
use bailiwick_settings::clock;
use bailiwick_settings::config::EvictionPolicy;
use bailiwick_settings::config::Storage;
use bailiwick_settings::system;
use bailiwick_state_machine::commands::Scripts;

use super::{Lines, newer, percent, ratio, redis};
use crate::commands::basic::{REDIS_VERSION, mode_name};
use crate::commands::cluster::upgrade::finishes_in_s;
use crate::commands::group::overview::Overview;
use crate::commands::memory::committed_bytes;
use crate::counters::clients::CLIENTS;
use crate::counters::memory::{LIMIT, MACHINE, RESIDENT, USED};
use crate::node::Node;
use crate::node::key_counts::{self, Detail};
use crate::residency::breaches;

const SECONDS_A_DAY: u64 = 24 * 3600;
/// Bits of the access clock that Redis would show.
const LRU_CLOCK_MASK: i64 = 0xff_ffff;
/// Frequency of Redis's housekeeping, per second; ours has no single rate.
const HZ: u32 = 10;
/// The allocator of the binary.
pub(super) const ALLOCATOR: &str = "mimalloc";

pub(crate) fn server(node: &Node, came_by: Port, lines: &mut Lines) {
    let settings = node.settings.load();
    let uptime_s = node.started.elapsed().as_secs();
    // Redis also shows the plain port to clients that use TLS, if there is one.
    let order = if came_by.is_for_clusters() {
        [Port::Cluster, Port::ClusterTls]
    } else {
        [Port::Plain, Port::Tls]
    };
    let mut addresses = order.iter().flat_map(|port| node.addresses(*port));
    let port = addresses
        .next()
        .map_or(settings.port, |address| address.port());
    let executable = std::env::current_exe().unwrap_or_default();
    let file = node.settings.file().unwrap_or_else(|| "".as_ref());
    let now_us = clock::now_us();
    lines.field("redis_version", REDIS_VERSION);
    lines.field("bailiwick_version", env!("CARGO_PKG_VERSION"));
    lines.field("bailiwick_level", Level::CURRENT);
    let upgrade = UpgradeStatus::known_to(&node.core);
    lines.field("upgrade_level", upgrade.level);
    lines.field("upgrade_old_nodes", upgrade.old.len());
    lines.field("upgrade_finishes_in_seconds", finishes_in_s(&upgrade));
    lines.field("redis_git_sha1", "00000000");
    lines.field("redis_git_dirty", 0);
    lines.field("redis_mode", mode_name(came_by));
    lines.field("os", system::description());
    lines.field("arch_bits", usize::BITS);
    lines.field("multiplexing_api", "epoll");
    lines.field("process_id", std::process::id());
    let supervisor = system::notify_socket().map_or("no", |_| "systemd");
    lines.field("process_supervised", supervisor);
    lines.field("run_id", &node.run_id);
    lines.field("tcp_port", port);
    lines.field("server_time_usec", now_us);
    lines.field("clock_offset_ms", largest_clock_offset_ms(node));
    lines.field("uptime_in_seconds", uptime_s);
    lines.field("uptime_in_days", uptime_s / SECONDS_A_DAY);
    lines.field("hz", HZ);
    lines.field("configured_hz", HZ);
    lines.field("lru_clock", (now_us / 1_000_000) & LRU_CLOCK_MASK);
    lines.field("executable", executable.display());
    lines.field("config_file", file.display());
    lines.field("io_threads_active", 0);
    newer::server(lines);
    lines.field("worker_threads", settings.worker_threads());
    let kinds = [Port::Plain, Port::Cluster, Port::Tls, Port::ClusterTls];
    let all = kinds.iter().flat_map(|kind| {
        node.addresses(*kind)
            .iter()
            .map(move |address| (kind, address))
    });
    for (number, (kind, address)) in all.enumerate() {
        let (ip, port) = (address.ip(), address.port());
        let name = if kind.uses_tls() { "tls" } else { "tcp" };
        lines.field(
            &format!("listener{number}"),
            format_args!("name={name},bind={ip},port={port}"),
        );
    }
    if !settings.unixsocket.is_empty() {
        let count: usize = kinds.iter().map(|kind| node.addresses(*kind).len()).sum();
        let listener = format_args!("name=unix,bind={}", settings.unixsocket);
        lines.field(&format!("listener{count}"), listener);
    }
}

pub(crate) fn clients(node: &Node, lines: &mut Lines) {
    lines.counters(CLIENTS, node);
    lines.field("clients_in_timeout_table", 0);
    lines.field("monitors", node.monitors.len());
    redis::clients(node, lines);
    newer::clients(node, lines);
}

/// Memory figures, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Memory {
    /// Memory that counts against `maxmemory`: all groups and open prefixes.
    pub(crate) used: u64,
    /// Highest observed value of `used`.
    pub(crate) peak: u64,
    /// Part of `used` that is not keys and values.
    pub(crate) overhead: u64,
    /// Resident memory of the process.
    pub(crate) resident: u64,
    /// Resident memory before there was any data.
    pub(crate) startup: u64,
    /// Memory that the allocator has from the system.
    pub(crate) committed: u64,
    pub(crate) keys: u64,
}

impl Memory {
    pub(crate) fn of(node: &Node) -> Self {
        let used = (USED.read)(node);
        let databases = key_counts::of_node(node, Detail::Structure);
        let overhead: u64 = databases.values().map(|it| it.structure_bytes).sum();
        Self {
            used,
            peak: node.peak_memory_bytes.load(Ordering::Relaxed),
            // The two were read one after the other, so they may not fit.
            overhead: overhead.min(used),
            resident: (RESIDENT.read)(node),
            startup: node.startup_bytes,
            committed: committed_bytes(),
            keys: databases.values().map(|it| it.keys).sum(),
        }
    }

    pub(crate) fn dataset(&self) -> u64 {
        self.used - self.overhead
    }

    /// Returns the minimum that the process needs: for itself, and for the data.
    pub(crate) fn needed(&self) -> u64 {
        self.startup + self.used
    }

    /// Returns resident memory as a multiple of the needed memory.
    pub(crate) fn fragmentation(&self) -> f64 {
        ratio(self.resident, self.needed())
    }
}

pub(crate) fn memory(node: &Node, lines: &mut Lines) {
    let settings = node.settings.load();
    let memory = Memory::of(node);
    lines.bytes(USED.info_name, memory.used);
    lines.bytes(RESIDENT.info_name, memory.resident);
    lines.bytes("used_memory_peak", memory.peak);
    lines.field("used_memory_peak_perc", percent(memory.used, memory.peak));
    lines.field("used_memory_overhead", memory.overhead);
    lines.field("used_memory_startup", 0);
    lines.field("used_memory_dataset", memory.dataset());
    lines.field(
        "used_memory_dataset_perc",
        percent(memory.dataset(), memory.used),
    );
    lines.bytes(MACHINE.info_name, (MACHINE.read)(node));
    lines.bytes("used_memory_lua", 0);
    lines.bytes("used_memory_scripts", 0);
    lines.field("number_of_cached_scripts", cached_scripts(node));
    let state = node.core.group().and_then(|group| group.glance());
    let scripts = state.as_ref().map(|state| &state.scripts);
    let count = |of: fn(&Scripts) -> usize| scripts.map_or(0, of);
    lines.field("number_of_functions", count(Scripts::functions));
    lines.field("number_of_libraries", count(Scripts::library_count));
    drop(state);
    lines.bytes(LIMIT.info_name, (LIMIT.read)(node));
    lines.field("maxmemory_policy", policy_name(settings.maxmemory_policy));
    let fragmentation = memory.fragmentation();
    lines.field(
        "mem_fragmentation_ratio",
        format_args!("{fragmentation:.2}"),
    );
    let fragmented = memory.resident as i64 - memory.needed() as i64;
    lines.field("mem_fragmentation_bytes", fragmented);
    redis::memory(&memory, lines);
    lines.field("mem_not_counted_for_evict", 0);
    let backlog = node.replicas.feed().map_or(0..0, |feed| feed.offsets());
    lines.field("mem_replication_backlog", backlog.end - backlog.start);
    lines.field("mem_total_replication_buffers", 0);
    lines.field("mem_clients_slaves", 0);
    lines.field("mem_clients_normal", client_bytes(node));
    newer::memory(node, lines);
    lines.field("mem_cluster_links", 0);
    lines.field("mem_aof_buffer", 0);
    lines.field("mem_allocator", ALLOCATOR);
    let is_defragmenting = &node.core.group_replicas.memory().is_defragmenting;
    let is_defragmenting = is_defragmenting.load(Ordering::Relaxed);
    lines.field("active_defrag_running", u8::from(is_defragmenting));
    lines.field("lazyfree_pending_objects", 0);
    lines.field("lazyfreed_objects", 0);
}

/// Counts the different scripts in this node's groups.
fn cached_scripts(node: &Node) -> usize {
    let (groups, mut names) = (node.core.group_replicas.all(), BTreeSet::new());
    for state in groups.values().filter_map(|group| group.glance()) {
        names.extend(state.scripts.names());
    }
    names.len()
}

/// Returns the memory of connections, including buffers in use.
pub(crate) fn client_bytes(node: &Node) -> u64 {
    let clients = node.clients.all();
    let bytes = clients.iter().map(|client| {
        let counters = [
            &client.input_bytes,
            &client.output_bytes,
            &client.queued_bytes,
        ];
        let buffers: u64 = counters
            .iter()
            .map(|bytes| bytes.load(Ordering::Relaxed))
            .sum();
        size_of_val(&**client) as u64 + buffers
    });
    bytes.sum()
}

fn policy_name(policy: EvictionPolicy) -> &'static str {
    use EvictionPolicy as P;
    match policy {
        P::NoEviction => "noeviction",
        P::AllkeysLru => "allkeys-lru",
        P::AllkeysLfu => "allkeys-lfu",
        P::AllkeysRandom => "allkeys-random",
        P::VolatileLru => "volatile-lru",
        P::VolatileLfu => "volatile-lfu",
        P::VolatileRandom => "volatile-random",
        P::VolatileTtl => "volatile-ttl",
    }
}

pub(super) fn persistence(node: &Node, overview: &Overview<'_>, lines: &mut Lines) {
    // A member of a group may have loaded its state and still have to find the others before it
    // serves.
    if node.attention.has(Condition::Loading) {
        loading(node, lines);
    } else {
        lines.field("loading", 0);
        lines.field("async_loading", 0);
    }
    download(overview, lines);
    lines.field("restore_staged_keys", staged_keys(node));
    let Some(group) = node.core.group() else {
        return;
    };
    checkpoints(node, group, lines);
    log(node, group, lines);
    redis::persistence(node, lines);
}

/// Counts the keys of a restore in this node's groups. One is left out while a script keeps it busy.
fn staged_keys(node: &Node) -> usize {
    let groups = node.core.group_replicas.all();
    let states = groups.values().filter_map(|group| group.glance());
    states.map(|state| state.keyspace.shadow_len()).sum()
}

/// Writes the progress of a checkpoint that another member is sending, if there is one.
fn download(overview: &Overview<'_>, lines: &mut Lines) {
    let Some(download) = overview.description.download else {
        return;
    };
    let (received, total) = (download.received_bytes, download.total_bytes);
    lines.field("checkpoint_transfer_source", download.source);
    lines.field("checkpoint_transfer_index", download.index);
    lines.field("checkpoint_transfer_bytes", received);
    lines.field("checkpoint_transfer_total_bytes", total);
    lines.field("checkpoint_transfer_perc", percent(received, total));
}

/// Adds up a counter of all groups of this node.
fn total(node: &Node, counter: fn(&Totals) -> &AtomicU64) -> u64 {
    let groups = node.core.group_replicas.all();
    groups
        .values()
        .map(|it| counter(it.totals()).load(Ordering::Relaxed))
        .sum()
}

fn checkpoints(node: &Node, group: &Group, lines: &mut Lines) {
    let status = group.checkpoints().status();
    let changes = total(node, |it| &it.changes);
    let saved = total(node, |it| &it.changes_at_checkpoint);
    let last_time_ms = last_save_ms(node, group);
    let last_s = if status.completed == 0 {
        -1
    } else {
        (status.last_duration_ms / 1000) as i64
    };
    let since_start_s = boot_ns().saturating_sub(status.started_ns) / 1_000_000_000;
    let current_s = if status.in_progress {
        since_start_s as i64
    } else {
        -1
    };
    let has_failed = status.last_failed || node.saves.has_failed();
    let outcome = if has_failed { "err" } else { "ok" };
    // As for LASTSAVE, checkpoints count until there is a file.
    let unsaved = match node.saves.last_ms() {
        Some(_) => node.saves.unsaved_changes(&node.core),
        None if node.settings.load().storage == Storage::Memory => changes,
        None => changes.saturating_sub(saved),
    };
    lines.field("rdb_changes_since_last_save", unsaved);
    let is_saving = status.in_progress || node.saves.are_running();
    lines.field("rdb_bgsave_in_progress", u8::from(is_saving));
    lines.field("rdb_last_save_time", last_time_ms / 1000);
    lines.field("rdb_last_bgsave_status", outcome);
    lines.field("rdb_last_bgsave_time_sec", last_s);
    lines.field("rdb_current_bgsave_time_sec", current_s);
    let saves = match node.settings.load().storage {
        Storage::Disk | Storage::Tiered => status.completed,
        Storage::Memory => node.saves.completed(),
    };
    lines.field("rdb_saves", saves);
    lines.field("rdb_last_cow_size", 0);
    lines.field("checkpoint_last_size", status.last_bytes);
    lines.field("checkpoint_last_duration_ms", status.last_duration_ms);
}

/// Returns when the last RDB file was complete. Before the first it is the time of the last
/// checkpoint or else, as in Redis, of the node's start.
pub(crate) fn last_save_ms(node: &Node, group: &Group) -> i64 {
    if let Some(at_ms) = node.saves.last_ms() {
        return at_ms;
    }
    match (
        group.checkpoints().status().last_time_ms,
        node.settings.load().storage,
    ) {
        (0, _) | (_, Storage::Memory) => {
            clock::now_ms() - node.started.elapsed().as_millis() as i64
        }
        (at_ms, _) => at_ms,
    }
}

/// A group is left out while a script holds its state.
fn largest_clock_offset_ms(node: &Node) -> i64 {
    let groups = node.core.group_replicas.all();
    let own = groups.values().filter(|it| it.standing().takes_part());
    let offsets = own.filter_map(|it| Some(it.state_unless_held()?.keyspace.clock_offset.0));
    offsets.max_by_key(|it| it.unsigned_abs()).unwrap_or(0)
}

/// Writes the fields of Redis's append-only file, whose place the log takes; a checkpoint takes
/// that of its rewrite.
fn log(node: &Node, group: &Group, lines: &mut Lines) {
    let groups = node.core.group_replicas.all();
    let statuses = || groups.values().map(|it| it.checkpoints().status());
    let is_rewriting = statuses().any(|it| it.in_progress);
    let has_failed = statuses().any(|it| it.last_failed);
    let refused = total(node, |it| &it.refused_commits) > 0;
    let bytes = total(node, |it| &it.log_bytes);
    let since = bytes.saturating_sub(total(node, |it| &it.log_bytes_at_checkpoint));
    let is_on_disk = node.settings.load().storage != Storage::Memory;
    lines.field("storage", if is_on_disk { "disk" } else { "memory" });
    lines.field("aof_enabled", u8::from(is_on_disk));
    lines.field("aof_rewrite_in_progress", u8::from(is_rewriting));
    lines.field("aof_rewrite_scheduled", 0);
    lines.field("aof_last_rewrite_time_sec", -1);
    lines.field("aof_current_rewrite_time_sec", -1);
    lines.field(
        "aof_last_bgrewrite_status",
        if has_failed { "err" } else { "ok" },
    );
    lines.field("aof_last_write_status", if refused { "err" } else { "ok" });
    lines.field("aof_last_cow_size", 0);
    lines.field("aof_current_size", group.log_disk_bytes());
    lines.field("aof_pending_rewrite", 0);
    lines.field("aof_buffer_length", 0);
    lines.field("aof_pending_bio_fsync", 0);
    lines.field("aof_delayed_fsync", 0);
    lines.field("log_entries_appended", total(node, |it| &it.entries));
    lines.field("log_bytes_appended", bytes);
    lines.field("log_bytes_since_checkpoint", since);
    if let Some((free, total)) = group.disk_bytes() {
        lines.field("disk_free_bytes", free);
        lines.field("disk_total_bytes", total);
    }
    let is_stalled = node.core.group_replicas.has_stalled_write();
    lines.field("disk_stalled", u8::from(is_stalled));
}

fn loading(node: &Node, lines: &mut Lines) {
    let progress = &node.core.group_replicas.loading;
    let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let (total, loaded) = (load(&progress.total_bytes), load(&progress.loaded_bytes));
    let elapsed_s = node.started.elapsed().as_secs();
    let share = ratio(loaded, total);
    // The estimate does not include the log behind the checkpoint.
    let left_s = if share > 0.0 {
        elapsed_s as f64 * (1.0 - share) / share
    } else {
        1.0
    };
    lines.field("loading", 1);
    lines.field("async_loading", 0);
    lines.field(
        "loading_start_time",
        clock::now_ms() / 1000 - elapsed_s as i64,
    );
    lines.field("loading_total_bytes", total);
    lines.field("loading_loaded_bytes", loaded);
    lines.field("loading_loaded_perc", format_args!("{:.2}", share * 100.0));
    lines.field("loading_eta_seconds", left_s.ceil() as u64);
    lines.field("loading_loaded_keys", load(&progress.loaded_keys));
    lines.field("loading_replayed_entries", load(&progress.replayed_entries));
    let missing = node.missing_nodes();
    if !missing.is_empty() {
        let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
        lines.field("loading_missing_nodes", missing.join(","));
    }
}

/// Writes the section Cluster. Redis's cluster protocol has a port of its own, if it is enabled;
/// the links are those between nodes.
pub(crate) fn cluster(node: &Node, port: Port, lines: &mut Lines) {
    lines.field("cluster_enabled", u8::from(port.is_for_clusters()));
    let Some(host) = node.core.host() else {
        if node.settings.load().joining.is_protected() {
            lines.field("cluster_protected", 1);
        }
        return;
    };
    let mut links = host.link_status();
    links.retain(|link| link.state != LinkState::Idle);
    let up = links.iter().filter(|link| link.state == LinkState::Up);
    lines.field("cluster_name", &host.cluster().name);
    if let Some(peer) = node.peer_address() {
        lines.field("cluster_peer_address", peer);
    }
    lines.field("cluster_links", links.len());
    lines.field("cluster_links_up", up.count());
    lines.field("cluster_links_rejected", host.links().rejected());
    let deviations = node.settings.deviations();
    lines.field("cluster_settings_failed", deviations.failed.join(" "));
    lines.field(
        "cluster_settings_overridden",
        deviations.overridden.join(" "),
    );
    if let Some(cluster_node) = node.core.cluster_node() {
        directory(cluster_node, lines);
    }
    handoffs(node, lines);
    planner(node, lines);
    lines.field("residency_breaches", breaches::of(node).len());
    crate::commands::prefix::open_info::fields(node, lines);
}

/// Writes the planner's last plan, on the node where it runs.
fn planner(node: &Node, lines: &mut Lines) {
    let (plan, counters) = (node.planner.last_plan(), node.planner.counters());
    lines.field(
        "planner_state",
        plan.as_ref().map_or("elsewhere", |it| it.state.name()),
    );
    if let Some(plan) = plan {
        lines.field("planner_steps", plan.steps.len());
        lines.field("planner_unmet", plan.unmet.len());
    }
    lines.field("planner_steps_done", counters.steps_done);
    lines.field("planner_steps_failed", counters.steps_failed);
}

/// Writes this node's counters of prefixes, directory records and gossip.
fn directory(cluster_node: &ClusterNode, lines: &mut Lines) {
    let (records, gossip) = (
        cluster_node.directory.counters(),
        cluster_node.cluster_members.counters(),
    );
    let prefixes = cluster_node.directory.view().prefix_count();
    lines.field("directory_prefixes", prefixes);
    lines.field("directory_records", records.records);
    lines.field("directory_records_waiting", records.waiting);
    lines.field("directory_records_orphaned", records.orphans);
    let refused: u64 = records.refused.iter().sum();
    lines.field("directory_records_refused", refused);
    lines.field("gossip_messages_received", gossip.received);
    lines.field("gossip_messages_refused", gossip.refused);
}

/// Writes the prefixes that are leaving groups which this node leads. The prefix comes last, since
/// it can contain any character.
fn handoffs(node: &Node, lines: &mut Lines) {
    let (running, totals) = (node.handoffs.running(), node.handoffs.totals());
    lines.field("handoffs_running", running.len());
    lines.field("handoffs_done", totals.done);
    lines.field("handoffs_failed", totals.failed);
    for (name, count) in crate::commands::prefix::children::counts(node) {
        lines.field(name, count);
    }
    for (number, progress) in running.iter().enumerate() {
        let sample = progress.sample();
        let slots = SlotRange::parse(&progress.prefix)
            .map(|(_, range)| format!("slots={}-{},", range.first(), range.last()));
        let slots = slots.unwrap_or_default();
        let line = format_args!(
            "group={group},phase={phase},keys={keys},bytes={bytes},running_ms={ms},{slots}prefix={prefix}",
            group = node.core.group_name(progress.group),
            phase = sample.phase,
            keys = sample.keys,
            bytes = sample.bytes,
            ms = progress.since.elapsed().as_millis(),
            prefix = prefix_of(&progress.prefix).escape_ascii(),
        );
        lines.field(&format!("handoff{number}"), line);
    }
}
