//! Runs random Lua scripts on a state machine in this process, to find one that ends it.
//!
//! A seed stands for a series of scripts (`generate.rs`), which run on a new state and a new thread.
//! So a seed repeats all that happened, including what the thread's Lua state has kept. A finding is
//! a panic, a signal, an exit, or a script that never returns; the caller is shown each script before
//! it runs. In debug builds, Lua also checks each use of its C interface.

mod generate;
mod vocabulary;

use bailiwick_frame::{Protocol, ReplyRef, RequestBuf};
use bailiwick_replication::{GroupId, Level, LogIndex};
use bailiwick_runtime::threads::SCRIPT_STACK_BYTES;
use bailiwick_state_machine::commands::{CommandError, MemoryBudget, ScriptInput, StepBudget};
use bailiwick_state_machine::state::{EntryHead, State, execute_single};
use fastrand::Rng;

use generate::Grammar;

/// Number of scripts that a seed stands for.
const SCRIPTS_PER_SEED: usize = 40;
/// Steps after which a script is ended. They are enough to overflow Lua's stack.
const BUDGET_STEPS: u64 = 400_000;

/// Takes most of the 32 MiB that a script's first attempt may use, in pieces of 32 KiB.
const FILL: &str =
    "local held, piece = {}, ('x'):rep(32) for i = 1, 10 do piece = piece .. piece end
for i = 1, 1008 do held[i] = piece .. i end
local small = piece:sub(1, 1000) for i = 1, SMALL do held[#held + 1] = small .. i end\n";

/// Starts the collector with garbage, and then keeps it busy with a small heap.
const COLLECT: &str = "do local piece = ('x'):rep(1024) for i = 1, 10 do piece = piece .. piece end
for i = 1, 130 do local garbage = piece .. i end
for i = 1, 300000 do local garbage = {} end end\n";

/// Counts of how scripts ended, which show that the generator reaches more than errors.
#[derive(Clone, Copy, Debug, Default)]
pub struct FuzzTally {
    /// Scripts that returned a value.
    pub returned: u64,
    /// Scripts that did not compile or raised an error.
    pub failed: u64,
    /// Scripts that ran out of steps or memory.
    pub ended: u64,
}

/// Runs the scripts of a seed, and gives each to `show` first, with its level.
///
/// # Panics
/// The state machine panics, breaks an invariant, or writes something that is not one reply.
pub fn run(seed: u64, tally: &mut FuzzTally, show: &mut (dyn FnMut(Level, &[u8]) + Send)) {
    let series = || {
        let mut rng = Rng::with_seed(seed);
        let level = [Level::V5, Level::V6, Level::V7, Level::V8][rng.usize(..4)];
        let mut subject = FuzzSubject::new(level, tally, show);
        for _ in 0..SCRIPTS_PER_SEED {
            subject.try_script(&mut rng);
        }
        subject.state.check_invariants();
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(SCRIPT_STACK_BYTES);
        let thread = thread.spawn_scoped(scope, series).expect("a thread");
        assert!(thread.join().is_ok(), "seed {seed} has failed");
    });
}

/// The state machine under test.
struct FuzzSubject<'a> {
    state: State,
    level: Level,
    tally: &'a mut FuzzTally,
    show: &'a mut (dyn FnMut(Level, &[u8]) + Send),
}

impl<'a> FuzzSubject<'a> {
    fn new(
        level: Level,
        tally: &'a mut FuzzTally,
        show: &'a mut (dyn FnMut(Level, &[u8]) + Send),
    ) -> Self {
        Self {
            state: State::empty(),
            level,
            tally,
            show,
        }
    }

    /// Runs a script in one of the ways that reach other code: mutated, as a function, at the end of
    /// its memory, or beside the collector.
    fn try_script(&mut self, rng: &mut Rng) {
        let body = Grammar::new(rng, self.level).script();
        let joined = |head: &str, tail: &str| [head.as_bytes(), &body, tail.as_bytes()].concat();
        match rng.u32(..400) {
            0..60 => _ = self.eval(&generate::mutated(rng, &body), BUDGET_STEPS),
            60..70 => {
                let head = "#!lua name=l\nredis.register_function('f', function(KEYS, ARGV, ...)\n";
                let library = joined(head, "\nend)");
                (self.show)(self.level, &library);
                self.apply(&[b"FUNCTION", b"LOAD", b"REPLACE", &library], u64::MAX);
                self.apply(&[b"FCALL", b"f", b"1", b"k", b"7"], BUDGET_STEPS);
            }
            70..82 => {
                let fill = FILL.replace("SMALL", &rng.u32(..420).to_string());
                self.eval(&joined(&fill, ""), BUDGET_STEPS);
            }
            // The collector runs only without a budget, so the script must be known to end.
            82 if self.eval(&body, BUDGET_STEPS) => {
                let head = format!("{COLLECT}for round = 1, 20 do pcall(function(...)\n");
                self.eval(&joined(&head, "\nend) end"), u64::MAX);
            }
            _ => _ = self.eval(&body, BUDGET_STEPS),
        }
    }

    fn eval(&mut self, script: &[u8], budget: u64) -> bool {
        (self.show)(self.level, script);
        self.apply(&[b"EVAL", script, b"1", b"k", b"7", b"\xff"], budget)
    }

    /// Applies an entry with one command; false if that exceeded the budget.
    fn apply(&mut self, words: &[&[u8]], budget: u64) -> bool {
        let index = LogIndex(self.state.applied.0 + 1);
        let head = EntryHead {
            level: self.level,
            time_ms: 1_700_000_000_000 + index.0 as i64,
            seed: index.0,
        };
        let request = RequestBuf::of(words.iter().copied());
        let protocol = [Protocol::Resp2, Protocol::Resp3][index.0 as usize % 2];
        let step_budget = StepBudget::new(budget);
        let script = match budget {
            u64::MAX => ScriptInput::NONE,
            _ => ScriptInput::NONE.within(&step_budget),
        };
        let (outcome, out) = execute_single(&mut self.state, head, script, protocol, |entry| {
            if index.0 == 1 {
                entry.genesis(16, 1, GroupId(0));
            }
            if self.level >= Level::V7 && index.0.is_multiple_of(2) {
                entry.budget(MemoryBudget {
                    growth_bytes: 1 << 20,
                    script_bytes: 128 << 20,
                    is_tiered: false,
                });
            }
            entry.command(0, request.get(0));
        });
        assert!(is_one_reply(&out), "not one reply: {}", out.escape_ascii());
        match &outcome {
            Ok(()) => self.tally.returned += 1,
            Err(CommandError::StepBudget) => self.tally.ended += 1,
            Err(_) => self.tally.failed += 1,
        }
        outcome != Err(CommandError::StepBudget)
    }
}

fn is_one_reply(mut bytes: &[u8]) -> bool {
    let mut missing = 1;
    while missing > 0 {
        let Some((reply, rest)) = ReplyRef::split(bytes) else {
            return false;
        };
        missing += match reply {
            ReplyRef::Array(len) | ReplyRef::Set(len) => len,
            ReplyRef::Map(len) => 2 * len,
            _ => 0,
        };
        (missing, bytes) = (missing - 1, rest);
    }
    bytes.is_empty()
}
