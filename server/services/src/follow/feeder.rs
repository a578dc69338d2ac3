//! [`Feeder`]: applies batches of commands exactly once, in any number of groups.
//!
//! A step has a sequence number. The root group logs it first: its own part, and the progress with
//! the parts of all other groups. Only then are those sent. A group runs a sequence once and keeps
//! the receipt, so whoever takes over after a crash repeats the last step and learns the same.
//! Commands that a group hands back, because their prefix has moved, go to the front of the queue.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_group::group::ROOT_GROUP;
use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::GroupId;
use bailiwick_runtime::rare;
use bailiwick_state_machine::upstream::{BatchReader, FollowMode, Receipt};
use xxhash_rust::xxh3::xxh3_64;

use super::groups::{GroupClient, take_other_groups};
use super::master_clock::MasterClock;
use super::progress::{FollowProgress, Master};
use super::{Result, fail, plan};

pub(super) struct Feeder {
    client: GroupClient,
    pub(super) progress: FollowProgress,
    /// The clocks of the masters that have told their time, by index.
    pub(super) clocks: BTreeMap<usize, MasterClock>,
    token: u64,
    sequence: u64,
    mode: FollowMode,
    /// All groups but the root group.
    others: BTreeSet<GroupId>,
    /// The mode that each of them is known to have.
    modes: BTreeMap<GroupId, FollowMode>,
    /// True if `progress` may differ from what is logged, or from what the sessions assume. Only a
    /// new claim helps.
    is_broken: bool,
}

impl Feeder {
    /// Excludes all earlier feeders, and completes what the last one had begun.
    pub(super) fn claim(client: GroupClient) -> Result<Self> {
        let (upstream, others) = client.upstream(b"CLAIM")?;
        let mut feeder = Self {
            client,
            progress: FollowProgress::decode(&upstream.progress)?,
            clocks: BTreeMap::new(),
            token: upstream.token,
            sequence: upstream.receipt.sequence,
            mode: upstream.mode,
            others,
            modes: BTreeMap::new(),
            is_broken: false,
        };
        feeder.complete_step(upstream.receipt)?;
        feeder.sequence = feeder.token;
        feeder.modes.clear();
        feeder.drain()?;
        feeder.is_broken = false;
        Ok(feeder)
    }

    /// Applies commands of a master together with a change of its record.
    pub(super) fn apply(
        &mut self,
        sender: usize,
        batch: Vec<u8>,
        update: &dyn Fn(&mut Master),
    ) -> Result<()> {
        if !self.is_broken {
            assert!(self.progress.queue.is_empty(), "the last batch is not done");
            update(&mut self.progress.masters[sender]);
            (self.progress.sender, self.progress.queue) = (sender, batch);
            self.drain().inspect_err(|_| self.is_broken = true)?;
        }
        match self.is_broken {
            true => fail("following starts again from what the log has"),
            false => Ok(()),
        }
    }

    /// Logs a change of masters in all groups.
    pub(super) fn set_masters(&mut self, masters: Vec<Master>) -> Result<()> {
        self.progress.set_masters(masters);
        self.clocks.clear();
        self.drain()
    }

    /// Returns a number that changes with the data of any group; `None` if a group cannot tell.
    pub(super) fn fingerprint(&self) -> Result<Option<u64>> {
        let mut all = Vec::new();
        for group in [&ROOT_GROUP].into_iter().chain(&self.others) {
            match self.client.fingerprint(*group)? {
                Some(part) => all.extend(part),
                None => return Ok(None),
            }
        }
        Ok(Some(xxh3_64(&all)))
    }

    pub(super) fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Whether a step is worth its log entry without any command: it passes on a changed setting,
    /// and in a cluster finds new groups and other feeders.
    pub(super) fn wants_idle_step(&self) -> bool {
        self.mode != self.wanted_mode() || self.client.host.core().host().is_some()
    }

    fn wanted_mode(&self) -> FollowMode {
        match self.client.host.settings().follow.is_read_only {
            _ if self.progress.masters.is_empty() => FollowMode::Off,
            true => FollowMode::ReadOnly,
            false => FollowMode::Writable,
        }
    }

    /// Makes at least one step, and more until the queue is empty.
    fn drain(&mut self) -> Result<()> {
        loop {
            // Positions that a step has given up are logged by the next one.
            let was_broken = self.is_broken;
            let receipt = self.begin_step()?;
            rare::delay("following-step-begun");
            self.complete_step(receipt)?;
            if self.progress.queue.is_empty() && was_broken == self.is_broken {
                return Ok(());
            }
        }
    }

    fn begin_step(&mut self) -> Result<Receipt> {
        self.mode = self.wanted_mode();
        let clock = self.clocks.get(&self.progress.sender).copied();
        plan::next_parts(&mut self.progress, &self.others, &self.client, clock)?;
        for group in &self.others {
            if self.modes.get(group) != Some(&self.mode) {
                self.progress.parts.entry(*group).or_default();
            }
        }
        let own = self.progress.parts.remove(&ROOT_GROUP).unwrap_or_default();
        let previous = self.sequence;
        self.sequence += 1;
        let reply = self
            .client
            .ask_root(&request(&self.head(), &self.progress.encode(), &own))?;
        let reader = &mut Reader::new(&reply);
        let receipt = Receipt::take(reader)?;
        self.others = take_other_groups(reader)?;
        if previous != self.token && receipt.previous != previous {
            self.start_over("the root group has lost the end of its log");
        }
        Ok(receipt)
    }

    fn complete_step(&mut self, of_root: Receipt) -> Result<()> {
        let is_shared = self.progress.parts.values().any(|part| !part.is_empty());
        let mut receipts = self.deliver_parts()?;
        receipts.push(of_root);
        let mut rests = Vec::new();
        for receipt in &receipts {
            self.progress.note_receipt(receipt);
            rests.extend(Some(&receipt.rest[..]).filter(|rest| !rest.is_empty()));
        }
        // A command for all groups may come back from several, and is repeated in all.
        rests.dedup();
        let Some(first) = rests.first() else {
            return Ok(());
        };
        let is_swap = BatchReader::new(first)
            .read()?
            .is_some_and(|it| it.args.arg(0).eq_ignore_ascii_case(b"swapdb"));
        if is_swap && is_shared {
            self.start_over("SWAPDB arrived while a prefix was moving");
            return Ok(());
        }
        rare::mark("following-met-move");
        self.progress.queue.splice(..0, rests.concat());
        self.client
            .pause("waiting for a prefix that is moving, or that no group serves")
    }

    fn deliver_parts(&mut self) -> Result<Vec<Receipt>> {
        let (parts, head) = (std::mem::take(&mut self.progress.parts), self.head());
        let (mut sent, mut receipts) = (Vec::new(), Vec::new());
        for (&group, part) in &parts {
            sent.push(self.client.send(group, &request(&head, b"", part))?);
        }
        for ((&group, part), sent) in parts.iter().zip(sent) {
            let reply = self
                .client
                .finish(sent, group, &request(&head, b"", part))?;
            self.modes.insert(group, self.mode);
            let confirmed = self.progress.confirmed.remove(&group);
            let Some(reply) = reply else {
                if plan::names_keys(part)? {
                    self.start_over("a group is lost");
                }
                continue;
            };
            let receipt = Receipt::take(&mut Reader::new(&reply))?;
            if receipt.sequence != self.sequence
                || confirmed.is_some_and(|it| it != receipt.previous)
            {
                self.start_over("a group has lost the end of its log");
            }
            self.progress.confirmed.insert(group, receipt.sequence);
            receipts.push(receipt);
        }
        Ok(receipts)
    }

    /// Forgets all positions, so that the masters send new snapshots.
    fn start_over(&mut self, reason: &str) {
        tracing::warn!(reason, "the masters' data has to be copied again");
        for master in &mut self.progress.masters {
            (master.position, master.is_partial) = (None, true);
        }
        self.is_broken = true;
    }

    fn head(&self) -> [Vec<u8>; 3] {
        let mut mode = vec![self.mode as u8];
        if let Some(clock) = self.clocks.get(&self.progress.sender) {
            mode.extend(clock.time().encode());
        }
        [
            self.token.to_string().into(),
            self.sequence.to_string().into(),
            mode,
        ]
    }
}

fn request<'a>(
    [token, sequence, mode]: &'a [Vec<u8>; 3],
    progress: &'a [u8],
    batch: &'a [u8],
) -> [&'a [u8]; 6] {
    [b"_FOLLOW", token, sequence, mode, progress, batch]
}
