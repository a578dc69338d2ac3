//! Random sequences of client tracking, subscriptions, server commands, and the writes that cause
//! pushes. A step is a pipeline whose commands are separated by `;`, so that a shortened sequence
//! keeps its transactions whole.
//!
//! Sequences avoid:
//!
//! * Transactions of subscribers, and `keymiss`. Redis 7.0 puts these messages inside the reply.
//! * Scripts that read other keys than they declare. Redis 7.0 tracks the declared ones.
//! * Writing scripts with `BCAST` and `NOLOOP`. Redis takes their writes for another client's.
//! * `CLIENT CACHING` for one of several scripts in a pipeline. Bailiwick tracks the reads of all.
//! * `CONFIG SET` through several nodes. Without a timely root group, an earlier one can win.

use fastrand::Rng;

use super::{Table, choose, expand};
use crate::differential::Step;

/// All keys. Each third of the slots has some.
pub const KEYS: [&str; 6] = ["a:1", "a:2", "a:3", "b:1", "b:2", "b:3"];

/// The connection that only subscribes. Those before it speak RESP3 in every sequence.
pub const LISTENER: usize = 3;
/// The last connection, which redirects its invalidations to the listener.
pub const REDIRECTING: usize = 4;
/// The word that stands for the listener's `CLIENT ID`.
pub const LISTENER_ID: &[u8] = b"listener-id";

/// A script that reads its keys.
pub const READING_SCRIPT: &str = "return redis.call('MGET', unpack(KEYS))";
/// A script that returns the number of receivers of its message.
const PUBLISHING_SCRIPT: &str = "return redis.call('PUBLISH', ARGV[1], 'script')";
const WRITING_SCRIPT: &str = "for _, key in ipairs(KEYS) do redis.call('SET', key, 1) end";

/// The word that marks the only steps with a read behind a write. Another connection then writes
/// all keys, which shows whether the value could stay in a cache.
pub const READS_BACK: &str = "reads-back";
static READING_BACK: Table = &[(
    6,
    "ECHO reads-back ; {%Uwrite ;} [CLIENT CACHING YES ;] %Uread",
)];
static READING_BACK_IN_MULTI: Table = &[(4, "ECHO reads-back ; MULTI ; {%Uwrite ;} %Uread ; EXEC")];
const WRITE_ALL: &str = "MSET a:1 1 a:2 1 a:3 1 b:1 1 b:2 1 b:3 1 ; DEL {%Uk %Uk}";

const EXPIRING: &str = "SELECT 0 ; SET %Uk 1 PX 1";
const EXPIRY_PAUSE_MS: u64 = 3;
const CONFIGURING: &str = "CONFIG SET notify-keyspace-events %Uclasses";

static READS: Table = &[
    (8, "GET %Uk"),
    (6, "(MGET|EXISTS|TOUCH) {%Uk}"),
    (3, "(TYPE|STRLEN|LLEN|SCARD|HLEN|ZCARD|XLEN) %Uk"),
    (1, "SUNION %Uk %Uk"),
    (2, "(EVAL|EVAL_RO) %Ureading (1 %Uk|2 %Uk %Uk)"),
];

static WRITES: Table = &[
    (8, "SET %Uk %Uv [NX|XX|GET|EX 1000]"),
    (4, "(MSET|MSETNX) {%Uk %Uv}"),
    (6, "(DEL|UNLINK) {%Uk}"),
    (4, "(INCR|GETDEL|PERSIST|LPOP|ZPOPMIN) %Uk"),
    (2, "EXPIRE %Uk (1000|-1)"),
    (3, "(RENAME|RENAMENX|RPOPLPUSH) %Uk %Uk"),
    (1, "COPY %Uk %Uk [DB 1] [REPLACE]"),
    (1, "MOVE %Uk (0|1)"),
    (4, "(RPUSH|SADD|SREM|HDEL) %Uk m"),
    (2, "(HSET %Uk m 1|ZADD %Uk 1 m|XADD %Uk 1-* m 1)"),
    (1, "SMOVE %Uk %Uk m"),
    (1, "(SUNIONSTORE %Uk|ZUNIONSTORE %Uk 2) %Uk %Uk"),
    (1, "LMPOP 2 %Uk %Uk LEFT"),
    (3, "EVAL %Uwriting (1 %Uk|2 %Uk %Uk)"),
];

static PUBLICATIONS: Table = &[(6, "PUBLISH %Uc %Uv"), (3, "SPUBLISH %Uc %Uv")];

static COMMON: Table = &[
    (20, "%Uread"),
    (6, "CLIENT CACHING (YES|NO) ; %Uread"),
    (
        6,
        "{[CLIENT CACHING (YES|NO) ;] (GET %Uk|MGET {%Uk}) ;} [%Uread ;] [%Uwrite]",
    ),
    (26, "%Uwrite"),
    (4, "{%Uwrite ;|%Upublish ;}"),
    (1, "RPUSH a:1 m ; (BLPOP %Uk a:1|BRPOPLPUSH a:1 %Uk) 0"),
    (1, EXPIRING),
    (8, "%Upublish"),
    (2, "EVAL %Upublishing 1 %Uk %Uc"),
    (3, "PUBSUB (NUMPAT|NUMSUB {%Uc}|SHARDNUMSUB {%Uc})"),
    (2, "PUBSUB (CHANNELS|SHARDCHANNELS) [%Up]"),
];

static SERVER: Table = &[
    (1, "(FLUSHALL|FLUSHDB) [SYNC|ASYNC]"),
    (1, "SELECT (0|0|1)"),
    (2, "(DBSIZE|KEYS *|RANDOMKEY|SCAN 0 COUNT 1000)"),
    (
        1,
        "CONFIG GET (notify-keyspace-events|databases|cluster-enabled|replicaof)",
    ),
    (3, "(ROLE|HELLO|INFO (server|replication|cluster|keyspace))"),
    (
        1,
        "(CLUSTER (INFO|NODES|SLOTS|SHARDS|MYID)|SENTINEL MASTERS|ASKING)",
    ),
    (3, "CLIENT (TRACKINGINFO|GETREDIR|INFO|GETNAME|SETNAME %Uv)"),
    (
        3,
        "(SCRIPT (LOAD %Uconstant|EXISTS %Usha|FLUSH)|EVAL %Uconstant 1 %Uk|EVALSHA %Usha 1 %Uk)",
    ),
    (
        3,
        "(FUNCTION (LOAD [REPLACE] %Ulibrary|DELETE library|LIST)|FCALL put 1 %Uk)",
    ),
    (1, "ACL (WHOAMI|USERS|SETUSER guest|DELUSER guest)"),
];

static SUBSCRIPTIONS: Table = &[
    (5, "SUBSCRIBE {%Uc|%Ue}"),
    (5, "PSUBSCRIBE {%Up}"),
    (2, "SSUBSCRIBE {%Uc}"),
    (2, "UNSUBSCRIBE [{%Uc|%Ue}]"),
    (2, "PUNSUBSCRIBE [{%Up}]"),
    (1, "SUNSUBSCRIBE [{%Uc}]"),
    (
        2,
        "{(SUBSCRIBE|UNSUBSCRIBE|SSUBSCRIBE) %Uc ;} [PING|%Upublish]",
    ),
];

static TRANSACTIONS: Table = &[
    (
        4,
        "[CLIENT CACHING (YES|NO) ;] MULTI ; {%Uread ;} [%Uwrite ;] EXEC",
    ),
    (
        6,
        "MULTI ; {%Uwrite ;|%Uwrite ;|%Upublish ;} (EXEC|EXEC|EXEC|DISCARD)",
    ),
];

const TRACK: &str = "CLIENT TRACKING OFF ; CLIENT TRACKING ON \
                     [OPTIN|OPTOUT|BCAST [PREFIX a:] [PREFIX b:1]] (NOLOOP||)";
static TRACKING: Table = &[
    (4, TRACK),
    (
        1,
        "CLIENT TRACKING (ON|OFF) [OPTIN|OPTOUT|BCAST] [PREFIX a]",
    ),
    (1, "RESET ; HELLO 3"),
];

const REDIRECT: &str = "CLIENT TRACKING OFF ; CLIENT TRACKING ON REDIRECT listener-id \
                        [OPTIN|OPTOUT|BCAST [PREFIX a:] [NOLOOP]]";
const LISTEN: &str = "SUBSCRIBE __redis__:invalidate";

/// Generates the sequence of a seed.
pub fn sequence(seed: u64, count: usize) -> Vec<Step> {
    let rng = &mut Rng::with_seed(seed);
    let mut tables = Vec::from_iter((0..LISTENER).map(|_| {
        let role: &[Table] = match rng.bool() {
            true => &[SUBSCRIPTIONS],
            false => &[TRANSACTIONS, READING_BACK_IN_MULTI],
        };
        [&[COMMON, SERVER, TRACKING, READING_BACK], role].concat()
    }));
    tables[0].push(&[(3, CONFIGURING)]);
    tables.push(vec![SUBSCRIPTIONS, &[(1, LISTEN)]]);
    tables.push(vec![COMMON, SERVER, TRANSACTIONS, &[(4, REDIRECT)]]);
    let mut steps = vec![step(rng, 0, CONFIGURING)];
    for (connection, template) in [TRACK, TRACK, TRACK, LISTEN, REDIRECT].iter().enumerate() {
        steps.push(step(rng, connection, template));
    }
    while steps.len() < count {
        let connection = rng.usize(..tables.len());
        let template = choose(rng, &tables[connection]);
        steps.push(step(rng, connection, template));
        if template.contains(READS_BACK) {
            steps.push(step(rng, REDIRECTING, WRITE_ALL));
        }
    }
    let mut ignores_own = [false; REDIRECTING + 1];
    steps.retain(|step| {
        if step.has("OFF") && step.has("ON") {
            ignores_own[step.connection] = step.has("BCAST") && step.has("NOLOOP");
        }
        !(ignores_own[step.connection] && (step.has(WRITING_SCRIPT) || step.is("FCALL")))
    });
    steps
}

fn step(rng: &mut Rng, connection: usize, template: &str) -> Step {
    Step {
        connection,
        words: expand(rng, template),
        joined: false,
        pause_ms: if template == EXPIRING {
            EXPIRY_PAUSE_MS
        } else {
            0
        },
    }
}

pub(super) fn words(rng: &mut Rng, kind: &str) -> Vec<Vec<u8>> {
    let mut command = |table| {
        let template = choose(rng, &[table]);
        expand(rng, template)
    };
    let choices: &[&str] = match kind {
        "read" => return command(READS),
        "write" => return command(WRITES),
        "publish" => return command(PUBLICATIONS),
        "k" => &KEYS,
        "v" => &["1", "2", "3", "text"],
        "c" => &["news", "news.eu", "chat"],
        "e" => &[
            "__keyspace@0__:a:1",
            "__keyevent@0__:del",
            "__keyevent@0__:expired",
        ],
        "p" => &[
            "*",
            "news*",
            "c?at",
            "__keyspace@*",
            "__keyevent@0__:*",
            "__key*:b:*",
        ],
        "classes" => &["KEA", "KEA", "KEg$lshzxn", "KA", "Egx", "K$lshzt", ""],
        "reading" => &[READING_SCRIPT],
        "writing" => &[WRITING_SCRIPT],
        "publishing" => &[PUBLISHING_SCRIPT],
        "constant" => &["return 1"],
        "sha" => &["e0e1f9fabfc9d4800c877a703b823ac0578ff8db"],
        "library" => &["#!lua name=library\nredis.register_function('put', \
                        function(keys) return redis.call('SET', keys[1], 1) end)"],
        _ => unreachable!("the tables have no kind {kind}"),
    };
    vec![choices[rng.usize(..choices.len())].into()]
}
