//! [`ReaderCopy`]: the keys that a reader holds of one group, and the changes that it gets.
//!
//! ```text
//! head    = databases | seed | coverage
//! changes = count | digest | has scripts u8 [scripts] | has point u8 [point] | chunk | [clock offset]
//! point   = index | time | locked keys | expected keys
//! ```

use std::sync::Arc;

use bailiwick_authority::authority::{Authority, CopyFence, Coverage, KeySet};
use bailiwick_authority::record::{ImportRules, import_chunk};
use bailiwick_ids::{Level, LogIndex};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::{AccessClock, AccessPolicy, ClockOffset, Garbage, Keyspace, Layout};
use bytes::Bytes;

use super::checksums::{ChecksumScope, KeyChecksum, SliceHasher};
use super::{CopyView, KeyChecksums};
use crate::commands::Scripts;
use crate::state::handoff::key_hash;
use crate::state::{MAX_DATABASES, State};

/// The value of `has point` for a point that does not trust clocks. Builds of level 7 read it as 1.
const POINT_WITHOUT_CLOCKS: u8 = 2;

/// What an empty copy is made from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyHead {
    pub databases: usize,
    /// That of the group's tables, so that members and fields come in the same order.
    pub seed: u64,
    pub coverage: Arc<Coverage>,
}

/// The next part of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyChanges {
    pub(super) chunk: Bytes,
    /// All shared scripts and libraries, if they have changed.
    pub(super) scripts: Option<Scripts>,
    /// The number of keys that the copy must have afterwards, and their digest.
    pub(super) count: u64,
    pub(super) digest: u64,
    /// The group's. It is encoded last and only if it is not 0; readers of level 7 ignore it.
    pub(super) clock_offset: ClockOffset,
    /// `None` if the copy is between two states afterwards.
    pub point: Option<CopyPoint>,
}

/// The state of its group that a copy is equal to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyPoint {
    pub index: LogIndex,
    /// The group's steady time when the state was read.
    pub time_ms: i64,
    /// Keys that may have had other values even then, such as those of a committed transaction.
    pub locked: KeySet,
    /// Keys of `FRESH` prefixes that may be written without further notice.
    pub expected: KeySet,
    /// False if the leader has `lease-reads no`: no read may then depend on the age of the copy.
    pub trusts_clocks: bool,
}

/// Some keys of a group, in memory.
pub struct ReaderCopy {
    state: State,
    coverage: Arc<Coverage>,
    digest: u64,
    /// `None` between two states.
    point: Option<CopyPoint>,
    /// For reads of the state at the point, and for those that have to be the latest.
    authority_of_point: Authority,
    authority_of_lease: Authority,
    /// The large value of the previous copy that is being compared.
    hasher: Option<SliceHasher>,
    shared_bytes: usize,
}

impl ReaderCopy {
    /// Creates an empty copy.
    #[must_use]
    pub fn new(head: CopyHead) -> Self {
        let state = State {
            keyspace: Keyspace::new(head.databases, head.seed),
            level: Level::CURRENT,
            ..State::empty()
        };
        state.keyspace.read_log.switch(true);
        Self {
            state,
            digest: 0,
            hasher: None,
            shared_bytes: 0,
            point: None,
            authority_of_point: authority(&head.coverage, false, KeySet::default()),
            authority_of_lease: authority(&head.coverage, true, KeySet::default()),
            coverage: head.coverage,
        }
    }

    /// Whether a copy with this head holds the same keys in the same form.
    #[must_use]
    pub fn has_head(&self, head: &CopyHead) -> bool {
        self.coverage == head.coverage
            && self.keyspace().seed() == head.seed
            && self.keyspace().databases() == head.databases
    }

    /// Takes the keys that have these checksums from a previous copy with the same head. Returns the
    /// hashes of the other keys, for [`CopyExport::note_missing`](super::CopyExport::note_missing).
    ///
    /// # Errors
    /// The checksums are malformed.
    pub fn reuse(
        &mut self,
        previous: Option<&Self>,
        checksums: &KeyChecksums,
    ) -> Result<Vec<u64>, &'static str> {
        self.point = None;
        let (reader, mut missing, mut scratch) =
            (&mut Reader::new(&checksums.0), Vec::new(), Vec::new());
        while !reader.is_done() {
            let wanted = KeyChecksum::take(reader).ok();
            let wanted = wanted.filter(|it| it.database < self.keyspace().databases());
            let wanted = wanted.ok_or("its checksums are malformed")?;
            let entry = previous.and_then(|it| it.keyspace().entry(wanted.database, wanted.key));
            let entry = entry.filter(|it| {
                wanted.matches(it, &mut self.hasher, &mut scratch)
                    || injected_bug::is_on(InjectedBug::ChangedKeyReused)
            });
            if wanted.scope == ChecksumScope::Slice {
                continue;
            }
            self.hasher = None;
            let Some(entry) = entry else {
                missing.push(key_hash(wanted.database, wanted.key));
                continue;
            };
            self.state
                .keyspace
                .stage_shared(b"", wanted.database, entry);
            self.shared_bytes += entry.memory_bytes();
            if wanted.scope == ChecksumScope::Record {
                self.digest = self.digest.wrapping_add(wanted.checksum);
            }
        }
        Ok(missing)
    }

    /// Estimates the memory that it shares with the previous copy.
    #[must_use]
    pub fn shared_bytes(&self) -> usize {
        self.shared_bytes.min(self.keyspace().memory_bytes())
    }

    /// Applies the next changes.
    ///
    /// # Errors
    /// They are malformed, or the copy differs from what was sent. It is useless then.
    pub fn apply(&mut self, changes: CopyChanges) -> Result<(), &'static str> {
        self.point = None;
        // Any of these keys may replace a shared one.
        self.shared_bytes = self.shared_bytes.saturating_sub(changes.bytes());
        let keyspace = &mut self.state.keyspace;
        keyspace.clock_offset = changes.clock_offset;
        let rules = ImportRules {
            layout: Layout::of_anything(keyspace.seed()),
            patches: Some(Level::CURRENT),
            clock: &AccessClock::default(),
        };
        let imported = import_chunk(keyspace, b"", &changes.chunk, &rules);
        let imported = imported.map_err(|_| "its changes are malformed")?;
        self.digest = self.digest.wrapping_add(imported.digest);
        if (keyspace.len() as u64, self.digest) != (changes.count, changes.digest) {
            return Err("its keys differ from those that were sent");
        }
        if let Some(scripts) = changes.scripts {
            self.state.scripts = scripts;
        }
        if let Some(point) = &changes.point {
            let mut held = point.locked.clone();
            self.authority_of_point = authority(&self.coverage, false, held.clone());
            held.add(&point.expected, |_| true);
            self.authority_of_lease = authority(&self.coverage, true, held);
        }
        self.point = changes.point;
        Ok(())
    }

    /// The keys that it holds.
    #[must_use]
    pub fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// The state that it is equal to; `None` while it is between two.
    #[must_use]
    pub fn point(&self) -> Option<&CopyPoint> {
        self.point.as_ref()
    }

    /// Its keys.
    #[must_use]
    pub fn keyspace(&self) -> &Keyspace {
        &self.state.keyspace
    }

    /// Returns replaced values that may take long to release.
    pub fn take_garbage(&mut self) -> Vec<Garbage> {
        self.state.keyspace.take_garbage()
    }

    /// Shows it for reads; under a lease, only keys that cannot have changed since the point. The
    /// group's time has advanced from the point by about `elapsed_ms`, and at most by `max_elapsed_ms`.
    #[must_use]
    pub fn view(
        &self,
        is_under_lease: bool,
        (elapsed_ms, max_elapsed_ms): (i64, i64),
    ) -> Option<CopyView<'_>> {
        let time_ms = self.point.as_ref()?.time_ms;
        Some(CopyView {
            state: &self.state,
            authority: match is_under_lease {
                true => &self.authority_of_lease,
                false => &self.authority_of_point,
            },
            now_ms: time_ms.saturating_add(elapsed_ms),
            doubtful_ms: time_ms..time_ms.saturating_add(max_elapsed_ms),
            access: AccessPolicy::Recency,
        })
    }
}

fn authority(coverage: &Arc<Coverage>, only_fresh: bool, held: KeySet) -> Authority {
    Authority::of_copy(CopyFence {
        coverage: coverage.clone(),
        only_fresh,
        held,
    })
}

impl CopyHead {
    /// Encodes it.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.databases as u64);
        put_varint(out, self.seed);
        self.coverage.put(out);
    }

    /// Reads what [`CopyHead::put`] wrote.
    ///
    /// # Errors
    /// It is malformed.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let malformed = DecodeError::Malformed(reader.at());
        let databases = usize::try_from(reader.varint()?).ok();
        Ok(Self {
            databases: databases
                .filter(|it| *it <= MAX_DATABASES)
                .ok_or(malformed)?,
            seed: reader.varint()?,
            coverage: Arc::new(Coverage::take(reader)?),
        })
    }
}

impl CopyChanges {
    /// Size of the keys in it.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.chunk.len()
    }

    /// Encodes it.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.count);
        put_varint(out, self.digest);
        out.push(self.scripts.is_some().into());
        if let Some(scripts) = &self.scripts {
            let mut bytes = Vec::new();
            scripts.put(&mut bytes);
            put_bytes(out, &bytes);
        }
        out.push(match &self.point {
            Some(point) if !point.trusts_clocks => POINT_WITHOUT_CLOCKS,
            point => point.is_some().into(),
        });
        if let Some(point) = &self.point {
            put_varint(out, point.index.0);
            put_varint(out, point.time_ms as u64);
            point.locked.put(out);
            point.expected.put(out);
        }
        put_bytes(out, &self.chunk);
        if self.clock_offset != ClockOffset::ZERO {
            put_varint(out, self.clock_offset.0.cast_unsigned());
        }
    }

    /// Reads what [`CopyChanges::put`] wrote, from a reader of `payload`, which ends with it.
    ///
    /// # Errors
    /// It is malformed.
    pub fn take(reader: &mut Reader<'_>, payload: &Bytes) -> Result<Self, DecodeError> {
        let (count, digest) = (reader.varint()?, reader.varint()?);
        let scripts = match reader.array()? {
            [0] => None,
            _ => Some(Scripts::take(&mut Reader::new(reader.string()?))?),
        };
        let point = match reader.array()? {
            [0] => None,
            [kind] => Some(CopyPoint {
                index: LogIndex(reader.varint()?),
                time_ms: reader.varint()? as i64,
                locked: KeySet::take(reader)?,
                expected: KeySet::take(reader)?,
                trusts_clocks: kind != POINT_WITHOUT_CLOCKS,
            }),
        };
        Ok(Self {
            chunk: payload.slice_ref(reader.string()?),
            clock_offset: match reader.is_done() {
                true => ClockOffset::ZERO,
                false => ClockOffset(reader.varint()?.cast_signed()),
            },
            scripts,
            count,
            digest,
            point,
        })
    }
}
