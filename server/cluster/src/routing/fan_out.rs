//! Commands that are split because their keys belong to several groups: the part for each group,
//! and the merged reply. Pure; the connection does the asking.
//!
//! Only commands whose parts make sense by themselves are split ([`FanOut`] in the command table
//! lists them). Outside a transaction, the parts run independently, so a command that fails in one
//! group may have been executed in others.

use std::collections::BTreeMap;

use bailiwick_frame::{Encoder, ReplyRef};
use bailiwick_group::proposal::Target;
use bailiwick_state_machine::commands::{CommandError, FanOut};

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

/// Divides the keys among their groups. Parts and their keys are in the order of the request.
pub fn divide(
    keys: impl Iterator<Item = usize>,
    mut target_of: impl FnMut(usize) -> Target,
) -> Vec<Part> {
    let mut parts: Vec<Part> = Vec::new();
    let mut places: BTreeMap<Target, usize> = BTreeMap::new();
    for key in keys {
        let target = target_of(key);
        let place = *places.entry(target).or_insert_with(|| {
            let keys = Vec::new();
            parts.push(Part { target, keys });
            parts.len() - 1
        });
        parts[place].keys.push(key);
    }
    parts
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

/// The error for a reply that no command gives.
pub const UNEXPECTED_REPLY: CommandError = CommandError::text("ERR unexpected reply from a group");

/// Merges the replies of groups that each ran the same command: the common reply, and for numbers
/// in a list the minimum, since something that one group does not know is not known everywhere.
/// `None` without a group.
#[must_use]
pub fn common(replies: &[Vec<u8>]) -> Option<Vec<u8>> {
    let (first, others) = replies.split_first()?;
    if others.iter().all(|other| other == first) {
        return Some(first.clone());
    }
    let lists = replies.iter().map(|reply| ReplyRef::elements(reply));
    let lists = lists.collect::<Option<Vec<_>>>()?;
    let len = lists[0].len();
    let mut out = format!("*{len}\r\n").into_bytes();
    for at in 0..len {
        let numbers = lists.iter().map(|list| ReplyRef::integer(list.get(at)?));
        let numbers = numbers.collect::<Option<Vec<_>>>()?;
        let least = numbers.into_iter().min()?;
        out.extend_from_slice(format!(":{least}\r\n").as_bytes());
    }
    Some(out)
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

/// The error in a reply, if it is one.
#[must_use]
pub fn error_of(reply: &[u8]) -> Option<CommandError> {
    let text = String::from_utf8_lossy(ReplyRef::error(reply)?);
    Some(CommandError::composed(text.into_owned()))
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::Protocol;
    use bailiwick_replication::GroupId;
    use proptest::prelude::*;

    use super::*;

    fn piece(keys: &[usize], reply: &[u8]) -> PartReply {
        PartReply {
            keys: keys.to_vec(),
            reply: reply.to_vec(),
        }
    }

    fn merged(how: FanOut, keys: usize, pieces: &[PartReply]) -> Result<String, String> {
        let mut out = Vec::new();
        let done = merge(
            how,
            keys,
            pieces,
            &mut Encoder::new(&mut out, Protocol::Resp2),
        );
        done.map_err(|error| error.to_string())?;
        Ok(out.escape_ascii().to_string())
    }

    #[test]
    fn keys_go_to_their_groups_in_the_order_of_the_request() {
        let groups = [7, 2, 7, 2, 9].map(GroupId);
        let parts = divide(1..6, |key| groups[key - 1].into());
        let shown: Vec<_> = parts
            .iter()
            .map(|part| (part.target.group().unwrap().0, &part.keys[..]))
            .collect();
        assert_eq!(shown, [(7, &[1, 3][..]), (2, &[2, 4]), (9, &[5])]);
    }

    #[test]
    fn sums_are_added_up_and_lists_take_their_places() {
        let sums = [piece(&[1, 3], b":2\r\n"), piece(&[2], b":-1\r\n")];
        assert_eq!(merged(FanOut::Sum, 3, &sums), Ok(":1\\r\\n".to_owned()));
        let lists = [
            piece(&[1, 4], b"*2\r\n$1\r\na\r\n$-1\r\n"),
            piece(&[3, 2], b"*2\r\n$2\r\n\r\n\r\n_\r\n"),
        ];
        let expected = "*4\\r\\n$1\\r\\na\\r\\n_\\r\\n$2\\r\\n\\r\\n\\r\\n$-1\\r\\n";
        assert_eq!(merged(FanOut::Each, 4, &lists), Ok(expected.to_owned()));
    }

    #[test]
    fn the_error_of_the_first_key_is_the_reply() {
        let pieces = [
            piece(&[2], b"-CLUSTERDOWN us\r\n"),
            piece(&[3], b":1\r\n"),
            piece(&[1], b"-OOM eu\r\n"),
        ];
        assert_eq!(merged(FanOut::Sum, 3, &pieces), Err("OOM eu".to_owned()));
    }

    #[test]
    fn a_list_that_lacks_something_is_no_reply() {
        let unexpected = Err(UNEXPECTED_REPLY.to_string());
        for reply in [
            &b"*1\r\n$1\r\na\r\n"[..],
            b"*3\r\n$1\r\na\r\n_\r\n_\r\n",
            b"*2\r\n$1\r\na\r\n",
            b"*2\r\n$9\r\na\r\n_\r\n",
            b"*2\r\n_\r\n_\r\nx",
            b":2\r\n",
            b"",
        ] {
            assert_eq!(
                merged(FanOut::Each, 2, &[piece(&[1, 2], reply)]),
                unexpected
            );
        }
        let twice = [piece(&[1], b"*1\r\n_\r\n"), piece(&[1], b"*1\r\n_\r\n")];
        assert_eq!(merged(FanOut::Each, 2, &twice), unexpected);
        assert_eq!(
            merged(FanOut::Sum, 1, &[piece(&[1], b"+OK\r\n")]),
            unexpected
        );
    }

    proptest! {
        #[test]
        fn what_was_divided_is_whole_again(
            groups in prop::collection::vec(0_u32..4, 1..20),
            values in prop::collection::vec(prop::option::of(prop::collection::vec(any::<u8>(), 0..6)), 20),
        ) {
            let write = |out: &mut Vec<u8>, keys: &[usize]| {
                let mut out = Encoder::new(out, Protocol::Resp3);
                out.array(keys.len());
                for key in keys {
                    match &values[key - 1] {
                        Some(value) => out.bulk(value),
                        None => out.null(),
                    }
                }
            };
            let parts = divide(1..=groups.len(), |key| GroupId(groups[key - 1]).into());
            let pieces: Vec<PartReply> = parts.iter().map(|part| {
                let mut reply = Vec::new();
                write(&mut reply, &part.keys);
                piece(&part.keys, &reply)
            }).collect();
            let (mut whole, mut expected) = (Vec::new(), Vec::new());
            let mut out = Encoder::new(&mut whole, Protocol::Resp3);
            prop_assert!(merge(FanOut::Each, groups.len(), &pieces, &mut out).is_ok());
            write(&mut expected, &(1..=groups.len()).collect::<Vec<_>>());
            prop_assert_eq!(whole, expected);
        }
    }
}
