//! What the rule `WITHIN` asks of the groups of a transaction. The coordinator chooses a decider in
//! whose log the lent keys may be.

use bailiwick_authority::authority::{Authority, NotServed};
use bailiwick_authority::transactions::{Loan, Verdict};

use super::part::ParsedPart;
use crate::commands::{CommandError, Outcome};

/// Refuses to lend keys whose rule the coordinator may not have known. It tries again.
pub(super) fn check_loan(authority: &Authority, part: &ParsedPart<'_>) -> Outcome {
    let policies = authority.policies();
    if part.head.policies >= policies.version() {
        return Ok(());
    }
    let lent = part.keys.from(part.kept().len());
    let rule = lent.iter().find_map(|key| policies.within(key));
    rule.map_or(Ok(()), |(prefix, _)| {
        let prefix = prefix.to_vec();
        Err(CommandError::NotServed(Box::new(NotServed::Held {
            prefix,
        })))
    })
}

/// Notes that the decider's log has the borrowed keys.
pub(super) fn note_loans(authority: &mut Authority, part: &ParsedPart<'_>, now_ms: i64) {
    if part.head.policies > 0 {
        let keys = part.head.loans.iter().flat_map(|loan| &loan.keys);
        keys.for_each(|key| authority.note_residue(key, now_ms));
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
