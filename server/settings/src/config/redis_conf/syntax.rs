//! A line of a `redis.conf` as words, and back. Quotes and escapes are those of inline requests.

use bailiwick_frame::{Limits, Parser, Requests};

/// The words of a directive, its name first.
pub(super) type Directive = Vec<Vec<u8>>;

/// Parameters whose value may be several words without quotes around them.
const LISTS: &[&str] = &[
    "bind",
    "client-output-buffer-limit",
    "cluster-slot-stats-enabled",
    "http-hosts",
    "http-origins",
    "latency-tracking-info-percentiles",
    "oom-score-adj-values",
    "rdma-bind",
    "replicaof",
    "save",
    "sentinel-master-names",
    "shutdown-on-sigint",
    "shutdown-on-sigterm",
];

/// Whether a parameter takes several words.
pub(super) fn is_list(name: &str) -> bool {
    LISTS.contains(&name)
}

/// Splits a line; a comment or an empty line has no words. `None` if its quotes are unbalanced.
pub(super) fn split(line: &[u8]) -> Option<Directive> {
    let line = line.trim_ascii();
    if line.is_empty() || line.starts_with(b"#") {
        return Some(Vec::new());
    }
    // The space keeps a leading `*` from announcing an array.
    let (mut buffer, mut requests) = ([b" ", line, b"\n"].concat(), Requests::default());
    let limits = Limits {
        max_inline_bytes: buffer.len(),
        ..Limits::default()
    };
    let parsed = Parser::default().parse(&mut buffer, &limits, 1, &mut requests);
    parsed.ok()?;
    let words = (0..requests.len()).flat_map(|at| requests.args(at, &buffer).iter());
    Some(words.map(<[u8]>::to_vec).collect())
}

/// Returns a line that [`split`] turns into the name and these words.
pub(super) fn join<'a>(name: &str, words: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let needs_no_quotes = |byte: &u8| byte.is_ascii_graphic() && !b"\"'".contains(byte);
    let mut line = name.as_bytes().to_vec();
    for word in words {
        line.push(b' ');
        if !word.is_empty() && word.iter().all(needs_no_quotes) {
            line.extend_from_slice(word);
        } else {
            line.extend(format!("\"{}\"", word.escape_ascii()).bytes());
        }
    }
    line
}

/// Returns the name of a directive as the tables spell it.
pub(super) fn name_of(word: &[u8]) -> String {
    String::from_utf8_lossy(word).to_ascii_lowercase()
}
