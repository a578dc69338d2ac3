//! Lua scripts and functions: the EVAL family, SCRIPT, FUNCTION, FCALL.
//!
//! A script is logged like any other command: each replica runs it at its position in the log, with
//! the entry's time and seed. Scripts must therefore be deterministic. Anything that could differ
//! is hidden, made deterministic, or refused (`bailiwick-lua` for the interpreter,
//! `call.rs` for commands). Read-only scripts (EVAL_RO,
//! EVALSHA_RO, FCALL_RO) run as reads, and so do others as long as they only read (`trial.rs`).
//!
//! * `store`: which scripts and libraries a group knows; replicated. `generations`: flushes that
//!   a group hears of late.
//! * `eval`, `functions`: the commands. `flags`: shebang lines. `payload`: what FUNCTION DUMP
//!   writes.
//! * `limited`: scripts of restricted users. `answers`: what only the client's node
//!   knows; `mentions`: which scripts may ask for it.
//! * `run`: a run with its undo. `context`: the script that runs. `input`: what its caller gives
//!   it. `observer`: observers. `texts`: what a thread keeps of scripts.
//! * `call`, `node_calls`, `listing`: the commands that a script calls.
//!
//! **Keys.** The declared keys decide where a script runs. It may use others, but a key that the
//! group does not serve aborts and undoes it. The request is then retried in that key's group,
//! unless the script has also used a key of this group: then no group can run it, and it is
//! refused.
//!
//! **Limits.** A script that reaches `MAX_STEPS` is aborted at the same step on all replicas. Until
//! then it blocks the group. A logged script cannot be killed earlier, since replicas would have to
//! agree on the step. SCRIPT KILL and FUNCTION KILL apply to reads outside the log. Lua's built-in
//! functions are charged by the size of their work, and so are its operators on long
//! strings.
//!
//! **Libraries** are reloaded or restored for each function call, so their local variables last for
//! one call. Otherwise replicas that started at different times would differ.

pub(crate) mod answers;
mod call;
mod context;
pub(crate) mod eval;
mod flags;
pub(crate) mod functions;
pub(crate) mod generations;
mod input;
pub(crate) mod limited;
mod listing;
mod mentions;
mod node_calls;
mod observer;
mod overdraft;
mod payload;
mod released;
mod run;
pub(crate) mod sharing;
mod store;
#[cfg(test)]
mod tests;
mod texts;
mod trial;

pub use answers::{Answers, GivenAnswers, Listening, Question, is_question};
pub(crate) use bailiwick_lua::LOOK_STEPS;
pub use bailiwick_lua::release_lua_states;
pub(crate) use call::{CALL_REPLY_TOO_LONG, bound_reply, claim_words};
pub use eval::check_script_flush;
pub use functions::{RunningFunction, dump_libraries, write_stats};
pub use generations::FoundScripts;
pub(crate) use input::TOO_LONG_FOR_BATCH;
pub use input::{QUICK_STEPS, ScriptInput, StepBudget};
pub use observer::{ScriptObserver, ScriptView, testing_script_view};
pub(crate) use run::too_many_steps;
pub use store::Scripts;
pub use texts::text_may_ask;
pub use trial::{is_worth_trying, trial_of};
