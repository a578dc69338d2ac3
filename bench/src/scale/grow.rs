//! `scale grow`: three nodes under load become six by `--join`, and three again by `CLUSTER DRAIN`.
//!
//! Data is counted in copies of keys. Each of three nodes has every key and each of six has half of
//! them, so either change needs one and a half copies for a key.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::slots::{SLOTS, holder_of, keys_by_group, slot_of};
use serde::Serialize;

use super::clients::{CheckedLoad, HASH, fill_hash};
use super::key;
use super::nodes::{JoinedNodes, Placement, REGION};
use crate::node_program::NodeProgram;
use crate::report::{self, Machine, Table, figure};
use crate::stats::quantile;

const NECESSARY_COPIES: f64 = 1.5;

/// The arguments of `scale grow`.
#[derive(Debug, clap::Args)]
pub(crate) struct ResizeArgs {
    #[command(flatten)]
    node: NodeProgram,
    /// Keys, with values of 64 bytes
    #[arg(long, default_value_t = 300_000)]
    keys: usize,
    /// Fields of a hash that is written all the time and has to move; 0 is no hash
    #[arg(long, default_value_t = 0)]
    hash_fields: usize,
    /// Requests per second on random keys, half of them writes
    #[arg(long, default_value_t = 1000.0)]
    rate: f64,
    /// Clients, half of them cluster clients
    #[arg(long, default_value_t = 12)]
    clients: usize,
    /// Length of the quiet stretch before, in seconds
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// What has travelled.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Travelled {
    /// Keys whose slot has changed its group.
    keys_in_moved_slots: u64,
    /// These, once for each member of their new group.
    copies_by_moves: u64,
    /// Keys that groups had when they got a member.
    copies_to_new_members: u64,
    moves_of_the_hash: u64,
}

#[derive(Debug, Serialize)]
struct Stretch {
    name: &'static str,
    seconds: f64,
    requests: usize,
    errors: u64,
    first_error: Option<String>,
    wrong_answers: u64,
    p999_ms: f64,
    longest_ms: f64,
    longest_on_hash_ms: f64,
    keys_by_group: Vec<u64>,
    travelled: Travelled,
}

pub(super) fn run(args: &ResizeArgs) -> Result<()> {
    ensure!(
        (1..=args.keys).contains(&args.clients),
        "at least one client is needed, and a key for each"
    );
    let mut nodes = JoinedNodes::start(&args.node, 3)?;
    let (stretches, lost) = measure(args, &mut nodes).map_err(|it| nodes.explain(it))?;
    print!("{}", table(&stretches, args.keys as f64).render());
    println!("\nkeys and fields that are not as last written: {lost}");
    let data = serde_json::json!({
        "machine": Machine::this(),
        "keys": args.keys,
        "hash_fields": args.hash_fields,
        "stretches": stretches,
        "lost": lost,
    });
    report::write_json(&serde_json::to_string_pretty(&data)?, args.json.as_deref())
}

fn measure(args: &ResizeArgs, nodes: &mut JoinedNodes) -> Result<(Vec<Stretch>, usize)> {
    nodes.order(&format!("GROUP SET root REGIONS {REGION}:3"))?;
    nodes.order(&format!("PREFIX SET  SPREAD REGION {REGION}"))?;
    nodes.settle(3, drop)?;
    nodes.fill(args.keys)?;
    fill_hash(&mut nodes.connect()?, args.hash_fields)?;
    nodes.settle(3, drop)?;
    let mut in_slot = vec![0; SLOTS.into()];
    (0..args.keys).for_each(|number| in_slot[usize::from(slot_of(&key(number)))] += 1);
    let sizes = (args.keys, args.hash_fields);
    let load = CheckedLoad::start(nodes, args.clients, args.rate, sizes)?;
    let mut stretch = |name, groups, change: &dyn Fn(&mut JoinedNodes) -> Result<()>| {
        eprintln!("{name}");
        let (mut before, began) = (nodes.placement()?, Instant::now());
        let mut travelled = Travelled::default();
        change(nodes)?;
        let ended = nodes.settle(groups, |now| {
            travelled.add(&before, &now, &in_slot, args.hash_fields > 0);
            before = now;
        })?;
        let seen = load.take();
        let waits = || seen.waits_ms.iter().chain(&seen.hash_waits_ms).copied();
        anyhow::Ok(Stretch {
            name,
            seconds: (ended - began).as_secs_f64(),
            requests: waits().count(),
            errors: seen.errors,
            first_error: seen.first_error.clone(),
            wrong_answers: seen.wrong_answers,
            p999_ms: quantile(waits(), 0.999),
            longest_ms: quantile(waits(), 1.0),
            longest_on_hash_ms: quantile(seen.hash_waits_ms.iter().copied(), 1.0),
            keys_by_group: keys_by_group(&before.ranges).into_values().collect(),
            travelled,
        })
    };
    let quiet = Duration::try_from_secs_f64(args.seconds)?;
    let stretches = vec![
        stretch("quiet", 3, &|_| {
            std::thread::sleep(quiet);
            Ok(())
        })?,
        stretch("3 to 6", 6, &|nodes| (0..3).try_for_each(|_| nodes.add()))?,
        stretch("6 to 3", 3, &|nodes| drain(nodes, args.hash_fields > 0))?,
    ];
    Ok((stretches, load.count_lost(&mut nodes.connect()?)?))
}

/// Drains the new nodes, or those that have the hash, since the planner would spare it a move.
fn drain(nodes: &mut JoinedNodes, has_hash: bool) -> Result<()> {
    let placement = nodes.placement()?;
    let holder = holder_of(&placement.ranges, slot_of(HASH));
    let holders = holder.and_then(|group| placement.members.get(group));
    let leaving = match has_hash {
        true => &holders.context("no group has the hash")?[..],
        false => &[4, 5, 6],
    };
    (leaving.iter()).try_for_each(|node| nodes.order(&format!("CLUSTER DRAIN {node}")))
}

impl Travelled {
    fn add(&mut self, before: &Placement, now: &Placement, in_slot: &[u64], has_hash: bool) {
        for (old, new) in
            (before.ranges.iter()).flat_map(|old| now.ranges.iter().map(move |new| (old, new)))
        {
            let first = *old.slots.start().max(new.slots.start());
            let slots = first..=*old.slots.end().min(new.slots.end());
            let keys: u64 = slots.clone().map(|it| in_slot[usize::from(it)]).sum();
            let members = now.members.get(&new.group).map_or(&[][..], Vec::as_slice);
            if old.group != new.group {
                self.keys_in_moved_slots += keys;
                self.copies_by_moves += keys * members.len() as u64;
                self.moves_of_the_hash += u64::from(has_hash && slots.contains(&slot_of(HASH)));
            } else if let Some(earlier) = before.members.get(&old.group) {
                let added = members.iter().filter(|it| !earlier.contains(it));
                self.copies_to_new_members += keys * added.count() as u64;
            }
        }
    }
}

fn table(stretches: &[Stretch], keys: f64) -> Table {
    let names = stretches.iter().map(|it| it.name);
    let mut table = Table::new(1, &Vec::from_iter([""].into_iter().chain(names)));
    let mut row = |name: &str, decimals, of: &dyn Fn(&Stretch) -> f64| {
        let cells = stretches.iter().map(|it| figure(of(it), decimals));
        table.row([name.to_owned()].into_iter().chain(cells).collect());
    };
    row("seconds", 1, &|it| it.seconds);
    row("requests", 0, &|it| it.requests as f64);
    row("errors", 0, &|it| it.errors as f64);
    row("wrong answers", 0, &|it| it.wrong_answers as f64);
    row("p99.9, ms", 1, &|it| it.p999_ms);
    row("longest request, ms", 1, &|it| it.longest_ms);
    row("longest on the hash, ms", 1, &|it| it.longest_on_hash_ms);
    row("moves of the hash", 0, &|it| {
        it.travelled.moves_of_the_hash as f64
    });
    row("keys of a group, most % off even", 1, &|it| {
        let even = keys / it.keys_by_group.len() as f64;
        let off = |keys: &u64| (*keys as f64 / even - 1.0).abs() * 100.0;
        quantile(it.keys_by_group.iter().map(off), 1.0)
    });
    row("keys in moved slots / half of all", 2, &|it| {
        it.travelled.keys_in_moved_slots as f64 / (keys / 2.0)
    });
    row("copies to new members / necessary", 2, &|it| {
        it.travelled.copies_to_new_members as f64 / (keys * NECESSARY_COPIES)
    });
    row("all copies / necessary", 2, &|it| {
        let copies = it.travelled.copies_by_moves + it.travelled.copies_to_new_members;
        copies as f64 / (keys * NECESSARY_COPIES)
    });
    table
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::slots::HeldSlots;

    use super::*;

    fn placement(last_of_a: u16, a: [i64; 3]) -> Placement {
        let held = |slots, group: &str| HeldSlots {
            slots,
            group: group.to_owned(),
            keys: None,
            is_moving: false,
        };
        Placement {
            ranges: vec![held(0..=last_of_a, "a"), held(last_of_a + 1..=9, "b")],
            members: [("a".to_owned(), a.to_vec()), ("b".to_owned(), vec![4, 5])].into(),
        }
    }

    #[test]
    fn moved_slots_and_new_members_both_count_as_copies() {
        let mut travelled = Travelled::default();
        let (before, now) = (placement(7, [1, 2, 3]), placement(4, [1, 2, 6]));
        travelled.add(&before, &now, &[10; 10], true);
        let expected = Travelled {
            keys_in_moved_slots: 30,
            copies_by_moves: 60,
            copies_to_new_members: 50,
            moves_of_the_hash: 0,
        };
        assert_eq!(travelled, expected);
    }
}
