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
use bailiwick_group::proposal::{Proposal, ProposalRequest, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandRef, Flag, Keys, lookup, needs_whole_groups};

use crate::clients::ClientFlag;
use crate::connection::caller::Caller;
use crate::connection::keys_named;
use crate::connection::routing::target_of_key;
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

impl CacheChecks {
    /// Remembers the keys of a command that is about to be sent to a group, or else divided among groups.
    pub(crate) fn remember(
        &mut self,
        caller: &Caller,
        target: Option<Target>,
        command: CommandRef,
        args: Args<'_>,
    ) {
        let mode = caller.session.tracking.as_ref();
        let Some(mode) = mode.filter(|it| it.broadcast || it.remembers()) else {
            return;
        };
        for key in read_keys(command, args) {
            let is_reported = mode.broadcast
                || remember_key(
                    caller,
                    target.unwrap_or_else(|| target_of_key(&caller.node, key)),
                    key,
                );
            let check = match is_reported {
                true => KeyCheck::Reported,
                false => KeyCheck::Unreported,
            };
            self.check_later(key, check);
        }
    }

    fn check_later(&mut self, key: &[u8], check: KeyCheck) {
        self.keys.push((key.into(), check));
    }

    /// Notes the keys that the scripts of an answered proposal have read.
    pub(crate) fn note_script_reads(&mut self, caller: &Caller, proposal: &mut Proposal) {
        let Proposal {
            request, outcome, ..
        } = proposal;
        if request.reader == 0 {
            return;
        }
        let Some(keys) = outcome.script_reads.take() else {
            self.has_unknown_reads = true;
            return;
        };
        for key in keys {
            let check = match target_of_key(&caller.node, &key) {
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
    pub(crate) fn note_moved_keys(&mut self, caller: &Caller) {
        self.has_detour = caller.session.tracking.is_some();
    }

    /// Prepares the wait for the gathered items, or for the request at the index `separate`.
    pub(crate) fn begin(
        &mut self,
        caller: &Caller,
        request: &ProposalRequest,
        separate: Option<usize>,
        is_across: bool,
    ) {
        let Some(mode) = &caller.session.tracking else {
            return;
        };

        let notifications = &caller.node.notifications;
        // A local replica divides the push queue where the request begins.
        let is_local = separate.is_none()
            && !is_across
            && request
                .target
                .group()
                .is_none_or(|it| notifications.is_member(it));
        let mut own_writes = OwnWrites::default();
        let separate = separate.map(|at| request.args(at));
        let separate = separate.and_then(|args| Some((lookup(args).ok()?, args)));
        for (command, args) in request.commands().chain(separate) {
            let keys = || keys_named(&command, args);
            if mode.broadcast && command.runs_script() {
                keys().for_each(|key| self.check_later(key, KeyCheck::Reported));
            }
            if !command.is_write() {
                continue;
            }
            if !is_local {
                if needs_whole_groups(&command) {
                    own_writes.add_all_keys();
                }
                keys().for_each(|key| own_writes.add_key(key));
            }
            // Also for a local request, since its replica may pass it on to another member.
            self.check_writes_later(caller, command, args);
        }
        self.since = notifications
            .tracking
            .begin_request(caller.client.id, own_writes);
    }

    /// Notes what a write names, so that the client hears of it with the reply.
    pub(crate) fn check_writes_later(
        &mut self,
        caller: &Caller,
        command: CommandRef,
        args: Args<'_>,
    ) {
        if caller.session.tracking.as_ref().is_none_or(|it| it.no_loop) {
            return;
        }
        let notifications = &caller.node.notifications;
        let is_script = command.runs_script() && command.keys != Keys::None;
        if is_script || needs_whole_groups(&command) {
            let writes = self.unnamed_writes.get_or_insert_with(|| UnnamedWrites {
                reported: notifications.reported_groups(),
                used: Some(BTreeSet::new()),
            });
            writes.used.take_if(|_| !is_script);
        }
        for key in keys_named(&command, args) {
            let group = target_of_key(&caller.node, key).group();
            let path = group.and_then(|it| notifications.write_path(it));
            self.check_later(key, KeyCheck::Written(path));
        }
    }

    /// Notes groups in which the running requests may have written.
    pub(crate) fn note_written_groups(&mut self, groups: impl IntoIterator<Item = GroupId>) {
        if let Some(used) = self.unnamed_writes.as_mut().and_then(|it| it.used.as_mut()) {
            used.extend(groups);
        }
    }

    /// Queues the invalidations that have to follow the replies. `was_overtaken` is true if any push
    /// has gone before them.
    pub(crate) fn finish(&mut self, caller: &Caller, was_overtaken: bool) {
        let (checks, client) = (std::mem::take(self), caller.client.id);
        let Some(mode) = &caller.session.tracking else {
            return;
        };
        let notifications = &caller.node.notifications;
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
                        || !remember_key(caller, target, key)
                        || has_changed()
                }
                KeyCheck::Written(began) => {
                    is_tracked()
                        && target_of_key(&caller.node, key)
                            .group()
                            .is_some_and(|it| !notifications.has_reported_write(it, began))
                }
            };
            if is_invalid {
                tracking.invalidate(client, key);
                // The reply may already show the write that caused this.
                if !matches!(check, KeyCheck::Written(_)) && !mode.broadcast {
                    tracking.add_former(client, target_of_key(&caller.node, key), key);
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
}

/// The keys that a client may cache after a command that is no script.
fn read_keys(command: CommandRef, args: Args<'_>) -> impl Iterator<Item = &[u8]> {
    let reads = command.has(Flag::Readonly) && !command.runs_script();
    keys_named(&command, args).take_while(move |_| reads)
}

/// Remembers the keys of a command that runs here and now, so that no push overtakes its reply.
pub(crate) fn remember_here(caller: &Caller, target: Target, command: CommandRef, args: Args<'_>) {
    for key in read_keys(command, args).take_while(|_| caller.session.caching_client() > 0) {
        if !remember_key(caller, target, key) {
            let tracking = &caller.node.notifications.tracking;
            tracking.invalidate(caller.client.id, key);
        }
    }
}

fn remember_key(caller: &Caller, target: Target, key: &[u8]) -> bool {
    let (notifications, client) = (&caller.node.notifications, &caller.client);
    notifications.remember(client.id, target, client.has(ClientFlag::Readonly), key)
}
