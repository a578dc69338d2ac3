//! CLIENT: the properties of a connection. `control` has the subcommands about other connections.

pub(super) mod control;
mod filter;
pub(super) mod line;
pub(super) mod tracking;

use std::sync::atomic::Ordering;

use bailiwick_frame::Args;
use bailiwick_group::trace::Traceparent;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandError, is_option};

use super::basic::check_name;
use super::{Flow, NodeContext, NodeOutcome};
use crate::clients::{Client, ClientFlag};
use crate::session::ReplyMode;
use line::line;

pub(super) fn id(context: &mut NodeContext<'_>) -> NodeOutcome {
    let id = context.session.client.id as i64;
    context.encoder().integer(id);
    Ok(Flow::Continue)
}

pub(super) fn info(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (client, command) = (context.session.client.clone(), context.command.full_name());
    let text = with_request(&client, context.args, || {
        line(&client, clock::monotonic_ms(), Some(&command)) + "\n"
    });
    context.encoder().verbatim("txt", text.as_bytes());
    Ok(Flow::Continue)
}

/// Calls `describe` while a client shows the request that it runs as being in its buffer.
fn with_request<T>(client: &Client, request: Args<'_>, describe: impl FnOnce() -> T) -> T {
    let bytes = &client.input_bytes;
    bytes.store(encoded_len(request), Ordering::Relaxed);
    let description = describe();
    bytes.store(0, Ordering::Relaxed);
    description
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
