//! `_TRIMFEED`, with which a leader frees memory before it evicts keys or refuses writes.

use bailiwick_authority::policy::{FEED_DATABASE, Feed};
use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::stream::Stream;

use crate::commands::effects::Effects;
use crate::commands::internal::authority::number;
use crate::commands::key_change::class;
use crate::commands::{Outcome, WriteContext};

/// Trims a stream unless it has lost its rule, or has been frozen, since the leader chose it. Like the
/// feed itself, this does not wait for the locks of consumers.
pub(super) fn trim_feed(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (name, kept_bytes, counters) = (args.arg(1), number(args, 2)?, ctx.counters);
    let is_trimmed = Feed::of_stream(ctx.authority.policies(), ctx.database, name).is_some()
        && ctx.authority.may_append(name)
        && ctx
            .peek_object::<Stream>(name)?
            .is_some_and(|it| it.entry_bytes() > kept_bytes);
    if is_trimmed {
        ctx.edit(name, |stream: &mut Stream| {
            stream.trim_to_bytes(kept_bytes, 0);
            record_effect(&counters.effects, name, stream);
            ((), 1)
        })?;
        counters.effects.account_for(1);
        counters
            .key_changes
            .name_last(name, (class::STREAM, "xtrim"));
    }
    out.ok();
    Ok(())
}

/// Tells Redis replicas the length to which a stream was trimmed.
pub(super) fn record_effect(effects: &Effects, name: &[u8], stream: &Stream) {
    if effects.is_on() {
        let len = stream.len().to_string();
        effects.push(FEED_DATABASE, &[b"XTRIM", name, b"MAXLEN", len.as_bytes()]);
    }
}
