//! Which groups may decide a transaction whose keys have a rule `WITHIN`.
//!
//! The decider logs the central steps with their arguments, and the values of their keys. No node
//! knows the members of another group for certain. But a group that serves a key is within that
//! key's rule, so *the decider has to serve a key whose rule implies those of all central keys.*

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::policy::{Policies, Within};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;

use super::key_table::PlannedKey;

/// The error if the root group has to decide, but may not.
pub(super) const LIBRARIES_IN_ROOT: CommandError = CommandError::text(
    "CROSSSLOT A transaction that changes functions runs in the root group, which could break a rule \
     WITHIN of its keys; change them before MULTI. Nothing was done",
);

/// Returns the groups that may decide or get calls; `None` if any may.
///
/// # Errors
/// None may, or not all that are `needed`.
pub(super) fn deciders(
    policies: &Policies,
    keys: &[PlannedKey<'_>],
    mut needed: impl Iterator<Item = GroupId>,
) -> Result<Option<BTreeSet<GroupId>>, CommandError> {
    let central = keys.iter().filter(|it| it.is_central);
    let rules = central.filter_map(|key| Within::of(policies, key.name));
    let rules = BTreeMap::from_iter(rules.map(|rule| (rule.regions, rule)));
    if rules.is_empty() {
        return Ok(None);
    }
    let is_strict = |own: Within<'_>| rules.values().all(|rule| own.implies(*rule));
    let fit = keys
        .iter()
        .filter(|key| Within::of(policies, key.name).is_some_and(is_strict));
    let fit = BTreeSet::from_iter(fit.map(|key| key.group));
    if !fit.is_empty() && needed.all(|it| fit.contains(&it)) {
        return Ok(Some(fit));
    }
    let named = Vec::from_iter(rules.values().take(NAMED_MAX).map(Within::to_string));
    Err(CommandError::composed(format!(
        "CROSSSLOT The keys would have to be brought together in one group, which would break {}; \
         use commands that take one of them each. Nothing was done",
        named.join(" or ")
    )))
}

/// Maximum number of rules that the error names.
const NAMED_MAX: usize = 4;
