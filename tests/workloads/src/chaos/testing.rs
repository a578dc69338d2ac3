//! Scripted nodes on the loopback interface, with which tests make checkers fail.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::{TcpListener, TcpStream};
use std::ops::Deref;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use bailiwick_harness::client::{Address, Client, Value};
use fastrand::Rng;
use tempfile::TempDir;

use super::caller::Caller;
use super::context::Context;
use super::excuses::{Episode, Impact};
use super::faults::{Operator, Target};
use super::{Scenario, Selection};

/// A context whose nodes answer by a closure. They listen until the process ends.
pub(crate) struct Mock {
    context: Context,
    _directory: TempDir,
}

impl Mock {
    /// Commas separate the features.
    /// `answer` gets the node and the words of each command except `PING`.
    pub(crate) fn new(
        features: &str,
        answer: impl Fn(u32, &[&str]) -> Value + Send + Sync + 'static,
    ) -> Self {
        let selection = Selection {
            with: features.split(',').map(str::to_owned).collect(),
            is_exact: true,
            ..Selection::default()
        };
        let scenario = Scenario::draw(0, &selection, Duration::from_secs(60)).unwrap();
        let (answer, mut addresses) = (Arc::new(answer), BTreeMap::new());
        for node in scenario.shape.nodes() {
            let (listener, answer) = (TcpListener::bind("127.0.0.1:0").unwrap(), answer.clone());
            addresses.insert(node, listener.local_addr().unwrap());
            thread::spawn(move || {
                while let Ok((stream, _)) = listener.accept() {
                    let answer = answer.clone();
                    thread::spawn(move || serve(stream, |words| answer(node, words)));
                }
            });
        }
        let directory = tempfile::tempdir().unwrap();
        Self {
            context: Context::new(&scenario, directory.path(), addresses).unwrap(),
            _directory: directory,
        }
    }

    /// One node with one reply to everything.
    pub(crate) fn always(reply: Value) -> Self {
        Self::new("one-node", move |_, _| reply.clone())
    }

    /// A client of node 1.
    pub(crate) fn caller(&self) -> Caller<'_> {
        Caller::new(self, "test", 1)
    }

    /// An operator in a healthy cluster, who aims at group `a`.
    pub(crate) fn operator(&self) -> Operator<'_> {
        let members = self.scenario.shape.members[1];
        Operator {
            context: self,
            target: Target {
                group: "a",
                members,
                leader: members[0],
                follower: members[members.len() - 1],
            },
            rng: Rng::with_seed(0),
            fault: None,
            is_upgrading: false,
        }
    }

    pub(crate) fn connect(&self) -> Result<Client> {
        Client::connect(&Address::Tcp(self.addresses[&1]))
    }
}

impl Deref for Mock {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.context
    }
}

/// An episode that kills these nodes at time 0, and ends at once. Only its aftermath lasts.
pub(crate) fn episode(name: &'static str, killed: &[u32]) -> Episode {
    Episode {
        name,
        impact: Impact {
            killed: killed.to_vec(),
            ..Impact::default()
        },
        began: 0,
        effective: None,
        repairing: None,
        ended: Some(0),
    }
}

pub(crate) fn strings(items: &[&str]) -> Value {
    Value::List(items.iter().map(Value::bytes).collect())
}

pub(crate) fn map_of<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::List(
        fields
            .map(|(name, value)| [Value::bytes(name), value])
            .concat(),
    )
}

/// The reply to `GROUP LIST` if there is one group.
pub(crate) fn group_list(name: &str, members: &[i64], rule: &str) -> Value {
    let members = members.iter().copied().map(Value::Integer).collect();
    Value::List(vec![map_of([
        ("group", Value::bytes(name)),
        ("members", Value::List(members)),
        ("rule", Value::bytes(rule)),
    ])])
}

/// The reply to `PREFIX INFO` for a prefix that is not moving.
pub(crate) fn owned_by(group: &str) -> Value {
    map_of([("group", Value::bytes(group)), ("handoff", Value::Null)])
}

#[track_caller]
pub(crate) fn assert_fails<T: Debug>(outcome: Result<T>, expected: &str) {
    let text = format!("{:#}", outcome.expect_err(expected));
    assert!(text.contains(expected), "{text:?} lacks {expected:?}");
}

fn serve(stream: TcpStream, answer: impl Fn(&[&str]) -> Value) -> Result<()> {
    stream.set_nodelay(true)?;
    // A request has the form of a reply with a list.
    let mut peer = Client::over(Box::new(stream));
    loop {
        let words = Vec::from_iter(peer.read()?.list().iter().map(Value::text));
        let reply = match words[0].as_str() {
            "PING" => Value::Status("PONG".to_owned()),
            _ => answer(&Vec::from_iter(words.iter().map(String::as_str))),
        };
        peer.send(encode(&reply).as_bytes())?;
    }
}

fn encode(value: &Value) -> String {
    let text = value.text();
    match value {
        Value::Status(_) => format!("+{text}\r\n"),
        Value::Error(_) => format!("-{text}\r\n"),
        Value::Integer(number) => format!(":{number}\r\n"),
        Value::Bytes(_) => format!("${}\r\n{text}\r\n", text.len()),
        Value::Null => "$-1\r\n".to_owned(),
        Value::List(items) => format!(
            "*{}\r\n{}",
            items.len(),
            String::from_iter(items.iter().map(encode))
        ),
        _ => panic!("RESP2 has no {value:?}"),
    }
}
