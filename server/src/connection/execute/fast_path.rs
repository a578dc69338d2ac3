//! The rest of a pipeline, as long as nothing has to be decided about its requests.
//!
//! Once [`Connection::step`] has locked a state for a read, or opened a proposal for a write, most
//! of what it checks stays the same for the requests that follow. The loops here take those
//! requests at a fraction of the cost, and leave the first that is different in any way to `step`.
//!
//! Invariant: they do with a request exactly what `step` would.

use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Proposal, Target};
use bailiwick_state_machine::commands::{self, CommandRef};

use super::Run;
use crate::connection::Connection;
use crate::session::ReplyMode;

impl Connection {
    /// Runs or gathers the simple requests from `next` on. Returns the index of the first that was
    /// not processed.
    #[inline(never)]
    pub(super) fn run_fast_path(
        &mut self,
        run: &mut Run<'_>,
        proposal: &mut Proposal,
        next: usize,
        out: &mut Vec<u8>,
    ) -> usize {
        let session = &self.session;
        if session.needs_attention() || session.redirects() || session.tracking.is_some() {
            return next;
        }
        let (reached, last) = match proposal.request.items.is_empty() {
            true => self.read_simple(run, proposal, next, out),
            false => self.gather_simple(run, proposal, next),
        };
        if let Some(command) = last {
            self.note_command(command);
        }
        reached
    }

    /// Continues a run of reads. Also returns the last command.
    #[inline]
    fn read_simple(
        &mut self,
        run: &mut Run<'_>,
        proposal: &Proposal,
        next: usize,
        out: &mut Vec<u8>,
    ) -> (usize, Option<CommandRef>) {
        if self.session.reply_mode != ReplyMode::On {
            return (next, None);
        }
        // Two loops, so that nodes that do not count pay nothing for it.
        let Some(mut meter) = self.meter.take() else {
            return self.read_counted(run, (proposal, next), out, |_, _, _, _| {});
        };
        let count = |routes: Option<&Routes>, command, args: Args<'_>, reply_bytes| {
            meter.count(routes, command, args, reply_bytes);
        };
        let reached = self.read_counted(run, (proposal, next), out, count);
        self.meter = Some(meter);
        reached
    }

    /// The loop of [`Connection::read_simple`]; `count` gets each request and its reply's size.
    #[inline(always)]
    fn read_counted(
        &self,
        run: &mut Run<'_>,
        (proposal, next): (&Proposal, usize),
        out: &mut Vec<u8>,
        mut count: impl FnMut(Option<&Routes>, CommandRef, Args<'_>, usize),
    ) -> (usize, Option<CommandRef>) {
        let routes = run.routes.as_ref();
        let batch = (&proposal.request.requests, &*proposal.request.buffer);
        let quota = proposal.outcome.room.patient_quota();
        let encoder = &mut Encoder::limited(out, self.session.protocol, &quota);
        run.reads.run_fast(
            (self.session.database, batch, next),
            encoder,
            |group, args| self.simple_command(routes, group.into(), args),
            |command, error, out| self.note_failure(command, error, out),
            |command, args, reply_bytes| count(routes, command, args, reply_bytes),
        )
    }

    /// Adds requests to the pending proposal. Also returns the last command.
    #[inline]
    fn gather_simple(
        &self,
        run: &mut Run<'_>,
        proposal: &mut Proposal,
        mut next: usize,
    ) -> (usize, Option<CommandRef>) {
        let (database, mut last) = (self.session.database, None);
        let room = (self.resumption.max_items).saturating_sub(proposal.request.items.len());
        let end = (proposal.request.requests.len()).min(next.saturating_add(room));
        while next < end {
            let args = proposal.request.args(next);
            let Some(command) =
                self.simple_command(run.routes.as_ref(), proposal.request.target, args)
            else {
                break;
            };
            if run.tied.as_mut().is_some_and(|it| !it.admit(command, args)) {
                break;
            }
            proposal.request.items.push(Item::Command {
                request: next,
                database,
                command,
            });
            (next, last) = (next + 1, Some(command));
        }
        (next, last)
    }

    /// Returns the command of a request if it is simple, allowed, and for this group.
    #[inline(always)]
    fn simple_command(
        &self,
        routes: Option<&Routes>,
        target: Target,
        args: Args<'_>,
    ) -> Option<CommandRef> {
        let command = commands::lookup_simple(args)?;
        // Other threads may change these two at any time.
        if self.guard.worker.node.attention.any() || !self.session.user.is_free() {
            return None;
        }
        let is_here = match routes {
            None => target == ROOT_GROUP.into(),
            Some(routes) => routes.of(&command, args) == Route::To(target),
        };
        is_here.then_some(command)
    }
}
