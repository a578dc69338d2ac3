//! The fate of elements that clients push, wait for and take.
//!
//! Owns the record of pushes and takes, and checks whether they fit. All elements are different, so
//! each can be followed. Lists are pushed to at the end and taken from at the beginning, and some
//! elements are moved from one list to another; from sorted sets the lowest is taken.
//!
//! The invariants:
//!
//! * no element is taken twice from the same key, or is taken and still there, or was never pushed;
//! * every pushed element was taken or is still there, except for as many as takes with an unknown
//!   outcome may have got (*none is lost*). A waiter of a crashed node excuses only an element that
//!   was pushed before all links of that node were down;
//! * of two elements of a list, pushed one after the other, the first one leaves first;
//! * a client that is known to have waited when another one came to the same key is served first
//!   (*order of service*), unless one of them had to repeat its request;
//! * a client that waits for entries of a stream misses none.
//!
//! Times are those of the clients: an operation took effect between its call and its answer.

use std::collections::BTreeMap;

use bailiwick_replication::GroupId;
use bailiwick_state_machine::waiters::WaiterId;

use super::places::can_move_between;

/// An element that came to a key.
#[derive(Debug)]
struct Arrival {
    key: String,
    element: Vec<u8>,
    begun: u64,
    /// Time at which that was known; `None` if the outcome is unknown.
    ended: Option<u64>,
    is_refused: bool,
}

/// Outcome of a take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Taken {
    /// An element, with the key that it came from.
    Element(String, Vec<u8>),
    /// Certainly nothing.
    Nothing,
    /// An unknown outcome.
    Unknown,
}

/// A client's request for an element.
#[derive(Debug)]
struct Take {
    client: usize,
    keys: Vec<String>,
    /// The key that the element is moved to; `None` if only the client gets it.
    moves_to: Option<String>,
    begun: u64,
    /// Time from which the client is known to wait.
    waits_since: Option<u64>,
    /// Time at which the client began to end its wait by itself.
    leaves: Option<u64>,
    ended: Option<u64>,
    /// Number of requests that the client needed, and the group that it asked last.
    asks: u32,
    group: GroupId,
    /// True if a group has dismissed it. If the notice is lost, its node learns of that only later.
    was_dismissed: bool,
    /// Time from which all nodes knew that the node of its waiter had crashed.
    orphaned: Option<u64>,
    taken: Taken,
}

/// A read of stream entries that a client has waited for, or found at once.
#[derive(Debug)]
struct Reading {
    key: String,
    begun: u64,
    waits_since: Option<u64>,
    /// True if all entries were requested, and not only new ones.
    is_of_all: bool,
    /// True if a group has dismissed it.
    has_moved: bool,
    /// The first entry; `None` if there was none.
    first: Option<Vec<u8>>,
}

/// The record of all that clients know of elements.
#[derive(Default)]
pub(super) struct ElementHistory {
    arrivals: Vec<Arrival>,
    takes: Vec<Take>,
    /// The takes that wait in a group and have no request in flight.
    blocked: BTreeMap<usize, WaiterId>,
    readings: Vec<Reading>,
    remaining: BTreeMap<String, Vec<Vec<u8>>>,
    /// Time from which all keys may have been removed.
    pub(super) first_flush: Option<u64>,
}

impl ElementHistory {
    /// Records the start of a push.
    pub(super) fn begin_push(&mut self, key: &str, element: &[u8], now: u64) -> usize {
        self.arrivals.push(Arrival {
            key: key.to_owned(),
            element: element.to_vec(),
            begun: now,
            ended: None,
            is_refused: false,
        });
        self.arrivals.len() - 1
    }

    /// Records a successful push.
    pub(super) fn end_push(&mut self, push: usize, now: u64) {
        self.arrivals[push].ended = Some(now);
    }

    /// Records that an element was not pushed and will not be.
    pub(super) fn refuse_push(&mut self, push: usize) {
        self.arrivals[push].is_refused = true;
    }

    /// Records a request for the first element of one of these keys.
    pub(super) fn begin_take(
        &mut self,
        client: usize,
        keys: Vec<String>,
        moves_to: Option<String>,
        now: u64,
    ) -> usize {
        self.takes.push(Take {
            client,
            keys,
            moves_to,
            begun: now,
            waits_since: None,
            was_dismissed: false,
            orphaned: None,
            leaves: None,
            ended: None,
            asks: 1,
            group: GroupId(0),
            taken: Taken::Unknown,
        });
        self.takes.len() - 1
    }

    /// The keys of a take.
    pub(super) fn keys_of(&self, take: usize) -> &[String] {
        &self.takes[take].keys
    }

    /// Whether the outcome of a take is known.
    pub(super) fn has_ended(&self, take: usize) -> bool {
        self.takes[take].ended.is_some()
    }

    /// Notes that a group has reported the client as waiting.
    pub(super) fn note_waits(&mut self, take: usize, now: u64) {
        self.takes[take].waits_since.get_or_insert(now);
    }

    /// Sets the waiter of a take; `None` if it has ended, or a request of it may be in flight.
    pub(super) fn set_blocked(&mut self, take: usize, waiter: Option<WaiterId>) {
        match waiter {
            Some(waiter) => self.blocked.insert(take, waiter),
            None => self.blocked.remove(&take),
        };
    }

    /// Notes which waiters must not get any element that is pushed from now on.
    pub(super) fn note_orphans(&mut self, is_orphan: impl Fn(WaiterId) -> bool, now: u64) {
        self.blocked.retain(|take, waiter| {
            self.takes[*take].orphaned = is_orphan(*waiter).then_some(now);
            self.takes[*take].orphaned.is_none()
        });
    }

    /// Notes that the client's request is no longer in the group that it waited in.
    pub(super) fn note_dismissed(&mut self, take: usize) {
        self.takes[take].was_dismissed = true;
    }

    /// Notes that the client begins to end its wait.
    pub(super) fn note_leaves(&mut self, take: usize, now: u64) {
        self.takes[take].leaves.get_or_insert(now);
    }

    /// Records the outcome of a take, with the answering group and the number of requests.
    pub(super) fn end_take(
        &mut self,
        take: usize,
        taken: Taken,
        (asks, group): (u32, GroupId),
        now: u64,
    ) {
        let take = &mut self.takes[take];
        (take.asks, take.group) = (asks, group);
        if taken != Taken::Unknown {
            take.ended = Some(now);
        }
        take.taken = taken;
    }

    /// Records the first stream entry in the reply to a client that requested new ones, or all.
    pub(super) fn note_reading(&mut self, take: usize, first: Option<Vec<u8>>, is_of_all: bool) {
        let take = &self.takes[take];
        self.readings.push(Reading {
            key: take.keys[0].clone(),
            begun: take.begun,
            waits_since: take.waits_since,
            is_of_all,
            has_moved: take.was_dismissed,
            first,
        });
    }

    /// Records the content of a key at the end of the run.
    pub(super) fn note_remaining(&mut self, key: &str, elements: Vec<Vec<u8>>) {
        self.remaining.insert(key.to_owned(), elements);
    }

    /// Whether the content of a key at the end of the run is known.
    pub(super) fn has_remaining(&self, key: &str) -> bool {
        self.remaining.contains_key(key)
    }

    /// Checks all invariants.
    pub(super) fn check(&self) -> Result<(), String> {
        self.check_takes()?;
        self.check_service()?;
        self.check_readings()?;
        if self.first_flush.is_none() {
            self.check_order()?;
            self.check_loss()?;
        }
        Ok(())
    }

    /// Elements that are known to have been taken.
    fn known_takes(&self) -> impl Iterator<Item = (&Take, &str, &[u8])> {
        self.takes.iter().filter_map(|take| match &take.taken {
            Taken::Element(key, element) => Some((take, key.as_str(), element.as_slice())),
            Taken::Nothing | Taken::Unknown => None,
        })
    }

    fn check_takes(&self) -> Result<(), String> {
        let mut seen = BTreeMap::new();
        for (take, key, element) in self.known_takes() {
            let shown = element.escape_ascii();
            if let Some(other) = seen.insert((key, element), take.client) {
                let client = take.client;
                return Err(format!(
                    "{shown} of {key} went to clients {other} and {client}"
                ));
            }
            if !take.keys.iter().any(|wanted| wanted == key) {
                return Err(format!("{shown} of {key} went to {take:?}"));
            }
            let pushed = self
                .arrivals
                .iter()
                .find(|arrival| arrival.element == element);
            match pushed {
                Some(arrival) if !arrival.is_refused => {}
                other => return Err(format!("{shown} was taken of {key} and is {other:?}")),
            }
        }
        let mut held = BTreeMap::new();
        for (key, elements) in &self.remaining {
            for element in elements {
                let shown = element.escape_ascii();
                if let Some(client) = seen.get(&(key.as_str(), element.as_slice())) {
                    return Err(format!("{shown} went to {client} and is still in {key}"));
                }
                if let Some(other) = held.insert(element, key) {
                    return Err(format!("{shown} is in {other} and in {key}"));
                }
            }
        }
        Ok(())
    }

    /// Earliest possible and latest possible arrival of each element at a key.
    fn arrivals_of(&self) -> BTreeMap<(&str, &[u8]), (u64, u64)> {
        let pushed = self.arrivals.iter().map(|arrival| {
            let of = (arrival.key.as_str(), arrival.element.as_slice());
            (of, (arrival.begun, arrival.ended.unwrap_or(u64::MAX)))
        });
        let moved = self.known_takes().filter_map(|(take, _, element)| {
            let to = take.moves_to.as_deref()?;
            Some(((to, element), (take.begun, take.ended?)))
        });
        pushed.chain(moved).collect()
    }

    /// Checks that the first element to reach a list leaves it first.
    fn check_order(&self) -> Result<(), String> {
        let arrivals = self.arrivals_of();
        let taken = self.known_takes().filter_map(|(take, key, element)| {
            let (_, arrived_by) = arrivals.get(&(key, element))?;
            let begun = arrivals[&(key, element)].0;
            Some((key, element, begun, *arrived_by, take.begun, take.ended?))
        });
        let taken: Vec<_> = taken.filter(|(key, ..)| key.contains("queue:")).collect();
        let stayed = self.remaining.iter().flat_map(|(key, elements)| {
            let all = elements.iter().map(move |element| (key.as_str(), element));
            all.filter_map(|(key, element)| {
                let (begun, arrived_by) = *arrivals.get(&(key, element.as_slice()))?;
                Some((
                    key,
                    element.as_slice(),
                    begun,
                    arrived_by,
                    u64::MAX,
                    u64::MAX,
                ))
            })
        });
        let stayed = stayed.filter(|(key, ..)| key.contains("queue:"));
        for first in taken.iter().copied().chain(stayed) {
            for second in &taken {
                let is_before = first.0 == second.0 && first.3 < second.2;
                if is_before && second.5 < first.4 {
                    let (a, b) = (first.1.escape_ascii(), second.1.escape_ascii());
                    let key = first.0;
                    return Err(format!(
                        "{b} left {key} before {a}, which had come before it"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that the first client to wait is served first.
    fn check_service(&self) -> Result<(), String> {
        let arrivals = self.arrivals_of();
        for (second, key, _) in self.known_takes() {
            let Some(served) = second.ended.filter(|_| second.asks == 1) else {
                continue;
            };
            for first in &self.takes {
                let waits = first.waits_since.is_some_and(|since| since < second.begun);
                let is_same =
                    first.asks == 1 && !first.was_dismissed && first.group == second.group;
                if !waits || !is_same || !first.keys.iter().any(|wanted| wanted == key) {
                    continue;
                }
                // Time until which the client certainly waited.
                let waited_until = match &first.taken {
                    Taken::Element(of, element) => arrivals
                        .get(&(of.as_str(), element.as_slice()))
                        .map(|at| at.0),
                    Taken::Nothing => first.leaves,
                    Taken::Unknown => None,
                };
                if waited_until.is_some_and(|until| served < until) {
                    return Err(format!(
                        "of {key} {second:?} was served, although there was {first:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that a client that waits for new entries gets the first one that arrives, and that a
    /// client that requests all finds the first existing one, and finds some if an entry was added
    /// before its request.
    fn check_readings(&self) -> Result<(), String> {
        for reading in &self.readings {
            let all = self
                .arrivals
                .iter()
                .filter(|entry| entry.key == reading.key);
            let first = all
                .clone()
                .find(|entry| reading.first.as_ref() == Some(&entry.element));
            let is_added = first.is_some_and(|first| !first.is_refused);
            if reading.first.is_some() && !is_added {
                return Err(format!("nobody has added what {reading:?} found"));
            }
            let is_old = |ended| !reading.is_of_all && ended < reading.begun;
            if first.is_some_and(|first| first.ended.is_some_and(is_old)) {
                return Err(format!("{reading:?} found {first:?}, which is old"));
            }
            let found_by = first.map_or(reading.begun, |first| first.begun);
            let is_missed = |entry: &&Arrival| {
                let is_due = match reading.is_of_all {
                    true => self.first_flush.is_none(),
                    // A flush may take the entry while the reader follows its key to another group.
                    false
                        if reading.has_moved
                            && self.first_flush.is_some_and(|at| at < found_by) =>
                    {
                        false
                    }
                    false => reading.waits_since.is_some_and(|since| entry.begun > since),
                };
                is_due && entry.ended.is_some_and(|ended| ended < found_by)
            };
            if let Some(missed) = all.clone().find(is_missed)
                && !missed.is_refused
            {
                return Err(format!("{reading:?} has missed {missed:?}"));
            }
        }
        Ok(())
    }

    /// Checks that no more elements are missing than takes with an unknown outcome may have got.
    fn check_loss(&self) -> Result<(), String> {
        for key in self.remaining.keys() {
            let is_kept = |element: &[u8]| {
                let mut remaining = self.remaining.values().flatten();
                let is_taken =
                    |(take, _, of): (&Take, &str, &[u8])| of == element && take.moves_to.is_none();
                remaining.any(|other| other == element) || self.known_takes().any(is_taken)
            };
            let pushed = self.arrivals.iter().filter(|arrival| arrival.key == *key);
            let pushed = pushed.filter(|arrival| arrival.ended.is_some());
            let missing = pushed.filter(|arrival| !is_kept(&arrival.element));
            let missing: Vec<_> = missing.collect();
            let open = self.takes.iter().filter(|take| {
                let is_open = take.taken == Taken::Unknown && take.moves_to.is_none();
                is_open && take.keys.iter().any(|wanted| can_move_between(wanted, key))
            });
            // They are in the order of their pushes, and later ones have fewer excuses.
            for (at, first) in missing.iter().enumerate() {
                let may_have_got = |take: &&Take| take.orphaned.is_none_or(|it| first.begun < it);
                let open = open.clone().filter(may_have_got).count();
                if missing.len() - at > open {
                    let lost = missing[at..]
                        .iter()
                        .map(|it| it.element.escape_ascii().to_string());
                    let lost: Vec<_> = lost.collect();
                    return Err(format!(
                        "{lost:?} of {key} are lost, and only {open} takes may have got any"
                    ));
                }
            }
        }
        Ok(())
    }
}
