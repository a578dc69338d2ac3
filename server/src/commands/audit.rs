//! Records administrative commands as events, with their results and without secrets.

use std::sync::Arc;

use bailiwick_frame::{Args, ReplyRef};
use bailiwick_services::backup::undo_moment;
use bailiwick_state_machine::commands::{CommandError, CommandRef, Flag, NodeCommand, is_option};

use super::{Flow, NodeContext, NodeOutcome, Pending};
use crate::node::audit::spelled;
use crate::node::events::{Event, EventKind, EventRecord};
use crate::node::redact;

/// Maximum number of arguments that are shown, and of the bytes of each.
const SHOWN_ARGS: usize = 32;
const SHOWN_BYTES: usize = 128;

/// Whether a request is recorded: all for administrators, except those that only look, or record
/// themselves.
pub(super) fn is_recorded(which: NodeCommand, context: &NodeContext<'_>) -> bool {
    use NodeCommand as C;
    let has = |option| context.args.len() > 2 && is_option(context.args, 2, option);
    context.command.has(Flag::Admin)
        && match which {
            C::AclLog => has("reset"),
            C::ClusterPlan => context.args.len() > 2,
            C::ClusterUpgrade => has("finish"),
            C::ConfigCluster => !has("get"),
            C::AclDryrun
            | C::AclGetuser
            | C::AclList
            | C::AclUsers
            | C::ClientList
            | C::ClientNoEvict
            | C::ClusterActivity
            | C::ClusterCountfailurereports
            | C::ClusterEvents
            | C::ClusterNote
            | C::ClusterReplicas
            | C::ClusterTransactions
            | C::ClusterTrends
            | C::ConfigGet
            | C::HotkeysGet
            | C::LatencyDoctor
            | C::LatencyGraph
            | C::LatencyHistogram
            | C::LatencyHistory
            | C::LatencyLatest
            | C::MemoryPatterns
            | C::ModuleList
            | C::Pfselftest
            | C::PrefixAdvise
            | C::PrefixCheck
            | C::Replconf
            | C::SlowlogGet
            | C::SlowlogLen
            | C::SnapshotCall
            | C::SnapshotMoment
            | C::SnapshotPlan => false,
            _ => true,
        }
}

/// A command that is under way.
struct AuditedCommand {
    event: Event,
    /// Its text in case of an error, if a mistake may have put a secret into any argument. The error may
    /// repeat that too.
    text_if_refused: Option<String>,
    record: Arc<EventRecord>,
}

/// Runs a command by its handler, and records it when its work ends, even if its client has left.
pub(super) fn record(
    which: NodeCommand,
    context: &mut NodeContext<'_>,
    handler: fn(NodeCommand, &mut NodeContext<'_>) -> NodeOutcome,
) -> NodeOutcome {
    let (command, start) = (context.command, context.out.len());
    let text = text_of(which, command, context.args);
    let takes_secrets = matches!(
        which,
        NodeCommand::AclSetuser
            | NodeCommand::ConfigSet
            | NodeCommand::ConfigCluster
            | NodeCommand::Debug
            | NodeCommand::Replicaof
    );
    let audited = AuditedCommand {
        event: Event {
            restore_at: match which {
                NodeCommand::PrefixDrop => undo_moment(&context.node.core).to_string(),
                _ => String::new(),
            },
            ..Event::of_client(EventKind::Command, &context.session.client, text)
        },
        text_if_refused: takes_secrets.then(|| spelled(&command.full_name())),
        record: context.node.events.clone(),
    };
    match handler(which, context) {
        Ok(Flow::Pending(Pending::Blocking(work))) => context.blocking(move |out| {
            let start = out.position();
            let outcome = work(out);
            audited.end(outcome.as_ref().err(), &out.buffer()[start..]);
            outcome
        }),
        outcome => {
            audited.end(outcome.as_ref().err(), &context.out[start..]);
            outcome
        }
    }
}

impl AuditedCommand {
    fn end(mut self, error: Option<&CommandError>, reply: &[u8]) {
        let reply = ReplyRef::split(reply).map(|it| it.0);
        let error = error.map(ToString::to_string).or_else(|| match reply {
            Some(ReplyRef::Error(text)) => Some(String::from_utf8_lossy(text).into_owned()),
            _ => None,
        });
        self.event.result = match (error, self.text_if_refused, reply) {
            (Some(error), Some(text), _) => {
                self.event.text = text;
                error.split(' ').take(1).collect()
            }
            (Some(error), None, _) => error,
            (None, _, Some(ReplyRef::Integer(number))) => number.to_string(),
            (None, ..) => "OK".to_owned(),
        };
        self.record.record(self.event);
    }
}

fn text_of(which: NodeCommand, command: CommandRef, args: Args<'_>) -> String {
    let mut words = vec![spelled(&command.full_name())];
    let first = 1 + usize::from(!command.parent.is_empty());
    let mut show =
        |args: Args<'_>| words.extend(args.iter().skip(first).take(SHOWN_ARGS).map(shown));
    match which {
        // Its further arguments may be keys and values.
        NodeCommand::Debug => words.extend(args.get(1).map(shown)),
        // The slow log hides all rules, but here they are what matters.
        NodeCommand::AclSetuser => {
            let rules = args.iter().skip(first).take(SHOWN_ARGS);
            words.extend(rules.map(|rule| match rule.first() {
                Some(sign @ (b'>' | b'<' | b'#' | b'!')) => format!("{}(redacted)", *sign as char),
                _ => shown(rule),
            }));
        }
        _ => redact::with_shown(&command, args, &mut show),
    }
    words.extend((args.len() > first + SHOWN_ARGS).then(|| "...".to_owned()));
    words.join(" ")
}

/// Quotes an argument if it is empty, or has anything but visible characters.
fn shown(arg: &[u8]) -> String {
    let more = if arg.len() > SHOWN_BYTES { "..." } else { "" };
    let arg = &arg[..arg.len().min(SHOWN_BYTES)];
    match str::from_utf8(arg).map(|text| (text, format!("{text:?}"))) {
        Ok((text, quoted))
            if quoted.len() == text.len() + 2 && !text.is_empty() && !text.contains(' ') =>
        {
            format!("{text}{more}")
        }
        Ok((_, quoted)) => quoted + more,
        Err(_) => format!("\"{}\"{more}", arg.escape_ascii()),
    }
}
