//! Reads of a state at one moment: between two entries, or between two items of one.

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Level;
use bailiwick_keyspace::AccessClock;

use super::{State, Watched, end_reply, not_served_by, replace_reply};
use crate::commands::{
    Command, CommandError, Counters, Flag, Handler, NO_MIGRATE, NodeCommand, Outcome, ReadContext,
    ScriptInput, events, pages,
};

/// A state, and the time at which it is read.
#[derive(Clone, Copy)]
pub struct ReadView<'a> {
    pub state: &'a State,
    pub now_ms: i64,
    pub clock: &'a AccessClock,
    pub counters: &'a Counters,
    /// The level of the entry that is being applied; `None` between entries.
    pub entry_level: Option<Level>,
}

/// The reason why no command of a transaction runs.
pub enum TransactionRefusal {
    /// One of its keys, read, written or watched, is not served here.
    NotServed(NotServed),
    /// A watched key has changed.
    Changed,
    /// This error is its reply.
    Failed(CommandError),
}

impl TransactionRefusal {
    /// Writes the reply of EXEC.
    pub fn write(&self, out: &mut Encoder<'_>) {
        match self {
            Self::NotServed(not_served) => out.error(&not_served.to_string()),
            Self::Changed => out.null_array(),
            Self::Failed(error) => out.error(&error.to_string()),
        }
    }
}

impl ReadView<'_> {
    /// Runs a read and writes its reply, which may be an error. The error is also returned, for
    /// statistics. A command whose keys are not served is not run.
    pub fn answer(
        &self,
        command: &Command,
        database: usize,
        args: Args<'_>,
        script: &ScriptInput<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let (start, key_changes) = (out.position(), &self.counters.key_changes);
        let first_change = key_changes.is_on().then(|| key_changes.len());
        // A reply changes no state, so it need not follow the rules of the entry's level.
        let outcome = match (self.state.not_served(command, args), command.handler) {
            (Some(not_served), _) => Err(CommandError::NotServed(Box::new(not_served))),
            (None, Handler::Read(handler)) => {
                let own =
                    (self.state).read_context(database, self.now_ms, self.clock, self.counters);
                let context = ReadContext {
                    script,
                    copies: own.copies.filter(|_| self.entry_level.is_none()),
                    ..own
                };
                match self.counters.damage.is_on() && !command.has(Flag::Internal) {
                    true => (self.counters.damage).read(|| {
                        pages::load_for_read(&context, command, args)?;
                        pages::answer_read(&context, command, handler, args, out)
                    }),
                    false => pages::answer_read(&context, command, handler, args, out),
                }
            }
            (None, Handler::Node(NodeCommand::Migrate)) => Err(NO_MIGRATE),
            (None, _) => Err(CommandError::text(
                "ERR this command does not run in the log",
            )),
        };
        if let Some(first_change) = first_change {
            events::name(command, args, key_changes, first_change);
        }
        end_reply(command, outcome, out, start)
    }

    /// Checks that a transaction with these watched keys and commands may run.
    ///
    /// # Errors
    /// It may not.
    pub fn check_transaction<'b>(
        &self,
        watched: &[Watched],
        mut commands: impl Iterator<Item = (&'b Command, Args<'b>)>,
    ) -> Result<(), TransactionRefusal> {
        let (state, level) = (self.state, self.entry_level.unwrap_or(Level::CURRENT));
        if !state.authority.serves_all() {
            // If a watched key is served elsewhere by now, this group cannot tell whether it has
            // changed.
            let mut keys = watched.iter().map(|it| &it.key);
            let not_served = keys
                .find_map(|key| state.authority.not_served(key))
                .or_else(|| {
                    commands.find_map(|(command, args)| {
                        not_served_by(&state.authority, level, command, args)
                    })
                });
            not_served.map_or(Ok(()), |it| Err(TransactionRefusal::NotServed(it)))?;
        }
        let present = |it: &Watched| {
            state
                .keyspace
                .watch_state(it.database, &it.key, self.now_ms)
        };
        match watched.iter().all(|it| present(it) == it.state) {
            true => Ok(()),
            false => Err(TransactionRefusal::Changed),
        }
    }
}

/// Runs a command of a transaction, whose keys were found to be served here. Only a script or SORT
/// can still meet a key that is not served. The command then fails with an error of its own, which
/// stays unless the whole transaction [is undone](NotServed::undoes_transaction).
pub fn as_step(out: &mut Encoder<'_>, run: impl FnOnce(&mut Encoder<'_>) -> Outcome) -> Outcome {
    let start = out.position();
    let error = match run(out) {
        Err(CommandError::NotServed(not_served)) => match *not_served {
            NotServed::Gone { .. } | NotServed::Scattered { .. } => CommandError::CROSSSLOT,
            _ => CommandError::composed(not_served.to_string()),
        },
        outcome => return outcome,
    };
    replace_reply(out, start, &error);
    Err(error)
}
