//! Counts a transaction across groups, and records its span.

use bailiwick_cluster::routing::retry_policy::keys_of;
use bailiwick_control::handoff::survey_crossing;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_group::trace::Span;
use bailiwick_keyspace::slot_range::quoted;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::Keys;
use bailiwick_transaction::{Effort, Report, named_keys};

use crate::node::transaction_stats::PrefixPair;
use crate::worker::Worker;

/// Maximum number of prefixes that count for a transaction, and of those in one group.
const MAX_PREFIXES: usize = 16;
const MAX_PREFIXES_OF_GROUP: usize = 4;

/// Records the answered items of a proposal that has run across groups.
pub(crate) fn note_across(
    worker: &Worker,
    proposal: &Proposal,
    report: &Report,
    span: Option<Box<Span>>,
) {
    if proposal.request.items.len() > 1 {
        if let Some(mut span) = span {
            let groups = worker.node.group_names(&proposal.outcome.involved);
            span.add_text("bailiwick.groups", groups);
            span.add_text("bailiwick.transaction.kind", "batch");
            worker.node.core.tracer().finish(*span, boot_ns());
        }
        return note_batched(worker, proposal);
    }
    let (mut keys, effort) = (named_keys(&proposal.request), report.effort);
    keys.extend(report.found.iter().map(|key| &**key));
    if worker.node.core.surveys.counts_crossings() {
        survey_crossing(&worker.node.core, keys.iter().copied());
    }
    let places = places_of(worker, keys.into_iter());
    worker.stats.transactions.add(effort, &pairs_of(&places));
    if let Some(span) = span {
        finish_span(worker, *span, (proposal, &places), effort);
    }
}

/// Records those items of a batched proposal that have keys of several groups.
fn note_batched(worker: &Worker, proposal: &Proposal) {
    let effort = Effort {
        has_failed: proposal.outcome.is_uncertain,
        ..Effort::default()
    };
    let is_surveyed = worker.node.core.surveys.counts_crossings();
    for item in &proposal.request.items[..proposal.outcome.answered] {
        if matches!(item, Item::Command { command, .. } if command.keys == Keys::FIRST) {
            continue;
        }
        let keys = keys_of(&proposal.request, item).into_iter();
        if is_surveyed {
            survey_crossing(&worker.node.core, keys.clone());
        }
        let pairs = pairs_of(&places_of(worker, keys));
        if !pairs.is_empty() {
            worker.stats.transactions.add(effort, &pairs);
        }
    }
}

/// The first prefixes of these keys, with their groups.
fn places_of<'k>(
    worker: &Worker,
    keys: impl Iterator<Item = &'k [u8]>,
) -> Vec<(&'k [u8], GroupId)> {
    let mut places = Vec::with_capacity(MAX_PREFIXES);
    if let Some(cluster_node) = worker.node.core.cluster_node() {
        let view = cluster_node.directory.view();
        for key in keys {
            let (prefix, owner) = view.owner(key);
            add_place(&mut places, (prefix, owner.group));
        }
    }
    places
}

fn add_place<'k>(places: &mut Vec<(&'k [u8], GroupId)>, place: (&'k [u8], GroupId)) {
    let of_group = places.iter().filter(|it| it.1 == place.1);
    if places.len() < MAX_PREFIXES
        && of_group.clone().all(|it| it.0 != place.0)
        && of_group.count() < MAX_PREFIXES_OF_GROUP
    {
        places.push(place);
    }
}

/// The pairs of prefixes that are in different groups, each once.
fn pairs_of<'k>(places: &[(&'k [u8], GroupId)]) -> Vec<PrefixPair<'k>> {
    let mut pairs = Vec::new();
    for (at, (one, group)) in places.iter().enumerate() {
        let apart = places[..at].iter().filter(|it| it.1 != *group);
        pairs.extend(apart.map(|(other, _)| (*one.min(other), *one.max(other))));
    }
    pairs.sort_unstable();
    pairs.dedup();
    pairs
}

#[cold]
fn finish_span(
    worker: &Worker,
    mut span: Span,
    (proposal, places): (&Proposal, &[(&[u8], GroupId)]),
    effort: Effort,
) {
    let mut prefixes = Vec::from_iter(places.iter().map(|it| quoted(it.0)));
    prefixes.sort_unstable();
    prefixes.dedup();
    let groups = worker.node.group_names(&proposal.outcome.involved);
    span.add_text("bailiwick.groups", groups);
    span.add_text("bailiwick.prefixes", prefixes.join(","));
    let kind = match effort.is_snapshot {
        true => "snapshot",
        false => "locks",
    };
    span.add_text("bailiwick.transaction.kind", kind);
    for (name, number) in [
        ("bailiwick.transaction.attempts", effort.attempts),
        ("bailiwick.transaction.conflicts", effort.conflicts),
        ("bailiwick.transaction.reruns", effort.discoveries),
    ] {
        span.add_number(name, number.into());
    }
    worker.node.core.tracer().finish(span, boot_ns());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(keys: &[(&'static str, u32)]) -> Vec<String> {
        let mut places = Vec::new();
        for (prefix, group) in keys {
            add_place(&mut places, (prefix.as_bytes(), GroupId(*group)));
        }
        let shown = |it: PrefixPair<'_>| [it.0, it.1].concat().escape_ascii().to_string();
        pairs_of(&places).into_iter().map(shown).collect()
    }

    #[test]
    fn only_prefixes_in_different_groups_make_a_pair() {
        assert_eq!(
            pairs(&[("c", 1), ("a", 1), ("b", 2), ("a", 1)]),
            ["ab", "bc"]
        );
        assert_eq!(pairs(&[("s", 1), ("s", 2), ("s", 3)]), ["ss"]);
    }

    #[test]
    fn many_prefixes_of_one_group_leave_room_for_the_others() {
        let keys = [("a", 1), ("b", 1), ("c", 1), ("d", 1), ("e", 1), ("z", 2)];
        assert_eq!(pairs(&keys), ["az", "bz", "cz", "dz"]);
    }
}
