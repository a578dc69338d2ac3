//! The requests of this node that wait for keys of several groups, in one line for each key.
//!
//! Each line has a lookout (`connection::blocking::lookout`), which *calls* as many requests as its
//! key can serve, the oldest first. A request that was called tries to take something, and then leaves
//! its lines or is free again. Either wakes the lookout, so that what is left goes to the next one.
//!
//! A new request tries at once only if the key has more than the earlier ones will take
//! ([`WaitLines::claim`]). Otherwise all that arrive while an element is being taken would try for it,
//! and their transactions would hold up the next element until even more have arrived.
//!
//! Invariant: a line exists exactly as long as its lookout runs.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bailiwick_group::group::wakeups::{WakeReason, Wakeups};
use bailiwick_state_machine::commands::ALL_REQUESTS;
use bailiwick_state_machine::waiters::WaiterId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// If no call of a line ends for this long, those under way no longer keep elements from the next
/// requests. They may need a group that is lost, or be stuck in sending to their clients.
pub const LONGEST_CALL: Duration = Duration::from_secs(1);
/// Maximum number of calls of a line that are under way. Other nodes call for the same elements.
const MAX_CALLS: usize = 16;

/// A database, and the `_SUPPLIED` that tells how many requests of a line can be served.
pub type LineName = Arc<(usize, [Box<[u8]>; 4])>;

/// All lines of a node.
#[derive(Default)]
pub struct WaitLines(Mutex<LineTable>);

#[derive(Default)]
struct LineTable {
    lines: HashMap<LineName, WaitLine>,
    /// By their numbers, which are in the order of arrival.
    requests: BTreeMap<u64, LinedRequest>,
    /// The numbers of new requests that are trying for a key; never 0.
    claims: HashMap<LineName, usize>,
    last_number: u64,
}

struct WaitLine {
    /// Number of places that requests have in it.
    places: usize,
    /// When a request has last left it.
    left_at: Instant,
    free: BTreeSet<u64>,
    called: BTreeMap<u64, Instant>,
    /// Number of calls that have ended, and when the last one has.
    ended_calls: usize,
    ended_at: Instant,
    changed: Arc<Notify>,
}

struct LinedRequest {
    id: WaiterId,
    /// One for each of its sources.
    lines: Arc<[LineName]>,
    called_for: Option<usize>,
}

/// The places of one request, which are given up when this is dropped.
pub struct LinePlaces {
    all: Arc<WaitLines>,
    number: u64,
}

/// Counts a new request as one that takes an element, until this is dropped.
pub struct ElementClaim {
    all: Arc<WaitLines>,
    name: LineName,
}

impl WaitLines {
    /// Whether a key that can serve `supply` requests has something for a new one.
    pub fn has_spare(&self, name: &LineName, supply: usize) -> bool {
        supply > self.0.lock().demand(name)
    }

    /// Lets a new request try for a key, if that [has something](Self::has_spare) for it.
    pub fn claim(self: &Arc<Self>, name: LineName, supply: usize) -> Option<ElementClaim> {
        let mut table = self.0.lock();
        (supply > table.demand(&name)).then(|| {
            *table.claims.entry(name.clone()).or_default() += 1;
            let all = self.clone();
            ElementClaim { all, name }
        })
    }

    /// Puts a request at the end of these lines. Also returns the new lines, which need a lookout,
    /// each with the notification of its changes.
    pub fn line_up(
        self: &Arc<Self>,
        id: WaiterId,
        lines: Arc<[LineName]>,
    ) -> (LinePlaces, Vec<(LineName, Arc<Notify>)>) {
        let (mut table, mut new) = (self.0.lock(), Vec::new());
        table.last_number += 1;
        let number = table.last_number;
        for name in lines.iter() {
            let line = table.lines.entry(name.clone()).or_insert_with(|| {
                let changed = Arc::<Notify>::default();
                new.push((name.clone(), changed.clone()));
                WaitLine {
                    places: 0,
                    left_at: Instant::now(),
                    free: BTreeSet::new(),
                    called: BTreeMap::new(),
                    ended_calls: 0,
                    ended_at: Instant::now(),
                    changed,
                }
            });
            line.places += 1;
        }
        let request = LinedRequest {
            id,
            lines,
            called_for: None,
        };
        table.requests.insert(number, request);
        table.set_free(number, true);
        let all = self.clone();
        (LinePlaces { all, number }, new)
    }

    /// Calls free requests of a line, until `supply` of them are under way.
    pub fn call(&self, name: &LineName, supply: usize, wakeups: &Wakeups) {
        let mut table = self.0.lock();
        let line = &table.lines[name];
        if supply == 0 || line.free.is_empty() {
            return;
        }
        let now = Instant::now();
        let is_fresh = |at: &&Instant| now < line.ended_at.max(**at) + LONGEST_CALL;
        let count = match supply {
            ALL_REQUESTS => supply,
            _ => (supply.min(MAX_CALLS))
                .saturating_sub(line.called.values().filter(is_fresh).count()),
        };
        let numbers: Vec<u64> = line.free.iter().copied().take(count).collect();
        for number in numbers {
            table.set_free(number, false);
            table.line(name).called.insert(number, now);
            let request = table.request(number);
            request.called_for = request.lines.iter().position(|it| it == name);
            wakeups.wake(request.id, WakeReason::Again);
        }
    }

    /// The number of calls of a line that have ended. Each may have used up an element.
    pub fn ended_calls(&self, name: &LineName) -> usize {
        self.0.lock().line(name).ended_calls
    }

    /// Removes a line that has been empty for this long. If so, its lookout has to end.
    pub fn retire(&self, name: &LineName, after: Duration) -> bool {
        let mut table = self.0.lock();
        let line = table.line(name);
        let is_over = line.places == 0 && line.left_at.elapsed() >= after;
        is_over && table.lines.remove(name).is_some()
    }
}

impl LineTable {
    /// The number of requests that wait or try for a key.
    fn demand(&self, name: &LineName) -> usize {
        let waiting = self.lines.get(name).map_or(0, |line| line.places);
        waiting + self.claims.get(name).unwrap_or(&0)
    }

    fn line(&mut self, name: &LineName) -> &mut WaitLine {
        self.lines.get_mut(name).expect("the line is in use")
    }

    fn request(&mut self, number: u64) -> &mut LinedRequest {
        self.requests.get_mut(&number).expect("it has lined up")
    }

    /// Ends the call of a request, if there is one, and says whether it may get another.
    fn set_free(&mut self, number: u64, is_free: bool) {
        let request = self.request(number);
        request.called_for = None;
        for name in request.lines.clone().iter() {
            let line = self.line(name);
            let was_called = line.called.remove(&number).is_some();
            if was_called {
                (line.ended_calls, line.ended_at) = (line.ended_calls + 1, Instant::now());
            }
            match is_free {
                true => line.free.insert(number),
                false => line.free.remove(&number),
            };
            if is_free || was_called {
                line.changed.notify_one();
            }
        }
    }
}

impl LinePlaces {
    /// The number of the source for which the request is called.
    pub fn called_for(&self) -> Option<usize> {
        self.all.0.lock().request(self.number).called_for
    }

    /// Ends the request's call, and says whether it may get another. It keeps its places.
    pub fn set_free(&self, is_free: bool) {
        self.all.0.lock().set_free(self.number, is_free);
    }
}

impl Drop for ElementClaim {
    fn drop(&mut self) {
        let claims = &mut self.all.0.lock().claims;
        if let Some(count @ 2..) = claims.remove(&self.name) {
            claims.insert(self.name.clone(), count - 1);
        }
    }
}

impl Drop for LinePlaces {
    fn drop(&mut self) {
        let mut table = self.all.0.lock();
        table.set_free(self.number, false);
        let request = table.requests.remove(&self.number);
        for name in request.iter().flat_map(|it| it.lines.iter()) {
            let line = table.line(name);
            (line.places, line.left_at) = (line.places - 1, Instant::now());
            if line.places == 0 {
                line.changed.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(key: &str) -> LineName {
        Arc::new((
            0,
            ["_SUPPLIED", key, "list", ""].map(|it| it.as_bytes().into()),
        ))
    }

    #[tokio::test(start_paused = true)]
    async fn as_many_are_called_as_there_are_elements_and_the_oldest_first() {
        let (lines, wakeups) = (Arc::<WaitLines>::default(), Wakeups::default());
        let (a, b) = (name("a"), name("b"));
        let line_up = |number| {
            let id = WaiterId {
                node: 1,
                incarnation: 1,
                number,
            };
            let (places, new) = lines.line_up(id, [a.clone(), b.clone()].into());
            assert_eq!(new.len(), if number == 0 { 2 } else { 0 });
            places
        };
        let all = [0, 1, 2, 3].map(line_up);
        let calls = || all.each_ref().map(LinePlaces::called_for);
        lines.call(&b, 1, &wakeups);
        lines.call(&b, 1, &wakeups);
        lines.call(&a, 1, &wakeups);
        assert_eq!(calls(), [Some(1), Some(0), None, None]);

        // One that has found nothing keeps its place, and one that is stuck holds nothing up.
        all[0].set_free(true);
        tokio::time::advance(LONGEST_CALL).await;
        lines.call(&a, 2, &wakeups);
        assert_eq!(calls(), [Some(0), Some(0), Some(0), None]);

        // New requests get only what is left.
        assert!(lines.claim(a.clone(), 4).is_none());
        let claim = lines.claim(a.clone(), 5).unwrap();
        assert!(!lines.has_spare(&a, 5) && lines.has_spare(&a, 6));
        drop(claim);
        assert!(lines.0.lock().claims.is_empty());

        assert!(!lines.retire(&a, Duration::ZERO));
        drop(all);
        assert!(!lines.retire(&a, LONGEST_CALL));
        assert!(lines.retire(&a, Duration::ZERO) && lines.retire(&b, Duration::ZERO));
        assert!(lines.0.lock().requests.is_empty());
    }
}
