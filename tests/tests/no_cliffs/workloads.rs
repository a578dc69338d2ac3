//! The pipelines, and the replies that they must get.
//!
//! All keys begin with `app:`. A pipeline does the same for several accounts. Requests with several
//! keys share none of them with other requests, since a cluster would end the proposal there even
//! without a feature. For the same reason, no script is called by its SHA-1 after it was sent as text.

use std::fmt::Display;
use std::ops::Range;

use bailiwick_harness::lines::Lines;

const ACCOUNTS: Range<u32> = 0..5;

/// For each workload that writes, a key that each of its pipelines increments once.
pub(super) const COUNTERS: [&str; 3] = ["app:0:visits", "app:0:hits", "app:0:calls"];

/// A read that sees which fields of a hash have expired, but whose reply does not depend on that.
const SCAN_OF_NAME: &str = "0 MATCH name";
const SCANNED_NAME: &str = "*2|$1|0|*2|$4|name|$3|ada";

const LIMITER: &str = "local n = redis.call('incr', KEYS[1]) \
    redis.call('expire', KEYS[1], ARGV[1]) return n";
const ENQUEUE: &str = "redis.call('rpush', KEYS[1], ARGV[1]) \
    redis.call('publish', 'app:news', ARGV[1]) return redis.call('llen', KEYS[1])";
const VALUE_OF: &str = "return redis.call('GET', KEYS[1])";
const MOVE_POINT: &str = "redis.call('decr', KEYS[1]) return redis.call('incr', KEYS[2])";
const NAME_OF: &str = "return redis.call('hget', KEYS[1], 'name')";
const LIBRARY: &str = "#!lua name=app\\n\
    redis.register_function('count', function(keys) return redis.call('incr', keys[1]) end)\\n\
    redis.register_function{function_name='peek', flags={'no-writes'}, \
    callback=function(keys) return redis.call('get', keys[1]) end}";

/// A request, and its reply in the notation of [`Lines`].
pub(super) struct Step {
    pub(super) words: Vec<String>,
    pub(super) reply: String,
}

impl Step {
    /// A request whose words are separated by spaces.
    pub(super) fn new(line: &str, reply: impl Display) -> Self {
        Self {
            words: line.split(' ').map(str::to_owned).collect(),
            reply: reply.to_string(),
        }
    }

    /// Inserts the text of a script behind the command's name.
    fn with_script(mut self, text: &str) -> Self {
        self.words.insert(1, text.to_owned());
        self
    }
}

/// The digests of the loaded scripts.
pub(super) struct Digests {
    enqueue: String,
    name_of: String,
}

/// Loads the scripts, and writes the keys that the workloads expect.
pub(super) fn prepare(admin: &mut Lines) -> Digests {
    admin.run_all(&[&format!("FUNCTION LOAD \"{LIBRARY}\"")]);
    for key in prefixes() {
        let lines = [
            &*format!("SET {key}:name ada"),
            &format!("HSET {key}:profile name ada"),
            &format!("SADD {key}:tags new"),
            &format!("ZADD {key}:ranks 1 a 2 b"),
            &format!("RPUSH {key}:history a b"),
        ];
        admin.run_all(&lines);
    }
    let mut load = |text| {
        let reply = admin.call(&format!("SCRIPT LOAD \"{text}\""));
        reply.strip_prefix("$40|").expect(&reply).to_owned()
    };
    // Shards run only stored scripts in a joint commit.
    load(LIMITER);
    load(MOVE_POINT);
    load(VALUE_OF);
    Digests {
        enqueue: load(ENQUEUE),
        name_of: load(NAME_OF),
    }
}

/// The hashes that all workloads use. Each has the field `name`.
pub(super) fn profiles() -> impl Iterator<Item = String> {
    prefixes().map(|key| format!("{key}:profile"))
}

/// Adds the field `code` to each of the [`profiles`], for a millisecond.
pub(super) fn short_lived_fields() -> Vec<Step> {
    let step = |key| Step::new(&format!("HSETEX {key} PX 1 FIELDS 1 code 7"), ":1");
    profiles().map(step).collect()
}

/// The beginning of the keys of each account.
fn prefixes() -> impl Iterator<Item = String> {
    ACCOUNTS.map(|account| format!("app:{account}"))
}

/// A kind of pipeline.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Workload {
    Reads,
    Writes,
    Transactions,
    Scripts,
}

impl Workload {
    pub(super) const ALL: [Self; 4] =
        [Self::Reads, Self::Writes, Self::Transactions, Self::Scripts];

    pub(super) fn writes(self) -> bool {
        self != Self::Reads
    }

    /// The pipeline with this number. They count from 1, and must be sent in order.
    pub(super) fn pipeline(self, round: u64, digests: &Digests) -> Vec<Step> {
        let of_account = |key: String| match self {
            Self::Reads => reads(&key, digests),
            Self::Writes => writes(&key, round),
            Self::Transactions => transactions(&key, round, digests),
            Self::Scripts => scripts(&key, round, digests),
        };
        prefixes().flat_map(of_account).collect()
    }
}

/// A [`Step`] from the format strings of its request and its reply.
macro_rules! step {
    ($request:literal => $reply:literal) => {
        Step::new(&format!($request), format_args!($reply))
    };
}

fn reads(key: &str, Digests { name_of, .. }: &Digests) -> Vec<Step> {
    let mut steps = vec![
        step!("GET {key}:name" => "$3|ada"),
        step!("HSCAN {key}:profile {SCAN_OF_NAME}" => "{SCANNED_NAME}"),
        step!("SISMEMBER {key}:tags new" => ":1"),
        step!("EVALSHA_RO {name_of} 1 {key}:profile" => "$3|ada"),
        step!("ZRANK {key}:ranks b" => ":1"),
        step!("MGET {key}:name {key}:absent" => "*2|$3|ada|_"),
        step!("FCALL_RO peek 1 {key}:name" => "$3|ada"),
    ];
    steps.extend(multi([
        step!("LRANGE {key}:history 0 -1" => "*2|$1|a|$1|b"),
        step!("HGET {key}:profile name" => "$3|ada"),
    ]));
    steps.extend(multi([
        step!("FCALL_RO peek 1 {key}:name" => "$3|ada"),
        step!("EVALSHA_RO {name_of} 1 {key}:profile" => "$3|ada"),
    ]));
    steps
}

fn writes(key: &str, round: u64) -> Vec<Step> {
    let (shown, id) = (bulk(round), bulk(format_args!("{round}-1")));
    vec![
        step!("INCR {key}:visits" => ":{round}"),
        step!("SET {key}:session {round} EX 3600" => "+OK"),
        step!("GET {key}:session" => "{shown}"),
        step!("HINCRBY {key}:profile logins 1" => ":{round}"),
        step!("HSCAN {key}:profile {SCAN_OF_NAME}" => "{SCANNED_NAME}"),
        step!("RPUSH {key}:queue {round}" => ":1"),
        step!("LPOP {key}:queue" => "{shown}"),
        step!("ZADD {key}:board CH {round} ada" => ":1"),
        step!("SADD {key}:tags new" => ":0"),
        step!("XADD {key}:events MAXLEN 5 {round}-1 kind visit" => "{id}"),
        step!("MSET {key}:left 1 {key}:right 2" => "+OK"),
        step!("DEL {key}:left {key}:right" => ":2"),
    ]
}

fn transactions(key: &str, round: u64, Digests { enqueue, .. }: &Digests) -> Vec<Step> {
    let shown = bulk(round);
    let mut steps = multi([
        step!("INCR {key}:hits" => ":{round}"),
        step!("EXPIRE {key}:hits 3600" => ":1"),
    ]);
    steps.push(step!("GET {key}:hits" => "{shown}"));
    steps.extend(multi([
        step!("DECR {key}:debit" => ":-{round}"),
        step!("HINCRBY {key}:credit ada 1" => ":{round}"),
    ]));
    steps.extend(multi([
        step!("HSCAN {key}:profile {SCAN_OF_NAME}" => "{SCANNED_NAME}"),
    ]));
    steps.extend(multi([
        step!("EVALSHA {enqueue} 1 {key}:mails {round}" => ":1"),
        step!("LPOP {key}:mails" => "{shown}"),
    ]));
    steps
}

fn scripts(key: &str, round: u64, Digests { enqueue, name_of }: &Digests) -> Vec<Step> {
    let shown = bulk(round);
    vec![
        step!("FCALL count 1 {key}:calls" => ":{round}"),
        step!("FCALL_RO peek 1 {key}:calls" => "{shown}"),
        step!("EVAL 1 {key}:rate 3600" => ":{round}").with_script(LIMITER),
        step!("GET {key}:rate" => "{shown}"),
        step!("EVALSHA {enqueue} 1 {key}:jobs {round}" => ":1"),
        step!("EVAL_RO 1 {key}:rate" => "{shown}").with_script(VALUE_OF),
        step!("LPOP {key}:jobs" => "{shown}"),
        step!("EVALSHA {name_of} 1 {key}:profile" => "$3|ada"),
        step!("EVAL 2 {key}:giver {key}:taker" => ":{round}").with_script(MOVE_POINT),
    ]
}

/// Puts steps between MULTI and EXEC.
fn multi<const COUNT: usize>(queued: [Step; COUNT]) -> Vec<Step> {
    let mut steps = vec![Step::new("MULTI", "+OK")];
    let mut replies = format!("*{COUNT}");
    for Step { words, reply } in queued {
        replies = format!("{replies}|{reply}");
        let reply = "+QUEUED".to_owned();
        steps.push(Step { words, reply });
    }
    steps.push(Step::new("EXEC", replies));
    steps
}

/// The reply with a string.
pub(super) fn bulk(text: impl Display) -> String {
    let text = text.to_string();
    format!("${}|{text}", text.len())
}
