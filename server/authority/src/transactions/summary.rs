//! [`Transactions`] for operators: counts, and a bounded list of attempts.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::messages::{decode, take_group, take_list};
use super::{CommitRecord, PreparedPart, TransactionId, Transactions};

/// Maximum number of attempts in a list.
pub const MAX_LISTED_ATTEMPTS: usize = 100;
/// Maximum number of keys, or of participants, that are named for an attempt.
const MAX_NAMED: usize = 32;
/// Maximum size of its keys. None is cut, since users' rights depend on the whole name.
const MAX_NAMED_BYTES: usize = 4096;

/// Where an attempt stands in a group, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AttemptState {
    /// Its decider was declared lost, and the order has not ended its locks yet.
    Disowned,
    InDoubt,
    Prepared,
    Committed,
}

/// An attempt in one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptSummary {
    pub id: TransactionId,
    pub decider: GroupId,
    pub state: AttemptState,
    pub age_ms: u64,
    /// `None` if the whole group is locked.
    pub key_count: Option<usize>,
    /// The first of its locked keys.
    pub keys: Vec<Vec<u8>>,
    /// The first of the participants for which a verdict is kept.
    pub awaited: Vec<GroupId>,
}

/// The most urgent and oldest attempts of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttemptList {
    /// Includes those that are left out.
    pub total: usize,
    pub attempts: Vec<AttemptSummary>,
}

/// What a group holds for transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockCounts {
    pub locked_keys: usize,
    /// Attempts with locks, including those in doubt.
    pub prepared: usize,
    pub in_doubt: usize,
    /// Commits that a participant may not have applied.
    pub unconfirmed: usize,
    pub memory_bytes: usize,
}

impl Transactions {
    /// Counts what the group holds at this time.
    #[must_use]
    pub fn counts(&self, now_ms: i64) -> LockCounts {
        let in_doubt = self.prepared().filter(|it| it.1.is_in_doubt(now_ms));
        LockCounts {
            locked_keys: self.locks.len(),
            prepared: self.prepared.len(),
            in_doubt: in_doubt.count(),
            unconfirmed: self.committed.len(),
            memory_bytes: self.memory_bytes,
        }
    }

    /// Lists all attempts, or only those with locks that are disowned or have one of these deciders.
    pub fn list(&self, deciders: Option<&[GroupId]>, now_ms: i64) -> AttemptList {
        let is_meant = |part: &PreparedPart| {
            part.is_disowned || deciders.is_none_or(|it| it.contains(&part.decider))
        };
        let locks = self.prepared().filter(|it| is_meant(it.1));
        let locks = locks.map(|(id, part)| (part.state(now_ms), part.since_ms, id));
        let commits = self.committed().filter(|_| deciders.is_none());
        let commits = commits.map(|(id, it)| (AttemptState::Committed, it.since_ms, id));
        let mut all: Vec<_> = locks.chain(commits).collect();
        all.sort_unstable();
        let summary = |&(state, since_ms, id): &(AttemptState, i64, TransactionId)| {
            let age_ms = now_ms.saturating_sub(since_ms).max(0).unsigned_abs();
            match state {
                AttemptState::Committed => self.committed[&id].summary(id, age_ms),
                _ => self.prepared[&id].summary(id, state, age_ms),
            }
        };
        AttemptList {
            total: all.len(),
            attempts: all.iter().take(MAX_LISTED_ATTEMPTS).map(summary).collect(),
        }
    }
}

impl PreparedPart {
    fn state(&self, now_ms: i64) -> AttemptState {
        match (self.is_disowned, self.is_in_doubt(now_ms)) {
            (true, _) => AttemptState::Disowned,
            (false, true) => AttemptState::InDoubt,
            (false, false) => AttemptState::Prepared,
        }
    }

    fn summary(&self, id: TransactionId, state: AttemptState, age_ms: u64) -> AttemptSummary {
        let mut bytes = 0;
        let keys = self.keys.iter().take(MAX_NAMED).take_while(|key| {
            bytes += key.len();
            bytes <= MAX_NAMED_BYTES
        });
        AttemptSummary {
            id,
            decider: self.decider,
            state,
            age_ms,
            key_count: (!self.is_whole_group).then_some(self.keys.len()),
            keys: keys.map(|key| key.to_vec()).collect(),
            awaited: Vec::new(),
        }
    }
}

impl CommitRecord {
    fn summary(&self, id: TransactionId, age_ms: u64) -> AttemptSummary {
        AttemptSummary {
            id,
            decider: self.decider,
            state: AttemptState::Committed,
            age_ms,
            key_count: Some(0),
            keys: Vec::new(),
            awaited: self.verdicts.keys().take(MAX_NAMED).copied().collect(),
        }
    }
}

impl AttemptList {
    /// Encodes the summary for another node.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        put_varint(out, self.total as u64);
        put_varint(out, self.attempts.len() as u64);
        for attempt in &self.attempts {
            attempt.id.put(out);
            put_varint(out, attempt.decider.0.into());
            put_varint(out, attempt.state as u64);
            put_varint(out, attempt.age_ms);
            put_varint(out, attempt.key_count.map_or(0, |it| it as u64 + 1));
            put_varint(out, attempt.keys.len() as u64);
            attempt.keys.iter().for_each(|key| put_bytes(out, key));
            put_varint(out, attempt.awaited.len() as u64);
            (attempt.awaited.iter()).for_each(|group| put_varint(out, group.0.into()));
        }
        bytes
    }

    /// Decodes the reply of `_ATTEMPTS`.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        use AttemptState::{Committed, Disowned, InDoubt, Prepared};
        let take_attempt = |reader: &mut Reader<'_>| {
            Ok(AttemptSummary {
                id: TransactionId::take(reader)?,
                decider: take_group(reader)?,
                state: *[Disowned, InDoubt, Prepared, Committed]
                    .get(reader.length()?)
                    .ok_or(DecodeError::Malformed(reader.at()))?,
                age_ms: reader.varint()?,
                key_count: reader.length()?.checked_sub(1),
                keys: take_list(reader, |it| it.string().map(<[u8]>::to_vec))?,
                awaited: take_list(reader, take_group)?,
            })
        };
        decode(bytes, |reader| {
            Ok(Self {
                total: reader.length()?,
                attempts: take_list(reader, take_attempt)?,
            })
        })
    }
}
