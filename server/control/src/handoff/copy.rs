//! The data that a source sends: all keys of a prefix, and then, repeatedly, those that have
//! changed.
//!
//! A first pass walks over the tables. The keyspace records all writes meanwhile, and these keys
//! are sent again in rounds, each of which should be shorter than the previous one. When a round is
//! so short that clients can wait for it, it is time to freeze. A key that is larger than a chunk
//! travels in patches, and only its changes are sent again.
//!
//! The source does not walk over its keys to compute their digest: the ledger records what was last
//! sent of each key. If it matches the destination, and there are as many keys as in the ledger,
//! the destination has everything.

use bailiwick_keyspace::TimeShift;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{Feature, Level};
use bailiwick_state_machine::state::tier::NeededValues;
use bailiwick_state_machine::state::{ExportPosition, Exported, State};

/// Approximate size of a chunk in bytes, unless one element is larger. Writers wait while a chunk
/// is read: about a millisecond if keys and values are small. Tests have few keys, and need many
/// chunks.
pub(crate) const CHUNK_BYTES: usize = if cfg!(test) { 400 } else { 128 * 1024 };
/// Number of changed keys that are taken from the keyspace together.
const TAKEN_KEYS: usize = 2048;
/// A round with this many keys counts as empty.
const NEXT_TO_NOTHING: usize = if cfg!(test) { 1 } else { 16 };
/// Maximum number of keys that clients have to wait for, as long as rounds get shorter.
const FEW: usize = 500;
/// Number of rounds that may fail to be shorter than the previous one before the rest is accepted
/// as it is.
const MAX_STALLS: u32 = 4;
/// Maximum number of keys that clients have to wait for in any case.
const MANY: usize = 100_000;
/// Maximum number of chunks of patches that clients have to wait for, as long as they get fewer.
const FEW_CHUNKS: usize = 2;

const TOO_MUCH: &str = "too many changes at once; restarting the copy";
const TOO_FAST: &str = "writes come faster than they can be copied";

/// The next thing to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyPiece {
    /// A chunk.
    Chunk(Vec<u8>),
    /// Nothing is left, or so little that it can be sent while clients wait.
    Settled,
    /// The keys that were sent are useless by now; the reason.
    Lost(&'static str),
}

/// Progress of copying a prefix.
pub struct Copying {
    prefix: Vec<u8>,
    chunk_bytes: usize,
    /// Position at which the first pass continues; `None` after its end.
    pass: Option<ExportPosition>,
    ledger: Exported,
    /// Changed keys that were taken and not sent yet, the next one first.
    taken: Vec<(usize, Box<[u8]>)>,
    /// The items with which the next chunk begins. There will be one, since their keys count as
    /// changed. If they were a chunk of their own, constant renames would hold up the copy.
    renames: Vec<u8>,
    /// Number of keys of the present round that are still to be sent.
    round: usize,
    /// Number of keys in the previous round.
    last_round: usize,
    stalls: u32,
    /// The same two for the bytes of patches.
    last_patch_bytes: usize,
    patch_stalls: u32,
    bytes: u64,
}

impl Copying {
    /// Starts to copy a prefix from the beginning, in chunks of about `chunk_bytes`. Changes are
    /// recorded from now on.
    #[must_use]
    pub fn new(prefix: &[u8], state: &State, chunk_bytes: usize) -> Self {
        state.keyspace.track_changes(prefix);
        Self {
            prefix: prefix.to_vec(),
            chunk_bytes,
            pass: Some(ExportPosition::default()),
            ledger: match state.level.has(Feature::HANDOFF_PATCHES) {
                true => Exported::with_patches_above(chunk_bytes),
                false => Exported::default(),
            },
            taken: Vec::new(),
            renames: Vec::new(),
            round: 0,
            last_round: usize::MAX,
            stalls: 0,
            last_patch_bytes: usize::MAX,
            patch_stalls: 0,
            bytes: 0,
        }
    }

    /// Like [`Copying::new`], for a receiver that takes each key as one record.
    #[must_use]
    pub fn of_whole_keys(prefix: &[u8], state: &State, chunk_bytes: usize) -> Self {
        Self {
            ledger: Exported::default(),
            ..Self::new(prefix, state, chunk_bytes)
        }
    }

    /// Converts all times to the receiver's clock. Call it before the first chunk.
    pub fn set_shift(&mut self, shift: TimeShift) {
        self.ledger.set_shift(shift);
    }

    /// See [`Exported::set_receiver_level`].
    pub fn set_receiver_level(&mut self, level: Level) {
        self.ledger.set_receiver_level(level);
    }

    /// Frees old versions of large values, and reads pages ahead. The state must not be locked.
    pub fn work_unlocked(&mut self) {
        self.ledger.work_unlocked();
    }

    /// Number of keys that were sent and still exist, and total number of bytes sent.
    #[must_use]
    pub fn sent(&self) -> (u64, u64) {
        (self.ledger.count(), self.bytes)
    }

    /// The number of keys that the destination must have, and their digest.
    #[must_use]
    pub fn total(&self) -> (u64, u64) {
        (self.ledger.count(), self.ledger.digest())
    }

    /// The cold values of the next two chunks, about. Keys that have changed are hardly ever cold.
    #[must_use]
    pub fn needed_values(&self, state: &State) -> NeededValues {
        let pass = self.pass.map(|from| {
            state.values_to_export(&self.prefix, from, 2 * self.chunk_bytes, &self.ledger)
        });
        pass.unwrap_or_default()
    }

    /// The next chunk while clients are served.
    pub fn next_piece(&mut self, state: &State) -> CopyPiece {
        self.take_renames(state);
        loop {
            if let Some(piece) = self.next_patches(state) {
                return piece;
            }
            let Some(from) = self.pass else { break };
            let (chunk, next) =
                state.export_chunk(&self.prefix, from, self.chunk_bytes, &mut self.ledger);
            self.pass = next;
            if let Some(piece) = self.piece_of(chunk) {
                return piece;
            }
        }
        loop {
            if self.round == 0
                && let Some(piece) = self.begin_round(state)
            {
                return piece;
            }
            match self.next_changes(state) {
                // There was nothing to send in this round: keys had been created and removed again.
                CopyPiece::Settled => {}
                piece => return piece,
            }
        }
    }

    /// The next chunk while clients wait.
    pub fn last_piece(&mut self, state: &State) -> CopyPiece {
        self.take_renames(state);
        self.round = usize::MAX;
        let piece = self.next_changes(state);
        if piece == CopyPiece::Settled && !injected_bug::is_on(InjectedBug::ChangesNotCopied) {
            assert!(self.renames.is_empty(), "no chunk has followed a rename");
            self.ledger.assert_complete();
        }
        piece
    }

    fn take_renames(&mut self, state: &State) {
        let renames = state.keyspace.take_renames(&self.prefix);
        // They would pile up while a settled copy waits for its freeze.
        if self.renames.len() < self.chunk_bytes {
            self.ledger.put_renames(renames, &mut self.renames);
        }
    }

    /// Begins a round, unless it is unnecessary or pointless.
    fn begin_round(&mut self, state: &State) -> Option<CopyPiece> {
        let Some(changed) = self.changed(state) else {
            return Some(CopyPiece::Lost(TOO_MUCH));
        };
        let stalls = self.stalls;
        if self.is_short_enough(changed) {
            if !self.take_changes(state, TAKEN_KEYS) {
                return Some(CopyPiece::Lost(TOO_MUCH));
            }
            if self.has_few_patches(state) {
                return Some(CopyPiece::Settled);
            }
            // This round is for the patches, and not held against the other keys.
            self.stalls = stalls;
        } else if self.stalls > MAX_STALLS {
            return Some(CopyPiece::Lost(TOO_FAST));
        }
        self.round = changed;
        self.ledger.begin_round();
        None
    }

    /// Takes changed keys until there are `most`; false if they are unknown.
    fn take_changes(&mut self, state: &State, most: usize) -> bool {
        let more = most.saturating_sub(self.taken.len());
        let changes = state.keyspace.take_changes(&self.prefix, more);
        let changes = changes.filter(|changes| !changes.restart);
        changes.map(|it| self.taken.extend(it.keys)).is_some()
    }

    /// Whether clients can wait for the large keys among those taken, or more rounds are in vain.
    fn has_few_patches(&mut self, state: &State) -> bool {
        let bytes = state.expected_patch_bytes(&self.prefix, &self.taken, &self.ledger);
        if bytes <= FEW_CHUNKS * self.chunk_bytes {
            return true;
        }
        self.patch_stalls += u32::from(bytes > self.last_patch_bytes / 4 * 3);
        self.last_patch_bytes = bytes;
        self.patch_stalls > MAX_STALLS
    }

    /// The next chunk of the large keys that are under way.
    fn next_patches(&mut self, state: &State) -> Option<CopyPiece> {
        let chunk = state.export_patches(&self.prefix, self.chunk_bytes, &mut self.ledger);
        self.piece_of(chunk)
    }

    /// Number of changed keys to be sent; `None` if it is unknown.
    fn changed(&self, state: &State) -> Option<usize> {
        let changes = state.keyspace.take_changes(&self.prefix, 0)?;
        (!changes.restart).then_some(self.taken.len() + changes.left)
    }

    fn is_short_enough(&mut self, changed: usize) -> bool {
        let is_shorter = changed < self.last_round / 2;
        self.stalls += u32::from(!is_shorter);
        self.last_round = changed;
        changed <= NEXT_TO_NOTHING
            || !is_shorter && changed <= FEW
            || self.stalls > MAX_STALLS && changed <= MANY
    }

    /// The next chunk of the present round.
    fn next_changes(&mut self, state: &State) -> CopyPiece {
        if injected_bug::is_on(InjectedBug::ChangesNotCopied) {
            self.round = 0;
        }
        loop {
            if let Some(piece) = self.next_patches(state) {
                return piece;
            }
            if self.round == 0 {
                break;
            }
            if self.taken.is_empty() && !self.take_changes(state, self.round.min(TAKEN_KEYS)) {
                return CopyPiece::Lost(TOO_MUCH);
            }
            if self.taken.is_empty() {
                self.round = 0;
                break;
            }
            let (prefix, ledger) = (&self.prefix, &mut self.ledger);
            let (chunk, done) = state.export_keys(prefix, &self.taken, self.chunk_bytes, ledger);
            self.taken.drain(..done);
            self.round = self.round.saturating_sub(done);
            if let Some(piece) = self.piece_of(chunk) {
                return piece;
            }
        }
        CopyPiece::Settled
    }

    fn piece_of(&mut self, mut chunk: Vec<u8>) -> Option<CopyPiece> {
        if let Some(why) = self.ledger.failure() {
            return Some(CopyPiece::Lost(why));
        }
        if chunk.is_empty() {
            return None;
        }
        chunk.splice(..0, self.renames.drain(..));
        self.bytes += chunk.len() as u64;
        Some(CopyPiece::Chunk(chunk))
    }
}
