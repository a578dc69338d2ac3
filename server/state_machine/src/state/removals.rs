//! The commands that only remove data. They are logged even below the disk's reserve, so that a
//! full disk can be emptied.

use crate::commands::CommandRef;

/// Whether a command can do nothing but remove keys or elements.
#[must_use]
pub fn is_removal(command: CommandRef) -> bool {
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
            | "hdel"
            | "hgetdel"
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
    )
}
