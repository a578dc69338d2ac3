//! Tells, without running them, whether blocking requests would wait and what writes may give them.
//! With that, a node keeps clients that wait for idle queues out of the log.

use bailiwick_frame::{Args, Encoder, Protocol};

use super::internal::block::is_too_long;
use super::redis::{block_list, sorted_set, stream};
use super::{Change, Command, CommandError, Group, Handler, ReadContext, SourceUse, Sources};
use crate::waiters::{AwaitedType, Awaits};

/// Returns what a request with a valid time-out would wait for; `None` if it would be answered or
/// change something. The context must allow waiting.
pub(crate) fn would_wait(
    context: &ReadContext<'_>,
    command: &Command,
    args: Args<'_>,
) -> Option<Awaits> {
    if is_too_long(args) {
        return None;
    }
    if let Handler::Read(handler) = command.handler {
        let (mut reply, room) = (Vec::new(), 0_usize);
        let out = &mut Encoder::limited(&mut reply, Protocol::Resp2, &room);
        return match handler(context, args, out) {
            Err(CommandError::Blocks(awaits)) => Some(*awaits),
            _ => None,
        };
    }
    if command.group == Group::Stream {
        return stream::would_wait_in_group(context, args);
    }
    let sources = Sources::of(command, args, context.now_ms)?;
    let keys = (0..=sources.last()).map(|it| sources.key(it));
    let awaits = match sources.usage {
        SourceUse::PopSortedSet => sorted_set::block::for_sets(keys),
        _ => block_list::for_lists(keys),
    };
    let mut keys = awaits.keys.iter();
    let are_absent = keys.all(|key| {
        context
            .keyspace
            .get(context.database, key, context.now_ms)
            .is_none()
    });
    are_absent.then_some(awaits)
}

/// What a write may give to the clients that wait for one of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supply {
    /// It cannot end a wait.
    Nothing,
    /// At most this many elements of this type.
    Elements(AwaitedType, usize),
    /// It may end any wait.
    Unknown,
}

impl Supply {
    /// The supply of a request.
    #[must_use]
    pub fn of(command: &Command, args: Args<'_>) -> Self {
        let behind_key = args.len().saturating_sub(2);
        match command.change {
            Change::None | Change::Shrinks | Change::Edits => Self::Nothing,
            Change::Pushes => Self::Elements(AwaitedType::List, behind_key),
            Change::Scores => Self::Elements(AwaitedType::SortedSet, behind_key / 2),
            Change::Removes | Change::Any => Self::Unknown,
        }
    }
}
