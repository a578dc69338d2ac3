//! Records administrative commands as events, with their results and without secrets.

use std::sync::Arc;

use bailiwick_frame::ReplyRef;
use bailiwick_services::backup::undo_moment;
use bailiwick_services::words::shown_word;
use bailiwick_state_machine::commands::{CommandError, Flag, NodeCommand, is_option};

use super::{Flow, NodeContext, NodeOutcome, Pending};
use crate::node::audit::{UNKNOWN_USER, spelled};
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
    let text = text_of(which, context);
    let takes_secrets = matches!(
        which,
        NodeCommand::AclSetuser
            | NodeCommand::ClientKill
            | NodeCommand::ClusterMeet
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
            (Some(error), None, _) => without_logins(&error),
            (None, _, Some(ReplyRef::Integer(number))) => number.to_string(),
            (None, ..) => "OK".to_owned(),
        };
        self.record.record(self.event);
    }
}

fn text_of(which: NodeCommand, context: &NodeContext<'_>) -> String {
    let (command, args) = (context.command, context.args);
    let mut words = vec![spelled(&command.full_name())];
    let first = 1 + usize::from(!command.parent.is_empty());
    let own = args.iter().skip(first).take(SHOWN_ARGS);
    match which {
        // Its further arguments may be keys and values.
        NodeCommand::Debug => words.extend(args.get(1).map(shown)),
        // The slow log hides all rules, but here they are what matters.
        NodeCommand::AclSetuser => words.extend(own.map(|rule| match rule.first() {
            Some(sign @ (b'>' | b'<' | b'#' | b'!')) => format!("{}(redacted)", *sign as char),
            _ => shown(rule),
        })),
        NodeCommand::AclDeluser => words.extend(own.map(|name| {
            let user = context.node.users.get(&String::from_utf8_lossy(name));
            user.map_or_else(|| UNKNOWN_USER.to_owned(), |_| shown(name))
        })),
        _ => redact::with_shown(&command, args, |args| {
            words.extend(args.iter().skip(first).take(SHOWN_ARGS).map(shown));
        }),
    }
    words.extend((args.len() > first + SHOWN_ARGS).then(|| "...".to_owned()));
    words.join(" ")
}

/// Returns the beginning of an argument.
fn shown(arg: &[u8]) -> String {
    // The login goes first, since the cut could take its `@`.
    let text = str::from_utf8(arg).map(without_logins);
    let arg = text.as_ref().map_or(arg, String::as_bytes);
    let more = if arg.len() > SHOWN_BYTES { "..." } else { "" };
    shown_word(&arg[..arg.len().min(SHOWN_BYTES)]) + more
}

/// Hides the user and password of URLs, which people paste wherever an address is asked for.
pub(super) fn without_logins(text: &str) -> String {
    // A password that nobody has escaped may have any character, so this takes the last `@`.
    let parts = text.split_once("://").and_then(|(scheme, rest)| {
        let (_login, host) = rest.rsplit_once('@')?;
        Some(format!("{scheme}://(redacted)@{host}"))
    });
    parts.unwrap_or_else(|| text.to_owned())
}
