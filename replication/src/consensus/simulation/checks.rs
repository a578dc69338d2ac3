//! Checks of the invariants, and a description of a group that violates them.

use super::*;

impl Sim {
    /// Checks that all nodes apply the same list, and that nothing applied anywhere is ever lost.
    /// Where disks forget, only entries count that a leader serves reads from.
    pub(super) fn check_agreement(&mut self, id: u64) {
        let node = self.nodes[&id].as_ref().unwrap();
        let common = self.global.len().min(node.ids.len());
        assert!(
            self.global[..common] == node.ids[..common],
            "node {id} disagrees: {:?} for {:?}",
            node.ids,
            self.global
        );
        self.global.extend_from_slice(&node.ids[common..]);
    }

    /// Checks that the decided and applied entries of a log are the ones that were applied.
    pub(super) fn check_log(&self, id: u64) {
        let node = self.nodes[&id].as_ref().unwrap();
        let log = node.replica.log.lock();
        let (trimmed, applied) = (log.trimmed(), node.ids.len() as u64);
        let upto = log.decided().min(applied);
        for (at, entry) in (trimmed..).zip(log.read(trimmed..upto.max(trimmed))) {
            let (held, applied) = (decode(&entry).0, node.ids[at as usize]);
            assert!(
                held == applied,
                "node {id} holds {held} as decided at {}, which is {applied}",
                at + 1
            );
        }
    }

    /// Checks that what a slow member was sent is within its limit.
    pub(super) fn check_queues(&mut self, id: u64) {
        let (replica, limits) = (&self.node(id).replica, QueueLimits::default());
        let backlog = replica.backlog_bytes();
        assert!(
            backlog <= limits.backlog_bytes,
            "node {id} has sent {backlog} bytes to a member that does not confirm them"
        );
    }

    /// Checks that a read sees everything that was applied anywhere when it began.
    pub(super) fn check_reads(&mut self, id: u64, now: u64) {
        let acknowledged = self.global.len() as u64;
        let token = self.next_token;
        self.next_token += 1;
        let is_asking = self.rng.one_in(8) && !self.is_in_lull(id);
        let node = self.node(id);
        let applied = node.ids.len() as u64;
        let is_serving = node.replica.lease_until() > now && applied >= node.replica.decided().0;
        let is_certain = self.is_certain();
        if is_serving && is_certain {
            self.reads += 1;
            let node = self.node(id);
            assert!(
                applied >= acknowledged,
                "stale read under the lease at node {id}: {applied} < {acknowledged}, {:?}",
                node.replica.configuration(),
            );
            if self.mode.forgets() {
                self.check_agreement(id);
            }
        }
        let node = self.node(id);
        if is_asking {
            let needed = if is_certain { acknowledged } else { 0 };
            node.reads.insert(token, needed);
            node.replica.read(token, now);
        }
        for (token, index) in node.replica.take_reads() {
            let needed = node.reads.remove(&token).unwrap();
            assert!(
                index.0 >= needed,
                "stale read at node {id}: {} < {needed}, {:?}, leader {:?}",
                index.0,
                node.replica.configuration().id,
                node.replica.leader(),
            );
        }
    }

    /// Checks that entries were decided since the faults ended, and that every member has applied
    /// some of them. `before` is the number of entries applied by then.
    pub(super) fn check_progress(&self, before: u64) {
        let now = self.global.len() as u64;
        let nodes = self.nodes.values().flatten();
        let configurations = nodes.map(|node| &node.configuration);
        let last = configurations.max_by_key(|configuration| configuration.id);
        let is_behind = |member: &Member| {
            let node = self.nodes[&member.node.0].as_ref();
            node.is_some_and(|node| (node.ids.len() as u64) <= before)
        };
        let behind = last.and_then(|last| last.members.iter().find(|member| is_behind(member)));
        if now <= before + 20 || behind.is_some() {
            self.show();
        }
        assert!(
            now > before + 20,
            "no progress after the faults: {before} to {now}"
        );
        assert!(
            behind.is_none(),
            "a member does not catch up: {behind:?}, {before} to {now}"
        );
    }

    /// Prints an event for a person who follows one seed and has set `SIMULATION_TELL`.
    pub(super) fn tell(&self, what: &str) {
        if std::env::var_os("SIMULATION_TELL").is_some() {
            println!("{} ms: {what}", self.now / MS);
            self.show();
        }
    }

    /// Prints the state of a group that makes no progress.
    pub(super) fn show(&self) {
        println!("mode {:?}", self.mode);
        for (id, node) in &self.nodes {
            let Some(node) = node else { continue };
            let replica = &node.replica;
            println!(
                "node {id}: {:?} leader {:?} leads {} idle {} ballot {} decided {} end {} applied {} trimmed {} fetches {:?} writing {}",
                replica.configuration(),
                replica.leader(),
                replica.is_leader(),
                replica.is_idle(),
                replica.ballot(),
                replica.decided(),
                replica.end(),
                replica.applied(),
                replica.trimmed(),
                replica.catch_up,
                node.writing.is_some(),
            );
        }
    }
}
