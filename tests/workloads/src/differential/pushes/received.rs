//! What a connection receives during a step, and by how much its pushes may differ from Redis's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bailiwick_harness::client::Value;

/// The name under which the invalidation of all keys is noted.
const ALL_KEYS: &str = "*";

/// A reply or a push.
pub(super) struct Frame {
    /// Its bytes.
    pub(super) text: String,
    pub(super) value: Value,
}

#[derive(Default)]
pub(super) struct Received {
    /// These include the confirmations of subscriptions.
    pub(super) replies: Vec<Frame>,
    /// Their place among the replies is not compared: Redis 7.2 has changed it.
    messages: Vec<Frame>,
    /// For each key, the number of replies before each of its invalidations. Their order, and which
    /// keys share a push, mean nothing to a cache.
    invalidations: BTreeMap<String, Vec<usize>>,
    /// The bytes before the keys of invalidations.
    envelopes: BTreeSet<String>,
    /// True once Redis has run the step. It then sends the invalidations of `BCAST`, which may be due
    /// to any of its commands.
    pub(super) is_past_pipeline: bool,
    transcript: String,
}

/// The circumstances in which pushes may differ.
pub(super) struct Tolerance<'a> {
    /// Each group reports by itself: events of different keys have no order, and a flush invalidates
    /// all keys once for each group.
    pub(super) has_several_groups: bool,
    /// `BCAST` names a key once for each log entry, and in Redis once for each turn of its loop.
    pub(super) is_pipeline: bool,
    /// With `NOLOOP`, a client remains a reader of the keys that it writes. Redis forgets it.
    pub(super) no_loop_keys: Option<&'a BTreeSet<String>>,
}

impl Received {
    pub(super) fn add(&mut self, frame: Frame) {
        self.transcript.push_str(&frame.text);
        let words = Vec::from_iter(frame.value.list().iter().map(Value::text));
        match Vec::from_iter(words.iter().map(String::as_str))[..] {
            ["invalidate", _] | ["message", "__redis__:invalidate", _] => {
                self.add_invalidation(&frame)
            }
            ["message" | "pmessage" | "smessage", ..] => self.messages.push(frame),
            _ => self.replies.push(frame),
        }
    }

    fn add_invalidation(&mut self, frame: &Frame) {
        let keys = match frame.value.list() {
            [.., Value::List(keys)] => keys.iter().map(Value::text).collect(),
            _ => vec![ALL_KEYS.to_owned()],
        };
        let place = if self.is_past_pipeline {
            1
        } else {
            self.replies.len()
        };
        for key in keys {
            self.invalidations.entry(key).or_default().push(place);
        }
        self.envelopes
            .extend(frame.text.split("\n*").next().map(str::to_owned));
    }

    pub(super) fn invalidates(&self, key: &str) -> bool {
        self.invalidations.contains_key(key)
    }

    /// The keys that are invalidated behind the last reply.
    pub(super) fn invalidated_last(&self) -> impl Iterator<Item = &String> {
        let keys = self.invalidations.iter();
        keys.filter_map(|(key, places)| places.contains(&self.replies.len()).then_some(key))
    }

    /// Takes a key out of the comparison. True if it was invalidated.
    pub(super) fn excuse(&mut self, key: &str) -> bool {
        let was_invalidated = self.invalidations.remove(key).is_some();
        if self.invalidations.is_empty() {
            self.envelopes.clear();
        }
        was_invalidated
    }

    pub(super) fn lacks_pushes_of(&self, redis: &Self) -> bool {
        self.messages.len() < redis.messages.len()
            || redis.invalidations.keys().any(|key| !self.invalidates(key))
    }

    /// Whether all invalidations of the client's own writes are there, and none earlier than from
    /// Redis. They may be later within a pipeline, whose writes share a log entry.
    pub(super) fn invalidates_in_order(&self, redis: &Self, may_be_early: bool) -> bool {
        let mut expected = redis.invalidations.iter();
        expected.all(|(key, theirs)| {
            self.invalidations
                .get(key)
                .is_some_and(|ours| may_be_early || ours[0] >= theirs[0])
        })
    }

    pub(super) fn has_same_pushes(&self, redis: &Self, tolerance: &Tolerance<'_>) -> bool {
        let is_expected = |(key, ours): (&String, &Vec<usize>)| match redis.invalidations.get(key) {
            Some(theirs) => {
                ours.len() == theirs.len()
                    || tolerance.is_pipeline
                    || tolerance.has_several_groups && key == ALL_KEYS
            }
            None => tolerance.no_loop_keys.is_some_and(|it| it.contains(key)),
        };
        !self.lacks_pushes_of(redis)
            && self.invalidations.iter().all(is_expected)
            && self.envelopes.is_superset(&redis.envelopes)
            && self.sorted_messages(tolerance) == redis.sorted_messages(tolerance)
    }

    /// Keeps the order within each subscription; Redis matches patterns in the order of a hash table.
    /// Events come from a group and other messages from a node, so these have no common order.
    fn sorted_messages(&self, tolerance: &Tolerance<'_>) -> Vec<&str> {
        let mut messages = Vec::from_iter(&self.messages);
        messages.sort_by_key(|message| {
            let words = Vec::from_iter(message.value.list().iter().map(Value::text));
            let source = key_of_event(&words)
                .map(|key| tolerance.has_several_groups.then(|| key.to_owned()));
            (words[..2].to_vec(), source)
        });
        messages.iter().map(|it| it.text.as_str()).collect()
    }
}

fn key_of_event(words: &[String]) -> Option<&str> {
    let [channel, payload] = words.last_chunk()?;
    let (space, name) = channel.split_once("__:")?;
    Some(if space.starts_with("__keyspace") {
        name
    } else {
        payload
    })
}

impl fmt::Display for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_length = |line: &str| line.starts_with('$') && line != "$-1";
        let mut lines = self.transcript.lines().filter(|line| !is_length(line));
        lines.try_for_each(|line| write!(f, "{line} "))
    }
}
