//! The pages that a search for places reads.

use bailiwick_ids::Level;

use super::search_options::{GeoRequest, GeoSyntax};
use crate::commands::is_option;
use crate::commands::pages::{Pages, SortedSetProbe};
use crate::commands::redis::sorted_set::bounds::ScoreRange;

impl Pages {
    pub(crate) const AREA: Self = Self::SortedSet(|it| need_search(it, GeoSyntax::Search, 1));
    pub(crate) const STORED_AREA: Self =
        Self::SortedSet(|it| need_search(it, GeoSyntax::SearchStore, 2));
    pub(crate) const RADIUS: Self =
        Self::SortedSet(|it| need_search(it, GeoSyntax::Radius { stores: true }, 1));
    pub(crate) const MEMBER_RADIUS: Self =
        Self::SortedSet(|it| need_search(it, GeoSyntax::RadiusByMember { stores: true }, 1));
}

/// Returns `None` if the request is no valid search in this set, or its center is not known yet.
fn need_search(probe: &mut SortedSetProbe<'_>, form: GeoSyntax, source_at: usize) -> Option<()> {
    (probe.key_at == source_at).then_some(())?;
    let (set, pages, args, needs) = (probe.set, probe.pages, probe.args, &mut *probe.needs);
    // Parsing looks up the member at the center.
    for at in 2..args.len() {
        let is_center = match form {
            GeoSyntax::RadiusByMember { .. } => at == 2,
            _ => is_option(args, at - 1, "frommember"),
        };
        if is_center && !pages.members().need_key(args.arg(at), needs) {
            return None;
        }
    }
    let search = GeoRequest::parse(args, form, Some(set), Level::CURRENT).ok()?;
    // All bounds come first, since they can only be found in pages that are held.
    let mut ranges = Vec::new();
    for cell in search.shape()?.cells() {
        let (low, high) = cell.scores();
        let scores = ScoreRange::below(low, high);
        // With ANY, it is not known where the search ends.
        if scores.need(pages, needs) && !search.any {
            ranges.push(scores.ranks(set));
        }
    }
    for ranks in ranges {
        pages.need_ranks(ranks, needs);
    }
    Some(())
}
