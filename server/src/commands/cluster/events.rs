//! CLUSTER EVENTS: the records of all nodes, merged. CLUSTER NOTE adds to them.

use std::collections::BTreeMap;

use bailiwick_frame::Args;
use bailiwick_state_machine::commands::{CommandError, is_option};
use serde::{Deserialize, Serialize};

use crate::commands::audit::without_logins;
use crate::commands::{Flow, NodeContext, NodeOutcome};
use crate::node::events::{Event, EventKind, EventQuery};

const DEFAULT_COUNT: usize = 100;
const NOTE_BYTES_MAX: usize = 512;

/// The commands that show the same, and that a user must therefore be allowed.
const SHOWS: &[&str] = &[
    "acl log",
    "acl list",
    "config get name",
    "client list",
    "info",
];

/// The reply. Fields may be added, but not changed or removed: users' scripts read them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EventsReply {
    /// Oldest first.
    pub(crate) events: Vec<Event>,
    /// The number of older ones that `COUNT` has left out.
    pub(crate) left_out: usize,
    /// The value of `AFTER` that asks for what is recorded from now on.
    pub(crate) cursor: String,
    /// The nodes whose events are lacking, and why.
    pub(crate) missing: Option<String>,
}

pub(crate) fn events(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.check_rights(SHOWS)?;
    let query = parse(context.args.from(2))?;
    if let Some(id) = query.node.filter(|id| *id != context.node.id().0)
        && context.node.other_nodes().iter().all(|it| it.0 != id)
    {
        return Err(CommandError::composed(format!("ERR Unknown node {id}")));
    }
    let (count, mut known) = (query.count, query.known.clone());
    context.report_on_nodes(query, move |answers, missing| {
        let (mut events, mut left_out) = (Vec::new(), 0);
        for (id, answer) in answers.given {
            known.insert(id.0, answer.last_sequence);
            events.extend(answer.events);
            left_out += answer.left_out;
        }
        events.sort_by_key(|it| (it.time_ms, it.sequence));
        left_out += events.drain(..events.len().saturating_sub(count)).len();
        let cursor = known
            .iter()
            .map(|(id, sequence)| format!("{id}:{sequence}"));
        EventsReply {
            events,
            left_out,
            cursor: Vec::from_iter(cursor).join(","),
            missing,
        }
    })
}

/// `CLUSTER NOTE text [RESTORE]`.
pub(crate) fn note(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let kind = match args.len() {
        3 => EventKind::Command,
        4 if is_option(args, 3, "restore") => EventKind::Restore,
        _ => return Err(CommandError::Syntax),
    };
    if args.arg(2).len() > NOTE_BYTES_MAX {
        return Err(CommandError::text("ERR A note may have at most 512 bytes"));
    }
    let note = without_logins(&String::from_utf8_lossy(args.arg(2)));
    let text = format!("note: {note}");
    let event = Event::of_client(kind, &context.session.client, text);
    context.node.events.record(event);
    context.encoder().ok();
    Ok(Flow::Continue)
}

fn parse(mut args: Args<'_>) -> Result<EventQuery, CommandError> {
    let mut query = EventQuery {
        count: DEFAULT_COUNT,
        ..EventQuery::default()
    };
    while let Some(option) = args.get(0) {
        let value = String::from_utf8_lossy(args.get(1).ok_or(CommandError::Syntax)?);
        match &*option.to_ascii_lowercase() {
            b"since" => query.since_ms = Some(number(&value)?),
            b"until" => query.until_ms = Some(number(&value)?),
            b"kind" => query.kinds = value.split(',').map(kind).collect::<Result<_, _>>()?,
            b"user" => query.user = Some(value.into_owned()),
            b"node" => query.node = Some(number(&value)?),
            b"match" => query.part = Some(value.to_lowercase()),
            b"after" => {
                query.known = cursor(&value).ok_or(CommandError::text("ERR invalid cursor"))?
            }
            b"count" => query.count = number(&value)?,
            _ => return Err(CommandError::Syntax),
        }
        args = args.from(2);
    }
    Ok(query)
}

fn number<N: std::str::FromStr>(text: &str) -> Result<N, CommandError> {
    text.parse().map_err(|_| CommandError::NotInteger)
}

fn kind(name: &str) -> Result<EventKind, CommandError> {
    let mut kinds = EventKind::ALL.into_iter();
    kinds
        .find(|it| it.name().eq_ignore_ascii_case(name.trim()))
        .ok_or_else(|| {
            let all = EventKind::ALL.map(EventKind::name).join(", ");
            CommandError::composed(format!("ERR the kinds of events are {all}"))
        })
}

fn cursor(text: &str) -> Option<BTreeMap<u64, u64>> {
    let pair = |part: &str| {
        let (node, sequence) = part.split_once(':')?;
        node.parse().ok().zip(sequence.parse().ok())
    };
    text.split_terminator(',').map(pair).collect()
}
