//! A running script as the state machine sees it.

use std::cell::Cell;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Args, Protocol};
use bailiwick_ids::Level;
use bailiwick_lua::{LogPermission, ScriptHost};

use super::answers::Question;
use super::call;
use super::input::ScriptInput;
use super::observer::ScriptView;
use super::overdraft::Overdraft;
use super::run::{Name, RunOptions};
use crate::commands::{CommandError, Counters, ReadContext, Scripts, WriteContext};

/// A script's access to the keyspace.
pub(super) enum Access<'a, 'b> {
    /// Read and write access, at a position in the log.
    Write(&'a mut WriteContext<'b>),
    /// Read-only access.
    Read(&'a ReadContext<'b>),
    /// Nothing: a library is being loaded.
    Nothing,
}

impl<'b> Access<'_, 'b> {
    /// The statistics of the script's commands.
    pub(super) fn counters(&self) -> Option<&'b Counters> {
        match self {
            Self::Write(context) => Some(context.counters),
            Self::Read(context) => Some(context.counters),
            Self::Nothing => None,
        }
    }
}

/// Reason why a script was aborted. All its effects are undone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// It reached [`bailiwick_lua::MAX_STEPS`].
    Steps,
    /// It has asked for a key that another group serves.
    NotServed(NotServed),
    /// It has asked for keys of several groups.
    Several,
    /// It needs an answer from its client's node.
    Asks(Question),
    /// A trial run found that it must run in the log.
    Logged,
    /// It exceeded the step budget of this thread.
    Budget,
    /// Its writes need more memory than its entry may take.
    NoRoom,
    /// The reply of one of its commands is longer than its memory allows.
    LongReply,
    /// It would add to this prefix, which is full.
    Full(Box<str>),
    /// It needs a damaged value or page.
    Damaged(CommandError),
    /// It was killed, at this source location.
    Killed(Option<(String, i64)>),
}

/// What the commands of a script share.
pub(super) struct ScriptContext<'a, 'b> {
    pub(super) access: Access<'a, 'b>,
    pub(super) input: &'b ScriptInput<'b>,
    pub(super) may_write: bool,
    /// Whether it may call commands that need memory: memory is available, or its flags allow it,
    /// or it has already written and should not stop halfway.
    pub(super) may_grow: bool,
    pub(super) overdraft: Overdraft,
    /// The database that SELECT has chosen for it.
    pub(super) database: usize,
    /// Random numbers for commands that only read.
    pub(super) chance: Cell<u64>,
    /// The observer has been called.
    pub(super) was_seen: bool,
    /// Options of the call; `None` while a library is loaded outside a call.
    pub(super) terms: Option<&'a RunOptions<'a>>,
    /// Size of its published messages, including channel names.
    pub(super) published_bytes: usize,
    /// The group serves a key that the script named or used.
    pub(super) is_at_home: bool,
    /// The time that it has read, which is frozen while it runs.
    pub(super) told_us: Option<i64>,
    /// The level whose rules apply.
    pub(super) level: Level,
    /// Protocol version of the reply to the present command.
    pub(super) protocol: Protocol,
    /// Set if a command has aborted the script.
    pub(super) ended: Option<Ended>,
}

impl ScriptContext<'_, '_> {
    /// Whether this is a trial run, which ends at the first effect that must be logged.
    pub(super) fn is_trial(&self) -> bool {
        self.terms.is_some_and(|terms| terms.is_trial)
    }

    /// Tells the observer, if it has seen the script, that the script is over.
    pub(super) fn leave_observer(&self) {
        if let Some(observer) = self.input.observer.filter(|_| self.was_seen) {
            observer.left();
        }
    }
}

impl ScriptHost for ScriptContext<'_, '_> {
    fn call(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) -> Option<u64> {
        self.protocol = protocol;
        call::run(self, args, reply)
    }

    fn permits(&self, args: Args<'_>) -> Option<bool> {
        call::is_permitted(self, args)
    }

    fn has_aborted(&self) -> bool {
        self.ended.is_some()
    }

    fn permit_log(&mut self) -> LogPermission {
        if self.is_trial() {
            self.ended = Some(Ended::Logged);
            return LogPermission::Aborted;
        }
        match self.access {
            _ if self.input.is_rehearsal => LogPermission::Muted,
            Access::Write(_) => LogPermission::WithoutBudget,
            Access::Read(_) | Access::Nothing => LogPermission::Granted,
        }
    }

    fn observe(&mut self) -> bool {
        let Some(observer) = self.input.observer else {
            return false;
        };
        let (scripts, may_be_ended) = match &self.access {
            Access::Write(context) => (Some(&*context.scripts), false),
            Access::Read(context) => (Some(context.scripts), self.input.may_be_killed),
            Access::Nothing => (None, false),
        };
        let name = self
            .terms
            .map_or(Name::Function("load"), |terms| terms.name);
        let script_view = ScriptView {
            is_function: matches!(name, Name::Function(_)),
            may_be_ended,
            request: self
                .terms
                .map_or(Args::new(&[], &[]), |terms| terms.request),
            libraries: scripts.map_or(0, Scripts::library_count),
            functions: scripts.map_or(0, Scripts::functions),
            name,
        };
        self.was_seen = true;
        !observer.look(&script_view) && may_be_ended
    }
}
