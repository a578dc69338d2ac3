//! Content of a checkpoint: a whole state as a stream of bytes.
//!
//! ```text
//! content = applied u64 | log time i64 | hash seed u64 | write counter u32
//!         | databases u32 | creation slots u32 | slot u32 * | fence u64 | group bytes u32 | group
//!         | authority bytes u32 | authority | scripts bytes u32 | scripts
//!         | [LAST_ENTRY u8 | mark of the last entry u64] | [THRESHOLDS u8 | threshold i64 *]
//!         | [UPSTREAM u8 | upstream]
//!         | [USERS u8 | version u64 | users] | [SETTINGS u8 | version u64 | settings]
//!         | [NODES u8 | numbers of nodes] | [PARTITIONS u8 | arrivals and sorting]
//!         | [TRANSACTIONS u8 | locks and decisions] | [SWAPS u8 | count u32 of each database]
//!         | [UNWATCHED_EDITS u8 | count u32 of each slot] | [REMOVALS u8 | (stamp u32 | hash u32)*]
//!         | (FROZEN_POLICIES u8 | prefix | version u64 | policies)*
//!         | [CLOCK_OFFSET u8 | milliseconds i64]
//!         | [STAGE_ID u8 | id u64] | mark of a full prefix* | record* | staged* | prepared*
//! group   = origins | replies | 0 u8 or 1 u8, configuration, sealed at | waiters
//! staged  = Partition u8 | prefix | record*
//! prepared = PREPARED u8 | attempt | record      TRANSACTIONS has this write as a removal
//! ```
//!
//! with records as in [`record`](bailiwick_authority::record).
//!
//! Version 1, which single nodes wrote, had no group part; it is restored without origins and
//! configuration. Version 2 knew only strings. Versions up to 3 had no replies and no authority
//! part, as everything belonged to the root group. Versions up to 4 had no waiters, fencing tokens,
//! streams or scripts. Version 5 is written while the log has no entry of a later level. It has the
//! same form as 6, but without mark, thresholds and users, which cannot have been set at that
//! level. Thresholds are only written if they differ from the defaults. Records do not say which
//! partition they belong to: the authority has all prefixes, of which the longest decides. Only
//! arriving partitions are written separately.
//!
//! The writer may cut the stream into blocks anywhere; checksums and completeness are left to the
//! file around it. Records come in no particular order. Numbers are little-endian; the database and
//! lengths are LEB128.
//! A node's own checkpoints have cold keys and paged values in [blocks of their own](super::tier).
//!
//! The writer uses a [`FrozenState`], which shares the segments of the live tables, so commands can
//! run meanwhile.

mod writer;

use std::sync::Arc;

use bailiwick_ids::Mark;
use bailiwick_ids::{ConfigurationId, Feature, GroupId, Level, LogIndex};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::{
    AccessPolicy, CREATION_SLOTS, ClockOffset, Entry, Expiry, Frozen, FrozenKeyspace, Fullness,
    Layout, NewValue, PageStore, PrefixMap, SharedSegment, Table, Thresholds,
};

use super::digest::Digests;
use super::origins::Origins;
use super::tier::{PagedReader, Tier};
use super::{MAX_DATABASES, State, empty_keyspace};
use crate::commands::Scripts;
use crate::node_numbers::NodeNumbers;
use crate::upstream::Upstream;
use crate::waiters::Waiters;
use bailiwick_authority::authority::Authority;
use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_authority::configuration::{Configuration, put_members, take_members};
use bailiwick_authority::policy::Policies;
use bailiwick_authority::record::{
    LAST_ENTRY, NODES, PARTITION, Record, RecordLoader, SETTINGS, SpillLimit, Stop, THRESHOLDS,
    UPSTREAM, USERS, full_mark, take, take_bytes, take_record,
};
use bailiwick_authority::transactions::{TransactionId, Transactions};
use writer::BLOCK_BYTES;
pub use writer::ContentWriter;

/// Newest version of this format. All versions from 1 on can be read. The version written is that
/// of the state's level, which every member of the group can read.
pub const CONTENT_VERSION: u32 = Level::CURRENT.0 as u32;

/// First byte of the item that says which partitions have arrived, or wait for their keys. No record
/// begins with it.
const PARTITIONS: u8 = 0x70;

/// First byte of the item with the transactions across groups. No record begins with it.
const TRANSACTIONS: u8 = 0x6f;

/// First byte of the item before a paged value of a prepared attempt, from level 8. No record begins
/// with it.
const PREPARED: u8 = 0x56;

/// First byte of the item that says how often each database was swapped. No record begins with it.
const SWAPS: u8 = 0x6e;

/// First byte of the item with the counts behind the revisions of keys, from level 8. No record
/// begins with it.
const UNWATCHED_EDITS: u8 = 0x63;

/// First byte of the item with the latest removals, from level 9. No record begins with it.
const REMOVALS: u8 = 0x52;

/// First byte of an item with the policies under which a prefix was frozen, from level 8. No record
/// begins with it.
const FROZEN_POLICIES: u8 = 0x54;

/// First byte of the item with the number of the latest restore. No record begins with it.
const STAGE_ID: u8 = 0x6a;

/// First byte of the item with the clock offset, from level 8. No record begins with it.
const CLOCK_OFFSET: u8 = 0x53;

/// From level 8, in place of `THRESHOLDS` if one of the extended settings is used.
const EXTENDED_THRESHOLDS: u8 = 0x55;

/// A value that is being loaded gets at least one part in this many of the loading limit.
const VALUE_SHARE: u64 = 16;

/// The version without origins and configuration.
const VERSION_1: u32 = 1;
/// The last version without authority: everything belongs to the root group.
const VERSION_3: u32 = 3;
/// The last version without waiters, fencing tokens and scripts.
const VERSION_4: u32 = 4;

/// An immutable snapshot of a state at one log index.
pub struct FrozenState {
    /// The last entry it includes.
    pub applied: LogIndex,
    last_entry: Mark,
    /// Log time at that entry.
    pub time_ms: i64,
    /// Visible time minus log time at that entry.
    pub clock_offset: ClockOffset,
    /// The highest level of any entry up to it.
    pub level: Level,
    /// The configuration started by the last SEAL; 0 before the first.
    pub configuration: ConfigurationId,
    seed: u64,
    version: u32,
    creations: Vec<u32>,
    fence: u64,
    stage_id: u64,
    /// The prefixes that are over their `MAXMEMORY`.
    full: PrefixMap<Fullness>,
    thresholds: Thresholds,
    /// Origins and configuration, encoded.
    group: Vec<u8>,
    databases: usize,
    authority: Authority,
    upstream: Upstream,
    scripts: Scripts,
    users: ClusterTable,
    settings: ClusterTable,
    nodes: NodeNumbers,
    partitions: Vec<u8>,
    swaps: Vec<u8>,
    unwatched_edits: Vec<u8>,
    removals: Vec<u8>,
    tables: FrozenKeyspace,
    pages: Option<Arc<dyn PageStore>>,
}

impl FrozenState {
    /// Creates a snapshot that shares the current content of `state`.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let (version, creations) = state.keyspace.watch_counters();
        Self {
            applied: state.applied,
            last_entry: state.last_entry,
            time_ms: state.time_ms,
            level: state.level,
            configuration: state
                .configuration
                .as_ref()
                .map_or(ConfigurationId(0), |configuration| configuration.id),
            seed: state.keyspace.seed(),
            version,
            creations: creations.to_vec(),
            fence: state.keyspace.fence(),
            stage_id: state.keyspace.stage_id(),
            full: state.keyspace.ledger.full().clone(),
            thresholds: state.keyspace.thresholds,
            clock_offset: state.keyspace.clock_offset,
            group: group_part(state),
            databases: state.keyspace.databases(),
            authority: state.authority.clone(),
            upstream: state.upstream.clone(),
            scripts: state.scripts.clone(),
            users: state.users.clone(),
            settings: state.settings.clone(),
            nodes: state.nodes.clone(),
            partitions: state.keyspace.encode_partitions(),
            swaps: state.keyspace.encode_swaps(),
            unwatched_edits: state.keyspace.encode_unwatched_edits(),
            removals: state.keyspace.encode_removals(),
            tables: state.keyspace.freeze(),
            pages: state
                .tier
                .as_ref()
                .filter(|_| state.level.has(Feature::PAGING))
                .map(Tier::page_store),
        }
    }

    /// Returns the version in which it is written.
    #[must_use]
    pub fn content_version(&self) -> u32 {
        u32::from(self.level.0)
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tables.len()
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Starts writing the snapshot.
    #[must_use]
    pub fn into_writer(mut self) -> ContentWriter {
        let prepared = self.authority.transactions.take_paged_writes();
        let mut out = Vec::with_capacity(2 * BLOCK_BYTES);
        out.extend_from_slice(&self.applied.0.to_le_bytes());
        out.extend_from_slice(&self.time_ms.to_le_bytes());
        out.extend_from_slice(&self.seed.to_le_bytes());
        out.extend_from_slice(&self.version.to_le_bytes());
        out.extend_from_slice(&(self.databases as u32).to_le_bytes());
        out.extend_from_slice(&(self.creations.len() as u32).to_le_bytes());
        for slot in &self.creations {
            out.extend_from_slice(&slot.to_le_bytes());
        }
        out.extend_from_slice(&self.fence.to_le_bytes());
        let mut authority = Vec::new();
        self.authority.put_all(&mut authority);
        let mut scripts = Vec::new();
        self.scripts.put(&mut scripts);
        let mut oversized = None;
        for (part, bytes) in [
            ("replies and waiting requests", &self.group),
            ("prefixes", &authority),
            ("scripts", &scripts),
        ] {
            match u32::try_from(bytes.len()) {
                Ok(length) => out.extend_from_slice(&length.to_le_bytes()),
                Err(_) => oversized = Some(part),
            }
            out.extend_from_slice(bytes);
        }
        if self.level.has(Feature::STATE_DIGESTS) && self.last_entry != Mark::Unknown {
            out.push(LAST_ENTRY);
            out.extend_from_slice(&self.last_entry.to_number().to_le_bytes());
        }
        if self.thresholds != Thresholds::DEFAULT {
            out.push(if self.thresholds.uses_extended() {
                EXTENDED_THRESHOLDS
            } else {
                THRESHOLDS
            });
            let thresholds = self.thresholds.in_use();
            thresholds.for_each(|(_, value)| out.extend_from_slice(&value.to_le_bytes()));
        }
        if self.upstream.exists() {
            out.push(UPSTREAM);
            put_bytes(&mut out, &self.upstream.encode());
        }
        for (kind, table) in [(USERS, &self.users), (SETTINGS, &self.settings)] {
            if table.exists() {
                out.push(kind);
                out.extend_from_slice(&table.version.to_le_bytes());
                put_bytes(&mut out, &table.content);
            }
        }
        if !self.nodes.is_empty() {
            out.push(NODES);
            put_bytes(&mut out, &self.nodes.encode());
        }
        if !self.partitions.is_empty() {
            out.push(PARTITIONS);
            put_bytes(&mut out, &self.partitions);
        }
        if !self.authority.transactions.is_empty() {
            out.push(TRANSACTIONS);
            put_bytes(&mut out, &self.authority.transactions.encode());
        }
        for (kind, bytes) in [
            (SWAPS, &self.swaps),
            (UNWATCHED_EDITS, &self.unwatched_edits),
            (REMOVALS, &self.removals),
        ] {
            if !bytes.is_empty() {
                out.push(kind);
                put_bytes(&mut out, bytes);
            }
        }
        for (name, policies) in &self.authority.frozen_policies {
            out.push(FROZEN_POLICIES);
            put_bytes(&mut out, name);
            out.extend_from_slice(&policies.version().to_le_bytes());
            put_bytes(&mut out, &policies.table().content);
        }
        if self.clock_offset != ClockOffset::ZERO {
            out.push(CLOCK_OFFSET);
            out.extend_from_slice(&self.clock_offset.0.to_le_bytes());
        }
        if self.stage_id > 0 {
            out.push(STAGE_ID);
            out.extend_from_slice(&self.stage_id.to_le_bytes());
        }
        for (prefix, mark) in self.full.iter() {
            full_mark::put(prefix, *mark, &mut out);
        }
        let staged = self.tables.staged.into_iter().flat_map(|(prefix, tables)| {
            let segments = tables.into_iter().flat_map(segments);
            std::iter::once(Part::Section(PARTITION, prefix)).chain(segments)
        });
        let prepared = prepared.into_iter().flat_map(|(id, database, entry)| {
            let mut table = Table::new(0);
            table.insert(entry);
            let start = Part::Section(PREPARED, id.to_string().into_bytes().into());
            std::iter::once(start).chain(segments((database, table.freeze())))
        });
        let visible = self.tables.visible.into_iter().chain(self.tables.shadows);
        let visible = visible.flat_map(segments);
        let mut writer = ContentWriter::new(
            Box::new(visible.chain(staged).chain(prepared)),
            out,
            self.pages,
            self.seed,
        );
        if let Some(part) = oversized {
            writer.refuse(part);
        }
        writer
    }
}

/// A part of the content that is written in one step.
enum Part {
    /// Keys of a database.
    Segment(usize, SharedSegment),
    /// Start of a [`RecordSection`]: the first byte of its item, and its name.
    Section(u8, Box<[u8]>),
}

/// What records belong to.
enum RecordSection {
    Visible,
    /// The partition that is arriving under this prefix.
    Staged(Vec<u8>),
    Prepared(TransactionId),
}

fn segments((database, table): (usize, Frozen)) -> impl Iterator<Item = Part> {
    let segments = table.into_segments();
    segments.map(move |segment| Part::Segment(database, segment))
}

fn group_part(state: &State) -> Vec<u8> {
    let mut out = Vec::new();
    state.origins.put(&mut out);
    state.origins.put_replies(&mut out);
    match &state.configuration {
        None => out.push(0),
        Some(configuration) => {
            out.push(1);
            put_members(&mut out, configuration.id, &configuration.members);
            put_varint(&mut out, configuration.sealed_at.0);
        }
    }
    state.waiters.put(&mut out);
    out
}

/// The content of a checkpoint is invalid, although its checksums are right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// Content that no writer of this format produces.
    #[error("malformed content at byte {0}")]
    Malformed(u64),
    /// The content ends within its head or a record.
    #[error("the content ends in the middle of a record, at byte {0}")]
    Truncated(u64),
    /// It names values on disk that the tier does not have.
    #[error("keys whose values are missing from the directory `values` beside it")]
    NoValues,
}

/// Builds a state from the blocks of a checkpoint.
pub struct Restorer {
    version: u32,
    /// Bytes of an incomplete record.
    pending: Vec<u8>,
    /// Length of `pending` before which it is not read again.
    wanted_bytes: usize,
    consumed: u64,
    state: Option<State>,
    /// That of the next records.
    section: RecordSection,
    tier: Option<Arc<Tier>>,
    /// True if the next block has cold keys.
    expects_cold: bool,
    /// The paged value that the next block belongs to.
    paged: Option<PagedReader>,
    /// The large value that `pending` goes on with.
    loader: Option<RecordLoader>,
}

impl Default for Restorer {
    fn default() -> Self {
        Self::new()
    }
}

impl Restorer {
    /// Creates a restorer for content of [`CONTENT_VERSION`].
    #[must_use]
    pub fn new() -> Self {
        Self {
            version: CONTENT_VERSION,
            pending: Vec::new(),
            wanted_bytes: 0,
            consumed: 0,
            state: None,
            section: RecordSection::Visible,
            tier: None,
            expects_cold: false,
            paged: None,
            loader: None,
        }
    }

    /// Creates a restorer for content of the version that the file states; `None` if this program
    /// cannot read it.
    #[must_use]
    pub fn of_version(version: u32) -> Option<Self> {
        let is_known = (VERSION_1..=CONTENT_VERSION).contains(&version);
        is_known.then(|| Self {
            version,
            ..Self::new()
        })
    }

    /// Gives the state a tier, which has its cold values, and takes those that do not fit into memory.
    #[must_use]
    pub fn with_tier(self, tier: Option<Arc<Tier>>) -> Self {
        Self { tier, ..self }
    }

    /// Processes the next block.
    pub fn block(&mut self, block: &[u8]) -> Result<(), RestoreError> {
        if let Some(reader) = self.paged.take() {
            return self.read_paged(reader, block).ok_or(RestoreError::NoValues);
        }
        if std::mem::replace(&mut self.expects_cold, block.is_empty()) {
            self.read_pending()?;
            if block.is_empty() {
                (self.expects_cold, self.paged) = (false, Some(PagedReader::default()));
                return Ok(());
            }
            let both = self.tier.as_ref().zip(self.state.as_mut());
            let restored = both.and_then(|(tier, it)| {
                let staged = match &self.section {
                    RecordSection::Staged(prefix) => Some(&prefix[..]),
                    _ => None,
                };
                tier.restore_block(block, staged, &mut it.keyspace)
            });
            return restored.ok_or(RestoreError::NoValues);
        }
        self.pending.extend_from_slice(block);
        if (4 * BLOCK_BYTES..self.wanted_bytes).contains(&self.pending.len()) {
            return Ok(());
        }
        self.read_pending()
    }

    fn read_paged(&mut self, mut reader: PagedReader, block: &[u8]) -> Option<()> {
        let state = self.state.as_mut()?;
        match reader.block(block, &spill_limit(state)?) {
            Ok(key) => store_entry(key, &self.section, state).ok()?,
            Err(Stop::Incomplete) => self.paged = Some(reader),
            Err(Stop::Malformed) => return None,
        }
        Some(())
    }

    fn read_pending(&mut self) -> Result<(), RestoreError> {
        let mut pending = std::mem::take(&mut self.pending);
        let mut rest = &pending[..];
        if self.state.is_none() {
            self.state =
                read_head(&mut rest, self.version).map_err(|_| RestoreError::Malformed(0))?;
        }
        if let Some(state) = &mut self.state {
            state.tier.clone_from(&self.tier);
            loop {
                match read_next(&mut rest, &mut self.loader, &mut self.section, state) {
                    Ok(()) => {}
                    Err(Stop::Incomplete) => break,
                    Err(Stop::Malformed) => {
                        let at = self.consumed + (pending.len() - rest.len()) as u64;
                        return Err(RestoreError::Malformed(at));
                    }
                }
            }
            state.spill_while_loading(AccessPolicy::default());
        }
        let done = pending.len() - rest.len();
        self.consumed += done as u64;
        pending.drain(..done);
        // Looking for the end of a large value after each block would take quadratic time.
        self.wanted_bytes = pending.len() + pending.len() / 8;
        self.pending = pending;
        Ok(())
    }

    /// Returns the number of keys so far.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.state.as_ref().map_or(0, |state| state.keyspace.len())
    }

    /// Returns the state, after the last block.
    pub fn finish(mut self) -> Result<State, RestoreError> {
        self.read_pending()?;
        match self.state {
            Some(mut state)
                if self.pending.is_empty() && self.loader.is_none() && self.paged.is_none() =>
            {
                // The waiters have looked at these keys before the checkpoint was taken. If only
                // this replica let them look again, its state could diverge from the others.
                state.keyspace.awaited.take_touched();
                state.renew_overdrafts();
                Ok(state)
            }
            _ => Err(RestoreError::Truncated(self.consumed)),
        }
    }
}

/// Reads the log time from the first block of a checkpoint.
#[must_use]
pub fn time_of_content(block: &[u8]) -> Option<i64> {
    let after_index = block.get(size_of::<u64>()..)?;
    after_index.first_chunk().copied().map(i64::from_le_bytes)
}

/// Reads the state up to its records; `None` if more bytes are needed.
fn read_head(rest: &mut &[u8], version: u32) -> Result<Option<State>, Stop> {
    let mut cursor = *rest;
    match take_head(&mut cursor, version) {
        Ok(mut state) => {
            // So the keys are booked as they are read.
            state.keep_accounts();
            *rest = cursor;
            Ok(Some(state))
        }
        Err(Stop::Incomplete) => Ok(None),
        Err(Stop::Malformed) => Err(Stop::Malformed),
    }
}

fn take_head(rest: &mut &[u8], version: u32) -> Result<State, Stop> {
    let applied = LogIndex(u64::from_le_bytes(take(rest)?));
    let time_ms = i64::from_le_bytes(take(rest)?);
    let seed = u64::from_le_bytes(take(rest)?);
    let writes = u32::from_le_bytes(take(rest)?);
    let databases = u32::from_le_bytes(take(rest)?) as usize;
    let slots = u32::from_le_bytes(take(rest)?) as usize;
    if databases > MAX_DATABASES {
        return Err(Stop::Malformed);
    }
    if slots != CREATION_SLOTS {
        return Err(Stop::Malformed);
    }
    let mut creations = Vec::with_capacity(slots);
    for _ in 0..slots {
        creations.push(u32::from_le_bytes(take(rest)?));
    }
    let fence = match version {
        VERSION_1..=VERSION_4 => 0,
        _ => u64::from_le_bytes(take(rest)?),
    };
    let (origins, configuration, waiters) = match version {
        VERSION_1 => GroupPart::default(),
        _ => take_group(rest, version)?,
    };
    let authority = match version {
        VERSION_1..=VERSION_3 => Authority::new(GroupId(0)),
        _ => take_authority(rest)?,
    };
    let scripts = match version {
        VERSION_1..=VERSION_4 => Scripts::default(),
        _ => take_scripts(rest)?,
    };
    let mut keyspace = empty_keyspace(databases, seed, &authority);
    if !keyspace.restore_watch_counters(writes, &creations) {
        return Err(Stop::Malformed);
    }
    waiters.await_all(&mut keyspace.awaited);
    keyspace.raise_fence(fence);
    Ok(State {
        suspension: None,
        keyspace,
        authority,
        upstream: Upstream::default(),
        scripts,
        users: ClusterTable::default(),
        settings: ClusterTable::default(),
        nodes: NodeNumbers::default(),
        applied,
        last_entry: Mark::Unknown,
        time_ms,
        level: Level(version as u8).max(Level::FIRST),
        origins,
        configuration,
        waiters,
        copies: Arc::default(),
        outlet: super::Outlet::default(),
        tier: None,
        digests: Digests::default(),
    })
}

fn take_authority(rest: &mut &[u8]) -> Result<Authority, Stop> {
    let len = u32::from_le_bytes(take(rest)?) as usize;
    let (bytes, after) = rest.split_at_checked(len).ok_or(Stop::Incomplete)?;
    *rest = after;
    let mut reader = Reader::new(bytes);
    let authority = Authority::take_all(&mut reader);
    authority
        .ok()
        .filter(|_| reader.is_done())
        .ok_or(Stop::Malformed)
}

fn take_scripts(rest: &mut &[u8]) -> Result<Scripts, Stop> {
    let len = u32::from_le_bytes(take(rest)?) as usize;
    let (bytes, after) = rest.split_at_checked(len).ok_or(Stop::Incomplete)?;
    *rest = after;
    let mut reader = Reader::new(bytes);
    let scripts = Scripts::take(&mut reader);
    scripts
        .ok()
        .filter(|_| reader.is_done())
        .ok_or(Stop::Malformed)
}

fn take_thresholds(rest: &mut &[u8], is_extended: bool) -> Result<Thresholds, Stop> {
    let mut thresholds = Thresholds::DEFAULT;
    for (name, _) in Thresholds::DEFAULT
        .iter()
        .filter(|(name, _)| is_extended || !Thresholds::is_extended(name))
    {
        if !thresholds.set(name, i64::from_le_bytes(take(rest)?)) {
            return Err(Stop::Malformed);
        }
    }
    Ok(thresholds)
}

/// The parts of a state that belong to no key and no prefix.
type GroupPart = (Origins, Option<Configuration>, Waiters);

fn take_group(rest: &mut &[u8], version: u32) -> Result<GroupPart, Stop> {
    let len = u32::from_le_bytes(take(rest)?) as usize;
    let (group, after) = rest.split_at_checked(len).ok_or(Stop::Incomplete)?;
    *rest = after;
    read_group(group, version).map_err(|_| Stop::Malformed)
}

fn read_group(group: &[u8], version: u32) -> Result<GroupPart, DecodeError> {
    let mut reader = Reader::new(group);
    let mut origins = Origins::take(&mut reader)?;
    if version > VERSION_3 {
        origins.take_replies(&mut reader)?;
    }
    let configuration = match reader.array()? {
        [0] => None,
        [1] => {
            let (id, members) = take_members(&mut reader)?;
            Some(Configuration {
                id,
                members,
                sealed_at: LogIndex(reader.varint()?),
            })
        }
        _ => return Err(DecodeError::Malformed(reader.at() - 1)),
    };
    let waiters = match version {
        ..=VERSION_4 => Waiters::default(),
        _ => Waiters::take(&mut reader)?,
    };
    if !reader.is_done() {
        return Err(DecodeError::Malformed(reader.at()));
    }
    Ok((origins, configuration, waiters))
}

/// Takes a whole item, or as much of a large value as has arrived.
fn read_next(
    rest: &mut &[u8],
    loader: &mut Option<RecordLoader>,
    section: &mut RecordSection,
    state: &mut State,
) -> Result<(), Stop> {
    if let Some(value) = loader {
        let limit = spill_limit(state).filter(|_| may_have_pages(state, value.key()));
        value.take_chunks(rest, limit.as_ref())?;
        let key = loader.take().and_then(RecordLoader::finish);
        return store_entry(key.ok_or(Stop::Malformed)?, section, state);
    }
    let mut cursor = *rest;
    match read_record(&mut cursor, section, state) {
        Ok(()) => *rest = cursor,
        Err(Stop::Incomplete) => {
            let begun = RecordLoader::begin(rest, state.keyspace.seed(), None);
            // Any other item is read again when more of it has arrived.
            *loader = Some(begun.map_err(|_| Stop::Incomplete)?);
        }
        malformed => return malformed,
    }
    Ok(())
}

fn may_have_pages(state: &State, key: &[u8]) -> bool {
    let takes_all_keys = state.tier.as_deref().is_some_and(Tier::takes_all_keys);
    let rule = state.authority.policies().stores_on_disk(key);
    state.level.has(Feature::PAGING) && rule.unwrap_or(takes_all_keys)
}

/// Returns what a state leaves to a value that is being loaded; `None` without a tier.
fn spill_limit(state: &State) -> Option<SpillLimit> {
    let tier = state.tier.as_ref()?;
    let limit = tier.loading_limit();
    let free_bytes = limit.saturating_sub(state.memory_bytes() as u64);
    Some(SpillLimit {
        store: tier.page_store(),
        max_bytes: free_bytes.max(limit / VALUE_SHARE) as usize,
    })
}

fn read_record(
    rest: &mut &[u8],
    section: &mut RecordSection,
    state: &mut State,
) -> Result<(), Stop> {
    let keyspace = &mut state.keyspace;
    if rest.first() == Some(&LAST_ENTRY) {
        let [_] = take(rest)?;
        state.last_entry = Mark::from_number(u64::from_le_bytes(take(rest)?));
        return Ok(());
    }
    if rest.first() == Some(&PARTITION) {
        let [_] = take(rest)?;
        *section = RecordSection::Staged(take_bytes(rest)?.to_vec());
        return Ok(());
    }
    if rest.first() == Some(&PREPARED) {
        let [_] = take(rest)?;
        *section = RecordSection::Prepared(
            TransactionId::parse(take_bytes(rest)?).ok_or(Stop::Malformed)?,
        );
        return Ok(());
    }
    if matches!(rest.first(), Some(&(THRESHOLDS | EXTENDED_THRESHOLDS))) {
        let [kind] = take(rest)?;
        keyspace.thresholds = take_thresholds(rest, kind == EXTENDED_THRESHOLDS)?;
        return Ok(());
    }
    if rest.first() == Some(&PARTITIONS) {
        let [_] = take(rest)?;
        let restored = keyspace.restore_partitions(take_bytes(rest)?);
        return restored.map_err(|_| Stop::Malformed);
    }
    if rest.first() == Some(&CLOCK_OFFSET) {
        let [_] = take(rest)?;
        keyspace.clock_offset = ClockOffset(i64::from_le_bytes(take(rest)?));
        return Ok(());
    }
    if rest.first() == Some(&STAGE_ID) {
        let [_] = take(rest)?;
        keyspace.raise_stage_id(u64::from_le_bytes(take(rest)?));
        return Ok(());
    }
    if let Some((prefix, mark)) = full_mark::take(rest)? {
        keyspace.ledger.mark(prefix, Some(mark));
        return Ok(());
    }
    if let Some(&(SWAPS | UNWATCHED_EDITS | REMOVALS)) = rest.first() {
        let is_fit = match (take(rest)?, take_bytes(rest)?) {
            ([SWAPS], bytes) => keyspace.restore_swaps(bytes),
            ([UNWATCHED_EDITS], bytes) => keyspace.restore_unwatched_edits(bytes),
            (_, bytes) => keyspace.restore_removals(bytes),
        };
        return is_fit.then_some(()).ok_or(Stop::Malformed);
    }
    if rest.first() == Some(&FROZEN_POLICIES) {
        let [_] = take(rest)?;
        let (name, version) = (take_bytes(rest)?, u64::from_le_bytes(take(rest)?));
        let content = take_bytes(rest)?.to_vec().into();
        let policies =
            Policies::decode(ClusterTable { version, content }).map_err(|_| Stop::Malformed)?;
        state
            .authority
            .frozen_policies
            .insert(name.into(), Arc::new(policies));
        return Ok(());
    }
    if rest.first() == Some(&TRANSACTIONS) {
        let [_] = take(rest)?;
        let all = Transactions::decode(take_bytes(rest)?, keyspace.seed(), keyspace.databases());
        state.authority.transactions = all.map_err(|_| Stop::Malformed)?;
        return Ok(());
    }
    if rest.first() == Some(&NODES) {
        let [_] = take(rest)?;
        state.nodes = NodeNumbers::decode(take_bytes(rest)?).map_err(|_| Stop::Malformed)?;
        return Ok(());
    }
    if rest.first() == Some(&UPSTREAM) {
        let [_] = take(rest)?;
        let upstream = Upstream::take(&mut Reader::new(take_bytes(rest)?));
        state.upstream = upstream.map_err(|_| Stop::Malformed)?;
        return Ok(());
    }
    if let Some(&(USERS | SETTINGS)) = rest.first() {
        let table = match take(rest)? {
            [USERS] => &mut state.users,
            _ => &mut state.settings,
        };
        *table = ClusterTable {
            version: u64::from_le_bytes(take(rest)?),
            content: take_bytes(rest)?.to_vec().into(),
        };
        return Ok(());
    }
    let record = take_record(rest, &Layout::of_anything(keyspace.seed()))?;
    store_record(record, section, state)
}

fn store_entry(
    (database, entry): (usize, Entry),
    section: &RecordSection,
    state: &mut State,
) -> Result<(), Stop> {
    let record = Record {
        database,
        stamp: entry.stamp(),
        expiry: entry.expires_at_ms().map_or(Expiry::None, Expiry::At),
        key: entry.key(),
        value: NewValue::Same(&entry),
    };
    store_record(record, section, state)
}

fn store_record(
    record: Record<'_>,
    section: &RecordSection,
    state: &mut State,
) -> Result<(), Stop> {
    let keyspace = &mut state.keyspace;
    if record.database >= keyspace.databases_with_shadows() {
        return Err(Stop::Malformed);
    }
    let (database, key) = (record.database, record.key);
    let (value, expiry, stamp) = (record.value, record.expiry, record.stamp);
    let is_fit = match section {
        RecordSection::Staged(prefix) => {
            keyspace.restore_staged(prefix, (database, key), value, expiry, stamp)
        }
        RecordSection::Visible => keyspace.restore(database, key, value, expiry, stamp),
        RecordSection::Prepared(id) => {
            let at_ms = match expiry {
                Expiry::At(at_ms) => Some(at_ms),
                _ => None,
            };
            let entry = Entry::new(key, value, at_ms, stamp);
            state
                .authority
                .transactions
                .restore_write(*id, database, entry)
                .is_some()
        }
    };
    is_fit.then_some(()).ok_or(Stop::Malformed)
}

#[cfg(test)]
mod paged_tests;
#[cfg(test)]
mod tests;
