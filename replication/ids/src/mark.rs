//! The fingerprint of a log entry.

/// Identifies the entry at an index of a log, for comparison with another log. A state remembers
/// the mark of the last entry that it includes, since its log may no longer have that entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mark {
    /// The entry is only covered by a checkpoint, or its mark was not sent.
    #[default]
    Unknown,
    /// The log ends before it.
    Absent,
    /// A number that distinguishes the entry from all others.
    Entry(u64),
}

impl Mark {
    /// The mark of an entry.
    #[must_use]
    pub fn of(entry: &[u8]) -> Mark {
        Mark::Entry((entry.len() as u64) << 32 | u64::from(crc32fast::hash(entry)))
    }

    /// Whether two logs with these marks at the same index are incompatible, given that one of them
    /// has a decided entry there.
    #[must_use]
    pub fn contradicts(self, other: Mark) -> bool {
        match (self, other) {
            (Mark::Entry(own), Mark::Entry(other)) => own != other,
            _ => (self == Mark::Absent) != (other == Mark::Absent),
        }
    }

    /// The number that stands for this mark on disk.
    #[must_use]
    pub fn to_number(self) -> u64 {
        match self {
            Mark::Unknown => 0,
            Mark::Absent => u64::MAX,
            Mark::Entry(number) => number,
        }
    }

    /// The mark for a number of [`Mark::to_number`].
    #[must_use]
    pub fn from_number(number: u64) -> Mark {
        match number {
            0 => Mark::Unknown,
            u64::MAX => Mark::Absent,
            number => Mark::Entry(number),
        }
    }
}
