//! Records flushes and the commits of restores as events, once their results are known.

use std::cell::RefCell;
use std::sync::Arc;

use bailiwick_frame::ReplyRef;
use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::commands::{CommandRef, FanOut, Flag, is_stage_commit};

use super::meter::item_replies;
use crate::connection::caller::Caller;
use crate::node::audit::spelled;
use crate::node::events::{Event, EventKind, EventRecord};

/// Those of a client that are under way.
#[derive(Default)]
pub(crate) struct AuditedWrites(RefCell<Vec<AuditedWrite>>);

/// It is recorded when it is dropped, so also if its connection ends first.
struct AuditedWrite {
    command: usize,
    event: Event,
    record: Arc<EventRecord>,
}

impl AuditedWrite {
    /// Records the event with its result. If it is dropped instead, the result is unknown.
    fn finish(mut self, result: String) {
        self.event.result = result;
    }
}

impl Drop for AuditedWrite {
    fn drop(&mut self) {
        self.record.record(std::mem::take(&mut self.event));
    }
}

/// Notes that a command is about to run.
#[inline]
pub(crate) fn begin(caller: &Caller, command: CommandRef) {
    if matches!(command.fan_out, FanOut::Flush | FanOut::Stage) {
        begin_write(caller, command);
    }
}

#[cold]
fn begin_write(caller: &Caller, command: CommandRef) {
    let (kind, subject) = match command.fan_out {
        FanOut::Flush if command.has(Flag::CrossesDatabases) => {
            (EventKind::Flush, "all keys".to_owned())
        }
        FanOut::Flush => (
            EventKind::Flush,
            format!("database {}", caller.session.database),
        ),
        _ if is_stage_commit(&command) => (EventKind::Restore, "the keys of a restore".to_owned()),
        _ => return,
    };
    let restore_at = caller.node.audit(&caller.client, command, &subject);
    let text = format!("{}: {subject}", spelled(command.name));
    let mut writes = caller.audited.0.borrow_mut();
    // A request that was not served comes here again.
    if writes.iter().all(|it| it.event.text != text) {
        writes.push(AuditedWrite {
            command: command.id(),
            event: Event {
                restore_at,
                result: "unknown".to_owned(),
                ..Event::of_client(kind, &caller.client, text)
            },
            record: caller.node.events.clone(),
        });
    }
}

/// Notes the replies of an answered proposal, which begin at `start`.
#[inline]
pub(crate) fn end_proposal(caller: &Caller, proposal: &Proposal, start: usize) {
    if !caller.audited.0.borrow().is_empty() {
        end_items(caller, proposal, start);
    }
}

#[cold]
fn end_items(caller: &Caller, proposal: &Proposal, start: usize) {
    for (item, reply) in item_replies(proposal, start) {
        for (command, _) in proposal.request.commands_of(item) {
            end(caller, command, reply);
        }
    }
}

/// Notes the reply of a command, or of the transaction that has it.
pub(crate) fn end(caller: &Caller, command: CommandRef, reply: &[u8]) {
    let mut writes = caller.audited.0.borrow_mut();
    for write in writes.extract_if(.., |it| it.command == command.id()) {
        let result = match ReplyRef::split(reply) {
            Some((ReplyRef::Error(text), _)) => String::from_utf8_lossy(text).into_owned(),
            Some((ReplyRef::Null | ReplyRef::NullBulk, _)) => "aborted by WATCH".to_owned(),
            Some(_) => "OK".to_owned(),
            None => continue,
        };
        write.finish(result);
    }
}
