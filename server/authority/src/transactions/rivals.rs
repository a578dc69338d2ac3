//! What a coordinator can tell in advance about the conflicts that an attempt would have.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::Reader;

use super::calls::CallField;
use super::{Key, Priority, Transactions};

/// Another transaction that has locked a key, or is older and has reserved it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rival {
    pub priority: Priority,
    pub has_lock: bool,
    /// The decider that the key waits for, if it is locked.
    pub decider: Option<GroupId>,
    /// True if a transaction that arrives later could take the key next.
    pub is_unreserved: bool,
}

/// The argument of `_RIVALS`: some keys of a transaction in one group.
pub struct RivalQuestion {
    pub priority: Priority,
    pub keys: Vec<Key>,
}

/// The answer to a [`RivalQuestion`], in the order of its keys.
pub struct RivalAnswer(pub Vec<Option<Rival>>);

impl RivalQuestion {
    /// Encodes it for another node.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encoded()
    }

    /// Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Self::read(&mut Reader::new(bytes)).ok()
    }
}

impl RivalAnswer {
    /// Encodes it for another node.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.0.encoded()
    }

    /// Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        CallField::read(&mut Reader::new(bytes)).ok().map(Self)
    }
}

impl Transactions {
    /// The rival for each key.
    #[must_use]
    pub fn rivals(&self, question: &RivalQuestion, now_ms: i64) -> RivalAnswer {
        let rival_for = |key: &Key| self.rival(key, question.priority, now_ms);
        RivalAnswer(question.keys.iter().map(rival_for).collect())
    }

    /// The rival of the transaction with this priority. One whose time is over does not count, since
    /// waiting for it is of no use.
    fn rival(&self, key: &[u8], own: Priority, now_ms: i64) -> Option<Rival> {
        let holder = self.holder_of(key).map(|(_, part)| part);
        if holder.is_some_and(|it| it.due_ms <= now_ms) {
            return None;
        }
        let reservation = self.reservations.get(key).filter(|it| it.until_ms > now_ms);
        let next = reservation.map(|it| it.priority).filter(|it| *it <= own);
        let older = next.filter(|it| *it != own);
        Some(Rival {
            priority: older.or(holder.map(|it| it.priority).filter(|it| *it != own))?,
            has_lock: older.is_none(),
            decider: holder.map(|it| it.decider),
            is_unreserved: next.is_none(),
        })
    }
}
