//! The streams of a backup on this node: its groups, and its copies of open prefixes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bailiwick_authority::policy::Within;
use bailiwick_backup::Error;
use bailiwick_backup::clocks::{ClockHistory, ClockSample};
use bailiwick_backup::layout::{Head, StreamId, database_id};
use bailiwick_backup::moment::{Moment, RecoveryPoint};
use bailiwick_backup::upload::{SnapshotJob, StreamSource};
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::open_replicas::OpenCopies;
use bailiwick_group::group::{Group, ROOT_GROUP};
use bailiwick_keyspace::slot_range::quoted;
use bailiwick_replication::log_tap::{EntryRun, LogTap, RUN_BYTES, entries_in};
use bailiwick_replication::steady_clock::{STEP_MS, boot_ns, steady_ms};
use bailiwick_replication::{CausalClock, Feature};
use bailiwick_settings::clock;
use bailiwick_state_machine::state::decode_head;

use super::content::{OpenContent, SnapshotContent, position_of, refused};
use super::snapshot::{catch_up, own_groups};

const NO_ENTRY: &str = "the group has no entry yet";

static UNDO_MOMENTS: AtomicU64 = AtomicU64::new(0);
/// True if moments differed from the root group's wall time at its last seal, on whichever node.
pub(super) static ROOT_HAS_LEAD: AtomicBool = AtomicBool::new(false);

/// A stream that this node has.
#[derive(Clone)]
pub(super) enum LocalStream {
    Group(Arc<Group>),
    Open(OpenCopies),
}

/// A stream with a tap.
pub(super) struct TappedStream {
    core: Arc<NodeCore>,
    stream: LocalStream,
    pub(super) tap: Arc<LogTap>,
    /// The entries that were read last. They stay until they are in the target.
    held: EntryRun,
    /// Stands in for the read of a group that has not changed since the last seal.
    pub(super) is_up_to_date: Box<dyn Fn(&Group) -> bool + Send + Sync>,
    sealed_index: u64,
}

/// This node's number; 0 if it runs alone.
pub(super) fn own_number(core: &NodeCore) -> u64 {
    core.host().map_or(0, |host| host.me().node.0)
}

/// Returns the moment to which a restore has to go in order to undo what this node does next.
pub fn undo_moment(core: &NodeCore) -> RecoveryPoint {
    UNDO_MOMENTS.fetch_add(1, Ordering::Relaxed);
    // The caller may hold the state of a group, so the wall time is this node's.
    let before_ms = clock::now_ms();
    let time_ms = own_groups(core).iter().map(|it| it.now_ms()).max();
    let at = CausalClock::of_process().divide(time_ms.unwrap_or_else(steady_ms));
    let mut point = RecoveryPoint::new(Moment(at), lead_ms(at, before_ms, clock::now_ms()));
    // A restore may read the time by the clocks of the root group, or of one that is behind.
    if ROOT_HAS_LEAD.load(Ordering::Relaxed)
        || own_groups(core).iter().any(|it| at - it.now_ms() > STEP_MS)
    {
        point.exact = Some(Moment(at));
    }
    point
}

/// The moment that an entry of the root group would get now. What follows from it is not earlier.
pub(super) fn moment_of_change(core: &NodeCore) -> Moment {
    let clock = CausalClock::of_process();
    let moment_ms = clock.moment_at(core.group().map_or(0, |it| it.now_ms()));
    clock.raise(moment_ms);
    Moment(moment_ms)
}

/// Rises with each moment that is handed out, which even an idle backup should reach soon.
pub(super) fn undo_moment_count() -> u64 {
    UNDO_MOMENTS.load(Ordering::Relaxed)
}

/// The lead of a moment over a clock that was read before and after it; 0 if it may be skew.
fn lead_ms(moment_ms: i64, before_ms: i64, after_ms: i64) -> i64 {
    let least_ms = moment_ms - moment_ms.max(before_ms).min(after_ms);
    if least_ms.abs() > STEP_MS {
        least_ms
    } else {
        0
    }
}

fn boot_ms() -> i64 {
    (boot_ns() / 1_000_000).cast_signed()
}

/// Repeats a seal during which the group's time has jumped ahead of boot time. A member that had not
/// yet heard its leader's time would record the difference as a step.
fn seal_without_jump(
    ahead_of_boot_ms: impl Fn() -> i64,
    seal: impl Fn() -> Result<Head, Error>,
) -> Result<Head, Error> {
    loop {
        let before_ms = ahead_of_boot_ms();
        let head = seal()?;
        if ahead_of_boot_ms() - before_ms <= STEP_MS {
            return Ok(head);
        }
    }
}

/// The numbers and names of all groups.
pub(super) fn all_groups(core: &NodeCore) -> BTreeMap<u32, String> {
    let mut groups = BTreeMap::from([(ROOT_GROUP.0, core.root_name().to_owned())]);
    if let Some(cluster_node) = core.cluster_node() {
        let view = cluster_node.directory.view();
        groups.extend(view.groups().map(|it| (it.id.0, core.group_name(it.id))));
    }
    groups
}

fn node_regions(core: &NodeCore) -> BTreeMap<u64, String> {
    let cluster = core.host().map(|host| host.cluster());
    let nodes = cluster.iter().flat_map(|it| it.nodes.iter());
    nodes.map(|it| (it.id.0, it.region.clone())).collect()
}

/// What tells this database from others.
pub(super) fn database_of(core: &NodeCore) -> Result<u64, Error> {
    let seed = match core.cluster_node() {
        Some(it) => it.directory.view().group(ROOT_GROUP).map(|it| it.hash_seed),
        None => core.group().map(|it| it.state().keyspace.seed()),
    };
    let seed = seed.filter(|it| *it != 0);
    seed.map(database_id)
        .ok_or_else(|| refused("this node has not heard from the root group yet"))
}

/// Older builds give their entries no moments by which groups could be cut together.
pub(super) fn check_level(core: &NodeCore) -> Result<(), Error> {
    match core.upgrade.level.get().has(Feature::CAUSAL_CLOCK) || all_groups(core).len() == 1 {
        true => Ok(()),
        false => Err(refused(
            "several groups have no common moment until the upgrade is finished; see CLUSTER UPGRADE",
        )),
    }
}

impl LocalStream {
    pub(super) fn all(core: &NodeCore) -> BTreeMap<StreamId, Self> {
        let groups = own_groups(core).into_iter();
        let groups = groups.map(|it| (StreamId::Group(it.id().0), Self::Group(it)));
        let open = core.open_prefixes.own_copies().into_iter();
        let open = open.map(|it| {
            (
                StreamId::open(&it.prefix, it.instance, own_number(core)),
                Self::Open(it),
            )
        });
        groups.chain(open).collect()
    }

    /// Its last entry, and its clock offset if that can change without one. Wakes no group.
    pub(super) fn progress(&self) -> (u64, i64) {
        match self {
            Self::Group(group) => (group.last_applied(), 0),
            Self::Open(it) => (it.position().map_or(0, |it| it.0), it.clock_offset_ms()),
        }
    }

    /// The present moment.
    pub(super) fn now(&self) -> Moment {
        Moment(match self {
            Self::Group(group) => CausalClock::of_process().moment_at(group.now_ms()),
            Self::Open(copies) => copies.position().map_or(i64::MAX, |it| it.1),
        })
    }

    pub(super) fn title(&self, core: &NodeCore) -> String {
        match self {
            Self::Group(group) => format!("group {}", core.group_name(group.id())),
            Self::Open(it) => format!(
                "open prefix {} on node {}",
                quoted(&it.prefix),
                own_number(core)
            ),
        }
    }

    /// The regions of each rule `WITHIN` whose keys it has, or may have in its log.
    pub(super) fn confinement(&self, core: &NodeCore) -> Vec<Vec<String>> {
        let state = match self {
            Self::Group(group) => group.state(),
            Self::Open(it) => {
                return Vec::from_iter(core.policies().within(&it.prefix).map(|it| it.1.to_vec()));
            }
        };
        let (authority, policies) = (&state.authority, state.authority.policies());
        let held = Within::all(policies).filter(|it| authority.has_keys_under(it.prefix));
        let left = authority
            .residues()
            .filter_map(|it| Within::of(policies, it.0));
        held.chain(left).map(|it| it.regions.to_vec()).collect()
    }

    pub(super) fn tapped(&self, core: &Arc<NodeCore>) -> TappedStream {
        TappedStream {
            core: core.clone(),
            stream: self.clone(),
            tap: match self {
                Self::Group(group) => group.tap(),
                Self::Open(copies) => copies.tap(),
            },
            held: EntryRun::default(),
            is_up_to_date: Box::new(|_| false),
            sealed_index: 0,
        }
    }
}

impl TappedStream {
    /// Precedes handing out entries or their index: losing one would fork the backup's generation.
    fn sync_deferred(&self) {
        if let LocalStream::Group(group) = &self.stream {
            group.sync_deferred();
        }
    }

    fn seal_group(&self, group: &Arc<Group>, at_least: Moment) -> Result<Head, Error> {
        let (core, clock) = (&*self.core, CausalClock::of_process());
        check_level(core)?;
        // Only its first entry sets a group's clock.
        if group.last_applied() == 0 {
            catch_up(core, std::slice::from_ref(group)).map_err(refused)?;
        }
        if group.state().keyspace.databases() == 0 {
            return Err(refused(NO_ENTRY));
        }
        let mut groups = (group.id() == ROOT_GROUP).then(|| all_groups(core));
        let (wall_ms, now_ms) = (clock::now_ms(), group.now_ms());
        let sealed = Moment(now_ms.max(clock.moment_at(now_ms) - 1)).max(at_least);
        let (sealed_at_ms, moments_lead_ms) =
            (boot_ms(), lead_ms(sealed.0, now_ms, group.now_ms()));
        let time_lead_ms = lead_ms(now_ms, wall_ms, clock::now_ms());
        // The leader hears of this with the read. So all that follows from a later entry is after the seal.
        clock.raise(sealed.0 + 1);
        // A joint commit that has its moment already must be within the seals of all its shards.
        if !group.await_round() {
            return Err(refused("a write to the log does not end"));
        }
        if group.last_applied() != self.sealed_index || !(self.is_up_to_date)(group) {
            catch_up(core, std::slice::from_ref(group)).map_err(refused)?;
        }
        let (state, tuning) = (group.state(), group.tuning());
        let offset_ms = state.keyspace.clock_offset.0;
        // Below level 8, a group's time stays ahead of clocks that were set back.
        let time_lead_ms = if core.upgrade.level.get().has(Feature::STEADY_TIME) {
            -offset_ms
        } else {
            time_lead_ms.max(0)
        };
        let sample = ClockSample {
            lead_ms: moments_lead_ms + time_lead_ms,
            offset_ms,
        };
        if group.id() == ROOT_GROUP {
            ROOT_HAS_LEAD.store(sample.lead_ms != 0, Ordering::Relaxed);
        }
        if state.keyspace.databases() == 0 {
            return Err(refused(NO_ENTRY));
        }
        // A group that the head omits counts as dropped, and the directory may lack some after a start.
        if let Some(groups) = &mut groups {
            for (id, record) in state.authority.groups() {
                let name = || String::from_utf8_lossy(&record.name).into_owned();
                groups.entry(id.0).or_insert_with(name);
            }
        }
        Ok(Head {
            database: database_id(state.keyspace.seed()),
            index: state.applied.0,
            time_ms: state.time_ms,
            sealed,
            clocks: ClockHistory::of(sealed, sample),
            boot_ms: Some(sealed_at_ms),
            skipped: tuning
                .skipped_entries
                .iter()
                .map(|it| (it.index.0, it.seed))
                .collect(),
            regions: match group.id() == ROOT_GROUP {
                true => node_regions(core),
                false => BTreeMap::new(),
            },
            groups: groups.unwrap_or_default(),
            ..Head::default()
        })
    }
}

impl StreamSource for TappedStream {
    fn seal(&mut self, at_least: Moment) -> Result<Head, Error> {
        let head = match &self.stream {
            LocalStream::Group(group) => seal_without_jump(
                || group.now_ms() - boot_ms(),
                || self.seal_group(group, at_least),
            )?,
            LocalStream::Open(copies) => {
                CausalClock::of_process().raise(at_least.0);
                let before_ms = copies.steady_ms();
                let ((index, time_ms), database) = (position_of(copies)?, database_of(&self.core)?);
                let sealed = Moment(time_ms - 1).max(at_least);
                // The time of the prefix may be ahead of all groups, which have to reach this moment.
                CausalClock::of_process().raise(sealed.0);
                let offset_ms = copies.clock_offset_ms();
                let sample = ClockSample {
                    lead_ms: lead_ms(sealed.0, before_ms, copies.steady_ms()) - offset_ms,
                    offset_ms,
                };
                Head {
                    clocks: ClockHistory::of(sealed, sample),
                    boot_ms: Some(boot_ms()),
                    database,
                    index,
                    time_ms,
                    sealed,
                    ..Head::default()
                }
            }
        };
        self.sync_deferred();
        self.sealed_index = head.index;
        Ok(Head {
            title: self.stream.title(&self.core),
            ..head
        })
    }

    fn read(&mut self, index: u64) -> Option<&EntryRun> {
        if !self.held.indexes().contains(&index) && index >= self.tap.first() {
            self.tap.take(&mut self.held);
            let has_more =
                matches!(&self.stream, LocalStream::Group(it) if it.last_applied() >= index);
            if self.held.indexes().end <= index && !has_more {
                self.sync_deferred();
                return Some(&self.held);
            }
        }
        if !self.held.indexes().contains(&index) {
            let LocalStream::Group(group) = &self.stream else {
                return None;
            };
            match group.read_applied(index, RUN_BYTES) {
                Some(run) => self.held = run,
                // It was applied just after the tap was emptied.
                None if self.tap.first() == index => self.tap.take(&mut self.held),
                None => return None,
            }
        }
        self.sync_deferred();
        Some(&self.held)
    }

    fn time_of(&mut self, index: u64) -> Option<i64> {
        let LocalStream::Group(group) = &self.stream else {
            return None;
        };
        let last = Some(group.state())
            .filter(|it| it.applied.0 == index)
            .map(|it| it.time_ms);
        last.or_else(|| {
            let run = group.read_applied(index, 1)?;
            Some(decode_head(entries_in(run.bytes()).next()?.1).ok()?.time_ms)
        })
        .or_else(|| group.time_of_checkpoint(index))
    }

    fn has_other_members(&self) -> bool {
        let (LocalStream::Group(group), Some(node)) = (&self.stream, self.core.cluster_node())
        else {
            return false;
        };
        node.directory
            .view()
            .group(group.id())
            .is_some_and(|it| it.members.len() > 1)
    }

    fn snapshot(&self) -> SnapshotJob {
        let stream = self.stream.clone();
        Box::new(move || match stream {
            LocalStream::Group(group) => match SnapshotContent::checkpoint(&group) {
                Some(content) => Ok(Box::new(content)),
                None => Ok(Box::new(SnapshotContent::frozen(&group)?)),
            },
            LocalStream::Open(copies) => Ok(Box::new(OpenContent::begin(copies)?)),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_seal_is_repeated_if_its_read_teaches_the_group_its_time() {
        for (leader_ms, sealed_ms) in [(8000, 8000), (STEP_MS, 0), (-8000, 0)] {
            let time_ms = Cell::new(0);
            let seal = || {
                Ok(Head {
                    sealed: Moment(time_ms.replace(leader_ms)),
                    ..Head::default()
                })
            };
            let head = seal_without_jump(|| time_ms.get(), seal).unwrap();
            assert_eq!(head.sealed, Moment(sealed_ms));
        }
    }
}
