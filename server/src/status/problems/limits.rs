//! Prefixes that refuse writes for their `MAXMEMORY`. The cluster does as it was told, so it stays
//! healthy.

use std::collections::BTreeMap;

use super::{Problem, Severity};
use crate::status::policies::FULL_PREFIXES_MAX;
use crate::status::snapshot::ClusterStatus;

pub(super) fn problems(status: &ClusterStatus) -> impl Iterator<Item = Problem> {
    let reports = status.nodes.iter().filter_map(|it| it.report.as_ref());
    let full = BTreeMap::from_iter(reports.flat_map(|it| &it.full_prefixes));
    let more = (full.len() > FULL_PREFIXES_MAX)
        .then(|| "More prefixes are full; INFO limits counts them.".to_owned());
    let named = full
        .into_iter()
        .take(FULL_PREFIXES_MAX)
        .map(|(name, rule)| {
            format!(
                "Writes below '{name}' are refused because of its {rule}. Remove keys, or raise it \
            with PREFIX SET."
            )
        });
    named.chain(more).map(|it| Severity::Notice.says(it))
}
