//! What the rule `WITHIN` asks of the groups of a transaction. The coordinator chooses a decider in
//! whose log the lent keys may be.

use std::cell::LazyCell;

use bailiwick_authority::authority::{Authority, NotServed, Place};
use bailiwick_authority::policy::Within;
use bailiwick_authority::transactions::{CallReply, Loan, Verdict};

use super::listings::listed_keys;
use super::part::ParsedPart;
use crate::commands::{CommandError, Outcome};

/// Refuses to reveal keys whose rule is possibly newer than the version that the coordinator knew. It
/// tries again.
pub(super) fn check_loan<'k>(
    authority: &Authority,
    known_version: u64,
    mut keys: impl Iterator<Item = &'k [u8]>,
) -> Outcome {
    let policies = authority.policies();
    if known_version >= policies.version() {
        return Ok(());
    }
    let rule = keys.find_map(|key| policies.within(key));
    rule.map_or(Ok(()), |(prefix, _)| Err(withheld(prefix)))
}

/// Refuses to reveal listed names unless the rule of an offered key implies theirs: only those rules
/// are known to hold for the decider. The offered keys have passed [`check_loan`].
pub(super) fn check_listings(
    authority: &Authority,
    part: &ParsedPart<'_>,
    replies: &[CallReply],
) -> Outcome {
    let policies = authority.policies();
    let obeyed = LazyCell::new(|| {
        Vec::from_iter(part.offered().filter_map(|key| Within::of(policies, key)))
    });
    let broken = listed_keys(part.own_calls(), replies)
        .filter_map(|key| Within::of(policies, key))
        .find(|rule| !obeyed.iter().any(|it| it.implies(*rule)));
    broken.map_or(Ok(()), |rule| Err(withheld(rule.prefix)))
}

fn withheld(prefix: &[u8]) -> CommandError {
    let prefix = prefix.to_vec();
    CommandError::NotServed(Box::new(NotServed::Held { prefix }))
}

/// Notes that the decider's log has the borrowed keys.
pub(super) fn note_loans(authority: &mut Authority, part: &ParsedPart<'_>, now_ms: i64) {
    if part.head.policies > 0 {
        let keys = part.head.loans.iter().flat_map(|loan| &loan.keys);
        keys.for_each(|key| authority.note_residue(key, now_ms));
        for list in part.head.calls.iter().flat_map(|it| &it.borrowed) {
            let called = list.keys.iter().map(|key| &**key);
            let keys = called.chain(listed_keys(&list.calls, &list.replies));
            keys.for_each(|key| authority.note_residue(key, now_ms));
        }
    }
}

/// Notes that a participant's log has the keys of other groups that its calls name.
pub(super) fn note_calls(authority: &mut Authority, part: &ParsedPart<'_>, now_ms: i64) {
    for word in part.own_calls().iter().flat_map(|it| &it.words) {
        if part.head.policies > 0 && authority.place(word) != Place::Here {
            authority.note_residue(word, now_ms);
        }
    }
}

/// Encodes the commit for a participant. Others keep a copy of it unless its keys may have a rule.
pub(super) fn commit_for(
    authority: &Authority,
    part: &ParsedPart<'_>,
    loan: &Loan<'_>,
    changes: &[u8],
) -> Vec<u8> {
    let policies = authority.policies();
    let is_behind = policies.version() < part.head.policies;
    match (loan.keys.iter()).any(|key| is_behind || policies.within(key).is_some()) {
        true => Verdict::encode_private(changes),
        false => Verdict::Commit(changes).encode(),
    }
}
