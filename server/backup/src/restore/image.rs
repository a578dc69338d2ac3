//! [`Image`]: the keys of a database at one moment.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bailiwick_authority::authority::Place;
use bailiwick_keyspace::{Entry, TimeShift};
use bailiwick_open::ArchivedKey;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::State;

use super::Selection;
use crate::moment::{Moment, RecoveryPoint};

/// Restored keys, with the states that they are from.
///
/// Invariant: no key is in two of its partitions, and it has the root group.
pub struct Image {
    pub at: RecoveryPoint,
    /// See [`Selection::now`].
    pub now: Moment,
    times: BTreeMap<GroupId, StreamTime>,
    /// All keys begin with it.
    pub prefix: Vec<u8>,
    /// What it lacks, if gaps were accepted.
    pub gaps: Vec<String>,
    absent: Absent,
    states: BTreeMap<GroupId, State>,
    /// Sorted by name.
    partitions: Vec<(GroupId, Vec<u8>)>,
    /// The keys of open prefixes, with their databases.
    open: Vec<(usize, Entry, StreamTime)>,
    conflicts: BTreeMap<(usize, Vec<u8>), Vec<Vec<u8>>>,
}

/// The time of a stream at the restored moment.
#[derive(Clone, Copy, Default)]
pub(super) struct StreamTime {
    pub(super) steady_ms: i64,
    /// From steady time to Unix time.
    pub(super) shift: TimeShift,
}

/// What the states seem to own, although there was no source for its keys.
#[derive(Default)]
pub(super) struct Absent {
    pub(super) root: bool,
    pub(super) open_prefixes: Vec<Vec<u8>>,
}

impl Image {
    pub(super) fn new(
        selection: &Selection<'_>,
        (at, times): (RecoveryPoint, BTreeMap<GroupId, StreamTime>),
        states: BTreeMap<GroupId, State>,
        partitions: Vec<(GroupId, Vec<u8>)>,
        open: Vec<(ArchivedKey, StreamTime)>,
        gaps: Vec<String>,
        absent: Absent,
    ) -> Self {
        let mut image = Self {
            at,
            now: selection.now,
            times,
            prefix: selection.prefix.to_vec(),
            gaps,
            absent,
            states,
            partitions,
            open: Vec::new(),
            conflicts: BTreeMap::new(),
        };
        let layout = image.root().keyspace.layout();
        for (ArchivedKey { newest, siblings }, time) in open {
            image
                .open
                .push((newest.db as usize, newest.to_entry(&layout), time));
            if !siblings.is_empty() && newest.key.starts_with(selection.prefix) {
                image
                    .conflicts
                    .insert((newest.db as usize, newest.key), siblings);
            }
        }
        image
    }

    /// The state of the root group, which has functions, users and rules.
    #[must_use]
    pub fn root(&self) -> &State {
        &self.states[&GroupId(0)]
    }

    /// The states of the groups. They may have copies of keys that are not theirs.
    pub fn states(&self) -> impl Iterator<Item = &State> {
        self.states.values()
    }

    /// The keys that had not expired at its moment, one database after the other, with Unix times.
    pub fn keys(&self) -> impl Iterator<Item = (usize, Cow<'_, Entry>)> {
        self.stored_keys().map(|(database, entry, shift)| {
            if shift == TimeShift::ZERO {
                return (database, entry);
            }
            // A value from the disk must not stay in memory.
            let read = entry.read_once().ok();
            let shifted = shift.entry(read.as_deref().unwrap_or(&*entry)).into_owned();
            (database, Cow::Owned(shifted))
        })
    }

    /// The same keys without copying any, each with the shift that its times need.
    pub fn stored_keys(&self) -> impl Iterator<Item = (usize, Cow<'_, Entry>, TimeShift)> {
        let all = (0..self.root().keyspace.databases()).flat_map(move |database| {
            let strong = self.partitions.iter().flat_map(move |(id, name)| {
                let table = self.states[id]
                    .keyspace
                    .partition_tables(name)
                    .get(database);
                let entries = table.into_iter().flat_map(|it| it.iter());
                let time = self.times[id];
                entries
                    .filter(move |it| {
                        self.gaps.is_empty() || !self.is_overruled(*id, name, it.key())
                    })
                    .map(move |it| (it, time))
            });
            let open = self.open.iter().filter(move |it| it.0 == database);
            strong
                .chain(open.map(|it| (Cow::Borrowed(&it.1), it.2)))
                .map(move |(it, time)| (database, it, time))
        });
        all.filter(|(_, it, time)| {
            it.key().starts_with(&self.prefix) && !it.is_expired(time.steady_ms)
        })
        .map(|(database, it, time)| (database, it, time.shift))
    }

    /// A Unix time by which nothing has expired that was alive at its moment and still is.
    #[must_use]
    pub fn unix_ms(&self) -> i64 {
        self.at.wall.min(self.now).0
    }

    /// Whether the source has had the group or open prefix of a key. If not, the key's absence
    /// from this image says nothing.
    #[must_use]
    pub fn covers(&self, key: &[u8]) -> bool {
        let owns = |(id, state): (&GroupId, &State)| {
            let is_made_up = self.absent.root && *id == GroupId(0);
            !is_made_up && matches!(state.authority.place(key), Place::Here | Place::Held { .. })
        };
        !self
            .absent
            .open_prefixes
            .iter()
            .any(|it| key.starts_with(it))
            && self.states.iter().any(owns)
    }

    /// With gaps, groups are of different moments, and two may think that they serve a key. The one of
    /// the later moment is right.
    fn is_overruled(&self, id: GroupId, name: &[u8], key: &[u8]) -> bool {
        let own = (self.times[&id].shift.time(self.states[&id].time_ms), id);
        self.states.iter().any(|(other, state)| {
            let serves = state.authority.place(key) == Place::Here;
            let is_elsewhere = state.authority.owner_of(key).is_none_or(|it| it.0 != name);
            (self.times[other].shift.time(state.time_ms), *other) > own && serves && is_elsewhere
        })
    }

    /// The values of a string in an open prefix, the oldest first, if they are in conflict.
    #[must_use]
    pub fn siblings(&self, database: usize, key: &[u8]) -> Option<&Vec<Vec<u8>>> {
        self.conflicts.get(&(database, key.to_vec()))
    }

    /// The number of keys with [siblings](Image::siblings).
    #[must_use]
    pub fn conflicts(&self) -> usize {
        self.conflicts.len()
    }

    /// A fencing token above all that the database can have given out, also after this moment: it
    /// allows for a million a second until `now`.
    #[must_use]
    pub fn fence(&self, now: Moment) -> u64 {
        let last = self.states().map(|it| it.keyspace.fence()).max();
        let earliest = self.at.wall.min(self.at.exact.unwrap_or(Moment::END));
        last.unwrap_or(0) + now.since(earliest).as_micros() as u64
    }
}
