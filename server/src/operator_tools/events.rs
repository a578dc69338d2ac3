//! `bailiwick events`.

use std::time::Duration;

use bailiwick_runtime::wait;
use bailiwick_services::node_client::{NodeClient, NodeError};
use bailiwick_settings::config::{EventsArgs, NodeLogin, init_folder};
use bailiwick_tools::Completion;

use super::{REPLY_TIMEOUT, ToolError, completion, print, remark};
use crate::commands::cluster::events::EventsReply;
use crate::node::events::Event;
use crate::status::text::printable;
use crate::status_command::escaped;

const ASK_EVERY: Duration = Duration::from_millis(500);

pub(super) fn run(args: &EventsArgs) -> Result<Completion, ToolError> {
    let mut node = NodeClient::open(&args.node, REPLY_TIMEOUT)?;
    let first = ask(&mut node, args, "", args.count)?;
    if first.left_out > 0 && args.count != Some(0) {
        remark(&format!(
            "{} earlier events are left out; see --since and --count",
            first.left_out
        ));
    }
    show(&first.events, args)?;
    if let Some(missing) = &first.missing {
        remark(&format!("missing: {missing}"));
    }
    match args.follows {
        true => print_new(args, node, first),
        false => Ok(completion(first.missing.as_ref())),
    }
}

/// The cursor has a position for each node, so no event is lost or repeated when another node is asked.
fn print_new(
    args: &EventsArgs,
    node: NodeClient,
    first: EventsReply,
) -> Result<Completion, ToolError> {
    let (mut node, mut cursor, mut missing) = (Some(node), first.cursor, first.missing);
    let password_in_folder = || init_folder::login(args.folder.as_ref()?).ok()?.password;
    let uses_folder = args.node.password == password_in_folder();
    // A rotation changes the password, and then disconnects this client.
    let reconnect = || {
        let password = uses_folder.then(password_in_folder).flatten();
        let login = NodeLogin {
            password: password.or_else(|| args.node.password.clone()),
            ..args.node.clone()
        };
        NodeClient::open(&login, REPLY_TIMEOUT)
    };
    while wait::pause(ASK_EVERY) {
        let opened = node.take().map_or_else(reconnect, Ok);
        let asked = opened.and_then(|mut it| Ok((ask(&mut it, args, &cursor, None)?, it)));
        let now_missing = match asked {
            Ok((reply, used)) => {
                show(&reply.events, args)?;
                (cursor, node) = (reply.cursor, Some(used));
                reply.missing
            }
            // A changed password or right does not come back by itself.
            Err(error) if error.is_refusal() => return Err(error.into()),
            Err(error) => Some(error.to_string()),
        };
        if now_missing != missing {
            missing = now_missing;
            remark(&format!(
                "missing: {}",
                missing.as_deref().unwrap_or("none")
            ));
        }
    }
    Ok(completion(missing.as_ref()))
}

fn ask(
    node: &mut NodeClient,
    args: &EventsArgs,
    cursor: &str,
    count: Option<usize>,
) -> Result<EventsReply, NodeError> {
    let count = count.unwrap_or(usize::MAX).to_string();
    let filters = args
        .filters
        .iter()
        .flat_map(|(option, value)| [*option, value]);
    let words = ["CLUSTER", "EVENTS", "AFTER", cursor, "COUNT", &count]
        .into_iter()
        .chain(filters);
    node.expect_json(&Vec::from_iter(words.map(str::as_bytes)))
}

fn show(events: &[Event], args: &EventsArgs) -> std::io::Result<()> {
    let line = |event: &Event| match args.is_json {
        true => escaped(&serde_json::to_string(event).expect("it was JSON")) + "\n",
        false => printable(describe(event).as_bytes()) + "\n",
    };
    print(&String::from_iter(events.iter().map(line)))
}

fn describe(event: &Event) -> String {
    let part = |before: &str, text: &str| match text {
        "" => String::new(),
        text => format!("{before}{text}"),
    };
    let times = match event.count {
        ..=1 => String::new(),
        count => format!(" ({count} times)"),
    };
    [
        format!(
            "{}  node {}  {:8}  ",
            event.time,
            event.node,
            event.kind.name()
        ),
        event.text.clone(),
        part(" ", &event.key),
        part(" -> ", &event.result),
        times,
        part("  by ", &event.user),
        part(" from ", &event.client),
        part(" named ", &event.client_name),
        match &*event.restore_at {
            "" => String::new(),
            at => format!("  restore --at \"{at}\""),
        },
    ]
    .concat()
}
