//! The one place that calls the handler of a writing command, with the checks of each caller.
//!
//! **The checks decide how a log entry executes,** so changing one needs a new level.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Page;

use super::internal::limits;
use super::{
    Command, CommandError, Flag, Outcome, WriteContext, WriteHandler, check_writable, effects,
    pages,
};

/// Who runs a writing command.
#[derive(Clone, Copy)]
pub(crate) enum WriteCaller {
    /// An item of a log entry, or a step of its transaction or of a batch across groups.
    Entry,
    /// A blocking command, when it arrives or is served.
    Waiter,
    /// `redis.call`.
    Script,
    /// `_AS` or `_GIVEN`, which wrap a client's request.
    Wrapper,
    /// The replication stream of a followed Redis master.
    Master,
    /// A step of a transaction across groups.
    CrossGroup,
    /// `_STEPS`, which has many steps of handoffs.
    Handoff,
}

#[derive(Clone, Copy)]
struct WriteChecks {
    refuses_on_replica: bool,
    refuses_when_full: bool,
    /// Keeps a short command from taking far more than its prefix's limit.
    bounds_growth: bool,
    /// For Redis replicas.
    records_effects: bool,
    /// Counts as a write that may [fail at damage](super::DamageWatch).
    may_fail: bool,
}

impl WriteCaller {
    #[inline(always)]
    fn checks(self) -> WriteChecks {
        let all = WriteChecks {
            refuses_on_replica: true,
            refuses_when_full: true,
            bounds_growth: true,
            records_effects: true,
            may_fail: true,
        };
        let none = WriteChecks {
            refuses_on_replica: false,
            refuses_when_full: false,
            bounds_growth: false,
            records_effects: false,
            may_fail: false,
        };
        match self {
            Self::Entry => all,
            // It only moves or delivers what is there.
            Self::Waiter => WriteChecks {
                bounds_growth: false,
                ..all
            },
            // The bound covers the whole script, and its `Overdraft` judges full prefixes.
            // Damage fails the script as a whole.
            Self::Script => WriteChecks {
                refuses_when_full: false,
                bounds_growth: false,
                may_fail: false,
                ..all
            },
            // The bound covers the wrapper, and the commands of its script are checked in turn.
            // A master's writes are the ones that a replica accepts.
            Self::Wrapper | Self::Master => WriteChecks {
                refuses_on_replica: false,
                bounds_growth: false,
                ..all
            },
            // Full prefixes are checked before the first step, and the bound covers the whole part.
            // So does a failure at damage.
            Self::CrossGroup => WriteChecks {
                refuses_on_replica: true,
                records_effects: true,
                ..none
            },
            // A move must be able to end in a full prefix and on a replica.
            Self::Handoff => none,
        }
    }

    /// Refuses a command that may not run in this group at all.
    #[inline(always)]
    pub(crate) fn admit<'c>(
        self,
        ctx: &WriteContext<'_>,
        command: &'c Command,
        handler: WriteHandler,
    ) -> Result<WriteCall<'c>, CommandError> {
        let checks = self.checks();
        if checks.refuses_on_replica {
            check_writable(ctx.upstream.mode, command)?;
        }
        Ok(WriteCall {
            command,
            handler,
            checks,
        })
    }

    /// Admits a command and runs it.
    #[inline(always)]
    pub(crate) fn run(
        self,
        ctx: &mut WriteContext<'_>,
        command: &Command,
        handler: WriteHandler,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        self.admit(ctx, command, handler)?.run(ctx, args, out)
    }
}

/// An admitted command, for which the caller may still prepare the context.
#[derive(Clone, Copy)]
pub(crate) struct WriteCall<'c> {
    pub(super) command: &'c Command,
    handler: WriteHandler,
    checks: WriteChecks,
}

impl WriteCall<'_> {
    #[inline(always)]
    pub(crate) fn run(
        self,
        ctx: &mut WriteContext<'_>,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        if self.checks.bounds_growth && !ctx.authority.policies().memory_limits().is_empty() {
            return limits::run_bounded(ctx, self.command, args, move |ctx| {
                self.run_unbounded(ctx, args, out)
            });
        }
        self.run_unbounded(ctx, args, out)
    }

    #[inline(always)]
    fn run_unbounded(
        self,
        ctx: &mut WriteContext<'_>,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        if self.checks.refuses_when_full {
            limits::check_room(ctx.keyspace, ctx.authority, self.command, args)?;
        }
        match ctx.counters.damage.is_on() && !self.command.has(Flag::Internal) {
            true => self.run_watched(ctx, args, out),
            false => self.run_handler(ctx, args, out),
        }
    }

    #[cold]
    #[inline(never)]
    fn run_watched(
        self,
        ctx: &mut WriteContext<'_>,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let (counters, is_routed) = (ctx.counters, ctx.script.calls.is_some());
        let mut run = || {
            let _held =
                (counters.damage).catch(|| pages::hold_for_write(ctx, self.command, args))?;
            self.run_handler(ctx, args, out)
        };
        match self.checks.may_fail && !is_routed {
            true => counters.damage.write(run),
            false => run(),
        }
    }

    #[inline(always)]
    fn run_handler(
        self,
        ctx: &mut WriteContext<'_>,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let outcome = match self.checks.records_effects && ctx.counters.effects.is_on() {
            true => effects::run_recorded(ctx, self.command, self.handler, args, out),
            false => (self.handler)(ctx, args, out),
        };
        if Page::are_used() {
            pages::end_loans(ctx, self.command, args);
        }
        outcome
    }
}
