//! The names of transactions across groups, and their order in conflicts.

use std::fmt;

use bailiwick_keyspace::codec::{DecodeError, Reader, put_varint};

/// Names one attempt of a transaction. The ids of a node rise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionId {
    pub node: u64,
    pub incarnation: u64,
    pub number: u64,
}

/// Stays the same over all attempts of a transaction. The lower one goes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Priority {
    /// When the request arrived, by its node's causal clock; below level 8, by its wall clock.
    pub since_us: u64,
    /// Tells it from others of the same time.
    pub first: TransactionId,
}

impl TransactionId {
    /// Appends its encoding.
    pub fn put(self, out: &mut Vec<u8>) {
        for number in [self.node, self.incarnation, self.number] {
            put_varint(out, number);
        }
    }

    /// Reads what [`TransactionId::put`] has written.
    ///
    /// # Errors
    /// The bytes end too early.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            node: reader.varint()?,
            incarnation: reader.varint()?,
            number: reader.varint()?,
        })
    }

    /// Parses its display form, in which it is an argument of commands.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut numbers = std::str::from_utf8(text).ok()?.splitn(3, '-');
        let mut next = || numbers.next()?.parse().ok();
        Some(Self {
            node: next()?,
            incarnation: next()?,
            number: next()?,
        })
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.node, self.incarnation, self.number)
    }
}

impl Priority {
    pub(super) fn put(self, out: &mut Vec<u8>) {
        put_varint(out, self.since_us);
        self.first.put(out);
    }

    pub(super) fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            since_us: reader.varint()?,
            first: TransactionId::take(reader)?,
        })
    }
}
