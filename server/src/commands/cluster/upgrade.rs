//! CLUSTER UPGRADE: shows how far an upgrade is, and finishes it.

use bailiwick_control::upgrade::{self, UpgradeStatus};
use bailiwick_frame::Encoder;
use bailiwick_replication::Level;
use bailiwick_state_machine::commands::{CommandError, is_option};

use crate::commands::{NodeContext, NodeOutcome};

pub(crate) fn upgrade(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (args, node) = (context.args, context.node.clone());
    let finishes = match args.len() {
        2 => false,
        3 if is_option(args, 2, "status") => false,
        3 if is_option(args, 2, "finish") => true,
        _ => return Err(CommandError::Syntax),
    };
    // Until then the node would take itself for the only one.
    if node.core.group().is_none()
        || node.settings.cluster().is_some() && node.core.host().is_none()
    {
        return Err(CommandError::Loading);
    }
    if !finishes {
        return context.blocking(move |out| {
            write_status(&UpgradeStatus::survey(&node.core), out);
            Ok(())
        });
    }
    let client = &context.session.client.address;
    tracing::info!(client, "received a command to finish the upgrade");
    context.blocking(move |out| {
        upgrade::finish(&node.core).map_err(CommandError::composed)?;
        out.ok();
        Ok(())
    })
}

/// The seconds until the upgrade finishes by itself, or -1.
pub(crate) fn finishes_in_s(status: &UpgradeStatus) -> i64 {
    let seconds = status.finishes_in.map(|it| it.as_millis().div_ceil(1000));
    seconds.map_or(-1, |it| it as i64)
}

fn write_status(status: &UpgradeStatus, out: &mut Encoder<'_>) {
    let is_held = status.level.is_outdated();
    let numbers = [
        ("level", status.level.0.into()),
        ("newest-level", Level::CURRENT.0.into()),
        ("finishes-in", finishes_in_s(status)),
    ];
    let lists = [
        ("old-nodes", &status.old),
        ("unreachable-nodes", &status.unreachable),
    ];
    out.map(1 + numbers.len() + lists.len());
    out.bulk(b"state");
    out.bulk(if is_held { b"held" } else { b"finished" });
    for (name, number) in numbers {
        out.bulk(name.as_bytes());
        out.integer(number);
    }
    for (name, nodes) in lists {
        out.bulk(name.as_bytes());
        out.array(nodes.len());
        nodes.iter().for_each(|it| out.integer(it.0.cast_signed()));
    }
}
