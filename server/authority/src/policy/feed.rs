//! [`Feed`]: a rule that adds the changes of the keys under a prefix to streams.
//!
//! The stream of a key follows from the key and the rule alone, so it is the same in every group. A
//! change and its entry are in one log entry, so nothing may part a key from its stream.

use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;

use bailiwick_keyspace::hash_slot::tag_of;
use bailiwick_keyspace::slot_range::RANGES;
use bailiwick_keyspace::{SlotRange, child_at};

use super::{Policies, PolicyError};

/// The database that has the streams of all feeds.
pub const FEED_DATABASE: usize = 0;

/// For each range of slots, the lowest number whose slot is in it.
static RANGE_TAGS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let (mut tags, mut missing) = (vec![String::new(); RANGES], RANGES);
    for tag in (0..u32::MAX).map(|number| number.to_string()) {
        let known = &mut tags[SlotRange::of_key(tag.as_bytes()).index()];
        if known.is_empty() {
            (*known, missing) = (tag, missing - 1);
        }
        if missing == 0 {
            break;
        }
    }
    tags
});

/// The arguments of `FEED`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedRule {
    /// The key of the stream. With a star, it stands for one in each child or range of slots.
    pub stream: Vec<u8>,
    /// Number of entries that a stream keeps, unless its size or a lack of memory prevents that.
    pub max_len: u64,
    /// Maximum size of the entries of a stream; from level 8 on.
    pub max_bytes: Option<u64>,
    /// Size up to which entries have the new value; `None` if they only name the key.
    pub value_bytes: Option<u32>,
}

/// A rule `FEED`, with its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feed<'a> {
    pub prefix: &'a [u8],
    pub rule: &'a FeedRule,
}

/// How many streams a feed has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedShape<'a> {
    /// As in `eu:changes`.
    Single,
    /// As in `session:changes:{*}`.
    PerRange,
    /// As in `room:*:changes`.
    PerChild { delimiter: u8, suffix: &'a [u8] },
}

impl FeedRule {
    /// Returns the bytes with which the names of all its streams begin.
    #[must_use]
    pub fn head(&self) -> &[u8] {
        let star = self.stream.iter().position(|it| *it == b'*');
        &self.stream[..star.unwrap_or(self.stream.len())]
    }

    /// Returns what the star in its name stands for.
    #[must_use]
    pub fn shape(&self) -> FeedShape<'_> {
        match self.stream[self.head().len()..] {
            [b'*', b'}'] => FeedShape::PerRange,
            [b'*', delimiter, ref suffix @ ..] => FeedShape::PerChild { delimiter, suffix },
            _ => FeedShape::Single,
        }
    }

    /// Returns its streams, apart from those in children.
    #[must_use]
    pub fn streams(&self) -> Vec<Vec<u8>> {
        match self.shape() {
            FeedShape::PerRange => SlotRange::all().map(|it| self.of_range(it)).collect(),
            _ => vec![self.stream_of(self.head()).into_owned()],
        }
    }

    /// Returns the stream for a key under the prefix of the rule.
    #[must_use]
    pub fn stream_of(&self, key: &[u8]) -> Cow<'_, [u8]> {
        match self.shape() {
            FeedShape::Single => Cow::Borrowed(&self.stream),
            FeedShape::PerRange => self.of_range(SlotRange::of_key(key)).into(),
            FeedShape::PerChild { delimiter, suffix } => {
                let child = child_at(self.head(), delimiter, key);
                [child.unwrap_or(self.head()), suffix].concat().into()
            }
        }
    }

    fn of_range(&self, range: SlotRange) -> Vec<u8> {
        [self.head(), RANGE_TAGS[range.index()].as_bytes(), b"}"].concat()
    }
}

impl<'a> Feed<'a> {
    /// Returns the feed that holds for a key or prefix.
    #[must_use]
    pub fn of(policies: &'a Policies, key: &'a [u8]) -> Option<Self> {
        let (prefix, rule) = policies.feeds.longest(key)?;
        Some(Self { prefix, rule })
    }

    /// Returns the feed that has a stream of this name.
    #[must_use]
    pub fn of_stream(policies: &'a Policies, database: usize, key: &[u8]) -> Option<Self> {
        if database != FEED_DATABASE || !policies.has_feeds() {
            return None;
        }
        let heads = &policies.stream_heads;
        std::iter::successors(heads.longest(key), |it| heads.parent(it.0))
            .map(|(_, (prefix, rule))| Self { prefix, rule })
            .find(|feed| *feed.rule.stream_of(key) == *key)
    }

    /// Returns all feeds, in the order of their prefixes.
    pub fn all(policies: &'a Policies) -> impl Iterator<Item = Self> {
        (policies.feeds.iter()).map(|(prefix, rule)| Self { prefix, rule })
    }

    /// Returns the feeds that may have a stream whose name begins with these bytes.
    pub fn with_streams_under(
        policies: &'a Policies,
        head: &'a [u8],
    ) -> impl Iterator<Item = Self> {
        let heads = &policies.stream_heads;
        let above = std::iter::successors(heads.parent(head), |it| heads.parent(it.0));
        above
            .filter(|(_, (_, rule))| rule.shape() != FeedShape::Single)
            .chain(heads.under(head))
            .map(|(_, (prefix, rule))| Self { prefix, rule })
    }

    /// Whether keys that begin with these bytes can be among those of this feed.
    #[must_use]
    pub fn has_keys_under(self, policies: &Policies, head: &[u8]) -> bool {
        self.prefix.starts_with(head)
            || Feed::of(policies, head).is_some_and(|it| it.prefix == self.prefix)
    }

    /// Refuses a prefix with a home of its own that would have keys without their stream, or a stream
    /// without all its keys.
    pub fn check_prefix(self, policies: &Policies, prefix: &[u8]) -> Result<(), PolicyError> {
        let head = self.rule.head();
        let has_some_streams = self.rule.shape() == FeedShape::PerRange && prefix.starts_with(head);
        let is_parted = match head.starts_with(prefix) {
            true => !self.prefix.starts_with(prefix),
            false => has_some_streams || self.has_keys_under(policies, prefix),
        };
        self.refuse_if(is_parted, prefix, |prefix| {
            format!(
                "the prefix '{prefix}' could move without the rest. Its keys need a FEED of their \
                 own, and only that may have a stream that begins with '{prefix}'"
            )
        })
    }

    /// Refuses that the prefix which has the keys and streams of this feed is spread, unless each key
    /// shares a range with its stream.
    pub fn check_spread(self, prefix: &[u8]) -> Result<(), PolicyError> {
        let has_tag = tag_of(self.prefix).is_some_and(|it| tag_of(self.rule.head()) == Some(it));
        let is_parted = !has_tag && self.rule.shape() != FeedShape::PerRange;
        self.refuse_if(is_parted, prefix, |prefix| {
            format!(
                "spreading '{prefix}' divides them by slot. End the name of the stream with {{*}} \
                 to get one for each range of slots"
            )
        })
    }

    /// Refuses children of this parent that would have keys without their stream.
    pub fn check_children(
        self,
        policies: &Policies,
        parent: &[u8],
        delimiter: u8,
    ) -> Result<(), PolicyError> {
        let child = |key| child_at(parent, delimiter, key);
        let is_whole = match self.rule.shape() {
            _ if !self.has_keys_under(policies, parent) => true,
            FeedShape::PerChild { delimiter: own, .. } => (self.prefix, own) == (parent, delimiter),
            _ => child(self.prefix).is_some_and(|it| child(self.rule.head()) == Some(it)),
        };
        self.refuse_if(!is_whole, parent, |parent| {
            format!(
                "the children of '{parent}' have homes of their own. Give each a stream, with FEED \
                 {parent}*{}changes on '{parent}'",
                delimiter.escape_ascii()
            )
        })?;
        self.check_prefix(policies, parent)
    }

    /// Refuses that a prefix with keys of this feed is open.
    pub fn check_open(self, policies: &Policies, prefix: &[u8]) -> Result<(), PolicyError> {
        match self.has_keys_under(policies, prefix) {
            true => Err(PolicyError(format!(
                "{self} does not go together with an open prefix '{}', whose changes have no order",
                prefix.escape_ascii()
            ))),
            false => Ok(()),
        }
    }

    fn refuse_if(
        self,
        is_parted: bool,
        prefix: &[u8],
        reason: impl FnOnce(&dyn fmt::Display) -> String,
    ) -> Result<(), PolicyError> {
        match is_parted {
            true => Err(PolicyError(format!(
                "{self} needs its keys in one group with their stream, but {}",
                reason(&prefix.escape_ascii())
            ))),
            false => Ok(()),
        }
    }
}

/// As errors name it: `FEED eu:changes of 'eu:doc:'`.
impl fmt::Display for Feed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (stream, prefix) = (self.rule.stream.escape_ascii(), self.prefix.escape_ascii());
        write!(f, "FEED {stream} of '{prefix}'")
    }
}

/// The options of `PREFIX SET` that set it.
impl fmt::Display for FeedRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The console splits rules at spaces.
        let stream = self.stream.escape_ascii().to_string().replace(' ', "\\x20");
        let quote = if stream.contains('\\') { "\"" } else { "" };
        write!(f, "FEED {quote}{stream}{quote} MAXLEN {}", self.max_len)?;
        if let Some(bytes) = self.max_bytes {
            write!(f, " MAXBYTES {bytes}")?;
        }
        self.value_bytes
            .map_or(Ok(()), |it| write!(f, " VALUES {it}"))
    }
}
