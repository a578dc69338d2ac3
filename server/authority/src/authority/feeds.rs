//! Keeps the keys of a feed together with their stream.
//!
//! *Invariant: a key and its stream are in one domain,* so they are served, frozen and moved together.
//! The owner of the domain checks a new feed against its prefixes, and new prefixes against the feeds
//! that it has logged.

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_keyspace::slot_range::prefix_of;
use bailiwick_keyspace::{SlotRange, child_at};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::spread::held;
use super::{Authority, OpenStage, Phase, Place, Refusal, Reshape};
use crate::policy::{Feed, FeedShape, Policies};

impl Authority {
    /// Checks that a feed fits the prefixes of this group, which has to own that of the feed.
    pub fn check_feed(&self, policies: &Policies, feed: Feed<'_>) -> Result<(), Refusal> {
        let home = self
            .governing_prefix(feed.prefix)
            .map_or(&b""[..], |it| it.0);
        if self.open_stage(home) != OpenStage::Closed {
            feed.check_open(policies, home)?;
        }
        self.check_decides(feed.prefix)?;
        // It may be on its way into a spread prefix, or out of one.
        let phase = self.domain_or_empty(home).owned.map(|it| it.phase);
        if phase != Some(Phase::Serving)
            || self.reshapes.contains_key(home)
            || self.is_dropping(home)
        {
            return Err(held(home));
        }
        feed.check_prefix(policies, home)?;
        if self.is_spread(home) {
            feed.check_spread(home)?;
        }
        if let Some(&[delimiter]) = self.family(home).map(|it| &*it.delimiter) {
            feed.check_children(policies, home, delimiter)?;
        }
        let below = self.domains.ordinary.under(home);
        let below = below.filter(|it| it.1.delegated.is_some() && SlotRange::parse(it.0).is_none());
        for prefix in below.map(|it| it.0).chain(self.reshapes().map(|it| it.0)) {
            feed.check_prefix(policies, prefix)?;
        }
        Ok(())
    }

    /// Returns the names of the streams of a feed that this group may write now. Those in children
    /// count only if they `exist`: a stream would keep an empty child alive.
    pub fn streams_of(&self, feed: Feed<'_>, exists: impl Fn(&[u8]) -> bool) -> Vec<Vec<u8>> {
        let mut streams = feed.rule.streams();
        if let FeedShape::PerChild { .. } = feed.rule.shape() {
            let children = self
                .children_from(feed.prefix, b"")
                .filter(|it| it.1.owned.is_some());
            let names = children.map(|(child, _)| feed.rule.stream_of(child).into_owned());
            streams.extend(names.filter(|it| exists(it)));
        }
        streams.retain(|it| self.may_append(it));
        streams
    }

    /// Returns the names of the streams of all feeds that begin with `head`, and that this group may
    /// write now. They need not exist.
    #[must_use]
    pub fn feed_streams_under(&self, head: &[u8]) -> Vec<Vec<u8>> {
        let streams = Feed::with_streams_under(&self.policies, head).flat_map(|feed| {
            match feed.rule.shape() {
                // A tenant's stream is found without a pass over all children.
                FeedShape::PerChild { delimiter, .. }
                    if head.starts_with(feed.prefix)
                        && child_at(feed.prefix, delimiter, head).is_some() =>
                {
                    let own = feed.rule.stream_of(head).into_owned();
                    Vec::from_iter(self.may_append(&own).then_some(own))
                }
                _ => self.streams_of(feed, |_| true),
            }
        });
        streams.filter(|it| it.starts_with(head)).collect()
    }

    /// Whether a feed may write this stream here. A lock does not keep it from that.
    #[must_use]
    pub fn may_append(&self, stream: &[u8]) -> bool {
        self.place(stream) == Place::Here && self.homeless(stream).is_none()
    }

    /// A digest of the feeds of a prefix or range, as far as its streams have been told of them.
    #[must_use]
    pub fn feeds_digest(&self, name: &[u8]) -> u64 {
        digest_of_feeds(
            self.frozen_policies.get(name).unwrap_or(&self.policies),
            name,
        )
    }

    /// Keeps the present policies for frozen keys whose feeds the next ones change.
    pub fn keep_frozen_policies(&mut self, next: &Policies) {
        for name in &self.frozen {
            if digest_of_feeds(&self.policies, name) != digest_of_feeds(next, name) {
                self.frozen_policies
                    .entry(name.clone())
                    .or_insert_with(|| self.policies.clone());
            }
        }
    }

    /// Removes and returns the kept policies of domains that are no longer frozen.
    pub fn take_thawed_policies(&mut self) -> BTreeMap<Box<[u8]>, Arc<Policies>> {
        let all = std::mem::take(&mut self.frozen_policies).into_iter();
        let (frozen, thawed) = all.partition(|(name, _)| self.frozen.contains(name));
        self.frozen_policies = frozen;
        thawed
    }

    /// Refuses a new prefix that would part keys from their stream.
    pub(super) fn refuse_parted_feed(&self, prefix: &[u8]) -> Result<(), Refusal> {
        Ok(Feed::all(&self.policies).try_for_each(|it| it.check_prefix(&self.policies, prefix))?)
    }

    /// Refuses to divide the keys of `prefix` among the ranges of `spread` if that would.
    pub(super) fn refuse_spread_feed(&self, prefix: &[u8], spread: &[u8]) -> Result<(), Refusal> {
        let has_own_home = |feed: &Feed<'_>| {
            let above = std::iter::successors(self.governing_prefix(feed.prefix), |it| {
                self.governing_parent(it.0)
            });
            above
                .take_while(|it| it.0.len() > prefix.len())
                .any(|it| !self.is_dropping(it.0))
        };
        Feed::all(&self.policies)
            .filter(|it| it.prefix.starts_with(prefix) && !has_own_home(it))
            .try_for_each(|it| Ok(it.check_spread(spread)?))
    }

    /// Refuses to open a prefix with keys of a feed.
    pub(super) fn refuse_open_feed(&self, prefix: &[u8]) -> Result<(), Refusal> {
        Ok(Feed::all(&self.policies).try_for_each(|it| it.check_open(&self.policies, prefix))?)
    }

    fn is_dropping(&self, prefix: &[u8]) -> bool {
        let moving = self
            .domain_or_empty(prefix)
            .delegated
            .and_then(|it| it.moving);
        moving.is_some_and(|it| it.drops) || self.reshapes.get(prefix) == Some(&Reshape::Dissolve)
    }
}

fn digest_of_feeds(policies: &Policies, name: &[u8]) -> u64 {
    let head = prefix_of(name);
    Feed::all(policies)
        .filter(|feed| feed.has_keys_under(policies, head))
        .flat_map(|feed| [feed.prefix, &feed.rule.stream])
        .fold(0, |digest, bytes| xxh3_64_with_seed(bytes, digest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::ROOT;
    use crate::policy::PolicyChange;

    #[test]
    fn no_step_parts_keys_from_their_stream() {
        let change = PolicyChange::parse(&[b"FEED", b"eu:log"], &|_| false).unwrap();
        let mut authority = Authority::new(ROOT);
        authority.set_policies(Policies::default().with(b"eu:doc:", &change).unwrap());
        for prefix in ["eu:d", "eu:doc:", "eu:doc:1", "eu:log"] {
            let refusal = authority.delegate(prefix.as_bytes(), ROOT);
            assert!(matches!(refusal, Err(Refusal::Rule(_))), "{prefix}");
        }
        assert!(matches!(authority.spread(b""), Err(Refusal::Rule(_))));
        assert!(authority.delegate(b"eu:", ROOT).is_ok());
        let open = authority.open_record(b"eu:").unwrap().next(OpenStage::Open);
        assert!(matches!(
            authority.change_open(open, false),
            Err(Refusal::Rule(_))
        ));
        assert!(authority.delegate(b"eu:other:", ROOT).is_ok());
        authority.spread(b"").unwrap();
        assert!(matches!(
            authority.drop_prefix(b"eu:"),
            Err(Refusal::Rule(_))
        ));
    }
}
