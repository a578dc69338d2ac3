//! Decides from when on this node's copy of the state may be shown to clients that accept stale
//! reads (`READONLY`).
//!
//! Such a client may see old data, but must never go back in time. While a node lives its state
//! only moves forward. But a node that starts has an older state than it has shown before, and
//! clients of a node that is no member see the state of other nodes. So a member first asks, as for
//! a read, what was decided when it joined or started, and shows nothing before it has applied
//! that.
//!
//! Invariant: a copy that is shown contains everything that was decided at some moment since this
//! member started or joined, and so everything that any earlier incarnation of it has shown.
//!
//! **Failures.** A member that starts while there is no leader cannot know what it has shown
//! before. Its clients wait for a leader, and get `CLUSTERDOWN` in the end.
//!
//! Whether the copy stays current afterwards is judged by `lag`.

mod lag;

use bailiwick_replication::LogIndex;

use super::Member;
use lag::Lag;

/// How current this node's copy of the state is.
#[derive(Default)]
pub(super) struct Copies {
    stage: CopyStage,
    lag: Lag,
}

/// The progress towards showing copies.
#[derive(Clone, Copy, Debug, Default)]
enum CopyStage {
    /// This node is no member.
    #[default]
    None,
    /// It has asked for the decided index, with this token.
    Asked(u64),
    /// It has to apply the log up to this index.
    Behind(LogIndex),
    /// Copies may be shown.
    Shown,
}

impl Member {
    /// Asks, once, up to where the log has to be applied.
    pub(super) fn advance_copies(&mut self, now: u64) {
        self.watch_lag(now);
        let is_member = self.replica.is_member();
        match self.copies.stage {
            CopyStage::None if is_member => {
                let token = self.reads.next_token();
                self.copies.stage = CopyStage::Asked(token);
                self.replica.read(token, now);
            }
            _ if is_member => {}
            CopyStage::None => {}
            held => {
                if let CopyStage::Asked(token) = held {
                    self.replica.forget_read(token);
                }
                self.copies.stage = CopyStage::None;
                self.shared.standing.set_shows_copies(false);
            }
        }
    }

    /// Handles a leader's answer with the decided index; true if it answers this module's question.
    pub(super) fn note_read(&mut self, token: u64, index: LogIndex) -> bool {
        let is_own = matches!(self.copies.stage, CopyStage::Asked(asked) if asked == token);
        if is_own {
            self.copies.stage = CopyStage::Behind(index);
        }
        is_own
    }

    /// Shows copies if enough has been applied.
    pub(super) fn show_copies(&mut self) {
        if let CopyStage::Behind(index) = self.copies.stage
            && index <= self.replica.applied()
        {
            self.copies.stage = CopyStage::Shown;
            self.shared.standing.set_shows_copies(true);
        }
    }
}
