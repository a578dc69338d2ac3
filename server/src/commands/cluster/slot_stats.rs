//! CLUSTER SLOT-STATS: the number of keys in this node's slots.
//!
//! Keys are counted when a client asks, so that writes need not compute slots.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use bailiwick_cluster::routing::slots::{SLOTS, slot_of};
use bailiwick_frame::Args;
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_state_machine::commands::CommandError;

use super::visit_keys;
use crate::commands::{NodeContext, NodeOutcome};

const BAD_LIMIT: CommandError =
    CommandError::text("ERR Limit has to lie in between 1 and 16384 (maximum number of slots).");

/// The slots that a request asks for.
enum SlotSelection {
    Range(RangeInclusive<u16>),
    Ordered { limit: u16, ascends: bool },
}

pub(crate) fn slot_stats(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (topology, args) = (super::shown_topology(context)?, context.args);
    let selection = match &*args.arg(2).to_ascii_lowercase() {
        b"slotsrange" if args.len() == 5 => range(args)?,
        b"orderby" => order(args)?,
        _ => return Err(context.subcommand_error()),
    };
    let (node, database) = (context.node.clone(), context.session.database);
    context.blocking(move |out| {
        let mut counts = vec![0; SLOTS.into()];
        visit_keys(&node, database, &mut |key| {
            counts[usize::from(slot_of(key))] += 1;
            true
        });
        let own = topology
            .slots_of(topology.me)
            .into_iter()
            .flat_map(|(first, last)| first..=last);
        let mut rows: Vec<(u16, i64)> = own.map(|slot| (slot, counts[usize::from(slot)])).collect();
        rows.sort_unstable();
        match selection {
            SlotSelection::Range(range) => rows.retain(|(slot, _)| range.contains(slot)),
            SlotSelection::Ordered { limit, ascends } => {
                rows.sort_by_key(|&(_, keys)| Reverse(if ascends { -keys } else { keys }));
                rows.truncate(limit.into());
            }
        }
        out.array(rows.len());
        for (slot, keys) in rows {
            out.array(2);
            out.integer(slot.into());
            out.map(1);
            out.bulk(b"key-count");
            out.integer(keys);
        }
        Ok(())
    })
}

fn number_in(word: &[u8], range: RangeInclusive<u16>) -> Option<u16> {
    u16::try_from(parse_canonical_int(word)?)
        .ok()
        .filter(|it| range.contains(it))
}

fn range(args: Args<'_>) -> Result<SlotSelection, CommandError> {
    match [3, 4].map(|at| number_in(args.arg(at), 0..=SLOTS - 1)) {
        [Some(first), Some(last)] if first <= last => Ok(SlotSelection::Range(first..=last)),
        [Some(first), Some(last)] => Err(CommandError::composed(format!(
            "ERR Start slot number {first} is greater than end slot number {last}"
        ))),
        _ => Err(CommandError::text("ERR Invalid or out of range slot")),
    }
}

fn order(args: Args<'_>) -> Result<SlotSelection, CommandError> {
    if !args.arg(3).eq_ignore_ascii_case(b"key-count") {
        return Err(CommandError::text(
            "ERR Unrecognized sort metric for ORDERBY.",
        ));
    }
    let (mut limit, mut ascends, mut words) = (None, None, args.iter().skip(4));
    while let Some(word) = words.next() {
        let is_repeated = match &*word.to_ascii_lowercase() {
            b"limit" => {
                let number = number_in(words.next().ok_or(CommandError::Syntax)?, 1..=SLOTS);
                limit.replace(number.ok_or(BAD_LIMIT)?).is_some()
            }
            b"asc" => ascends.replace(true).is_some(),
            b"desc" => ascends.replace(false).is_some(),
            _ => return Err(CommandError::Syntax),
        };
        if is_repeated {
            return Err(CommandError::text(
                "ERR Multiple filters of the same type are disallowed.",
            ));
        }
    }
    Ok(SlotSelection::Ordered {
        limit: limit.unwrap_or(SLOTS),
        ascends: ascends.unwrap_or(false),
    })
}
