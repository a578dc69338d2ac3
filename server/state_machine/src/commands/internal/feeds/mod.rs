//! Feeds: the changes of keys, as entries of streams. `docs/internals/feeds.md` has the design.
//!
//! While an item of the log runs, its changes are only [recorded](crate::commands::key_change), so whatever
//! undoes a script also takes them back. At its end, `append` turns the records into entries. `marks`
//! has the events about a whole prefix, `value` the fields about new values, and `gap` tells consumers
//! that they have missed entries. `trim` frees memory.

mod append;
mod gap;
mod marks;
mod trim;
mod value;

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::stream::Stream;
use bytes::Bytes;

pub(crate) use append::{append_changes, append_item, catch_up, keys_to_describe};
pub(crate) use gap::check_position;
pub(crate) use marks::{adopt_rules, around_flush, mark_thawed};
pub(crate) use value::{NewState, NewStates};

use super::authority::MALFORMED;
use crate::commands::context::held;
use crate::commands::flags::{LEVEL_7, LEVEL_8, UNSYNCED};
use crate::commands::{Change, Command, CommandError, DEFAULT, Outcome, ReadContext};
use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_authority::policy::{FEED_DATABASE, Feed, Policies};

pub(crate) static COMMANDS: &[Command] = &[
    // For the owner of the prefix: prefix policies -> OK, or why it cannot have its feed.
    DEFAULT.with(LEVEL_7).query("_checkfeed", 3, check_feed),
    // From the leader: stream bytes-to-keep -> OK.
    DEFAULT
        .with(LEVEL_8 | UNSYNCED)
        .step("_trimfeed", 3, Change::Any, trim::trim_feed),
];

fn check_feed(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (version, content) = (0, Bytes::copy_from_slice(args.arg(2)));
    let policies = Policies::decode(ClusterTable { version, content }).map_err(|_| MALFORMED)?;
    let feed = Feed::of(&policies, args.arg(1)).ok_or(MALFORMED)?;
    ctx.authority.check_feed(&policies, feed)?;
    for name in ctx.authority.streams_of(feed, |_| false) {
        let entry = ctx.keyspace.get(FEED_DATABASE, &name, ctx.now_ms);
        if entry.is_some_and(|it| held::<Stream>(it).is_err()) {
            return Err(CommandError::composed(format!(
                "WRONGTYPE The key '{}' is no stream; delete it, or give the feed another name",
                name.escape_ascii()
            )));
        }
    }
    out.ok();
    Ok(())
}
