//! CLIENT: information about connections, and control over them.

mod filter;
pub(super) mod line;
pub(super) mod tracking;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_frame::Args;
use bailiwick_group::attention::Condition;
use bailiwick_group::trace::Traceparent;
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_runtime::Wait;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandError, is_option};

use super::basic::check_name;
use super::{Flow, NodeContext, NodeOutcome};
use crate::clients::{Client, ClientFlag};
use crate::node::PauseMode;
use crate::session::ReplyMode;
use filter::ClientFilter;
use line::line;

/// Maximum time for which CLIENT UNBLOCK waits until the client is free, and the interval between
/// looks.
const UNBLOCKED_WITHIN: Duration = Duration::from_secs(1);
const LOOK_AGAIN: Duration = Duration::from_millis(1);

pub(super) fn id(context: &mut NodeContext<'_>) -> NodeOutcome {
    let id = context.session.client.id as i64;
    context.encoder().integer(id);
    Ok(Flow::Continue)
}

pub(super) fn info(context: &mut NodeContext<'_>) -> NodeOutcome {
    let client = context.session.client.clone();
    write_lines(&[client], context)
}

pub(super) fn list(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (args, clients) = (context.args, &context.node.clients);
    if args.len() > 3 && is_option(args, 2, "id") {
        // As in Redis, IDs alone are looked up in their order, and need not be valid.
        let id = |arg| parse_canonical_int(arg).and_then(|id| u64::try_from(id).ok());
        if let Some(ids) = args.from(3).iter().map(id).collect::<Option<Vec<u64>>>() {
            let listed: Vec<_> = ids.iter().filter_map(|&id| clients.get(id)).collect();
            return write_lines(&listed, context);
        }
        if args.len() == 4 {
            return Err(CommandError::text("ERR Invalid client ID"));
        }
    }
    let listed = ClientFilter::parse(args.from(2), false, context)?.select(context);
    write_lines(&listed, context)
}

fn write_lines(clients: &[Arc<Client>], context: &mut NodeContext<'_>) -> NodeOutcome {
    let (now_ms, own_id) = (clock::monotonic_ms(), context.session.client.id);
    let own_command = context.command.full_name();
    // The request is in the client's buffer while it runs.
    let own_input = &context.session.client.input_bytes;
    own_input.store(encoded_len(context.args), Ordering::Relaxed);
    let mut text = String::new();
    for client in clients {
        let command = (client.id == own_id).then_some(&*own_command);
        text += &line(client, now_ms, command);
        text.push('\n');
    }
    own_input.store(0, Ordering::Relaxed);
    context.encoder().verbatim("txt", text.as_bytes());
    Ok(Flow::Continue)
}

/// Returns the size of this request as a client sends it.
fn encoded_len(args: Args<'_>) -> u64 {
    let header_len = |number: usize| itoa::Buffer::new().format(number).len() + "*\r\n".len();
    let len_of = |arg: &[u8]| header_len(arg.len()) + arg.len() + "\r\n".len();
    (header_len(args.len()) + args.iter().map(len_of).sum::<usize>()) as u64
}

pub(super) fn set_name(context: &mut NodeContext<'_>) -> NodeOutcome {
    let name = context.args.arg(2);
    check_name(name)?;
    *context.session.client.name.lock() = String::from_utf8_lossy(name).into_owned();
    context.ok()
}

pub(super) fn get_name(context: &mut NodeContext<'_>) -> NodeOutcome {
    let name = context.session.client.own_name();
    if name.is_empty() {
        context.encoder().null();
    } else {
        context.encoder().bulk(name.as_bytes());
    }
    Ok(Flow::Continue)
}

pub(super) fn set_info(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (attribute, value) = (context.args.arg(2), context.args.arg(3));
    if attribute.eq_ignore_ascii_case(b"traceparent") {
        return set_traceparent(context, value);
    }
    let shown = String::from_utf8_lossy(attribute);
    let is_name = attribute.eq_ignore_ascii_case(b"lib-name");
    if !is_name && !attribute.eq_ignore_ascii_case(b"lib-ver") {
        return Err(CommandError::composed(format!(
            "ERR Unrecognized option '{shown}'"
        )));
    }
    if check_name(value).is_err() {
        return Err(CommandError::composed(format!(
            "ERR {shown} cannot contain spaces, newlines or special characters."
        )));
    }
    let value = String::from_utf8_lossy(value).into_owned();
    let mut library = context.session.client.library.lock();
    if is_name {
        library.0 = value;
    } else {
        library.1 = value;
    }
    drop(library);
    context.ok()
}

/// Works without a `trace-endpoint`, too: applications need not know how a node is set up.
fn set_traceparent(context: &mut NodeContext<'_>, value: &[u8]) -> NodeOutcome {
    let traceparent = Traceparent::parse(value);
    if traceparent.is_none() && !value.is_empty() {
        return Err(CommandError::text(
            "ERR traceparent must be empty, or 00-TRACE-SPAN-FLAGS with 32, 16 and 2 lower-case \
             hexadecimal digits and ids other than zero",
        ));
    }
    *context.session.client.traceparent.lock() = traceparent;
    context.ok()
}

pub(super) fn kill(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    if args.len() == 3 {
        if kill_matching(&ClientFilter::of_address(args.arg(2)), context) == 0 {
            return Err(CommandError::text("ERR No such client"));
        }
        return context.ok();
    }
    let killed = kill_matching(&ClientFilter::parse(args.from(2), true, context)?, context);
    context.encoder().integer(killed as i64);
    Ok(Flow::Continue)
}

/// Parses a word that switches something on or off.
pub(super) fn switch(value: &[u8], on: &str, off: &str) -> Result<bool, CommandError> {
    if value.eq_ignore_ascii_case(on.as_bytes()) {
        Ok(true)
    } else if value.eq_ignore_ascii_case(off.as_bytes()) {
        Ok(false)
    } else {
        Err(CommandError::Syntax)
    }
}

/// Ends the matching connections; this one only after its reply.
fn kill_matching(filter: &ClientFilter<'_>, context: &NodeContext<'_>) -> usize {
    let clients = filter.select(context);
    for client in &clients {
        if client.id == context.session.client.id {
            client.closing.store(true, Ordering::Release);
        } else {
            client.kill();
        }
    }
    clients.len()
}

pub(super) fn pause(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let mode = match args.len() {
        3 => PauseMode::All,
        4 if is_option(args, 3, "write") => PauseMode::Writes,
        4 if is_option(args, 3, "all") => PauseMode::All,
        4 => {
            return Err(CommandError::text(
                "ERR CLIENT PAUSE mode must be WRITE or ALL",
            ));
        }
        _ => return Err(context.subcommand_error()),
    };
    let timeout_ms = parse_canonical_int(args.arg(2)).ok_or(CommandError::text(
        "ERR timeout is not an integer or out of range",
    ))?;
    if timeout_ms < 0 {
        return Err(CommandError::text("ERR timeout is negative"));
    }
    // Redis refuses an end that is no Unix time.
    if clock::now_ms().checked_add(timeout_ms).is_none() {
        return Err(CommandError::text("ERR timeout is out of range"));
    }
    let now_ms = clock::monotonic_ms();
    let until_ms = now_ms.saturating_add(timeout_ms);
    context.node.pause.start(mode, until_ms, now_ms);
    context.node.attention.set(Condition::Paused, true);
    context.ok()
}

pub(super) fn unpause(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.node.attention.set(Condition::Paused, false);
    context.node.pause.stop();
    context.ok()
}

pub(super) fn no_evict(context: &mut NodeContext<'_>) -> NodeOutcome {
    let on = switch(context.args.arg(2), "on", "off")?;
    context.session.client.set(ClientFlag::NoEvict, on);
    context.ok()
}

pub(super) fn no_touch(context: &mut NodeContext<'_>) -> NodeOutcome {
    let on = switch(context.args.arg(2), "on", "off")?;
    context.session.no_touch = on;
    context.session.client.set(ClientFlag::NoTouch, on);
    context.ok()
}

/// `CLIENT REPLY`. Only ON is answered.
pub(super) fn reply(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let mode = &mut context.session.reply_mode;
    if is_option(args, 2, "on") {
        *mode = ReplyMode::On;
        return context.ok();
    }
    if is_option(args, 2, "off") {
        *mode = ReplyMode::Off;
    } else if is_option(args, 2, "skip") {
        if *mode != ReplyMode::Off {
            *mode = ReplyMode::SkipNext;
        }
    } else {
        return Err(CommandError::Syntax);
    }
    Ok(Flow::Continue)
}

/// Answers 1 if the client waited for keys; if it is served at that very moment, it gets that
/// reply. The answer comes once the client no longer waits, so that an element written after it
/// does not go to that client.
pub(super) fn unblock(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    match args.len() {
        3 => {}
        4 if is_option(args, 3, "timeout") || is_option(args, 3, "error") => {}
        4 => {
            return Err(CommandError::text(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
        _ => return Err(context.subcommand_error()),
    }
    let id = parse_canonical_int(args.arg(2)).ok_or(CommandError::NotInteger)?;
    let with_error = args.len() == 4 && is_option(args, 3, "error");
    let client = u64::try_from(id).ok();
    let client = client.and_then(|id| context.node.clients.get(id));
    let told = client.filter(|client| client.unblock(with_error));
    let Some(client) = told else {
        context.encoder().integer(0);
        return Ok(Flow::Continue);
    };
    context.blocking(move |out| {
        let wait = Wait::at_most(UNBLOCKED_WITHIN).every(LOOK_AGAIN);
        while client.is_being_unblocked() && wait.again() {}
        out.integer(1);
        Ok(())
    })
}
