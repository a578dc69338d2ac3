//! The way to a prefix that moves: all keys of a sequence get that prefix, and it goes round three
//! groups meanwhile. The client's node is a member of two of them. On the way through a spread prefix,
//! the keys also get a hash tag, so that they can be used together, and its range goes round.

use std::cell::Cell;

use anyhow::{Result, ensure};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::regions::in_map;
use bailiwick_harness::server::wait_until;
use bailiwick_harness::slots::{held_slots, holder_of, slot_of};

use super::{Connection, Deployment, LeftOut, nodes, speaking};
use crate::differential::Step;

pub(super) static LEFT_OUT: &[LeftOut] = &[
    LeftOut {
        commands: &["WATCH"],
        only_in_transaction: false,
        reason: "a watched key that moves counts as changed",
    },
    LeftOut {
        commands: &["SWAPDB"],
        only_in_transaction: false,
        reason: "it is refused if several groups have keys",
    },
    LeftOut {
        commands: &["KEYS", "SCAN", "DBSIZE", "RANDOMKEY", "FLUSHDB", "FLUSHALL"],
        only_in_transaction: true,
        reason: "these concern all groups, and a transaction runs in one",
    },
];

const PREFIX: &str = "m:";
const TAGGED: &str = "m:{t}";
const CLIENTS_NODE: u32 = 1;
const TABLES: &str = "
[[group]]
name = \"far\"
nodes = [2]

[[group]]
name = \"near\"
nodes = [1]
";
/// Each move is ordered after this many batches, and has to end within as many.
const MOVE_BATCHES: usize = 50;

struct Moving {
    cluster: Cluster,
    is_spread: bool,
    /// The group of the last order.
    group: Cell<&'static str>,
    /// The prefix's epoch when the sequence began.
    first_epoch: Cell<i64>,
    /// Number of moves that were ordered in the sequence.
    moves: Cell<i64>,
}

pub(super) fn start() -> Result<Box<dyn Deployment>> {
    Ok(Box::new(with_prefix()?))
}

pub(super) fn start_spread() -> Result<Box<dyn Deployment>> {
    let mut moving = with_prefix()?;
    for order in ["CLUSTER PLAN PAUSE", "PREFIX SET m: SPREAD GROUPS far near"] {
        let reply = moving.cluster.connect(CLIENTS_NODE)?.run(order)?;
        ensure!(reply == Value::ok(), "{order}: {reply:?}");
    }
    moving.is_spread = true;
    Ok(Box::new(moving))
}

fn with_prefix() -> Result<Moving> {
    let mut options = nodes::options(2);
    options.group = vec![CLIENTS_NODE];
    TABLES.clone_into(&mut options.tables);
    let moving = Moving {
        cluster: Cluster::start(&options)?,
        is_spread: false,
        group: Cell::new("far"),
        first_epoch: Cell::new(0),
        moves: Cell::new(0),
    };
    wait_until("the prefix is created", || {
        moving
            .ask(&["PREFIX", "CREATE", PREFIX, "GROUP", "far"])
            .is_ok_and(|it| it == Value::ok())
    })?;
    moving.settle()?;
    Ok(moving)
}

impl Moving {
    fn ask(&self, words: &[&str]) -> Result<Value> {
        self.cluster.connect(CLIENTS_NODE)?.call(words)
    }

    /// Waits until the last move is complete, and returns the prefix's epoch; `None` for a range.
    fn settle(&self) -> Result<Option<i64>> {
        if self.is_spread {
            let mut client = self.cluster.connect(CLIENTS_NODE)?;
            wait_until("the range's move ends", || {
                let ranges = held_slots(&mut client, PREFIX).unwrap_or_default();
                holder_of(&ranges, slot_of(TAGGED)) == Some(self.group.get())
                    && !ranges.iter().any(|it| it.is_moving)
            })?;
            return Ok(None);
        }
        let mut epoch = None;
        wait_until("the move ends", || {
            let info = self.ask(&["PREFIX", "INFO", PREFIX]).unwrap_or(Value::Null);
            epoch = in_map(&info, "epoch").and_then(Value::as_integer);
            in_map(&info, "group").is_some_and(|group| group.text() == self.group.get())
                && in_map(&info, "handoff") == Some(&Value::Null)
        })?;
        Ok(Some(epoch.unwrap_or(0)))
    }

    fn move_to(&self, group: &'static str) -> Result<()> {
        self.settle()?;
        let first = slot_of(TAGGED) / 64 * 64;
        let slots = format!("{first}-{}", first + 63);
        let order: &[&str] = match self.is_spread {
            true => &["PREFIX", "MOVE", PREFIX, "SLOTS", &slots, "GROUP", group],
            false => &["PREFIX", "MOVE", PREFIX, "GROUP", group],
        };
        // The old owner may still be deleting its copy.
        wait_until("the move is accepted", || {
            self.ask(order).is_ok_and(|it| it == Value::ok())
        })?;
        self.group.set(group);
        self.moves.set(self.moves.get() + 1);
        Ok(())
    }
}

impl Deployment for Moving {
    fn connect(&self, protocol: Protocol) -> Result<Box<dyn Connection>> {
        speaking(self.cluster.connect(CLIENTS_NODE)?, protocol)
    }

    fn connect_to_copy(&self) -> Result<Option<Client>> {
        if self.group.get() != "root" {
            self.move_to("root")?;
        }
        self.settle()?;
        self.cluster.connect(CLIENTS_NODE).map(Some)
    }

    fn confirm(&self) -> Result<()> {
        // A range was seen in each of its groups before the next order.
        let ordered = self.moves.get();
        let done = (self.settle()?).map_or(ordered, |epoch| epoch - self.first_epoch.get());
        ensure!(
            ordered > 0 && done >= ordered,
            "{done} of {ordered} moves were done"
        );
        Ok(())
    }

    fn adapt(&self, step: &mut Step) {
        let head = if self.is_spread { TAGGED } else { PREFIX };
        for at in step.key_places() {
            step.words[at].splice(..0, head.bytes());
        }
    }

    fn before_batch(&self, number: usize) -> Result<()> {
        if number == 0 {
            self.first_epoch.set(self.settle()?.unwrap_or(0));
            self.moves.set(0);
        }
        if !number.is_multiple_of(MOVE_BATCHES) {
            return Ok(());
        }
        self.move_to(match self.group.get() {
            "root" => "far",
            "far" => "near",
            _ => "root",
        })
    }
}
