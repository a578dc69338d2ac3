//! The engine: the crate's instance, or its stand-in for a single member, and the crate's member
//! numbers.
//!
//! An instance lives from [`Replica::start_engine`] to [`Replica::stop_engine`]; to the other
//! members, a new one on the same log looks like a restarted node. Each configuration has its own
//! instance, so configurations begin here.

use bailiwick_ids::Configuration;
use omnipaxos::{ClusterConfig, OmniPaxos, ServerConfig};

use super::entry::LogSlot;
use super::log::SharedLog;
use super::thrift::HeldMessages;
use super::{BUFFER_MESSAGES, Replica};
use crate::{LogIndex, NodeId};

/// Highest bits of the priority in the first election of a configuration, which all members enter
/// with equal ballots: the previous leader leads on, and a new member does not begin by leading.
const LED: u32 = 1 << 31;
const SERVED: u32 = 1 << 30;
/// Election periods for which the previous leader keeps its place in a new configuration, while the
/// others enter it.
const GRACE_PERIODS: u64 = 4;

/// An instance of the crate.
pub(super) type Instance = OmniPaxos<LogSlot, SharedLog>;

/// Decides entries.
pub(super) enum Engine {
    /// Decides nothing: this node is no member, or is catching up.
    Idle,
    /// Decides with the disk alone: this node is the only member.
    Solo,
    /// Decides by consensus.
    Paxos(Box<Instance>),
}

impl Replica {
    /// Begins the configuration `next` once the entry that ends the present one is applied. The
    /// state machine stands at `applied`: at that entry, or beyond it if it loaded a checkpoint.
    /// Entries behind it are void or will be fetched; proposals among them were not decided.
    ///
    /// A member may only start with the state up to the Seal on its disk. That holds here, because
    /// the log up to the Seal is written no later than the first promise in the new configuration.
    pub fn begin_configuration(&mut self, next: Configuration, applied: LogIndex) {
        let present = self.configuration();
        assert!(
            next.id > present.id,
            "configuration {} follows {}",
            next.id.0,
            present.id.0
        );
        self.seniority = match () {
            () if self.is_leader() => LED,
            () if self.is_member() => SERVED,
            () => 0,
        };
        self.began_at = self.ticks;
        self.stop_engine();
        self.lease.forget_all();
        self.catch_up = None;
        self.healing = None;
        self.log.lock().begin_configuration(next, applied.0);
        self.applied = applied.0;
        self.peers.clear();
        self.judge_distance();
        self.start_engine();
        // Clients would wait for the two periods that an election takes.
        if self.seniority == LED {
            self.lead(self.promised_number());
        }
    }

    /// Whether this node led the previous configuration and the present one has just begun. The
    /// others may not have entered it yet; if this node reported them as missing, the first to
    /// arrive would take its place.
    pub(super) fn leads_on(&self) -> bool {
        let grace = GRACE_PERIODS * self.election_ticks();
        self.seniority == LED && self.ticks < self.began_at + grace
    }

    fn promised_number(&self) -> u32 {
        match &self.engine {
            Engine::Paxos(instance) => instance.get_promise().n,
            Engine::Idle | Engine::Solo => 0,
        }
    }

    pub(super) fn majority(&self) -> usize {
        self.log.lock().meta.configuration.majority()
    }

    /// The crate's number of a node: members count from 1, without gaps.
    pub(super) fn number_of(&self, node: NodeId) -> Option<u64> {
        let log = self.log.lock();
        let members = &log.meta.configuration.members;
        let at = members.iter().position(|member| member.node == node)?;
        Some(at as u64 + 1)
    }

    pub(super) fn node_of(&self, number: u64) -> Option<NodeId> {
        let at = usize::try_from(number.checked_sub(1)?).ok()?;
        let log = self.log.lock();
        let member = log.meta.configuration.members.get(at)?;
        Some(member.node)
    }

    /// The other members.
    pub(super) fn others(&self) -> Vec<NodeId> {
        let own = self.options.member.node;
        let log = self.log.lock();
        let members = log.meta.configuration.members.iter();
        let others = members.map(|member| member.node);
        others.filter(|node| *node != own).collect()
    }

    /// Starts deciding, if this node is a member and owes no log.
    pub(super) fn start_engine(&mut self) {
        let configuration = self.configuration();
        let is_member = configuration.members.contains(&self.options.member);
        if !is_member || self.is_shut_out() || self.contradiction.is_some() {
            return;
        }
        let count = configuration.members.len() as u64;
        if count > 1 && self.log.lock().meta.owes.is_some() {
            return self.heal();
        }
        self.healing = None;
        self.log.lock().reset_view();
        if count == 1 {
            self.engine = Engine::Solo;
            let mut log = self.log.lock();
            let durable = log.durable();
            log.note_decided(durable);
            return;
        }
        let pid = self
            .number_of(self.options.member.node)
            .expect("it is a member");
        let timing = &self.options.timing;
        let cluster = ClusterConfig {
            configuration_id: configuration.id.0,
            nodes: (1..=count).collect(),
            flexible_quorum: None,
        };
        let server = ServerConfig {
            pid,
            election_tick_timeout: timing.election_ticks,
            resend_message_tick_timeout: timing.resend_ticks,
            buffer_size: BUFFER_MESSAGES,
            batch_size: 1,
            flush_batch_tick_timeout: u64::MAX,
            leader_priority: self.options.priority | self.seniority,
        };
        let instance = cluster
            .build_for_server(server, self.log.clone())
            .expect("two members at least, and all numbers above zero");
        self.engine = Engine::Paxos(Box::new(instance));
        self.engine_ticks = 0;
        self.early_candidate = None;
        for node in self.others() {
            self.open_session(node);
        }
    }

    /// Drops the instance, which looks like a crash to the other members.
    pub(super) fn stop_engine(&mut self) {
        self.stir();
        self.engine = Engine::Idle;
        self.epoch = None;
        self.sealing = None;
        self.late.clear();
        self.in_write.clear();
        self.held_prepares.clear();
        self.votes.clear();
        self.doubted_at = None;
        self.lease.forget_received();
        self.reads.depose();
        for peer in self.peers.values_mut() {
            peer.forget_messages();
            peer.held = HeldMessages::default();
        }
    }
}
