//! Keeps floods out of the record: within a minute, repetitions beyond the first few are only counted.
//!
//! *Invariant: every event is either admitted, or in the count of a summary.*

use std::collections::BTreeMap;

use super::{Event, EventKind};

/// What is admitted within one minute.
#[derive(Clone, Copy)]
pub(super) struct ThrottleLimits {
    /// Events that are alike.
    pub(super) repeats: u64,
    /// Different ones.
    pub(super) varieties: usize,
}

/// What events that are alike have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Variety {
    kind: EventKind,
    user: String,
    host: String,
    text: String,
    result: String,
}

#[derive(Default)]
struct Repeats {
    admitted: u64,
    summary: Option<Event>,
}

/// The events of the current minute.
#[derive(Default)]
pub(super) struct Throttle {
    varieties: BTreeMap<Variety, Repeats>,
    /// The summaries of further varieties.
    others: BTreeMap<EventKind, Event>,
}

impl Throttle {
    /// Returns the event, unless it is only counted.
    pub(super) fn admit(&mut self, mut event: Event, limits: ThrottleLimits) -> Option<Event> {
        let variety = Variety {
            kind: event.kind,
            user: event.user.clone(),
            host: event
                .client
                .rsplit_once(':')
                .unwrap_or_default()
                .0
                .to_owned(),
            text: event.text.clone(),
            result: event.result.clone(),
        };
        if self.varieties.len() >= limits.varieties && !self.varieties.contains_key(&variety) {
            let count = self.others.get(&event.kind).map_or(0, |it| it.count) + 1;
            let summary = Event::new(event.kind, "further events, which were only counted");
            self.others.insert(event.kind, Event { count, ..summary });
            return None;
        }
        let repeats = self.varieties.entry(variety).or_default();
        if repeats.admitted < limits.repeats {
            repeats.admitted += 1;
            return Some(event);
        }
        event.count += repeats.summary.as_ref().map_or(0, |it| it.count);
        repeats.summary = Some(event);
        None
    }

    /// Ends the minute, and returns the summaries of what was only counted.
    pub(super) fn take_summaries(&mut self) -> impl Iterator<Item = Event> + use<> {
        let Self { varieties, others } = std::mem::take(self);
        let summaries = varieties.into_values().filter_map(|it| it.summary);
        summaries.chain(others.into_values())
    }

    /// Keeps the names of keys that begin with these bytes out of the summaries.
    pub(super) fn forget(&mut self, head: &[u8]) {
        let summaries = self
            .varieties
            .values_mut()
            .filter_map(|it| it.summary.as_mut());
        for summary in summaries.filter(|it| it.has_key_under(head)) {
            summary.key.clear();
        }
    }
}
