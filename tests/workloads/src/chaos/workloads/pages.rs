//! Collections that are large enough for pages hold exactly what their history says.
//!
//! A home has a counter, a list, a stream, a hash and a sorted set. When the counter is at `turn`,
//! each holds the elements `turn..turn + LENGTH`. A transaction that watches the counter advances
//! them all, so every reply is known, whatever became of earlier attempts.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::field;
use fastrand::Rng;

use super::support::lines;
use super::{Caller, Context, Workload, WorkloadKind, pick};
use crate::chaos::features::MOVING;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "pages",
    fits: |_| true,
    set_up,
};

/// With elements of 500 bytes, this is twice the size from which a value is paged.
const LENGTH: u64 = 512;
/// Scatters the scores. It is odd, so that each rank occurs once.
const STRIDE: u64 = 197;
/// The collections of one home have more pages than this once they are cold.
const PAGES_MIN: u64 = 32;
/// Creates the state of turn 0, unless an earlier attempt has.
const FILL: &str = "
    if not redis.call('SET', KEYS[1], 0, 'NX') then return end
    for number = 0, ARGV[1] - 1 do
        local element = string.rep(string.format('%09d,', number), 50)
        redis.call('RPUSH', KEYS[2], element)
        redis.call('XADD', KEYS[3], number .. '-1', 'f', element)
        redis.call('HSET', KEYS[4], number, element)
        redis.call('ZADD', KEYS[5], number * ARGV[2] % ARGV[1], element)
    end
    redis.call('XGROUP', 'CREATE', KEYS[3], 'workers', 0)";

/// A command, and the words of its reply.
type Exchange = (String, String);

struct Pages(Vec<Collections>);

struct Collections {
    keys: [String; 5],
    acknowledged_turn: AtomicU64,
}

fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
    let others = context.homes().into_iter().filter(|it| *it != MOVING);
    let mut all = Vec::new();
    for home in rng.choose_multiple(others, 2).into_iter().chain([MOVING]) {
        let keys =
            ["turn", "list", "stream", "hash", "zset"].map(|it| format!("{home}{{pages}}{it}"));
        let head = ["EVAL", FILL, "5"].map(String::from);
        let numbers = [LENGTH, STRIDE].map(|it| it.to_string());
        context.insist(1, &[&head[..], &keys[..], &numbers[..]].concat())?;
        all.push(Collections {
            keys,
            acknowledged_turn: AtomicU64::new(0),
        });
    }
    Ok(Box::new(Pages(all)))
}

impl Workload for Pages {
    fn step(&self, _: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let home = pick(&self.0, rng);
        let (counter, least) = (&home.keys[0], home.acknowledged_turn.load(SeqCst));
        let Some(watched) = ask_all(caller, &lines(&format!("WATCH {counter}; GET {counter}")))
        else {
            return Ok(false);
        };
        let turn = turn_in(&watched[1], least)?;
        let count = rng.u64(1..40);
        let (reads, writes) = (
            home.reads(turn, rng.u64(..=LENGTH - count), count),
            home.writes(turn),
        );
        let Some(read) = ask_all(caller, &commands(&reads)) else {
            return Ok(false);
        };
        let Ok(Value::List(written)) = caller.transaction(&commands(&writes)) else {
            return Ok(false);
        };
        home.acknowledged_turn.fetch_max(turn + 1, SeqCst);
        // Only the commit proves that the reads were of this turn.
        compare(&reads, &read)?;
        compare(&writes, &written)?;
        Ok(true)
    }

    fn check(&self, context: &Context) -> Result<()> {
        for home in &self.0 {
            let counter = context.order(&format!("GET {}", home.keys[0]))?;
            let turn = turn_in(&counter, home.acknowledged_turn.load(SeqCst))?;
            let reads = home.reads(turn, 0, LENGTH);
            let replies = reads.iter().map(|it| context.order(&it.0));
            compare(&reads, &replies.collect::<Result<Vec<_>>>()?)?;
        }
        // An upgrade has finished by now, so the level allows pages.
        if context.scenario.has("cold") {
            context.eventually("pages on disk", || check_pages(context))?;
        }
        Ok(())
    }
}

impl Collections {
    /// Reads the sizes, and `count` elements from the rank `first` on.
    fn reads(&self, turn: u64, first: u64, count: u64) -> Vec<Exchange> {
        let [_, list, stream, hash, zset] = &self.keys;
        let (last, start) = (first + count - 1, turn + first);
        let each =
            |show: fn(u64) -> String| Vec::from_iter((start..start + count).map(show)).join(" ");
        let mut by_score = Vec::from_iter(turn..turn + LENGTH);
        by_score.sort_by_key(|it| score(*it));
        let ranked = by_score[first as usize..=last as usize]
            .iter()
            .map(|it| element(*it));
        let mut reads = vec![
            (format!("LRANGE {list} {first} {last}"), each(element)),
            (
                format!("XRANGE {stream} {start} + COUNT {count}"),
                each(stream_entry),
            ),
            (
                format!("HMGET {hash} {}", each(|it| it.to_string())),
                each(element),
            ),
            (
                format!("ZRANGE {zset} {first} {last}"),
                Vec::from_iter(ranked).join(" "),
            ),
            (
                format!("ZRANK {zset} {}", element(start)),
                score(start).to_string(),
            ),
        ];
        let sizes = ["LLEN", "XLEN", "HLEN", "ZCARD"]
            .iter()
            .zip(&self.keys[1..]);
        reads.extend(sizes.map(|(name, key)| (format!("{name} {key}"), LENGTH.to_string())));
        reads
    }

    /// Replaces the oldest element by a new one.
    fn writes(&self, turn: u64) -> Vec<Exchange> {
        let [counter, list, stream, hash, zset] = &self.keys;
        let (next, added) = (turn + 1, turn + LENGTH);
        let (old, new, one) = (element(turn), element(added), || "1".to_owned());
        vec![
            (format!("INCR {counter}"), next.to_string()),
            (format!("LPOP {list}"), old.clone()),
            (format!("RPUSH {list} {new}"), LENGTH.to_string()),
            (
                format!("XREADGROUP GROUP workers one COUNT 1 STREAMS {stream} >"),
                format!("{stream} {}", stream_entry(turn)),
            ),
            (format!("XACK {stream} workers {turn}-1"), one()),
            (format!("XTRIM {stream} MINID {next}"), one()),
            (
                format!("XADD {stream} {added}-1 f {new}"),
                format!("{added}-1"),
            ),
            (format!("HDEL {hash} {turn}"), one()),
            (format!("HSET {hash} {added} {new}"), one()),
            (format!("ZREM {zset} {old}"), one()),
            (format!("ZADD {zset} {} {new}", score(added)), one()),
        ]
    }
}

fn element(number: u64) -> String {
    format!("{number:09},").repeat(50)
}

fn stream_entry(number: u64) -> String {
    format!("{number}-1 f {}", element(number))
}

fn score(number: u64) -> u64 {
    number * STRIDE % LENGTH
}

fn turn_in(reply: &Value, acknowledged: u64) -> Result<u64> {
    let turn: u64 = reply.text().parse().context("the counter is gone")?;
    ensure!(
        turn >= acknowledged,
        "turn {turn} is read after turn {acknowledged} was acknowledged"
    );
    Ok(turn)
}

fn commands(exchanges: &[Exchange]) -> Vec<Vec<String>> {
    exchanges.iter().flat_map(|it| lines(&it.0)).collect()
}

fn ask_all(caller: &mut Caller<'_>, commands: &[Vec<String>]) -> Option<Vec<Value>> {
    caller
        .pipeline(commands)
        .into_iter()
        .map(Result::ok)
        .collect()
}

fn compare(exchanges: &[Exchange], replies: &[Value]) -> Result<()> {
    ensure!(exchanges.len() == replies.len(), "replies are missing");
    for ((command, expected), reply) in exchanges.iter().zip(replies) {
        let found = words_of(reply);
        ensure!(
            found == *expected,
            "{command:.100} gave {} bytes in place of {}; the first different words are {:?}",
            found.len(),
            expected.len(),
            found
                .split(' ')
                .zip(expected.split(' '))
                .find(|it| it.0 != it.1)
        );
    }
    Ok(())
}

fn words_of(reply: &Value) -> String {
    match reply {
        Value::List(items) => Vec::from_iter(items.iter().map(words_of)).join(" "),
        Value::Integer(number) => number.to_string(),
        other => other.text(),
    }
}

fn check_pages(context: &Context) -> Result<()> {
    let mut most = 0_u64;
    for node in context.scenario.shape.nodes() {
        let info = context.insist(node, &["INFO", "tier"])?.text();
        most = most.max(field(&info, "tier_pages").unwrap_or("0").parse()?);
    }
    ensure!(most >= PAGES_MIN, "no node has more than {most} pages");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn wrong_elements_lost_turns_and_a_run_without_pages_are_found() {
        let mock = Mock::new("one-node,cold", |_, _| Value::bytes("7"));
        let workload = set_up(&mock, &mut Rng::with_seed(0)).unwrap();
        assert_fails(workload.check(&mock), "LRANGE");
        assert_fails(turn_in(&Value::bytes("7"), 8), "was acknowledged");
        assert_fails(Pages(Vec::new()).check(&mock), "0 pages");
    }
}
