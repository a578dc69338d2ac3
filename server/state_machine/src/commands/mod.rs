//! The commands and their effects on the keyspace.
//!
//! Commands are pure: they use a [`ReadContext`] or a [`WriteContext`], their arguments, and an
//! encoder for the reply. Time and randomness come from the context. One table ([`lookup`])
//! describes all commands, and is used for lookup, arity errors, `COMMAND`, and to decide where a
//! request runs. Commands on the connection or the node are in the table too, but as a
//! [`NodeCommand`] that the `node` module runs.
//!
//! `table` defines the rows, `redis` and `internal` have the commands. The other modules are what
//! handlers share, and what follows from a row: pages, effects, events and sizes of replies.
//!
//! The modules here use each other in circles: the table refers to every command, and a script runs
//! commands by the table.

mod calls;
mod client_clock;
mod context;
mod counters_mark;
mod damage;
mod decimal;
mod double;
pub mod effects;
mod error;
pub mod events;
pub(crate) mod expired;
mod glob;
mod growth;
mod internal;
mod item_output;
pub mod key_change;
mod not_served;
pub(crate) mod pages;
mod parse;
mod pop;
mod random;
#[cfg(test)]
mod recorded;
mod redis;
pub(crate) mod reply_end;
mod reply_size;
mod scan;
mod shortage;
mod sources;
mod string_ref;
mod table;
#[cfg(test)]
pub(crate) mod testing;
mod would_wait;
mod write_call;
mod write_context;

pub use calls::{
    ANONYMOUS_READER, CallRecording, Calls, DeniedCalls, Runs, ScriptCalls, ScriptReads, ShownCall,
    add_script_reads,
};
pub use context::{Counters, Published, ReadContext};
pub(crate) use counters_mark::CountersMark;
pub(crate) use damage::CallPlace;
pub use damage::{DamageWatch, FailedCall};
pub(crate) use effects::EffectRule;
pub use error::CommandError;
pub(crate) use events::Event;
pub use glob::matches as matches_pattern;
pub use growth::{MemoryBudget, may_claim};
pub use internal::block::{Blocked, Unblocked, run_waiting, timeout_of, wants_only_new};
pub use internal::cross_group::{
    CrossGroupStep, GroupView, JointResult, JointStep, JointSteps, LocalGroups, PartCommand,
    Prediction, Progress, Rehearsal, RehearsalSetup, ShardCalls, WaitingShard, finds_keys,
    is_listing, listed_head, may_add_to_feed, may_narrow, needs_whole_groups, reaches_any,
    reply_extent,
};
pub(crate) use internal::cross_group::{
    carries_batch, finds_keys_to_read, needs_level_8, overwritten_keys, visit_batch_steps,
};
pub(crate) use internal::follow::check_writable;
pub use internal::follow::{follows_master, put_restore};
pub use internal::share::{ListingLocks, Page, ScanRequest, scan_request};
pub(crate) use internal::steps::surrendered_prefixes;
pub use internal::steps::{arriving_prefixes, carrier_of, step_replies};
pub use internal::supplied::{ALL_REQUESTS, Inspection, is_rejection, supplied_here};
pub use internal::thresholds::parse_thresholds;
pub(crate) use internal::{block, feeds, limits};
pub use item_output::{ItemOutput, ItemOutputs};
pub(crate) use not_served::{misplaced_key, not_served_of};
pub(crate) use pages::Pages;
pub use pages::{answer_read, damage_refusal};
pub use parse::{int32, is_option};
pub use redis::client::is_client_command;
pub use redis::dump::restored_entry;
pub use redis::flush::check_flush_options;
pub use redis::hyperloglog::self_test as self_test_sketches;
pub use redis::json::may_create_path;
pub use redis::migrate::MigrateOptions;
pub(crate) use redis::migrate::NO_MIGRATE;
pub(crate) use redis::script::LOOK_STEPS;
pub use redis::script::sharing::{ScriptCall, calls_by_digest, digest_of_dump};
pub use redis::script::{
    Answers, FoundScripts, GivenAnswers, Listening, QUICK_STEPS, Question, RunningFunction,
    ScriptInput, ScriptObserver, ScriptView, Scripts, StepBudget, check_script_flush,
    dump_libraries, is_question, is_worth_trying, release_lua_states, testing_script_view,
    text_may_ask, trial_of, write_stats as write_function_stats,
};
pub use redis::staging::{
    STAGE_PATCH, STAGE_PATCH_MISFIT, StageRequest, changes_stage, is_stage_commit, is_stage_id,
    is_staged_key,
};
pub(crate) use redis::stream::idle::drained_stream;
pub use redis::stream::idle::recheck_of;
pub use redis::wait::WantedCopies;
pub use reply_size::{ReplySize, ReplyTally, popped_bytes, returns_data};
pub use shortage::Shortage;
pub use sources::{SourceUse, Sources};
pub use string_ref::{StringRef, check_string_len};
pub(crate) use table::categories::is_container_category;
pub use table::categories::{categories_of, category_names};
pub use table::claims::{Change, Returns, Split};
pub use table::command::{
    Arity, Category, Command, FanOut, Group, Handler, Noop, NoopReply, ReadHandler, Timeout,
    WriteHandler,
};
pub(crate) use table::command::{DEFAULT, Family};
pub use table::docs;
pub use table::flags::Flag;
pub use table::key_positions::{Keys, sort_patterns};
pub use table::levels::{FINISH_UPGRADE, level_command, names_new_command};
pub use table::modules::{MODULE_VERSION, MODULES, write_modules};
pub use table::node_command::NodeCommand;
pub use table::registry::{
    CommandRef, all, by_id, check_arity, count, find, lookup, lookup_logged, lookup_simple,
};
use table::{flags, key_uses};
pub use would_wait::Supply;
pub(crate) use would_wait::would_wait;
pub(crate) use write_call::WriteCaller;
pub use write_context::WriteContext;

/// The parsers of arguments that the handlers of open prefixes use too.
pub mod arguments {
    pub use super::parse::{Base, TimeUnit, expiry_ms, integer, positive_expiry_ms, time_option};
    pub use super::redis::expire::ExpireConditions;
    pub use super::redis::set_options::{SetOptions, Setter};
    pub use super::redis::sorted_set::add::ZaddOptions;
    pub use super::redis::sorted_set::range_query::{By, RangeOptions, RangeSyntax};
    pub use super::scan::{ScanOptions, Walk};
}

/// Whether all of `string` matches a pattern in Redis's glob syntax.
#[must_use]
pub fn glob_matches(pattern: &[u8], string: &[u8]) -> bool {
    glob::Glob::new(pattern).matches(string)
}

/// Result of a command: either its reply has been written, or the error is the reply.
pub type Outcome = Result<(), CommandError>;
