//! [`CopyView`]: reads of a state that is not the leader's.
//!
//! Invariant: a reply is one that the group itself would have given. Whatever leaves a doubt is not
//! answered, and goes to the group.

use std::ops::Range;

use bailiwick_authority::authority::Authority;
use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{AccessClock, AccessPolicy};

use crate::commands::{
    self, Command, CommandError, Counters, Flag, Handler, Keys, QUICK_STEPS, ReadContext,
    ScriptInput, StepBudget, finds_keys, not_served_of,
};
use crate::state::entry::LoggedCall;
use crate::state::{ItemReader, LoggedItem, LoggedStep, ProxiedReply, State, end_reply};

/// A state, the keys of it that may be read, and what is known about its group's time.
pub struct CopyView<'a> {
    pub(super) state: &'a State,
    pub(super) authority: &'a Authority,
    pub(super) now_ms: i64,
    /// A key that expires within these times may or may not have expired at its home.
    pub(super) doubtful_ms: Range<i64>,
    /// How accesses are recorded.
    pub(super) access: AccessPolicy,
}

/// Why a request is not answered.
enum Unanswered {
    /// It may be, after the next changes.
    ForNow,
    ForGood,
}

impl<'a> CopyView<'a> {
    /// Shows the state of a member, which knows the group's time.
    #[must_use]
    pub fn of_member(state: &'a State, now_ms: i64, access: AccessPolicy) -> Self {
        Self {
            state,
            authority: &state.authority,
            now_ms,
            doubtful_ms: 0..0,
            access,
        }
    }

    /// Whether copies answer a command at all.
    #[must_use]
    pub fn may_answer(command: &Command) -> bool {
        matches!(command.handler, Handler::Read(_))
            && command.keys != Keys::None
            && !command.has(Flag::Internal)
    }

    /// Answers the proxied items of an encoded proposal, up to the first that it cannot, or whose reply
    /// would take the outcomes beyond `max_bytes`. Returns the outcomes, and whether a newer state may
    /// get further.
    pub fn answer(
        &self,
        proposal: &[u8],
        (max_bytes, random): (usize, u64),
        counters: &Counters,
    ) -> (Vec<u8>, bool) {
        let (mut outcomes, mut reply) = (Vec::new(), Vec::new());
        let Ok((_, mut reader)) = ItemReader::of_proposal(proposal) else {
            return (outcomes, false);
        };
        let clock = AccessClock::new(self.access, self.now_ms, random);
        let budget = StepBudget::new(QUICK_STEPS);
        let script = &ScriptInput::NONE.within(&budget);
        let context = ReadContext {
            authority: self.authority,
            script,
            ..self.state.read_context(0, self.now_ms, &clock, counters)
        };
        while let Ok(Some(item)) = reader.next_item() {
            let room = max_bytes.saturating_sub(outcomes.len());
            reply.clear();
            let run = |call: LoggedCall, out: &mut Encoder<'_>| {
                let database = call.database;
                self.run(
                    &ReadContext {
                        database,
                        ..context
                    },
                    reader.args(call),
                    out,
                )
            };
            let answered = match item {
                LoggedItem::Author(_) | LoggedItem::Users(_) | LoggedItem::Pipeline(_) => continue,
                LoggedItem::Command(call, Some(protocol)) => {
                    run(call, &mut Encoder::limited(&mut reply, protocol, &room))
                }
                LoggedItem::Transaction(transaction, Some(protocol))
                    if transaction.watched.is_empty() =>
                {
                    let out = &mut Encoder::limited(&mut reply, protocol, &room);
                    out.array(transaction.steps.len());
                    let ran = transaction.steps.iter().try_for_each(|step| match step {
                        LoggedStep::Command(call) => run(*call, out),
                        LoggedStep::Answered(reply) => {
                            out.raw(reply);
                            Ok(())
                        }
                    });
                    ran.and_then(|()| (!out.is_cut()).then_some(()).ok_or(Unanswered::ForGood))
                }
                _ => Err(Unanswered::ForGood),
            };
            match answered {
                Ok(()) => ProxiedReply::of_reply(&reply).put(&mut outcomes),
                Err(refusal) => return (outcomes, matches!(refusal, Unanswered::ForNow)),
            }
            reader.forget_args();
        }
        (outcomes, false)
    }

    fn run(
        &self,
        context: &ReadContext<'_>,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), Unanswered> {
        let is_valid = !args.is_empty() && context.database < self.state.keyspace.databases();
        let command = is_valid
            .then(|| commands::lookup_logged(args).ok())
            .flatten();
        let command = command.filter(|it| Self::may_answer(it));
        let Some((command, Handler::Read(handler))) = command.map(|it| (it, it.handler)) else {
            return Err(Unanswered::ForGood);
        };
        if let Some(not_served) = not_served_of(self.authority, &command, args) {
            return Err(Unanswered::of(&CommandError::NotServed(Box::new(
                not_served,
            ))));
        }
        if self.may_have_expired(&command, context.database, args) {
            return Err(Unanswered::ForGood);
        }
        let start = out.position();
        match handler(context, args, out) {
            _ if out.is_cut() || !context.counters.published.borrow().is_empty() => {
                Err(Unanswered::ForGood)
            }
            Err(error @ CommandError::NotServed(_)) => Err(Unanswered::of(&error)),
            // The group may know more scripts, and has more time for them.
            Err(_) if command.runs_script() => Err(Unanswered::ForGood),
            outcome => {
                let _ = end_reply(&command, outcome, out, start);
                Ok(())
            }
        }
    }

    /// Whether the reply may depend on the group's exact time.
    fn may_have_expired(&self, command: &Command, database: usize, args: Args<'_>) -> bool {
        let (keyspace, doubtful) = (&self.state.keyspace, &self.doubtful_ms);
        // Only the first of several times is known.
        let is_early = |first_ms: Option<i64>| first_ms.is_some_and(|it| it < doubtful.end);
        if doubtful.is_empty() {
            return false;
        } else if finds_keys(command, args) {
            return is_early(keyspace.next_expiry_ms());
        }
        let keys = command.keys.indexes(args);
        let mut entries = keys.filter_map(|at| keyspace.entry(database, args.arg(at)));
        entries.any(|entry| {
            entry
                .expires_at_ms()
                .is_some_and(|it| doubtful.contains(&it))
                || is_early(entry.next_field_expiry_ms())
        })
    }
}

impl Unanswered {
    fn of(error: &CommandError) -> Self {
        use bailiwick_authority::authority::NotServed::{Held, Locked};
        match error {
            CommandError::NotServed(it) if matches!(**it, Held { .. } | Locked { .. }) => {
                Self::ForNow
            }
            _ => Self::ForGood,
        }
    }
}
