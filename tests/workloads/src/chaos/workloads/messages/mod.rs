//! A subscriber that stays connected gets messages and keyspace events once and in order.
//!
//! Each *topic* has one publisher, which numbers its messages. `delivery` judges what has arrived.

mod delivery;

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bailiwick_harness::client::{Address, Client, Value, request};
use fastrand::Rng;
use parking_lot::Mutex;

use self::delivery::{Arrival, Deliveries, Medium, Publication, Subscription, Topic};
use super::support::{is_relapse_of_released, upgraded_at};
use super::{Workload, WorkloadKind, some_nodes};
use crate::chaos::caller::{Caller, TIMEOUT};
use crate::chaos::context::Context;
use crate::chaos::excuses::Episode;
use crate::chaos::features::{FIXED_GROUPS, Shape};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "messages",
    fits: |_| true,
    set_up,
};

/// The first clients subscribe, and the others publish.
const SUBSCRIBERS: usize = 4;
const PUBLISHERS: usize = 3;
/// The subscriber that sometimes leaves and returns.
const RESTLESS_SUBSCRIBER: usize = 0;
/// In the name of a channel or key, this is followed by `topic-number`.
const LABEL: &str = "{told}";
const SCRIPT: &str =
    "for _, key in ipairs(KEYS) do redis.call('INCR', key) end redis.call('PUBLISH', ARGV[1], '')";

struct Messages {
    topics: Mutex<Vec<Topic>>,
    subscribers: [Mutex<Subscriber>; SUBSCRIBERS],
}

fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
    let topic = |medium, home, is_ordered| Topic {
        medium,
        home,
        is_ordered,
        publications: Vec::new(),
    };
    let mut topics = vec![
        topic(Medium::Publish, "", true),
        topic(Medium::Publish, "", true),
        topic(Medium::ScriptAcrossGroups, "a:", false),
    ];
    for home in context.homes() {
        let is_fixed = FIXED_GROUPS.iter().any(|it| it.1 == home);
        topics.extend([Medium::Script, Medium::Event].map(|it| topic(it, home, is_fixed)));
    }
    rng.shuffle(&mut topics);
    Ok(Box::new(Messages {
        topics: Mutex::new(topics),
        subscribers: Default::default(),
    }))
}

impl Workload for Messages {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, SUBSCRIBERS + PUBLISHERS, rng)
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let Some(subscriber) = self.subscribers.get(client) else {
            self.publish(client - SUBSCRIBERS, caller, rng);
            // Only a message that arrives is progress.
            return Ok(false);
        };
        let mut subscriber = subscriber.lock();
        if client == RESTLESS_SUBSCRIBER && rng.u8(..100) == 0 {
            subscriber.leave(caller.context.now());
            thread::sleep(Duration::from_millis(rng.u64(..300)));
        }
        if subscriber.connection.is_none() {
            subscriber.subscribe(caller);
        }
        subscriber.listen(caller.context)
    }

    fn check(&self, context: &Context) -> Result<()> {
        let (topics, episodes) = (self.topics.lock(), context.episodes.lock().clone());
        let deliveries = Deliveries {
            topics: &topics,
            episodes: &episodes,
            upgraded_at: upgraded_at(context),
            is_ring: context.scenario.has("ring"),
        };
        for subscriber in &self.subscribers {
            let mut subscriber = subscriber.lock();
            subscriber
                .subscriptions
                .iter()
                .try_for_each(|it| deliveries.check(it, false))?;
            context.eventually("the last messages", || match subscriber.listen(context) {
                Ok(_) => subscriber
                    .subscriptions
                    .last()
                    .map_or(Ok(()), |it| deliveries.check(it, it.ended.is_none()))
                    .map(Ok),
                Err(violation) => Ok(Err(violation)),
            })??;
        }
        Ok(())
    }
}

impl Messages {
    fn publish(&self, publisher: usize, caller: &mut Caller<'_>, rng: &mut Rng) {
        let topics = self.topics.lock();
        let index = rng
            .choice((publisher..topics.len()).step_by(PUBLISHERS))
            .expect("each publisher has topics");
        let numbers = (topics[index].publications.len()..).take(rng.usize(1..=3));
        let lines = Vec::from_iter(
            numbers.map(|it| command(&topics[index], &format!("{LABEL}{index}-{it}"))),
        );
        drop(topics);
        let invoked = caller.context.now();
        for answer in caller.pipeline(&lines) {
            self.topics.lock()[index].publications.push(Publication {
                node: caller.node,
                invoked,
                is_acknowledged: answer.is_ok(),
                is_refused: answer.is_err_and(|it| !it.may_have_run),
            });
        }
    }
}

fn command(topic: &Topic, label: &str) -> Vec<String> {
    let (counter, key) = (
        format!("{}messages-sent", topic.home),
        format!("{}{label}", topic.home),
    );
    let words: &[&str] = match topic.medium {
        Medium::Publish => &["PUBLISH", label, ""],
        Medium::Script => &["EVAL", SCRIPT, "1", &counter, label],
        Medium::ScriptAcrossGroups => &["EVAL", SCRIPT, "2", &counter, "b:messages-sent", label],
        Medium::Event => &["SET", &key, "", "PX", "500"],
    };
    words.iter().map(ToString::to_string).collect()
}

#[derive(Default)]
struct Subscriber {
    /// That of the last subscription. It outlives the client's thread, for the last messages.
    connection: Option<Client>,
    subscriptions: Vec<Subscription>,
}

impl Subscriber {
    fn subscribe(&mut self, caller: &mut Caller<'_>) {
        let (context, node, invoked) = (caller.context, caller.node, caller.context.now());
        let connect = || {
            let mut connection = Client::connect(&Address::Tcp(context.addresses[&node]))?;
            connection.set_timeout(TIMEOUT)?;
            // A node refuses the PING while it loads, and forgets the setting at a restart.
            for line in ["PING", "CONFIG SET notify-keyspace-events K$"] {
                let reply = connection.run(line)?;
                ensure!(matches!(reply, Value::Status(_)), "{line} gave {reply:?}");
            }
            connection.send(&request([
                "PSUBSCRIBE",
                &format!("{LABEL}*"),
                &format!("__keyspace@0__:*{LABEL}*"),
            ]))?;
            Ok(connection)
        };
        match connect() {
            Ok(connection) => {
                self.connection = Some(connection);
                self.subscriptions.push(Subscription {
                    node,
                    invoked,
                    ..Subscription::default()
                });
            }
            Err(error) => drop(caller.note_broken("subscribing", invoked, &error)),
        }
    }

    fn leave(&mut self, now: u64) {
        self.connection = None;
        if let Some(subscription) = self.subscriptions.last_mut() {
            subscription.ended.get_or_insert(now);
        }
    }

    /// Takes all that arrives before the reply to a PING. Returns whether there were messages.
    fn listen(&mut self, context: &Context) -> Result<bool> {
        let (Some(connection), Some(subscription)) =
            (&mut self.connection, self.subscriptions.last_mut())
        else {
            return Ok(false);
        };
        let (node, known) = (subscription.node, subscription.arrivals.len());
        let mut received = connection
            .send(&request(["PING"]))
            .and_then(|()| connection.read());
        while let Ok(push) = &received {
            let words = Vec::from_iter(push.list().iter().map(Value::text));
            match Vec::from_iter(words.iter().map(String::as_str))[..] {
                ["pong", _] => {
                    subscription.last_pong = context.now();
                    return Ok(subscription.arrivals.len() > known);
                }
                [] if is_relapse_of_released(context, &push.text()) => return Ok(false),
                [] if is_early(context, subscription, &push.text()) => {
                    received = connection.read();
                    ensure!(received.is_err(), "a refused subscriber stays connected");
                    break;
                }
                ["psubscribe", ..] => subscription.confirmed = Some(context.now()),
                ["pmessage", _, channel, "" | "set"] => {
                    let numbers = channel
                        .split_once(LABEL)
                        .and_then(|it| it.1.split_once('-'));
                    let (topic, number) =
                        numbers.with_context(|| format!("a message of {channel}"))?;
                    subscription.arrivals.push(Arrival {
                        topic: topic.parse()?,
                        number: number.parse()?,
                        at: context.now(),
                    });
                }
                _ => bail!("a subscriber got {push:?}"),
            }
            context.log(format_args!("subscriber@{node}: {} {}", words[0], words[2]));
            received = connection.read();
        }
        let error = received.expect_err("only an error ends the loop");
        context.log(format_args!("subscriber@{node}: {error:#}"));
        let is_timeout = error
            .downcast_ref::<std::io::Error>()
            .is_some_and(|it| it.kind() == std::io::ErrorKind::WouldBlock);
        ensure!(!is_timeout, "a subscriber got no reply");
        subscription.was_disconnected = true;
        self.leave(context.now());
        Ok(false)
    }
}

/// Whether this error may refuse a subscription at a node that has just started. The node waits two
/// seconds for a peer that is down, which only a short `request-timeout` cuts off.
fn is_early(context: &Context, subscription: &Subscription, error: &str) -> bool {
    let has_restarted = |episode: &Episode| {
        episode.impact.killed.contains(&subscription.node)
            && episode.overlaps(subscription.invoked, context.now())
    };
    error.starts_with("LOADING")
        && subscription.confirmed.is_none()
        && context.scenario.has("impatient")
        && context.episodes.lock().iter().any(has_restarted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, episode};

    #[test]
    fn only_a_node_that_has_just_started_may_turn_a_subscriber_away() {
        let new = |invoked, confirmed| Subscription {
            node: 1,
            invoked,
            confirmed,
            ..Subscription::default()
        };
        for (features, killed, subscription, is_accepted) in [
            ("impatient", 1, new(0, None), true),
            ("impatient", 2, new(0, None), false),
            ("impatient", 1, new(60_000_000, None), false),
            ("impatient", 1, new(0, Some(1)), false),
            ("one-node", 1, new(0, None), false),
        ] {
            let mock = Mock::new(features, |_, _| Value::Null);
            mock.episodes.lock().push(episode("kill", &[killed]));
            assert_eq!(is_early(&mock, &subscription, "LOADING"), is_accepted);
            assert!(!is_early(&mock, &subscription, "ERR"));
        }
    }

    #[test]
    fn a_silent_node_is_found() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut connection = Client::connect(&Address::Tcp(silent.local_addr().unwrap())).unwrap();
        connection.set_timeout(Duration::from_millis(10)).unwrap();
        let mut subscriber = Subscriber {
            connection: Some(connection),
            subscriptions: vec![Subscription::default()],
        };
        assert_fails(
            subscriber.listen(&Mock::always(Value::Null)),
            "got no reply",
        );
    }
}
