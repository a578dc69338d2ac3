//! The slow log: the latest slow commands, for `SLOWLOG`.
//!
//! The number of entries is bounded, and so are the arguments that an entry keeps, so a slow
//! command with a large argument does not hold on to its memory. The caller decides which commands
//! are slow enough, and whether a command may be shown at all (`AUTH` may not).

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use bailiwick_frame::{Args, Encoder};
use bailiwick_replication::NodeId;
use serde::{Deserialize, Serialize};

/// Maximum number of arguments that an entry keeps. For a longer command, the last one says how
/// many are missing.
const ARGS_MAX: usize = 32;
/// Maximum number of bytes that an entry keeps of an argument.
const ARG_BYTES_MAX: usize = 128;

/// Entries, newest first.
///
/// Invariants: `entries.len() <= the bound given with the latest record`; ids rise by one from
/// entry to entry and are never reused, not even after a reset.
#[derive(Debug, Default)]
pub struct Slowlog {
    entries: VecDeque<SlowCommand>,
    next_id: u64,
    /// Figures for INFO, which `CONFIG RESETSTAT` resets.
    pub totals: SlowTotals,
}

/// Figures of all slow commands, including those that are no longer kept.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlowTotals {
    pub count: u64,
    pub sum_us: u64,
    pub max_us: u64,
}

/// A slow command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowCommand {
    /// Sequence number over all entries there ever were.
    pub id: u64,
    /// Unix time when it ended, in microseconds.
    pub at_us: i64,
    pub duration_us: u64,
    /// The arguments, shortened.
    pub args: Vec<Vec<u8>>,
    pub client: SlowClient,
}

/// The client of a slow command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowClient {
    /// Its address and port.
    pub address: String,
    /// The name that it gave itself.
    pub name: String,
    /// The node to which it is connected, unless that is the one with the log.
    pub via: Option<u64>,
}

impl Slowlog {
    /// Adds a command; drops the oldest ones beyond `max_len` entries. Returns its id if it is
    /// kept.
    pub fn record(
        &mut self,
        args: Args<'_>,
        duration_us: u64,
        at_us: i64,
        client: SlowClient,
        max_len: usize,
    ) -> Option<u64> {
        if max_len > 0 {
            self.entries.push_front(SlowCommand {
                id: self.next_id,
                at_us,
                duration_us,
                args: shortened(args),
                client,
            });
        }
        self.next_id += 1;
        self.totals.count += 1;
        self.totals.sum_us = self.totals.sum_us.saturating_add(duration_us);
        self.totals.max_us = self.totals.max_us.max(duration_us);
        self.entries.truncate(max_len);
        self.entries.front().map(|entry| entry.id)
    }

    /// Completes an entry that so far names only the node of its client.
    pub fn name_client(&mut self, id: u64, node: u64, address: String, name: String) {
        let found = self.entries.binary_search_by(|entry| id.cmp(&entry.id));
        if let Some(entry) = found.ok().map(|at| &mut self.entries[at])
            && entry.client.via == Some(node)
        {
            (entry.client.address, entry.client.name) = (address, name);
        }
    }

    /// Returns the newest `count` entries, newest first.
    pub fn newest(&self, count: usize) -> impl ExactSizeIterator<Item = &SlowCommand> {
        self.entries.iter().take(count)
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Drops the entries with an argument that begins with these bytes.
    pub fn forget(&mut self, head: &[u8]) {
        let head = &head[..head.len().min(ARG_BYTES_MAX)];
        (self.entries).retain(|entry| !entry.args.iter().any(|arg| arg.starts_with(head)));
    }

    /// Drops all entries.
    pub fn reset(&mut self) {
        self.entries.clear();
    }
}

impl SlowCommand {
    /// Writes an element of the reply of `SLOWLOG GET`.
    pub fn write(&self, out: &mut Encoder<'_>) {
        out.array(6);
        out.integer(self.id as i64);
        out.integer(self.at_us / 1_000_000);
        out.integer(self.duration_us as i64);
        out.array(self.args.len());
        self.args.iter().for_each(|arg| out.bulk(arg));
        out.bulk(self.client.address.as_bytes());
        let name = &self.client.name;
        match self.client.via {
            // Tools parse the address, so the node is not put there; and names have no spaces.
            Some(node) => out.bulk(format!("{name} via node {node}").trim_start().as_bytes()),
            None => out.bulk(name.as_bytes()),
        }
    }
}

/// Merges the logs of several nodes for a client of `own`, newest first. The ID of an entry becomes its
/// time, so that it rises from entry to entry, and is the same through every node.
///
/// A command can be in the logs of its client's node and of every member that has run it. So equal
/// commands of one node's clients are all taken from one log: that with most of them.
#[must_use]
pub fn merged(logs: BTreeMap<NodeId, Vec<SlowCommand>>, own: NodeId) -> Vec<SlowCommand> {
    let mut alike = BTreeMap::<_, BTreeMap<u64, Vec<SlowCommand>>>::new();
    for (NodeId(node), entries) in logs {
        for mut entry in entries {
            let origin = entry.client.via.unwrap_or(node);
            entry.client.via = Some(origin).filter(|it| *it != own.0);
            entry.id = entry.at_us.unsigned_abs();
            let by_log = alike.entry((origin, entry.args.clone())).or_default();
            by_log.entry(node).or_default().push(entry);
        }
    }
    let chosen = alike.into_iter().filter_map(|((origin, _), by_log)| {
        let logs = by_log.into_iter();
        logs.max_by_key(|(node, entries)| (entries.len(), *node == origin))
    });
    let mut all = Vec::from_iter(chosen.flat_map(|(_, entries)| entries));
    all.sort_by_key(|it| Reverse(it.at_us));
    all
}

/// Returns the name under which a client is shown whose command ran across these groups, if any.
#[must_use]
pub fn across_groups(name: &str, groups: &str) -> String {
    match groups {
        "" => name.to_owned(),
        _ => format!("{name} across {groups}").trim_start().to_owned(),
    }
}

/// Copies the arguments within the bounds, with a remark in place of what was cut.
fn shortened(args: Args<'_>) -> Vec<Vec<u8>> {
    let kept = if args.len() > ARGS_MAX {
        ARGS_MAX - 1
    } else {
        args.len()
    };
    let mut shortened: Vec<Vec<u8>> = args.iter().take(kept).map(shorten).collect();
    if args.len() > kept {
        let more = args.len() - kept;
        shortened.push(format!("... ({more} more arguments)").into_bytes());
    }
    shortened
}

fn shorten(arg: &[u8]) -> Vec<u8> {
    let Some(more) = arg
        .len()
        .checked_sub(ARG_BYTES_MAX)
        .filter(|more| *more > 0)
    else {
        return arg.to_vec();
    };
    let mut shortened = arg[..ARG_BYTES_MAX].to_vec();
    shortened.extend_from_slice(format!("... ({more} more bytes)").as_bytes());
    shortened
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::{ArgRange, Protocol};

    use super::*;

    fn record(log: &mut Slowlog, words: &[&str], max_len: usize) {
        let buffer = words.concat();
        let mut end = 0;
        let ranges: Vec<ArgRange> = words
            .iter()
            .map(|word| {
                let start = end;
                end += word.len() as u32;
                ArgRange { start, end }
            })
            .collect();
        let args = Args::new(buffer.as_bytes(), &ranges);
        let client = SlowClient {
            address: "127.0.0.1:5".to_owned(),
            name: "me".to_owned(),
            via: None,
        };
        log.record(args, 15, 1_700_000_000_000_000, client, max_len);
    }

    #[test]
    fn the_oldest_entries_go_first_and_ids_are_never_reused() {
        let mut log = Slowlog::default();
        for word in ["A", "B", "C"] {
            record(&mut log, &[word], 2);
        }
        let ids = |log: &Slowlog| log.newest(10).map(|entry| entry.id).collect::<Vec<_>>();
        assert_eq!(ids(&log), [2, 1]);
        log.reset();
        assert!(log.is_empty());
        record(&mut log, &["D"], 2);
        assert_eq!(ids(&log), [3]);
        record(&mut log, &["E"], 0);
        assert_eq!(log.len(), 0);
    }

    #[test]
    fn many_arguments_are_cut_to_32() {
        let mut log = Slowlog::default();
        record(&mut log, &["x"; 32], 10);
        record(&mut log, &["x"; 40], 10);
        let sizes: Vec<_> = log.newest(10).map(|entry| entry.args.len()).collect();
        assert_eq!(sizes, [32, 32]);
        let newest = log.newest(1).next().unwrap();
        assert_eq!(newest.args[31], b"... (9 more arguments)");
        assert_eq!(newest.args[30], b"x");
    }

    #[test]
    fn long_arguments_are_cut_to_128_bytes() {
        let mut log = Slowlog::default();
        record(&mut log, &[&"x".repeat(128), &"y".repeat(200)], 10);
        let entry = log.newest(1).next().unwrap();
        assert_eq!(entry.args[0].len(), 128);
        let expected = format!("{}... (72 more bytes)", "y".repeat(128));
        assert_eq!(entry.args[1], expected.as_bytes());
    }

    #[test]
    fn the_reply_has_six_fields_an_entry() {
        let mut log = Slowlog::default();
        record(&mut log, &["GET", "k"], 10);
        let mut out = Vec::new();
        let mut encoder = Encoder::new(&mut out, Protocol::Resp2);
        encoder.array(log.len());
        log.newest(10).for_each(|it| it.write(&mut encoder));
        let expected = "*1\r\n*6\r\n:0\r\n:1700000000\r\n:15\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n\
                        $11\r\n127.0.0.1:5\r\n$2\r\nme\r\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn a_command_that_several_nodes_have_logged_is_merged_into_one_entry() {
        let entry = |name: &str, at_us, via| SlowCommand {
            id: 0,
            at_us,
            duration_us: 1,
            args: vec![name.into()],
            client: SlowClient {
                via,
                ..SlowClient::default()
            },
        };
        let of_leader = vec![
            entry("late", 41, Some(2)),
            entry("write", 30, None),
            entry("write", 19, Some(2)),
        ];
        let of_follower = vec![entry("write", 31, Some(1)), entry("write", 20, None)];
        let logs = [(NodeId(1), of_leader), (NodeId(2), of_follower)];
        let shown = merged(logs.into(), NodeId(1)).into_iter();
        assert_eq!(
            Vec::from_iter(shown.map(|it| (it.id, it.client.via))),
            [(41, Some(2)), (30, None), (20, Some(2))]
        );
    }
}
