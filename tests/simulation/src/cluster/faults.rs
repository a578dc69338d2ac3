//! Faults, and the actions of operators: one at a time, drawn by the plan's weights.

use bailiwick_replication::GroupId;

use super::agenda::Event;
use super::case::Case;
use super::network::Links;
use super::plan::SimulatedFault;
use super::{MS, Simulation};

/// A bad clock is off by hours, not by fractions of a second.
const BAD_CLOCK_FACTOR: i64 = 20_000;

impl<C: Case> Simulation<C> {
    /// Causes the next fault and plans the one after it.
    pub(super) fn cause_fault(&mut self) {
        if !self.faults {
            return;
        }
        let pause = self.rng.u64(..2 * self.plan.fault_ns);
        self.agenda.at(self.now + pause, Event::Fault);
        if self.spares_lull() {
            return;
        }
        let node = self.any_node();
        let fault = self.plan.weights.draw(&mut self.rng);
        self.tell(|| format!("the fault {fault:?} is drawn, with node {node}"));
        match fault {
            None => {}
            Some(SimulatedFault::Crash) => self.crash_for_a_while(node),
            Some(SimulatedFault::Cut) => self.cut_something(),
            Some(SimulatedFault::Partition) => self.partition(),
            Some(SimulatedFault::Reconnect) => self.reconnect(node),
            Some(SimulatedFault::Stall) => self.stall(node),
            Some(SimulatedFault::Fill) => self.fill(node),
            Some(SimulatedFault::StallDisk) => self.stall_disk(node),
            Some(SimulatedFault::Change) => C::change_members(self),
            Some(SimulatedFault::Transfer) => C::change_leader(self, node),
            Some(SimulatedFault::Wipe) => self.wipe(node),
            Some(SimulatedFault::ClockJump) if self.plan.steps_all_clocks => self.step_clocks(),
            Some(SimulatedFault::ClockJump) => self.set_wall_clock(node),
            Some(SimulatedFault::Upgrade) => self.upgrade(node),
        }
    }

    /// Gives some wall clocks the same error, or corrects them.
    fn step_clocks(&mut self) {
        let seconds = [0, 1, 3, 3600, 31_536_000][self.rng.usize(..5)];
        let step_ms = seconds * if self.rng.bool() { 1000 } else { -1000 };
        // A group that is founded or rebooted under wrong clocks has nothing to measure them by.
        let is_founded = |group| self.digests.keys().any(|it| it.0 == group);
        if !self.groups().all(is_founded) || self.nodes.values().any(|it| it.clocks.has_rebooted) {
            return;
        }
        for id in 1..=self.plan.nodes {
            if let Some(node) = self.nodes.get_mut(&id)
                && self.rng.u32(..4) > 0
            {
                node.clocks.step_ms = step_ms;
                self.tell(|| format!("the clock of node {id} is {step_ms} ms ahead"));
                self.wake_all(id);
            }
        }
    }

    fn set_wall_clock(&mut self, id: u64) {
        let mut offset_ms = self.rng.i64(-500..500);
        if self.plan.bad_clock == Some(id) {
            offset_ms *= BAD_CLOCK_FACTOR;
        } else if self.plan.groups.len() > 1 {
            // Without `steps_all_clocks`, PEXPIRETIME is a register, which a jump of over 500 ms changes.
            offset_ms = offset_ms * 2 / 5;
        }
        if let Some(node) = self.nodes.get_mut(&id) {
            node.clocks.wall_offset_ms = offset_ms;
        }
        self.wake_all(id);
    }

    pub(super) fn crash_for_a_while(&mut self, node: u64) {
        if self.nodes[&node].running.is_none() {
            return;
        }
        self.crash(node);
        let longest = [50, 400, 1500][self.rng.usize(..3)];
        let at = self.now + self.rng.u64(1..longest) * MS;
        self.agenda.at(at, Event::Start(node));
    }

    fn stall(&mut self, id: u64) {
        let for_ns = self.cut_for_ns();
        let until = self.now + for_ns;
        if let Some(node) = self.nodes.get_mut(&id)
            && node.running.is_some()
        {
            node.stalled_until = node.stalled_until.max(until);
        }
        self.notice_stall(id, for_ns);
        self.agenda.at(until, Event::Resume(id));
    }

    /// Lets a node that stood still continue with all of its threads.
    pub(super) fn resume(&mut self, id: u64) {
        for group in self.nodes[&id].groups() {
            self.agenda.at(self.now, Event::Turn { node: id, group });
        }
        C::resumed(self, id);
    }

    fn stall_disk(&mut self, id: u64) {
        let until = self.now + self.cut_for_ns();
        self.tell(|| format!("the disk of node {id} stalls until {} ms", until / MS));
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk_stalled_until = node.disk_stalled_until.max(until);
        }
    }

    fn fill(&mut self, id: u64) {
        self.set_full(id, true);
        let for_ns = self.cut_for_ns();
        self.agenda.at(self.now + for_ns, Event::MakeRoom(id));
    }

    pub(super) fn set_full(&mut self, id: u64, is_full: bool) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.set_full(is_full);
        }
        self.wake_all(id);
    }

    /// The numbers of all groups.
    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> + use<C> {
        (0..self.plan.groups.len() as u32).map(GroupId)
    }

    /// A node that considers itself the leader of a group.
    pub(super) fn leader_of(&self, group: GroupId) -> Option<u64> {
        let mut nodes = self.nodes.values();
        let leader = nodes.find(|node| {
            let replica = node.group_replica(group);
            replica.is_some_and(|replica| replica.shared.standing().leads())
        });
        leader.map(|leader| leader.id)
    }

    /// Ends all faults and orders, and lets all nodes recover.
    pub(super) fn stop_faults(&mut self) {
        self.faults = false;
        self.heal_all();
        for id in 1..=self.plan.nodes {
            let Some(node) = self.nodes.get_mut(&id) else {
                continue;
            };
            node.set_full(false);
            node.disk_stalled_until = 0;
            node.stalled_until = node.stalled_until.min(self.now);
            let event = if node.running.is_none() {
                Event::Start(id)
            } else {
                Event::Resume(id)
            };
            self.agenda.at(self.now, event);
        }
    }
}
