//! The paged values that a part reads.

use bailiwick_authority::transactions::MAX_LOAN_BYTES;
use bailiwick_frame::Args;
use bailiwick_ids::Level;
use bailiwick_keyspace::{Entry, Keyspace};

use super::part::ParsedPart;
use crate::commands::Command;
use crate::commands::pages::{PageRequest, visit_requests};

/// Whether a command runs the steps of a part.
pub(in crate::commands) fn has_steps(command: &Command) -> bool {
    ["_prepare", "_decide", "_peek"]
        .iter()
        .any(|name| command.name.starts_with(name))
}

/// Like [`visit_requests`], for such a command. Lending a value reads as much as dumping it.
pub(in crate::commands) fn visit_part(
    keyspace: &Keyspace,
    args: Args<'_>,
    visit: &mut dyn FnMut(&Entry, PageRequest<'_>),
) {
    let Ok(part) = ParsedPart::parse(args, keyspace, Level::CURRENT) else {
        return;
    };
    for step in &part.steps {
        visit_requests(keyspace, step.database, &step.command, step.args, visit);
    }
    for key_at in part.kept().len()..part.keys.len() {
        let args = part.keys.from(key_at).before(1);
        for (_, entry) in part.entries(args.iter(), keyspace, i64::MIN) {
            if (1..=MAX_LOAN_BYTES).contains(&entry.page_usage().disk_bytes) {
                visit(
                    entry,
                    PageRequest {
                        name: "dump",
                        args,
                        key_at: 0,
                    },
                );
            }
        }
    }
}
