//! The commands of the probabilistic types, whose algorithms are in `bailiwick_sketch`.
//!
//! Errors have the texts of Redis's module, many of which lack a code, and come in its order.
//!
//! Invariant: a request that meets a limit which Redis does not have fails as a whole reply, even
//! if it has added some items. Redis replicas then get the value instead of the request.

mod access;
mod arguments;
pub(crate) mod bloom;
mod bloom_options;
pub(crate) mod chunks;
pub(crate) mod count_min;
pub(crate) mod cuckoo;
mod cuckoo_options;
mod defaults;
mod estimates;
mod info;
pub(crate) mod t_digest;
#[cfg(test)]
mod tests;
pub(crate) mod top_k;
pub(crate) mod work;

use crate::commands::{Command, CommandError, DEFAULT, EffectRule, Family, Group, Keys};

const ROW: Family = Family {
    keys: Keys::FIRST,
    effects: EffectRule::SKETCH,
    since: "8.0.0",
    ..DEFAULT
};
const MERGED_KEYS: Keys = Keys::Counted {
    target: 1,
    count: 2,
};

/// Errors that Bloom and cuckoo filters have in common.
const NO_FILTER: CommandError = CommandError::text("ERR not found");
const FILTER_EXISTS: CommandError = CommandError::text("ERR item exists");
const UNKNOWN_OPTION: CommandError = CommandError::text("Unknown argument received");

/// Whether the command belongs to one of the five types.
pub(crate) fn is_sketch_command(command: &Command) -> bool {
    matches!(
        command.group,
        Group::Bloom | Group::Cuckoo | Group::CountMin | Group::TopK | Group::TDigest
    )
}

/// Whether the command may create or extend a sketch.
pub(crate) fn may_claim(command: &Command) -> bool {
    let keeps_size = matches!(command.name, "cms.incrby" | "tdigest.add" | "tdigest.reset");
    is_sketch_command(command) && command.may_grow() && !keeps_size
}
