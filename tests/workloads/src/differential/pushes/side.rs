//! The connections of a sequence to Redis, or to the nodes of Bailiwick.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Address, Client, Value, decode, request};
use bailiwick_harness::server::{DEADLINE, wait_until};

use super::received::{Frame, Received};
use crate::differential::Step;
use crate::differential::generate::pushes::{KEYS, LISTENER, LISTENER_ID, REDIRECTING};

/// A request whose reply ends what a connection has received. Subscribers may send it, too.
const FENCE: [&str; 2] = ["PING", "fence"];
const GET_CLASSES: &str = "CONFIG GET notify-keyspace-events";

pub(super) struct Side {
    connections: Vec<Receiver>,
    /// One more connection to each node, which finds out what the node has heard of.
    probes: Vec<Receiver>,
    listener_id: String,
}

impl Side {
    /// Distributes the connections over the nodes. `REDIRECT` only reaches clients of the same node.
    pub(super) fn connect(nodes: &[Address], protocol: Protocol) -> Result<Self> {
        ensure!(!nodes.is_empty(), "this way does not compare pushes");
        let connections = (0..=REDIRECTING).map(|number| match number {
            ..LISTENER => Receiver::connect(&nodes[number % nodes.len()], Protocol::Resp3),
            _ => Receiver::connect(&nodes[0], protocol),
        });
        let mut connections = connections.collect::<Result<Vec<_>>>()?;
        let id = connections[LISTENER].ask("CLIENT ID")?.as_integer();
        let probes = nodes
            .iter()
            .map(|it| Receiver::connect(it, Protocol::Resp3));
        Ok(Self {
            connections,
            probes: probes.collect::<Result<_>>()?,
            listener_id: id.context("the listener has no ID")?.to_string(),
        })
    }

    pub(super) fn show_standalone(&mut self) -> Result<()> {
        for probe in &mut self.probes {
            probe.ask("CONFIG SET client-view standalone")?;
        }
        Ok(())
    }

    pub(super) fn has_several_groups(&mut self) -> Result<bool> {
        Ok(self.probes[0].ask("GROUP LIST")?.list().len() > 1)
    }

    /// Removes what the last sequence has left, and waits until all nodes can track all keys.
    pub(super) fn clear(&mut self) -> Result<()> {
        // The last space makes an empty word.
        for order in [
            "CONFIG SET notify-keyspace-events ",
            "FLUSHALL",
            "SCRIPT FLUSH",
            "FUNCTION FLUSH",
            "ACL DELUSER guest",
        ] {
            self.probes[0].ask(order)?;
        }
        self.wait_for_classes()?;
        self.wait_for("PUBSUB CHANNELS", &Value::List(Vec::new()))?;
        self.wait_for("PUBSUB SHARDCHANNELS", &Value::List(Vec::new()))?;
        self.wait_for("PUBSUB NUMPAT", &Value::Integer(0))?;
        for probe in &mut self.probes {
            probe.ask("CLIENT TRACKING ON")?;
            wait_until("reads are not invalidated at once", || {
                probe
                    .read_all_keys()
                    .is_ok_and(|it| !KEYS.iter().any(|key| it.invalidates(key)))
            })?;
        }
        Ok(())
    }

    /// Runs a step on Redis, and returns what each connection receives.
    pub(super) fn record(&mut self, step: &Step) -> Result<Vec<Received>> {
        let mut received = Vec::from_iter(self.connections.iter().map(|_| Received::default()));
        let (requests, own) = (self.encode(step), &mut received[step.connection]);
        self.connections[step.connection].send_fenced(&requests, own)?;
        self.hide_listener_id(step, own);
        if step.pause_ms > 0 {
            std::thread::sleep(Duration::from_millis(step.pause_ms));
            // Redis removes an expired key when it is read.
            self.probes[0].read_all_keys()?;
        }
        own.is_past_pipeline = true;
        self.drain(&mut received)?;
        Ok(received)
    }

    /// Runs a step, and returns what its connection receives before the reply to its next request.
    pub(super) fn exchange(&mut self, step: &Step, replies: usize) -> Result<Received> {
        let (requests, mut received) = (self.encode(step), Received::default());
        let connection = &mut self.connections[step.connection];
        connection.client.send(&requests)?;
        while received.replies.len() < replies {
            received.add(
                connection
                    .read()
                    .with_context(|| format!("after {received}"))?,
            );
        }
        connection.send_fenced(&[], &mut received)?;
        self.hide_listener_id(step, &mut received);
        Ok(received)
    }

    /// Waits until all nodes have heard of a step.
    pub(super) fn settle_like(&mut self, redis: &mut Self, step: &Step) -> Result<()> {
        if step.is("CONFIG") {
            self.wait_for_classes()?;
        }
        // It reads from all groups, and counts expired keys until they are removed.
        self.wait_for("DBSIZE", &redis.probes[0].ask("DBSIZE")?)
    }

    /// Reads the expected pushes, which have to arrive without a request. Returns the connection
    /// that has waited in vain, if any.
    pub(super) fn wait_for_pushes(
        &mut self,
        received: &mut [Received],
        expected: &[Received],
        patience: Duration,
    ) -> Result<Option<usize>> {
        for (number, connection) in self.connections.iter_mut().enumerate() {
            connection.client.set_timeout(patience)?;
            while received[number].lacks_pushes_of(&expected[number]) {
                let Ok(frame) = connection.read() else {
                    return Ok(Some(number));
                };
                received[number].add(frame);
            }
            connection.client.set_timeout(DEADLINE)?;
        }
        Ok(None)
    }

    /// Reads all pushes that are queued for the connections.
    pub(super) fn drain(&mut self, received: &mut [Received]) -> Result<()> {
        for connection in &mut self.connections {
            connection.client.send(&request(FENCE))?;
        }
        let mut connections = self.connections.iter_mut().zip(received);
        connections.try_for_each(|(connection, received)| connection.read_to_fence(received))
    }

    fn wait_for_classes(&mut self) -> Result<()> {
        let classes = self.probes[0].ask(GET_CLASSES)?;
        self.wait_for(GET_CLASSES, &classes)?;
        // These return when the other nodes know which events this one wants.
        for probe in &mut self.probes {
            probe.ask("SUBSCRIBE probe")?;
            probe.ask("UNSUBSCRIBE probe")?;
        }
        Ok(())
    }

    fn wait_for(&mut self, line: &str, reply: &Value) -> Result<()> {
        let what = format!("{line} is {reply:?} on all nodes");
        let mut probes = self.probes.iter_mut();
        probes.try_for_each(|probe| {
            wait_until(&what, || probe.ask(line).is_ok_and(|it| it == *reply))
        })
    }

    fn encode(&self, step: &Step) -> Vec<u8> {
        let id = self.listener_id.as_bytes();
        let encode = |words: &[Vec<u8>]| {
            request(
                words
                    .iter()
                    .map(|it| if it == LISTENER_ID { id } else { it }),
            )
        };
        step.commands().flat_map(encode).collect()
    }

    /// Each server numbers its clients in its own way.
    fn hide_listener_id(&self, step: &Step, received: &mut Received) {
        if step.has("GETREDIR") || step.has("TRACKINGINFO") {
            let (text, id) = (&mut received.replies[0].text, &self.listener_id);
            *text = text.replace(&format!(":{id}\r"), ":listener-id\r");
        }
    }
}

struct Receiver {
    client: Client,
    protocol: Protocol,
}

impl Receiver {
    fn connect(address: &Address, protocol: Protocol) -> Result<Self> {
        let mut client = Client::connect(address)?;
        client.hello(protocol)?;
        Ok(Self { client, protocol })
    }

    fn read(&mut self) -> Result<Frame> {
        let bytes = self.client.read_raw()?;
        Ok(Frame {
            value: decode(&bytes, self.protocol)?,
            text: String::from_utf8(bytes)?,
        })
    }

    fn send_fenced(&mut self, requests: &[u8], received: &mut Received) -> Result<()> {
        self.client.send(&[requests, &request(FENCE)].concat())?;
        self.read_to_fence(received)
    }

    fn read_to_fence(&mut self, received: &mut Received) -> Result<()> {
        loop {
            let frame = self.read()?;
            if frame.text.trim_end().ends_with(FENCE[1]) {
                return Ok(());
            }
            received.add(frame);
        }
    }

    fn read_all_keys(&mut self) -> Result<Received> {
        let mut received = Received::default();
        self.send_fenced(
            &KEYS.map(|key| request(["EXISTS", key])).concat(),
            &mut received,
        )?;
        Ok(received)
    }

    /// Returns the reply to a request that has to succeed, and skips pushes.
    fn ask(&mut self, line: &str) -> Result<Value> {
        self.client.send(&request(line.split(' ')))?;
        let mut received = Received::default();
        while received.replies.is_empty() {
            received.add(self.read()?);
        }
        let reply = received.replies.remove(0).value;
        ensure!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
        Ok(reply)
    }
}
