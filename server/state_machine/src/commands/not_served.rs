//! Whether a group may run a command.

use bailiwick_authority::authority::{Authority, NotServed};
use bailiwick_frame::Args;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use super::internal::cross_group::handles_locks;
use super::{Command, FanOut, Flag, Keys};

/// Returns the reason why a group with this authority must not run a command: one of its keys is
/// not served by the group, or is locked.
#[inline]
pub(crate) fn not_served_of(
    authority: &Authority,
    command: &Command,
    args: Args<'_>,
) -> Option<NotServed> {
    let misplaced = misplaced_key(authority, command, args);
    match misplaced.is_none() && authority.transactions.has_locks() {
        true => locked_key(authority, command, args),
        false => misplaced,
    }
}

#[inline(never)]
fn locked_key(authority: &Authority, command: &Command, args: Args<'_>) -> Option<NotServed> {
    if handles_locks(command)
        || command.has(Flag::IgnoresLocks)
        || !command.is_write() && injected_bug::is_on(InjectedBug::LockedKeysRead)
    {
        return None;
    }
    if command.runs_script()
        && authority.transactions.are_functions_held()
        && command.calls_function(args)
    {
        return Some(NotServed::Locked { key: Vec::new() });
    }
    let mut keys = command.keys.indexes(args);
    keys.find_map(|index| authority.lock_on(args.arg(index)))
}

/// Like [`not_served_of`], whatever is locked.
pub(crate) fn misplaced_key(
    authority: &Authority,
    command: &Command,
    args: Args<'_>,
) -> Option<NotServed> {
    if command.keys == Keys::None {
        let concerns_keys = !command.has(Flag::Internal) && command.fan_out != FanOut::Everywhere;
        let prefix = authority.frozen().filter(|_| concerns_keys)?.to_vec();
        return Some(NotServed::Held { prefix });
    }
    let not_served_at = |index| {
        let key = args.arg(index);
        // WATCH announces a write, and its states mean nothing to the home that the write would get.
        let needs_home = || command.is_write() || command.has(Flag::NeedsHome);
        NotServed::of(authority.place(key))
            .or_else(|| authority.homeless(key).filter(|_| needs_home()))
    };
    if command.keys == Keys::FIRST {
        return not_served_at(1);
    }
    command
        .keys
        .indexes(args)
        .into_iter()
        .find_map(not_served_at)
}
