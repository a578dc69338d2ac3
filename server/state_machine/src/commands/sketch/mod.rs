//! The commands of the probabilistic types, whose algorithms are in `bailiwick_sketch`.

pub(super) mod bloom;
pub(super) mod count_min;
pub(super) mod cuckoo;
pub(super) mod t_digest;
pub(super) mod top_k;

use super::{Command, Group};

/// Whether the command belongs to one of the five types.
pub(super) fn is_sketch_command(command: &Command) -> bool {
    matches!(
        command.group,
        Group::Bloom | Group::Cuckoo | Group::CountMin | Group::TopK | Group::TDigest
    )
}

/// Whether the command may create or extend a sketch.
pub(super) fn may_claim(command: &Command) -> bool {
    let keeps_size = matches!(command.name, "cms.incrby" | "tdigest.add" | "tdigest.reset");
    is_sketch_command(command) && command.may_grow() && !keeps_size
}
