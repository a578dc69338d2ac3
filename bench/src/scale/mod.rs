//! `scale`: whether more machines and more cores add capacity, and what clients notice on the way.
//!
//! How it fails: an order is refused for long, a node ends, or the planner does not come to rest.

mod clients;
mod groups;
mod grow;
mod nodes;
mod several_keys;
mod shards;

use anyhow::{Result, ensure};
use bailiwick_harness::client::{Client, Value};

pub(crate) use self::nodes::{JoinedNodes, connect};
pub(crate) use self::shards::start_sharded;

/// Length of each value.
const VALUE_BYTES: usize = 64;

/// The subcommands of `scale`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum ScaleCommand {
    /// Three nodes under load become six and three again: errors, waits, data moved
    Grow(grow::ResizeArgs),
    /// The busiest leader's share and the CPU time of a request with 1, 2 and 4 groups
    Groups(groups::GroupsArgs),
    /// The CPU time of MGET and MSET over three groups, as transactions and split
    SeveralKeys(several_keys::SeveralKeysArgs),
    /// The rate of a script that computes, on one node with one shard and with more
    Shards(shards::ShardsArgs),
}

/// Measures, prints and writes the figures.
pub(crate) fn run(command: &ScaleCommand) -> Result<()> {
    match command {
        ScaleCommand::Grow(args) => grow::run(args),
        ScaleCommand::Groups(args) => groups::run(args),
        ScaleCommand::SeveralKeys(args) => several_keys::run(args),
        ScaleCommand::Shards(args) => shards::run(args),
    }
}

fn key(number: usize) -> String {
    format!("key:{number:012}")
}

fn value(version: u64) -> String {
    format!("{version:0VALUE_BYTES$}")
}

/// Reads a reply, which must be no error.
fn read_success(client: &mut Client) -> Result<Value> {
    let reply = client.read()?;
    ensure!(!matches!(reply, Value::Error(_)), "{}", reply.text());
    Ok(reply)
}
