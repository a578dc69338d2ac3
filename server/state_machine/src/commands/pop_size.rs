//! The size of what a pop would remove, so that a node can refuse one whose reply it would drop.

use bailiwick_frame::Args;
use bailiwick_keyspace::{Keyspace, Object, list};

use super::Command;
use super::list::outermost;
use super::list_move::ListMultiPop;
use super::parse::non_negative;
use super::sorted_set::remove::{End, SortedSetMultiPop};

/// Returns a low estimate for the reply of a pop with a count, if its value has pages. Reads none.
/// The result differs between replicas, so no logged command may use it.
#[must_use]
pub fn popped_bytes(
    keyspace: &Keyspace,
    database: usize,
    command: &Command,
    args: Args<'_>,
    now_ms: impl Fn() -> i64,
) -> Option<usize> {
    let (type_name, from, count) = parse_pop(command.name, args)?;
    let mut keys = command.keys.indexes(args);
    let entry = keys.find_map(|at| {
        let entry = keyspace.entry(database, args.get(at)?);
        entry.filter(|it| !it.is_expired(now_ms()))
    });
    let entry = entry.filter(|it| it.is_paged() && it.type_name() == type_name)?;
    let ranks = outermost(0..entry.value().elements()?.len(), from, count);
    let (value, mut bytes) = (entry.resident_object().and_then(Object::paged)?, None);
    // The last tree of a sorted set is that by score.
    value.trees(&mut |tree| bytes = Some(tree.content_within(ranks.clone())));
    bytes.filter(|it| *it > 0)
}

fn parse_pop(name: &str, args: Args<'_>) -> Option<(&'static str, list::End, u64)> {
    use list::End::{Back, Front};
    let count = || non_negative(args.get(2)?).ok();
    Some(match name {
        "lpop" => ("list", Front, count()?),
        "rpop" => ("list", Back, count()?),
        // The first members in hash order are a random sample.
        "spop" => ("set", Front, count()?),
        "zpopmin" => ("zset", Front, count()?),
        "zpopmax" => ("zset", Back, count()?),
        "lmpop" | "blmpop" => {
            let pop = ListMultiPop::parse(args, 1 + usize::from(name == "blmpop")).ok()?;
            ("list", pop.from, pop.count)
        }
        "zmpop" | "bzmpop" => {
            let pop = SortedSetMultiPop::parse(args, 1 + usize::from(name == "bzmpop")).ok()?;
            match pop.end {
                End::Lowest => ("zset", Front, pop.count as u64),
                End::Highest => ("zset", Back, pop.count as u64),
            }
        }
        _ => return None,
    })
}
