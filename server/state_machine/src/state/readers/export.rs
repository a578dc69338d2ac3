//! [`CopyExport`]: the keys that a group sends to one reader; first all, then those that change.
//!
//! They travel in the chunks of a handoff, so of a large value only the changed pieces are sent again.
//!
//! If the reader has a previous copy, a *comparison* comes first. It sends the checksum of each key,
//! and records the key as sent unless the reader reports it missing. The first pass skips recorded
//! keys, because the tap has those that have changed since.
//!
//! Invariant: after changes that have a [`CopyPoint`], the copy has exactly the covered keys of the
//! state at that point.

use std::sync::Arc;

use bailiwick_authority::authority::{Coverage, KeySet};
use bailiwick_ids::Level;
use bailiwick_keyspace::KeyTap;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use super::checksums::{ChecksumScope, KeyChecksum, SliceHasher};
use super::{CopyChanges, CopyHead, CopyPoint, KeyChecksums};
use crate::state::{Exported, State};

/// A value that takes more memory travels in patches.
const PATCH_ABOVE_BYTES: usize = 16 << 10;
/// Number of keys that are scanned, or taken from the tap, in one step.
const STEP_KEYS: usize = 512;
/// Maximum number of steps for which the state is held at once.
const MAX_STEPS: usize = 16;
/// Interval at which the large values are checked for spilled pages.
const SPILL_CHECK_MS: u64 = 1000;

/// What one reader has been sent.
pub struct CopyExport {
    coverage: Arc<Coverage>,
    tap: Arc<KeyTap>,
    ledger: Exported,
    first_pass: CoverageScan,
    comparison: Option<CopyComparison>,
    /// Keys that are to be sent next.
    taken: Vec<(usize, Box<[u8]>)>,
    /// Of the scripts that were sent.
    scripts_digest: u64,
    /// The group's time at the last check for spilled pages.
    checked_ms: i64,
}

/// A scan of all covered keys.
#[derive(Clone)]
struct CoverageScan {
    /// The prefixes and databases that are left, the next one last.
    unscanned: Vec<(Box<[u8]>, usize)>,
    cursor: u64,
}

/// The progress of a comparison.
struct CopyComparison {
    scan: CoverageScan,
    /// The rest of the scan's last page.
    keys: Vec<(usize, Box<[u8]>)>,
    hasher: Option<SliceHasher>,
}

impl CoverageScan {
    fn is_done(&self) -> bool {
        self.unscanned.is_empty()
    }

    /// Returns the wanted keys of the next page, which may have none.
    fn next_page(
        &mut self,
        state: &State,
        is_wanted: impl Fn(usize, &[u8]) -> bool,
    ) -> Vec<(usize, Box<[u8]>)> {
        let mut keys = Vec::new();
        while keys.is_empty()
            && let Some((root, database)) = self.unscanned.last()
        {
            self.cursor = (state.keyspace).scan(*database, self.cursor, STEP_KEYS, root, |entry| {
                if is_wanted(*database, entry.key()) {
                    keys.push((*database, entry.key().into()));
                }
            });
            if self.cursor != 0 {
                break;
            }
            self.unscanned.pop();
        }
        keys
    }
}

impl CopyExport {
    /// Begins an export. Its reader starts with the head.
    #[must_use]
    pub fn begin(state: &State, coverage: Arc<Coverage>) -> (Self, CopyHead) {
        let roots = Vec::from_iter(coverage.roots().map(Box::<[u8]>::from));
        let databases = state.keyspace.databases();
        let unscanned = roots
            .iter()
            .flat_map(|root| (0..databases).map(|database| (root.clone(), database)));
        let head = CopyHead {
            databases,
            seed: state.keyspace.seed(),
            coverage: coverage.clone(),
        };
        let export = Self {
            coverage,
            first_pass: CoverageScan {
                unscanned: unscanned.collect(),
                cursor: 0,
            },
            comparison: None,
            tap: state.keyspace.tap(roots),
            ledger: Exported::of_visible_keys(PATCH_ABOVE_BYTES),
            taken: Vec::new(),
            scripts_digest: 0,
            checked_ms: 0,
        };
        (export, head)
    }

    /// The keys that it exports.
    #[must_use]
    pub fn coverage(&self) -> &Arc<Coverage> {
        &self.coverage
    }

    /// See [`Exported::set_receiver_level`].
    pub fn set_receiver_level(&mut self, level: Level) {
        self.ledger.set_receiver_level(level);
    }

    /// Starts a comparison. Call it before anything is exported.
    pub fn begin_comparison(&mut self) {
        assert_eq!(
            self.ledger.count(),
            0,
            "keys were sent before the comparison"
        );
        self.comparison = Some(CopyComparison {
            scan: self.first_pass.clone(),
            keys: Vec::new(),
            hasher: None,
        });
    }

    /// Whether checksums remain to be sent.
    #[must_use]
    pub fn is_comparing(&self) -> bool {
        self.comparison.is_some()
    }

    /// Returns the checksums of about `max_bytes` of keys and values; `None` after the comparison
    /// or a [failure](CopyExport::failure).
    /// The reader must have answered all of them before [`CopyExport::next`] is called.
    pub fn next_checksums(&mut self, state: &State, max_bytes: usize) -> Option<KeyChecksums> {
        let CopyComparison { scan, keys, hasher } = self.comparison.as_mut()?;
        let (mut out, mut record, mut hashed_bytes, mut pages) = (Vec::new(), Vec::new(), 0, 0);
        while hashed_bytes < max_bytes && pages < MAX_STEPS {
            if let Some(large) = hasher {
                let slice = self.ledger.check(large.next_slice(&mut hashed_bytes))?;
                slice.put(&mut out);
                if slice.scope == ChecksumScope::LastSlice {
                    self.ledger
                        .assume_large(large.database, &large.entry, state.keyspace.seed());
                    *hasher = None;
                }
            } else if let Some((database, key)) = keys.pop() {
                match state.keyspace.entry(database, &key) {
                    Some(entry) if self.ledger.check(entry.load()).is_none() => return None,
                    Some(entry) if self.ledger.is_large(entry) => {
                        *hasher = Some(SliceHasher::new(database, entry));
                        if entry.is_paged() {
                            // Its pages are read before the next call.
                            break;
                        }
                    }
                    Some(entry) => {
                        let whole = KeyChecksum::of_record(database, entry, &mut record);
                        whole.put(&mut out);
                        self.ledger.note(database, &key, Some(whole.checksum));
                        hashed_bytes += record.len();
                    }
                    None => {}
                }
            } else if scan.is_done() {
                self.comparison = None;
                break;
            } else {
                *keys = scan.next_page(state, |_, key| self.coverage.covers(key));
                pages += 1;
            }
        }
        Some(KeyChecksums(out.into()))
    }

    /// Records the keys that the reader could not reuse, so that the first pass sends them.
    pub fn note_missing(&mut self, key_hashes: &[u64]) {
        key_hashes.iter().for_each(|key| self.ledger.retract(*key));
    }

    /// Exports about `max_bytes` of what the reader lacks. `now_ms` is the group's time. `None` if
    /// the changes are not known or cannot be read, so that the export has to begin again.
    pub fn next(&mut self, state: &State, now_ms: i64, max_bytes: usize) -> Option<CopyChanges> {
        if self.failure().is_some() {
            return None;
        }
        assert!(!self.is_comparing(), "keys are sent during the comparison");
        let (mut chunk, mut is_complete) = (Vec::new(), false);
        let mut renames = self.tap.take_renames();
        renames.retain(|it| self.coverage.covers(&it.to.1));
        self.ledger.put_renames(renames, &mut chunk);
        for _ in 0..MAX_STEPS {
            let room = max_bytes.saturating_sub(chunk.len());
            if self.taken.is_empty() {
                self.take_keys(state)?;
            }
            is_complete =
                self.taken.is_empty() && self.first_pass.is_done() && !self.ledger.has_patches();
            if is_complete || room == 0 {
                break;
            }
            if self.ledger.has_patches() {
                chunk.append(&mut state.export_patches(b"", room, &mut self.ledger));
            } else {
                let (mut keys, done) = state.export_keys(b"", &self.taken, room, &mut self.ledger);
                self.taken.drain(..done);
                chunk.append(&mut keys);
            }
            if self.failure().is_some() {
                return None;
            }
            // Its pages are read ahead. Later passes go on here, or a busy value would change
            // again before each point.
            if self.ledger.is_in_first_paged_pass() {
                break;
            }
        }
        if is_complete && self.checked_ms.abs_diff(now_ms) >= SPILL_CHECK_MS {
            self.checked_ms = now_ms;
            self.ledger.assert_complete();
            self.ledger.share_spills(&state.keyspace);
        }
        self.ledger.begin_round();
        let digest = state.scripts.shared_digest();
        let has_new_scripts = std::mem::replace(&mut self.scripts_digest, digest) != digest;
        Some(CopyChanges {
            chunk: chunk.into(),
            scripts: has_new_scripts.then(|| state.scripts.shared()),
            count: self.ledger.count(),
            digest: self.ledger.digest(),
            clock_offset: state.keyspace.clock_offset,
            point: is_complete.then(|| self.point(state, now_ms)),
        })
    }

    /// See [`Exported::failure`].
    #[must_use]
    pub fn failure(&self) -> Option<&'static str> {
        self.ledger.failure()
    }

    /// See [`Exported::work_unlocked`].
    pub fn work_unlocked(&mut self) {
        self.ledger.work_unlocked();
        if let Some(hasher) = self.comparison.as_mut().and_then(|it| it.hasher.as_mut()) {
            hasher.read_ahead();
        }
    }

    /// Takes changed keys, or else those of the next page of the first pass. None are taken only if
    /// none are left, or if the page has none.
    fn take_keys(&mut self, state: &State) -> Option<()> {
        let coverage = &self.coverage;
        loop {
            let changes = state.keyspace.take_tapped(&self.tap, STEP_KEYS);
            let mut changes = changes.filter(|it| !it.restart)?;
            // An arriving prefix also brings keys of the shadow databases.
            let databases = state.keyspace.databases();
            (changes.keys).retain(|(database, key)| *database < databases && coverage.covers(key));
            self.taken = changes.keys;
            if changes.left == 0 || !self.taken.is_empty() {
                break;
            }
        }
        if self.taken.is_empty() {
            let is_unsent =
                |database, key: &[u8]| coverage.covers(key) && !self.ledger.has(database, key);
            self.taken = self.first_pass.next_page(state, is_unsent);
        }
        Some(())
    }

    fn point(&self, state: &State, now_ms: i64) -> CopyPoint {
        let mut locked = KeySet::default();
        let prepared = state.authority.transactions.prepared();
        for (_, part) in prepared.filter(|_| !injected_bug::is_on(InjectedBug::LocksNotCopied)) {
            if part.is_whole_group {
                locked.insert_all();
            }
            let keys = part.keys.iter().filter(|key| self.coverage.covers(key));
            keys.for_each(|key| locked.insert(key));
        }
        CopyPoint {
            index: state.applied,
            time_ms: now_ms,
            locked,
            expected: state.waiter_writes(&self.coverage),
            trusts_clocks: true,
        }
    }
}
