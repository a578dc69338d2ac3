//! Those who get the changes of a state. Each `catch_up` returns the bytes that it was sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bailiwick_authority::authority::{Authority, Share};
use bailiwick_authority::policy::{Policies, PolicyChange};
use bailiwick_authority::record::{ImportRules, import_chunk};
use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::{AccessClock, Keyspace, Layout};
use bailiwick_state_machine::commands::effects::EntryEffects;
use bailiwick_state_machine::state::readers::{CopyExport, ReaderCopy};
use bailiwick_state_machine::state::{EffectSink, ExportPosition, Exported, State};

use crate::machine::{DATABASES, SEED, TIME_MS};
use crate::{LARGE_BYTES, SMALL_BYTES};

const CHUNK_BYTES: usize = 128 << 10;

/// A rule for the keys of the shapes.
pub fn policies(rule: &str) -> Policies {
    let words = Vec::from_iter(rule.split(' ').map(str::as_bytes));
    let change = PolicyChange::parse(&words, &|it| it == b"us").unwrap();
    Policies::default().with(b"k", &change).unwrap()
}

/// The group to which the keys move. It would log each chunk as it is.
pub struct Destination {
    exported: Exported,
    keyspace: Keyspace,
    digest: u64,
}

impl Destination {
    pub fn new(state: &State) -> Self {
        assert!(state.keyspace.track_changes(b""));
        let mut it = Self {
            // A node sends the small value whole, which would excuse large patches.
            exported: Exported::with_patches_above(SMALL_BYTES / 4),
            keyspace: Keyspace::new(DATABASES, SEED),
            digest: 0,
        };
        it.exported.set_receiver_level(Level::CURRENT);
        let mut position = Some(ExportPosition::default());
        while let Some(from) = position {
            let (chunk, next) = state.export_chunk(b"", from, CHUNK_BYTES, &mut it.exported);
            it.import_with_patches(state, chunk);
            position = next;
        }
        it
    }

    pub fn catch_up(&mut self, state: &State) -> usize {
        let (mut chunk, renames) = (Vec::new(), state.keyspace.take_renames(b""));
        self.exported.put_renames(renames, &mut chunk);
        let sent = self.import_with_patches(state, chunk);
        let changes = state.keyspace.take_changes(b"", 16).unwrap();
        assert!(!changes.restart && changes.left == 0);
        self.exported.begin_round();
        let (chunk, _) = state.export_keys(b"", &changes.keys, usize::MAX, &mut self.exported);
        let sent = sent + self.import_with_patches(state, chunk);
        assert_eq!(self.digest, self.exported.digest());
        assert_eq!(self.keyspace.len(), state.keyspace.len());
        self.exported.work_unlocked();
        drop(self.keyspace.take_garbage());
        sent
    }

    fn import_with_patches(&mut self, state: &State, mut chunk: Vec<u8>) -> usize {
        let rules = ImportRules {
            layout: Layout::of_anything(SEED),
            patches: Some(Level::CURRENT),
            clock: &AccessClock::default(),
        };
        let mut sent = 0;
        loop {
            let imported = import_chunk(&mut self.keyspace, b"", &chunk, &rules).unwrap();
            self.digest = self.digest.wrapping_add(imported.digest);
            sent += chunk.len();
            if !self.exported.has_patches() {
                return sent;
            }
            chunk = state.export_patches(b"", CHUNK_BYTES, &mut self.exported);
        }
    }
}

pub struct Reader {
    export: CopyExport,
    copy: ReaderCopy,
}

impl Reader {
    pub fn new(state: &State) -> Self {
        let mut authority = Authority::new(GroupId(0));
        authority.set_policies(policies("READERS us"));
        let (mut export, head) = CopyExport::begin(state, Arc::new(authority.coverage("us")));
        export.set_receiver_level(Level::CURRENT);
        let copy = ReaderCopy::new(head);
        let mut reader = Self { export, copy };
        reader.catch_up(state);
        reader
    }

    pub fn catch_up(&mut self, state: &State) -> usize {
        let mut sent = 0;
        loop {
            let changes = self.export.next(state, TIME_MS, CHUNK_BYTES).unwrap();
            sent += changes.bytes();
            self.copy.apply(changes).unwrap();
            self.export.work_unlocked();
            drop(self.copy.take_garbage());
            if self.copy.point().is_some() {
                assert_eq!(self.copy.keyspace().len(), state.keyspace.len());
                return sent;
            }
        }
    }
}

#[derive(Default)]
pub struct RedisReplica(AtomicUsize);

impl RedisReplica {
    pub fn attached_to(state: &State) -> Arc<Self> {
        let replica = Arc::new(Self::default());
        state.outlet.attach(Arc::<Self>::downgrade(&replica), false);
        replica
    }

    pub fn catch_up(&self) -> usize {
        self.0.swap(0, Relaxed)
    }
}

impl EffectSink for RedisReplica {
    fn append(&self, _: GroupId, effects: &EntryEffects) {
        self.0.fetch_add(effects.bytes.len(), Relaxed);
    }

    fn reshare(&self, _: GroupId, _: Share) {}

    /// Effects that are too large are replaced by a full synchronization.
    fn interrupt(&self, _: &str) {
        self.0.fetch_add(LARGE_BYTES, Relaxed);
    }
}
