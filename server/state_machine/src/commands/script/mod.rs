//! Lua scripts and functions: the EVAL family, SCRIPT, FUNCTION, FCALL.
//!
//! A script is logged like any other command: each replica runs it at its position in the log, with
//! the entry's time and seed. Scripts must therefore be deterministic. Anything that could differ
//! is hidden, made deterministic, or refused (`engine.rs` for Lua's state, `raw.rs` for Lua's
//! functions, `call.rs` for commands, `random.rs` for random numbers). Read-only scripts (EVAL_RO,
//! EVALSHA_RO, FCALL_RO) run as reads, and so do others as long as they only read (`trial.rs`).
//!
//! * `store`: which scripts and libraries a group knows; replicated.
//! * `eval`, `functions`: the commands. `flags`: shebang lines. `payload`: what FUNCTION DUMP
//!   writes.
//! * `limited`: scripts of restricted users. `answers`: what only the client's node
//!   knows; `mentions`: which scripts may ask for it.
//! * `run`: a run with its undo. `current`: the script that runs. `input`: what its caller
//!   gives it. `observer`: observers.
//!   `engine`: Lua. `prelude.lua`: the globals. `raw`, `stock`, `hidden`: functions that stand in
//!   for Lua's own. `counted`: those whose work is counted, of which `matching` has the functions
//!   with patterns; `patterns`, `repeats`, `classes` match, `sorting` sorts.
//! * `hook`: counts instructions, and ends a script. `memory`: the limit on Lua's memory. `bounds`:
//!   limits on what is not Lua's.
//! * `compiled`, `texts`: what a thread keeps of scripts. `finish`: how a run ends.
//!   `snapshot`, `assignments`: loaded libraries. `pool`: free blocks. `layout`: Lua's structures.
//! * `call`, `node_calls`, `api`, `convert`, `listing`, `library`: what `redis` offers.
//! * `json`, `pack`, `bits`, `structs`: the libraries `cjson`, `cmsgpack`, `bit` and `struct`.
//!   `stack`: how they read and build tables.
//!
//! **Keys.** The declared keys decide where a script runs. It may use others, but a key that the
//! group does not serve aborts and undoes it. The request is then retried in that key's group,
//! unless the script has also used a key of this group: then no group can run it, and it is
//! refused.
//!
//! **Limits.** A script that reaches `MAX_STEPS` is aborted at the same step on all replicas. Until
//! then it blocks the group. A logged script cannot be killed earlier, since replicas would have to
//! agree on the step. SCRIPT KILL and FUNCTION KILL apply to reads outside the log. Lua's built-in
//! functions are charged by the size of their work (`counted`), and so are its operators on long
//! strings (`operators`).
//!
//! **Libraries** are reloaded or restored for each function call, so their local variables last for
//! one call. Otherwise replicas that started at different times would differ.

pub(super) mod answers;
mod api;
mod assignments;
mod bits;
mod bounds;
mod call;
mod classes;
mod compiled;
mod convert;
mod counted;
mod current;
mod engine;
pub(super) mod eval;
mod finish;
mod flags;
pub(super) mod functions;
mod hidden;
mod hook;
mod input;
mod json;
mod layout;
mod library;
pub(super) mod limited;
mod listing;
mod matching;
mod memory;
mod mentions;
mod node_calls;
mod observer;
mod operators;
mod overdraft;
mod pack;
mod patterns;
mod payload;
mod pool;
mod random;
mod raw;
mod released;
mod repeats;
mod run;
pub(super) mod sharing;
mod snapshot;
mod sorting;
mod stack;
mod stock;
mod store;
mod structs;
#[cfg(test)]
mod tests;
mod texts;
mod trial;
mod value;

pub use answers::{Answers, GivenAnswers, Listening, Question, is_question};
pub use functions::{RunningFunction, dump_libraries, write_stats};
pub use input::{QUICK_STEPS, ScriptInput, StepBudget};
pub(crate) use observer::LOOK_STEPS;
pub use observer::{ScriptObserver, ScriptView, testing_script_view};
pub use run::release_lua_states;
pub use store::Scripts;
pub use texts::text_may_ask;
pub use trial::{is_worth_trying, trial_of};

/// Stack size of a thread that runs scripts, which is every thread that applies entries or serves
/// reads. 200 calls from C into Lua, of which each may hold a buffer of 8 KiB (as `gsub` does),
/// take more than the 2 MiB that threads have by default.
pub const STACK_BYTES: usize = 16 << 20;
