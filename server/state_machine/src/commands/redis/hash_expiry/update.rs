//! The change of expiries that HEXPIRE, HPERSIST and HGETEX have in common.

use bailiwick_frame::Args;
use bailiwick_keyspace::{FieldHead, Hash, HashField};

use crate::commands::key_change::class;
use crate::commands::{Outcome, WriteContext};

/// Sees a field, or `None` for an absent one, and returns whether it is to be changed.
pub(super) enum FieldChoice<'a> {
    /// Reads no bulky value from disk.
    ByHead(&'a mut dyn FnMut(Option<FieldHead>) -> bool),
    ByValue(&'a mut dyn FnMut(Option<HashField<'_>>) -> bool),
}

/// Gives fields the expiry `at_ms`; a time that has come removes them. `choice` sees every named
/// field in turn.
pub(super) fn update_fields(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    names: Args<'_>,
    at_ms: Option<i64>,
    mut choice: FieldChoice<'_>,
) -> Outcome {
    ctx.drop_expired_fields(key, names.iter());
    let (layout, removes) = (ctx.layout(), at_ms.is_some_and(|at_ms| at_ms <= ctx.now_ms));
    let changes = ctx.edit_or_create(key, |hash: &mut Hash| {
        let mut changes = 0;
        for name in names.iter() {
            let is_chosen = hash.view().look_up(|hash| match &mut choice {
                FieldChoice::ByHead(decide) => {
                    let head = hash.head(name);
                    decide(head) && head.is_some()
                }
                FieldChoice::ByValue(decide) => {
                    let field = hash.field(name);
                    decide(field) && field.is_some()
                }
            });
            if !is_chosen {
                continue;
            }
            changes += 1;
            if removes {
                hash.remove(name);
            } else {
                hash.set_expiry(name, at_ms, &layout);
            }
        }
        (changes, changes)
    })?;
    if changes > 0 {
        let event = match at_ms {
            Some(_) if removes => "hdel",
            Some(_) => "hexpire",
            None => "hpersist",
        };
        ctx.counters
            .key_changes
            .name_last(key, (class::HASH, event));
    }
    Ok(())
}
