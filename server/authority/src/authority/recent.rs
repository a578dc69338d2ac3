//! [`RecentChanges`]: the prefixes whose records have changed last, so that what follows an authority
//! need not look at all of them. It is not part of the replicated state.

use std::collections::{BTreeSet, VecDeque};

use super::Authority;

/// Number of changes that are remembered.
const REMEMBERED: usize = 1024;

/// Invariant: it has every change that was made while [`Authority::changes`] was `complete_from` or
/// more.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentChanges {
    prefixes: VecDeque<(u64, Box<[u8]>)>,
    complete_from: u64,
}

impl RecentChanges {
    pub(super) fn beginning_at(changes: u64) -> Self {
        Self {
            prefixes: VecDeque::new(),
            complete_from: changes,
        }
    }

    pub(super) fn note(&mut self, changes: u64, prefix: &[u8]) {
        if self.prefixes.len() == REMEMBERED
            && let Some((forgotten, _)) = self.prefixes.pop_front()
        {
            self.complete_from = forgotten + 1;
        }
        self.prefixes.push_back((changes, prefix.into()));
    }
}

impl Authority {
    /// Returns the prefixes other than children that may have got a new record since [`Authority::changes`] was
    /// `seen`; `None` if that is too long ago.
    #[must_use]
    pub fn changed_since(&self, seen: u64) -> Option<BTreeSet<&[u8]>> {
        let later = self
            .recent
            .prefixes
            .iter()
            .rev()
            .take_while(|(at, _)| *at >= seen);
        let is_complete = (self.recent.complete_from..=self.changes).contains(&seen);
        is_complete.then(|| later.map(|(_, prefix)| &**prefix).collect())
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_ids::{GroupId, LogIndex};

    use super::*;

    #[test]
    fn changes_are_named_completely_or_not_at_all() {
        let mut authority = Authority::nothing(GroupId(0));
        let retire = |authority: &mut Authority, number: usize| {
            authority.set_retired(number.to_string().as_bytes(), Some(1));
            authority.note_change();
        };
        (0..REMEMBERED).for_each(|it| retire(&mut authority, it));
        assert_eq!(authority.changed_since(0).unwrap().len(), REMEMBERED);
        let seen = authority.changes();
        retire(&mut authority, 7);
        assert_eq!(authority.changed_since(seen), Some([&b"7"[..]].into()));
        assert_eq!(authority.changed_since(0), None);
        assert_eq!(authority.changed_since(seen + 2), None);
        authority.note_installed(LogIndex(5000));
        assert_eq!(authority.changed_since(seen), None);
        assert_eq!(
            authority.changed_since(authority.changes()),
            Some([].into())
        );
    }
}
