//! Tells, without running them, whether blocking requests would wait and what writes may give them.
//! With that, a node keeps clients that wait for idle queues out of the log.

use bailiwick_frame::{Args, Encoder, Protocol};

use super::block::is_too_long;
use super::{Command, CommandError, Group, Handler, ReadContext, block_list, sorted_set, stream};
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
    let awaits = match (command.handler, command.group) {
        (Handler::Read(handler), _) => {
            let (mut reply, room) = (Vec::new(), 0_usize);
            let out = &mut Encoder::limited(&mut reply, Protocol::Resp2, &room);
            return match handler(context, args, out) {
                Err(CommandError::Blocks(awaits)) => Some(*awaits),
                _ => None,
            };
        }
        (_, Group::Stream) => return stream::would_wait_in_group(context, args),
        (_, Group::List) => block_list::awaits_of(command, args)?,
        (_, Group::SortedSet) => sorted_set::block::awaits_of(command, args)?,
        _ => return None,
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
        match command.name {
            _ if !matches!(command.handler, Handler::Write(_)) => Self::Nothing,
            "lpush" | "rpush" => Self::Elements(AwaitedType::List, behind_key),
            "zadd" | "zincrby" => Self::Elements(AwaitedType::SortedSet, behind_key / 2),
            "lpop" | "rpop" | "lrem" | "ltrim" | "zpopmin" | "zpopmax" | "zrem" | "xack"
            | "xclaim" | "xautoclaim" | "xreadgroup" | "xdel" | "xtrim" => Self::Nothing,
            _ => Self::Unknown,
        }
    }
}
