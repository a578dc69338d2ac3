//! Puts a [`Question`] to all nodes, for the commands of operators, the status and the console.
//!
//! *Invariant: no group is asked, and a node that is known to be away is not waited for.* So these
//! commands work without a majority, and end within two seconds when a region has just been lost.
//! The asking node has checked its client's rights.
//!
//! ```text
//! question = name, a space, JSON
//! answer   = JSON as a bulk string, or an error
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::remote::{Patience, RemoteRequest, Unanswered};
use bailiwick_frame::{Encoder, Protocol, ReplyRef};
use bailiwick_replication::{Feature, NodeId};
use bailiwick_runtime::threads;
use bailiwick_state_machine::commands::{CommandError, Outcome};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Node;
use super::readiness::named;

/// Maximum wait for an answer, beyond the time that its work takes.
pub(crate) const PATIENCE: Duration = Duration::from_millis(1500);
/// Maximum size of an answer, which shares its link with the writes of clients.
const ANSWER_BYTES_MAX: usize = 32 << 20;

/// What each node does for a command. Nodes of other versions read its fields and those of its answer,
/// so these may be added with a default, but not changed or removed.
pub(crate) trait Question: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Its name between nodes; `commands::scope` has the list.
    const NAME: &str;
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Does this node's part.
    fn answer(&self, node: &Arc<Node>) -> Result<Self::Answer, CommandError>;

    /// Whether a node has to be asked.
    fn concerns(&self, _node: NodeId) -> bool {
        true
    }

    /// The time that an answer is expected to take.
    fn duration(&self) -> Duration {
        Duration::ZERO
    }
}

/// The outcome of a question. Each node that it concerns is in one of the two.
pub(crate) struct Answers<A> {
    pub(crate) given: BTreeMap<NodeId, A>,
    pub(crate) missing: MissingNodes,
}

/// The nodes that have given no answer.
#[derive(Default)]
pub(crate) struct MissingNodes(pub(crate) BTreeMap<NodeId, Gap>);

/// Why an answer is missing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    Unreachable,
    /// The node got the question, and may have done its part.
    Late,
    Outdated,
    NotTracking,
    Refused(String),
}

impl<A> Default for Answers<A> {
    fn default() -> Self {
        Self {
            given: BTreeMap::new(),
            missing: MissingNodes::default(),
        }
    }
}

impl<A> Answers<A> {
    fn add(&mut self, node: NodeId, outcome: Result<A, Gap>) {
        match outcome {
            Ok(answer) => self.given.extend([(node, answer)]),
            Err(gap) => self.missing.add(node, gap),
        }
    }
}

impl MissingNodes {
    pub(crate) fn add(&mut self, node: NodeId, gap: Gap) {
        self.0.insert(node, gap);
    }

    /// Names them with the reasons, as in `region us (nodes 4 and 5): unreachable`; `None` if there
    /// are none.
    pub(crate) fn describe(&self, node: &Node) -> Option<String> {
        let cluster = node.settings.cluster().map(|it| it.0);
        let entries = || cluster.iter().flat_map(|it| &it.nodes);
        let mut alike = BTreeMap::<_, Vec<NodeId>>::new();
        for (id, gap) in &self.0 {
            let region = entries().find(|it| it.id == *id).map(|it| &it.region);
            let is_lost = |region: &&String| {
                let mut own = entries().filter(|it| it.region == **region);
                own.all(|it| self.0.contains_key(&it.id))
            };
            let lost_region = region.filter(is_lost);
            alike.entry((lost_region, gap)).or_default().push(*id);
        }
        let parts = alike.iter().map(|((region, gap), ids)| match region {
            Some(region) => format!("region {region} ({}): {gap}", named(ids)),
            None => format!("{}: {gap}", named(ids)),
        });
        Some(Vec::from_iter(parts).join("; ")).filter(|it| !it.is_empty())
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Unreachable => "unreachable",
            Self::Late => "no answer in time",
            Self::Outdated => "older version",
            Self::NotTracking => "not tracking",
            Self::Refused(error) => error,
        })
    }
}

impl Node {
    /// The other nodes of the cluster.
    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        let Some((cluster, own)) = self.settings.cluster() else {
            return Vec::new();
        };
        let all = cluster.nodes.iter().map(|entry| entry.id);
        all.filter(|id| *id != own).collect()
    }
}

/// Asks this node and all others at the same time. Blocks.
pub(crate) fn ask<Q: Question>(node: &Arc<Node>, question: &Q) -> Answers<Q::Answer> {
    if !question.concerns(node.id()) {
        return ask_others(node, question);
    }
    std::thread::scope(|scope| {
        let is_alone = node.other_nodes().is_empty();
        let others = (!is_alone)
            .then(|| threads::spawn_scoped(scope, "ask-nodes", || ask_others(node, question)));
        let own = question.answer(node);
        let mut answers = match others {
            Some(Ok(thread)) => thread.join().expect("a panic ends the process"),
            // Without room for a thread, they are asked afterwards.
            _ => ask_others(node, question),
        };
        answers.add(node.id(), own.map_err(|it| Gap::Refused(it.to_string())));
        answers
    })
}

/// Asks all nodes but this one. Blocks.
pub(crate) fn ask_others<Q: Question>(node: &Node, question: &Q) -> Answers<Q::Answer> {
    let (mut nodes, mut answers) = (node.other_nodes(), Answers::default());
    nodes.retain(|id| question.concerns(*id));
    let away = node.missing_nodes();
    for id in nodes.extract_if(.., |id| away.contains(id)) {
        answers.missing.add(id, Gap::Unreachable);
    }
    let mut message = format!("{} ", Q::NAME).into_bytes();
    serde_json::to_writer(&mut message, question).expect("a question has only text and numbers");
    let patience = Patience {
        link: link_patience(node),
        reply: PATIENCE + question.duration(),
    };
    let (remote, request) = (&node.core.remote, RemoteRequest::Question(message));
    for (id, reply) in remote.ask_within(&nodes, &request, Protocol::Resp2, patience) {
        answers.add(id, read(node, id, reply));
    }
    answers
}

/// Writes this node's answer to the question of another.
pub(crate) fn serve<Q: Question>(node: &Arc<Node>, json: &[u8], out: &mut Encoder<'_>) -> Outcome {
    let question: Q = serde_json::from_slice(json)
        .map_err(|error| CommandError::composed(format!("ERR unreadable question: {error}")))?;
    let answer = serde_json::to_vec(&question.answer(node)?);
    let answer = answer.expect("an answer has only text and numbers");
    if answer.len() > ANSWER_BYTES_MAX {
        return Err(CommandError::text(
            "ERR its answer exceeds 32 MiB; ask for less, or ask that node with ROUTE SCOPE NODE",
        ));
    }
    out.bulk(&answer);
    Ok(())
}

/// Where links are opened on demand, the farthest node that is linked shows how long that may take.
fn link_patience(node: &Node) -> Duration {
    let links = node.core.host().map(|host| host.link_status());
    let round_trips = links.into_iter().flatten().filter_map(|it| it.round_trip);
    let longest = round_trips.max().unwrap_or_default();
    (longest * Patience::LINK_ROUND_TRIPS).clamp(PATIENCE, Patience::LONGEST_LINK)
}

fn read<A: DeserializeOwned>(
    node: &Node,
    from: NodeId,
    reply: Result<Bytes, Unanswered>,
) -> Result<A, Gap> {
    let hello = node.core.host().and_then(|host| host.linked(from));
    let reply = reply.map_err(|reason| match (reason, hello) {
        (_, Some(hello)) if hello.level.lacks(Feature::OPERATOR_QUESTIONS) => Gap::Outdated,
        (Unanswered::NotDone, _) => Gap::Unreachable,
        (Unanswered::Lost, _) => Gap::Late,
    })?;
    match ReplyRef::only(&reply) {
        Some(ReplyRef::Bulk(json)) => serde_json::from_slice(json)
            .map_err(|error| Gap::Refused(format!("unreadable answer: {error}"))),
        Some(ReplyRef::Error(text)) => Err(Gap::Refused(String::from_utf8_lossy(text).into())),
        _ => Err(Gap::Refused("unreadable answer".to_owned())),
    }
}
