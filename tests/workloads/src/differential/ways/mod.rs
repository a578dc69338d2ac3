//! The ways that a command can take to its keys. The same sequences are compared on each.
//!
//! A way leaves out only what the manual says it refuses or does differently, and proves after each
//! sequence that the commands really went that way.

mod http;
mod moving;
mod nodes;
mod scattered;
mod shards;

use anyhow::Result;
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Address, Client, request};

use super::Step;

/// All ways.
pub static WAYS: &[Way] = &[
    Way::new("alone", nodes::alone),
    Way::new("leader", nodes::leader),
    Way::new("follower", nodes::follower),
    Way::new("outside", nodes::outside),
    Way::new("cluster-port", nodes::cluster_port),
    Way::new("moving", moving::start).without(moving::LEFT_OUT),
    Way::new("spread", moving::start_spread).without(moving::LEFT_OUT),
    Way::new("scattered", scattered::start).without(scattered::LEFT_OUT),
    Way::new("http", http::start).without(http::LEFT_OUT),
    Way::new("cold", nodes::cold),
    Way::new("shards", shards::start).without(scattered::LEFT_OUT),
];

/// A way that a command can take.
pub struct Way {
    pub name: &'static str,
    pub(super) start: fn() -> Result<Box<dyn Deployment>>,
    left_out: &'static [LeftOut],
}

/// Commands that a way does not take as Redis does.
pub(super) struct LeftOut {
    commands: &'static [&'static str],
    /// True if that is only so between MULTI and EXEC.
    only_in_transaction: bool,
    #[allow(dead_code, reason = "documentation that stands where it is needed")]
    reason: &'static str,
}

impl Way {
    const fn new(name: &'static str, start: fn() -> Result<Box<dyn Deployment>>) -> Self {
        let left_out = &[];
        Self {
            name,
            start,
            left_out,
        }
    }

    const fn without(self, left_out: &'static [LeftOut]) -> Self {
        Self { left_out, ..self }
    }

    /// The way of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        WAYS.iter().find(|way| way.name == name)
    }

    pub(super) fn leaves_out(&self, step: &Step, is_in_transaction: bool) -> bool {
        self.left_out.iter().any(|it| {
            (is_in_transaction || !it.only_in_transaction)
                && it.commands.iter().any(|name| step.is(name))
        })
    }
}

/// The running nodes of a way.
pub(super) trait Deployment {
    /// Opens a connection that goes this way.
    fn connect(&self, protocol: Protocol) -> Result<Box<dyn Connection>>;

    /// Connects to a node that has all keys in its own copy, which is what `DEBUG` looks at; `None` if
    /// there is none.
    fn connect_to_copy(&self) -> Result<Option<Client>>;

    /// The nodes for the sequences with pushes, first the one that makes this way; none if it does
    /// not take them.
    fn nodes(&self) -> Vec<Address> {
        Vec::new()
    }

    /// Whether any of these is no member of a group that has keys.
    fn has_outsiders(&self) -> bool {
        false
    }

    /// Fails unless the last sequence went this way.
    fn confirm(&self) -> Result<()>;

    /// The versions of the protocol that it speaks.
    fn protocols(&self) -> &'static [Protocol] {
        &[Protocol::Resp2, Protocol::Resp3]
    }

    /// Rewrites a step, for both servers, so that it can go this way.
    fn adapt(&self, _step: &mut Step) {}

    /// Called before each batch of a sequence, with its number.
    fn before_batch(&self, _number: usize) -> Result<()> {
        Ok(())
    }
}

/// A client's session.
pub(super) trait Connection {
    /// Sends steps together, and returns the reply to each; `None` where this way has none.
    fn exchange(&mut self, batch: &[Step]) -> Result<Vec<Option<Vec<u8>>>>;

    /// Whether EXEC gets the error of the first command that was not queued, not `EXECABORT`.
    fn aborts_with_cause(&self) -> bool {
        false
    }
}

impl Connection for Client {
    fn exchange(&mut self, batch: &[Step]) -> Result<Vec<Option<Vec<u8>>>> {
        let bytes: Vec<u8> = batch.iter().flat_map(|step| request(&step.words)).collect();
        self.send(&bytes)?;
        batch.iter().map(|_| self.read_raw().map(Some)).collect()
    }
}

fn speaking(mut client: Client, protocol: Protocol) -> Result<Box<dyn Connection>> {
    client.hello(protocol)?;
    Ok(Box::new(client))
}
