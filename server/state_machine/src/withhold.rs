//! Keeps requests for keys that a group does not serve out of its log.
//!
//! Such a request has no effect, but its bytes would stay on the disks of the group's members,
//! which may be in a region where that data must not be. So the leader logs `_UNSERVED reason` in
//! place of such an item of a node outside the group. Every replica answers that in the same way,
//! however often the proposal is sent.

use bailiwick_frame::{Args, Protocol, RequestBuf};
use bailiwick_replication::{ConfigurationId, GroupId, LogIndex};

use crate::authority::{Authority, NotServed};
use crate::commands::{Command, Keys, lookup_logged, not_served_of};
use crate::state::{
    EntryVisitor, Member, Origin, ProposalWriter, ProxiedStep, Watched, decode_proposal,
    decode_proposal_head,
};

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
    of_watched.or_else(|| keyed.find_map(|(command, args)| not_served_of(authority, command, args)))
}

/// What to log in place of a proxied proposal that has passed
/// [`examine_proposal`](crate::state::examine_proposal); `None` if all its keys are served. Only for
/// entries of [`Level::V7`](bailiwick_replication::Level::V7) and above.
#[must_use]
pub fn withhold_unserved(authority: &Authority, proposal: &[u8]) -> Option<Vec<u8>> {
    let mut sieve = Sieve {
        authority,
        writer: None,
        has_unserved: false,
    };
    decode_proposal(proposal, &mut sieve).ok()?;
    if !sieve.has_unserved {
        return None;
    }
    let (head, mut out) = (decode_proposal_head(proposal).ok()?, Vec::new());
    let writer = ProposalWriter::new(&mut out, head.origin, head.sequence, head.floor);
    let mut sieve = Sieve {
        authority,
        writer: Some(writer),
        has_unserved: true,
    };
    decode_proposal(proposal, &mut sieve).ok()?;
    sieve.writer?.finish();
    Some(out)
}

/// Finds unserved items. With a writer, it also copies the others.
struct Sieve<'a> {
    authority: &'a Authority,
    writer: Option<ProposalWriter<'a>>,
    has_unserved: bool,
}

impl Sieve<'_> {
    /// Whether an item is served; otherwise its substitute is written.
    fn passes<'r>(
        &mut self,
        watched: &[Watched],
        requests: impl Iterator<Item = Args<'r>>,
    ) -> bool {
        let of_request = |args| {
            let command = lookup_logged(args).ok()?;
            unserved_keys(self.authority, &[], [(&*command, args)])
        };
        let found = unserved_keys(self.authority, watched, []);
        let Some(not_served) = found.or_else(|| requests.filter_map(of_request).next()) else {
            return true;
        };
        self.has_unserved = true;
        if let Some(writer) = &mut self.writer {
            let mut reason = Vec::new();
            not_served.put(&mut reason);
            let words = RequestBuf::of([&b"_UNSERVED"[..], &reason]);
            writer.proxied(Protocol::Resp2, 0, words.get(0));
        }
        false
    }
}

impl EntryVisitor for Sieve<'_> {
    fn proposal(&mut self, _: Origin, _: u64, _: u64) -> bool {
        true
    }

    fn proxied(&mut self, protocol: Protocol, database: usize, args: Args<'_>) {
        if self.passes(&[], [args].into_iter())
            && let Some(writer) = &mut self.writer
        {
            writer.proxied(protocol, database, args);
        }
    }

    fn proxied_transaction(
        &mut self,
        protocol: Protocol,
        watched: &[Watched],
        steps: &[ProxiedStep<'_>],
    ) {
        let requests = steps.iter().filter_map(|step| match step {
            ProxiedStep::Command(_, args) => Some(*args),
            ProxiedStep::Answered(_) => None,
        });
        if self.passes(watched, requests)
            && let Some(writer) = &mut self.writer
        {
            writer.proxied_transaction(protocol, watched, steps.iter().copied());
        }
    }

    fn author(&mut self, number: u64) {
        if let Some(writer) = &mut self.writer {
            writer.author(number);
        }
    }

    // A proxied proposal has none of these.
    fn command(&mut self, _: usize, _: Args<'_>) {}
    fn transaction(&mut self, _: &[Watched], _: &[(usize, Args<'_>)]) {}
    fn refuse_growth(&mut self) {}
    fn expire(&mut self, _: u64) {}
    fn evict(&mut self, _: usize, _: &[u8]) {}
    fn genesis(&mut self, _: usize, _: u64, _: GroupId) {}
    fn seal(&mut self, _: ConfigurationId, _: &[Member]) {}
    fn digest(&mut self, _: LogIndex, _: u64) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::PROXIED;
    use crate::state::testing::with_words;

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
