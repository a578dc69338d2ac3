//! [`OpenReport`]: the state of an open prefix on one node, for operators and for the home group.

use bailiwick_keyspace::codec::{Reader, put_varint};
use bailiwick_open::{Engine, MemberStatus, Status};
use bailiwick_replication::NodeId;

/// A number in a report.
pub struct Figure {
    pub name: &'static str,
    pub help: &'static str,
    /// True if it counts from the start of the node.
    pub is_counter: bool,
    read: ReadFigure,
}

type ReadFigure = fn(&Status, Option<&MemberStatus>) -> u64;

const fn gauge(name: &'static str, help: &'static str, read: ReadFigure) -> Figure {
    Figure {
        name,
        help,
        is_counter: false,
        read,
    }
}

const fn counter(name: &'static str, help: &'static str, read: ReadFigure) -> Figure {
    Figure {
        name,
        help,
        is_counter: true,
        read,
    }
}

impl Figure {
    /// All figures, in the order in which nodes send them: add new ones at the end.
    pub const ALL: &[Self] = &[
        gauge("tokens", "Places of the node on the ring.", |_, own| {
            own.map_or(0, |own| own.tokens.into())
        }),
        gauge(
            "share_permille",
            "Part of all keys that belongs on the node.",
            |_, own| own.map_or(0, |own| (own.share * 1000.0).round() as u64),
        ),
        gauge("keys", "Keys of which the node has a copy.", |it, _| {
            it.keys
        }),
        gauge("memory_bytes", "Memory that the copies take.", |it, _| {
            it.memory_bytes
        }),
        gauge(
            "tombstones",
            "Removed keys that are not forgotten yet.",
            |it, _| it.tombstones,
        ),
        gauge("hints", "Writes that wait for another node.", |it, _| {
            it.hints
        }),
        gauge(
            "keys_to_hand_over",
            "Keys that belong on other nodes.",
            |it, _| it.keys_to_hand_over,
        ),
        gauge(
            "ranges_to_take",
            "Ranges that the node is still fetching.",
            |it, _| it.ranges_to_take,
        ),
        counter(
            "differences",
            "Differences found by comparing digests.",
            |it, _| it.counters.differences,
        ),
        counter(
            "read_repairs",
            "Copies that a read found behind.",
            |it, _| it.counters.read_repairs,
        ),
        counter(
            "hints_delivered",
            "Hints that have reached their node.",
            |it, _| it.counters.hints_delivered,
        ),
        counter(
            "damaged",
            "Data with a wrong checksum, and missing or cut files.",
            |it, _| it.counters.damaged,
        ),
        counter("sent_bytes", "Bytes sent to other nodes.", |it, _| {
            it.counters.bytes_sent
        }),
        counter(
            "transfer_bytes",
            "Bytes sent for hints, repairs and rebalancing.",
            |it, _| it.counters.transfer_bytes,
        ),
        gauge(
            "lost_copies",
            "1 while the node may lack writes that it has confirmed, and is being repaired.",
            |it, _| it.has_lost_copies.into(),
        ),
        gauge(
            "clock_error_ms",
            "How far the node's clock is from the time of the prefix, if it is outvoted.",
            |it, _| it.clock_ahead_ms.unsigned_abs(),
        ),
        gauge(
            "unpersisted_bytes",
            "Changes that wait for the disk.",
            |it, _| it.unpersisted_bytes,
        ),
        gauge(
            "disk_stalled",
            "1 if the disk has confirmed nothing for a request timeout.",
            |it, _| it.is_disk_stalled.into(),
        ),
    ];
}

/// What a node says about an open prefix.
#[derive(Clone, Debug)]
pub struct OpenReport {
    /// The version of the record that it follows.
    pub version: u64,
    /// True if no node has anything left to hand over or to take.
    pub is_settled: bool,
    /// True if all nodes are sealed, and all writes have reached their copies.
    pub is_drained: bool,
    /// The values of [`Figure::ALL`].
    pub figures: Vec<u64>,
}

impl OpenReport {
    /// Returns the value of the figure with this name.
    #[must_use]
    pub fn figure(&self, name: &str) -> u64 {
        let at = Figure::ALL.iter().position(|figure| figure.name == name);
        self.figures[at.expect("callers name a figure of the table")]
    }

    pub(crate) fn of(engine: &Engine, me: NodeId) -> Self {
        let status = engine.status();
        let own = status.members.iter().find(|member| member.id == me.0);
        Self {
            version: engine.config().epoch,
            is_settled: status.settled,
            is_drained: status.drained,
            figures: Figure::ALL
                .iter()
                .map(|figure| (figure.read)(&status, own))
                .collect(),
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let head = [self.version, self.is_settled.into(), self.is_drained.into()];
        head.iter()
            .chain(&self.figures)
            .for_each(|number| put_varint(out, *number));
    }

    pub(crate) fn take(reader: &mut Reader<'_>) -> Option<Self> {
        let mut next = || reader.varint().ok();
        Some(Self {
            version: next()?,
            is_settled: next()? != 0,
            is_drained: next()? != 0,
            figures: Figure::ALL.iter().map(|_| next().unwrap_or(0)).collect(),
        })
    }
}
