//! Keeps values that need level 8 out of groups below it.

use bailiwick_authority::record::{GONE, put_key_item};
use bailiwick_authority::transactions::{Loan, LoanClock, WriteSet};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::{Entry, ObjectRef, ValueRef};

use crate::commands::{CommandError, Outcome};

pub(super) const TOO_NEW: CommandError = CommandError::text(
    "TRYAGAIN A stream or JSON document needs level 8, which a group of the keys has not reached; \
     see CLUSTER STATUS. Nothing was done",
);

/// Whether builds below level 8 cannot read the record of this entry.
pub(crate) fn needs_level_8(entry: &Entry) -> bool {
    match entry.detached().value() {
        ValueRef::Object(ObjectRef::Stream(stream)) => stream.needs_newest_format(),
        ValueRef::Object(ObjectRef::Json(document)) => document.has_divided_strings(),
        _ => false,
    }
}

fn has_new_value(set: &WriteSet) -> bool {
    let mut entries = set.writes.iter().filter_map(|it| it.entry.as_ref());
    entries.any(|it| it.type_name() != "string" && needs_level_8(it))
}

/// Marks a loan that needs level 8 with a deletion, which every build refuses below that level.
pub(super) fn mark_loan(values: &WriteSet, level: Level, encoded: &mut Vec<u8>) {
    if level.has(Feature::TRANSACTION_CALLS) && has_new_value(values) {
        put_key_item(GONE, 0, b"", encoded);
    }
}

/// Refuses changes that their lender cannot take. Only lenders of level 8 send their clock.
pub(super) fn check_changes(changes: &[WriteSet], loans: &[Loan<'_>], level: Level) -> Outcome {
    for (set, loan) in changes.iter().zip(loans) {
        if level.has(Feature::TRANSACTION_CALLS)
            && LoanClock::of_loan(loan.values).is_none()
            && has_new_value(set)
        {
            return Err(TOO_NEW);
        }
    }
    Ok(())
}
