//! Publishing keyspace events and the messages of scripts.

use std::sync::atomic::Ordering;

use bailiwick_group::group::{AppliedEntry, GroupEvents};
use bailiwick_state_machine::commands::key_change::{ChangeKind, KeyChange, class};
use bailiwick_state_machine::commands::{Published, events};

use super::Notifications;
use crate::pubsub::{ExchangeObserver, Message, SeriesId, SeriesRelay};

impl Notifications {
    /// Reports key misses, which come from reads that did not go through the log.
    pub fn missed(&self, key_changes: &[KeyChange]) {
        each_event(key_changes, self.own_classes(), &mut 0, |_, _, message| {
            self.deliver(message, || true)
        });
    }

    /// Publishes messages that belong to no series.
    pub fn publish(&self, messages: &[Published]) {
        for published in messages {
            self.pubsub
                .publish(&message_of(published), &self.limits.load());
        }
    }

    pub(super) fn report_events(&self, events: &GroupEvents) {
        let theirs = if self.pubsub.has_listeners() {
            self.pubsub.classes_wanted()
        } else {
            0
        };
        let id = |is_events| SeriesId {
            group: events.group,
            is_events,
        };
        let mut own = self.own_classes();
        if let Some(entry) = events.early_entry {
            self.pubsub.with_series(id(true), self, |series| {
                if !series.pass_early_entry(entry) {
                    own = 0;
                }
            });
        }
        let Some(entry) = events.entry else {
            self.report_changes(events, own, if events.leads { theirs } else { 0 }, None);
            if events.leads {
                self.publish(&events.published);
            }
            return;
        };
        self.pubsub.with_series(id(true), self, |series| {
            series.begin_entry(entry, events.leads);
            self.report_changes(events, own, theirs, Some((series, entry)));
            series.end_entry(entry.stamp, entry.has_changes && theirs == 0);
        });
        self.pubsub.with_series(id(false), self, |series| {
            self.relay_published(events, entry, series)
        });
    }

    fn relay_published(
        &self,
        events: &GroupEvents,
        entry: AppliedEntry,
        series: &mut SeriesRelay<'_>,
    ) {
        let is_wanted = self.pubsub.has_listeners();
        series.begin_entry(entry, events.leads);
        for (number, published) in (0..).zip(&events.published).take_while(|_| is_wanted) {
            let message = &message_of(published);
            if series.admit(entry.stamp, number) {
                self.deliver(message, || !self.pubsub.is_foreign(message));
            }
            series.forward(entry, number, 0, message);
        }
        series.end_entry(entry.stamp, !is_wanted && !events.published.is_empty());
    }

    /// Tells everybody who is interested of key changes. This node's subscribers are to get the
    /// classes `own`, and other nodes want `theirs`.
    fn report_changes(
        &self,
        events: &GroupEvents,
        own: u32,
        theirs: u32,
        mut series: Option<(&mut SeriesRelay<'_>, AppliedEntry)>,
    ) {
        let (group, mut count) = (events.group, 0);
        let members = std::cell::LazyCell::new(|| self.role(group).members);
        let mut tell = |number, classes: u32, message: &Message<'_>| {
            // Key misses are reported on this node only.
            let is_miss = classes & class::MISSED != 0;
            if own & classes == classes
                && (is_miss
                    || series
                        .as_mut()
                        .is_none_or(|(it, entry)| it.admit(entry.stamp, number)))
            {
                self.deliver(message, || match events.entry.and_then(|it| it.reporter) {
                    _ if is_miss => true,
                    Some(node) => self.is_me(node),
                    None => self.reports(group, events.leads, message),
                });
            }
            match &mut series {
                _ if is_miss || theirs & classes != classes => {}
                Some((series, entry)) => series.forward(*entry, number, classes, message),
                None => {
                    let members = &*members;
                    self.pubsub
                        .forward_event(message, classes, |it| !members.contains(&it));
                }
            }
        };
        let mut report = |key_changes: &[KeyChange]| {
            // Invalidate copies first. Otherwise a client that receives an event and reads its copy
            // would get the old value.
            self.invalidate(group, key_changes);
            each_event(key_changes, own | theirs, &mut count, &mut tell);
        };
        let mut from = 0;
        for (at, change) in events.key_changes.iter().enumerate() {
            if let ChangeKind::Turn { client } = change.what {
                report(&events.key_changes[from..at]);
                self.tracking.note_turn(client, group);
                if let Some(client) = self.clients.get(client) {
                    client.push_queue.divide();
                }
                from = at + 1;
            }
        }
        report(&events.key_changes[from..]);
    }

    /// The classes of events for this node's subscribers.
    pub(super) fn own_classes(&self) -> u32 {
        match self.pubsub.subscription_table().has_listeners() {
            true => self.classes.load(Ordering::Relaxed),
            false => 0,
        }
    }

    fn deliver(&self, message: &Message<'_>, is_for_clusters: impl FnOnce() -> bool) {
        self.pubsub
            .subscription_table()
            .deliver(message, &self.limits.load(), is_for_clusters);
    }
}

fn message_of(published: &Published) -> Message<'_> {
    Message {
        is_sharded: published.is_sharded,
        channel: &published.channel,
        payload: &published.payload,
    }
}

/// Calls `tell` with the messages for key changes, each with its number and the classes that a
/// listener must want. `count` includes unwanted events but no misses, so all members agree on it.
fn each_event(
    key_changes: &[KeyChange],
    classes: u32,
    count: &mut u64,
    mut tell: impl FnMut(u64, u32, &Message<'_>),
) {
    let changes = key_changes.iter().take_while(|_| classes != 0);
    for change in
        changes.filter(|it| !matches!(it.what, ChangeKind::Cleared | ChangeKind::HandedOut))
    {
        for (class, name) in events::of(change) {
            *count += u64::from(class & !class::MISSED != 0);
            if class & classes == 0 {
                continue;
            }
            let (database, key) = (change.database, &*change.key);
            if classes & class::KEYSPACE != 0 {
                let channel = [format!("__keyspace@{database}__:").as_bytes(), key].concat();
                let message = Message {
                    is_sharded: false,
                    channel: &channel,
                    payload: name.as_bytes(),
                };
                tell(2 * *count, class | class::KEYSPACE, &message);
            }
            if classes & class::KEYEVENT != 0 {
                let channel = format!("__keyevent@{database}__:{name}");
                let message = Message {
                    is_sharded: false,
                    channel: channel.as_bytes(),
                    payload: key,
                };
                tell(2 * *count + 1, class | class::KEYEVENT, &message);
            }
        }
    }
}
