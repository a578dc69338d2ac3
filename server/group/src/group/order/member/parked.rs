//! The requests that wait within a member, placed where other threads can reach them while the
//! member applies entries: one of these may be a long script.

use super::Member;

impl Member {
    /// Puts requests that are not logged where they can be reached; true if there were any.
    pub(super) fn park(&mut self) -> bool {
        let is_empty = self.waiting.is_empty() && self.reads.is_empty();
        if !is_empty {
            self.swap_parked();
        }
        !is_empty
    }

    /// Takes back the requests that are left.
    pub(super) fn unpark(&mut self) {
        self.swap_parked();
    }

    fn swap_parked(&mut self) {
        let mut parked = self.shared.script_monitor.parked.lock();
        std::mem::swap(&mut parked.waiting, &mut self.waiting);
        std::mem::swap(&mut parked.reads, &mut self.reads);
    }
}
