//! [`Dialect`]: which JSON commands of a master may have a different result here.
//!
//! Masters replicate these commands verbatim, and the modules of Redis and Valkey agree neither
//! with each other nor entirely with this server.

use std::collections::BTreeSet;

use bailiwick_frame::Args;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_json::Path;
use bailiwick_state_machine::commands::may_create_path;

use super::Result;
use super::link::MasterLink;
use crate::rdb_input::has_long_number;

/// The first version of Redis's module with `json-auto-create-deep-paths`: that of Redis 8.12.
const DEEP_PATHS_VERSION: i64 = 81200;

/// The JSON module of a master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Dialect {
    #[default]
    Redis,
    /// Redis's, if it may create the missing objects of a path.
    RedisWithDeepPaths,
    Valkey,
}

/// One change that a JSON command makes. Only `JSON.MSET` has several.
pub(super) struct JsonWrite<'a> {
    pub(super) key: &'a [u8],
    path: &'a [u8],
}

impl Dialect {
    /// Asks a master for its module. Either server can load the module of the other.
    pub(super) fn of(link: &mut MasterLink<'_>) -> Result<Self> {
        let (is_valkey, version) = match link.call(&[b"INFO", b"modules"])? {
            Resp2Frame::BulkString(info) => {
                let info = String::from_utf8_lossy(&info);
                (
                    info.contains("module:name=json,"),
                    redis_json_version(&info),
                )
            }
            // HELLO lists the modules too, and needs no permission.
            _ => {
                let hello = link.call(&[b"HELLO", b"2"])?;
                (contains_word(&hello, b"json"), version_in(&hello))
            }
        };
        if is_valkey {
            return Ok(Self::Valkey);
        }
        // The setting is fixed at the start. It may be on unless the master says otherwise.
        let has_deep_paths = version >= Some(DEEP_PATHS_VERSION) && {
            let setting = link.call(&[b"CONFIG", b"GET", b"json-auto-create-deep-paths"])?;
            !contains_word(&setting, b"no")
        };
        Ok(match has_deep_paths {
            true => Self::RedisWithDeepPaths,
            false => Self::Redis,
        })
    }

    /// Whether a JSON command that succeeded on the master has the same result here, for every
    /// document. `name` is in lower case.
    pub(super) fn agrees_on(self, name: &[u8], args: Args<'_>) -> bool {
        let mut keys = BTreeSet::new();
        let agrees = |write: JsonWrite<'_>| match self {
            Self::Redis | Self::RedisWithDeepPaths => Path::parse(write.path).is_ok_and(|path| {
                // A group notices that a path matches nothing, but not that it matches too little.
                let may_match_more = self == Self::RedisWithDeepPaths
                    && !path.is_singular()
                    && may_create_path(name, args);
                name != b"json.numpowby" && path.is_portable() && !may_match_more
            }),
            Self::Valkey => valkey_agrees(name, write.path, args.len()),
        };
        let stride = if name == b"json.mset" { 3 } else { 1 };
        let mut values = args.iter().skip(3).step_by(stride);
        json_writes(name, args).all(|write| keys.insert(write.key) && agrees(write))
            && (self != Self::Valkey || !values.any(has_long_number))
    }

    /// Whether the master removes the key's expiry, which the same command keeps here.
    pub(super) fn removes_expiry(self, name: &[u8], write: &JsonWrite<'_>) -> bool {
        self == Self::Valkey
            && matches!(name, b"json.set" | b"json.mset")
            && Path::is_root(write.path)
    }
}

/// The changes of a JSON command whose `name` is in lower case.
pub(super) fn json_writes<'a>(
    name: &[u8],
    args: Args<'a>,
) -> impl Iterator<Item = JsonWrite<'a>> + use<'a> {
    let count = if name == b"json.mset" { usize::MAX } else { 1 };
    let omits_path = name == b"json.strappend" && args.len() == 3;
    (1..args.len())
        .step_by(3)
        .take(count)
        .map(move |at| JsonWrite {
            key: args.arg(at),
            path: args.get(at + 1).filter(|_| !omits_path).unwrap_or(b"."),
        })
}

/// Lists what is known to agree, so that anything else is fetched.
fn valkey_agrees(name: &[u8], path: &[u8], words: usize) -> bool {
    let Some(depth) = depth_of_simple_path(path) else {
        return false;
    };
    match name {
        b"json.set" | b"json.mset" | b"json.arrappend" | b"json.strappend" | b"json.toggle" => true,
        b"json.arrpop" => words <= 3,
        // Valkey keeps a document whose last member is removed.
        b"json.del" | b"json.forget" => depth != 1,
        _ => false,
    }
}

/// The number of steps of a path that has only simple names and non-negative indexes.
fn depth_of_simple_path(path: &[u8]) -> Option<usize> {
    if Path::is_root(path) {
        return Some(0);
    }
    let is_simple = |step: &[u8]| match step {
        [index @ .., b']'] => !index.is_empty() && index.iter().all(u8::is_ascii_digit),
        [] | [b'0'..=b'9', ..] => false,
        name => name
            .iter()
            .all(|it| it.is_ascii_alphanumeric() || *it == b'_'),
    };
    let ([b'$', b'.' | b'[', steps @ ..] | [b'.' | b'[', steps @ ..] | steps) = path;
    let mut steps = steps.split(|it| matches!(it, b'.' | b'['));
    steps.try_fold(0, |depth, step| is_simple(step).then_some(depth + 1))
}

fn redis_json_version(info: &str) -> Option<i64> {
    let (_, rest) = info.split_once("module:name=ReJSON,ver=")?;
    rest.split([',', '\r', '\n']).next()?.parse().ok()
}

/// The version of Redis's module in a reply to HELLO, where it is `name ReJSON ver N`.
fn version_in(reply: &Resp2Frame) -> Option<i64> {
    let Resp2Frame::Array(parts) = reply else {
        return None;
    };
    match &parts[..] {
        [_, name, _, Resp2Frame::Integer(version), ..] if contains_word(name, b"ReJSON") => {
            Some(*version)
        }
        _ => parts.iter().find_map(version_in),
    }
}

fn contains_word(reply: &Resp2Frame, word: &[u8]) -> bool {
    match reply {
        Resp2Frame::BulkString(text) => text == word,
        Resp2Frame::Array(parts) => parts.iter().any(|it| contains_word(it, word)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::RequestBuf;

    use super::*;

    #[test]
    fn commands_are_trusted_only_where_the_dialects_agree() {
        for (line, redis, valkey) in [
            ("json.set k $ {}", true, true),
            ("json.set k a.b[2] 1 NX", true, true),
            ("json.strappend k \"x\"", true, true),
            ("json.del k", true, true),
            ("json.del k $.a.b", true, true),
            ("json.mset a $ 1 12345678901234567890123 $.x 2", true, true),
            ("json.set k $ 12345678901234567890123", true, false),
            ("json.del k $.a", true, false),
            ("json.del k $.a[-9]", true, false),
            ("json.del k $.u[?(@.s!=1)]", true, false),
            ("json.clear k $.a", true, false),
            ("json.arrtrim k $.a 0 -1", true, false),
            ("json.del k $..a", false, false),
            ("json.del k $[0,0]", false, false),
            ("json.mset a $ {} a $.x 2", false, false),
        ] {
            let request = RequestBuf::of(line.split(' ').map(str::as_bytes));
            let agrees = |it: Dialect| it.agrees_on(request.get(0).arg(0), request.get(0));
            let found = [Dialect::Redis, Dialect::Valkey].map(agrees);
            assert_eq!(found, [redis, valkey], "{line}");
        }
    }
}
