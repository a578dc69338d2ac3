//! Tells a consumer that a feed was trimmed past its position.

use bailiwick_authority::policy::{Feed, Policies};
use bailiwick_keyspace::StreamId;
use bailiwick_keyspace::stream::Stream;

use crate::commands::{CommandError, Outcome, ReadContext};

/// Refuses to read a feed from behind an entry whose successor is gone. 0-0 asks for whatever is left.
pub(crate) fn check_position(
    ctx: &ReadContext<'_>,
    key: &[u8],
    stream: &Stream,
    behind: StreamId,
) -> Outcome {
    let is_feed = |policies: &Policies| Feed::of_stream(policies, ctx.database, key).is_some();
    // The steps of a transaction across groups run under an authority without rules.
    let is_feed = is_feed(ctx.authority.policies()) || ctx.counters.key_changes.has_rules(is_feed);
    match is_feed && behind != StreamId::MIN && has_gap(stream, behind) {
        true => Err(CommandError::composed(format!(
            "TRIMMED The feed '{}' no longer has all entries after {behind}; begin again with the \
             present keys",
            key.escape_ascii()
        ))),
        false => Ok(()),
    }
}

fn has_gap(stream: &Stream, behind: StreamId) -> bool {
    let first = stream.first_id();
    match stream.len() as u64 {
        // The mark at its beginning tells consumers of an earlier stream.
        len if len == stream.entries_added() => false,
        0 => behind < stream.last_id(),
        _ => behind < first && behind.seq.wrapping_add(1) != first.seq,
    }
}
