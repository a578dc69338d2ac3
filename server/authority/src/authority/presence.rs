//! What a group has, or has had, of the keys that begin with some bytes. These need not be a prefix.

use bailiwick_keyspace::slot_range::{SlotRange, prefix_of};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Authority, Domain, Place};

impl Authority {
    /// Whether the group serves such keys, or is being sent some.
    #[must_use]
    pub fn has_keys_under(&self, head: &[u8]) -> bool {
        let has_range = |spread| {
            self.held_ranges(spread).next().is_some() && self.hole_of(spread, head).is_none()
        };
        !matches!(self.place_of_prefix(head), Place::Gone { .. })
            || (self.domains.under(head)).any(|(_, domain)| domain.visibility().is_some())
            || self.ranges.above(head).any(has_range)
    }

    /// Whether the group knows that such keys are about to change hands.
    #[must_use]
    pub fn is_moving_under(&self, head: &[u8]) -> bool {
        let is_related = |name: &[u8]| name.starts_with(head) || head.starts_with(prefix_of(name));
        let unsettled = self.unsettled().map(|(name, _)| name);
        (unsettled.chain(self.reshapes().map(|(name, _)| name))).any(is_related)
    }

    /// A number that changes whenever such keys come or go; `None` if the group has no record of any.
    #[must_use]
    pub fn history_under(&self, head: &[u8]) -> Option<u64> {
        let shorter = (0..head.len()).map(|len| head[..len].to_vec());
        let ranges = self.ranges.above(head);
        let ranges = ranges.flat_map(|it| SlotRange::all().map(move |range| range.name(it)));
        let above = Vec::from_iter(shorter.chain(ranges));
        let domains = (above.iter()).filter_map(|it| Some((&it[..], self.domains.get(it)?)));
        let departed = (above.iter()).filter_map(|it| Some((&it[..], self.departed.get(it)?)));
        let marks = |(name, domain): (&[u8], &Domain)| {
            let owned = domain.owned.map(|it| xxh3_64_with_seed(name, it.epoch));
            let arriving = domain.arriving;
            owned.or(arriving.map(|it| xxh3_64_with_seed(name, it.epoch ^ it.attempt)))
        };
        let present = domains.chain(self.domains.under(head)).filter_map(marks);
        let past = departed
            .chain(self.departed.under(head))
            .chain(self.children.departed.under(head));
        let past = past.map(|(name, it)| xxh3_64_with_seed(name, !it.epoch));
        present.chain(past).reduce(u64::wrapping_add)
    }
}
