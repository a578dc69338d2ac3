//! `GROUP RECOVER`: continues a group from one member when most of its members are lost for good.
//!
//! Without FORCE it changes nothing and only reports who is missing, how far this node's copy goes,
//! and the command to run.

use std::time::Duration;

use bailiwick_cluster::remote::{RemoteRequest, Unanswered};
use bailiwick_frame::Encoder;
use bailiwick_group::group::{Group, GroupReplica, Survey};
use bailiwick_replication::NodeId;
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::{NO_CLUSTER, NamedGroup};
use crate::commands::{NodeContext, NodeOutcome};
use crate::node::Node;

/// Maximum time to find the members after a node has started.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between two looks for them.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// `GROUP RECOVER group [FORCE]`.
pub(crate) fn recover(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let is_forced = match args.get(3) {
        None => false,
        Some(word) if args.len() == 4 && word.eq_ignore_ascii_case(b"FORCE") => true,
        Some(_) => return Err(CommandError::Syntax),
    };
    if context.node.settings.cluster().is_none() {
        return Err(NO_CLUSTER);
    }
    let named = NamedGroup::find(context.node, args.arg(2))?;
    let (node, client) = (context.node.clone(), &context.session.client.address);
    tracing::info!(
        client,
        group = named.name,
        is_forced,
        "received a command to recover a group"
    );
    context.blocking(move |out| match named.as_member() {
        Some(group) => here(group, is_forced, out),
        None => elsewhere(&node, &named, is_forced, out),
    })
}

/// Gives the order to one member after the other, until it is on the one that has most.
fn elsewhere(node: &Node, named: &NamedGroup, is_forced: bool, out: &mut Encoder<'_>) -> Outcome {
    let cluster_node = node.core.cluster_node().ok_or(CommandError::Loading)?;
    let request = RemoteRequest::Recover {
        group: named.id,
        is_forced,
    };
    let mut refusal = None;
    for member in cluster_node.members_to_ask(named.id) {
        match node
            .core
            .remote
            .ask(member, request.clone(), out.protocol())
        {
            Ok(reply) if reply.starts_with(b"-") => refusal = refusal.or(Some(reply)),
            Ok(reply) => {
                out.raw(&reply);
                return Ok(());
            }
            // Two members must never both go on alone.
            Err(Unanswered::Lost) if is_forced => {
                return Err(CommandError::composed(format!(
                    "UNCERTAIN Node {member} got the order and has not answered; see GROUP INFO there"
                )));
            }
            Err(_) => {}
        }
    }
    out.raw(&refusal.ok_or_else(|| named.unanswered(node))?);
    Ok(())
}

/// Carries out the order on this node's replica. Blocks.
pub(crate) fn here(group: &Group, is_forced: bool, out: &mut Encoder<'_>) -> Outcome {
    let group_replica = group.group_replica().ok_or(NO_CLUSTER)?;
    let name = group_replica.group_name();
    let survey = missing_majority(group_replica, Survey::has_voting_majority)?;
    let survey = survey.ok_or_else(|| {
        CommandError::composed(format!(
            "ERR a majority of group '{name}' is there, so nothing has to be recovered; see GROUP \
                 INFO, GROUP REPLACE and GROUP REMOVE"
        ))
    })?;
    if let Some((node, _)) = survey.ahead {
        return Err(CommandError::composed(format!(
            "ERR node {node} can be reached, too, and has more of what group '{name}' has \
                 written; give the order there"
        )));
    }
    if !is_forced {
        let lines = describe(&name, &survey, group.estimated_now_ms());
        out.array(lines.len());
        lines.iter().for_each(|line| out.simple(line));
        return Ok(());
    }
    let done = group_replica.go_on_alone();
    done.map_err(|reason| CommandError::composed(format!("ERR {reason}")))?;
    out.ok();
    Ok(())
}

/// Refuses a change of a group that has no majority to decide it.
pub(super) fn check_majority(group_replica: &GroupReplica) -> Outcome {
    let Some(survey) = missing_majority(group_replica, Survey::has_majority)? else {
        return Ok(());
    };
    let name = group_replica.group_name();
    Err(CommandError::composed(format!(
        "ERR Of the members {} of group '{name}' this node can reach {} only, and a change \
         takes a majority. Nothing was done. Start the others; if they are lost for good, see GROUP \
         RECOVER {name}",
        list(&survey.members),
        list(&survey.present)
    )))
}

/// Returns a survey of the group if it has no majority; waits briefly for one.
fn missing_majority(
    group_replica: &GroupReplica,
    has_majority: fn(&Survey) -> bool,
) -> Result<Option<Survey>, CommandError> {
    // A shorter wait would be no evidence that the others are gone.
    let wait = Wait::at_most(TIMEOUT).every(LOOK_AGAIN).despite_shutdown();
    loop {
        let survey = group_replica.survey().ok_or(CommandError::text(
            "ERR the node is shutting down, or its disk does not respond",
        ))?;
        // A node that is not a member cannot judge the others.
        if has_majority(&survey) || !survey.present.contains(&survey.node) {
            return Ok(None);
        }
        if !wait.again() {
            return Ok(Some(survey));
        }
    }
}

fn describe(name: &str, survey: &Survey, now_ms: i64) -> Vec<String> {
    let age_s = now_ms.saturating_sub(survey.time_ms).max(0) / 1000;
    vec![
        format!(
            "Of the members {} of group '{name}' this node can reach {} only",
            list(&survey.members),
            list(&survey.present)
        ),
        format!(
            "Its own copy has {} log entries; the last one that was applied here is {age_s} s old",
            survey.end
        ),
        format!(
            "Node {} would go on with that as the only member. What the others have acknowledged \
             beyond it is lost",
            survey.node
        ),
        "The others must not be started again with their data: save what you need of it (bailiwick \
         export --from-data), empty their data directories, then GROUP ADD"
            .to_owned(),
        format!("Nothing was done. The order is: GROUP RECOVER {name} FORCE"),
    ]
}

/// Node numbers, for people.
pub(crate) fn list(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    nodes.join(", ")
}
