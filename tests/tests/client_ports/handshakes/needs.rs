//! What libraries need of the replies in a handshake, with the values of `spread_cluster`.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_harness::client::{Address, Client, Value};
use bailiwick_harness::cluster::{Cluster, field};
use bailiwick_harness::regions::in_map;
use bailiwick_harness::slots::slot_of;

use crate::client_ports::Port;

pub(super) enum Need {
    /// The library ignores an error.
    AnyReply,
    /// An error, except on the cluster port, where the replies that follow decide the mode.
    NoSentinel,
    Text(&'static str),
    Integer,
    List,
    Map,
    Commands,
    /// One for each channel.
    Confirmation,
    Hello,
    Role,
    InfoRole,
    InfoMode,
    /// Fields of `INFO`.
    Numbers(&'static [&'static str]),
    Slots,
    Shards,
    Nodes,
    OwnId,
    Master,
    OtherSentinels,
    UnlinkedReplicas,
}

/// The slots of each master that has any, by its address.
type SlotMap = BTreeMap<String, BTreeSet<i64>>;

pub(super) struct Target<'c> {
    pub(super) cluster: &'c Cluster,
    pub(super) node: u32,
    pub(super) port: Port,
}

impl Target<'_> {
    pub(super) fn connect(&self) -> Client {
        Client::connect(&Address::Tcp(self.port.of(self.cluster, self.node))).unwrap()
    }

    /// `None` if the reply lacks something that the library reads.
    pub(super) fn meets(&self, need: &Need, reply: &Value) -> Option<bool> {
        let (text, list) = (reply.text(), reply.list());
        let is_error = matches!(reply, Value::Error(_));
        Some(match need {
            Need::AnyReply => true,
            Need::NoSentinel => is_error,
            Need::Text(wanted) => text == *wanted,
            Need::Integer => reply.as_integer().is_some(),
            Need::List | Need::Commands => !list.is_empty(),
            Need::Map => matches!(reply, Value::Map(_)),
            Need::Confirmation => list.len() == 3 && list[0].text().ends_with("subscribe"),
            Need::Hello => self.is_greeting(reply)?,
            Need::Role => list.first()?.text() == "master",
            Need::InfoRole => field(&text, "role")? == "master",
            Need::InfoMode => field(&text, "redis_mode")? == self.mode(),
            Need::Numbers(names) => names
                .iter()
                .all(|name| field(&text, name).is_some_and(|it| it.parse::<u64>().is_ok())),
            // By this error, rueidis recognizes a single server.
            Need::Slots | Need::Shards | Need::Nodes if self.port == Port::Plain => {
                is_error && text.contains("cluster")
            }
            Need::Slots => map_of_slots(list)? == self.slot_map(),
            Need::Shards => map_of_shards(list)? == self.slot_map(),
            Need::Nodes => {
                let own = format!(" {}@", self.address(self.node));
                map_of_nodes(&text)? == self.slot_map()
                    && text.lines().count() == 3
                    && text
                        .lines()
                        .all(|it| it.contains("myself") == it.contains(&own))
            }
            Need::OwnId => {
                let nodes = self.connect().run("CLUSTER NODES").ok()?.text();
                nodes.contains(&format!("{text} {}@", self.address(self.node))) && text.len() == 40
            }
            Need::Master => {
                format!("{}:{}", list.first()?.text(), list.get(1)?.text())
                    == self.cluster.address(1).to_string()
            }
            Need::OtherSentinels => {
                let up = list.iter().filter(|it| has(it, "flags", "sentinel"));
                let named =
                    up.map(|it| Some(format!("{}:{}", text_of(it, "ip")?, text_of(it, "port")?)));
                let others = self.cluster.nodes().filter(|it| *it != self.node);
                BTreeSet::from_iter(named) == others.map(|it| Some(self.address(it))).collect()
            }
            Need::UnlinkedReplicas => {
                let links = list.iter().map(|it| text_of(it, "master-link-status"));
                links.collect::<Option<Vec<_>>>()? == ["err", "err"]
            }
        })
    }

    fn is_greeting(&self, reply: &Value) -> Option<bool> {
        let version = text_of(reply, "version")?;
        let version = version.split('.').map_while(|it| it.parse::<u32>().ok());
        // Jedis refuses to cache with another server, or an older one.
        Some(
            has(reply, "server", "redis")
                && version.ge([7, 4])
                && in_map(reply, "proto")?.as_integer()? == 3
                && in_map(reply, "id")?.as_integer().is_some()
                && has(reply, "mode", self.mode())
                && (self.port == Port::Sentinel || has(reply, "role", "master")),
        )
    }

    fn mode(&self) -> &'static str {
        match self.port {
            Port::Plain => "standalone",
            Port::Cluster => "cluster",
            Port::Sentinel => "sentinel",
        }
    }

    fn address(&self, node: u32) -> String {
        self.port.of(self.cluster, node).to_string()
    }

    fn slot_map(&self) -> SlotMap {
        let range = i64::from(slot_of("b") / 64);
        let (moved, rest) = (0..16_384).partition(|slot| slot / 64 == range);
        SlotMap::from([(self.address(1), rest), (self.address(2), moved)])
    }
}

fn text_of(map: &Value, name: &str) -> Option<String> {
    in_map(map, name).map(Value::text)
}

fn has(map: &Value, name: &str, wanted: &str) -> bool {
    text_of(map, name).is_some_and(|it| it == wanted)
}

fn map_of_slots(rows: &[Value]) -> Option<SlotMap> {
    let mut map = SlotMap::new();
    for row in rows {
        let [first, last, master] = row.list().first_chunk()?;
        let [host, port] = master.list().first_chunk()?;
        let address = format!("{}:{}", host.text(), port.as_integer()?);
        let slots = first.as_integer()?..=last.as_integer()?;
        map.entry(address).or_default().extend(slots);
    }
    Some(map)
}

fn map_of_shards(shards: &[Value]) -> Option<SlotMap> {
    let mut map = SlotMap::new();
    for shard in shards {
        let mut nodes = in_map(shard, "nodes")?.list().iter();
        let master = nodes.find(|it| has(it, "role", "master") && has(it, "health", "online"))?;
        let port = in_map(master, "port")?.as_integer()?;
        let mut slots = BTreeSet::new();
        for pair in in_map(shard, "slots")?.list().chunks(2) {
            slots.extend(pair[0].as_integer()?..=pair.get(1)?.as_integer()?);
        }
        if slots.is_empty() {
            continue;
        }
        // As in rueidis, a master that is listed again loses its earlier slots.
        map.insert(format!("{}:{port}", text_of(master, "endpoint")?), slots);
    }
    Some(map)
}

fn map_of_nodes(text: &str) -> Option<SlotMap> {
    let mut map = SlotMap::new();
    for line in text.lines().filter(|it| it.contains("master")) {
        let (address, _) = line.split(' ').nth(1)?.split_once('@')?;
        for range in line.split(' ').skip(8) {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let slots = map.entry(address.to_owned()).or_default();
            slots.extend(first.parse::<i64>().ok()?..=last.parse().ok()?);
        }
    }
    Some(map)
}
