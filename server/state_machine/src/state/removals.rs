//! The commands that only remove data. They are logged even below the disk's reserve, so that a
//! full disk can be emptied.

use crate::commands::{Command, CommandRef};

/// Whether a command can do nothing but remove keys or elements, or is a step in handing keys over.
#[must_use]
pub fn is_removal(command: CommandRef) -> bool {
    removes(&command)
}

/// Like [`is_removal`], for a row of the table.
#[must_use]
pub fn removes(command: &Command) -> bool {
    matches!(
        command.name,
        "del"
            | "unlink"
            | "delex"
            | "delifeq"
            | "getdel"
            | "flushdb"
            | "flushall"
            | "_flush"
            | "_flushscripts"
            | "stagebegin"
            | "stagecommit"
            | "_prepareremoval"
            | "_decideremoval"
            | "_reserve"
            | "_hold"
            | "_release"
            | "_resolve"
            | "_forget"
            | "_disown"
            | "_conclude"
            | "_writeoff"
            | "hdel"
            | "hgetdel"
            | "blpop"
            | "brpop"
            | "blmpop"
            | "bzpopmin"
            | "bzpopmax"
            | "bzmpop"
            | "lpop"
            | "rpop"
            | "lmpop"
            | "lrem"
            | "ltrim"
            | "spop"
            | "srem"
            | "zrem"
            | "zpopmin"
            | "zpopmax"
            | "zmpop"
            | "zremrangebylex"
            | "zremrangebyrank"
            | "zremrangebyscore"
            | "xdel"
            | "xdelex"
            | "xackdel"
            | "xtrim"
    ) || is_handoff_step(command)
}

/// The small entries that take keys to another group, with the orders that lead to them. `_ARRIVE`
/// and `_IMPORT` bring data, and are left out. But a destination that has become full has to end its
/// attempt, or the prefix would stay frozen. Copies of libraries are included because a group that
/// lacks one runs no function, not even to read.
fn is_handoff_step(command: &Command) -> bool {
    matches!(
        command.name,
        "_delegate"
            | "_move"
            | "_drop"
            | "_settle"
            | "_leave"
            | "_freeze"
            | "_thaw"
            | "_depart"
            | "_commit"
            | "_abort"
            | "_spread"
            | "_gather"
            | "_reshape"
            | "_reshaped"
            | "_carve"
            | "_fold"
            | "_sort"
            | "_spreadrule"
            | "_steer"
            | "_copypolicies"
            | "_setlibraries"
            | "_steps"
            | "_each"
            | "_floor"
    )
}
