//! The log engine keeps each configuration of each group in a region of its own.

use crate::{ConfigurationId, GroupId};

/// The region in which the write-ahead log keeps a (group, configuration).
pub(crate) fn region_id(group: GroupId, configuration: ConfigurationId) -> u64 {
    u64::from(group.0) << 32 | u64::from(configuration.0)
}

/// The inverse of [`region_id`].
pub(crate) fn region_parts(region: u64) -> (GroupId, ConfigurationId) {
    (
        GroupId((region >> 32) as u32),
        ConfigurationId(region as u32),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_names_one_group_and_one_configuration() {
        for (group, configuration) in [(0, 0), (1, 2), (u32::MAX, 0), (0, u32::MAX)] {
            let pair = (GroupId(group), ConfigurationId(configuration));
            assert_eq!(region_parts(region_id(pair.0, pair.1)), pair);
        }
    }
}
