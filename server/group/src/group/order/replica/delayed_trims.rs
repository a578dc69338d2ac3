//! [`DelayedTrims`]: keeps the log a little longer for a member that is briefly away.
//!
//! A member that has to skip entries by loading a checkpoint cannot tell its clients the outcomes of
//! their writes. After `request-timeout`, those clients have given up anyway.

use std::collections::VecDeque;

use bailiwick_replication::LogIndex;

struct DelayedTrim {
    index: LogIndex,
    due_ns: u64,
}

/// The trims that checkpoints have allowed, oldest first.
#[derive(Default)]
pub(super) struct DelayedTrims(VecDeque<DelayedTrim>);

impl DelayedTrims {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, index: LogIndex, due_ns: u64) {
        self.0.push_back(DelayedTrim { index, due_ns });
    }

    /// Removes the trims that need wait no longer, and returns their highest index. The members that
    /// are waited for have all entries up to `received`.
    pub(super) fn take(&mut self, now: u64, received: LogIndex) -> LogIndex {
        let mut highest = LogIndex::ZERO;
        while let Some(trim) = self.0.front()
            && (trim.index <= received || trim.due_ns <= now)
        {
            highest = highest.max(trim.index);
            self.0.pop_front();
        }
        highest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trim_waits_for_the_members_until_it_is_due() {
        let mut trims = DelayedTrims::default();
        for (index, due_ns) in [(10, 100), (20, 200), (30, 300)] {
            trims.push(LogIndex(index), due_ns);
        }
        assert_eq!(trims.take(99, LogIndex(9)), LogIndex::ZERO);
        assert_eq!(trims.take(99, LogIndex(10)), LogIndex(10));
        assert_eq!(trims.take(200, LogIndex(10)), LogIndex(20));
        assert_eq!(trims.take(200, LogIndex(30)), LogIndex(30));
        assert!(trims.is_empty());
    }
}
