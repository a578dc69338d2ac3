//! The refusals that nodes send each other as text, without a code.

/// A reason why a change of a group was not made that says nothing against the change itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefusal {
    #[error("the leader was chosen by GROUP TRANSFER or by priority")]
    Chosen,
    #[error("the members have changed meanwhile")]
    Outdated,
    #[error("a member is missing, behind or full, or has only just started")]
    TooEarly,
    #[error("the member keeps losing the lead or falling silent")]
    Unreliable,
    #[error("another change of this group is under way; see GROUP INFO")]
    Busy,
    #[error(
        "the group has no leader with a majority that this node can reach, or makes no progress; \
         nothing was changed; see GROUP INFO, and GROUP RECOVER if most members are lost for good"
    )]
    Unled,
    #[error("no member of the group can be asked; see CLUSTER MEMBERS")]
    Unreached,
}

impl ChangeRefusal {
    /// Recognises the error of a change. Between members, errors are texts.
    #[must_use]
    pub fn of(error: &str) -> Option<Self> {
        use ChangeRefusal::{Busy, Chosen, Outdated, TooEarly, Unled, Unreached, Unreliable};
        let all = [
            Chosen, Outdated, TooEarly, Unreliable, Busy, Unled, Unreached,
        ];
        all.into_iter().find(|known| known.to_string() == error)
    }
}

/// The incarnation that a peer has seen of this node, if that is its reason to refuse a link.
#[must_use]
pub fn newer_incarnation(reason: &str) -> Option<u64> {
    let (_, rest) = reason.split_once(" is over, ")?;
    rest.split_once(" has been seen")?.0.parse().ok()
}
