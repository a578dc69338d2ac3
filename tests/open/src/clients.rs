//! Random requests, and what their replies mean for the oracle.
//!
//! The first letter of a key is its use: `s`et, `h`ash, `z`set, `r`egister, `c`ounter, counter in a
//! `f`ield, written `o`nce, or with a short `t`ime to live. Some that are written once have a long one.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_frame::Protocol;
use bailiwick_open::Listing;

use crate::cluster::{Cluster, TIMEOUT_MS};
use crate::oracle::{Item, Oracle, TAKEN_KEY};

/// As many powers of 4 as fit into a counter.
const MAX_ITEMS: usize = 28;

/// A request can wait for its timeout behind one that has done so. Timers fire once a period.
const MAX_WAIT_MS: u64 = 2 * TIMEOUT_MS + 100;

enum Purpose {
    /// An item, with its number of removals if none of them is open.
    Add(usize, Option<u32>),
    /// Removes the item if the reply is 1.
    Remove(usize),
    /// Adds an item, and removes those of a context.
    Replace(usize, BTreeSet<usize>),
    /// Removes the items of a context.
    Delete(BTreeSet<usize>),
    /// Removes the increments that the reply shows.
    Take,
    Read(Vec<Item>),
    List(BTreeMap<String, Vec<Item>>),
}

struct Pending {
    node: usize,
    actor: u64,
    since_ms: u64,
    key: String,
    purpose: Purpose,
}

#[derive(Default)]
pub(crate) struct Clients {
    pub oracle: Oracle,
    pub acknowledged: u64,
    pending: BTreeMap<u64, Pending>,
    /// For some keys, the items and the context of an earlier `VERSIONS`.
    contexts: BTreeMap<String, (BTreeSet<usize>, String)>,
}

impl Clients {
    pub(crate) fn new(checks_reads: bool) -> Self {
        Self {
            oracle: Oracle {
                checks_reads,
                ..Oracle::default()
            },
            ..Self::default()
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) fn step(&mut self, cluster: &mut Cluster, submits: bool) -> Result<(), String> {
        let node = cluster.rng.usize(..cluster.nodes.len());
        if submits && cluster.nodes[node].engine.is_some() {
            (0..cluster.rng.u8(..4)).for_each(|_| self.submit(cluster, node));
        }
        cluster.step();
        for (ticket, reply) in std::mem::take(&mut cluster.replies) {
            let pending = self
                .pending
                .remove(&ticket)
                .ok_or("a request was answered twice")?;
            self.on_reply(pending, &String::from_utf8_lossy(&reply))?;
        }
        self.pending
            .retain(|_, it| cluster.nodes[it.node].options.actor == it.actor);
        let is_late = |it: &&Pending| {
            let is_up = cluster.nodes[it.node].engine.is_some();
            is_up
                && cluster.now_ms > it.since_ms + MAX_WAIT_MS
                && !matches!(it.purpose, Purpose::List(_))
        };
        let late = self.pending.values().find(is_late);
        late.map_or(Ok(()), |it| {
            Err(format!("a request for {} is not answered in time", it.key))
        })
    }

    fn submit(&mut self, cluster: &mut Cluster, node: usize) {
        let letter = char::from(b"sshzrrccfooot"[cluster.rng.usize(..13)]);
        let key = match letter {
            'o' => format!("o{}", cluster.now_ms / 200 + cluster.rng.u64(..3)),
            _ => format!("{letter}{}", cluster.rng.u8(..2)),
        };
        let (ticket, purpose) = if cluster.happens(2) {
            let ticket = cluster.ticket();
            cluster.engine(node).list(
                ticket,
                Listing::Keys {
                    db: 0,
                    pattern: None,
                },
            );
            (ticket, Purpose::List(self.oracle.keys.clone()))
        } else {
            let (command, purpose) = self.choose(cluster, letter, &key);
            (cluster.submit(node, &command, Protocol::Resp2), purpose)
        };
        let actor = cluster.nodes[node].options.actor;
        self.pending.insert(
            ticket,
            Pending {
                node,
                actor,
                since_ms: cluster.now_ms,
                key,
                purpose,
            },
        );
    }

    fn choose(&mut self, cluster: &mut Cluster, letter: char, key: &str) -> (String, Purpose) {
        if key == TAKEN_KEY && cluster.happens(15) {
            self.oracle.open_takes += 1;
            return (format!("GETDEL {key}"), Purpose::Take);
        }
        let items = self.oracle.items(key);
        let next = items.len();
        if next >= MAX_ITEMS || cluster.happens(25) {
            return (format!("VERSIONS {key}"), Purpose::Read(items.clone()));
        }
        let recent = next.saturating_sub(cluster.rng.usize(1..=2));
        let has_elements = next > 0 && "shz".contains(letter);
        if has_elements && cluster.happens(50) || letter == 'o' && next > 0 {
            items[recent].removals += 1;
            items[recent].open_removals += 1;
            return (removal(letter, key, recent), Purpose::Remove(recent));
        }
        let number = if has_elements && cluster.happens(30) {
            recent
        } else {
            next
        };
        items.resize(next.max(number + 1), Item::default());
        items[number].additions += 1;
        if let Some((seen, context)) = self.contexts.remove(key) {
            for seen in &seen {
                items[*seen].removals += 1;
                items[*seen].open_removals += 1;
            }
            if cluster.nodes.iter().all(|it| !it.is_level_6()) && cluster.happens(25) {
                items.pop();
                return (
                    format!("DELEX {key} CONTEXT {context}"),
                    Purpose::Delete(seen),
                );
            }
            let value = if letter == 'c' { 0 } else { number };
            return (
                format!("SET {key} {value} CONTEXT {context}"),
                Purpose::Replace(number, seen),
            );
        } else if letter == 'r' {
            items.pop();
            return (format!("VERSIONS {key}"), Purpose::Read(items.clone()));
        }
        let removals =
            (items[number].open_removals == 0 && letter != 't').then_some(items[number].removals);
        (
            addition(letter, key, number),
            Purpose::Add(number, removals),
        )
    }

    fn on_reply(
        &mut self,
        Pending { key, purpose, .. }: Pending,
        reply: &str,
    ) -> Result<(), String> {
        let is_done = !reply.starts_with('-');
        if reply.starts_with("-UNCERTAIN") {
            return Ok(());
        } else if !is_done
            && !["-CLUSTERDOWN", "-TRYAGAIN", "-MISCONF"]
                .iter()
                .any(|it| reply.starts_with(it))
        {
            return Err(format!("{key}: {reply:?}"));
        }
        self.acknowledged += u64::from(is_done);
        let checks_reads = self.oracle.checks_reads;
        let items = self.oracle.items(&key);
        match purpose {
            Purpose::Add(number, _) if !is_done => items[number].additions -= 1,
            Purpose::Add(number, removals) => {
                items[number].is_added |= removals == Some(items[number].removals)
            }
            Purpose::Remove(number) => end_removal(&mut items[number], reply.starts_with(":1")),
            Purpose::Replace(number, seen) => {
                items[number].additions -= u32::from(!is_done);
                items[number].is_added =
                    is_done && key.starts_with('r') && items[number].removals == 0;
                seen.iter()
                    .for_each(|it| end_removal(&mut items[*it], is_done));
            }
            Purpose::Delete(seen) => seen
                .iter()
                .for_each(|it| end_removal(&mut items[*it], is_done)),
            Purpose::Take => {
                let sum = reply.lines().nth(1).and_then(|it| it.parse().ok());
                for number in increments(sum.unwrap_or(0)) {
                    let item = items
                        .get_mut(number)
                        .ok_or("a counter has an increment that nobody made")?;
                    (item.is_added, item.is_removed) = (false, true);
                    item.removals += 1;
                }
                self.oracle.open_takes -= 1;
            }
            Purpose::Read(before) if is_done => {
                let (found, context) = parse_versions(&key, reply)?;
                let before = if checks_reads { &before[..] } else { &[] };
                self.oracle
                    .check(&key, before, &found)
                    .map_err(|it| format!("in a read, {it}"))?;
                if key.starts_with('r') || key == "c0" {
                    self.contexts.insert(key, (found, context));
                }
            }
            Purpose::List(before) if is_done && checks_reads => {
                let mut unlisted = before
                    .iter()
                    .filter(|(key, _)| !reply.lines().any(|it| it == *key));
                unlisted.try_for_each(|(key, items)| self.oracle.check_unlisted(key, items))?;
            }
            Purpose::Read(_) | Purpose::List(_) => {}
        }
        Ok(())
    }
}

/// The items and the context in a reply to `VERSIONS`.
pub(crate) fn parse_versions(key: &str, reply: &str) -> Result<(BTreeSet<usize>, String), String> {
    let lines: Vec<&str> = reply.lines().collect();
    let rows = lines
        .get(2..)
        .ok_or(format!("{key}: {reply:?}"))?
        .windows(3)
        .filter(|it| it[0].starts_with('*'));
    let mut found = BTreeSet::new();
    for row in rows {
        let value: usize = row[2].parse().map_err(|_| format!("{key}: {reply:?}"))?;
        if !key.starts_with(['c', 'f']) {
            found.insert(value);
        } else if value & 0xaaaa_aaaa_aaaa_aaaa != 0 {
            return Err(format!("{key} has counted an increment twice: {value:#x}"));
        } else {
            found.extend(increments(value));
        }
    }
    Ok((found, lines[lines.len() - 1].to_owned()))
}

fn increments(sum: usize) -> impl Iterator<Item = usize> {
    (0..32).filter(move |number| sum >> (2 * number) & 1 == 1)
}

fn end_removal(item: &mut Item, has_removed: bool) {
    item.open_removals -= 1;
    item.is_removed |= has_removed;
    item.is_added &= !has_removed;
}

fn addition(letter: char, key: &str, number: usize) -> String {
    match letter {
        's' => format!("SADD {key} {number}"),
        'h' => format!("HSET {key} {number} {number}"),
        'z' => format!("ZADD {key} {number} {number}"),
        'c' => format!("INCRBY {key} {}", 1u64 << (2 * number)),
        'f' => format!("HINCRBY {key} field {}", 1u64 << (2 * number)),
        't' => format!("SET {key} {number} PX 100"),
        _ if key.ends_with(['1', '3', '5']) => format!("SET {key} {number} EX 1800"),
        _ => format!("SET {key} {number}"),
    }
}

fn removal(letter: char, key: &str, number: usize) -> String {
    match letter {
        's' => format!("SREM {key} {number}"),
        'h' => format!("HDEL {key} {number}"),
        'z' => format!("ZREM {key} {number}"),
        _ => format!("DEL {key}"),
    }
}
