//! The cells that break the rule, and the commands to which it does not apply.

use crate::columns::Column::{self, Cold, Move, Reader};

/// Shape, beginning of the command, and columns. Each of these cells must fail.
pub const KNOWN_FAILURES: &[(&str, &str, &[Column])] = &[
    // The value is sent again under its new name.
    ("unedited string", "RENAME ", &[Move, Reader]),
    ("unedited string", "RENAMENX ", &[Move, Reader]),
    ("unedited string", "MOVE ", &[Move, Reader]),
    // A patch has the expiry of a field only together with its value.
    ("hash field", "HEXPIRE k 100 FIELDS 1 huge", &[Move, Reader]),
    ("hash field", "HPERSIST ", &[Move, Reader]),
    // The huge element is written when it leaves an end of its tree, and read when it returns there.
    ("list element", "LPUSH ", &[Cold]),
    ("list element", "RPOP ", &[Cold]),
    ("hash field", "HSET ", &[Cold]),
    ("hash field", "HDEL k {n}", &[Cold]),
    // A chunk cannot end within a token.
    ("string in a document", "JSON.STRAPPEND ", &Column::ALL),
];

/// The shapes that break the rule when they are cold, and are not run so. What grows in them gets no
/// pages: up to 64 MiB they are read and written whole, and beyond that they stay in memory.
pub const UNPAGED_SHAPES: &[&str] = &[
    // The rule exempts cold strings.
    "string",
    "unedited string",
    // The huge element is an end of its tree.
    "set member",
    "scored member",
    "stream entry",
    // Of a stream, only the entries have pages.
    "groups",
    "consumers",
    "name of a consumer",
    "producers",
];

/// Reasons, each with the commands that have keys and are in no shape.
pub const UNMEASURED: &[(&str, &str)] = &[
    (
        "linear in the value in Redis too",
        "bitop lcs digest linsert lpos lrem sort sort_ro copy dump restore stagekey migrate \
         sunion sunionstore sdiff sdiffstore sinter sinterstore sintercard \
         zunion zunionstore zdiff zdiffstore zinter zinterstore zintercard \
         json.arrindex json.arrinsert json.arrtrim json.debug \
         bf.scandump bf.loadchunk cf.scandump cf.loadchunk cf.compact cms.merge",
    ),
    (
        "the reply is the value",
        "get mget getset getdel getex hgetall hkeys hvals smembers json.objkeys json.resp",
    ),
    (
        "a number is short",
        "incr decr incrby decrby incrbyfloat increx",
    ),
    (
        "the size is bounded by a parameter, whatever is added",
        "pfadd pfcount pfmerge pfdebug tdigest.add tdigest.reset tdigest.merge tdigest.min \
         tdigest.max tdigest.info tdigest.quantile tdigest.cdf tdigest.rank tdigest.revrank \
         tdigest.byrank tdigest.byrevrank tdigest.trimmed_mean",
    ),
    (
        "the key must not exist",
        "bf.reserve cf.reserve cms.initbydim cms.initbyprob topk.reserve tdigest.create",
    ),
    ("a form of SET", "setex psetex mset msetex"),
    (
        "a form of GEOSEARCH",
        "geosearchstore georadius georadius_ro georadiusbymember georadiusbymember_ro",
    ),
    (
        "scripts are a column",
        "eval evalsha eval_ro evalsha_ro fcall fcall_ro",
    ),
    (
        "the reply depends on the node or the connection",
        "watch versions memory|usage object|freq object|idletime",
    ),
    ("the keys are channels", "spublish ssubscribe sunsubscribe"),
];
