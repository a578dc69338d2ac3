//! [`SetOperands`]: verifies the pages of an intersection or a difference before it is stored.

use bailiwick_frame::Args;
use bailiwick_keyspace::{Entry, Keyspace, Object, Unreadable, catch_damage};

use crate::commands::redis::sorted_set::combine::InputSet;
use crate::commands::{Command, Pages};

/// Looking up more members would read more than [`VERIFIED_BYTES`](super::VERIFIED_BYTES).
const LOOKUPS_MAX: usize = 4096;

/// Sets or sorted sets. The members of one are looked up in the others.
pub(crate) struct SetOperands {
    /// Detached.
    entries: Vec<Option<Entry>>,
    is_difference: bool,
}

impl SetOperands {
    /// Returns `None` for other commands, and if no operand has pages.
    pub(crate) fn of(
        keyspace: &Keyspace,
        database: usize,
        command: &Command,
        args: Args<'_>,
    ) -> Option<Self> {
        let is_difference = match command.pages {
            _ if !command.is_write() => return None,
            Pages::Difference(_) => true,
            Pages::Intersection => false,
            _ => return None,
        };
        let sources = command.keys.indexes(args).filter(|at| *at > 1);
        let entries = Vec::from_iter(sources.map(|at| {
            let entry = keyspace.entry(database, args.get(at)?)?;
            Some(entry.detached().into_owned())
        }));
        let has_pages = entries.iter().flatten().any(Entry::is_paged);
        has_pages.then_some(Self {
            entries,
            is_difference,
        })
    }

    /// Reads at most about `max_bytes` of each operand. Blocks.
    pub(crate) fn verify(&self, max_bytes: usize) -> Result<(), Unreadable> {
        self.entries.iter().flatten().try_for_each(Entry::load)?;
        let sets = Vec::from_iter(
            self.entries
                .iter()
                .filter_map(|it| InputSet::of(it.as_ref()).ok()),
        );
        let walked = match self.is_difference {
            true => sets.first(),
            false => sets.iter().min_by_key(|it| it.len()),
        };
        if let Some(walked) = walked.filter(|it| it.len() <= LOOKUPS_MAX) {
            return catch_damage(|| {
                walked.visit(|member, _| {
                    for set in &sets {
                        set.score(&member);
                    }
                    true
                });
            });
        }
        for entry in self.entries.iter().flatten() {
            entry.hold_pages(0, &mut |needs| {
                needs.verifiable_bytes = max_bytes;
                if let Some(value) = entry.resident_object().and_then(Object::paged) {
                    value.trees(&mut |tree| tree.need_damaged(needs));
                    value.need_all(needs);
                }
            })?;
        }
        Ok(())
    }
}
