//! [`ScriptHints`]: what a node remembers from one transaction to the next.
//!
//! *Invariant: hints only save attempts.* So hashes can stand for names, and a full table is emptied.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bailiwick_authority::transactions::{Key, TransactionId};
use bailiwick_frame::Args;
use bailiwick_keyspace::hash_slot::tag_of;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{Command, Keys};
use parking_lot::{Mutex, RwLock};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Maximum number of habits, of large keys, and of awaited ones.
const MAX_ENTRIES: usize = 50_000;
const MAX_VERDICTS: usize = 64;
const MAX_VERDICT_BYTES: usize = 64 << 10;
/// Number of attempts that check for rivals after the last one was met.
const WARY_ATTEMPTS: u32 = 64;

/// How a script behaved when it was last rehearsed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ScriptHabit {
    /// Positive if it used undeclared keys, and several groups. Runs in one group count it down.
    pub(crate) scatters_left: u8,
    /// True if it listed the keys of all groups.
    pub(crate) lists: bool,
    /// True if it called `TIME`.
    pub(crate) reads_time: bool,
    pub(crate) was_mispredicted: bool,
    /// The number of transactions that are still to begin with a hold.
    pub(crate) holds_left: u8,
}

/// The habits of scripts, the keys with large values or waiters, recent conflicts, and the verdicts that are under way.
#[derive(Default)]
pub struct ScriptHints {
    /// Saves the hashes and the lock while there are no habits.
    has_habits: AtomicBool,
    habits: RwLock<HashMap<u64, ScriptHabit>>,
    large: RwLock<HashSet<u64>>,
    awaited: RwLock<HashSet<u64>>,
    verdicts: Mutex<VecDeque<(GroupId, TransactionId, Vec<u8>)>>,
    wary_attempts: AtomicU32,
}

/// The hashes of a script's name or text, with and without its first key.
fn script_hashes(command: &Command, args: Args<'_>) -> Option<[u64; 2]> {
    let name_at = match command.keys {
        _ if !command.runs_script() => return None,
        Keys::None => return None,
        Keys::Inner { at } => usize::from(at) + 1,
        _ => 1,
    };
    let key = command.keys.indexes(args).next().map(|at| args.arg(at));
    // Callers with hash tags tend to stay in one group, whatever the others do.
    let is_tagged = key.and_then(tag_of).is_some();
    let name = xxh3_64_with_seed(args.get(name_at)?, u64::from(is_tagged));
    Some([xxh3_64_with_seed(key.unwrap_or_default(), name), name])
}

impl ScriptHints {
    /// Whether a script is likely to need other groups than those of its declared keys.
    #[must_use]
    pub fn scatters(&self, command: &Command, args: Args<'_>) -> bool {
        let habit = self.habit(command, args);
        habit.scatters_left > 0 || habit.lists
    }

    pub(crate) fn habit(&self, command: &Command, args: Args<'_>) -> ScriptHabit {
        if self.has_habits.load(Ordering::Relaxed)
            && let Some(hashes) = script_hashes(command, args)
        {
            let habits = self.habits.read();
            let known = hashes.iter().find_map(|it| habits.get(it));
            return known.copied().unwrap_or_default();
        }
        ScriptHabit::default()
    }

    pub(crate) fn note_habit(&self, command: &Command, args: Args<'_>, habit: ScriptHabit) {
        let Some(hashes) = script_hashes(command, args) else {
            return;
        };
        let mut habits = self.habits.write();
        if habits.len() >= MAX_ENTRIES {
            habits.clear();
        }
        habits.extend(hashes.map(|it| (it, habit)));
        self.has_habits.store(true, Ordering::Relaxed);
    }

    pub(crate) fn note_rival(&self) {
        self.wary_attempts.store(WARY_ATTEMPTS, Ordering::Relaxed);
    }

    /// Counts an attempt, and returns whether it should check for rivals.
    pub(crate) fn expects_rival(&self) -> bool {
        let count_down = |left: u32| left.checked_sub(1);
        (self.wary_attempts)
            .try_update(Ordering::Relaxed, Ordering::Relaxed, count_down)
            .is_ok()
    }

    pub(crate) fn is_large(&self, key: &[u8]) -> bool {
        self.large.read().contains(&xxh3_64(key))
    }

    pub(crate) fn note_large(&self, key: &[u8]) {
        let mut large = self.large.write();
        if large.len() >= MAX_ENTRIES {
            large.clear();
        }
        large.insert(xxh3_64(key));
    }

    pub(crate) fn note_small(&self, key: &[u8]) {
        self.large.write().remove(&xxh3_64(key));
    }

    /// Returns a test of whether waiters have used a key; `None` if that is true of no key.
    pub(crate) fn awaited(&self) -> Option<impl Fn(&[u8]) -> bool> {
        let awaited = self.awaited.read();
        (!awaited.is_empty()).then_some(move |key: &[u8]| awaited.contains(&xxh3_64(key)))
    }

    /// Returns whether one of the keys is new.
    pub(crate) fn note_awaited(&self, keys: &BTreeSet<Key>) -> bool {
        let mut awaited = self.awaited.write();
        if awaited.len() >= MAX_ENTRIES {
            awaited.clear();
        }
        let known = awaited.len();
        awaited.extend(keys.iter().map(|key| xxh3_64(key)));
        awaited.len() > known
    }

    /// The commits that participants may not have applied yet.
    pub(crate) fn verdicts(&self) -> Vec<(GroupId, TransactionId, Vec<u8>)> {
        self.verdicts.lock().iter().cloned().collect()
    }

    pub(crate) fn note_verdict(&self, group: GroupId, id: TransactionId, verdict: &[u8]) {
        if verdict.len() <= MAX_VERDICT_BYTES {
            let mut verdicts = self.verdicts.lock();
            verdicts.truncate(MAX_VERDICTS - 1);
            verdicts.push_front((group, id, verdict.to_vec()));
        }
    }

    pub(crate) fn forget_verdicts(&self, id: TransactionId) {
        self.verdicts.lock().retain(|it| it.1 != id);
    }
}
