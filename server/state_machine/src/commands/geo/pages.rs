//! The pages that a search for places reads.

use bailiwick_ids::Level;
use bailiwick_keyspace::{PageNeeds, SortedSetRef};

use super::search_options::{GeoRequest, GeoSyntax};
use crate::commands::is_option;
use crate::commands::pages::PageRequest;
use crate::commands::sorted_set::bounds::ScoreRange;

/// Returns `None` if the request is no valid search in this set, or its center is not known yet.
pub(in crate::commands) fn need_search(
    set: SortedSetRef<'_>,
    request: PageRequest<'_>,
    needs: &mut PageNeeds,
) -> Option<()> {
    let form = match (request.name, request.key_at) {
        ("geosearch", _) => GeoSyntax::Search,
        ("geosearchstore", 2) => GeoSyntax::SearchStore,
        ("georadius" | "georadius_ro", 1) => GeoSyntax::Radius { stores: true },
        ("georadiusbymember" | "georadiusbymember_ro", 1) => {
            GeoSyntax::RadiusByMember { stores: true }
        }
        _ => return None,
    };
    let (pages, args) = (set.pages()?, request.args);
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
