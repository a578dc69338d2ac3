//! `CLUSTER PLAN` and `CLUSTER DRAIN`: what the planner does, and orders for it.

use std::time::Duration;

use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_control::planner::{Plan, order};
use bailiwick_frame::Encoder;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::CommandError;

use super::joining::named_node;
use super::links::NO_CLUSTER;
use crate::commands::{Flow, NodeContext, NodeOutcome};

/// Maximum wait for the root group to have a leader, and the interval between looks.
const PATIENCE: Duration = Duration::from_secs(3);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// `CLUSTER PLAN [PAUSE | RESUME]`.
pub(crate) fn plan(context: &mut NodeContext<'_>) -> NodeOutcome {
    let is_paused = match context.args.get(2) {
        None => return show(context),
        Some(_) if context.args.len() > 3 => return Err(context.subcommand_error()),
        Some(word) if word.eq_ignore_ascii_case(b"PAUSE") => true,
        Some(word) if word.eq_ignore_ascii_case(b"RESUME") => false,
        Some(_) => return Err(CommandError::Syntax),
    };
    context.node.settings.cluster().ok_or(NO_CLUSTER)?;
    let (node, client) = (context.node.clone(), &context.session.client.address);
    tracing::info!(
        client,
        is_paused,
        "received a command to pause or resume the planner"
    );
    context.blocking(move |out| order::set_paused(&node.core, is_paused).map(|()| out.ok()))
}

fn show(context: &mut NodeContext<'_>) -> NodeOutcome {
    if context.node.settings.cluster().is_none() {
        write(&Plan::default(), &mut context.encoder());
        return Ok(Flow::Continue);
    }
    let node = context.node.clone();
    context.blocking(move |out| {
        let (wait, core) = (Wait::at_most(PATIENCE).every(LOOK_AGAIN), &node.core);
        loop {
            if let Some(reply) = core.ask_member(ROOT_GROUP, RemoteRequest::Plan, out.protocol()) {
                out.raw(&reply);
                return Ok(());
            }
            if !wait.again() {
                break;
            }
        }
        Err(CommandError::composed(format!(
            "CLUSTERDOWN The planner runs on the leader of group '{}', which cannot be reached or \
             runs an older version; see GROUP LIST",
            core.root_name()
        )))
    })
}

/// Writes the reply of `CLUSTER PLAN`.
pub(crate) fn write(plan: &Plan, out: &mut Encoder<'_>) {
    let texts = |out: &mut Encoder<'_>, fields: &[(&str, &str)]| {
        for (name, value) in fields {
            out.bulk(name.as_bytes());
            out.bulk(value.as_bytes());
        }
    };
    out.map(6);
    texts(
        out,
        &[("state", plan.state.name()), ("reason", &plan.reason)],
    );
    out.bulk(b"steps");
    out.array(plan.steps.len());
    for step in &plan.steps {
        out.map(4);
        texts(
            out,
            &[("subject", &step.subject), ("command", &step.command)],
        );
        texts(
            out,
            &[("state", step.state.name()), ("reason", &step.reason)],
        );
    }
    for (name, list) in [("unmet", &plan.unmet), ("notes", &plan.notes)] {
        out.bulk(name.as_bytes());
        out.array(list.len());
        for unmet in list {
            out.map(2);
            texts(
                out,
                &[("subject", &unmet.subject), ("reason", &unmet.reason)],
            );
        }
    }
    out.bulk(b"draining");
    out.array(plan.draining.len());
    for (node, remaining) in &plan.draining {
        out.map(2);
        out.bulk(b"node");
        out.integer(node.0 as i64);
        out.bulk(b"remaining");
        out.integer(*remaining as i64);
    }
}

/// `CLUSTER DRAIN node [CANCEL]`.
pub(crate) fn drain(context: &mut NodeContext<'_>) -> NodeOutcome {
    let is_on = match context.args.get(3) {
        None => true,
        Some(_) if context.args.len() > 4 => return Err(context.subcommand_error()),
        Some(word) if word.eq_ignore_ascii_case(b"CANCEL") => false,
        Some(_) => return Err(CommandError::Syntax),
    };
    let (cluster, _) = context.node.settings.cluster().ok_or(NO_CLUSTER)?;
    let id = named_node(&cluster, context.args.arg(2))?;
    let (node, client) = (context.node.clone(), &context.session.client.address);
    tracing::info!(
        client,
        node = id.0,
        is_on,
        "received a command to drain a node"
    );
    context.blocking(move |out| order::set_draining(&node.core, id, is_on).map(|()| out.ok()))
}
