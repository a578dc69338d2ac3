//! `GROUP CREATE` and `GROUP SET`: groups with named members, or with a rule for the planner.

use bailiwick_cluster::residency;
use bailiwick_control::{handoff, planner};
use bailiwick_directory::cluster_file::GroupRule;
use bailiwick_frame::Args;
use bailiwick_replication::NodeId;
use bailiwick_state_machine::commands::CommandError;

use super::{NO_CLUSTER, node_id};
use crate::commands::{NodeContext, NodeOutcome, SHOWN_MAX_BYTES};

/// More words than any rule has.
const WORDS_MAX: usize = 32;

/// `GROUP CREATE group NODES node-id...`, or with a rule.
pub(crate) fn create(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let name = std::str::from_utf8(args.arg(2)).map_err(|_| CommandError::Syntax)?;
    let (name, node) = (name.to_owned(), context.node.clone());
    let client = &context.session.client.address;
    if args.arg(3).eq_ignore_ascii_case(b"REGIONS") {
        let rule = parse(args.from(3))?;
        tracing::info!(client, group = name, %rule, "received a command to create a group");
        return context.blocking(move |out| {
            planner::order::create_group(&node.core, &name, &rule).map(|()| out.ok())
        });
    }
    if !args.arg(3).eq_ignore_ascii_case(b"NODES") {
        return Err(CommandError::Syntax);
    }
    let nodes: Vec<NodeId> = args.from(4).iter().map(node_id).collect::<Result<_, _>>()?;
    let shown: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    tracing::info!(
        client,
        group = name,
        nodes = shown.join(" "),
        "received a command to create a group"
    );
    context.blocking(move |out| {
        handoff::order::create_group_of(&node.core, &name, &nodes).map(|_| out.ok())
    })
}

/// `GROUP SET group REGIONS region:count... [LEADER region...]`, or `MANUAL`.
pub(crate) fn set(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.node.settings.cluster().ok_or(NO_CLUSTER)?;
    let args = context.args;
    let is_manual = args.len() == 4 && args.arg(3).eq_ignore_ascii_case(b"MANUAL");
    let rule = (!is_manual).then(|| parse(args.from(3))).transpose()?;
    let name = args.arg(2)[..args.arg(2).len().min(2 * SHOWN_MAX_BYTES)].to_vec();
    tracing::info!(
        client = &context.session.client.address,
        group = %name.escape_ascii(),
        rule = rule.as_ref().map(ToString::to_string),
        "received a command to set the rule of a group"
    );
    let node = context.node.clone();
    context.blocking(move |out| {
        let group = handoff::order::group_named(&node.core, &name)?;
        if let Some(rule) = &rule {
            residency::fetch_bound_prefixes(&node.core, rule);
        }
        planner::order::set_rule(&node.core, group, rule.as_ref()).map(|()| out.ok())
    })
}

fn parse(args: Args<'_>) -> Result<GroupRule, CommandError> {
    let words = args.iter().take(WORDS_MAX).map(std::str::from_utf8);
    let words: Vec<&str> = words
        .collect::<Result<_, _>>()
        .map_err(|_| CommandError::Syntax)?;
    GroupRule::parse(&words).map_err(|reason| CommandError::composed(format!("ERR {reason}")))
}
