//! [`Surveys`]: counts of the requests of this node's clients, by child or prefix, for as long as
//! another node keeps asking for them. Without a survey, a batch of requests costs one load.
//!
//! A survey that meets too many names keeps only a share of them, chosen by hash. All nodes choose
//! alike, so the counts of a name are either complete or known not to be.
//!
//! ```text
//! report = level | (name | count)*, or nothing if the survey has only begun
//! ```

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bailiwick_keyspace::codec::{put_bytes, put_varint};
use parking_lot::Mutex;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Maximum number of names in a survey between two reports.
const NAMES_MAX: usize = 1 << 16;
/// Maximum number of surveys at a time.
const SURVEYS_MAX: usize = 256;

/// Asks for the counts of a survey since the last such order, and says how it goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SurveyOrder {
    pub id: u64,
    /// The hash of the only prefix with `EACH` whose children count; 0 for all children and prefixes.
    pub parent: u64,
    /// Decides which names are kept if there are too many.
    pub salt: u64,
    /// The survey ends after this time without another order.
    pub keep_ms: u64,
}

impl SurveyOrder {
    /// As `parent`: counts transactions across groups instead, by the pairs of their prefixes.
    pub const CROSSINGS: u64 = 1;
}

/// The surveys of a node.
#[derive(Default)]
pub struct Surveys {
    is_on: AtomicBool,
    running: Mutex<Vec<RunningSurvey>>,
}

struct RunningSurvey {
    order: SurveyOrder,
    until_ms: u64,
    /// Names below this level are not counted.
    level: u32,
    counts: HashMap<Box<[u8]>, u64>,
}

/// The level of a name: half of all names have at least 1, a quarter at least 2.
#[must_use]
pub fn survey_level(name: &[u8], salt: u64) -> u32 {
    xxh3_64_with_seed(name, salt).leading_zeros()
}

impl Surveys {
    /// Whether requests are to be counted.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Counts requests, each given by a child with its parent, or by a prefix.
    pub fn count(&self, names: &[(&[u8], Option<&[u8]>)], now_ms: u64) {
        let mut running = self.running.lock();
        running.retain(|it| it.until_ms > now_ms);
        self.is_on.store(!running.is_empty(), Relaxed);
        for (name, parent) in names {
            let parent = parent.map_or(0, xxh3_64);
            let meant = running
                .iter_mut()
                .filter(|it| [0, parent].contains(&it.order.parent));
            meant.for_each(|it| it.count(name));
        }
    }

    /// Counts a transaction across groups, given by its encoded pairs.
    pub fn count_crossings(&self, pairs: &[Vec<u8>]) {
        let mut running = self.running.lock();
        for survey in running
            .iter_mut()
            .filter(|it| it.order.parent == SurveyOrder::CROSSINGS)
        {
            pairs.iter().for_each(|pair| survey.count(pair));
        }
    }

    /// Whether transactions across groups are to be counted.
    pub fn counts_crossings(&self) -> bool {
        let is_meant = |it: &RunningSurvey| it.order.parent == SurveyOrder::CROSSINGS;
        self.is_on() && self.running.lock().iter().any(is_meant)
    }

    /// Carries out an order, and returns the report.
    pub fn report(&self, order: SurveyOrder, now_ms: u64) -> Vec<u8> {
        let mut running = self.running.lock();
        running.retain(|it| it.until_ms > now_ms);
        let ended = running.extract_if(.., |it| it.order.id == order.id).last();
        if order.keep_ms > 0 && running.len() < SURVEYS_MAX {
            running.push(RunningSurvey {
                order,
                until_ms: now_ms.saturating_add(order.keep_ms),
                level: 0,
                counts: HashMap::new(),
            });
        }
        self.is_on.store(!running.is_empty(), Relaxed);
        drop(running);
        let mut report = Vec::new();
        if let Some(ended) = ended {
            put_varint(&mut report, ended.level.into());
            for (name, count) in ended.counts {
                put_bytes(&mut report, &name);
                put_varint(&mut report, count);
            }
        }
        report
    }
}

impl RunningSurvey {
    fn count(&mut self, name: &[u8]) {
        let salt = self.order.salt;
        if let Some(count) = self.counts.get_mut(name) {
            *count += 1;
        } else if survey_level(name, salt) >= self.level {
            self.counts.insert(name.into(), 1);
        }
        if self.counts.len() > NAMES_MAX {
            self.level += 1;
            (self.counts).retain(|name, _| survey_level(name, salt) >= self.level);
        }
    }
}
