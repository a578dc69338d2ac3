//! The paged values that a part reads.

use bailiwick_authority::transactions::{KeyCall, MAX_LOAN_BYTES, TryRequest};
use bailiwick_frame::Args;
use bailiwick_ids::Level;
use bailiwick_keyspace::{Entry, Keyspace, PageNeeds, Unreadable};

use super::CrossGroupStep;
use super::calls::parse_call;
use super::part::ParsedPart;
use crate::commands::pages::{Consumed, HELD_BYTES, PageRequest, visit_requests};
use crate::commands::{Command, Pages};

impl Pages {
    pub(crate) const OF_PART: Self = Self::Carried(visit_part);
    pub(crate) const OF_TRY: Self = Self::Carried(visit_try);
    pub(crate) const OF_CALLS: Self = Self::Carried(super::visit_logged_calls);
}

/// Whether a command runs the steps of a part.
pub(super) fn has_steps(command: &Command) -> bool {
    use CrossGroupStep::{Decide, Peek, Prepare};
    matches!(CrossGroupStep::of(command), Some(Prepare | Decide | Peek))
}

/// Like [`visit_requests`], for such a command.
fn visit_part(keyspace: &Keyspace, args: Args<'_>, visit: &mut dyn FnMut(&Entry, PageRequest<'_>)) {
    let Ok(part) = ParsedPart::parse(args, keyspace, Level::CURRENT) else {
        return;
    };
    for step in &part.steps {
        visit_requests(keyspace, step.database, &step.command, step.args, visit);
    }
    visit_calls(keyspace, part.own_calls(), visit);
    visit_loan(keyspace, &part, visit);
}

/// Reads the values that a part lends, and holds their pages. Blocks.
pub(super) fn hold_loan(
    keyspace: &Keyspace,
    part: &ParsedPart<'_>,
    now_ms: i64,
) -> Result<Vec<PageNeeds>, Unreadable> {
    let lent = part.keys.from(part.kept().len());
    (part.entries(lent.iter(), keyspace, now_ms)).try_for_each(|(_, entry)| entry.load())?;
    let mut held = Vec::new();
    visit_loan(keyspace, part, &mut |entry, request| {
        let entry = entry.detached();
        held.push(entry.hold_pages(HELD_BYTES / lent.len(), &mut |needs| {
            request.need(&entry, &mut Consumed::default(), needs);
        }));
    });
    held.into_iter().collect()
}

/// Lending a value reads as much as dumping it.
fn visit_loan(
    keyspace: &Keyspace,
    part: &ParsedPart<'_>,
    visit: &mut dyn FnMut(&Entry, PageRequest<'_>),
) {
    let max_bytes = part
        .value_bytes()
        .unwrap_or(MAX_LOAN_BYTES.max(part.head.loan_bytes));
    for key_at in part.kept().len()..part.keys.len() {
        let args = part.keys.from(key_at).before(1);
        for (_, entry) in part.entries(args.iter(), keyspace, i64::MIN) {
            let pages = if (1..=max_bytes).contains(&entry.page_usage().disk_bytes) {
                Pages::All
            } else if part.value_bytes().is_some() && entry.is_paged() {
                Pages::IfSmall
            } else {
                continue;
            };
            visit(
                entry,
                PageRequest {
                    pages,
                    is_write: false,
                    args,
                    key_at: 0,
                },
            );
        }
    }
}

/// Like [`visit_requests`], for the calls of `_TRY`.
fn visit_try(keyspace: &Keyspace, args: Args<'_>, visit: &mut dyn FnMut(&Entry, PageRequest<'_>)) {
    if let Some(request) = TryRequest::decode(args.arg(1)) {
        visit_calls(keyspace, &request.calls, visit);
    }
}

fn visit_calls(
    keyspace: &Keyspace,
    calls: &[KeyCall],
    visit: &mut dyn FnMut(&Entry, PageRequest<'_>),
) {
    // They stay allocated together, since `visit` tells requests apart by their addresses.
    let requests = Vec::from_iter(calls.iter().map(parse_call));
    for (call, parsed) in calls.iter().zip(&requests) {
        if let Ok((command, request)) = parsed {
            visit_requests(keyspace, call.database, command, request.get(0), visit);
        }
    }
}
