//! Brings the slots of spread prefixes to their groups before the keys come, since no single group may
//! have room for all.
//!
//! The planner divides an empty prefix by the number of slots, whatever their keys will take. So with
//! the same groups, all slots are steered to where they were, and released when they have their keys.

use std::collections::BTreeSet;

use bailiwick_backup::restore::Image;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::slot_range::{SlotRange, quoted, runs};
use bailiwick_replication::GroupId;
use bailiwick_services::node_client::{NodeClient, NodeError};

use super::destination::DestinationStatus;
use super::groups::is_of_region;
use super::orders::{
    ShapeOrder, await_none, field, group_name, items, query, text_field, words_of,
};
use crate::progress::Progress;

/// The words after `SPREAD`, if the prefix was spread.
pub(super) fn rule_of(image: &Image, prefix: &[u8]) -> Option<String> {
    let rule = &image.root().authority.placement().spreads.get(prefix)?.rule;
    // The log has the numbers of the groups.
    let words = rule.split(' ').filter_map(|word| match word.parse() {
        Ok(id) if rule.starts_with("GROUPS") => group_name(image, GroupId(id)),
        _ => Some(word.to_owned()),
    });
    let is_spread = image.states().any(|it| it.authority.is_spread(prefix));
    is_spread.then(|| Vec::from_iter(words).join(" "))
}

/// The command that sets a rule, and returns all slots to the planner.
pub(super) fn order_of(prefix: &[u8], rule: &str) -> ShapeOrder {
    let verb = if prefix.is_empty() { "SET" } else { "CREATE" };
    ShapeOrder::of_prefix(verb, prefix, words_of(&format!("SPREAD {rule}")))
}

/// Steers slots to where they were, and returns the commands that are due after the keys.
pub(super) fn steer(
    client: &mut NodeClient,
    image: &Image,
    progress: &mut Progress,
) -> Result<Vec<ShapeOrder>, NodeError> {
    let mut later = Vec::new();
    let spreads = &image.root().authority.placement().spreads;
    if spreads.is_empty() {
        return Ok(later);
    }
    let shape = DestinationStatus::ask(client)?;
    for (prefix, spread) in spreads {
        let info = query(client, &[b"PREFIX", b"INFO", prefix])?;
        let rule = rule_of(image, prefix);
        let Some(rule) = rule.filter(|it| text_field(&info, "spread") == Some(it.as_str())) else {
            continue;
        };
        let old = image.states().flat_map(|it| it.authority.ranges_of(prefix));
        let old = BTreeSet::from_iter(old.filter_map(|(range, it)| {
            Some((
                range,
                group_name(image, it.moving.map_or(it.group, |it| it.to))?,
            ))
        }));
        let groups = BTreeSet::from_iter(old.iter().map(|it| it.1.as_str()));
        let by_hand = moves(
            prefix,
            old.iter().filter(|it| spread.steered.contains(&it.0)),
        );
        if (shape.is_paused() || holders(&info).is_subset(&groups))
            && groups.iter().all(|it| shape.group(it).is_some())
        {
            for order in moves(prefix, old.iter()) {
                if let Some(reply) = order.send(client)? {
                    order.leave_out(reply, progress);
                }
            }
            later.push(order_of(prefix, &rule));
            later.extend(by_hand);
        } else {
            for order in by_hand {
                order.offer(client, progress)?;
            }
        }
        await_slots(client, prefix, shape.is_paused(), progress)?;
    }
    Ok(later)
}

/// Waits until the slots of a prefix are in the groups of the rule that it has at the destination.
pub(super) fn await_slots(
    client: &mut NodeClient,
    prefix: &[u8],
    is_paused: bool,
    progress: &mut Progress,
) -> Result<(), NodeError> {
    await_none(&format!("slots of {}", quoted(prefix)), progress, |_| {
        let info = query(client, &[b"PREFIX", b"INFO", prefix])?;
        let Some((kind, names)) = text_field(&info, "spread").and_then(|it| it.split_once(' '))
        else {
            return Ok(usize::from(!ranges(&info).is_empty()));
        };
        let is_steered = |run: &Resp2Frame| field(run, "steered") == Some(&Resp2Frame::Integer(1));
        let has_share = |group: &str| match kind {
            "REGION" => is_of_region(group, names),
            _ => names.split(' ').any(|it| it == group),
        };
        let is_undivided = kind == "GROUPS"
            && holders(&info).len() < names.split(' ').count()
            && !ranges(&info).iter().any(is_steered);
        let unsettled = ranges(&info).iter().filter(|run| {
            let is_stray = is_undivided || !text_field(run, "group").is_some_and(has_share);
            text_field(run, "moving-to").is_some() || is_stray && !is_paused && !is_steered(run)
        });
        Ok(unsettled.filter_map(slot_count).sum())
    })
}

fn moves<'a>(
    prefix: &[u8],
    owners: impl Iterator<Item = &'a (SlotRange, String)>,
) -> Vec<ShapeOrder> {
    let orders = runs(owners.cloned())
        .into_iter()
        .map(|(first, last, group)| {
            let options = format!("SLOTS {}-{} GROUP {group}", first.first(), last.last());
            ShapeOrder::of_prefix("MOVE", prefix, words_of(&options))
        });
    orders.collect()
}

fn ranges(info: &Resp2Frame) -> &[Resp2Frame] {
    field(info, "ranges").map(items).unwrap_or_default()
}

fn holders(info: &Resp2Frame) -> BTreeSet<&str> {
    ranges(info)
        .iter()
        .filter_map(|it| text_field(it, "group"))
        .collect()
}

fn slot_count(run: &Resp2Frame) -> Option<usize> {
    let (first, last) = text_field(run, "slots")?.split_once('-')?;
    Some(last.parse::<usize>().ok()?.abs_diff(first.parse().ok()?) + 1)
}
