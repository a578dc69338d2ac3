//! Patterns that a node announces ahead of its clients' subscriptions.
//!
//! Task queues and RPC libraries subscribe to a new channel for each reply, such as
//! `celery-task-meta-<id>`, and would wait for the farthest node each time. If subscriptions with
//! one *stem* are short-lived, the node requests all messages of that stem for a while. Long-lived
//! subscriptions do not cause this, since it adds traffic between regions.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// Maximum duration of a short-lived subscription.
const SHORT_LIVED: Duration = Duration::from_secs(2);
/// Time for which a pattern stays after the last short-lived subscription.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// Number of recent subscriptions whose duration is measured.
const RECENT_MAX: usize = 64;
/// Maximum number of patterns. Other nodes match each message against all of them.
const PATTERNS_MAX: usize = 16;
/// Maximum length of a channel that has a stem.
const CHANNEL_MAX_BYTES: usize = 256;

/// The announced patterns, and the subscriptions that may lead to more.
#[derive(Default)]
pub(super) struct ChannelStems {
    recent: VecDeque<RecentSubscription>,
    /// The time at which each pattern expires.
    patterns: BTreeMap<Vec<u8>, Instant>,
}

struct RecentSubscription {
    channel: Box<[u8]>,
    since: Instant,
}

impl ChannelStems {
    /// Notes a channel's first subscriber. True if an announced pattern covers the channel.
    pub(super) fn note_subscribed(&mut self, channel: &[u8], now: Instant) -> bool {
        let Some(pattern) = pattern_of(channel) else {
            return false;
        };
        self.recent.retain(|it| now - it.since <= SHORT_LIVED);
        if self.recent.len() < RECENT_MAX {
            self.recent.push_back(RecentSubscription {
                channel: channel.into(),
                since: now,
            });
        }
        self.has(&pattern)
    }

    /// Notes that a channel has lost its last subscriber. Returns a new pattern to announce.
    pub(super) fn note_unsubscribed(&mut self, channel: &[u8], now: Instant) -> Option<Vec<u8>> {
        let at = self.recent.iter().position(|it| *it.channel == *channel)?;
        let lasted = now - self.recent.remove(at)?.since;
        let pattern = pattern_of(channel).filter(|_| lasted <= SHORT_LIVED)?;
        let is_new = !self.has(&pattern);
        if is_new && self.patterns.len() >= PATTERNS_MAX {
            return None;
        }
        self.patterns.insert(pattern.clone(), now + KEPT_FOR);
        is_new.then_some(pattern)
    }

    /// Removes the patterns that have expired, and returns them.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<Vec<u8>> {
        let expired = self.patterns.iter().filter(|(_, until)| **until <= now);
        let expired = expired.map(|(pattern, _)| pattern.clone()).collect();
        self.patterns.retain(|_, until| *until > now);
        expired
    }

    pub(super) fn has(&self, pattern: &[u8]) -> bool {
        self.patterns.contains_key(pattern)
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = &[u8]> {
        self.patterns.keys().map(Vec::as_slice)
    }
}

/// The pattern for a channel's stem, which is its name without trailing words that look like IDs.
fn pattern_of(channel: &[u8]) -> Option<Vec<u8>> {
    // A pattern for keyspace notifications would send the names of other keys between regions.
    if channel.len() > CHANNEL_MAX_BYTES || channel.starts_with(b"__") {
        return None;
    }
    let is_id = |word: &&[u8]| {
        word.iter().any(u8::is_ascii_digit)
            || word
                .iter()
                .all(|it| it.is_ascii_hexdigit() || !it.is_ascii_alphabetic())
    };
    let words = channel.split_inclusive(|it| !it.is_ascii_alphanumeric());
    let id_bytes: usize = words.rev().take_while(is_id).map(<[u8]>::len).sum();
    let mut pattern = Vec::new();
    for byte in &channel[..channel.len() - id_bytes] {
        pattern.extend(b"*?[\\".contains(byte).then_some(b'\\'));
        pattern.push(*byte);
    }
    pattern.push(b'*');
    (id_bytes < channel.len()).then_some(pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stem_lacks_the_trailing_ids() {
        for (channel, pattern) in [
            (
                "eu1:celery-task-meta-0b1c2d3e-abcd-4f00",
                Some("eu1:celery-task-meta-*"),
            ),
            ("lock:{order:17}", Some("lock:{order:*")),
            ("why?[1]", Some("why\\?*")),
            ("news", Some("news*")),
            ("0b1c2d3e-abcd", None),
            ("", None),
            ("__keyspace@0__:user:1", None),
        ] {
            assert_eq!(
                pattern_of(channel.as_bytes()),
                pattern.map(Vec::from),
                "{channel}"
            );
        }
    }

    #[test]
    fn only_short_subscriptions_add_a_pattern_and_it_expires() {
        let (mut stems, start) = (ChannelStems::default(), Instant::now());
        let later = start + 2 * SHORT_LIVED;
        assert!(!stems.note_subscribed(b"reply:1", start));
        assert_eq!(stems.note_unsubscribed(b"reply:1", later), None);
        assert!(!stems.note_subscribed(b"reply:2", later));
        assert_eq!(
            stems.note_unsubscribed(b"reply:2", later).unwrap(),
            b"reply:*"
        );
        assert!(stems.note_subscribed(b"reply:3", later));
        assert!(stems.take_expired(start + KEPT_FOR).is_empty());
        assert_eq!(stems.take_expired(later + KEPT_FOR), [b"reply:*"]);
        assert!(!stems.note_subscribed(b"reply:4", later + KEPT_FOR));
    }
}
