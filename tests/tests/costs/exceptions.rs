//! The shapes and commands to which the rule does not apply.

/// These are not run cold: a string is read and written whole.
pub const STRING_SHAPES: &[&str] = &["string", "unedited string"];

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
