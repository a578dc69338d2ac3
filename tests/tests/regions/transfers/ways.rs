//! Carries out the transfer of a cell, from eu to us where it has a direction.

use bailiwick_harness::client::{Value, request};
use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_keyspace::transfer::KeyProperty;
use bailiwick_keyspace::transfer::KeyTransfer::{self, *};

use super::{Cell, Fate};

/// Each group has one member, so that no election disturbs a cell.
pub(super) fn start_cluster(transfer: KeyTransfer) -> World {
    let mut layout = Layout::three(1).with("--request-timeout", "20000");
    layout.regions.pop();
    layout.root = vec![1];
    let layout = match transfer {
        Spill => layout.with("--storage", "tiered"),
        _ => layout,
    };
    World::start(&layout).unwrap()
}

/// Takes the steps that concern all cells at once.
pub(super) fn complete_together(cells: &[Cell<'_>]) {
    let first = &cells[0];
    match first.transfer {
        Spill => drop(first.run("CONFIG SET spill-above 1")),
        Checkpoint => {
            // This trims the log, so that a new member needs a checkpoint.
            first.run("PREFIX PURGE eu:");
            for line in ["GROUP ADD eu 2", "GROUP REMOVE eu 1"] {
                first.order(line);
            }
            first.run("SET eu:moved 1");
            let cluster = &first.world.cluster;
            cluster
                .wait_for_output(2, "installed a checkpoint")
                .unwrap();
        }
        _ => {}
    }
    // These happen in the background. A key that is still there after the others has been passed over.
    for cell in cells.iter().filter(|it| it.expected() != Fate::Refused) {
        match cell.transfer {
            ChildRelease => cell.wait_for("the release", || cell.home() == "root"),
            Spill => cell.wait_for("the spill", || cell.is_cold()),
            _ => {}
        }
    }
}

impl Cell<'_> {
    pub(super) fn is_child(&self) -> bool {
        matches!(self.transfer, ChildMove | ChildRelease)
    }

    /// Whether the transfer renames the key and renames it back, which works for every type.
    pub(super) fn rewrites_key(&self) -> bool {
        matches!(self.transfer, Prepare | Verdict)
    }

    /// The prefix that has the rules for the key.
    pub(super) fn ruled_prefix(&self) -> &str {
        match self.is_child() {
            true => self.prefix.trim_end_matches("1:"),
            false => &self.prefix,
        }
    }

    pub(super) fn create_prefix(&self) {
        match self.is_child() {
            true => self.run(&format!("PREFIX SET {} EACH :", self.ruled_prefix())),
            false => self.run("PREFIX CREATE @ GROUP eu"),
        };
    }

    pub(super) fn await_prefix(&self) {
        if self.is_child() {
            // This key keeps the child until the transfer begins.
            self.run("SET @first 1");
        }
        self.move_to("eu");
        self.await_home("eu");
    }

    /// Returns false if the transfer is refused.
    pub(super) fn begin_transfer(&self) -> bool {
        match self.transfer {
            Move | ChildMove => self.move_to("us"),
            ChildRelease => drop(self.run("DEL @first")),
            Prepare | Verdict => self.rewrite_key(),
            Loan => assert_ne!(self.ask_receiver("DUMP @k"), Value::Null),
            ReadReplica => drop(self.run("PREFIX SET @ READERS us FRESH")),
            Spill | Checkpoint => {}
            Restore => {
                let id = self.run("STAGEID @").as_integer().unwrap() / 2 * 2 + 2;
                let expiry = self.run("PEXPIRETIME @k").as_integer().unwrap().max(0);
                self.run(&format!("STAGEBEGIN {id} 0 @"));
                self.run_with_dump(&format!("STAGEKEY {id} @k {expiry}"), "");
                self.run(&format!("STAGECOMMIT {id} @"));
            }
            Open => {
                let reply = self
                    .connect("eu")
                    .run(&self.expand("PREFIX MOVE @ OPEN NODES 1 2"));
                return reply.unwrap() == Value::ok();
            }
        }
        true
    }

    /// Returns whether the transfer has happened.
    pub(super) fn end_transfer(&self) -> bool {
        match self.transfer {
            Move | ChildMove => self.await_home("us"),
            ChildRelease => return self.home() == "root",
            Spill => return self.is_cold(),
            ReadReplica => {
                let mut us = self.world.cluster.lines(self.world.node_in("us"));
                self.wait_for("the read replica", || {
                    let before = us.info("readers", "near_reads");
                    us.call(&self.expand("GET @absent"));
                    us.info("readers", "near_reads") != before
                });
            }
            Open => {
                self.wait_for("the end of the waiter", || {
                    self.run("INFO clients")
                        .text()
                        .contains("blocked_clients:0")
                });
                self.move_to("us");
                self.await_home("us");
            }
            Prepare | Loan | Verdict | Checkpoint | Restore => {}
        }
        true
    }

    /// Runs a command where the transfer takes the key.
    pub(super) fn ask_receiver(&self, line: &str) -> Value {
        let line = match self.transfer {
            Prepare => return self.in_participant(&[line]),
            Loan | Verdict => format!("EVAL return(redis.call(unpack(ARGV))) 2 us:other @k {line}"),
            _ => line.to_owned(),
        };
        self.connect("us").run(&self.expand(&line)).unwrap()
    }

    fn rewrite_key(&self) {
        // A full prefix takes no key from outside, and a feed would report a second key inside.
        let aside = match self.property {
            KeyProperty::QuotaAccount => "@aside",
            // A large value is lent only if a command takes it to another group.
            _ if self.transfer == Verdict => "us:aside",
            _ => "eu:aside",
        };
        let reply = if self.transfer == Prepare {
            self.in_participant(&[
                "TOUCH @k",
                &format!("RENAME @k {aside}"),
                &format!("RENAME {aside} @k"),
            ])
        } else {
            let script =
                "redis.call('RENAME',KEYS[2],KEYS[3]);return(redis.call('RENAME',KEYS[3],KEYS[2]))";
            self.run_on(
                &mut self.connect("us"),
                &format!("EVAL {script} 3 us:other @k {aside}"),
            )
        };
        assert_eq!(reply, Value::ok(), "{}", self.prefix);
        // This waits until the participant has applied its verdict.
        self.run("TYPE @k");
    }

    /// Runs commands in a transaction that us decides, and returns the last reply.
    fn in_participant(&self, lines: &[&str]) -> Value {
        let (mut client, mut reply) = (self.connect("us"), Value::Null);
        for line in [&["MULTI", "INCR us:other"], lines, &["EXEC"]].concat() {
            client.send(&request(self.expand(line).split(' '))).unwrap();
            reply = client.read().unwrap();
        }
        reply.list().last().unwrap_or(&reply).clone()
    }

    fn move_to(&self, group: &str) {
        self.order(&format!("PREFIX MOVE @ GROUP {group}"));
    }

    /// Repeats a command while an earlier change is under way.
    fn order(&self, line: &str) {
        let line = self.expand(line);
        let is_accepted = || {
            let reply = self.connect("eu").run(&line)?;
            anyhow::ensure!(reply == Value::ok(), "{reply:?}");
            Ok(())
        };
        self.world.wait_for(&line, is_accepted).unwrap();
    }

    fn await_home(&self, group: &str) {
        self.world.wait_for_owner(&self.prefix, group).unwrap();
        self.world.wait_until_settled(1, &self.prefix).unwrap();
    }

    fn home(&self) -> String {
        self.world.owner(1, &self.expand("@k")).unwrap().group
    }

    fn is_cold(&self) -> bool {
        let info = self.run("PREFIX INFO @");
        in_map(in_map(&info, "limits").unwrap(), "hot-keys") == Some(&Value::Integer(0))
    }
}
