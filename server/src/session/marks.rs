//! A connection's history with groups, as far as later requests depend on it.

use std::collections::BTreeSet;

use bailiwick_group::proposal::Target;

/// Part of the session.
#[derive(Clone, Default)]
pub struct Marks {
    /// Groups that have answered through another node: the client may have seen newer data than
    /// this node's copy.
    pub(crate) ahead: BTreeSet<Target>,
    /// Groups that have logged something for the client.
    written: BTreeSet<Target>,
    /// Groups that have left `written`, since WAIT has reported every copy that they can have. They
    /// count until the next write: on a pooled connection, that may be somebody else's.
    reported: BTreeSet<Target>,
}

impl Marks {
    /// Notes that a group has logged something for the client, or may have.
    pub fn note_write(&mut self, target: Target) {
        self.reported.clear();
        self.written.insert(target);
    }

    /// Notes that WAIT has reported every copy that the writes to a group can have.
    pub fn note_reported(&mut self, target: Target) {
        self.reported.extend(self.written.take(&target));
    }

    /// Returns the groups whose copies WAIT counts.
    pub fn written(&self) -> impl Iterator<Item = Target> {
        self.written.union(&self.reported).copied()
    }

    /// Notes that a group has answered. `was_here` is true if this node had applied everything that
    /// the answer rests on.
    pub fn note_answer(&mut self, target: Target, was_here: bool) {
        if !was_here {
            self.ahead.insert(target);
        } else {
            self.ahead.remove(&target);
        }
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::GroupId;

    use super::*;

    #[test]
    fn after_an_answer_from_elsewhere_a_copy_is_shown_when_it_is_up_to_date() {
        let (mut marks, group) = (Marks::default(), Target::Group(GroupId(3)));
        assert!(!marks.ahead.contains(&group));
        marks.note_answer(group, false);
        assert!(marks.ahead.contains(&group));
        assert!(!marks.ahead.contains(&GroupId(4).into()));
        marks.note_answer(group, true);
        assert!(!marks.ahead.contains(&group));
    }
}
