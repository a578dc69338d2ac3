//! [`EventQuery`]: the events that each node contributes to `CLUSTER EVENTS`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_replication::NodeId;
use bailiwick_state_machine::commands::CommandError;
use serde::{Deserialize, Serialize};

use super::{Event, EventKind};
use crate::node::Node;
use crate::node::all_nodes::Question;

/// Asks for the newest events that meet all conditions.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EventQuery {
    pub(crate) since_ms: Option<i64>,
    pub(crate) until_ms: Option<i64>,
    /// Empty for all.
    pub(crate) kinds: Vec<EventKind>,
    pub(crate) user: Option<String>,
    pub(crate) node: Option<u64>,
    /// In lower case; part of the text, the key, the client or the result.
    pub(crate) part: Option<String>,
    /// For each node, the sequence up to which its events are known.
    pub(crate) known: BTreeMap<u64, u64>,
    pub(crate) count: usize,
}

/// The events of one node.
#[derive(Serialize, Deserialize)]
pub(crate) struct NodeEvents {
    pub(crate) events: Vec<Event>,
    /// The number of older ones that also meet the conditions.
    pub(crate) left_out: usize,
    pub(crate) last_sequence: u64,
}

impl EventQuery {
    fn admits(&self, event: &Event) -> bool {
        let texts = [
            &event.text,
            &event.key,
            &event.client,
            &event.client_name,
            &event.result,
        ];
        let is_in_texts = |part: &String| texts.iter().any(|it| it.to_lowercase().contains(part));
        self.since_ms.is_none_or(|since| since <= event.time_ms)
            && self.until_ms.is_none_or(|until| event.time_ms <= until)
            && (self.kinds.is_empty() || self.kinds.contains(&event.kind))
            && self.user.as_ref().is_none_or(|user| *user == event.user)
            && self.part.as_ref().is_none_or(is_in_texts)
    }
}

impl Question for EventQuery {
    const NAME: &str = "events";
    type Answer = NodeEvents;

    fn answer(&self, node: &Arc<Node>) -> Result<NodeEvents, CommandError> {
        let id = node.id().0;
        let known = self.known.get(&id).copied().unwrap_or(0);
        let (all, last_sequence) = node.events.after(known);
        let mut admitted = Vec::from_iter(all.iter().filter(|it| self.admits(it)));
        admitted.sort_by_key(|it| (it.time_ms, it.sequence));
        let left_out = admitted.len().saturating_sub(self.count);
        let of_node = |event: &&Arc<Event>| Event {
            node: id,
            ..Event::clone(event)
        };
        Ok(NodeEvents {
            events: admitted[left_out..].iter().map(of_node).collect(),
            left_out,
            last_sequence,
        })
    }

    fn concerns(&self, node: NodeId) -> bool {
        self.node.is_none_or(|it| it == node.0)
    }
}
