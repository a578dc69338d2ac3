//! What a restore does to states that no log continues.

use bailiwick_authority::record::{put_head, streamed_hash};
use bailiwick_authority::transactions::{TransactionId, Verdict};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_ids::{Level, LogIndex};
use bailiwick_keyspace::{Entry, Keyspace, Stamp};

use super::{EntryHead, ItemReader, Origins, State, execute_single};
use crate::commands::{CrossGroupStep, lookup_logged};
use crate::commands::{Outcome, ScriptInput};
use crate::waiters::Waiters;

impl State {
    /// Returns the first state of a new database, without keys, that has the scripts and the number of
    /// databases of this one, and the rules `STORE`, without which its keys may not fit into memory.
    #[must_use]
    pub fn successor(&self, hash_seed: u64, fence: u64) -> Self {
        let mut keyspace = Keyspace::new(self.keyspace.databases(), hash_seed);
        keyspace.thresholds = self.keyspace.thresholds;
        keyspace.raise_fence(fence);
        let mut next = Self {
            keyspace,
            scripts: self.scripts.clone(),
            applied: LogIndex(1),
            level: Level::CURRENT,
            ..Self::empty()
        };
        // Its steady time may be earlier than this one, and TIME in scripts would stay ahead.
        next.scripts.untell_time(0);
        if self.authority.policies().has_disk_rules() {
            next.authority
                .set_policies(self.authority.policies().only_stores());
        }
        next
    }

    /// Applies the verdict of a committed attempt, if that still holds locks.
    ///
    /// # Errors
    /// The verdict is malformed, or an operator has begun to end the attempt.
    pub fn conclude(&mut self, attempt: TransactionId, verdict: &[u8]) -> Outcome {
        match self.authority.transactions.is_prepared(attempt) {
            true => self.run_unlogged(&[b"_RELEASE", attempt.to_string().as_bytes(), verdict]),
            false => Ok(()),
        }
    }

    /// Runs a command as the next entry. Blocked clients are dropped first, as nobody would get what
    /// they take.
    ///
    /// # Errors
    /// That of the command.
    fn run_unlogged(&mut self, words: &[&[u8]]) -> Outcome {
        (self.waiters, self.origins) = (Waiters::default(), Origins::default());
        self.keyspace.awaited = Default::default();
        let (level, time_ms) = (self.level, self.time_ms);
        let (head, words) = (
            EntryHead {
                level,
                time_ms,
                seed: 0,
            },
            RequestBuf::of(words.iter().copied()),
        );
        execute_single(self, head, ScriptInput::NONE, Protocol::Resp2, |it| {
            it.command(0, words.get(0))
        })
        .0
    }

    /// A digest of all keys with their values and expiries. Reads all of them.
    #[must_use]
    pub fn digest_of_keys(&self) -> u64 {
        let mut sum = 0u64;
        for database in 0..self.keyspace.databases() {
            for entry in self
                .keyspace
                .iter(database)
                .filter(|it| !it.is_expired(self.time_ms))
            {
                sum = sum.wrapping_add(streamed_hash(&entry, database));
            }
        }
        sum
    }
}

/// The attempts that an entry releases as committed; `None` if it is malformed.
#[must_use]
pub fn commits_in(entry: &[u8]) -> Option<Vec<TransactionId>> {
    let (mut reader, mut ids) = (ItemReader::of_entry(entry).ok()?.1, Vec::new());
    while reader.next_proposal().ok()?.is_some() {
        while let Some(item) = reader.next_item().ok()? {
            for args in item.calls().map(|call| reader.args(call)) {
                if args.len() == 3
                    && lookup_logged(args)
                        .is_ok_and(|it| CrossGroupStep::of(&it) == Some(CrossGroupStep::Release))
                    && matches!(Verdict::decode(args.arg(2)), Some((Verdict::Commit(_), _)))
                {
                    ids.extend(TransactionId::parse(args.arg(1)));
                }
            }
            reader.forget_args();
        }
    }
    Some(ids)
}

/// Appends the head of a record to the content of a checkpoint of a [`State::successor`].
pub fn put_restored_head(database: usize, entry: &Entry, content: &mut Vec<u8>) {
    // No write of the new database may get the same version soon, or WATCH would miss it. Keys of
    // one name differ in theirs, by which members repair values.
    let stamp = Stamp {
        version: u32::MAX - database as u32,
        access: entry.access(),
    };
    put_head(entry, database, stamp, content);
}
