//! The interest that another node has announced.

use std::collections::HashMap;

use bailiwick_state_machine::commands::glob_matches;

use super::wire::InterestChange;
use super::{Message, SubscriptionKind};

/// Names that a node has listeners for.
#[derive(Default)]
pub(super) struct Interest {
    all: bool,
    /// True while a list of names arrives that will replace `all`.
    is_narrowing: bool,
    /// The number of subscribers of each name, by kind.
    names: [HashMap<Box<[u8]>, u64>; 3],
    /// Classes of events that it wants.
    pub(super) classes: u32,
}

impl Interest {
    /// Clears the names, before the node announces them again.
    pub(super) fn begin(&mut self) {
        self.names = Default::default();
        self.is_narrowing = true;
    }

    /// Notes that the names are complete.
    pub(super) fn complete(&mut self) {
        self.all &= !std::mem::take(&mut self.is_narrowing);
    }

    /// Applies a change that the node has announced.
    pub(super) fn change(&mut self, change: InterestChange<'_>) {
        match change {
            InterestChange::All => {
                *self = Self {
                    all: true,
                    classes: self.classes,
                    ..Self::default()
                };
            }
            InterestChange::Classes(classes) => self.classes = classes,
            InterestChange::Add(kind, name) => self.change(InterestChange::Count(kind, name, 1)),
            InterestChange::Count(kind, name, subscribers) => {
                self.names[kind as usize].insert(name.into(), subscribers);
            }
            InterestChange::Remove(kind, name) => {
                self.names[kind as usize].remove(name);
            }
        }
    }

    /// Whether the node wants no messages.
    pub(super) fn is_empty(&self) -> bool {
        !self.all && self.names.iter().all(HashMap::is_empty)
    }

    /// Whether the node has too many names to announce them.
    pub(super) fn is_unlisted(&self) -> bool {
        self.all
    }

    /// The names of a kind, with their numbers of subscribers. The pattern of a stem has none.
    pub(super) fn names(&self, kind: SubscriptionKind) -> &HashMap<Box<[u8]>, u64> {
        &self.names[kind as usize]
    }

    /// The number of subscriptions that match a message; `None` if the node does not want it. A node
    /// that wants all messages counts as one.
    pub(super) fn receivers(&self, message: &Message<'_>) -> Option<u64> {
        if self.all {
            return Some(1);
        }
        let patterns = self.names(SubscriptionKind::Pattern).iter();
        let matching = patterns
            .take_while(|_| !message.is_sharded)
            .filter(|(pattern, _)| glob_matches(pattern, message.channel))
            .map(|(_, subscribers)| subscribers);
        let exact = self.names(message.kind()).get(message.channel);
        matching.chain(exact).copied().reduce(u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to(channel: &[u8], is_sharded: bool) -> Message<'_> {
        Message {
            is_sharded,
            channel,
            payload: b"",
        }
    }

    #[test]
    fn a_node_wants_what_it_has_announced() {
        let mut wants = Interest::default();
        assert!(wants.is_empty());
        wants.change(InterestChange::Add(SubscriptionKind::Channel, b"a"));
        wants.change(InterestChange::Add(SubscriptionKind::Pattern, b"b*"));
        wants.change(InterestChange::Add(SubscriptionKind::Shard, b"c"));
        let wanted = |wants: &Interest, name: &[u8]| {
            [false, true].map(|is_sharded| wants.receivers(&to(name, is_sharded)).is_some())
        };
        assert_eq!(wanted(&wants, b"a"), [true, false]);
        assert_eq!(wanted(&wants, b"bb"), [true, false]);
        assert_eq!(wanted(&wants, b"c"), [false, true]);
        wants.change(InterestChange::Remove(SubscriptionKind::Pattern, b"b*"));
        assert_eq!(wanted(&wants, b"bb"), [false, false]);
        wants.change(InterestChange::Classes(4));
        wants.change(InterestChange::All);
        assert_eq!(wanted(&wants, b"z"), [true, true]);
        wants.begin();
        assert_eq!(wanted(&wants, b"z"), [true, true]);
        wants.complete();
        assert!(wants.is_empty() && wants.classes == 4);
    }
}
