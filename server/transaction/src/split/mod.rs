//! Divides a command among the places of its keys, and merges the replies.
//!
//! Only commands whose pieces make sense by themselves are split ([`FanOut`] in the command table lists
//! them). Within a transaction the pieces commit together. Outside of one they run independently, so a
//! command that fails in one group may have been executed in others.
//!
//! Not here: the calls into which a decider divides a central step (`cross_group::pieces`). They are
//! part of the execution of a log entry, and each depends on the replies to those before it.

#[cfg(test)]
mod tests;

use std::iter::once;

use bailiwick_cluster::routing::fan_out::{UNEXPECTED_REPLY, error_of};
use bailiwick_frame::{Args, Encoder, ReplyRef};
use bailiwick_group::proposal::Target;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{
    Command, CommandError, FanOut, Flag, SourceUse, Sources, Split, needs_whole_groups,
};

use crate::request::RequestStep;

/// Where a step of a transaction runs.
pub(crate) enum StepSplit<'a> {
    /// In the group that has all its keys.
    Whole(GroupId),
    /// Each group runs it for its own keys.
    ByKeys,
    /// It has a piece for each list or stream. These can be long, and so are better not lent.
    BySources(Sources<'a>),
    /// It is about all keys, and runs in every group.
    Everywhere,
    /// It needs keys of several groups in one place, or may use keys that it does not name.
    Central,
}

/// The part of a request that one group executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub target: Target,
    /// Indexes of the arguments that are its keys.
    pub keys: Vec<usize>,
}

/// A part's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartReply<B = Vec<u8>> {
    /// Indexes of the request's arguments that it is about, in the order of the part.
    pub keys: Vec<usize>,
    /// The reply, as the group gave it.
    pub reply: B,
}

impl<'a> StepSplit<'a> {
    /// `groups` are those of the step's keys. `is_command` if it is all of its transaction, so that the
    /// error of one piece may abort the others.
    pub(crate) fn of(
        step: RequestStep<'a>,
        mut groups: impl Iterator<Item = GroupId>,
        is_command: bool,
    ) -> Self {
        let command = step.command;
        let Some(home) = groups.next() else {
            return match needs_whole_groups(&command) {
                true => Self::Everywhere,
                false => Self::Central,
            };
        };
        if command.runs_script() || step.finds_keys() {
            return Self::Central;
        } else if groups.all(|it| it == home) {
            return Self::Whole(home);
        } else if is_divisible(&command, step.args) {
            return Self::ByKeys;
        }
        let sources = step.sources().filter(|sources| match sources.usage {
            SourceUse::Read => sources.is_divisible(),
            SourceUse::ReadGroup { .. } => is_command && sources.is_divisible(),
            // The pieces would not check a time-out.
            SourceUse::Move { .. } => is_command && !command.has(Flag::Blocking),
            SourceUse::PopList | SourceUse::PopSortedSet => false,
        });
        sources.map_or(Self::Central, Self::BySources)
    }
}

/// Whether each group can run a command for its own keys.
pub(crate) fn is_divisible(command: &Command, args: Args<'_>) -> bool {
    matches!(command.fan_out, FanOut::Sum | FanOut::Each)
        || command.split == Split::Pairs && args.len() % 2 == 1
}

/// Sorts the keys of a command by their places, and returns those of each place, in their earlier order.
pub(crate) fn by_place<K, P: Ord>(
    keys: &mut [K],
    place_of: impl Fn(&K) -> P,
) -> impl Iterator<Item = &[K]> {
    keys.sort_by_key(&place_of);
    keys.chunk_by(move |one, next| place_of(one) == place_of(next))
}

/// Divides the arguments with these indexes, which are keys, among their groups and open prefixes.
pub fn divide(
    keys: impl Iterator<Item = usize>,
    mut target_of: impl FnMut(usize) -> Target,
) -> Vec<Part> {
    let mut keys = Vec::from_iter(keys.map(|at| (at, target_of(at))));
    let parts = by_place(&mut keys, |it| it.1).map(|own| Part {
        target: own[0].1,
        keys: own.iter().map(|it| it.0).collect(),
    });
    parts.collect()
}

/// The words of a command for only those keys that are its arguments with these indexes.
pub fn words_for<'a>(
    command: &Command,
    args: Args<'a>,
    keys: impl Iterator<Item = usize>,
) -> impl Iterator<Item = &'a [u8]> {
    let width = 1 + usize::from(command.split == Split::Pairs);
    let behind_keys = args.len() - command.keys.trailing(args).len();
    let operands = keys.flat_map(move |at| at..at + width);
    let words = once(0).chain(operands).chain(behind_keys..args.len());
    words.map(move |at| args.arg(at))
}

/// Writes the reply to the whole request. `keys` is the number of its keys, which begin at argument
/// 1.
///
/// # Errors
/// The first error that a part returned, or a reply that the command cannot give.
pub fn merge(
    how: FanOut,
    keys: usize,
    pieces: &[PartReply<impl AsRef<[u8]>>],
    out: &mut Encoder<'_>,
) -> Result<(), CommandError> {
    let failed = pieces
        .iter()
        .filter_map(|piece| Some((piece.keys.first()?, error_of(piece.reply.as_ref())?)))
        .min_by_key(|(first, _)| **first);
    if let Some((_, error)) = failed {
        return Err(error);
    }
    match how {
        FanOut::Each => merge_each(keys, pieces, out),
        _ => {
            let sums = pieces
                .iter()
                .map(|piece| ReplyRef::integer(piece.reply.as_ref()));
            let sum = sums.sum::<Option<i64>>().ok_or(UNEXPECTED_REPLY)?;
            out.integer(sum);
            Ok(())
        }
    }
}

fn merge_each(
    keys: usize,
    pieces: &[PartReply<impl AsRef<[u8]>>],
    out: &mut Encoder<'_>,
) -> Result<(), CommandError> {
    let mut by_key: Vec<Option<&[u8]>> = vec![None; keys];
    for piece in pieces {
        let elements = ReplyRef::elements(piece.reply.as_ref()).ok_or(UNEXPECTED_REPLY)?;
        if elements.len() != piece.keys.len() {
            return Err(UNEXPECTED_REPLY);
        }
        for (key, element) in piece.keys.iter().zip(elements) {
            *by_key.get_mut(*key - 1).ok_or(UNEXPECTED_REPLY)? = Some(element);
        }
    }
    let whole: Option<Vec<&[u8]>> = by_key.into_iter().collect();
    let whole = whole.ok_or(UNEXPECTED_REPLY)?;
    out.array(whole.len());
    whole.iter().for_each(|element| out.raw(element));
    Ok(())
}
