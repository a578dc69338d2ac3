//! Hash slots as clients see them: a client of Redis Cluster, and the ranges of a spread prefix.
//!
//! Failures: a reply of another form is an error that shows it.

use std::collections::btree_map::{BTreeMap, Entry};
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use anyhow::{Context, Result, bail, ensure};

use crate::client::{Address, Client, Value};
use crate::cluster::{Cluster, Options};
use crate::regions::in_map;
use crate::server::wait_until;

/// The number of slots.
pub const SLOTS: u16 = 16_384;

/// Redirects after which a request fails, as in redis-py and ioredis.
const REDIRECTS: usize = 16;

/// The slot of a key, computed apart from the server.
#[must_use]
pub fn slot_of(key: &str) -> u16 {
    let tag = key.split_once('{').and_then(|it| it.1.split_once('}'));
    let hashed = tag.map(|it| it.0).filter(|it| !it.is_empty());
    let shift = |crc: u16, _| crc << 1 ^ if crc & 0x8000 == 0 { 0 } else { 0x1021 };
    let add = |crc: u16, byte: u8| (0..8).fold(crc ^ u16::from(byte) << 8, shift);
    hashed.unwrap_or(key).bytes().fold(0, add) % SLOTS
}

/// The master of each slot, as `CLUSTER SLOTS` has it.
///
/// # Errors
/// The connection is broken, or a slot has no master or two.
pub fn masters(client: &mut Client) -> Result<Vec<SocketAddr>> {
    let reply = client.run("CLUSTER SLOTS")?;
    let parse = |row: &Value| {
        let [first, last, master, ..] = row.list() else {
            return None;
        };
        let (host, port) = (master.list().first()?.text(), master.list().get(1)?);
        let address = SocketAddr::new(host.parse().ok()?, port.as_integer()? as u16);
        Some((first.as_integer()?, last.as_integer()?, address))
    };
    let rows: Option<Vec<_>> = reply.list().iter().map(parse).collect();
    let mut rows = rows.with_context(|| format!("CLUSTER SLOTS: {reply:?}"))?;
    rows.sort_unstable();
    let mut masters = Vec::new();
    for &(first, last, address) in &rows {
        ensure!(first as usize == masters.len(), "CLUSTER SLOTS: {rows:?}");
        masters.resize(last as usize + 1, address);
    }
    ensure!(masters.len() == SLOTS.into(), "CLUSTER SLOTS: {reply:?}");
    Ok(masters)
}

/// A client that asks the master of each slot, and follows `-MOVED`.
pub struct SlotClient {
    masters: Vec<SocketAddr>,
    connections: BTreeMap<SocketAddr, Client>,
}

impl SlotClient {
    /// Begins by asking this node for everything.
    #[must_use]
    pub fn new(seed: SocketAddr) -> Self {
        Self {
            masters: vec![seed; SLOTS.into()],
            connections: BTreeMap::new(),
        }
    }

    /// Sends a command whose second word is its key, and reads the reply.
    ///
    /// # Errors
    /// A connection is broken, or the redirects do not end; another error reply is a value.
    pub fn call(&mut self, words: &[&str]) -> Result<Value> {
        let slot = usize::from(slot_of(words.get(1).context("a command without a key")?));
        for _ in 0..=REDIRECTS {
            let address = self.masters[slot];
            let client = match self.connections.entry(address) {
                Entry::Occupied(it) => it.into_mut(),
                Entry::Vacant(it) => it.insert(Client::connect(&Address::Tcp(address))?),
            };
            match client.call(words)? {
                Value::Error(text) if text.starts_with("MOVED ") => {
                    self.masters = masters(client)?;
                    self.masters[slot] = text.rsplit(' ').next().unwrap_or_default().parse()?;
                }
                reply => return Ok(reply),
            }
        }
        bail!("slot {slot} is still elsewhere after {REDIRECTS} redirects")
    }
}

/// Neighbouring slots of a spread prefix, as `PREFIX INFO` has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldSlots {
    /// The slots.
    pub slots: RangeInclusive<u16>,
    /// The group that has them.
    pub group: String,
    /// Their keys, if the group has answered.
    pub keys: Option<u64>,
    /// True while they are on their way to another group.
    pub is_moving: bool,
}

/// The ranges of a prefix in the order of their slots; none if it is not spread.
///
/// # Errors
/// The connection is broken, or the node refuses.
pub fn held_slots(client: &mut Client, prefix: &str) -> Result<Vec<HeldSlots>> {
    let info = client.call(["PREFIX", "INFO", prefix])?;
    ensure!(!matches!(info, Value::Error(_)), "PREFIX INFO: {info:?}");
    let parse = |row: &Value| {
        let slots = in_map(row, "slots")?.text();
        let (first, last) = slots.split_once('-')?;
        Some(HeldSlots {
            slots: first.parse().ok()?..=last.parse().ok()?,
            group: in_map(row, "group")?.text(),
            keys: in_map(row, "keys")?.as_integer().map(|it| it as u64),
            is_moving: *in_map(row, "moving-to")? != Value::Null,
        })
    };
    let rows = in_map(&info, "ranges").map_or(&[][..], Value::list);
    let rows: Option<Vec<_>> = rows.iter().map(parse).collect();
    rows.with_context(|| format!("PREFIX INFO: {info:?}"))
}

/// The group that has a slot.
#[must_use]
pub fn holder_of(ranges: &[HeldSlots], slot: u16) -> Option<&str> {
    let found = ranges.iter().find(|it| it.slots.contains(&slot));
    found.map(|it| &*it.group)
}

/// The number of keys in each group that has slots.
#[must_use]
pub fn keys_by_group(ranges: &[HeldSlots]) -> BTreeMap<&str, u64> {
    let mut sums = BTreeMap::new();
    for range in ranges {
        *sums.entry(&*range.group).or_default() += range.keys.unwrap_or_default();
    }
    sums
}

/// Starts three nodes, each the only member of a group, with the empty prefix spread evenly over
/// these. The planner is paused, so the slots stay.
///
/// # Errors
/// A node does not start, or the slots do not arrive.
pub fn scattered(mut options: Options) -> Result<Cluster> {
    (options.nodes, options.group) = (3, vec![1]);
    let cluster = Cluster::start(&options)?;
    let mut client = cluster.connect(1)?;
    // Two spaces make an empty word.
    for order in [
        "CLUSTER PLAN PAUSE",
        "GROUP CREATE a NODES 2",
        "GROUP CREATE b NODES 3",
        "PREFIX SET  SPREAD GROUPS root a b",
        "PREFIX MOVE  SLOTS 0-5439 GROUP a",
        "PREFIX MOVE  SLOTS 5440-10879 GROUP b",
    ] {
        wait_until(order, || {
            client.run(order).is_ok_and(|it| it == Value::ok())
        })?;
    }
    // One wait for each range, since all of them together take long on a busy machine.
    for (slot, node) in (0..10_880)
        .step_by(64)
        .map(|it| (it, 1))
        .chain([(10_879, 2), (10_879, 3)])
    {
        let (mut client, group) = (cluster.connect(node)?, if slot < 5440 { "a" } else { "b" });
        wait_until("a range has arrived", || {
            held_slots(&mut client, "").is_ok_and(|it| holder_of(&it, slot) == Some(group))
        })?;
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_slots_that_redis_gives_them() {
        let keys = ["foo", "x{foo}{a}", "a", "123456789"];
        assert_eq!(keys.map(slot_of), [12182, 12182, 15495, 0x31c3]);
        assert_ne!(slot_of("{}foo"), slot_of(""));
    }
}
