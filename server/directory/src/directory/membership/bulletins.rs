//! [`Bulletins`]: membership without heartbeats, for clusters that are too large for them.
//!
//! Each node issues a *bulletin* when something about it changes. A node counts as alive until its
//! neighbour on the ring reports it as down, by issuing the same bulletin with that mark. A node
//! that hears this of itself refutes it with a new one, as in SWIM. The highest [`Edition`] wins, so
//! nodes agree in whatever order they hear.
//!
//! Not here: sending bulletins, and watching neighbours.

use std::collections::BTreeMap;

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_replication::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Liveness, MemberStatus, NodeFacts, SUSPICION_MAX};

/// Time after which a node that is down counts as dead, and the time for which its suspicion rises
/// by one. Both are as with heartbeats.
const DEAD_AFTER_MS: u64 = 12_000;
const SUSPICION_MS: f64 = 500.0;

/// The age of a bulletin: the higher one of two is newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edition {
    pub incarnation: u64,
    pub version: u64,
    pub is_down: bool,
}

/// What a node says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    pub facts: NodeFacts,
    /// True if it links with all nodes, and expects heartbeats.
    pub is_mesh: bool,
    /// True if its directory is partial.
    pub is_partial: bool,
    /// A summary of the channels that its clients listen to.
    pub interest: Vec<u8>,
}

/// The latest that is known of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bulletin {
    pub node: NodeId,
    pub edition: Edition,
    pub statement: Statement,
}

/// The bulletins of all nodes.
///
/// Invariants: this node's own is among them, and not marked as down; `digest` is the sum of their
/// hashes.
#[derive(Debug)]
pub struct Bulletins {
    me: NodeId,
    /// Each with the time since which its node has been up, or down.
    known: BTreeMap<NodeId, (Bulletin, u64)>,
    digest: u64,
    /// Time since which this node has had no neighbour to tell it who is down.
    alone_since_ms: Option<u64>,
    generation: u64,
    /// The highest incarnation in bulletins of this node that this run has not issued.
    earlier_run: Option<u64>,
}

impl Bulletins {
    /// Creates the list with this node's first bulletin.
    pub fn new((me, incarnation): (NodeId, u64), facts: NodeFacts, now_ms: u64) -> Self {
        let own = Bulletin {
            node: me,
            edition: Edition {
                incarnation,
                version: 0,
                is_down: false,
            },
            statement: Statement {
                facts,
                is_mesh: false,
                is_partial: false,
                interest: Vec::new(),
            },
        };
        Self {
            me,
            digest: own.hash(),
            known: BTreeMap::from([(me, (own, now_ms))]),
            alone_since_ms: None,
            generation: 0,
            earlier_run: None,
        }
    }

    /// The bulletin of a node.
    pub fn get(&self, node: NodeId) -> Option<&Bulletin> {
        self.known.get(&node).map(|(bulletin, _)| bulletin)
    }

    /// This node's bulletin.
    pub fn own(&self) -> &Bulletin {
        self.get(self.me).expect("a node knows itself")
    }

    /// All bulletins, in ascending order of their nodes.
    pub fn iter(&self) -> impl Iterator<Item = &Bulletin> {
        self.known.values().map(|(bulletin, _)| bulletin)
    }

    /// A sum that is the same for nodes with the same editions.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Rises with each change.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The incarnation by which others know an earlier run of this node, if it hides this one.
    pub fn earlier_run(&self) -> Option<u64> {
        self.earlier_run
    }

    /// Issues a new bulletin of this node.
    pub fn issue(&mut self, statement: Statement, now_ms: u64) {
        let (node, mut edition) = (self.me, self.own().edition);
        edition.version += 1;
        self.insert(
            Bulletin {
                node,
                edition,
                statement,
            },
            now_ms,
        );
    }

    /// Takes the bulletin of another node if it is new, and returns whether it is. A report that
    /// this node is down is refuted.
    pub fn learn(&mut self, bulletin: &Bulletin, now_ms: u64) -> bool {
        if bulletin.node == self.me {
            let own = self.own();
            if bulletin.edition
                == (Edition {
                    is_down: true,
                    ..own.edition
                })
            {
                self.issue(own.statement.clone(), now_ms);
            } else if bulletin.edition > own.edition {
                self.earlier_run = self.earlier_run.max(Some(bulletin.edition.incarnation));
            }
            return false;
        }
        let is_new = self
            .get(bulletin.node)
            .is_none_or(|known| known.edition < bulletin.edition);
        if is_new {
            self.insert(bulletin.clone(), now_ms);
        }
        is_new
    }

    /// Marks another node as down. Returns the report, if that is news.
    pub fn report_down(&mut self, node: NodeId, now_ms: u64) -> Option<Bulletin> {
        let mut report = self.get(node)?.clone();
        report.edition.is_down = true;
        self.learn(&report, now_ms).then_some(report)
    }

    /// Forgets another node, which has left the cluster.
    pub fn remove(&mut self, node: NodeId) {
        if node != self.me
            && let Some((bulletin, _)) = self.known.remove(&node)
        {
            self.digest = self.digest.wrapping_sub(bulletin.hash());
            self.generation += 1;
        }
    }

    /// Notes whether this node has no neighbours. It then suspects all, but reports nobody.
    pub fn set_alone(&mut self, is_alone: bool, now_ms: u64) {
        if is_alone != self.alone_since_ms.is_some() {
            self.alone_since_ms = is_alone.then_some(now_ms);
            self.generation += 1;
        }
    }

    /// The nodes that seem to be alive, with their facts.
    pub fn alive(&self) -> impl Iterator<Item = (NodeId, &NodeFacts)> {
        let alive = self
            .known
            .values()
            .filter(|known| self.down_since(known).is_none());
        alive.map(|(bulletin, _)| (bulletin.node, &bulletin.statement.facts))
    }

    /// The status of all nodes.
    pub fn members(&self, now_ms: u64) -> Vec<MemberStatus> {
        let status = |known: &(Bulletin, u64)| {
            let down_ms = self
                .down_since(known)
                .map(|since| now_ms.saturating_sub(since));
            let (liveness, liveness_ms) = match down_ms {
                None => (Liveness::Alive, now_ms.saturating_sub(known.1)),
                Some(ms @ ..DEAD_AFTER_MS) => (Liveness::Suspect, ms),
                Some(ms) => (Liveness::Dead, ms - DEAD_AFTER_MS),
            };
            MemberStatus {
                node: known.0.node,
                incarnation: known.0.edition.incarnation,
                facts: known.0.statement.facts.clone(),
                liveness,
                liveness_ms,
                suspicion: down_ms.map_or(0.0, |ms| SUSPICION_MAX + ms as f64 / SUSPICION_MS),
                silent_ms: down_ms.unwrap_or(0),
            }
        };
        self.known.values().map(status).collect()
    }

    fn down_since(&self, (bulletin, since_ms): &(Bulletin, u64)) -> Option<u64> {
        let reported = bulletin.edition.is_down.then_some(*since_ms);
        reported
            .or(self.alone_since_ms)
            .filter(|_| bulletin.node != self.me)
    }

    fn insert(&mut self, bulletin: Bulletin, mut since_ms: u64) {
        if let Some((old, old_since_ms)) = self.known.get(&bulletin.node) {
            self.digest = self.digest.wrapping_sub(old.hash());
            let state = |it: &Bulletin| (it.edition.incarnation, it.edition.is_down);
            if state(old) == state(&bulletin) {
                since_ms = *old_since_ms;
            }
        }
        self.digest = self.digest.wrapping_add(bulletin.hash());
        self.known.insert(bulletin.node, (bulletin, since_ms));
        self.generation += 1;
    }
}

impl Edition {
    /// Appends this to a message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.incarnation);
        put_varint(out, self.version << 1 | u64::from(self.is_down));
    }

    /// Reads the output of [`Self::encode`].
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (incarnation, rest) = (reader.varint()?, reader.varint()?);
        Ok(Self {
            incarnation,
            version: rest >> 1,
            is_down: rest & 1 == 1,
        })
    }
}

impl Bulletin {
    /// Appends this to a message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let statement = &self.statement;
        put_varint(out, self.node.0);
        self.edition.encode(out);
        statement.facts.encode(out);
        out.extend([statement.is_mesh, statement.is_partial].map(u8::from));
        put_bytes(out, &statement.interest);
    }

    /// Reads the output of [`Self::encode`].
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            node: NodeId(reader.varint()?),
            edition: Edition::decode(reader)?,
            statement: Statement {
                facts: NodeFacts::decode(reader)?,
                is_mesh: reader.varint()? != 0,
                is_partial: reader.varint()? != 0,
                interest: reader.string()?.to_vec(),
            },
        })
    }

    fn hash(&self) -> u64 {
        let mut bytes = Vec::new();
        self.edition.encode(&mut bytes);
        xxh3_64_with_seed(&bytes, self.node.0)
    }
}
