//! The part of [`KeyChanges`] that feeds use.
//!
//! *Invariant: feeds get the same records whether or not those of other keys are collected.* That
//! depends on the clients of a node, whereas the entries of a feed are part of the state.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bailiwick_authority::policy::Policies;
use bailiwick_authority::transactions::TransactionId;

use super::{ChangeKind, KeyChange, KeyChanges, class};

/// The class of marks, which no letter of `notify-keyspace-events` selects.
const MARK: u32 = 1 << 31;

/// How far feeds have got with the records.
#[derive(Debug, Default)]
pub(super) struct FeedCursor {
    /// The group's policies while an entry is applied, if they have feeds.
    policies: RefCell<Option<Arc<Policies>>>,
    /// Number of records that feeds are done with.
    pub(super) done: Cell<usize>,
    /// True if the current item may have left anything for feeds.
    is_due: Cell<bool>,
    across: Cell<Option<TransactionId>>,
}

impl KeyChange {
    /// Whether it is an event for the stream in `key`, about all keys of its feed.
    pub(crate) fn is_mark(&self) -> bool {
        matches!(self.event, Some((MARK, _)))
    }

    /// Whether it is a change of its own, rather than a read or a remark on another one.
    pub(crate) fn is_for_feeds(&self) -> bool {
        let class = self.event.as_ref().map_or(0, |it| it.0);
        class & (class::ALL | MARK) != 0
    }
}

impl KeyChanges {
    /// Records what concerns the feeds of these policies from now on.
    #[inline]
    pub(crate) fn record_for_feeds(&self, policies: Option<&Arc<Policies>>) {
        let policies = policies.filter(|it| it.has_feeds());
        self.is_on.set(self.wants_all.get() || policies.is_some());
        self.feeds.policies.replace(policies.cloned());
        self.feeds.done.set(self.len());
    }

    /// Whether [`KeyChanges::take_for_feeds`] has to be called before the next item.
    #[inline]
    pub(crate) fn is_feed_due(&self) -> bool {
        self.feeds.is_due.get()
    }

    /// Whether it records for feeds, and this is true of their policies.
    pub(crate) fn has_rules(&self, holds: impl FnOnce(&Policies) -> bool) -> bool {
        self.feeds.policies.borrow().as_deref().is_some_and(holds)
    }

    /// Records a mark for the stream of a feed.
    pub(crate) fn mark(&self, database: usize, stream: &[u8], event: &'static str) {
        self.feeds.is_due.set(true);
        self.list.borrow_mut().push(KeyChange {
            database,
            key: stream.into(),
            what: ChangeKind::Announced,
            event: Some((MARK, event.into())),
            author: self.author.get(),
        });
    }

    /// Records that the changes so far are this group's part of a transaction across groups.
    pub(crate) fn note_transaction(&self, id: TransactionId) {
        self.feeds.across.set(self.is_feed_due().then_some(id));
    }

    /// Returns the changes and marks that feeds have not seen, and their transaction across groups.
    pub(crate) fn take_for_feeds(&self) -> (Vec<KeyChange>, Option<TransactionId>) {
        let mut list = self.list.borrow_mut();
        let mut changes = list.split_off(self.feeds.done.get());
        if self.wants_all.get() {
            list.extend(changes.iter().filter(|it| !it.is_mark()).cloned());
        }
        changes.retain(KeyChange::is_for_feeds);
        (changes, self.feeds.across.take())
    }

    /// Runs the work of the feeds themselves, after which they are done with all records.
    pub(crate) fn hidden_from_feeds(&self, work: impl FnOnce()) {
        let was_on = self.is_on.replace(self.wants_all.get());
        work();
        self.is_on.set(was_on);
        self.feeds.done.set(self.len());
        self.feeds.is_due.set(false);
    }

    /// Whether a record is kept. If a feed may need it, that becomes due.
    pub(super) fn admits(&self, key: &[u8], what: ChangeKind) -> bool {
        let is_read = matches!(what, ChangeKind::Missed | ChangeKind::Turn { .. });
        let is_fed = !is_read && self.has_rules(|it| it.concerns_feed(key));
        self.feeds.is_due.set(self.is_feed_due() || is_fed);
        is_fed || self.wants_all.get()
    }
}
