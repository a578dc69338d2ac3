//! Versions: what single writes leave in a key. They never change; they are added and removed.

use crc32c::crc32c;

use crate::codec::{Input, put_fixed, put_numbers};
use crate::config::NodeId;
use crate::context::{Context, Dot};

/// The type of a value. If several were written apart, the first in this order is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Hash,
    Set,
    SortedSet,
    String,
}

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Hash, Self::Set, Self::SortedSet, Self::String];

    pub(crate) fn numbered(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    pub(crate) fn name(self) -> &'static str {
        ["hash", "set", "zset", "string"][self as usize]
    }
}

/// The place of a version in its key: a field, a member, or [`WHOLE`].
pub(crate) type Slot<'a> = (Kind, &'a [u8]);

/// The slot of a string, and of the expiry of any key.
pub(crate) const WHOLE: Slot<'static> = (Kind::String, b"");

#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub dot: Dot,
    /// Hybrid time: the clock of the coordinator, but later than all it had seen of the key.
    pub time_us: u64,
    pub node: NodeId,
    pub value: Value,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    /// A string, the value of a field, the bits of a score, or nothing for a member of a set.
    Bytes { bytes: Box<[u8]>, crc: u32 },
    /// Increments.
    Added(Box<Tally>),
    /// Increments that were removed, while their actor may be adding more to the same series.
    Removed(Box<Tally>),
    /// The key expires. `u64::MAX` stands for never.
    Expiry { at_ms: u64, seen: Box<Context> },
}

impl Value {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self::Bytes {
            bytes: bytes.into(),
            crc: crc32c(bytes),
        }
    }
}

impl Version {
    pub(crate) fn bytes(&self) -> Option<&[u8]> {
        match &self.value {
            Value::Bytes { bytes, .. } => Some(bytes),
            _ => None,
        }
    }

    pub(crate) fn is_damaged(&self) -> bool {
        matches!(&self.value, Value::Bytes { bytes, crc } if crc32c(bytes) != *crc)
    }

    pub(crate) fn is_removal(&self) -> bool {
        matches!(self.value, Value::Removed(_))
    }

    pub(crate) fn is_expiry(&self) -> bool {
        matches!(self.value, Value::Expiry { .. })
    }

    pub(crate) fn tally(&self) -> Option<&Tally> {
        match &self.value {
            Value::Added(tally) | Value::Removed(tally) => Some(tally),
            _ => None,
        }
    }
}

/// The running total of a series of increments by one actor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tally {
    /// The dot of the first increment.
    pub series: Dot,
    /// The counter of the last one.
    pub through: u64,
    /// In a sorted set, the bits of a float.
    pub total: i64,
}

impl Tally {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_fixed(out, self.series.actor);
        put_numbers(out, &[self.series.counter, self.through, self.total as u64]);
    }

    pub(crate) fn decode(input: &mut Input<'_>) -> Option<Self> {
        Some(Self {
            series: Dot {
                actor: input.fixed()?,
                counter: input.number()?,
            },
            through: input.number()?,
            total: input.number()? as i64,
        })
    }
}
