//! [`Resolver`]: fetches the records that a partial directory lacks, and remembers which were used.
//!
//! All nodes know which lengths prefixes have. The longest prefix of a key is found by looking up
//! the key's beginnings of these lengths, all at once. A beginning that has no record is remembered
//! too, so its record is kept if one is broadcast later.
//!
//! If all holders of a record are lost, the question is broadcast to the remaining nodes: the members
//! of a healthy group have the records of its prefixes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bailiwick_directory::directory::record::{PREFIX_BYTES_MAX, Topic};
use bailiwick_directory::directory::{Directory, Store};
use tokio::sync::oneshot;

use super::note::Note;
use super::transport::Transport;
use super::{WantedRecords, position_of};

/// Maximum number of prefixes that are remembered. The older half then makes room.
const CACHED_MAX: usize = 1 << 13;
/// Time for which a look-up is not repeated; the shorter one holds after a contradiction.
const FRESH_MS: u64 = 30_000;
const CORRECTED_MS: u64 = 100;
/// The same while a group is silent, since the ring may be incomplete as well.
const UNANSWERED_MS: u64 = 2000;
/// Maximum number of questions that are broadcast in that time. The others are asked again later.
const SEARCHES_MAX: usize = 256;
/// Time for which nothing is dropped after a listing, so that its command can use the records.
const LISTED_MS: u64 = 15_000;

struct CachedPrefix {
    /// The number of its last look-up, which rises with time.
    lookup: u64,
    asked_ms: u64,
}

#[derive(Default)]
struct PendingFetch {
    /// The prefix of a look-up; `None` for an echo.
    prefix: Option<Vec<u8>>,
    /// A caller is woken when its last handle is gone.
    callers: Vec<Arc<oneshot::Sender<()>>>,
}

pub(super) struct Resolver {
    directory: Arc<Directory>,
    cached: HashMap<Vec<u8>, CachedPrefix>,
    keeps_all_until_ms: u64,
    /// Look-ups and echoes, by their numbers.
    pending: BTreeMap<u64, PendingFetch>,
    /// Number of broadcast questions, and the time at which it is reset.
    searches: usize,
    resets_searches_at_ms: u64,
}

impl Resolver {
    pub(super) fn new(directory: Arc<Directory>) -> Self {
        Self {
            directory,
            cached: HashMap::new(),
            keeps_all_until_ms: 0,
            pending: BTreeMap::new(),
            searches: 0,
            resets_searches_at_ms: 0,
        }
    }

    /// Whether the record of a prefix was wanted lately.
    pub(super) fn keeps(&self, prefix: &[u8], now_ms: u64) -> bool {
        now_ms < self.keeps_all_until_ms || self.cached.contains_key(prefix)
    }

    pub(super) fn fetch(
        &mut self,
        wanted: WantedRecords,
        done: oneshot::Sender<()>,
        net: &mut Transport,
    ) {
        let mut lengths = self.directory.with_store(Store::lengths);
        let numbers = match wanted {
            WantedRecords::Keys(keys) => self.resolve(&keys, &lengths, FRESH_MS, net),
            WantedRecords::Unanswered(keys) => self.resolve(&keys, &lengths, UNANSWERED_MS, net),
            WantedRecords::Correction(prefix) => {
                lengths.push(prefix.len().clamp(1, PREFIX_BYTES_MAX));
                self.resolve(&[prefix], &lengths, CORRECTED_MS, net)
            }
            WantedRecords::Under(head) => BTreeSet::from([self.list(head, net)]),
        };
        let done = Arc::new(done);
        for number in numbers {
            if let Some(pending) = self.pending.get_mut(&number)
                && !done.is_closed()
            {
                pending.callers.retain(|it| !it.is_closed());
                pending.callers.push(done.clone());
            }
        }
    }

    /// Asks all nodes for the prefixes that begin with `head`, and returns the number of the echo.
    pub(super) fn list(&mut self, head: Vec<u8>, net: &mut Transport) -> u64 {
        self.keeps_all_until_ms = net.now_ms + LISTED_MS;
        let number = net.ring.gather(&Note::List(head).encode());
        self.pending.insert(number, PendingFetch::default());
        number
    }

    /// Continues a look-up that has reached none of the holders, which may be another one's.
    pub(super) fn search(&mut self, number: u64, net: &mut Transport) {
        if net.now_ms >= self.resets_searches_at_ms {
            self.resets_searches_at_ms = net.now_ms + UNANSWERED_MS;
            self.searches = 0;
        }
        if let Some(mut pending) = self.pending.remove(&number)
            && let Some(prefix) = pending.prefix.take()
            && let Some(cached) = self.cached.get_mut(&prefix)
            && self.searches < SEARCHES_MAX
            && self.directory.view().owner_of_prefix(&prefix).is_none()
        {
            self.searches += 1;
            cached.lookup = net.ring.gather(&Note::Find(prefix, Vec::new()).encode());
            self.pending.insert(cached.lookup, pending);
        }
    }

    /// Handles the end of a look-up or echo, which may be another one's.
    pub(super) fn finish(&mut self, number: u64) {
        self.pending.remove(&number);
    }

    /// Returns the look-ups, new or earlier ones, that find the prefixes of these keys.
    fn resolve(
        &mut self,
        keys: &[Vec<u8>],
        lengths: &[usize],
        fresh_ms: u64,
        net: &mut Transport,
    ) -> BTreeSet<u64> {
        let mut numbers = BTreeSet::new();
        for prefix in keys
            .iter()
            .flat_map(|key| lengths.iter().filter_map(|it| key.get(..*it)))
        {
            let is_fresh = |it: &CachedPrefix| net.now_ms < it.asked_ms + fresh_ms;
            if !self.cached.get(prefix).is_some_and(is_fresh) {
                self.make_room();
                let (lookup, asked_ms) = (find(&self.directory, prefix, net), net.now_ms);
                self.pending.entry(lookup).or_default().prefix = Some(prefix.to_vec());
                self.cached
                    .insert(prefix.to_vec(), CachedPrefix { lookup, asked_ms });
            }
            numbers.insert(self.cached[prefix].lookup);
        }
        numbers
    }

    fn make_room(&mut self) {
        if self.cached.len() >= CACHED_MAX {
            let mut numbers: Vec<u64> = self.cached.values().map(|it| it.lookup).collect();
            numbers.sort_unstable();
            self.cached
                .retain(|_, it| it.lookup >= numbers[CACHED_MAX / 2]);
        }
    }
}

/// Starts the look-up of a prefix, and returns its number.
pub(super) fn find(directory: &Directory, prefix: &[u8], net: &mut Transport) -> u64 {
    let known = directory.with_store(|store| store.chains(vec![Topic::Prefix(prefix.to_vec())]));
    net.ring.look_up(
        position_of(prefix),
        Note::Find(prefix.to_vec(), known).encode(),
    )
}
