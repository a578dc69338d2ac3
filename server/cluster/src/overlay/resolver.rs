//! [`Resolver`]: fetches the records that a partial directory lacks, and remembers which were used.
//!
//! All nodes know which lengths prefixes have. The longest prefix of a key is found by looking up
//! the key's beginnings of these lengths, all at once. A beginning that has no record is remembered
//! too, so its record is kept if one is broadcast later.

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
/// Time for which nothing is dropped after a listing, so that its command can use the records.
const LISTED_MS: u64 = 15_000;

struct CachedPrefix {
    /// The number of its last look-up, which rises with time.
    lookup: u64,
    asked_ms: u64,
}

pub(super) struct Resolver {
    directory: Arc<Directory>,
    cached: HashMap<Vec<u8>, CachedPrefix>,
    keeps_all_until_ms: u64,
    /// Pending look-ups and echoes with their callers. A caller is woken when its last handle is
    /// gone.
    pending: BTreeMap<u64, Vec<Arc<oneshot::Sender<()>>>>,
}

impl Resolver {
    pub(super) fn new(directory: Arc<Directory>) -> Self {
        Self {
            directory,
            cached: HashMap::new(),
            keeps_all_until_ms: 0,
            pending: BTreeMap::new(),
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
            WantedRecords::Correction(prefix) => {
                lengths.push(prefix.len().clamp(1, PREFIX_BYTES_MAX));
                self.resolve(&[prefix], &lengths, CORRECTED_MS, net)
            }
            WantedRecords::Under(head) => {
                self.keeps_all_until_ms = net.now_ms + LISTED_MS;
                let number = net.ring.gather(&Note::List(head).encode());
                self.pending.insert(number, Vec::new());
                BTreeSet::from([number])
            }
        };
        let done = Arc::new(done);
        for number in numbers {
            if let Some(callers) = self.pending.get_mut(&number)
                && !done.is_closed()
            {
                callers.push(done.clone());
            }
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
                self.pending.insert(lookup, Vec::new());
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
