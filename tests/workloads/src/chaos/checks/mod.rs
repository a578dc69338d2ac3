//! Checks of the cluster as a whole, which hold for any workload.

mod data;
pub(crate) mod level;
mod logs;
mod rest;
mod signals;
mod time;

use std::collections::BTreeMap;
use std::thread;

use anyhow::{Context as _, Result};
use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::field;
use bailiwick_harness::regions::in_map;

use super::caller::Caller;
use super::context::Context;

pub(crate) use rest::await_rest;
pub(crate) use signals::watch_signals;
pub(crate) use time::check_time;

/// Checks the logs and the data of all nodes. It changes their `client-view`, so it comes last.
pub(crate) fn check_data(context: &Context) -> Result<()> {
    logs::check(context)?;
    data::check(context)
}

/// Returns the number in a line `name:value`.
pub(crate) fn number_in(info: &str, name: &str) -> Result<u64> {
    let number = field(info, name).and_then(|it| it.parse().ok());
    number.with_context(|| format!("there is no number {name} in: {info}"))
}

/// Returns the nodes in a reply about a group or a key.
fn members_in(reply: &Value) -> Result<Vec<u32>> {
    let members = in_map(reply, "members")
        .map(Value::list)
        .filter(|it| !it.is_empty());
    let members =
        members.and_then(|all| all.iter().map(|it| Some(it.as_integer()? as u32)).collect());
    members.with_context(|| format!("there are no members in {reply:?}"))
}

fn caller_of(context: &Context, node: u32) -> Caller<'_> {
    Caller::new(context, "checking", node).without_complaints()
}

/// Asks all nodes at once, so that their waits do not add up.
fn on_each_node<T: Send>(
    context: &Context,
    ask: impl Fn(u32) -> Result<T> + Sync,
) -> Result<BTreeMap<u32, T>> {
    let ask = &|node| Ok((node, ask(node).with_context(|| format!("node {node}"))?));
    thread::scope(|scope| {
        let threads = Vec::from_iter(
            context
                .addresses
                .keys()
                .map(|node| scope.spawn(move || ask(*node))),
        );
        threads
            .into_iter()
            .map(|it| {
                it.join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
            .collect()
    })
}
