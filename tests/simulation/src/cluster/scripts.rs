//! Random scripts on keys that no history checks: all replicas must end up with the same result.
//!
//! A script is made of pieces that read and write keys with one prefix, including undeclared ones.
//! The pieces use everything that could differ between replicas: randomness, time, addresses, the
//! order of tables, state of earlier scripts, numbers as text. Many scripts fail in the middle,
//! which leaves their earlier writes, on all replicas alike.

use fastrand::Rng;

use super::mixed;
use super::requests::Words;

/// Pieces of scripts. `$K` is a key, `$N` a small number, `$C` a command with its words in quotes;
/// `o` collects the results as text.
const PIECES: &[&str] = &[
    "o = o .. said(redis.pcall($C))",
    "o = o .. said(redis.pcall($C))",
    "o = o .. said(redis.call($C))",
    "redis.pcall('SET', $K, o)",
    "redis.pcall('APPEND', $K, #o)",
    "for i = 1, $N do redis.pcall('RPUSH', $K, i, math.random(100)) end",
    "for i = 1, $N do redis.pcall('ZADD', $K, math.random(9), 'm' .. i) end",
    "for i = 1, $N do redis.pcall('HSET', $K, 'f' .. i, tostring(math.random())) end",
    "redis.call('INCR', $K)",
    "if redis.call('EXISTS', $K) == 1 then redis.pcall('DEL', $K) else o = o .. 'x' end",
    "if redis.pcall('TYPE', $K).ok == 'string' then o = o .. redis.call('GET', $K) end",
    "local t = redis.pcall('SMEMBERS', $K)\n\
     if not t.err then table.sort(t); redis.pcall('SET', $K, table.concat(t, ',')) end",
    "local t = redis.pcall('HGETALL', $K); if not t.err then o = o .. table.concat(t, ';') end",
    "o = o .. said(redis.pcall('SPOP', $K)) .. said(redis.pcall('SRANDMEMBER', $K))",
    "o = o .. said(redis.pcall('HRANDFIELD', $K, $N)) .. said(redis.pcall('ZRANDMEMBER', $K))",
    "o = o .. said(redis.call('TIME'))",
    "o = o .. said(redis.pcall('PTTL', $K)); redis.pcall('PEXPIRE', $K, 30 * $N)",
    "o = o .. tostring({}) .. tostring(said)",
    "for k, v in pairs({x = 1, y = 2, [3] = 'z', [10] = o}) do o = o .. k .. v end",
    "pcall(function() for k in pairs({[{}] = 1, [{1}] = 2}) do o = o .. tostring(k) end end)",
    "pcall(function() leaked = o end); pcall(function() o = o .. leaked end)",
    "pcall(function() o = o .. collectgarbage('count') end)",
    "local w = setmetatable({}, {__mode = 'k'}); w[{}] = 1\n\
     pcall(function() o = o .. tostring(next(w)) end)",
    "redis.pcall('SET', $K, cjson.encode({a = {1, 2, $N}, b = o}))",
    "redis.pcall('SET', $K, cmsgpack.pack({$N, o, {c = true}}))",
    "local v = redis.pcall('GET', $K)\n\
     if type(v) == 'string' then o = o .. said({pcall(cjson.decode, v)}) end",
    "o = o .. redis.sha1hex(o) .. string.format('%.17g', math.sin($N) * math.exp($N / 7))",
    "o = o .. bit.tohex(bit.bxor(#o, $N)) .. (2 ^ 0.5) .. 1 / 3",
    "o = o .. said(redis.pcall('OBJECT', 'ENCODING', $K))",
    "o = o .. said(redis.pcall('SCAN', 0, 'MATCH', P .. '*', 'COUNT', 20))",
    "o = o .. said(redis.pcall('XADD', $K, '*', 'f', #o))",
    "redis.setresp(3); o = o .. said(redis.pcall('HGETALL', $K)); redis.setresp(2)",
    "redis.pcall('SELECT', 1); redis.pcall('SET', $K, o); redis.pcall('SELECT', 0)",
    "o = string.rep(o, $N)",
];
/// Possible ends of a script.
const ENDS: &[&str] = &[
    "return o",
    "return o",
    "return {o, #o, redis.pcall('DBSIZE')}",
    "return redis.error_reply('ERR ' .. #o)",
    "error(o)",
    "return redis.call('NOSUCH', o)",
];
/// Common beginning of all scripts: converts any reply of a command to text.
const HEAD: &str = "local o = ''\n\
    local P = ARGV[1]\n\
    local function said(v)\n\
    if type(v) ~= 'table' then return type(v) == 'string' and v or tostring(v) end\n\
    local s = '{' .. (v.err or v.ok or '')\n\
    for i = 1, #v do s = s .. said(v[i]) .. ',' end\n\
    return s .. '}'\n\
    end\n";
/// Maximum number of pieces in a script.
const MOST_PIECES: usize = 6;
/// Number of libraries of functions.
const LIBRARIES: u32 = 3;

/// Draws a request that runs a script on keys with this prefix, or changes the set of functions.
pub(super) fn command(rng: &mut Rng, prefix: &str) -> Words {
    let first = format!("{prefix}mixed:0");
    let words = match rng.u32(..12) {
        0 => {
            let library = rng.u32(..LIBRARIES);
            let body = body(rng, prefix);
            let text = format!(
                "#!lua name=lib{library}\n\
                 redis.register_function('run{library}', function(KEYS, ARGV)\n{body}\nend)"
            );
            ["FUNCTION", "LOAD", "REPLACE", &text]
                .map(str::to_owned)
                .to_vec()
        }
        1..=3 => {
            let name = format!("run{}", rng.u32(..LIBRARIES));
            ["FCALL", &name, "1", &first, prefix]
                .map(str::to_owned)
                .to_vec()
        }
        _ => {
            let body = body(rng, prefix);
            ["EVAL", &body, "1", &first, prefix]
                .map(str::to_owned)
                .to_vec()
        }
    };
    words.into_iter().map(String::into_bytes).collect()
}

/// Puts a command into a script that goes on for a while after it, and returns its reply.
pub(super) fn around(rng: &mut Rng, command: Words) -> Words {
    let rounds = [0, 10, 30_000][rng.usize(..3)];
    let text = format!("local r = redis.pcall(unpack(ARGV)) for i = 1, {rounds} do end return r");
    let head = [
        b"EVAL".to_vec(),
        text.into(),
        b"1".to_vec(),
        command[1].clone(),
    ];
    head.into_iter().chain(command).collect()
}

/// Whether a request is a script or a change of functions.
pub(super) fn is_script(words: &[Vec<u8>]) -> bool {
    [&b"EVAL"[..], b"FCALL", b"FUNCTION"].contains(&&*words[0])
}

fn body(rng: &mut Rng, prefix: &str) -> String {
    let mut text = HEAD.to_owned();
    for _ in 0..rng.usize(1..=MOST_PIECES) {
        let piece = PIECES[rng.usize(..PIECES.len())];
        // Each piece has its own locals.
        text += &format!("do\n{}\nend\n", fill(rng, piece, prefix));
    }
    text + ENDS[rng.usize(..ENDS.len())]
}

fn fill(rng: &mut Rng, piece: &str, prefix: &str) -> String {
    let mut text = String::new();
    let mut rest = piece;
    while let Some((before, after)) = rest.split_once('$') {
        text += before;
        let (what, after) = after.split_at(1);
        match what {
            "K" => text += &mixed::key(rng),
            "N" => text += &rng.u32(1..6).to_string(),
            _ => {
                let words = mixed::small_command(rng, prefix);
                let words = words
                    .iter()
                    .map(|word| format!("'{}'", word.escape_ascii()));
                text += &words.collect::<Vec<_>>().join(", ");
            }
        }
        rest = after;
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::super::requests;
    use super::*;

    #[test]
    fn all_requests_exist() {
        let mut rng = Rng::with_seed(1);
        for _ in 0..400 {
            let words = command(&mut rng, "a:");
            // This panics for a command that does not exist.
            requests::pipeline(&[words], 0);
        }
    }
}
