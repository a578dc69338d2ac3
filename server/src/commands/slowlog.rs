//! SLOWLOG, of one node or of all.

use std::sync::Arc;

use bailiwick_frame::Encoder;
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::CommandError;
use serde::{Deserialize, Serialize};

use super::{Flow, NodeContext, NodeOutcome};
use crate::node::Node;
use crate::node::all_nodes::Question;
use crate::slowlog::{self, SlowClient, SlowCommand};

/// Default number of entries that SLOWLOG GET shows.
const DEFAULT_COUNT: usize = 10;

/// Asks for the newest entries.
#[derive(Serialize, Deserialize)]
pub(super) struct GetSlowlog {
    count: usize,
}

/// Drops all entries.
#[derive(Serialize, Deserialize)]
pub(super) struct ResetSlowlog;

impl Question for GetSlowlog {
    const NAME: &str = "slowlog";
    type Answer = Vec<SlowCommand>;

    fn answer(&self, node: &Arc<Node>) -> Result<Self::Answer, CommandError> {
        Ok(node.slowlog.lock().newest(self.count).cloned().collect())
    }
}

impl Question for ResetSlowlog {
    const NAME: &str = "reset-slowlog";
    type Answer = ();

    fn answer(&self, node: &Arc<Node>) -> Result<(), CommandError> {
        node.slowlog.lock().reset();
        Ok(())
    }
}

pub(super) fn get(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let count = match args.len() {
        2 => DEFAULT_COUNT,
        3 => match parse_canonical_int(args.arg(2)) {
            Some(-1) => usize::MAX,
            Some(count @ 0..) => count as usize,
            _ => {
                let text = "ERR count should be greater than or equal to -1";
                return Err(CommandError::text(text));
            }
        },
        _ => return Err(context.subcommand_error()),
    };
    with_entries(context, count, |entries, out| {
        out.array(entries.len());
        entries.iter().for_each(|it| it.write(out));
    })
}

pub(super) fn len(context: &mut NodeContext<'_>) -> NodeOutcome {
    if context.covers_cluster() {
        return with_entries(context, usize::MAX, |all, out| {
            out.integer(all.len() as i64)
        });
    }
    let len = context.node.slowlog.lock().len();
    context.encoder().integer(len as i64);
    Ok(Flow::Continue)
}

pub(super) fn reset(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.change_nodes(ResetSlowlog, |_, out| {
        out.ok();
        Ok(())
    })
}

/// Calls `write` with the newest entries, and behind them one that names missing nodes.
fn with_entries(
    context: &mut NodeContext<'_>,
    count: usize,
    write: fn(&[SlowCommand], &mut Encoder<'_>),
) -> NodeOutcome {
    let node = context.node.clone();
    let is_merged = context.covers_cluster() && !node.other_nodes().is_empty();
    context.ask_nodes(GetSlowlog { count }, move |answers, out| {
        let mut entries = match is_merged {
            true => slowlog::merged(answers.given, node.id()),
            false => answers.given.into_values().flatten().collect(),
        };
        entries.truncate(count);
        entries.extend(answers.missing.describe(&node).map(|missing| SlowCommand {
            id: 0,
            at_us: clock::now_us(),
            duration_us: 0,
            args: vec![b"(missing)".to_vec(), missing.into_bytes()],
            client: SlowClient::default(),
        }));
        write(&entries, out);
        Ok(())
    })
}
