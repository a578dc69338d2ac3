//! Keeps the items of a batch apart for feeds, from the run in a scratch keyspace to the commit.
//!
//! A commit writes only the last value of each key. So the run notes where each item ends among the
//! events, and the states in which it has left its keys. An item may have steps and calls in a
//! participant, and change its lent keys in the decider; the commit brings these together by its serial.
//!
//! *Invariant: a feed gets the entries that the items would add one by one, in their serial order.*

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::transactions::{CallingItem, Key, TransactionId};

use super::set_events::{self, EventRecord, put_event, put_item, put_state, put_waiter};
use crate::author::Author;
use crate::commands::WriteContext;
use crate::commands::internal::feeds::{self, NewState, NewStates};
use crate::commands::key_change::KeyChange;

/// Size of the values for feeds from which a part keeps no further ones. Many short commands on one
/// large value would otherwise fill the memory with its copies.
const MAX_STATE_BYTES: usize = 16 << 20;

/// The items of one run in a scratch keyspace.
#[derive(Default)]
pub(super) struct ItemRecorder {
    /// That of the part.
    author: Author,
    ended: Vec<EndedItem>,
    state_bytes: usize,
    /// The keys whose states have found no room. The run counts only if there are none.
    pub(super) undescribed: BTreeSet<Key>,
}

struct EndedItem {
    item: CallingItem,
    /// True if it is a waiter that was served after that item.
    is_waiter: bool,
    /// The number of the run's events up to its end.
    events_end: usize,
    states: NewStates,
}

/// Repeats the events of a commit's write sets.
#[derive(Default)]
pub(super) struct ItemReplay(BTreeMap<usize, CommittedItem>);

#[derive(Default)]
struct CommittedItem {
    across: Option<TransactionId>,
    events: Vec<KeyChange>,
    states: NewStates,
    /// The waiters that were served after it.
    waiters: Vec<Self>,
}

impl ItemRecorder {
    pub(super) fn new(author: Author) -> Self {
        Self {
            author,
            ..Self::default()
        }
    }

    /// Notes that the steps or the calls of an item have run in the keyspace of `ctx`.
    pub(super) fn end(&mut self, ctx: &WriteContext<'_>, item: &CallingItem) {
        self.push(ctx, item.clone(), false);
    }

    /// Notes that a waiter has run there, if the part has items.
    pub(super) fn end_waiter(&mut self, ctx: &WriteContext<'_>) {
        if let Some(last) = self.ended.last()
            && last.events_end < ctx.counters.key_changes.len()
        {
            self.push(ctx, last.item.clone(), true);
        }
    }

    fn push(&mut self, ctx: &WriteContext<'_>, item: CallingItem, is_waiter: bool) {
        let (key_changes, policies) = (&ctx.counters.key_changes, ctx.authority.policies());
        let first = self.ended.last().map_or(0, |it| it.events_end);
        let keys = key_changes.with_list(|it| feeds::keys_to_describe(policies, &it[first..]));
        let mut states = NewStates::new();
        for ((database, key), max_bytes) in keys {
            if self.state_bytes > MAX_STATE_BYTES {
                self.undescribed.insert(key);
                continue;
            }
            let state = NewState::of(ctx, ctx.keyspace.entry(database, &key), max_bytes);
            self.state_bytes += state.value_bytes();
            states.insert((database, key), state);
        }
        self.ended.push(EndedItem {
            item,
            is_waiter,
            events_end: key_changes.len(),
            states,
        });
    }

    /// Encodes the events of the run for so many write sets. `set_of` gives the index of that of a key.
    /// For `homes`, see [`PartItems`](bailiwick_authority::transactions::PartItems).
    pub(super) fn encode(
        &self,
        events: &[KeyChange],
        sets: usize,
        homes: &[(usize, usize)],
        set_of: impl Fn(&[u8]) -> usize,
    ) -> Vec<Vec<u8>> {
        let (mut encoded, mut last_serials) = (vec![Vec::new(); sets], vec![None; sets]);
        let mut done = 0;
        for ended in &self.ended {
            let (own, mut item) = (&events[done..ended.events_end], ended.item.clone());
            if ended.is_waiter {
                // Its keys are all in the last set, and the item may go on after it.
                item.across = None;
                put_item(&item, &mut encoded[sets - 1]);
                put_waiter(&mut encoded[sets - 1]);
                last_serials[sets - 1] = Some(item.serial);
            }
            let homes = if ended.is_waiter { &[] } else { homes };
            let mut home = homes.iter().find(|it| it.0 == item.serial).map(|it| it.1);
            if home
                .take_if(|home| own.iter().all(|it| set_of(&it.key) == *home))
                .is_some()
            {
                item.across = None;
            }
            let mut begin_item = |set: usize, out: &mut Vec<u8>| {
                if last_serials[set].replace(item.serial) != Some(item.serial) {
                    put_item(&item, out);
                }
            };
            if let Some(home) = home {
                // That group may have prepared other steps of the item, without its name.
                begin_item(home, &mut encoded[home]);
            }
            for event in own {
                let set = set_of(&event.key);
                begin_item(set, &mut encoded[set]);
                put_event(event, self.author, &mut encoded[set]);
            }
            for (place, state) in &ended.states {
                put_state(place, state, &mut encoded[set_of(&place.1)]);
            }
            last_serials[sets - 1].take_if(|_| ended.is_waiter);
            done = ended.events_end;
        }
        // A part without items has all its events here.
        for event in &events[done..] {
            put_event(event, self.author, &mut encoded[set_of(&event.key)]);
        }
        encoded
    }
}

impl ItemReplay {
    /// Takes the events of a set whose keys have been written. Those outside items are repeated at once.
    pub(super) fn add(&mut self, ctx: &WriteContext<'_>, events: &[u8]) {
        let mut current: Option<&mut CommittedItem> = None;
        for record in set_events::records(events) {
            match record {
                EventRecord::Item(serial, across) => {
                    let item = self.0.entry(serial).or_default();
                    item.across = item.across.or(across);
                    current = Some(item);
                }
                EventRecord::Waiter => {
                    current = current.map(|it| it.waiters.push_mut(CommittedItem::default()));
                }
                EventRecord::Event(event) => match &mut current {
                    Some(item) => item.events.push(event),
                    None => ctx.counters.key_changes.repeat(event),
                },
                EventRecord::State(place, state) => {
                    if let Some(item) = &mut current {
                        item.states.insert(place, state);
                    }
                }
            }
        }
    }

    /// Repeats the events of the items, and gives feeds their entries.
    pub(super) fn finish(self, ctx: &mut WriteContext<'_>) {
        self.0.into_values().for_each(|it| it.repeat(ctx));
    }
}

impl CommittedItem {
    fn repeat(self, ctx: &mut WriteContext<'_>) {
        for event in self.events {
            ctx.counters.key_changes.repeat(event);
        }
        feeds::append_item(ctx, self.across, self.states);
        self.waiters.into_iter().for_each(|it| it.repeat(ctx));
    }
}
