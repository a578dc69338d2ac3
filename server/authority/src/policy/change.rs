//! [`PolicyChange`]: the options of `PREFIX SET` that add, replace or remove rules.

use std::time::Duration;

use super::{
    Each, FeedRule, LimitChange, Policy, PolicyError, Readers, parse_bytes, parse_duration_in,
};

/// The words with which a rule begins.
const RULE_NAMES: [&str; 10] = [
    "WITHIN",
    "READERS",
    "EACH",
    "FOLLOW",
    "FEED",
    "MAXMEMORY",
    "MAXMEMORY-POLICY",
    "MAXOPS",
    "MAXDISK",
    "STORE",
];

/// The longest period of `FOLLOW`: a week.
const PERIOD_SECONDS_MAX: u32 = 7 * 24 * 3600;

/// `MAXLEN` of a feed, unless it is given.
const USUAL_FEED_LEN: u64 = 100_000;
/// The size behind `VALUES`, unless it is given, and at most.
const USUAL_VALUE_BYTES: u32 = 4096;
const VALUE_BYTES_MAX: u32 = 1 << 20;

/// What to do with each kind of rule: `None` leaves it, and `Some(None)` removes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::option_option, reason = "to leave a rule is not to remove it")]
pub struct PolicyChange {
    pub within: Option<Option<Vec<String>>>,
    pub readers: Option<Option<Readers>>,
    pub delimiter: Option<Option<u8>>,
    pub follow_seconds: Option<Option<u32>>,
    pub feed: Option<Option<FeedRule>>,
    pub limits: LimitChange,
}

/// Whether a rule begins with this word.
#[must_use]
pub fn is_rule_name(word: &[u8]) -> bool {
    RULE_NAMES.iter().any(|name| is(word, name))
}

impl PolicyChange {
    /// Parses options. A word that names a region is no keyword where a region may stand: `WITHIN no`
    /// must not remove the rule in a cluster with nodes in Norway.
    ///
    /// # Errors
    /// The words are anything else.
    pub fn parse(
        mut words: &[&[u8]],
        is_region: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Self, PolicyError> {
        let mut change = Self::default();
        while let Some((name, rest)) = words.split_first() {
            words = rest;
            let is_repeated = if is(name, "WITHIN") {
                let regions = take_regions(&mut words, "WITHIN", is_region)?;
                change.within.replace(regions).is_some()
            } else if is(name, "READERS") {
                let readers = take_regions(&mut words, "READERS", is_region)?.map(|regions| {
                    let is_fresh = take_keyword(&mut words, "FRESH");
                    Readers { regions, is_fresh }
                });
                change.readers.replace(readers).is_some()
            } else if is(name, "EACH") {
                change
                    .delimiter
                    .replace(take_delimiter(&mut words)?)
                    .is_some()
            } else if is(name, "FOLLOW") {
                change
                    .follow_seconds
                    .replace(take_seconds(&mut words)?)
                    .is_some()
            } else if is(name, "FEED") {
                change.feed.replace(take_feed(&mut words)?).is_some()
            } else {
                let taken = change.limits.take(name, &mut words)?;
                taken.ok_or_else(|| PolicyError::unexpected(name))?
            };
            if is_repeated {
                let name = name.to_ascii_uppercase();
                return Err(PolicyError(format!(
                    "{} is given twice",
                    name.escape_ascii()
                )));
            }
        }
        Ok(change)
    }

    /// Returns the change that gives a prefix without rules this policy.
    #[must_use]
    pub fn of(policy: &Policy) -> Self {
        Self {
            within: policy.within.clone().map(Some),
            readers: policy.readers.clone().map(Some),
            delimiter: policy.each.map(|it| Some(it.delimiter)),
            follow_seconds: policy.each.map(|it| it.follow_seconds),
            feed: policy.feed.clone().map(Some),
            limits: LimitChange::of(policy.limits),
        }
    }

    /// Returns the change that reverts this one on a prefix that had the policy `old`.
    #[must_use]
    pub fn inverse(&self, old: &Policy) -> Self {
        // `EACH`, `FOLLOW` and the limits depend on each other, so they are restored together.
        let is_linked = self.delimiter.is_some()
            || self.follow_seconds.is_some()
            || self.limits != LimitChange::default();
        Self {
            within: self.within.as_ref().map(|_| old.within.clone()),
            readers: self.readers.as_ref().map(|_| old.readers.clone()),
            feed: self.feed.as_ref().map(|_| old.feed.clone()),
            delimiter: is_linked.then_some(old.each.map(|it| it.delimiter)),
            follow_seconds: is_linked.then_some(old.each.and_then(|it| it.follow_seconds)),
            limits: match is_linked {
                true => LimitChange::replacing_all(old.limits),
                false => LimitChange::default(),
            },
        }
    }

    /// Returns the regions that it names.
    pub fn regions(&self) -> impl Iterator<Item = &str> {
        let readers = self.readers.iter().flatten().map(|it| &it.regions);
        let lists = self.within.iter().flatten().chain(readers);
        lists.flatten().map(String::as_str)
    }

    /// Returns the changed policy.
    ///
    /// # Errors
    /// It would have `FOLLOW` without `EACH`, or limits that are incomplete.
    pub fn apply(&self, old: Policy) -> Result<Policy, PolicyError> {
        let delimiter = self.delimiter.unwrap_or(old.each.map(|it| it.delimiter));
        if delimiter.is_none() && self.follow_seconds.flatten().is_some() {
            return Err(PolicyError(
                "FOLLOW moves the children of a prefix, so the same prefix needs EACH".to_owned(),
            ));
        }
        let followed = old.each.and_then(|it| it.follow_seconds);
        let changes_each = delimiter != old.each.map(|it| it.delimiter);
        Ok(Policy {
            limits: self.limits.apply(old.limits, changes_each)?,
            within: self.within.clone().unwrap_or(old.within),
            readers: self.readers.clone().unwrap_or(old.readers),
            feed: self.feed.clone().unwrap_or(old.feed),
            each: delimiter.map(|delimiter| Each {
                delimiter,
                follow_seconds: self.follow_seconds.unwrap_or(followed),
            }),
        })
    }
}

impl PolicyError {
    fn unexpected(word: &[u8]) -> Self {
        let shown = word[..word.len().min(64)].escape_ascii();
        Self(match is(word, "FRESH") {
            true => "FRESH follows the regions of READERS, as in READERS us ap FRESH".to_owned(),
            false if is(word, "MAXLEN") || is(word, "MAXBYTES") || is(word, "VALUES") => {
                format!("{shown} follows the stream of FEED, once")
            }
            false => format!("expected one of {}, not '{shown}'", RULE_NAMES.join(", ")),
        })
    }
}

fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

fn take_keyword(words: &mut &[&[u8]], keyword: &str) -> bool {
    let is_there = words.first().is_some_and(|word| is(word, keyword));
    *words = &words[usize::from(is_there)..];
    is_there
}

fn take_regions(
    words: &mut &[&[u8]],
    rule: &str,
    is_region: &dyn Fn(&[u8]) -> bool,
) -> Result<Option<Vec<String>>, PolicyError> {
    if !words.first().is_some_and(|it| is_region(it)) && take_keyword(words, "NO") {
        return Ok(None);
    }
    let is_keyword = |word: &[u8]| (is_rule_name(word) || is(word, "FRESH")) && !is_region(word);
    let (named, rest) = words.split_at(words.iter().take_while(|it| !is_keyword(it)).count());
    *words = rest;
    let mut regions = Vec::from_iter(named.iter().map(|it| it.escape_ascii().to_string()));
    regions.sort_unstable();
    regions.dedup();
    match regions.is_empty() {
        true => Err(PolicyError(format!("{rule} needs regions, or NO"))),
        false => Ok(Some(regions)),
    }
}

fn take_delimiter(words: &mut &[&[u8]]) -> Result<Option<u8>, PolicyError> {
    match words.split_off_first().copied() {
        Some([delimiter]) => Ok(Some(*delimiter)),
        Some(word) if is(word, "NO") => Ok(None),
        _ => Err(PolicyError(
            "EACH needs the one byte with which a child ends, as in EACH \":\", or NO".to_owned(),
        )),
    }
}

fn take_seconds(words: &mut &[&[u8]]) -> Result<Option<u32>, PolicyError> {
    if take_keyword(words, "NO") {
        return Ok(None);
    }
    let period = String::from_utf8_lossy(words.split_off_first().copied().unwrap_or_default());
    let seconds = match parse_duration_in(&period, Duration::from_secs(1)) {
        Some(count) => count.and_then(|it| it.try_into().ok()),
        None => period.parse().ok(),
    };
    match seconds {
        Some(seconds @ 1..=PERIOD_SECONDS_MAX) => Ok(Some(seconds)),
        _ => Err(PolicyError(format!(
            "FOLLOW needs 1 to {PERIOD_SECONDS_MAX} seconds, or NO"
        ))),
    }
}

fn take_feed(words: &mut &[&[u8]]) -> Result<Option<FeedRule>, PolicyError> {
    if take_keyword(words, "NO") {
        return Ok(None);
    }
    let stream = words.split_off_first().filter(|it| !it.is_empty());
    let stream =
        stream.ok_or_else(|| PolicyError("FEED needs the key of a stream, or NO".to_owned()))?;
    let (mut max_len, mut max_bytes, mut value_bytes) = (None, None, None);
    loop {
        if max_len.is_none() && take_keyword(words, "MAXLEN") {
            take_keyword(words, "~");
            max_len = Some(take_number::<i64>(words).unwrap_or(0).max(0).unsigned_abs());
        } else if max_bytes.is_none() && take_keyword(words, "MAXBYTES") {
            max_bytes = Some(take_feed_size(words)?);
        } else if value_bytes.is_none() && take_keyword(words, "VALUES") {
            let has_size = words
                .first()
                .is_some_and(|it| !is_rule_name(it) && !is(it, "MAXLEN") && !is(it, "MAXBYTES"));
            value_bytes = Some(match has_size {
                true => take_number(words).unwrap_or(0),
                false => USUAL_VALUE_BYTES,
            });
        } else {
            break;
        }
    }
    match (max_len.unwrap_or(USUAL_FEED_LEN), value_bytes) {
        (0, _) => Err(PolicyError(
            "MAXLEN needs a positive number of entries".to_owned(),
        )),
        (max_len, None | Some(1..=VALUE_BYTES_MAX)) => Ok(Some(FeedRule {
            stream: stream.to_vec(),
            max_len,
            max_bytes,
            value_bytes,
        })),
        _ => Err(PolicyError(format!(
            "VALUES takes 1 to {VALUE_BYTES_MAX} bytes"
        ))),
    }
}

fn take_feed_size(words: &mut &[&[u8]]) -> Result<u64, PolicyError> {
    let size = words
        .split_off_first()
        .and_then(|it| parse_bytes(std::str::from_utf8(it).ok()?));
    size.filter(|it| *it > 0)
        .ok_or_else(|| PolicyError("MAXBYTES needs a size above 0, as in 10mb".to_owned()))
}

fn take_number<T: std::str::FromStr>(words: &mut &[&[u8]]) -> Option<T> {
    std::str::from_utf8(words.split_off_first()?)
        .ok()?
        .parse()
        .ok()
}
