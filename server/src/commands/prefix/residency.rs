//! `PREFIX CHECK` and `PREFIX PURGE`.

use bailiwick_authority::authority::MAX_PREFIX_BYTES;
use bailiwick_authority::policy::Within;
use bailiwick_control::handoff::order;
use bailiwick_frame::Encoder;
use bailiwick_group::attention::Condition;
use bailiwick_replication::{Feature, NodeId};
use bailiwick_state_machine::commands::{CommandError, FINISH_UPGRADE};

use super::open_info::text;
use crate::commands::{NodeContext, NodeOutcome};
use crate::node::Node;
use crate::residency::holding::Holding;
use crate::residency::survey;

/// What a node may have of a prefix, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Keys,
    Unknown,
    Leftovers,
}

/// A node in the reply of `PREFIX CHECK`.
struct Holder {
    id: NodeId,
    region: String,
    finding: Finding,
    reason: String,
}

/// `PREFIX CHECK prefix`: a map with the nodes that have its bytes, or may have.
pub(crate) fn check(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, head) = (context.node.clone(), head(context)?);
    context.blocking(move |out| {
        let answers = survey::check(&node, &head)
            .into_iter()
            .chain(survey::forgotten(&node));
        let holders = Vec::from_iter(answers.filter_map(|(id, it)| Holder::of(&node, id, it)));
        let policies = node.core.policies().clone();
        let rule = Within::of(&policies, &head);
        out.map(if rule.is_some() { 4 } else { 2 });
        out.bulk(b"prefix");
        out.bulk(&head);
        if let Some(rule) = rule {
            let outside = holders.iter().filter(|it| !rule.allows(&it.region));
            let state = match outside.map(|it| it.finding).min() {
                Some(Finding::Keys) => "broken",
                Some(Finding::Unknown | Finding::Leftovers) => "unproven",
                None => "kept",
            };
            text("within", &rule.regions.join(" "), out);
            text("state", state, out);
        }
        out.bulk(b"nodes");
        out.array(holders.len());
        holders.iter().for_each(|holder| holder.write(out));
        Ok(())
    })
}

/// `PREFIX PURGE prefix`.
pub(crate) fn purge(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, head) = (context.node.clone(), head(context)?);
    if node.core.host().is_some() && node.core.lacks(Feature::PREFIX_POLICIES)? {
        return Err(CommandError::composed(format!(
            "ERR nodes of an older version cannot purge their files; {FINISH_UPGRADE}"
        )));
    }
    // The argument may name the very person whose keys are to go.
    tracing::info!(
        client = &context.session.client.address,
        "received a command to purge a prefix"
    );
    context.blocking(move |out| survey::purge(&node, &head).map(|()| out.ok()))
}

fn head(context: &NodeContext<'_>) -> Result<Vec<u8>, CommandError> {
    let (node, head) = (context.node, context.args.arg(2));
    if head.len() > MAX_PREFIX_BYTES {
        return Err(CommandError::composed(format!(
            "ERR a prefix has at most {MAX_PREFIX_BYTES} bytes"
        )));
    }
    if node.attention.has(Condition::Loading) {
        return Err(CommandError::Loading);
    }
    if !super::is_prefix(node, head) {
        order::refuse_pattern(head)?;
    }
    Ok(head.to_vec())
}

impl Holder {
    fn of(node: &Node, id: NodeId, answer: Result<Holding, String>) -> Option<Self> {
        let (region, finding, reason) = match answer {
            Ok(it) if it.keys.is_empty() => (it.region, Finding::Leftovers, it.leftovers?),
            Ok(it) => (it.region, Finding::Keys, it.keys.join(", ")),
            Err(reason) => {
                let cluster = node.core.host().map(|host| host.cluster());
                let region = cluster.and_then(|it| Some(it.node(id)?.region.clone()));
                (region.unwrap_or_default(), Finding::Unknown, reason)
            }
        };
        Some(Self {
            id,
            region,
            finding,
            reason,
        })
    }

    fn write(&self, out: &mut Encoder<'_>) {
        out.map(4);
        out.bulk(b"node");
        out.integer(self.id.0 as i64);
        text("region", &self.region, out);
        let holds = match self.finding {
            Finding::Keys => "keys",
            Finding::Unknown => "unknown",
            Finding::Leftovers => "leftovers",
        };
        text("holds", holds, out);
        text("reason", &self.reason, out);
    }
}
