//! What a shard's thread does in a round of a joint commit (`joint`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::Wal;
use bailiwick_runtime::{rare, wait};
use parking_lot::MutexGuard;

use super::{RETRY_NS, Runtime};
use crate::group::clock::boot_ns;
use crate::group::order::replica::inbox::Inbox;
use crate::group::order::replica::joint::{RoundShare, ShardWrite};
use crate::group::order::replica::round_votes::{RoundRun, RoundVote};
use crate::group::write::refusal::hindrance;
use crate::group::{Host, Shared, stop_process};

impl Runtime {
    /// Votes, and if all shards agree, logs and applies the parts.
    pub(super) fn run_round(
        this: &mut MutexGuard<'_, Self>,
        shared: &Arc<Shared>,
        wal: &Wal,
        RoundShare { round, parts }: RoundShare,
    ) {
        let _gate = shared.rounds.gate.lock();
        let (host, inbox) = (this.host.clone(), this.inbox.clone());
        // A stuck write may have no entries, and then does not show in the vote.
        let may_write = host.is_lone()
            && !rare::fails("round-refused")
            && this.stuck.is_none()
            && wal.has_room(round.bytes as u64).is_ok();
        let offer = this.member.vote(&parts, boot_ns()).filter(|_| may_write);
        let vote = offer.map(|time| RoundVote {
            group: this.id,
            shared: Arc::downgrade(shared),
            time,
        });
        let mut script_counters = None;
        let agreed = round.agree(vote, |steps, votes| {
            let (run, counters) = RoundRun::of(steps, votes, shared, fastrand::u64(..))?;
            // Scripts can write far more than the size of their requests, for which the shards have voted.
            let bytes = run.result.shares.iter().map(|it| it.request.bytes_len());
            wal.has_room(bytes.sum::<usize>() as u64).ok()?;
            script_counters = Some(counters);
            Some(run)
        });
        let Some(time) = agreed else {
            return rare::mark("round-cancelled");
        };
        let calls = round.run().map(|it| &it.result.shares[parts[0].ticket]);
        let now = boot_ns();
        this.member.lead_joint(parts, time, calls, now);
        let work = this.member.ready(now);
        this.trace(work.write.as_ref(), now);
        this.send(work.messages);
        let write = Arc::new(work.write.expect("an entry was proposed"));
        let (must_sync, start_ns) = (this.must_sync(&write, true), this.traces.now());
        let own = ShardWrite {
            group: this.id,
            write: write.clone(),
            must_sync,
        };
        let write_jointly = || round.write(own, |all| write_record(all, wal, &host, &inbox));
        if !MutexGuard::unlocked(this, || shared.stall.during(round.bytes, write_jointly)) {
            // For the replica the write never ends, so it logs nothing behind it.
            return;
        }
        this.traces.note_written(start_ns, must_sync);
        rare::delay("round-written");
        this.note_written(&write, write.entries.iter().map(|it| it.len()).sum());
        shared.rounds.entry.store(write.first.0, Ordering::SeqCst);
        // No shard applies its entry before all have told their readers that theirs are decided.
        if !injected_bug::is_on(InjectedBug::RoundShownEarly) {
            round.meet();
        }
        if let Some(counters) = script_counters.take_if(|_| !round.has_messages()) {
            shared.note_joint_steps(this.id, &counters);
        }
        this.member.round_order.clone_from(&round.order);
        this.apply();
        if let Some(order) = this.member.round_order.take() {
            // The entry has to wait here, and the other shards must not wait for it.
            order.lock_together(|| Some(()));
            order.report(None);
        }
        if round.has_messages() {
            // They come behind the keyspace events of all shards, and before those of later entries.
            round.meet();
            if let Some(counters) = script_counters {
                shared.note_joint_steps(this.id, &counters);
                round.note_messages_sent();
            }
            round.meet();
        }
    }
}

/// Writes the record of a round. A refused one is repeated as a whole, which the shards take for a
/// stalled write; false if the node shuts down meanwhile.
fn write_record(all: &[ShardWrite], wal: &Wal, host: &Host, inbox: &Inbox) -> bool {
    if let [first, rest @ ..] = all
        && !rest.is_empty()
        && injected_bug::is_on(InjectedBug::RoundTorn)
    {
        let unsynced = Vec::from_iter(rest.iter().map(|it| (it.group, &*it.write)));
        return write_record(std::slice::from_ref(first), wal, host, inbox)
            && wal.write_logs(&unsynced, false, true).is_ok();
    }
    let writes = Vec::from_iter(all.iter().map(|it| (it.group, &*it.write)));
    let (is_binding, mut is_reported) = (all.iter().any(|it| it.write.is_binding), false);
    while let Err(error) = wal.write_logs(&writes, is_binding, true) {
        if !error.is_refusal() {
            stop_process(&error.to_string());
        }
        if inbox.is_closed() {
            return false;
        }
        if !std::mem::replace(&mut is_reported, true) {
            let hindrance = hindrance(&error);
            tracing::error!(%error, "{hindrance}; writes to these shards have to wait");
        }
        wait::throttle(Duration::from_nanos(RETRY_NS));
    }
    // If a node has joined meanwhile, `Host::set_cluster` may have synced too early.
    if (all.iter().any(|it| it.must_sync) || !host.is_lone())
        && let Err(error) = wal.sync_shared()
    {
        stop_process(&error.to_string());
    }
    true
}
