//! [`DelayedTrims`]: keeps the log a little longer for a member that is briefly away, and for a backup
//! that is behind.
//!
//! A member that has to skip entries by loading a checkpoint cannot tell its clients the outcomes of
//! their writes. After `request-timeout`, those clients have given up anyway.
//!
//! A change of members writes checkpoints in quick succession, just when the uploader may be missing.

use std::collections::VecDeque;

use bailiwick_replication::LogIndex;

/// The longest wait for a backup. It outlasts a failover, and the wait for an earlier uploader.
const BACKUP_PATIENCE_NS: u64 = 300_000_000_000;

struct DelayedTrim {
    index: LogIndex,
    /// A backup that reaches this time has the entries.
    allowed_ns: u64,
    /// The end of the wait for members.
    due_ns: u64,
}

/// The trims that checkpoints have allowed, oldest first.
#[derive(Default)]
pub(super) struct DelayedTrims(VecDeque<DelayedTrim>);

impl DelayedTrims {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, index: LogIndex, allowed_ns: u64, due_ns: u64) {
        self.0.push_back(DelayedTrim {
            index,
            allowed_ns,
            due_ns,
        });
    }

    /// Removes the trims that need wait no longer, and returns their highest index. The members that
    /// are waited for have all entries up to `received`, and any backup reaches `backed_up_ns`.
    pub(super) fn take(
        &mut self,
        now: u64,
        received: LogIndex,
        backed_up_ns: Option<u64>,
    ) -> LogIndex {
        let given_up_ns = now.saturating_sub(BACKUP_PATIENCE_NS);
        let mut highest = LogIndex::ZERO;
        while let Some(trim) = self.0.front()
            && (trim.index <= received || trim.due_ns <= now)
            && backed_up_ns.is_none_or(|it| trim.allowed_ns <= it.max(given_up_ns))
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
            trims.push(LogIndex(index), 0, due_ns);
        }
        assert_eq!(trims.take(99, LogIndex(9), None), LogIndex::ZERO);
        assert_eq!(trims.take(99, LogIndex(10), None), LogIndex(10));
        assert_eq!(trims.take(200, LogIndex(10), None), LogIndex(20));
        assert_eq!(trims.take(200, LogIndex(30), None), LogIndex(30));
        assert!(trims.is_empty());
    }

    #[test]
    fn a_trim_waits_for_the_backup_but_not_for_ever() {
        let (mut trims, all) = (DelayedTrims::default(), LogIndex(20));
        trims.push(LogIndex(10), 100, 100);
        trims.push(all, 200, 200);
        assert_eq!(trims.take(300, all, Some(99)), LogIndex::ZERO);
        assert_eq!(trims.take(300, all, Some(100)), LogIndex(10));
        assert_eq!(trims.take(200 + BACKUP_PATIENCE_NS, all, Some(100)), all);
    }
}
