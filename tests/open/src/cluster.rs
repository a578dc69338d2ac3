//! Nodes and the network between them, advanced in steps. Nodes are numbered from 0.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_ids::Level;
use bailiwick_open::{Config, Conflicts, Engine, Member, Options};
use bailiwick_state_machine::commands::{CommandError, lookup};
use fastrand::Rng;

use crate::node::{Disk, Node};

const STEP_MS: u64 = 10;
pub(crate) const TIMEOUT_MS: u64 = 300;
/// Steps after which something that has not happened counts as never happening.
pub(crate) const PATIENCE_STEPS: usize = 3000;

/// The settings of a prefix on the first nodes, which are in three regions in turn.
pub fn config(members: u64, copies: usize, read: usize, write: usize) -> Config {
    let members = (0..members).map(member).collect();
    Config {
        id: 7,
        epoch: 1,
        members,
        copies,
        read,
        write,
        conflicts: Conflicts::Newest,
        sealed: false,
    }
}

pub(crate) fn member(id: u64) -> Member {
    Member {
        id,
        region: format!("region{}", id % 3),
        weight: 1,
    }
}

/// Chances in percent.
#[derive(Clone, Copy, Default)]
pub(crate) struct Weather {
    pub loss: u8,
    /// Of a frame being late, and of its arriving again much later.
    pub delay: u8,
    /// Of a disk, a failure detector or the directory doing nothing in a step.
    pub lag: u8,
}

struct Frame {
    from: usize,
    to: usize,
    /// The run of the receiver for which it was sent.
    actor: u64,
    bytes: Vec<u8>,
}

/// A simulated cluster with one open prefix.
pub struct Cluster {
    pub(crate) rng: Rng,
    pub(crate) now_ms: u64,
    pub(crate) nodes: Vec<Node>,
    pub(crate) config: Config,
    pub(crate) weather: Weather,
    /// For each sender, a bit for each receiver that its frames do not reach.
    pub(crate) cuts: Vec<u64>,
    pub(crate) replies: BTreeMap<u64, Vec<u8>>,
    /// When the last frame that was delayed arrives.
    pub(crate) delayed_until_ms: u64,
    frames: BTreeMap<u64, Vec<Frame>>,
    last_ticket: u64,
    /// Added to the way of each frame, in steps.
    latency_steps: RangeInclusive<u64>,
    /// When the last frame with such latency arrives.
    last_arrival_ms: u64,
}

impl Cluster {
    /// Starts nodes with few ranges, which are quick to simulate.
    pub fn new(seed: u64, nodes: u64, config: Config) -> Self {
        Self::with_placement(seed, nodes, config, 1, 4)
    }

    /// Starts nodes. Their patterns know only a `*` at the end.
    pub fn with_placement(
        seed: u64,
        nodes: u64,
        config: Config,
        range_digits: u32,
        tokens: u32,
    ) -> Self {
        let mut rng = Rng::with_seed(seed);
        let start = |id| {
            let defaults = Options::new(id, &member(id).region, 0);
            let options = Options {
                request_timeout_ms: TIMEOUT_MS,
                period_ms: 2 * STEP_MS,
                range_digits,
                tokens,
                ..defaults
            };
            let mut node = Node::new(options, config.clone());
            node.start(0, &mut rng);
            node
        };
        Self {
            cuts: vec![0; nodes as usize],
            nodes: (0..nodes).map(start).collect(),
            rng,
            config,
            now_ms: 0,
            weather: Weather::default(),
            replies: BTreeMap::new(),
            delayed_until_ms: 0,
            frames: BTreeMap::new(),
            last_ticket: 0,
            latency_steps: 0..=0,
            last_arrival_ms: 0,
        }
    }

    /// The engine of a node that is up.
    pub fn engine(&mut self, node: usize) -> &mut Engine {
        self.nodes[node].engine.as_mut().expect("the node is up")
    }

    /// The engines of all nodes that are up.
    pub fn engines(&self) -> impl Iterator<Item = &Engine> {
        self.nodes.iter().filter_map(|node| node.engine.as_ref())
    }

    /// Changes the settings. The nodes learn of it in the next steps.
    pub fn reconfigure(&mut self, change: impl FnOnce(&mut Config)) {
        change(&mut self.config);
        self.config.epoch += 1;
    }

    /// Cuts the nodes whose bits are set off from the others, in addition to earlier cuts.
    pub fn partition(&mut self, side: u64) {
        for (node, cuts) in self.cuts.iter_mut().enumerate() {
            *cuts |= if side >> node & 1 == 1 { !side } else { side };
        }
    }

    /// Cuts the link between two nodes, in addition to earlier cuts.
    pub fn cut_link(&mut self, one: usize, other: usize) {
        self.cuts[one] |= 1 << other;
        self.cuts[other] |= 1 << one;
    }

    /// Makes each round trip take a random time within these bounds. Frames keep their order.
    pub fn set_round_trip(&mut self, bounds_ms: RangeInclusive<u64>) {
        let steps = |ms: u64| (ms / 2 / STEP_MS).saturating_sub(1);
        self.latency_steps = steps(*bounds_ms.start())..=steps(*bounds_ms.end());
    }

    /// Ends all cuts.
    pub fn heal(&mut self) {
        self.cuts.fill(0);
    }

    /// Kills a node if it is up, and starts it.
    pub fn restart(&mut self, node: usize) {
        self.nodes[node].start(self.now_ms, &mut self.rng);
    }

    /// Changes the options of all nodes, and starts them again.
    pub fn set_options(&mut self, change: impl Fn(&mut Options)) {
        for node in 0..self.nodes.len() {
            change(&mut self.nodes[node].options);
            self.restart(node);
        }
    }

    /// Kills a node if it is up, and starts it without its files.
    pub fn wipe(&mut self, node: usize) {
        self.nodes[node].disk = Disk::default();
        self.restart(node);
    }

    /// Makes a node's clock so much ahead, or behind.
    pub fn set_clock(&mut self, node: usize, error_ms: i64) {
        self.nodes[node].error_ms = error_ms;
    }

    /// Starts all nodes again. Later restarts are those of processes; otherwise each is a reboot.
    pub fn keep_boots(&mut self) {
        self.set_options(|options| options.boot = Some(1));
    }

    /// Sets the level of all links of a node.
    pub fn set_level(&mut self, node: usize, level: Level) {
        self.nodes[node].level = level;
    }

    /// Fills the disk of a node.
    pub fn fill_disk(&mut self, node: usize) {
        self.nodes[node].set_full(true);
    }

    /// Makes a node's disk take nothing, without an error.
    pub fn set_stalled(&mut self, node: usize, is_stalled: bool) {
        self.nodes[node].is_stalled = is_stalled;
    }

    /// Limits the memory of each node.
    pub fn set_max_memory(&mut self, bytes: u64) {
        self.nodes
            .iter_mut()
            .for_each(|it| it.max_memory_bytes = bytes);
    }

    /// The time since the start.
    pub fn elapsed_ms(&self) -> u64 {
        self.now_ms
    }

    /// Submits a command whose arguments are separated by spaces, and returns its ticket.
    pub fn submit(&mut self, node: usize, command: &str, protocol: Protocol) -> u64 {
        let (ticket, request) = (
            self.ticket(),
            RequestBuf::of(command.split(' ').map(str::as_bytes)),
        );
        let args = request.get(0);
        match lookup(args) {
            Ok(command) => self.engine(node).submit(ticket, 0, command, args, protocol),
            // A connection answers these by itself.
            Err(error) => drop(self.replies.insert(ticket, error_reply(&error))),
        }
        ticket
    }

    /// Runs until a ticket has its reply.
    pub fn reply(&mut self, ticket: u64) -> Vec<u8> {
        self.run_until(|cluster| cluster.replies.contains_key(&ticket));
        self.replies
            .remove(&ticket)
            .expect("every request is answered")
    }

    /// Calls an engine with a new ticket, and runs until that has its reply.
    pub fn call(&mut self, node: usize, call: impl FnOnce(&mut Engine, u64)) -> Vec<u8> {
        let ticket = self.ticket();
        call(self.engine(node), ticket);
        self.reply(ticket)
    }

    /// Runs until a condition holds. Returns false if that takes too long.
    pub fn run_until(&mut self, condition: impl Fn(&Self) -> bool) -> bool {
        (0..PATIENCE_STEPS).any(|_| {
            let holds = condition(self);
            if !holds {
                self.step();
            }
            holds
        })
    }

    /// Whether all nodes have the settings, and nothing to hand over or take.
    pub fn is_settled(&self) -> bool {
        self.engines().all(|engine| {
            let status = engine.status();
            engine.config().epoch == self.config.epoch && status.settled && status.hints == 0
        })
    }

    /// Lets ten milliseconds pass.
    pub fn step(&mut self) {
        self.now_ms += STEP_MS;
        for frame in self.frames.remove(&self.now_ms).unwrap_or_default() {
            let node = &mut self.nodes[frame.to];
            if let Some(engine) = node
                .engine
                .as_mut()
                .filter(|_| node.options.actor == frame.actor)
            {
                engine.receive(frame.from as u64, &frame.bytes);
            }
        }
        for node in 0..self.nodes.len() {
            if self.nodes[node].engine.is_some() {
                self.inform(node);
                self.run_node(node);
            }
        }
    }

    pub(crate) fn ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    pub(crate) fn happens(&mut self, percent: u8) -> bool {
        percent > 0 && self.rng.u8(..100) < percent
    }

    /// Tells a node about new settings and its links, though not always at once.
    fn inform(&mut self, node: usize) {
        if self.nodes[node].config.epoch < self.config.epoch && !self.happens(self.weather.lag) {
            let config = self.config.clone();
            let is_member = |config: &Config| config.members.iter().any(|it| it.id == node as u64);
            let before = std::mem::replace(&mut self.nodes[node].config, config.clone());
            if is_member(&before) == is_member(&config) {
                self.engine(node).configure(config);
            } else {
                self.wipe(node);
                self.engine(node).note_new();
            }
        }
        for peer in 0..self.nodes.len() {
            let is_cut = (self.cuts[node] >> peer | self.cuts[peer] >> node) & 1 == 1;
            let link = if is_cut || self.nodes[peer].engine.is_none() {
                None
            } else {
                Some(self.nodes[node].level.min(self.nodes[peer].level))
            };
            if peer != node && !self.happens(self.weather.lag) {
                self.engine(node).set_link(peer as u64, link);
            }
        }
    }

    fn run_node(&mut self, from: usize) {
        let (now, syncs) = (
            self.nodes[from].now(self.now_ms),
            !self.happens(self.weather.lag),
        );
        self.nodes[from].update_refusal();
        self.engine(from).tick(now);
        self.nodes[from].write(syncs);
        let (mut frames, mut replies) = (Vec::new(), Vec::new());
        self.engine(from)
            .drain_frames(&mut |to, bytes| frames.push((to as usize, bytes)));
        self.engine(from).drain_replies(&mut |ticket, reply| {
            replies.push((
                ticket,
                reply.map_or_else(|it| error_reply(&it.into()), <[u8]>::to_vec),
            ));
        });
        for (ticket, reply) in replies {
            assert!(
                self.replies.insert(ticket, reply).is_none(),
                "two replies for {ticket}"
            );
        }
        for (to, bytes) in frames {
            if self.cuts[from] >> to & 1 == 1 || self.happens(self.weather.loss) {
                continue;
            }
            if self.happens(self.weather.delay) {
                self.post(from, to, bytes.clone(), 120);
            }
            let most_steps = if self.happens(self.weather.delay) {
                10
            } else {
                1
            };
            self.post(from, to, bytes, most_steps);
        }
    }

    fn post(&mut self, from: usize, to: usize, bytes: Vec<u8>, most_steps: u64) {
        let mut at_ms = self.now_ms + STEP_MS * self.rng.u64(1..=most_steps);
        if *self.latency_steps.end() > 0 {
            at_ms += STEP_MS * self.rng.u64(self.latency_steps.clone());
            at_ms = at_ms.max(self.last_arrival_ms);
            self.last_arrival_ms = at_ms;
        }
        if most_steps > 1 {
            self.delayed_until_ms = self.delayed_until_ms.max(at_ms);
        }
        let actor = self.nodes[to].options.actor;
        self.frames.entry(at_ms).or_default().push(Frame {
            from,
            to,
            actor,
            bytes,
        });
    }
}

fn error_reply(error: &CommandError) -> Vec<u8> {
    format!("-{error}\r\n").into_bytes()
}
