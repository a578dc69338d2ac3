//! [`Surface`]: true time, the clocks of the nodes, and the links between them, with their faults.

use std::collections::{BTreeMap, VecDeque};

use bailiwick_cluster::near::NearMessage;
use bailiwick_replication::NodeId;
use bytes::Bytes;
use fastrand::Rng;

use super::{DRIFT_PERMILLE, MEMBERS, MS, READERS, STEP_NS};

/// What the nodes run on.
pub(super) struct Surface {
    pub(super) now_ns: u64,
    machines: BTreeMap<NodeId, Machine>,
    /// By receiver and sender.
    links: BTreeMap<(NodeId, NodeId), OneWay>,
    /// Mean number of steps between two faults.
    fault_steps: u32,
}

struct Machine {
    clock_ns: u64,
    speed_permille: u64,
    stopped_until_ns: u64,
}

struct OneWay {
    delay_ns: u64,
    held_until_ns: u64,
    /// Messages are lost meanwhile.
    cut_until_ns: u64,
    in_transit: VecDeque<(u64, Bytes)>,
}

impl Surface {
    pub(super) fn new(random: &mut Rng) -> Self {
        let machines = MEMBERS.into_iter().chain(READERS).map(|node| {
            let machine = Machine {
                clock_ns: random.u64(..1 << 50),
                speed_permille: speed(random),
                stopped_until_ns: 0,
            };
            (node, machine)
        });
        let machines = machines.collect();
        let pairs = MEMBERS
            .into_iter()
            .flat_map(|a| READERS.map(|b| [(a, b), (b, a)]));
        let links = pairs.flatten().map(|ends| {
            let link = OneWay {
                delay_ns: random.u64(1..120) * MS,
                held_until_ns: 0,
                cut_until_ns: 0,
                in_transit: VecDeque::new(),
            };
            (ends, link)
        });
        Self {
            now_ns: 0,
            machines,
            links: links.collect(),
            fault_steps: random.u32(60..600),
        }
    }

    /// Advances the time, and may begin a fault.
    pub(super) fn step(&mut self, random: &mut Rng) {
        self.now_ns += STEP_NS;
        for machine in self.machines.values_mut() {
            machine.clock_ns += STEP_NS / 1000 * machine.speed_permille;
        }
        if random.u32(..self.fault_steps) > 0 {
            return;
        }
        let until_ns = self.now_ns + random.u64(10..4000) * MS;
        let (node, kind) = (NodeId(random.u64(1..=6)), random.u8(..6));
        let machine = self.machines.get_mut(&node).expect("it is one of six");
        match kind {
            0 => machine.stopped_until_ns = until_ns,
            1 => machine.speed_permille = speed(random),
            _ => {}
        }
        for (&(to, from), link) in &mut self.links {
            match kind {
                2 if to == node => link.held_until_ns = until_ns,
                3 if from == node => link.held_until_ns = until_ns,
                4 if to == node || from == node => link.held_until_ns = until_ns,
                5 if to == node || from == node => {
                    link.cut_until_ns = until_ns;
                    link.in_transit.clear();
                }
                _ => {}
            }
        }
    }

    /// The monotonic clock of a node.
    pub(super) fn clock(&self, node: NodeId) -> u64 {
        self.machines[&node].clock_ns
    }

    pub(super) fn is_running(&self, node: NodeId) -> bool {
        self.now_ns >= self.machines[&node].stopped_until_ns
    }

    pub(super) fn is_cut(&self, member: NodeId, reader: NodeId) -> bool {
        self.now_ns < self.links[&(member, reader)].cut_until_ns
    }

    pub(super) fn send(&mut self, from: NodeId, to: NodeId, message: &NearMessage) {
        let link = self.links.get_mut(&(to, from)).expect("they are linked");
        if self.now_ns >= link.cut_until_ns {
            (link.in_transit).push_back((self.now_ns + link.delay_ns, message.encode()));
        }
    }

    /// The next message that a node gets now, with its sender.
    pub(super) fn receive(&mut self, node: NodeId) -> Option<(NodeId, NearMessage)> {
        let (now_ns, is_running) = (self.now_ns, self.is_running(node));
        let mut links = self
            .links
            .range_mut((node, NodeId(0))..(node, NodeId(u64::MAX)));
        links.find_map(|(&(_, from), link)| {
            let due_ns = link.in_transit.front()?.0.max(link.held_until_ns);
            let (_, bytes) =
                (is_running && now_ns >= due_ns).then(|| link.in_transit.pop_front())??;
            Some((from, NearMessage::decode(&bytes).expect("it was encoded")))
        })
    }
}

/// Mostly one of the extremes.
fn speed(random: &mut Rng) -> u64 {
    let slowest = 1000 - DRIFT_PERMILLE;
    [slowest, 1000, random.u64(slowest..=1000)][random.usize(..3)]
}
