//! The commands and their effects on the keyspace.
//!
//! Commands are pure: they use a [`ReadContext`] or a [`WriteContext`], their arguments, and an
//! encoder for the reply. Time and randomness come from the context. One table ([`lookup`])
//! describes all commands, and is used for lookup, arity errors, `COMMAND`, and to decide where a
//! request runs. Commands on the connection or the node are in the table too, but as a
//! [`NodeCommand`] that the `node` module runs.
//!
//! The modules here use each other in circles: the table refers to every command, and a script runs
//! commands by the table.

mod acl;
mod authority;
mod authority_reads;
mod bit;
mod bit_scan;
mod bitfield;
mod bitop;
pub(crate) mod block;
mod block_list;
mod calls;
mod categories;
mod children;
mod claims;
mod client;
mod client_clock;
mod cluster;
mod cluster_tables;
mod command;
mod comparison;
mod connection;
mod context;
mod counters_mark;
mod cross_group;
mod damage;
mod decimal;
mod diagnostics;
pub mod docs;
mod double;
mod dropping;
mod dump;
pub mod effects;
mod error;
pub mod events;
mod expire;
pub(crate) mod expired;
pub(crate) mod feeds;
mod fence;
mod field;
mod flags;
mod flush;
mod follow;
mod geo;
mod glob;
mod growth;
mod hash;
mod hash_expiry;
mod hash_number;
mod hash_walk;
mod hyperloglog;
mod increx;
mod introspection;
mod json;
pub mod key_change;
mod key_positions;
mod key_uses;
mod keys;
mod lcs;
mod levels;
pub(crate) mod limits;
mod list;
mod list_edit;
mod list_move;
mod listing;
mod memory_usage;
mod migrate;
mod modules;
mod node_command;
mod nodes;
mod not_served;
mod number;
mod object;
mod open;
pub(crate) mod pages;
mod parse;
mod placement;
mod pop;
mod prefix;
mod pubsub;
mod random;
mod range;
#[cfg(test)]
mod recorded;
mod registry;
mod rename;
pub(crate) mod reply_end;
mod reply_size;
mod residency;
mod scan;
mod script;
mod server;
mod set;
mod set_algebra;
mod set_options;
mod set_random;
mod share;
mod shortage;
mod sketch;
mod snapshot;
mod sort;
mod sorted_set;
mod sources;
mod spread;
mod staging;
mod steps;
mod stream;
mod string;
mod string_multi;
mod string_ref;
mod supplied;
#[cfg(test)]
pub(crate) mod testing;
mod thresholds;
mod transaction;
mod wait;
mod would_wait;
mod write_call;
mod write_context;

pub use block::{Blocked, Unblocked, run_waiting, timeout_of, wants_only_new};
pub use calls::{
    ANONYMOUS_READER, CallRecording, Calls, DeniedCalls, Runs, ScriptCalls, ScriptReads,
    add_script_reads,
};
pub(crate) use categories::is_container_category;
pub use categories::{categories_of, category_names};
pub use claims::{Change, Returns, Split};
pub use command::{
    Arity, Category, Command, FanOut, Group, Handler, Noop, NoopReply, ReadHandler, Timeout,
    WriteHandler,
};
pub(crate) use command::{DEFAULT, Family};
pub use context::{Counters, Published, ReadContext};
pub(crate) use counters_mark::CountersMark;
pub use cross_group::{
    GroupView, JointResult, JointStep, JointSteps, LocalGroups, PartCommand, Prediction, Progress,
    Rehearsal, RehearsalSetup, ShardCalls, TransactionStep, WaitingShard, finds_keys, is_listing,
    listed_head, needs_whole_groups, reaches_any, reply_extent,
};
pub(crate) use cross_group::{
    carries_batch, finds_keys_to_read, needs_level_8, overwritten_keys, visit_batch_steps,
};
pub(crate) use damage::CallPlace;
pub use damage::{DamageWatch, FailedCall};
pub use dump::restored_entry;
pub(crate) use effects::EffectRule;
pub use error::CommandError;
pub(crate) use events::Event;
pub use flags::Flag;
pub use flush::check_flush_options;
pub(crate) use follow::check_writable;
pub use follow::{follows_master, put_restore};
pub use glob::matches as matches_pattern;
pub use growth::{MemoryBudget, may_claim};
pub use hyperloglog::self_test as self_test_sketches;
pub use json::may_create_path;
pub use key_positions::{Keys, sort_patterns};
pub use levels::{FINISH_UPGRADE, level_command, names_new_command};
pub use migrate::MigrateOptions;
pub(crate) use migrate::NO_MIGRATE;
pub use modules::{MODULE_VERSION, MODULES, write_modules};
pub use node_command::NodeCommand;
pub(crate) use not_served::{misplaced_key, not_served_of};
pub(crate) use pages::Pages;
pub use pages::{answer_read, damage_refusal};
pub use parse::{int32, is_option};
pub use registry::{
    CommandRef, all, by_id, check_arity, count, find, lookup, lookup_logged, lookup_simple,
};
pub use reply_size::{ReplySize, ReplyTally, popped_bytes, returns_data};
pub(crate) use script::LOOK_STEPS;
pub use script::sharing::{ScriptCall, digest_of_dump};
pub use script::{
    Answers, FoundScripts, GivenAnswers, Listening, QUICK_STEPS, Question, RunningFunction,
    ScriptInput, ScriptObserver, ScriptView, Scripts, StepBudget, check_script_flush,
    dump_libraries, is_question, is_worth_trying, release_lua_states, testing_script_view,
    text_may_ask, trial_of, write_stats as write_function_stats,
};
pub use share::{ListingLocks, Page, ScanRequest, scan_request};
pub use shortage::Shortage;
pub use sources::{SourceUse, Sources};
pub use staging::{
    STAGE_PATCH, STAGE_PATCH_MISFIT, StageRequest, changes_stage, is_stage_commit, is_staged_key,
};
pub(crate) use steps::surrendered_prefixes;
pub use steps::{arriving_prefixes, carrier_of, step_replies};
pub(crate) use stream::idle::drained_stream;
pub use stream::idle::recheck_of;
pub use string_ref::{StringRef, check_string_len};
pub use supplied::{ALL_REQUESTS, Inspection, is_rejection, supplied_here};
pub use thresholds::parse_thresholds;
pub use wait::WantedCopies;
pub use would_wait::Supply;
pub(crate) use would_wait::would_wait;
pub(crate) use write_call::WriteCaller;
pub use write_context::WriteContext;

/// The parsers of arguments that the handlers of open prefixes use too.
pub mod arguments {
    pub use super::expire::ExpireConditions;
    pub use super::parse::{Base, TimeUnit, expiry_ms, integer, positive_expiry_ms, time_option};
    pub use super::scan::{ScanOptions, Walk};
    pub use super::set_options::{SetOptions, Setter};
    pub use super::sorted_set::add::ZaddOptions;
    pub use super::sorted_set::range_query::{By, RangeOptions, RangeSyntax};
}

/// Whether all of `string` matches a pattern in Redis's glob syntax.
#[must_use]
pub fn glob_matches(pattern: &[u8], string: &[u8]) -> bool {
    glob::Glob::new(pattern).matches(string)
}

/// Result of a command: either its reply has been written, or the error is the reply.
pub type Outcome = Result<(), CommandError>;
