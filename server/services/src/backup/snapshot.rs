//! The keys of this node's groups at one instant, and their encoding as an RDB file.
//!
//! Like a checkpoint, a snapshot shares its segments with the live tables, so commands go on while
//! it is written.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_authority::authority::Place;
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::internal_request;
use bailiwick_group::group::Group;
use bailiwick_keyspace::rdb::file::put;
use bailiwick_keyspace::rdb::portable::{Recipient, STREAM_LOSS};
use bailiwick_keyspace::rdb::{self, Crc, ListpackForm};
use bailiwick_keyspace::{Entry, Frozen, Keyspace, SharedSegment, SlotRange, TimeShift};
use bailiwick_replication::Feature;
use bailiwick_runtime::Wait;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandError, dump_libraries};
use bailiwick_state_machine::state::State;

use super::unreleased::{UnreleasedWrites, write_sets};

/// The auxiliary field that only files of this program have.
pub(super) const WRITER_FIELD: &str = "bailiwick-ver";

/// How long, and how often, a snapshot is tried while scripts, transactions or moves prevent it.
const PATIENCE: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(5);

const BEHIND: CommandError =
    CommandError::text("TRYAGAIN No snapshot can be taken while this node is behind its group");

/// Returns the groups that this node is a member of, by number.
#[must_use]
pub fn own_groups(core: &NodeCore) -> Vec<Arc<Group>> {
    let mut groups: Vec<_> = core.group_replicas.all().values().cloned().collect();
    groups.retain(|group| group.standing().takes_part());
    groups.sort_by_key(|group| group.id());
    groups
}

/// Blocks until this node has applied everything that any node has acknowledged in these groups.
///
/// # Errors
/// A group has no leader.
pub fn catch_up(core: &NodeCore, groups: &[Arc<Group>]) -> Result<(), CommandError> {
    let read: &[&[u8]] = match core
        .host()
        .is_some_and(|it| it.all_know(Feature::REPLICATION_FROM_REDIS))
    {
        // No move or lock holds it up.
        true => &[b"_COPIES"],
        // A node alone answers reads within an entry, where that one is refused.
        false => &[b"FUNCTION", b"DUMP"],
    };
    groups.iter().try_for_each(|group| {
        internal_request::run(core, group.id(), read)
            .map_err(|failure| CommandError::composed(failure.to_string()))?;
        // Otherwise another member has answered.
        group.standing().serves().then_some(()).ok_or(BEHIND)
    })
}

/// Calls `look` while none of the groups can change. Blocks.
///
/// # Errors
/// A script, a transaction or the end of a move takes too long.
pub fn at_one_instant<R>(
    groups: &[Arc<Group>],
    unreleased: UnreleasedWrites,
    look: impl FnOnce(&[&State]) -> R,
) -> Result<R, CommandError> {
    let wait = Wait::at_most(PATIENCE).every(RETRY).despite_shutdown();
    loop {
        // Waiting for a script in one group would hold up the writers of the others.
        let guards = groups.iter().map(|group| match groups.len() {
            1 => Some(group.state()),
            _ => group.state_unless_held(),
        });
        if let Some(guards) = guards.collect::<Option<Vec<_>>>() {
            let states: Vec<&State> = guards.iter().map(|guard| &**guard).collect();
            if groups.iter().any(|group| group.lacks_keys()) {
                return Err(BEHIND);
            }
            let is_torn = (groups.iter().zip(&states)).any(|(it, state)| it.lacks_round(state));
            if !is_torn && !overlap(&states) && !unreleased.must_wait(&states) {
                return Ok(look(&states));
            }
        }
        if !wait.again() {
            break;
        }
    }
    Err(CommandError::text(
        "TRYAGAIN No snapshot can be taken while a script or transaction runs or a prefix is changing hands",
    ))
}

/// Whether two groups have the same keys, as they do at the end of a move. Redis refuses a file
/// that has a key twice.
fn overlap(states: &[&State]) -> bool {
    let mut owned = states.iter().flat_map(|state| state.authority.unsettled());
    owned.any(|(prefix, _)| {
        let holds = |state: &&&State| match SlotRange::parse(prefix) {
            Some(_) => (state.authority.domain(prefix)).is_some_and(|it| it.owned.is_some()),
            None => !matches!(state.authority.place_of_prefix(prefix), Place::Gone { .. }),
        };
        states.iter().filter(holds).count() > 1
    })
}

#[derive(Clone)]
struct SnapshotTable {
    database: usize,
    keys: Frozen,
    /// To the visible time of its group.
    shift: TimeShift,
    /// The keys that unreleased writes replace or remove.
    superseded: Option<Arc<HashSet<Box<[u8]>>>>,
}

impl SnapshotTable {
    /// The tables of a group, with the writes that one of `deciders` has committed for it.
    fn all_of(state: &State, deciders: &[&State]) -> Vec<Self> {
        let mut written = Keyspace::new(1, state.keyspace.seed());
        let mut superseded = BTreeMap::<usize, Arc<HashSet<Box<[u8]>>>>::new();
        let writes = write_sets(state, deciders)
            .into_iter()
            .flat_map(|it| it.writes);
        for write in writes.filter(|it| state.authority.place(&it.key) == Place::Here) {
            if let Some(entry) = &write.entry {
                written.raise_databases(write.database + 1);
                written.put(write.database, &write.key, entry, entry.access());
            }
            Arc::make_mut(superseded.entry(write.database).or_default()).insert(write.key);
        }
        let mut tables = Vec::new();
        for (keyspace, superseded) in [(&state.keyspace, superseded), (&written, BTreeMap::new())] {
            let frozen = keyspace.freeze().visible.into_iter();
            tables.extend(frozen.map(|(database, keys)| Self {
                database,
                keys,
                shift: TimeShift(state.keyspace.clock_offset.0),
                superseded: superseded.get(&database).cloned(),
            }));
        }
        tables
    }
}

/// The keys and functions of some groups.
#[derive(Clone)]
pub struct Snapshot {
    /// Libraries of functions, encoded as in an RDB file.
    functions: Vec<u8>,
    tables: Vec<SnapshotTable>,
    /// Seconds since 1970.
    taken_s: i64,
    /// Version of the file if there are hash fields that expire.
    field_version: u16,
    /// `None` if the tails of streams are left out.
    form: Option<ListpackForm>,
}

impl Snapshot {
    /// Takes a snapshot. All groups have the same functions, so those of the first are taken.
    #[must_use]
    pub fn of(states: &[&State], unreleased: UnreleasedWrites, field_version: u16) -> Self {
        let dump = states.first().map(|state| dump_libraries(&state.scripts));
        let dump = dump.unwrap_or_default();
        let functions = rdb::without_footer(&dump).unwrap_or_default().to_vec();
        let deciders: &[&State] = match unreleased {
            UnreleasedWrites::Included => states,
            UnreleasedWrites::Streamed => &[],
        };
        let tables = states
            .iter()
            .flat_map(|state| SnapshotTable::all_of(state, deciders));
        let mut tables: Vec<_> = tables.collect();
        // One database after the other, as readers expect it.
        tables.sort_by_key(|it| it.database);
        let form = states
            .first()
            .map(|state| ListpackForm::of(&state.keyspace.thresholds));
        Self {
            functions,
            form: Some(form.unwrap_or_default()),
            tables,
            field_version,
            taken_s: clock::now_ms() / 1000,
        }
    }

    /// Leaves out the keys, the functions, or both.
    #[must_use]
    pub fn without(mut self, keys: bool, functions: bool) -> Self {
        if keys {
            self.tables.clear();
        }
        if functions {
            self.functions.clear();
        }
        self
    }

    /// Leaves out each [`rdb::StreamTail`], for a reader that gets them as commands.
    pub fn omit_stream_tails(&mut self) {
        self.form = None;
    }

    /// Returns the segments with their databases, including keys that unreleased writes supersede.
    pub fn segments(&self) -> impl Iterator<Item = (usize, SharedSegment)> {
        self.tables.iter().flat_map(|table| {
            table
                .keys
                .clone()
                .into_segments()
                .map(|segment| (table.database, segment))
        })
    }

    /// Visits all keys, expired ones too, in the order of their databases.
    ///
    /// # Errors
    /// Those of `visit`.
    pub fn visit_entries<E>(
        self,
        mut visit: impl FnMut(usize, &Entry) -> Result<(), E>,
    ) -> Result<(), E> {
        for table in self.tables {
            let superseded = table.superseded.unwrap_or_default();
            for segment in table.keys.into_segments() {
                for entry in segment.iter().filter(|it| !superseded.contains(it.key())) {
                    visit(table.database, &entry)?;
                }
            }
        }
        Ok(())
    }

    /// Writes the whole file to `sink`, piece by piece, and frees what was written.
    ///
    /// # Errors
    /// Those of `sink`.
    pub fn write(self, sink: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let (mut crc, mut out) = (Crc::default(), Vec::new());
        let mut flush = |out: &mut Vec<u8>| {
            crc.update(out);
            let written = sink(out);
            out.clear();
            written
        };
        let expires = self.tables.iter().any(|it| it.keys.has_expiring_fields());
        let version = if expires {
            self.field_version
        } else {
            rdb::WRITE_VERSION
        };
        let recipient = Recipient {
            version,
            form: self.form,
        };
        put::head_of(version, &mut out);
        put::aux("redis-ver", "7.0.15", &mut out);
        put::aux("redis-bits", "64", &mut out);
        put::aux("ctime", &self.taken_s.to_string(), &mut out);
        put::aux(WRITER_FIELD, env!("CARGO_PKG_VERSION"), &mut out);
        out.extend_from_slice(&self.functions);
        let (mut selected, mut reduced_streams) = (None, 0);
        for SnapshotTable {
            database,
            keys,
            shift,
            superseded,
        } in self.tables.into_iter().filter(|it| !it.keys.is_empty())
        {
            if selected.replace(database) != Some(database) {
                put::select(database as u64, &mut out);
            }
            for segment in keys.into_segments() {
                segment.prefetch_all();
                for entry in segment.iter() {
                    entry.verify().map_err(io::Error::other)?;
                    if superseded
                        .as_ref()
                        .is_some_and(|it| it.contains(entry.key()))
                    {
                        continue;
                    }
                    let entry = shift.entry(&entry);
                    reduced_streams += u64::from(recipient.has_stream_loss(&entry));
                    let mut written = Ok(());
                    // Expired keys and fields are included: the reader decides.
                    put::entry_in_pieces(recipient, &entry, &mut out, &mut |out| match written {
                        Ok(()) => written = flush(out),
                        Err(_) => out.clear(),
                    });
                    written?;
                }
            }
        }
        if reduced_streams > 0 {
            tracing::warn!(streams = reduced_streams, "in this RDB file, {STREAM_LOSS}");
        }
        flush(&mut out)?;
        put::end(crc, &mut out);
        sink(&out)
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_keyspace::{ClockOffset, Expiry, NewValue};

    use super::*;

    #[test]
    fn a_file_has_the_visible_times_of_each_group() {
        let group = |key: &[u8], offset_ms| {
            let mut state = State::empty();
            state.keyspace = Keyspace::new(1, 0);
            state.keyspace.clock_offset = ClockOffset(offset_ms);
            (state.keyspace).set(0, key, NewValue::from_bytes(b"v"), Expiry::At(5000), 0);
            state
        };
        let (ahead, behind) = (group(b"a", 2000), group(b"b", -2000));
        let mut file = Vec::new();
        let snapshot = Snapshot::of(
            &[&ahead, &behind],
            UnreleasedWrites::Included,
            rdb::WRITE_VERSION,
        );
        let written = snapshot.write(&mut |piece| io::Write::write_all(&mut file, piece));
        written.unwrap();
        let mut expected = Vec::new();
        put::entry(b"a", b"\x00\x01v", Some(7000), &mut expected);
        put::entry(b"b", b"\x00\x01v", Some(3000), &mut expected);
        assert!(file.windows(expected.len()).any(|it| it == expected));
    }
}
