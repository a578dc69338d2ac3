//! A simulated node: the replica with a disk, a clock and a state machine around it.

use super::*;

/// A node that is up.
pub(super) struct Node {
    pub(super) replica: Replica,
    /// The state machine: the numbers of the applied entries.
    pub(super) ids: Vec<u64>,
    /// Mark of the last applied entry.
    pub(super) mark: Mark,
    /// The configuration that the state machine knows.
    pub(super) configuration: Configuration,
    /// The write under way, and the time at which it will be done.
    pub(super) writing: Option<(LogWrite, u64)>,
    /// Time at which the checkpoint that is being fetched will have arrived.
    pub(super) fetching: Option<u64>,
    /// Pending reads, each with the number of entries that had been applied anywhere when it began.
    pub(super) reads: BTreeMap<u64, u64>,
}

impl Sim {
    /// A node's clock. Each starts at a different time and runs up to 0.9 % off, which is less than
    /// the lease allows for.
    pub(super) fn clock(&self, node: u64) -> u64 {
        let permille = [991, 1009, 1000, 995, 1005][node as usize % 5];
        self.now / 1000 * permille + node * 1_000_000 * MS
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap().as_mut().unwrap()
    }

    pub(super) fn start(&mut self, node: u64) {
        let disk = self.disks[&node].clone();
        let incarnation = self.incarnations.entry(node).or_default();
        *incarnation += 1;
        let options = Options {
            member: member(node),
            incarnation: *incarnation,
            priority: 0,
            timing: self.timing_of(node),
            healing_timeout_ns: self.forgotten.healing_timeout_ns,
        };
        let files = disk.0.lock();
        let meta = Meta::decode(files.meta.as_ref().unwrap()).unwrap();
        let checkpoint = files.checkpoints.last().cloned().unwrap_or_default();
        drop(files);
        let applied = LogIndex(checkpoint.ids.len() as u64);
        let now = self.clock(node);
        let replica = Replica::open(options, meta, Box::new(disk), applied, checkpoint.mark, now);
        let node_state = Node {
            replica,
            ids: checkpoint.ids,
            mark: checkpoint.mark,
            configuration: checkpoint.configuration,
            writing: None,
            fetching: None,
            reads: BTreeMap::new(),
        };
        self.nodes.insert(node, Some(node_state));
        self.equip_for_distances(node);
        self.check_log(node);
        self.adopt(node);
    }

    /// Runs one round of a node: it receives, proposes, applies, sends, writes.
    pub(super) fn step_node(&mut self, id: u64) {
        if self.node(id).replica.contradiction().is_some() {
            return self.throw_away(id);
        }
        let replica = &self.node(id).replica;
        let before = (replica.decided(), replica.ballot());
        let has_led = replica.is_leader();
        self.deliver_all(id);
        self.tend_distances(id);
        if !has_led && self.node(id).replica.is_leader() {
            self.note_election();
        }
        let now = self.clock(id);
        let is_proposing = self.rng.one_in(3) && !self.is_in_lull(id);
        let entry = encode(self.next_id, &[]);
        let node = self.node(id);
        node.replica.tick(now);
        if is_proposing && node.replica.propose(entry).is_some() {
            self.next_id += if self.has_released_node() { 256 } else { 1 };
        }
        if self.rng.one_in(self.rates.change) {
            self.change_members(id);
        }
        if self.rng.one_in(self.transfer_rate(id)) {
            let to = NodeId(1 + self.rng.below(NODES));
            self.node(id).replica.transfer(to, now);
        }
        if !self.faults || self.rng.one_in(self.rates.apply) {
            self.apply(id);
        }
        self.check_reads(id, now);
        self.checkpoint(id);
        self.fetch_checkpoint(id);
        self.flush(id, now, before);
    }

    /// Sends and writes. `before` holds the decided index and the promised ballot at the beginning
    /// of the round.
    fn flush(&mut self, id: u64, now: u64, before: (LogIndex, u32)) {
        let ready = self.node(id).replica.ready(now);
        self.node(id).replica.check_invariants();
        self.check_queues(id);
        let begins_write = ready.write.is_some();
        if let Some(write) = ready.write {
            let at = self.now + self.write_time(id);
            self.node(id).writing = Some((write, at));
        }
        self.send(id, ready.messages);
        if self.may_fail() && begins_write && self.rng.one_in(self.rates.crash_after_send) {
            return self.crash_after_send(id);
        }
        if self.may_fail() && self.is_turning(id, before) {
            return self.crash_after_send(id);
        }
        let Some((write, at)) = self.node(id).writing.take() else {
            return;
        };
        // A disk counts as stalled for the rest of a write that takes very long.
        let is_stalled = self.node(id).replica.is_stalled();
        let stalls = self.mode == Mode::SlowDisk && at > self.now + 150 * MS;
        let is_stalled = at > self.now && (is_stalled || stalls);
        self.node(id).replica.set_stalled(is_stalled);
        if at > self.now {
            self.node(id).writing = Some((write, at));
            return;
        }
        self.disks[&id].write(&write);
        let late = self.node(id).replica.persisted(now);
        self.send(id, late);
    }

    /// Whether the adversary wants to crash a node now, given its decided index and promised ballot
    /// at the beginning of the round.
    fn is_turning(&mut self, id: u64, (decided, ballot): (LogIndex, u32)) -> bool {
        let node = self.node(id);
        if node.writing.is_none() {
            return false;
        }
        let has_decided = node.replica.decided() > decided;
        let has_promised = node.replica.ballot() > ballot;
        let rates = self.rates;
        (has_decided && self.rng.one_in(rates.crash_at_decision))
            || (has_promised && self.rng.one_in(rates.crash_at_promise))
    }

    /// On the see-saw only the middle is slow: the ends run ahead of it.
    fn write_time(&mut self, id: u64) -> u64 {
        let [usual, slow] = self.rates.write_ms;
        let is_fast = !self.faults || self.mode == Mode::SeeSaw && id != self.see_saw[0];
        match self.rng.one_in(self.rates.slow_write) {
            _ if is_fast => self.rng.below(3 * MS),
            true => self.rng.below(slow * MS),
            false => self.rng.below(usual * MS),
        }
    }

    fn apply(&mut self, id: u64) {
        let before = self.node(id).ids.len();
        loop {
            let node = self.node(id);
            let (first, entries) = node.replica.take_decided(100);
            if entries.is_empty() {
                break;
            }
            let expected = node.ids.len() as u64 + 1;
            assert_eq!(first.0, expected, "node {id} skips entries");
            for entry in entries {
                if !node.apply(&entry) {
                    break;
                }
            }
        }
        let has_more = self.node(id).ids.len() > before;
        if has_more && !self.mode.forgets() {
            self.check_agreement(id);
        }
    }

    /// Adopts the state machine's configuration, which may be later than the replica's after a
    /// checkpoint.
    fn adopt(&mut self, id: u64) {
        let node = self.node(id);
        if node.configuration.id > node.replica.configuration().id {
            let next = node.configuration.clone();
            let applied = LogIndex(node.ids.len() as u64);
            node.replica.begin_configuration(next, applied);
        }
    }

    fn checkpoint(&mut self, id: u64) {
        if !self.rng.one_in(self.rates.checkpoint) {
            return;
        }
        let files = self.disks[&id].clone();
        let node = self.node(id);
        let mut files = files.0.lock();
        let index = node.ids.len() as u64;
        let last = files.checkpoints.last().map_or(0, |c| c.ids.len() as u64);
        if index <= last || node.replica.durable().0 < index {
            return;
        }
        files.sync();
        files.checkpoints.push(Checkpoint {
            ids: node.ids.clone(),
            mark: node.mark,
            configuration: node.configuration.clone(),
        });
        drop(files);
        node.replica.set_status(LogIndex(index), false);
        node.replica.trim(LogIndex(last));
    }

    fn fetch_checkpoint(&mut self, id: u64) {
        let at = self.now + self.rng.below(60 * MS);
        let now = self.now;
        let node = self.node(id);
        let Some((source, index)) = node.replica.wanted_checkpoint() else {
            node.fetching = None;
            return;
        };
        if *node.fetching.get_or_insert(at) > now {
            return;
        }
        node.fetching = None;
        let is_up = self.is_up(id, source.0);
        let found = self.disks[&source.0].0.lock().checkpoints.last().cloned();
        let Some(found) = found.filter(|found| is_up && found.ids.len() as u64 >= index.0) else {
            return self.node(id).replica.checkpoint_failed();
        };
        let (index, mark) = (LogIndex(found.ids.len() as u64), found.mark);
        if index.0 > self.node(id).ids.len() as u64 {
            let node = self.node(id);
            node.ids = found.ids.clone();
            node.mark = found.mark;
            node.configuration = found.configuration.clone();
            self.disks[&id].0.lock().checkpoints.push(found);
        }
        self.node(id).replica.install_checkpoint(index, mark);
        self.adopt(id);
    }

    /// Adds, removes or replaces a member on the leader; a new one has to have caught up first.
    fn change_members(&mut self, id: u64) {
        let replica = &self.node(id).replica;
        if !replica.is_leader() {
            return;
        }
        let configuration = replica.configuration();
        let (decided, end) = (replica.decided(), replica.end());
        if self.has_released_node() && configuration.id.0 >= u32::from(Level::V7.0) {
            return;
        }
        let mut members: Vec<u64> = configuration.members.iter().map(|m| m.node.0).collect();
        let one = 1 + self.rng.below(NODES);
        if let Some(at) = members.iter().position(|member| *member == one) {
            if members.len() == 1 {
                return;
            }
            members.remove(at);
        } else {
            let Some(joiner) = &self.nodes[&one] else {
                return;
            };
            if decided.0.saturating_sub(joiner.replica.decided().0) > 20 {
                return self.node(id).replica.invite(NodeId(one));
            }
            members.push(one);
            members.sort_unstable();
        }
        if end > decided && self.rng.one_in(2) {
            return;
        }
        let next = SEAL | u64::from(configuration.id.0 + 1);
        let entry = encode(next, &members);
        if self.node(id).replica.propose_seal(entry).is_some() {
            self.changes += 1;
        }
    }
}

impl Node {
    /// Applies an entry. Returns false if a configuration ends with it: entries behind it are void.
    fn apply(&mut self, entry: &Bytes) -> bool {
        let (number, members) = decode(entry);
        self.ids.push(number);
        self.mark = Mark::of(entry);
        if number & SEAL == 0 {
            return true;
        }
        let applied = LogIndex(self.ids.len() as u64);
        let configuration = Configuration {
            id: ConfigurationId((number & 0xffff) as u32),
            members: members.into_iter().map(member).collect(),
            begins_after: applied,
        };
        if configuration.id <= self.configuration.id {
            return true;
        }
        self.configuration = configuration;
        if self.configuration.id <= self.replica.configuration().id {
            return true;
        }
        let next = self.configuration.clone();
        self.replica.begin_configuration(next, applied);
        false
    }
}
