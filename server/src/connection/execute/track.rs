//! Tracking the keys that a client with client-side caching reads. They are remembered before they
//! are read, so that no change is missed (`notifications::Tracking` explains why that is enough).
//!
//! *Invariant: after a reply, each key that it has read is remembered, or is invalidated behind it.*
//! The latter is needed if an invalidation has overtaken the reply, or nobody reports the key.
//!
//! The keys that a script reads are known only after it has run. A local replica remembers them
//! before it announces a later write. If the script ran elsewhere, they are remembered with its
//! reply, and invalidated if they may have changed since it was sent.

use std::collections::BTreeSet;

use bailiwick_frame::Args;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandRef, Flag, Keys, lookup, needs_whole_groups};

use crate::clients::ClientFlag;
use crate::connection::Connection;
use crate::notifications::{ChangeNumber, OwnWrites, WritePath};

/// What has to be checked when the running requests of a tracking client have their replies.
#[derive(Default)]
pub(crate) struct CacheChecks {
    keys: Vec<(Box<[u8]>, KeyCheck)>,
    /// `None` unless the requests may write keys that they do not name.
    unnamed_writes: Option<UnnamedWrites>,
    /// The last change before the requests were sent.
    since: ChangeNumber,
    /// True if a script has read unknown keys.
    has_unknown_reads: bool,
    /// True if another group than the expected one may have answered.
    has_detour: bool,
}

/// The groups in which scripts or flushes may write any key.
struct UnnamedWrites {
    /// The groups of which the client can have copies, with their paths at the beginning.
    reported: Vec<(GroupId, Option<WritePath>)>,
    /// The groups that the requests have used; `None` stands for all.
    used: Option<BTreeSet<GroupId>>,
}

#[derive(Clone, Copy)]
enum KeyCheck {
    /// The key was read, and its changes are reported.
    Reported,
    /// The key was read, and its changes are not reported.
    Unreported,
    /// A script has read the key on another node.
    ReadElsewhere(Target),
    /// The key may have been written, by a request that began on this path.
    Written(Option<WritePath>),
}

impl Connection {
    /// Remembers the keys of a command that is about to be sent to a group.
    #[inline]
    pub(super) fn remember(&self, target: Target, command: CommandRef, args: Args<'_>) {
        if self.session.tracking.is_some() {
            self.remember_keys(Some(target), command, args);
        }
    }

    /// Remembers the keys of a command that is about to be divided among groups.
    pub(crate) fn remember_fan_out(&self, command: CommandRef, args: Args<'_>) {
        self.remember_keys(None, command, args);
    }

    /// Remembers the keys of a command that runs here and now, so that no push overtakes its reply.
    pub(super) fn remember_here(&self, target: Target, command: CommandRef, args: Args<'_>) {
        for key in read_keys(command, args).take_while(|_| self.reader() > 0) {
            if !self.remember_key(target, key) {
                let tracking = &self.guard.worker.node.notifications.tracking;
                tracking.invalidate(self.guard.client.id, key);
            }
        }
    }

    fn remember_keys(&self, target: Option<Target>, command: CommandRef, args: Args<'_>) {
        let Some(mode) = self
            .session
            .tracking
            .as_ref()
            .filter(|it| it.broadcast || it.remembers())
        else {
            return;
        };
        for key in read_keys(command, args) {
            let is_reported = mode.broadcast
                || self.remember_key(target.unwrap_or_else(|| self.target_of_key(key)), key);
            self.check_later(
                key,
                if is_reported {
                    KeyCheck::Reported
                } else {
                    KeyCheck::Unreported
                },
            );
        }
    }

    fn remember_key(&self, target: Target, key: &[u8]) -> bool {
        let (notifications, client) = (&self.guard.worker.node.notifications, &self.guard.client);
        notifications.remember(client.id, target, client.has(ClientFlag::Readonly), key)
    }

    fn check_later(&self, key: &[u8], check: KeyCheck) {
        self.cache_checks
            .borrow_mut()
            .keys
            .push((key.into(), check));
    }

    fn target_of_key(&self, key: &[u8]) -> Target {
        let routes = self.guard.worker.node.core.routes();
        routes.map_or(ROOT_GROUP.into(), |it| it.target_of(key))
    }

    /// Returns the client for which the keys that scripts read are noted: this one if it uses
    /// client-side caching, or 0 for none.
    pub(crate) fn reader(&self) -> u64 {
        let mode = self.session.tracking.as_ref();
        let remembers = mode.is_some_and(|mode| mode.remembers());
        if remembers { self.guard.client.id } else { 0 }
    }

    /// Notes the keys that the scripts of an answered proposal have read.
    pub(crate) fn note_script_reads(&self, proposal: &mut Proposal) {
        let Proposal {
            request, outcome, ..
        } = proposal;
        if request.reader == 0 {
            return;
        }
        let Some(keys) = outcome.script_reads.take() else {
            self.cache_checks.borrow_mut().has_unknown_reads = true;
            return;
        };
        for key in keys {
            let check = match self.target_of_key(&key) {
                _ if outcome.involved.is_empty() && outcome.ran_here => KeyCheck::Reported,
                _ if outcome.involved.is_empty() => KeyCheck::ReadElsewhere(request.target),
                target @ Target::Group(group) if outcome.involved.contains(&group) => {
                    KeyCheck::ReadElsewhere(target)
                }
                _ => KeyCheck::Unreported,
            };
            self.check_later(&key, check);
        }
    }

    /// Notes that keys were not where they were looked for, so that it is unknown which group
    /// announces their changes.
    pub(crate) fn note_moved_keys(&self) {
        self.cache_checks.borrow_mut().has_detour = self.session.tracking.is_some();
    }

    /// Prepares the wait for the gathered items, or for the request at the index `separate`.
    pub(crate) fn begin_cache_checks(&self, separate: Option<usize>) {
        let Some(mode) = &self.session.tracking else {
            return;
        };
        let request = &self
            .proposal
            .as_ref()
            .expect("nothing is under way")
            .request;
        let notifications = &self.guard.worker.node.notifications;
        // A local replica divides the push queue where the request begins.
        let is_local = separate.is_none()
            && !self.is_across(request)
            && request
                .target
                .group()
                .is_none_or(|it| notifications.is_member(it));
        let mut own_writes = OwnWrites::default();
        each_command(request, separate, |command, args| {
            let keys = || command.keys.indexes(args).map(|at| args.arg(at));
            if mode.broadcast && command.runs_script() {
                keys().for_each(|key| self.check_later(key, KeyCheck::Reported));
            }
            if !command.is_write() {
                return;
            }
            if !is_local {
                if needs_whole_groups(&command) {
                    own_writes.add_all_keys();
                }
                keys().for_each(|key| own_writes.add_key(key));
            }
            // Also for a local request, since its replica may pass it on to another member.
            self.check_writes_later(command, args);
        });
        self.cache_checks.borrow_mut().since = notifications
            .tracking
            .begin_request(self.guard.client.id, own_writes);
    }

    /// Prepares the checks for a blocking request, which waits apart from all others.
    pub(crate) fn begin_blocking_cache_checks(&self, request: usize) {
        let proposal = self.proposal.as_ref().expect("nothing is under way");
        let args = proposal.request.args(request);
        if self.session.tracking.is_some()
            && let Some(command) = lookup(args).ok().filter(|it| it.is_write())
        {
            self.check_writes_later(command, args);
        }
    }

    /// Notes what a write names, so that the client hears of it with the reply.
    fn check_writes_later(&self, command: CommandRef, args: Args<'_>) {
        if self.session.tracking.as_ref().is_none_or(|it| it.no_loop) {
            return;
        }
        let notifications = &self.guard.worker.node.notifications;
        let is_script = command.runs_script() && command.keys != Keys::None;
        if is_script || needs_whole_groups(&command) {
            let mut checks = self.cache_checks.borrow_mut();
            let writes = checks.unnamed_writes.get_or_insert_with(|| UnnamedWrites {
                reported: notifications.reported_groups(),
                used: Some(BTreeSet::new()),
            });
            writes.used.take_if(|_| !is_script);
        }
        for key in command.keys.indexes(args).map(|at| args.arg(at)) {
            let group = self.target_of_key(key).group();
            let path = group.and_then(|it| notifications.write_path(it));
            self.check_later(key, KeyCheck::Written(path));
        }
    }

    /// Notes groups in which the running requests may have written.
    pub(crate) fn note_written_groups(&self, groups: impl IntoIterator<Item = GroupId>) {
        let mut checks = self.cache_checks.borrow_mut();
        if let Some(used) = checks
            .unnamed_writes
            .as_mut()
            .and_then(|it| it.used.as_mut())
        {
            used.extend(groups);
        }
    }

    /// Queues the invalidations that have to follow the replies. `was_overtaken` is true if any push
    /// has gone before them.
    pub(crate) fn finish_cache_checks(&self, was_overtaken: bool) {
        let (checks, client) = (self.cache_checks.take(), self.guard.client.id);
        let Some(mode) = &self.session.tracking else {
            return;
        };
        let notifications = &self.guard.worker.node.notifications;
        let tracking = &notifications.tracking;
        for (key, check) in &checks.keys {
            let is_tracked = || tracking.would_invalidate(client, key);
            let has_changed = || tracking.may_have_changed(key, checks.since);
            let is_invalid = match *check {
                KeyCheck::Reported if mode.broadcast => {
                    was_overtaken && has_changed() && is_tracked()
                }
                KeyCheck::Reported => {
                    checks.has_detour
                        || was_overtaken && !is_tracked() && !tracking.renew(client, key)
                }
                KeyCheck::Unreported => true,
                // Checked again, since a change can arrive before the key is remembered.
                KeyCheck::ReadElsewhere(target) => {
                    checks.has_detour
                        || has_changed()
                        || !self.remember_key(target, key)
                        || has_changed()
                }
                KeyCheck::Written(began) => {
                    is_tracked()
                        && self
                            .target_of_key(key)
                            .group()
                            .is_some_and(|it| !notifications.has_reported_write(it, began))
                }
            };
            if is_invalid {
                tracking.invalidate(client, key);
                // The reply may already show the write that caused this.
                if !matches!(check, KeyCheck::Written(_)) && !mode.broadcast {
                    tracking.add_former(client, self.target_of_key(key), key);
                }
            }
        }
        let has_late_report = checks.unnamed_writes.is_some_and(|writes| {
            let is_used = |group| writes.used.as_ref().is_none_or(|it| it.contains(&group));
            (writes.reported.iter()).any(|&(group, began)| {
                is_used(group) && !notifications.has_reported_write(group, began)
            })
        });
        if checks.has_unknown_reads || has_late_report {
            tracking.invalidate_all_of(client);
        }
        tracking.release_own_writes(client);
    }

    /// Ends the effect of CLIENT CACHING after a command has run, unless it was that command.
    #[inline]
    pub(crate) fn end_caching(&mut self, command: CommandRef) {
        if self.session.tracking.is_some() && command.parent != "client" {
            self.clear_caching();
        }
    }

    /// Ends the effect of CLIENT CACHING, except in a transaction.
    pub(super) fn clear_caching(&mut self) {
        if let Some(mode) = &mut self.session.tracking
            && self.session.queued.is_none()
        {
            mode.caching = false;
        }
    }
}

/// The keys that a client may cache after a command that is no script.
fn read_keys(command: CommandRef, args: Args<'_>) -> impl Iterator<Item = &[u8]> {
    let reads = command.has(Flag::Readonly) && !command.runs_script();
    command
        .keys
        .indexes(args)
        .take_while(move |_| reads)
        .map(move |at| args.arg(at))
}

/// Visits the commands of the gathered items, and that of the request at the index `separate`.
fn each_command(
    request: &ProposalRequest,
    separate: Option<usize>,
    mut visit: impl FnMut(CommandRef, Args<'_>),
) {
    for item in &request.items {
        match item {
            Item::Command {
                request: at,
                command,
                ..
            } => visit(*command, request.args(*at)),
            Item::Transaction(it) => it
                .commands()
                .for_each(|(command, _, args)| visit(command, args)),
            Item::Expire(_) => {}
        }
    }
    if let Some(args) = separate.map(|at| request.args(at))
        && let Ok(command) = lookup(args)
    {
        visit(command, args);
    }
}
