//! MEMORY PATTERNS: which kinds of keys use the memory, estimated from a sample of each group.
//!
//! A *pattern* is a key in which the parts between separators that vary are replaced by a star, as in
//! `user:*:cart`. Keys are visited in the order of their hashes, so the first ones are a fair sample.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_group::group::Group;
use bailiwick_keyspace::{Entry, parse_canonical_int};
use bailiwick_state_machine::commands::{CommandError, is_option};
use serde::{Deserialize, Serialize};

use super::{NodeContext, NodeOutcome};
use crate::node::Node;
use crate::node::all_nodes::Question;
use crate::status::text::printable;

/// The size of the sample of the whole cluster: by default, and at most.
const DEFAULT_SAMPLES: usize = 20_000;
const SAMPLES_MAX: i64 = 100_000;
/// Number of keys that are visited under one lock.
const STEP_KEYS: usize = 500;
/// Number of bytes of a key that count for its pattern.
const KEY_BYTES_MAX: usize = 128;
const SEPARATORS: [char; 3] = [':', '/', '|'];
/// If more names than this occur in one place, only those with at least one key in this many are kept.
const NAMES_MAX: usize = 20;
const PARTS_MAX: usize = 8;
/// Number of patterns in the reply.
const ROWS: usize = 100;

/// Asks for a sample of each group that a node leads.
#[derive(Serialize, Deserialize)]
pub(crate) struct SampleKeys {
    per_group: usize,
}

/// The sample of a group.
#[derive(Serialize, Deserialize)]
pub(crate) struct GroupKeySample {
    group: u32,
    keys: Vec<SampledKey>,
    total_keys: u64,
    total_bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct SampledKey {
    name: String,
    bytes: u64,
    /// The number of keys that it stands for.
    weight: f32,
}

/// The reply. Fields may be added, but not changed or removed: users' scripts read them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemoryByPattern {
    /// The largest first.
    pub(crate) patterns: Vec<PatternUsage>,
    pub(crate) sampled_keys: usize,
    /// The exact figures of the groups that were sampled. The memory includes their tables.
    pub(crate) total_keys: u64,
    pub(crate) total_bytes: u64,
    /// The groups that were not sampled.
    pub(crate) missing: Option<String>,
}

/// The estimate for one pattern.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PatternUsage {
    pub(crate) pattern: String,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    /// The largest key of the sample.
    pub(crate) example: String,
}

impl Question for SampleKeys {
    const NAME: &str = "sample-keys";
    type Answer = Vec<GroupKeySample>;

    fn answer(&self, node: &Arc<Node>) -> Result<Self::Answer, CommandError> {
        let groups = node.core.group_replicas.all().clone();
        let led = groups.values().filter(|it| it.standing().leads());
        Ok(led.filter_map(|it| sample(it, self.per_group)).collect())
    }

    fn duration(&self) -> Duration {
        Duration::from_millis(300)
    }
}

/// `None` while a long script holds the group.
fn sample(group: &Group, wanted: usize) -> Option<GroupKeySample> {
    let state = group.glance()?;
    let lens = Vec::from_iter((0..state.keyspace.databases()).map(|it| state.keyspace.len_of(it)));
    let (total_keys, total_bytes) = (lens.iter().sum::<usize>(), state.keyspace.memory_bytes());
    drop(state);
    let mut keys = Vec::new();
    for (database, len) in lens.into_iter().enumerate().filter(|it| it.1 > 0) {
        let (first, share, mut cursor) = (keys.len(), (wanted * len).div_ceil(total_keys), 0);
        loop {
            let step = STEP_KEYS.min(first + share - keys.len());
            cursor = (group.glance()?.keyspace).scan(
                database,
                cursor,
                step,
                b"",
                |entry: Cow<'_, Entry>| {
                    keys.push(SampledKey {
                        name: printable(&entry.key()[..entry.key().len().min(KEY_BYTES_MAX)]),
                        bytes: entry.memory_bytes() as u64,
                        weight: 1.0,
                    });
                },
            );
            if cursor == 0 || keys.len() >= first + share {
                break;
            }
        }
        let weight = len as f32 / (keys.len() - first).max(1) as f32;
        keys[first..].iter_mut().for_each(|it| it.weight = weight);
    }
    Some(GroupKeySample {
        group: group.id().0,
        keys,
        total_keys: total_keys as u64,
        total_bytes: total_bytes as u64,
    })
}

/// `MEMORY PATTERNS [SAMPLES count]`.
pub(super) fn patterns(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.check_rights(&["scan 0", "memory usage key"])?;
    if !context.session.login.user.rules().may_read_everything() {
        return Err(CommandError::text(
            "NOPERM this command needs the right to read all keys",
        ));
    }
    let args = context.args;
    let samples = match args.len() {
        2 => DEFAULT_SAMPLES,
        4 if is_option(args, 2, "samples") => match parse_canonical_int(args.arg(3)) {
            Some(count @ 1..=SAMPLES_MAX) => count as usize,
            _ => {
                return Err(CommandError::text(
                    "ERR SAMPLES must be between 1 and 100000",
                ));
            }
        },
        _ => return Err(CommandError::Syntax),
    };
    let groups = context.node.topology().into_iter().flat_map(|it| it.groups);
    let mut groups = BTreeMap::from_iter(groups.map(|(id, group)| (id.0, group.name)));
    if groups.is_empty() {
        groups.insert(0, context.node.core.root_name().to_owned());
    }
    let per_group = samples.div_ceil(groups.len());
    context.report_on_nodes(SampleKeys { per_group }, move |answers, _| {
        // Around an election, two nodes may answer for a group.
        let samples = answers.given.into_values().flatten();
        let samples = Vec::from_iter(samples.filter(|it| groups.remove(&it.group).is_some()));
        let keys = Vec::from_iter(samples.iter().flat_map(|it| &it.keys));
        let absent = Vec::from_iter(groups.into_values());
        MemoryByPattern {
            sampled_keys: keys.len(),
            patterns: patterns_of(&keys),
            total_keys: samples.iter().map(|it| it.total_keys).sum(),
            total_bytes: samples.iter().map(|it| it.total_bytes).sum(),
            missing: (!absent.is_empty()).then(|| format!("groups: {}", absent.join(", "))),
        }
    })
}

/// A key, and the rest of its name behind the pattern so far.
type KeyRest<'k> = (&'k SampledKey, &'k str);

fn patterns_of(keys: &[&SampledKey]) -> Vec<PatternUsage> {
    let mut found = Vec::new();
    divide(
        "",
        keys.iter().map(|it| (*it, &*it.name)).collect(),
        0,
        &mut found,
    );
    found.sort_by_key(|it| Reverse(it.bytes));
    found.truncate(ROWS);
    found
}

/// Divides keys that begin with a pattern of so many parts by their next part.
fn divide(pattern: &str, keys: Vec<KeyRest<'_>>, parts: usize, found: &mut Vec<PatternUsage>) {
    let (ended, keys): (Vec<_>, Vec<_>) = keys.into_iter().partition(|it| it.1.is_empty());
    found.extend(usage(pattern, &ended));
    if parts == PARTS_MAX {
        return found.extend(usage(&format!("{pattern}*"), &keys));
    }
    let mut counts = BTreeMap::<&str, usize>::new();
    for (_, rest) in &keys {
        *counts.entry(next_part(rest).0).or_default() += 1;
    }
    counts.retain(|name, _| !is_identifier(name));
    if counts.len() > NAMES_MAX {
        counts.retain(|_, count| *count > 1 && *count * NAMES_MAX >= keys.len());
    }
    let mut by_part = BTreeMap::<(&str, &str), Vec<KeyRest<'_>>>::new();
    for (key, rest) in keys {
        let (name, separator, rest) = next_part(rest);
        let name = if counts.contains_key(name) { name } else { "*" };
        by_part
            .entry((name, separator))
            .or_default()
            .push((key, rest));
    }
    for ((name, separator), keys) in by_part {
        divide(
            &format!("{pattern}{name}{separator}"),
            keys,
            parts + 1,
            found,
        );
    }
}

/// Splits off a name, and the separator behind it if there is one.
fn next_part(text: &str) -> (&str, &str, &str) {
    let (name, rest) = text.split_at(text.find(SEPARATORS).unwrap_or(text.len()));
    let (separator, rest) = rest.split_at(rest.len().min(1));
    (name, separator, rest)
}

/// Whether a name is a number, a date, a UUID or the like, however few there are of its kind.
fn is_identifier(name: &str) -> bool {
    let digits = name.bytes().filter(u8::is_ascii_digit).count();
    digits > 2 || digits > 0 && !name.bytes().any(|it| it.is_ascii_alphabetic())
}

fn usage(pattern: &str, keys: &[KeyRest<'_>]) -> Option<PatternUsage> {
    let (largest, _) = keys.iter().max_by_key(|it| it.0.bytes)?;
    let sum = |of: fn(&SampledKey) -> u64| {
        let scaled = keys
            .iter()
            .map(|(key, _)| of(key) as f64 * f64::from(key.weight));
        scaled.sum::<f64>().round() as u64
    };
    Some(PatternUsage {
        pattern: pattern.to_owned(),
        keys: sum(|_| 1),
        bytes: sum(|key| key.bytes),
        example: largest.name.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_rare_names_become_stars_and_the_rest_stays() {
        let letters = ('a'..='z').map(String::from);
        let names = (1..=3).flat_map(|id| [format!("user:{id}:cart"), format!("user:{id}")]);
        let names = names.chain(letters.map(|it| format!("/session/{it}é")));
        let names = names.chain(["cache:v2:home", "", "a:b:c:d:e:f:g:h:i:j"].map(String::from));
        let keys = Vec::from_iter(names.map(|name| SampledKey {
            bytes: name.len() as u64,
            name,
            weight: 10.0,
        }));
        let found = patterns_of(&Vec::from_iter(&keys));
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| (&*it.pattern, it.keys, it.bytes))),
            [
                ("/session/*", 260, 3120),
                ("user:*:cart", 30, 330),
                ("a:b:c:d:e:f:g:h:*", 10, 190),
                ("user:*", 30, 180),
                ("cache:v2:home", 10, 130),
                ("", 10, 0),
            ]
        );
    }
}
