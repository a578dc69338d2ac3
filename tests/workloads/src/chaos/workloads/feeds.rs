//! A mirror that is built from a feed equals the keys, and gets each change once and in order.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::{Workload, WorkloadKind, pick};
use crate::chaos::caller::{Answer, Caller};
use crate::chaos::context::Context;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "feeds",
    fits: |_| true,
    set_up,
};

const KEYS_PER_FEED: usize = 4;
/// The client that keeps the mirrors. The others write.
const CONSUMER: usize = 0;

struct Feeds(Vec<Feed>);

struct Feed {
    stream: String,
    keys: Vec<String>,
    mirror: Mutex<Mirror>,
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    let mut feeds = Vec::new();
    // The hash tag keeps keys and stream together in a spread prefix.
    for stem in context.keys("{fed}") {
        let stream = format!("{stem}changes");
        context.order(&format!("PREFIX SET {stem}key FEED {stream} VALUES"))?;
        let keys = (0..KEYS_PER_FEED)
            .map(|it| format!("{stem}key{it}"))
            .collect();
        feeds.push(Feed {
            stream,
            keys,
            mirror: Mutex::default(),
        });
    }
    Ok(Box::new(Feeds(feeds)))
}

impl Workload for Feeds {
    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        if client == CONSUMER {
            return pick(&self.0, rng).consume(caller);
        }
        let mut feeds = rng.choose_multiple(&self.0, 2);
        rng.shuffle(&mut feeds);
        let keys = [0, 1].map(|it| pick(&feeds[it].keys, rng));
        let ([key, other], invoked) = (keys, caller.context.now());
        let value = format!(
            "{client}-{invoked}{}",
            ".".repeat(*pick(&[0, 0, 2000], rng))
        );
        let (line, keys_set) = match rng.u8(..8) {
            0 => (format!("DEL {key} {other}"), 0),
            1 => (format!("COPY {key} {other} REPLACE"), 0),
            2 => (format!("APPEND {key} +"), 0),
            3 => (format!("MSET {key} {value} {other} {value}"), 2),
            4 => (format!("SET {key} {value} PX {}", rng.u32(1..500)), 1),
            _ => (format!("SET {key} {value}"), 1),
        };
        for (feed, key) in feeds.iter().zip(keys).take(keys_set) {
            feed.mirror.lock().note_sent(key, &value, invoked);
        }
        let answer = caller.run(&line);
        for feed in &feeds[..keys_set] {
            feed.mirror
                .lock()
                .note_answer(&value, &answer, caller.context.now())?;
        }
        Ok(answer.is_ok())
    }

    fn check(&self, context: &Context) -> Result<()> {
        let mut caller = Caller::new(context, KIND.name, 1).without_complaints();
        self.0.iter().try_for_each(|feed| {
            context.eventually("the last entries of a feed", || {
                match feed.consume(&mut caller) {
                    Ok(true) => feed.mirror.lock().check_complete().map(Ok),
                    Ok(false) => bail!("{} is not served", feed.stream),
                    Err(violation) => Ok(Err(violation)),
                }
            })?
        })
    }
}

impl Feed {
    /// Reads the new entries and the keys at one instant, and compares them.
    fn consume(&self, caller: &mut Caller<'_>) -> Result<bool> {
        let position = self
            .mirror
            .lock()
            .position
            .clone()
            .unwrap_or("0".to_owned());
        let read_entries = ["XREAD", "STREAMS", &self.stream, &position].map(String::from);
        let read_keys = [&["MGET".to_owned()], &self.keys[..]].concat();
        let Ok(reply) = caller.transaction(&[read_entries.to_vec(), read_keys]) else {
            return Ok(false);
        };
        let [
            streams @ (Value::List(_) | Value::Null),
            Value::List(values),
        ] = reply.list()
        else {
            bail!("reading {} gave {reply:?}", self.stream);
        };
        let mut mirror = self.mirror.lock();
        for entry in streams.list().iter().flat_map(|it| it.list()[1].list()) {
            let (id, fields) = (entry.list()[0].text(), entry.list()[1].list());
            let fields = fields
                .chunks(2)
                .map(|it| (it[0].text(), it[1].text()))
                .collect();
            mirror
                .apply(&id, &fields)
                .with_context(|| format!("entry {id} of {}", self.stream))?;
        }
        self.keys
            .iter()
            .zip(values)
            .try_for_each(|(key, value)| mirror.compare(key, value))?;
        drop(mirror);
        Ok(caller
            .call(&["XTRIM", &self.stream, "MINID", &position])
            .is_ok())
    }
}

#[derive(Default)]
struct Mirror {
    position: Option<String>,
    keys: BTreeMap<String, MirroredKey>,
    /// The writes that the feed has yet to show, by their unique values.
    awaited: BTreeMap<String, AwaitedWrite>,
}

struct MirroredKey {
    value: Value,
    expires: bool,
    /// True if a read has found it expired, which the feed reports a little later.
    has_vanished: bool,
}

struct AwaitedWrite {
    key: String,
    invoked: u64,
    acknowledged: Option<u64>,
}

impl Mirror {
    fn note_sent(&mut self, key: &str, value: &str, invoked: u64) {
        let write = AwaitedWrite {
            key: key.to_owned(),
            invoked,
            acknowledged: None,
        };
        self.awaited.insert(value.to_owned(), write);
    }

    fn note_answer(&mut self, value: &str, answer: &Answer, now: u64) -> Result<()> {
        match (answer, self.awaited.get_mut(value)) {
            (Ok(_), Some(write)) => write.acknowledged = Some(now),
            (Err(failure), _) if !failure.may_have_run => {
                self.awaited
                    .remove(value)
                    .context("a refused write is in the feed")?;
            }
            _ => {}
        }
        Ok(())
    }

    fn apply(&mut self, id: &str, fields: &BTreeMap<String, String>) -> Result<()> {
        let event = fields.get("event").context("it has no event")?;
        let Some(previous) = self.position.replace(id.to_owned()) else {
            ensure!(event == "start", "the feed begins with {event}");
            return Ok(());
        };
        ensure!(
            sequence_number(id)? == sequence_number(&previous)? + 1,
            "it follows {previous}"
        );
        let key = fields
            .get("key")
            .with_context(|| format!("a mark {event} without a cause"))?;
        let has_vanished = self.keys.remove(key).is_some_and(|it| it.has_vanished);
        ensure!(
            !has_vanished || event == "expired",
            "the expiry of {key} is missing before {event}"
        );
        let Some(value) = fields.get("value") else {
            return Ok(());
        };
        if event == "set" {
            let write = self.awaited.remove(value);
            let write = write.with_context(|| format!("{value:.20} is doubled, or was refused"))?;
            for (earlier, other) in self.awaited.iter().filter(|it| it.1.key == *key) {
                let is_concurrent = other.acknowledged.is_none_or(|it| it >= write.invoked);
                ensure!(is_concurrent, "{earlier:.20} is missing before {value:.20}");
            }
        }
        let (value, expires) = (Value::bytes(value), fields.contains_key("expires"));
        self.keys.insert(
            key.clone(),
            MirroredKey {
                value,
                expires,
                has_vanished: false,
            },
        );
        Ok(())
    }

    fn compare(&mut self, key: &str, actual: &Value) -> Result<()> {
        match self.keys.get_mut(key) {
            Some(mirrored) if mirrored.expires && *actual == Value::Null => {
                mirrored.has_vanished = true
            }
            mirrored => {
                let value = mirrored.map_or(&Value::Null, |it| &it.value);
                ensure!(
                    value == actual,
                    "{key} is '{:.20}', but '{:.20}' in the mirror",
                    actual.text(),
                    value.text()
                );
            }
        }
        Ok(())
    }

    fn check_complete(&self) -> Result<()> {
        for (value, write) in &self.awaited {
            ensure!(
                write.acknowledged.is_none(),
                "{value:.20} of {} is missing",
                write.key
            );
        }
        for (key, mirrored) in &self.keys {
            ensure!(!mirrored.has_vanished, "the expiry of {key} is missing");
        }
        Ok(())
    }
}

fn sequence_number(id: &str) -> Result<u64> {
    Ok(id.split_once('-').context("a malformed ID")?.1.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, strings};

    /// The mirror of these entries, after a key was set to `a` and then to `b`.
    fn mirror_of(entries: &[(&str, &str)]) -> Result<Mirror> {
        let mut mirror = Mirror {
            position: Some("0-1".to_owned()),
            ..Mirror::default()
        };
        for (value, at) in [("a", 1), ("b", 2)] {
            mirror.note_sent("k", value, at);
            mirror.note_answer(value, &Ok(Value::ok()), at)?;
        }
        for (id, value) in entries {
            let fields = [
                ("event", "set"),
                ("key", "k"),
                ("value", value),
                ("expires", "9"),
            ];
            mirror.apply(
                id,
                &fields.map(|it| (it.0.to_owned(), it.1.to_owned())).into(),
            )?;
        }
        Ok(mirror)
    }

    #[test]
    fn lost_doubled_and_reordered_changes_are_found() {
        assert!(mirror_of(&[("0-3", "a")]).is_err());
        assert!(mirror_of(&[("0-2", "b")]).is_err());
        assert!(mirror_of(&[("0-2", "a"), ("0-3", "a")]).is_err());
        assert!(
            mirror_of(&[("0-2", "a")])
                .unwrap()
                .check_complete()
                .is_err()
        );
    }

    #[test]
    fn a_different_value_and_an_unreported_expiry_are_found() {
        let mut mirror = mirror_of(&[("0-2", "a"), ("0-3", "b")]).unwrap();
        mirror.check_complete().unwrap();
        assert!(mirror.compare("k", &Value::bytes("a")).is_err());
        mirror.compare("k", &Value::Null).unwrap();
        assert!(mirror.check_complete().is_err());
    }

    /// Lets a mirror consume one entry about a key that is absent.
    fn consume(mirror: Mirror, event: &str) -> Result<bool> {
        let entry = Value::List(vec![
            Value::bytes("0-3"),
            strings(&["event", event, "key", "k"]),
        ]);
        let stream = Value::List(vec![Value::bytes("feed"), Value::List(vec![entry])]);
        let mock = Mock::always(Value::List(
            [stream, Value::Null].map(|it| Value::List(vec![it])).into(),
        ));
        let feed = Feed {
            stream: "feed".into(),
            keys: vec!["k".into()],
            mirror: Mutex::new(mirror),
        };
        feed.consume(&mut mock.caller())
    }

    #[test]
    fn a_missing_start_and_a_skipped_expiry_are_found() {
        assert!(consume(Mirror::default(), "start").unwrap());
        assert_fails(consume(Mirror::default(), "del"), "begins with del");
        let after_expiry = |event| {
            let mut mirror = mirror_of(&[("0-2", "a")]).unwrap();
            mirror.compare("k", &Value::Null).unwrap();
            consume(mirror, event)
        };
        assert!(after_expiry("expired").unwrap());
        assert_fails(after_expiry("del"), "expiry of k is missing before del");
    }

    #[test]
    fn the_refusal_of_a_write_in_the_feed_is_found() {
        let refusal = Mock::always(Value::Error("TRYAGAIN".into()))
            .caller()
            .run("SET k a");
        let mut mirror = mirror_of(&[("0-2", "a")]).unwrap();
        mirror.note_answer("b", &refusal, 3).unwrap();
        assert_fails(
            mirror.note_answer("a", &refusal, 3),
            "a refused write is in the feed",
        );
    }
}
