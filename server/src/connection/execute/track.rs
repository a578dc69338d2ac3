//! Tracking the keys that a client with client-side caching reads. They are remembered before they
//! are read, so that no change is missed (`notifications::Tracking` explains why that is enough).
//!
//! The keys that a script reads are not known before it runs. Where this node runs scripts, which
//! it does for all groups of which it is a member, it notes the keys and remembers them before a
//! later write can be announced: under the lock under which the script has read, or in the thread
//! that applies the group's log, before it announces the changes of that entry and later ones. If a
//! script ran elsewhere, the client has to drop its whole cache, behind the reply.

use bailiwick_frame::{Args, RequestBuf};
use bailiwick_group::proposal::{Item, Proposal, Target};
use bailiwick_state_machine::commands::{CommandRef, Flag};

use crate::clients::ClientFlag;
use crate::connection::Connection;
use crate::session::QueuedStep;

impl Connection {
    /// Remembers the keys of a command that is about to run in a group.
    #[inline]
    pub(super) fn remember(&self, target: Target, command: CommandRef, args: Args<'_>) {
        // The keys that a script reads are known after it has run (`Connection::reader`).
        let reads = command.has(Flag::Readonly) && !command.runs_script();
        if self.session.tracking.is_some() && reads {
            self.remember_keys(target, command, args);
        }
    }

    /// Returns the client for which the keys that scripts read are noted: this one if it uses
    /// client-side caching, or 0 for none.
    pub(crate) fn reader(&self) -> u64 {
        let mode = self.session.tracking.as_ref();
        let remembers = mode.is_some_and(|mode| mode.remembers());
        if remembers { self.guard.client.id } else { 0 }
    }

    /// Checks where scripts ran for a client that uses client-side caching. If they ran elsewhere,
    /// this node does not know which keys they read, and invalidates the client's whole cache.
    pub(crate) fn note_reader(&self, proposal: &mut Proposal) {
        let (reader, ran_here) = (
            std::mem::take(&mut proposal.request.reader),
            std::mem::take(&mut proposal.outcome.ran_here),
        );
        if reader > 0 && !ran_here {
            self.invalidate_all();
        }
    }

    fn remember_keys(&self, target: Target, command: CommandRef, args: Args<'_>) {
        let mode = self.session.tracking.as_ref();
        if !mode.is_some_and(|mode| mode.remembers()) {
            return;
        }
        let keys = command.keys.indexes(args);
        let keys: Vec<&[u8]> = keys.map(|index| args.arg(index)).collect();
        if keys.is_empty() {
            return;
        }
        let (worker, client) = (&self.guard.worker, &self.guard.client);
        let may_be_stale = client.has(ClientFlag::Readonly);
        let notifications = &worker.node.notifications;
        notifications.remember(client.id, target, may_be_stale, &keys);
    }

    /// Invalidates again those keys of a proposal's reads whose invalidations have been put before
    /// its replies. They are no longer remembered, so the client must not keep their values.
    pub(crate) fn repeat_invalidations(&self, proposal: &Proposal) {
        if self.session.tracking.as_ref().is_none_or(|it| it.broadcast) {
            return;
        }
        let tracking = &self.guard.worker.node.notifications.tracking;
        let repeat = |command: CommandRef, args: Args<'_>| {
            if command.has(Flag::Readonly) {
                let keys = command.keys.indexes(args).map(|index| args.arg(index));
                tracking.invalidate_forgotten(self.guard.client.id, keys);
            }
        };
        for item in &proposal.request.items {
            match item {
                Item::Command {
                    request, command, ..
                } => {
                    repeat(*command, proposal.request.args(*request));
                }
                Item::Transaction(transaction) => {
                    transaction
                        .commands()
                        .for_each(|(command, _, args)| repeat(command, args));
                }
                Item::Expire(_) => {}
            }
        }
    }

    /// Remembers the keys of a transaction that is about to run in a group, or across groups.
    pub(super) fn remember_steps(
        &self,
        target: Option<Target>,
        steps: &[QueuedStep],
        arguments: &RequestBuf,
    ) {
        if self.session.tracking.is_some() {
            for step in steps {
                let args = arguments.get(step.request);
                match target {
                    Some(target) => self.remember(target, step.command, args),
                    None => self.remember_fan_out(step.command, args),
                }
            }
        }
    }

    /// Remembers the keys of a command that is about to be divided among groups.
    pub(crate) fn remember_fan_out(&self, command: CommandRef, args: Args<'_>) {
        if self.session.tracking.is_none() || !command.has(Flag::Readonly) {
            return;
        }
        let Some(routes) = self.guard.worker.node.core.routes() else {
            return;
        };
        let mode = self.session.tracking.as_ref();
        if !mode.is_some_and(|mode| mode.remembers()) {
            return;
        }
        let client = &self.guard.client;
        let may_be_stale = client.has(ClientFlag::Readonly);
        for index in command.keys.indexes(args) {
            let key = args.arg(index);
            let target = routes.target_of(key);
            let notifications = &self.guard.worker.node.notifications;
            notifications.remember(client.id, target, may_be_stale, &[key]);
        }
    }

    /// Invalidates the client's whole cache. Keys were not where they were looked for, so it is
    /// unknown which group announces their changes.
    pub(crate) fn invalidate_all(&self) {
        if self.session.tracking.is_some() {
            let tracking = &self.guard.worker.node.notifications.tracking;
            tracking.invalidate_all_of(self.guard.client.id);
        }
    }

    /// Ends the effect of CLIENT CACHING after a command has run, unless it was that command.
    #[inline]
    pub(crate) fn end_caching(&mut self, command: CommandRef) {
        if let Some(mode) = &mut self.session.tracking
            && self.session.queued.is_none()
            && command.parent != "client"
        {
            mode.caching = false;
        }
    }
}
