//! [`Policies`]: what operators have said shall hold for the keys under a prefix.
//!
//! A *rule* is one option of `PREFIX SET`, such as `WITHIN eu`; the *policy* of a prefix is all its
//! rules. A rule holds for all keys that begin with its prefix, unless a longer prefix has one of the
//! same kind. It does not matter which groups own them.
//!
//! The policies of a cluster are one `ClusterTable`. The root group puts its changes in order, and
//! every other group logs copies, so applying an entry can depend on them.
//!
//! Invariant: the rules of a table go together (`combination`).

mod change;
mod codec;
mod combination;
mod eviction;
mod feed;
mod inheritance;
mod limits;
mod store;
#[cfg(test)]
mod tests;
mod units;
mod within;

use std::collections::BTreeMap;
use std::fmt;

use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::codec::DecodeError;
use bailiwick_keyspace::{PrefixMap, Scopes};

use crate::cluster_table::ClusterTable;
pub use change::{PolicyChange, is_rule_name};
pub use combination::PolicyError;
pub use eviction::Eviction;
pub use feed::{FEED_DATABASE, Feed, FeedRule, FeedShape};
pub use limits::{LimitChange, PrefixLimits};
pub use units::{parse_bytes, parse_duration_in};
pub use within::Within;

/// The rules of one prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// The only regions on whose disks the keys may be; sorted, and at least one.
    pub within: Option<Vec<String>>,
    pub readers: Option<Readers>,
    pub each: Option<Each>,
    pub feed: Option<FeedRule>,
    pub limits: PrefixLimits,
}

/// Copies that answer reads, and do not vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readers {
    /// Sorted, and at least one.
    pub regions: Vec<String>,
    /// True if writes wait for the readers, whose reads are then linearizable.
    pub is_fresh: bool,
}

/// A child for each name below the prefix, with a home of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Each {
    /// The last byte of a child.
    pub delimiter: u8,
    /// Time for which another region must make most requests before a child moves there.
    pub follow_seconds: Option<u32>,
}

/// One version of the policies of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    table: ClusterTable,
    own: BTreeMap<Vec<u8>, Policy>,
    within: PrefixMap<Vec<String>>,
    readers: PrefixMap<Readers>,
    each: PrefixMap<Each>,
    feeds: PrefixMap<FeedRule>,
    /// The feeds with their prefixes, by the bytes with which their streams begin.
    stream_heads: PrefixMap<(Vec<u8>, FeedRule)>,
    /// The prefixes of both, so that a write of any other key costs one look-up.
    fed: PrefixMap<()>,
    memory_limits: Scopes<u64>,
    evictions: PrefixMap<Eviction>,
    rate_limits: Scopes<u64>,
    stores: PrefixMap<bool>,
    has_disk_rules: bool,
}

impl Policies {
    /// Reads a table.
    ///
    /// # Errors
    /// Its content is not that of policies.
    pub fn decode(table: ClusterTable) -> Result<Self, DecodeError> {
        Ok(Self::index(codec::decode(&table.content)?, table))
    }

    /// Returns these policies with a change of one prefix, under the same version.
    ///
    /// # Errors
    /// The rules would not go together, or be too many.
    pub fn with(&self, prefix: &[u8], change: &PolicyChange) -> Result<Self, PolicyError> {
        let mut own = self.own.clone();
        let policy = change.apply(own.remove(prefix).unwrap_or_default())?;
        if policy != Policy::default() {
            own.insert(prefix.to_vec(), policy);
        }
        let table = ClusterTable {
            version: self.table.version,
            content: codec::encode(&own).into(),
        };
        let changed = Self::index(own, table);
        combination::check(&changed, prefix).map(|()| changed)
    }

    /// Returns the encoded policies with their version.
    #[must_use]
    pub fn table(&self) -> &ClusterTable {
        &self.table
    }

    /// Rises with every change; 0 before the first.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.table.version
    }

    /// Whether no prefix has a rule.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.own.is_empty()
    }

    /// Returns the prefixes that have rules, in byte order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &Policy)> {
        self.under(b"")
    }

    /// Like [`Policies::iter`], for the prefixes that begin with these bytes.
    pub fn under<'a>(&'a self, head: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a Policy)> {
        let rest = self.own.range(head.to_vec()..);
        let rest = rest.map(|(prefix, policy)| (&prefix[..], policy));
        rest.take_while(move |(prefix, _)| prefix.starts_with(head))
    }

    /// Returns the rules that were set for exactly this prefix.
    #[must_use]
    pub fn own(&self, prefix: &[u8]) -> Option<&Policy> {
        self.own.get(prefix)
    }

    /// Returns the rules that hold for a key or prefix, inherited ones included.
    #[must_use]
    pub fn effective(&self, key: &[u8]) -> Policy {
        Policy {
            within: self.within(key).map(|(_, it)| it.to_vec()),
            readers: self.readers(key).map(|(_, it)| it.clone()),
            each: self.each(key).map(|(_, it)| *it),
            feed: Feed::of(self, key).map(|it| it.rule.clone()),
            limits: self.nearest_limits(key),
        }
    }

    /// Returns the regions to which a key is confined, and the prefix of that rule.
    #[must_use]
    pub fn within<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], &[String])> {
        self.within
            .longest(key)
            .map(|(prefix, it)| (prefix, &it[..]))
    }

    /// Returns the readers of a key, and the prefix of that rule.
    #[must_use]
    #[inline]
    pub fn readers<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], &Readers)> {
        self.readers.longest(key)
    }

    /// Whether any prefix has readers.
    #[must_use]
    #[inline]
    pub fn has_readers(&self) -> bool {
        !self.readers.is_empty()
    }

    /// Returns the prefixes that have a rule about readers, in byte order.
    pub fn all_readers(&self) -> impl Iterator<Item = (&[u8], &Readers)> {
        self.readers.iter()
    }

    /// Whether writes of a key wait for its readers.
    #[must_use]
    #[inline]
    pub fn is_fresh(&self, key: &[u8]) -> bool {
        self.has_readers() && self.readers(key).is_some_and(|(_, it)| it.is_fresh)
    }

    /// Returns the rule by which a key is part of a child, and the prefix of that rule.
    #[must_use]
    #[inline]
    pub fn each<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], &Each)> {
        self.each.longest(key)
    }

    /// Whether any prefix has a feed.
    #[must_use]
    #[inline]
    pub fn has_feeds(&self) -> bool {
        !self.feeds.is_empty()
    }

    /// Whether the name of a feed's stream may begin with these bytes.
    #[must_use]
    pub fn has_feed_streams_under(&self, head: &[u8]) -> bool {
        Feed::with_streams_under(self, head).next().is_some()
    }

    /// Returns the lowest level whose builds can read these policies.
    #[must_use]
    pub fn level(&self) -> Level {
        match Feed::all(self).any(|it| it.rule.max_bytes.is_some()) {
            true => Feature::FEED_SIZES.level(),
            false => Feature::PREFIX_POLICIES.level(),
        }
    }

    /// Whether a key may have a feed, or be the stream of one.
    #[must_use]
    #[inline]
    pub fn concerns_feed(&self, key: &[u8]) -> bool {
        self.fed.longest(key).is_some()
    }

    /// Whether a key begins like the streams of a feed. Readers do not answer for it: a stream changes
    /// without being named by a request, and a copy would not know that it has to report gaps.
    #[must_use]
    pub fn is_like_feed_stream(&self, key: &[u8]) -> bool {
        self.has_feeds() && self.stream_heads.longest(key).is_some()
    }

    /// Whether a feed keeps a key out of requests that run together. A feed needs to know where each
    /// of them ends, and a copy of its stream would lack their entries.
    #[must_use]
    pub fn needs_lone_item(&self, key: &[u8], is_itemized: bool) -> bool {
        match is_itemized {
            true => self.is_like_feed_stream(key),
            false => self.concerns_feed(key),
        }
    }

    fn index(own: BTreeMap<Vec<u8>, Policy>, table: ClusterTable) -> Self {
        fn of<T: Clone>(
            own: &BTreeMap<Vec<u8>, Policy>,
            rule: impl Fn(&Policy) -> Option<T>,
        ) -> PrefixMap<T> {
            let rules = own.iter();
            PrefixMap::from_iter(rules.filter_map(|(prefix, it)| Some((prefix.clone(), rule(it)?))))
        }
        let feeds = of(&own, |it| it.feed.clone());
        let heads = feeds
            .iter()
            .map(|(at, it)| (it.head().to_vec(), (at.to_vec(), it.clone())));
        let fed = feeds.iter().flat_map(|(at, it)| [at, it.head()]);
        let scopes = |limit: fn(PrefixLimits) -> Option<u64>| {
            Scopes::from_iter(own.iter().filter_map(|(at, it)| {
                Some((&at[..], it.each.map(|it| it.delimiter), limit(it.limits)?))
            }))
        };
        Self {
            memory_limits: scopes(|it| it.memory_bytes),
            evictions: of(&own, |it| it.limits.eviction),
            rate_limits: scopes(|it| it.ops),
            stores: of(&own, |it| it.limits.on_disk),
            has_disk_rules: own.values().any(|it| it.limits.on_disk == Some(true)),
            stream_heads: heads.collect(),
            fed: fed.map(|it| (it.to_vec(), ())).collect(),
            feeds,
            within: of(&own, |it| it.within.clone()),
            readers: of(&own, |it| it.readers.clone()),
            each: of(&own, |it| it.each),
            own,
            table,
        }
    }
}

impl Policy {
    /// The arguments of `PREFIX SET` that set each of its rules.
    #[must_use]
    pub fn rules(&self) -> Vec<Vec<Vec<u8>>> {
        let words = |text: String| Vec::from_iter(text.split_whitespace().map(Vec::from));
        let within = self
            .within
            .iter()
            .map(|it| words(format!("WITHIN {}", it.join(" "))));
        let readers = self.readers.iter().map(|it| {
            let fresh = if it.is_fresh { "FRESH" } else { "" };
            words(format!("READERS {} {fresh}", it.regions.join(" ")))
        });
        let each = self.each.iter().map(|it| {
            let follow = it.follow_seconds.map(|it| words(format!("FOLLOW {it}")));
            [
                vec!["EACH".into(), vec![it.delimiter]],
                follow.unwrap_or_default(),
            ]
            .concat()
        });
        let feed = self.feed.iter().map(|it| {
            let values = it.value_bytes.map(|it| words(format!("VALUES {it}")));
            [
                vec!["FEED".into(), it.stream.to_vec()],
                words(format!("MAXLEN {}", it.max_len)),
                it.max_bytes
                    .map(|it| words(format!("MAXBYTES {it}")))
                    .unwrap_or_default(),
                values.unwrap_or_default(),
            ]
            .concat()
        });
        // Limits mean something else without their `EACH`, so both are set or refused together.
        let each = Vec::from_iter(each.flatten().chain(words(self.limits.to_string())));
        let each = Some(each).filter(|it| !it.is_empty());
        within.chain(readers).chain(each).chain(feed).collect()
    }
}

/// The options of `PREFIX SET` that set it.
impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        if let Some(regions) = &self.within {
            words.push(format!("WITHIN {}", regions.join(" ")));
        }
        if let Some(readers) = &self.readers {
            words.push(format!("READERS {}", readers.regions.join(" ")));
            words.extend(readers.is_fresh.then(|| "FRESH".to_owned()));
        }
        if let Some(each) = &self.each {
            words.push(format!("EACH \"{}\"", each.delimiter.escape_ascii()));
            words.extend(each.follow_seconds.map(|it| format!("FOLLOW {it}")));
        }
        words.extend(self.feed.as_ref().map(FeedRule::to_string));
        words.extend((!self.limits.is_empty()).then(|| self.limits.to_string()));
        f.write_str(&words.join(" "))
    }
}
