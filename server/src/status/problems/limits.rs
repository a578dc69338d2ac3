//! Prefixes that refuse writes for their `MAXMEMORY`. The cluster does as it was told, so it stays
//! healthy.

use super::{Problem, Severity};
use crate::status::snapshot::ClusterStatus;

pub(super) fn problems(status: &ClusterStatus) -> impl Iterator<Item = Problem> {
    status.policies.iter().filter(|it| it.is_full()).map(|it| {
        Severity::Notice.says(format!(
            "Writes below {}'{}' are refused for its {}. Remove keys, or raise it with PREFIX SET.",
            if it.policy.contains("EACH ") {
                "some children of "
            } else {
                ""
            },
            it.name,
            if it.policy.contains("MAXDISK") {
                "MAXDISK"
            } else {
                "MAXMEMORY"
            }
        ))
    })
}
