//! Commands that concern the connection or the node, as scripts call them.
//!
//! SELECT, TIME and PUBLISH are implemented here. The client's node answers the others
//! (`answers.rs`).

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;

use super::answers::Question;
use super::call::{NOT_ALLOWED, READ_ONLY, TOO_LONG};
use super::context::{Access, Ended, ScriptContext};
use crate::commands::{
    Command, CommandError, CommandRef, Flag, Handler, NodeCommand, Published, parse,
};

/// The error for a command that only the client's node can answer, if it cannot be asked.
const NOBODY_TO_ASK: CommandError = CommandError::text(
    "ERR This Redis command is not allowed from script here: it is answered by the client's node, \
     a member of the group, if the script has its name in quotation marks and is not inside MULTI",
);

/// Whether a trial run has reached a command that must be logged.
pub(super) fn belongs_into_log(running: &ScriptContext<'_, '_>, command: CommandRef) -> bool {
    let is_time = matches!(command.handler, Handler::Node(NodeCommand::Time));
    is_time || running.may_write && (command.is_write() || command.has(Flag::Publishes))
}

/// The question for the client's node, if only it can answer this command.
fn question_of(
    running: &ScriptContext<'_, '_>,
    command: CommandRef,
    args: Args<'_>,
) -> Option<Question> {
    use NodeCommand as C;
    let is_node_s = match command.handler {
        Handler::Node(C::Publish | C::Spublish) => {
            // The number of receivers is usually known. Otherwise it is requested without the
            // payload.
            let is_sharded = matches!(command.handler, Handler::Node(C::Spublish));
            let is_said = running.received(is_sharded, args.arg(1)).is_some();
            let words = args.iter().take(2);
            return (!is_said).then(|| Question::new((running.protocol, running.database), words));
        }
        Handler::Node(
            C::Ping | C::Echo | C::Time | C::Select | C::Readonly | C::Readwrite | C::Asking,
        ) => false,
        Handler::Node(_) => true,
        // Outside the log, the local answer is the one that the client would get.
        _ => {
            let is_logged = matches!(running.access, Access::Write(_));
            is_logged && command.has(Flag::NodeLocal)
        }
    };
    is_node_s.then(|| Question::new((running.protocol, running.database), args.iter()))
}

/// Aborts a script that reaches an unanswered question.
pub(super) fn end_by_question(
    running: &ScriptContext<'_, '_>,
    command: CommandRef,
    args: Args<'_>,
) -> Result<Option<Ended>, CommandError> {
    let is_refused = command.has(Flag::Publishes) && !running.may_write;
    if is_refused || running.level.lacks(Feature::SCRIPT_API_7_2) {
        return Ok(None);
    }
    let Some(question) = question_of(running, command, args) else {
        return Ok(None);
    };
    match &running.input.answers {
        Some(given) if given.reply(&question).is_some() => Ok(None),
        Some(given) if given.may_ask() => Ok(Some(Ended::Asks(question))),
        // Publish even if the number of receivers is unknown.
        _ if command.has(Flag::Publishes) => Ok(None),
        _ if is_debug(&command) => Err(NOT_ALLOWED),
        _ => Err(NOBODY_TO_ASK),
    }
}

/// Whether the command is DEBUG, which scripts may call if the client's node allows it.
pub(super) fn is_debug(command: &Command) -> bool {
    matches!(command.handler, Handler::Node(NodeCommand::Debug))
}

/// The answer of the client's node to this command.
pub(super) fn answer_to(
    running: &ScriptContext<'_, '_>,
    command: CommandRef,
    args: Args<'_>,
) -> Option<Vec<u8>> {
    if command.has(Flag::Publishes) || running.input.answers.is_none() {
        return None;
    }
    let question = question_of(running, command, args)?;
    running
        .input
        .answers
        .as_ref()?
        .reply(&question)
        .map(<[u8]>::to_vec)
}

/// The few commands about the connection that have a meaning in a script.
pub(super) fn run_node_command(
    running: &mut ScriptContext<'_, '_>,
    which: NodeCommand,
    args: Args<'_>,
    reply: &mut Vec<u8>,
) -> Result<(), CommandError> {
    if let NodeCommand::Publish | NodeCommand::Spublish = which {
        return publish(running, which == NodeCommand::Spublish, args, reply);
    }
    let databases = match &running.access {
        Access::Write(context) => context.keyspace.databases(),
        Access::Read(context) => context.keyspace.databases(),
        Access::Nothing => return Err(NOT_ALLOWED),
    };
    let is_released = running.level.lacks(Feature::SCRIPT_API_7_2);
    let now_us = match which {
        NodeCommand::Time => running.unix_us(),
        _ => 0,
    };
    let mut out = Encoder::new(reply, running.protocol);
    match which {
        NodeCommand::Ping => match args.len() {
            1 => out.simple("PONG"),
            2 => out.bulk(args.arg(1)),
            _ => return Err(CommandError::arity("ping")),
        },
        NodeCommand::Echo => out.bulk(args.arg(1)),
        NodeCommand::Time => {
            out.array(2);
            out.bulk_display(now_us / 1_000_000);
            out.bulk_display(now_us % 1_000_000);
        }
        NodeCommand::Select => {
            running.database = parse::database(args.arg(1), databases)?;
            out.ok();
        }
        // The script has no connection that they could change.
        NodeCommand::Readonly | NodeCommand::Readwrite | NodeCommand::Asking if !is_released => {
            out.ok();
        }
        _ => return Err(NOT_ALLOWED),
    }
    Ok(())
}

impl ScriptContext<'_, '_> {
    /// The reply of TIME in microseconds. Only the steady part is kept from running backwards, so a
    /// step that was undone leaves no trace.
    fn unix_us(&mut self) -> i64 {
        let offset_ms = match &self.access {
            Access::Write(context) => context.keyspace.clock_offset.0,
            Access::Read(context) => context.keyspace.clock_offset.0,
            Access::Nothing => 0,
        };
        self.now_us().saturating_add(offset_ms.saturating_mul(1000))
    }

    /// The script's steady time in microseconds.
    fn now_us(&mut self) -> i64 {
        if let Some(told_us) = self.told_us {
            return told_us;
        }
        if let Some(router) = self.input.calls {
            router.has_read_time.set(true);
        }
        let told_us = match &mut self.access {
            Access::Write(context) if context.level.lacks(Feature::SCRIPT_API_7_2) => {
                context.now_ms * 1000
            }
            Access::Write(context) => {
                // The entry's time is in milliseconds, so any microsecond within it is valid.
                let moment_us = (self.chance.get() % 1000) as i64;
                let pinned_ms = self.input.calls.and_then(|it| it.pinned_ms);
                let now_ms = pinned_ms.unwrap_or(context.now_ms);
                // Within a millisecond, the next microsecond leaves the most room for further scripts.
                let has_begun = context.level.has(Feature::TIME_FLOORS)
                    && context.scripts.told_us() >= now_ms * 1000;
                context
                    .scripts
                    .tell_time(now_ms * 1000 + if has_begun { 0 } else { moment_us })
            }
            Access::Read(context) => (context.now_ms * 1000).max(context.scripts.told_us()),
            Access::Nothing => 0,
        };
        self.told_us = Some(told_us);
        told_us
    }

    /// Number of receivers of a message on the client's node; `None` if unknown.
    fn received(&self, is_sharded: bool, channel: &[u8]) -> Option<u64> {
        let (Some(given), Some(terms)) = (&self.input.answers, self.terms) else {
            return Some(0);
        };
        given.received(is_sharded, channel, terms.request)
    }
}

/// Queues a message, which is sent after the script. The reply is the number of subscribers at the
/// time when the client's node submitted the script.
fn publish(
    running: &mut ScriptContext<'_, '_>,
    is_sharded: bool,
    args: Args<'_>,
    reply: &mut Vec<u8>,
) -> Result<(), CommandError> {
    let Access::Write(context) = &running.access else {
        return Err(READ_ONLY);
    };
    if !running.may_write {
        return Err(READ_ONLY);
    }
    let (channel, payload) = (args.arg(1), args.arg(2));
    running.published_bytes += channel.len() + payload.len();
    if running.published_bytes > running.input.memory().text_bytes() {
        return Err(TOO_LONG);
    }
    context.counters.published.borrow_mut().push(Published {
        is_sharded,
        channel: channel.into(),
        payload: payload.into(),
    });
    match running.received(is_sharded, channel) {
        Some(received) => Encoder::new(reply, running.protocol).integer(received as i64),
        None => {
            let question = Question::new((running.protocol, running.database), args.iter().take(2));
            let answer = running
                .input
                .answers
                .as_ref()
                .and_then(|it| it.reply(&question));
            reply.extend_from_slice(answer.unwrap_or(b":0\r\n"));
        }
    }
    Ok(())
}
