//! The tests of `compare redis`: what each asks of a server.

use serde::Serialize;

use crate::lists::ListRequest;
use crate::requests::Mix;

/// Adds a job to a queue, and takes the oldest one off and finishes it.
const JOB: &str = "\
local options = cmsgpack.unpack(cmsgpack.pack({ KEYS[1], 'add', 5, { attempts = 3, delay = 0 } }))
local call = redis.call
local id = call('INCR', 'job:id')
call('HMSET', 'job:' .. id, 'name', options[2], 'data', ARGV[1], 'opts', cjson.encode(options[4]))
call('ZADD', 'job:marker', 0, '0')
call('LPUSH', 'job:wait', id)
if call('HEXISTS', 'job:meta', 'paused') == 1 then return id end
local taken = call('RPOPLPUSH', 'job:wait', 'job:active')
call('HINCRBY', 'job:' .. taken, 'atm', 1)
local job = call('HGETALL', 'job:' .. taken)
call('LREM', 'job:active', -1, taken)
call('ZADD', 'job:completed', id, taken)
for _, old in ipairs(call('ZRANGEBYSCORE', 'job:completed', '-inf', id - 100)) do
  call('DEL', 'job:' .. old)
  call('ZREM', 'job:completed', old)
end
return job";

/// What a test does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Test {
    /// Reads of keys that exist; measured in class `never` only, as no read waits for a disk.
    Get,
    /// Overwrites of keys that exist.
    Set,
    /// EVAL of a script that overwrites a key, as `set` does.
    Eval,
    /// EVAL of a script that only reads a key, as `get` does.
    #[value(name = "eval_ro")]
    #[serde(rename = "eval_ro")]
    EvalRo,
    /// EVAL of a script that does to hashes, lists and sorted sets what a queue of jobs does.
    Job,
    /// Pushes at the left end of a list.
    Lpush,
    /// Pushes at the right end of a list.
    Rpush,
    /// Pops off the left end of a long list.
    Lpop,
    /// Pops off the right end of a long list.
    Rpop,
    /// Reads of the first 100 elements of a list.
    #[value(name = "lrange_100")]
    #[serde(rename = "lrange_100")]
    Lrange100,
    /// Reads of the first 300 elements.
    #[value(name = "lrange_300")]
    #[serde(rename = "lrange_300")]
    Lrange300,
    /// Reads of the first 500 elements.
    #[value(name = "lrange_500")]
    #[serde(rename = "lrange_500")]
    Lrange500,
    /// Reads of the first 600 elements.
    #[value(name = "lrange_600")]
    #[serde(rename = "lrange_600")]
    Lrange600,
}

impl Test {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Eval => "eval",
            Self::EvalRo => "eval_ro",
            Self::Job => "job",
            Self::Lpush => "lpush",
            Self::Rpush => "rpush",
            Self::Lpop => "lpop",
            Self::Rpop => "rpop",
            Self::Lrange100 => "lrange_100",
            Self::Lrange300 => "lrange_300",
            Self::Lrange500 => "lrange_500",
            Self::Lrange600 => "lrange_600",
        }
    }

    pub(super) fn writes(self) -> bool {
        match self.mix() {
            Mix::Get | Mix::EvalRead(_) => false,
            Mix::Set | Mix::Mixed | Mix::Eval(_) => true,
            Mix::List(request) => !matches!(request, ListRequest::Range(_)),
        }
    }

    /// Whether the floor's reply has the size of the real one.
    pub(super) fn suits_floor(self) -> bool {
        matches!(self, Self::Get | Self::Set)
    }

    pub(super) fn mix(self) -> Mix {
        match self {
            Self::Get => Mix::Get,
            Self::Set => Mix::Set,
            Self::Eval => Mix::Eval("return redis.call('set', KEYS[1], ARGV[1])"),
            Self::EvalRo => Mix::EvalRead("return redis.call('get', KEYS[1])"),
            Self::Job => Mix::Eval(JOB),
            Self::Lpush => Mix::List(ListRequest::Push("LPUSH")),
            Self::Rpush => Mix::List(ListRequest::Push("RPUSH")),
            Self::Lpop => Mix::List(ListRequest::Pop("LPOP")),
            Self::Rpop => Mix::List(ListRequest::Pop("RPOP")),
            Self::Lrange100 => Mix::List(ListRequest::Range(100)),
            Self::Lrange300 => Mix::List(ListRequest::Range(300)),
            Self::Lrange500 => Mix::List(ListRequest::Range(500)),
            Self::Lrange600 => Mix::List(ListRequest::Range(600)),
        }
    }
}
