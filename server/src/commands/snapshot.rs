//! SNAPSHOT: what the tools for backups ask of a node.

use bailiwick_backup::target::list_text;
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_frame::{Encoder, RequestBuf};
use bailiwick_replication::NodeId;
use bailiwick_services::backup::capture::CapturePlan;
use bailiwick_services::backup::undo_moment;
use bailiwick_state_machine::commands::{CommandError, Outcome, lookup};

use super::{Flow, NodeContext, NodeOutcome};
use crate::node::Node;

/// No step is longer.
const STEP_MAX_BYTES: usize = 256;

pub(super) fn moment(context: &mut NodeContext<'_>) -> NodeOutcome {
    let moment = undo_moment(&context.node.core).to_string();
    context.encoder().bulk(moment.as_bytes());
    Ok(Flow::Continue)
}

pub(super) fn plan(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, denial) = (context.node.clone(), check_rights(context).err());
    context.blocking(move |out| {
        let (mut plan, settings) = (
            CapturePlan::of(&node.core)
                .map_err(|why| CommandError::composed(format!("TRYAGAIN {why}")))?,
            node.settings.load(),
        );
        plan.users = denial.is_none().then(|| node.users.definitions());
        plan.obstacle = plan.obstacle.or(denial.map(|it| it.to_string()));
        plan.is_protected = Some(settings.backup.restore_protection);
        (plan.targets, plan.key_file) = (
            list_text(&settings.backup.targets),
            settings.backup.key_file.clone(),
        );
        out.bulk(&serde_json::to_vec(&plan).map_err(refusal)?);
        Ok(())
    })
}

pub(super) fn call(context: &mut NodeContext<'_>) -> NodeOutcome {
    check_rights(context)?;
    let asked = str::from_utf8(context.args.arg(2))
        .ok()
        .and_then(|it| it.parse().ok());
    let asked = NodeId(asked.ok_or(CommandError::NotInteger)?);
    let step = Some(context.args.arg(3)).filter(|it| it.len() <= STEP_MAX_BYTES);
    let (node, step) = (
        context.node.clone(),
        step.ok_or(CommandError::Syntax)?.to_vec(),
    );
    context.blocking(move |out| {
        if asked == NodeId(0) {
            return answer(&node, &step, out);
        }
        let reply = node
            .core
            .remote
            .ask(asked, RemoteRequest::Capture(step), out.protocol());
        let reply = reply.map_err(|_| {
            refusal(format_args!(
                "node {asked} cannot be reached, or runs an older version"
            ))
        })?;
        out.buffer().extend_from_slice(&reply);
        Ok(())
    })
}

/// Takes a step on this node. Blocks.
pub(super) fn answer(node: &Node, step: &[u8], out: &mut Encoder<'_>) -> Outcome {
    out.bulk(
        &node
            .backups
            .captures
            .answer(&node.core, step)
            .map_err(refusal)?,
    );
    Ok(())
}

/// A snapshot has all keys, and the hashes of all passwords.
fn check_rights(context: &NodeContext<'_>) -> Outcome {
    let user = &context.session.login.user;
    let may_send = |words: &str| {
        let request = RequestBuf::of(words.split(' ').map(str::as_bytes));
        lookup(request.get(0)).is_ok_and(|it| user.denies(it, request.get(0)).is_none())
    };
    match user.rules().may_read_everything()
        && may_send("ACL LIST")
        && may_send("SNAPSHOT CALL 0 0")
    {
        true => Ok(()),
        false => Err(CommandError::text(
            "NOPERM A snapshot needs the rights %R~* +snapshot +acl|list",
        )),
    }
}

fn refusal(why: impl std::fmt::Display) -> CommandError {
    CommandError::composed(format!("ERR {why}"))
}
