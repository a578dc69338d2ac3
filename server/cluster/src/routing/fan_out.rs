//! The replies of groups that were asked for parts of a request, or all for the same.

use bailiwick_frame::ReplyRef;
use bailiwick_state_machine::commands::CommandError;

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

/// The error in a reply, if it is one.
#[must_use]
pub fn error_of(reply: &[u8]) -> Option<CommandError> {
    let text = String::from_utf8_lossy(ReplyRef::error(reply)?);
    Some(CommandError::composed(text.into_owned()))
}
