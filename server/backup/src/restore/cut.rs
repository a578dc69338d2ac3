//! Joins the states of all groups at one moment.
//!
//! They are as after a power cut of the whole cluster: each has the causes of all that the others
//! have. So what was under way ends by the rules by which leaders would end it:
//!
//! * An attempt that holds locks is committed if and only if its decider has logged that.
//! * A frozen prefix stays with its source unless the destination has committed it.
//!
//! A group matters only if the delegations from the root group lead to it. If the root group is
//! lost, all other groups matter, and an empty one takes its place.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::{OpenRecord, Phase};
use bailiwick_keyspace::slot_range::{prefix_of, quoted};
use bailiwick_keyspace::{TimeShift, Visibility};
use bailiwick_open::Archive;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::State;

use super::image::{Absent, StreamTime};
use super::tears::{CommitTrail, States, torn_move, torn_transaction};
use super::{History, Image, Selection, Watcher};
use crate::clocks::ClockHistory;
use crate::error::Error;
use crate::layout::StreamId;
use crate::moment::Moment;

const ROOT: GroupId = GroupId(0);
const NO_ROOT: &str = "there is no backup of the root group";

struct Cut<'a> {
    history: &'a dyn History,
    selection: &'a Selection<'a>,
    watcher: &'a mut dyn Watcher,
    gaps: Vec<String>,
    absent: Absent,
    clocks: ClockHistory,
    /// See [`Cut::latest_credible_clocks`].
    witness: Option<ClockHistory>,
    trails: BTreeMap<GroupId, CommitTrail>,
}

/// Returns the selected keys. Scripts run again, so the thread needs their stack.
///
/// # Errors
/// Something that is needed is missing or damaged, or cannot be fetched.
pub fn restore(
    history: &dyn History,
    selection: &Selection<'_>,
    watcher: &mut dyn Watcher,
) -> Result<Image, Error> {
    let mut cut = Cut {
        history,
        selection,
        watcher,
        gaps: Vec::new(),
        absent: Absent::default(),
        clocks: history.wall_clocks(),
        witness: None,
        trails: BTreeMap::new(),
    };
    let orphans = history.orphaned_groups();
    let wanted = history.truncated_groups();
    if !wanted.is_empty() {
        cut.note_gap(
            "recent writes may be missing, and transactions and moves between groups incomplete"
                .to_owned(),
        )?;
    }
    let mut states = if orphans.is_empty() {
        // The root group is loaded first, because it knows which groups were dropped.
        cut.load_groups(vec![ROOT], wanted)?
    } else {
        cut.load_without_root(orphans)?
    };
    if states
        .get(&ROOT)
        .is_none_or(|it| it.keyspace.databases() == 0)
    {
        let gap = format!("{NO_ROOT} at {}", cut.wall());
        return Err(Error::Uncovered(gap));
    }
    cut.witness = cut.latest_credible_clocks(&states);
    align_databases(&mut states);
    settle_transactions(&mut states)?;
    let owners = owners(&states, selection.prefix);
    if cut.gaps.is_empty() {
        cut.check_delegations(&states, &owners)?;
        cut.check_tears(&states, &owners)?;
    }
    let (mut partitions, mut open) = (Vec::new(), Vec::new());
    for (name, id) in owners {
        let authority = &states[&id].authority;
        match authority.open_record(&name).filter(|it| it.stage.is_open()) {
            Some(record) => {
                let archive = cut.load_open(&record)?;
                let time = cut.open_time(&record, &archive);
                let keys = archive.into_keys(time.steady_ms.max(0).unsigned_abs());
                open.extend(keys.into_iter().map(|it| (it, time)));
            }
            None if authority.visibility(&name) == Some(Visibility::Staged) => {}
            None => partitions.push((id, name)),
        }
    }

    let times = states.iter().map(|(id, state)| {
        let logged_ms = state.keyspace.clock_offset.0;
        let mut time = cut.time_of(StreamId::Group(id.0), logged_ms);
        time.steady_ms = time.steady_ms.max(state.time_ms);
        (*id, time)
    });
    let times = (cut.clocks.point(selection.at), times.collect());
    Ok(Image::new(
        selection, times, states, partitions, open, cut.gaps, cut.absent,
    ))
}

/// Whether a restore has failed for want of the root group, so that accepting gaps would not help.
#[must_use]
pub fn lacks_root(error: &Error) -> bool {
    matches!(error, Error::Uncovered(gap) if gap.starts_with(NO_ROOT))
}

/// Gives all groups the highest number of databases, since some may have missed an increase.
fn align_databases(states: &mut States) {
    let counts = states.values().map(|it| it.keyspace.databases());
    let highest = counts.max().unwrap_or(0);
    for state in states.values_mut().filter(|it| it.keyspace.databases() > 0) {
        state.keyspace.raise_databases(highest);
    }
}

impl Cut<'_> {
    fn wall(&self) -> Moment {
        self.clocks.wall(self.selection.at)
    }

    /// If groups disagree about the time, these clocks let keys live longest.
    fn latest_credible_clocks(&self, states: &States) -> Option<ClockHistory> {
        let Selection { at, now, .. } = *self.selection;
        // Groups that are not restored count too, so that a prefix gets the lifetimes of the whole.
        let listed = states[&ROOT].authority.groups_ever();
        let live = listed.filter(|it| !it.1.is_dropped()).map(|it| it.0);
        let ids = BTreeSet::from_iter(live.chain(states.keys().copied())).into_iter();
        let all =
            Vec::from_iter(ids.filter_map(|id| self.history.clocks_of(StreamId::Group(id.0))));
        all.iter()
            .filter(|(clocks, last)| clocks.is_credible(at.max(*last), now))
            .filter(|(_, last)| !all.iter().any(|it| it.0.has_jump_between(*last, at)))
            .max_by_key(|it| it.0.wall(at))
            .map(|it| it.0.clone())
    }

    /// `logged_ms` is the offset in the stream's state, which may be that of a clock error.
    fn time_of(&self, id: StreamId, logged_ms: i64) -> StreamTime {
        let Selection { at, now, .. } = *self.selection;
        let (offset_ms, steady_ms) = match self.history.clocks_of(id) {
            Some((clocks, last)) => (
                clocks.offset_ms(at.min(last), last, now, self.witness.as_ref()),
                clocks.steady_ms(at),
            ),
            // A group may be far behind its moments, so only its state can tell what had expired.
            None if matches!(id, StreamId::Group(_)) => (logged_ms, 0),
            None => (logged_ms, at.0),
        };
        StreamTime {
            shift: TimeShift(offset_ms),
            steady_ms: steady_ms.min(now.0 - offset_ms),
        }
    }

    /// Each node of an open prefix has its own offset, so the median counts.
    fn open_time(&self, record: &OpenRecord, archive: &Archive) -> StreamTime {
        let nodes = (self.selection.open_nodes)(record).0.into_iter();
        let ids = nodes.map(|it| StreamId::open(&record.prefix, record.instance, it));
        let logged_ms = archive.clock_offset_ms();
        let mut times = Vec::from_iter(ids.map(|id| self.time_of(id, logged_ms)));
        times.sort_by_key(|it| it.shift.0);
        times.get(times.len() / 2).copied().unwrap_or_default()
    }

    fn check_tears(
        &mut self,
        states: &States,
        owners: &BTreeMap<Vec<u8>, GroupId>,
    ) -> Result<(), Error> {
        if let Some(what) = torn_move(states, owners, |it| touches(it, self.selection.prefix)) {
            self.note_tear(what, None)?;
        }
        // A snapshot with a wrong moment can hide either half of a transaction.
        if states.len() > 1 && self.history.has_doubtful_moments()
            || torn_transaction(states, &self.trails).is_some()
        {
            for id in states.keys() {
                let trail = self
                    .history
                    .long_trail(*id, self.selection.at, self.watcher)?;
                self.trails.extend(trail.map(|it| (*id, it)));
            }
            if let Some((since, what)) = torn_transaction(states, &self.trails) {
                self.note_tear(what, Some(since))?;
            }
        }
        Ok(())
    }

    fn note_tear(&mut self, what: String, since: Option<Moment>) -> Result<(), Error> {
        match self.selection.accepts_gaps {
            true => self.note_gap(what),
            false => Err(Error::Torn { what, since }),
        }
    }

    /// Every group has a copy of the functions and of the rules of prefixes, so these survive.
    fn load_without_root(&mut self, orphans: Vec<GroupId>) -> Result<States, Error> {
        self.note_gap(
            "the root group is lost or not among these directories, so its keys, its open prefixes \
             and the list of groups are missing"
                .to_owned(),
        )?;
        self.absent.root = true;
        let mut states = self.load_groups(orphans, Vec::new())?;
        let serving = states
            .values()
            .filter(|it| it.authority.owned().next().is_some());
        if let Some(newest) = serving.max_by_key(|it| it.keyspace.clock_offset.visible(it.time_ms))
        {
            let mut root = newest.successor(newest.keyspace.seed(), 0);
            root.authority
                .set_policies(newest.authority.policies().as_ref().clone());
            states.insert(ROOT, root);
        }
        Ok(states)
    }

    /// Loads the `wanted` groups, then the `later` ones, and those that they lead to.
    fn load_groups(
        &mut self,
        mut wanted: Vec<GroupId>,
        mut later: Vec<GroupId>,
    ) -> Result<States, Error> {
        let mut states = States::new();
        let mut seen = BTreeSet::from_iter(wanted.iter().copied().chain([ROOT]));
        while !wanted.is_empty() {
            let reaches = self.reaches(&wanted, &states)?;
            let loaded = self.history.groups_at(&reaches, self.watcher)?;
            for ((id, _), (state, trail)) in reaches.into_iter().zip(loaded) {
                self.trails.extend(trail.map(|it| (id, it)));
                later.extend(partners(&state, self.selection.prefix));
                states.insert(id, state);
            }
            later.retain(|it| seen.insert(*it));
            wanted = std::mem::take(&mut later);
        }
        Ok(states)
    }

    /// The moments to which these groups can be brought. Notes their gaps.
    fn reaches(
        &mut self,
        wanted: &[GroupId],
        states: &States,
    ) -> Result<Vec<(GroupId, Moment)>, Error> {
        let mut reaches = Vec::new();
        for &id in wanted {
            let record = states
                .get(&ROOT)
                .and_then(|it| it.authority.groups_ever().find(|it| it.0 == id));
            if record.is_some_and(|it| it.1.is_dropped()) {
                continue;
            }
            let title = match record {
                Some((_, record)) => format!("group {}", record.name.escape_ascii()),
                None if id == ROOT => "the root group".to_owned(),
                None => format!("group {id}"),
            };
            let reach = self.reach(StreamId::Group(id.0));
            match reach {
                Some(at) if at == self.selection.at => {}
                Some(at) => self.note_gap(format!(
                    "the backup of {title} ends at {}",
                    self.clocks.point(at)
                ))?,
                None if id == ROOT => self.note_gap(format!("{NO_ROOT} at {}", self.wall()))?,
                None => {
                    self.note_gap(format!("there is no backup of {title} at {}", self.wall()))?
                }
            }
            reaches.extend(reach.map(|at| (id, at)));
        }
        Ok(reaches)
    }

    /// Merges the copies of those nodes that reach the moment. Older ones could bring back keys whose
    /// removal the others have forgotten, so they count only if too few are left.
    fn load_open(&mut self, record: &OpenRecord) -> Result<Archive, Error> {
        let (nodes, copies) = (self.selection.open_nodes)(record);
        let (mut merged, mut behind, mut damage) = (Archive::default(), Vec::new(), Vec::new());
        for node in nodes {
            let id = StreamId::open(&record.prefix, record.instance, node);
            match self.reach(id) {
                Some(at) if at == self.selection.at => {
                    match self.history.copies(id, at, self.watcher) {
                        Err(error) if error.is_damage() => damage.push(error),
                        own => merged.merge(own?),
                    }
                }
                reach => behind.push((node, id, reach)),
            }
        }
        if behind.len() + damage.len() >= copies {
            damage.pop().map_or(Ok(()), Err)?;
            let nodes = Vec::from_iter(behind.iter().map(|it| it.0.to_string())).join(", ");
            let (prefix, at) = (quoted(&record.prefix), self.wall());
            self.note_gap(format!(
                "there is no backup of open prefix {prefix} at {at} from nodes {nodes}"
            ))?;
            if behind.iter().filter(|it| it.2.is_none()).count() >= copies {
                self.absent.open_prefixes.push(record.prefix.to_vec());
            }
            for (id, at) in behind.iter().filter_map(|it| Some((it.1, it.2?))) {
                merged.merge(self.history.copies(id, at, self.watcher)?);
            }
        }
        damage.iter().for_each(|it| self.watcher.avoided(it));
        Ok(merged)
    }

    /// The last moment of a stream that is not after the selected one.
    fn reach(&self, id: StreamId) -> Option<Moment> {
        let (spans, at) = (self.history.spans_of(id), self.selection.at);
        spans
            .iter()
            .rfind(|it| *it.start() <= at)
            .map(|it| at.min(*it.end()))
    }

    /// A prefix without an owner shows that the logs do not fit together.
    fn check_delegations(
        &mut self,
        states: &States,
        owners: &BTreeMap<Vec<u8>, GroupId>,
    ) -> Result<(), Error> {
        for authority in states
            .values()
            .map(|it| &it.authority)
            .filter(|it| it.frozen().is_none())
        {
            // Ranges and children begin and end in steps, between which nobody has them.
            for (name, domain) in authority
                .published_domains()
                .filter(|it| prefix_of(it.0) == it.0)
            {
                if domain.delegated.is_some()
                    && touches(name, self.selection.prefix)
                    && !owners.contains_key(name)
                {
                    let prefix = quoted(name);
                    let what =
                        format!("no group has prefix {prefix}: one was lost, or a clock was wrong");
                    self.note_tear(what, None)?;
                }
            }
        }
        Ok(())
    }

    fn note_gap(&mut self, gap: String) -> Result<(), Error> {
        if !self.selection.accepts_gaps {
            return Err(Error::Uncovered(gap));
        }
        self.gaps.push(gap);
        Ok(())
    }
}

/// Whether a prefix or range may have keys that begin with `prefix`.
fn touches(name: &[u8], prefix: &[u8]) -> bool {
    prefix_of(name).starts_with(prefix) || prefix.starts_with(prefix_of(name))
}

/// The groups that have such keys by this state's word, or decide about them.
fn partners<'a>(state: &'a State, prefix: &'a [u8]) -> impl Iterator<Item = GroupId> + 'a {
    let domains = state
        .authority
        .domains()
        .filter(move |it| touches(it.0, prefix));
    let holders = domains.flat_map(|(_, domain)| {
        let heir = domain.owned.and_then(|it| match it.phase {
            Phase::Frozen { to, .. } => Some(to),
            Phase::Serving | Phase::Leaving { .. } => None,
        });
        let moving = domain.delegated.and_then(|it| it.moving);
        [
            heir,
            domain.delegated.map(|it| it.group),
            moving.map(|it| it.to),
        ]
    });
    let locks = state.authority.transactions.prepared_under(prefix);
    holders.flatten().chain(locks.map(|it| it.decider))
}

fn settle_transactions(states: &mut States) -> Result<(), Error> {
    // Other participants have the verdict, too, which helps if the decider's backup ends early.
    let records = states
        .values()
        .flat_map(|it| it.authority.transactions.committed());
    let verdicts = records.flat_map(|(attempt, record)| {
        (record.verdicts.keys()).filter_map(move |to| Some((*to, attempt, record.delivery(*to)?)))
    });
    for (to, attempt, verdict) in Vec::from_iter(verdicts) {
        if let Some(Err(error)) = states.get_mut(&to).map(|it| it.conclude(attempt, &verdict)) {
            return Err(Error::Uncovered(format!(
                "transaction {attempt} cannot be completed: {error}"
            )));
        }
    }
    Ok(())
}

/// The group that has each prefix or range with such keys.
fn owners(states: &States, prefix: &[u8]) -> BTreeMap<Vec<u8>, GroupId> {
    let mut claims = Vec::new();
    for (id, state) in states {
        for (name, owned) in state.authority.owned().filter(|it| touches(it.0, prefix)) {
            let has_left = matches!(owned.phase, Phase::Frozen { to, .. }
                if states.get(&to).is_some_and(|it| it.authority.has_committed(name, owned.epoch + 1)));
            claims.extend((!has_left).then_some((owned.epoch, name, *id)));
        }
    }
    // A group may not have heard that a prefix was reclaimed from it. The highest epoch is right.
    claims.sort_unstable();
    let mut owners = BTreeMap::new();
    owners.extend(claims.into_iter().map(|(_, name, id)| (name.to_vec(), id)));
    owners
}
