//! Keeps requests for keys that a group does not serve out of its log.
//!
//! Such a request has no effect, but its bytes would stay on the disks of the group's members,
//! which may be in a region where that data must not be. So the leader logs `_UNSERVED reason` in
//! place of such an item of a node outside the group. Every replica answers that in the same way,
//! however often the proposal is sent. `_REFUSED error` stands for an item that a rule forbids.

use bailiwick_authority::authority::{Authority, NotServed};
use bailiwick_frame::{Args, Protocol, RequestBuf};

use crate::author::UserNames;
use crate::commands::{Command, CommandError, Keys, lookup_logged, misplaced_key};
use crate::state::{ItemReader, LoggedItem, LoggedStep, ProposalWriter, ProxiedStep, Watched};

/// Returns the error for watched keys, or for a command, that are not to be logged.
pub type Judge<'j> = dyn Fn(&[Watched], Option<(&Command, Args<'_>)>) -> Option<CommandError> + 'j;

/// The reason why a request with these watched keys and commands is not to be logged: it names a
/// key that is not served.
pub fn unserved_keys<'a>(
    authority: &Authority,
    watched: &[Watched],
    commands: impl IntoIterator<Item = (&'a Command, Args<'a>)>,
) -> Option<NotServed> {
    let mut watched = watched.iter();
    let commands = commands.into_iter();
    let mut keyed = commands.filter(|(command, _)| command.keys != Keys::None);
    let of_watched = watched.find_map(|it| NotServed::of(authority.place(&it.key)));
    of_watched.or_else(|| keyed.find_map(|(command, args)| misplaced_key(authority, command, args)))
}

/// What to log in place of a proxied proposal that has passed
/// [`examine_proposal`](crate::state::examine_proposal); `None` if all its keys are served. Only for
/// entries of level 7 and above.
#[must_use]
pub fn withhold_unserved(authority: &Authority, proposal: &[u8]) -> Option<Vec<u8>> {
    withhold(proposal, &|watched, call| {
        let not_served = unserved_keys(authority, watched, call)?;
        Some(CommandError::NotServed(Box::new(not_served)))
    })
}

/// Returns the first objection to an item of an encoded proposal.
#[must_use]
pub fn first_objection(proposal: &[u8], judge: &Judge<'_>) -> Option<CommandError> {
    let (_, mut reader) = ItemReader::of_proposal(proposal).ok()?;
    loop {
        let item = reader.next_item().ok()??;
        if let Some(objection) = objection_to(judge, &reader, &item) {
            return Some(objection);
        }
        reader.forget_args();
    }
}

/// Like [`withhold_unserved`], for the items to which a judge objects.
#[must_use]
pub fn withhold(proposal: &[u8], judge: &Judge<'_>) -> Option<Vec<u8>> {
    // Most proposals have nothing to withhold, and are not copied.
    first_objection(proposal, judge)?;
    let ((head, mut reader), mut out) = (ItemReader::of_proposal(proposal).ok()?, Vec::new());
    let mut writer = ProposalWriter::new(&mut out, head.origin, head.sequence, head.floor);
    while let Some(item) = reader.next_item().ok()? {
        match (objection_to(judge, &reader, &item), &item) {
            (Some(CommandError::NotServed(not_served)), _) => {
                let mut reason = Vec::new();
                not_served.put(&mut reason);
                let words = RequestBuf::of([&b"_UNSERVED"[..], &reason]);
                writer.proxied(Protocol::Resp2, 0, words.get(0));
            }
            (Some(error), _) => {
                let error = error.to_string();
                let words = RequestBuf::of([b"_REFUSED", error.as_bytes()]);
                writer.proxied(Protocol::Resp2, 0, words.get(0));
            }
            (None, LoggedItem::Command(call, Some(protocol))) => {
                writer.proxied(*protocol, call.database, reader.args(*call));
            }
            (None, LoggedItem::Transaction(transaction, Some(protocol))) => {
                let steps = transaction.steps.iter().map(|step| match *step {
                    LoggedStep::Command(it) => ProxiedStep::Command(it.database, reader.args(it)),
                    LoggedStep::Answered(reply) => ProxiedStep::Answered(reply),
                });
                writer.proxied_transaction(*protocol, &transaction.watched, steps);
            }
            (None, LoggedItem::Author(number)) => writer.author(*number),
            (None, LoggedItem::Users(names)) => writer.users(&UserNames::of_bytes(names)),
            (None, LoggedItem::Pipeline(head)) => _ = writer.pipeline(*head),
            // A proxied proposal has no other items.
            (None, _) => {}
        }
        reader.forget_args();
    }
    writer.finish();
    Some(out)
}

fn objection_to(
    judge: &Judge<'_>,
    reader: &ItemReader<'_>,
    item: &LoggedItem<'_>,
) -> Option<CommandError> {
    let of_request = |args| judge(&[], Some((&*lookup_logged(args).ok()?, args)));
    let mut requests = item.calls().map(|call| reader.args(call));
    judge(item.watched(), None).or_else(|| requests.find_map(of_request))
}

#[cfg(test)]
mod tests {
    use bailiwick_ids::GroupId;

    use super::*;
    use crate::state::testing::with_words;
    use crate::state::{Origin, PROXIED, decode_proposal_head};

    fn proposal(node: u32, fill: impl FnOnce(&mut ProposalWriter<'_>)) -> Vec<u8> {
        let origin = Origin {
            node,
            incarnation: 1,
        };
        let mut bytes = Vec::new();
        let mut writer = ProposalWriter::new(&mut bytes, origin, 5, 3);
        fill(&mut writer);
        writer.finish();
        bytes
    }

    #[test]
    fn neither_key_nor_value_of_an_unserved_request_is_left() {
        let (all, nothing) = (Authority::new(GroupId(0)), Authority::new(GroupId(1)));
        let sent = proposal(PROXIED | 7, |writer| {
            for words in [
                "SET private private",
                "EVAL private 1 k private",
                "SCRIPT LOAD kept",
            ] {
                with_words(words, |args| writer.proxied(Protocol::Resp3, 0, args));
            }
            with_words("SET k private", |args| {
                let steps = [
                    ProxiedStep::Answered(b"private"),
                    ProxiedStep::Command(0, args),
                ];
                writer.proxied_transaction(Protocol::Resp2, &[], steps.into_iter());
            });
        });
        assert_eq!(withhold_unserved(&all, &sent), None);
        let logged = withhold_unserved(&nothing, &sent).unwrap();
        let text = logged.escape_ascii().to_string();
        assert!(!text.contains("private") && text.contains("kept"), "{text}");
        assert_eq!(decode_proposal_head(&logged).unwrap().items, 4);
        assert_eq!(withhold_unserved(&nothing, &logged), None);
    }
}
