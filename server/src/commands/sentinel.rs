//! SENTINEL: the root group as Redis Sentinel would describe it.
//!
//! The master is the leader, because clients check the answer with ROLE or INFO. An answer that is
//! out of date does no harm: any node runs any command. A node that reaches no majority names no
//! master, so that clients ask the next Sentinel.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bailiwick_directory::cluster_file::Port;
use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_settings::config;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::{Flow, NodeContext, NodeOutcome};
use crate::node::Node;

const NO_SENTINEL: CommandError = CommandError::text(
    "ERR unknown command 'SENTINEL', with client-view standalone; see sentinel-port",
);
const NO_MASTER: CommandError = CommandError::text("ERR No such master with that name");
const NO_LEADER: CommandError =
    CommandError::text("NOQUORUM This node reaches no leader with a majority; see GROUP INFO");
const NO_ORDERS: CommandError = CommandError::text(
    "ERR groups watch and replace their leaders themselves; see GROUP HELP on the port for clients",
);
const UNKNOWN: CommandError =
    CommandError::text("ERR unknown subcommand or wrong number of arguments. Try SENTINEL HELP.");

const HELP: &[&str] = &[
    "SENTINEL <subcommand> [<name>]. Subcommands are:",
    "GET-MASTER-ADDR-BY-NAME <name>: host and port of the root group's leader.",
    "MASTER <name>, MASTERS: the leader, under each of sentinel-master-names.",
    "REPLICAS <name>, SENTINELS <name>: the other members.",
    "CKQUORUM <name>: whether this node reaches a leader and a majority.",
    "MYID: the id of this node.",
];

/// A server as Sentinel lists it.
#[derive(Clone)]
struct Instance {
    host: String,
    port: u16,
    id: String,
    is_up: bool,
}

/// What a node tells one client of Sentinel at one moment.
pub struct SentinelView {
    /// The names of the master.
    pub names: Vec<String>,
    own: Instance,
    master: Option<Instance>,
    replicas: Vec<Instance>,
    /// True if they call themselves masters. They are listed without a link, so that clients do not
    /// check their role. Unlisted, StackExchange.Redis would split pipelines among former masters.
    replicas_claim_master: bool,
    /// The members besides this node.
    others: Vec<Instance>,
    /// Their Sentinel ports by their ids, as far as they are known to differ from this node's.
    sentinel_ports: BTreeMap<String, u16>,
    epoch: u64,
    quorum: usize,
}

pub(super) fn sentinel(context: &mut NodeContext<'_>) -> NodeOutcome {
    if context.node.has_standalone_view() {
        return Err(NO_SENTINEL);
    }
    let local = context.session.client.local_address.parse().ok();
    let view = SentinelView::of(context.node, local, context.session.port.uses_tls());
    view.answer(context.args, None, &mut context.encoder())?;
    Ok(Flow::Continue)
}

impl SentinelView {
    /// Returns the view for a client that has reached the node at `local`.
    #[must_use]
    pub fn of(node: &Node, local: Option<SocketAddr>, uses_tls: bool) -> Self {
        let port = if uses_tls { Port::Tls } else { Port::Plain };
        let own = Instance::alone(node, local, port);
        let names = &node.settings.load().sentinel.master_names;
        let mut view = Self {
            names: names.split_whitespace().map(str::to_owned).collect(),
            master: Some(own.clone()),
            own,
            replicas: Vec::new(),
            replicas_claim_master: false,
            others: Vec::new(),
            sentinel_ports: BTreeMap::new(),
            epoch: 0,
            quorum: 1,
        };
        let Some(topology) = node.topology() else {
            // Until REPLICAOF NO ONE, writes belong to the server that the node follows.
            if let Some(followed) = Instance::followed(node) {
                view.replicas.extend(view.master.replace(followed));
                view.quorum = 2;
            }
            return view;
        };
        view.replicas_claim_master = node.has_standalone_view();
        let root = topology.groups.get(&ROOT_GROUP);
        (view.master, view.epoch) = (None, root.map_or(0, |root| root.configuration));
        view.quorum += root.map_or(0, |root| root.members.len() / 2);
        let leader = root.and_then(|root| topology.working_leader(root));
        let gossip = node
            .core
            .cluster_node()
            .map(|it| it.cluster_members.members_snapshot());
        for (id, info) in &topology.nodes {
            let address = topology.address(info, port);
            let instance = Instance {
                host: address.host().to_owned(),
                port: address.port(),
                id: info.name.clone(),
                is_up: info.is_connected,
            };
            let group = root.filter(|root| root.members.contains(id));
            if *id == topology.me {
                view.own = instance.clone();
            } else if group.is_some() {
                view.others.push(instance.clone());
                let told = gossip.as_ref().and_then(|it| it.sentinel_port(*id));
                if let Some(port) = told.filter(|it| *it != node.settings.load().sentinel.port) {
                    view.sentinel_ports.insert(info.name.clone(), port);
                }
            }
            match group {
                Some(_) if leader == Some(*id) => view.master = Some(instance),
                Some(_) => view.replicas.push(instance),
                None => {}
            }
        }
        view
    }

    /// Returns host and port of the master, unless there is none at the moment.
    #[must_use]
    pub fn master_address(&self) -> Option<(String, u16)> {
        self.master.as_ref().map(|it| (it.host.clone(), it.port))
    }

    /// Returns host and port of each replica, and whether it is up.
    pub fn replica_states(&self) -> impl Iterator<Item = ((String, u16), bool)> {
        let replicas = self.replicas.iter();
        replicas.map(|it| ((it.host.clone(), it.port), it.is_up))
    }

    /// Returns the section Sentinel of INFO.
    #[must_use]
    pub fn info(&self) -> String {
        let status = if self.master.is_some() { "ok" } else { "odown" };
        let Instance { host, port, .. } = self.master.as_ref().unwrap_or(&self.own);
        let (replicas, sentinels) = (self.replicas.len(), self.others.len() + 1);
        let mut text = format!(
            "# Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\n",
            self.names.len()
        );
        for (number, name) in self.names.iter().enumerate() {
            text += &format!(
                "master{number}:name={name},status={status},address={host}:{port},\
                 slaves={replicas},sentinels={sentinels}\r\n"
            );
        }
        text
    }

    /// Answers a SENTINEL request, which came by `sentinel_port` or else by a port for clients.
    ///
    /// # Errors
    /// The error for the client; nothing has been written.
    pub fn answer(
        &self,
        args: Args<'_>,
        sentinel_port: Option<u16>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let name = self
            .names
            .iter()
            .find(|name| Some(name.as_bytes()) == args.get(2));
        let master = || {
            name.ok_or(NO_MASTER)
                .and(self.master.as_ref().ok_or(NO_LEADER))
        };
        match (
            &*args.get(1).unwrap_or_default().to_ascii_lowercase(),
            args.len(),
        ) {
            (b"get-master-addr-by-name" | b"get-primary-addr-by-name", 3) => match master() {
                Ok(master) => {
                    out.array(2);
                    out.bulk(master.host.as_bytes());
                    out.bulk_display(master.port);
                }
                Err(_) => out.null_array(),
            },
            (b"master" | b"primary", 3) => self.write_master(name.ok_or(NO_MASTER)?, out),
            (b"masters" | b"primaries", 2) => {
                out.array(self.names.len());
                self.names
                    .iter()
                    .for_each(|name| self.write_master(name, out));
            }
            (b"replicas" | b"slaves" | b"sentinels", 3) if name.is_none() => return Err(NO_MASTER),
            (b"replicas" | b"slaves", 3) => self.write_replicas(out),
            (b"sentinels", 3) => self.write_sentinels(sentinel_port, out),
            (b"ckquorum", 3) => {
                master()?;
                let usable = 1 + self.others.iter().filter(|other| other.is_up).count();
                out.simple(&format!(
                    "OK {usable} usable Sentinels. The group has a leader"
                ));
            }
            (b"myid", 2) => out.bulk(self.own.id.as_bytes()),
            (b"help", 2) => {
                out.array(HELP.len());
                HELP.iter().for_each(|line| out.simple(line));
            }
            (b"config" | b"failover" | b"monitor" | b"remove" | b"reset" | b"set", _) => {
                return Err(NO_ORDERS);
            }
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }

    fn write_master(&self, name: &str, out: &mut Encoder<'_>) {
        let down = || Instance {
            is_up: false,
            ..self.own.clone()
        };
        let more = [
            ("config-epoch", self.epoch.to_string()),
            ("num-slaves", self.replicas.len().to_string()),
            ("num-other-sentinels", self.others.len().to_string()),
            ("quorum", self.quorum.to_string()),
        ];
        self.master
            .clone()
            .unwrap_or_else(down)
            .write(name, "master", &more, out);
    }

    fn write_replicas(&self, out: &mut Encoder<'_>) {
        let (host, port) = self.master_address().unwrap_or(("?".to_owned(), 0));
        out.array(self.replicas.len());
        for replica in &self.replicas {
            let is_linked = replica.is_up && self.master.is_some() && !self.replicas_claim_master;
            let more = [
                (
                    "master-link-status",
                    if is_linked { "ok" } else { "err" }.to_owned(),
                ),
                ("master-host", host.clone()),
                ("master-port", port.to_string()),
                ("slave-priority", "100".to_owned()),
            ];
            replica.write(
                &format!("{}:{}", replica.host, replica.port),
                "slave",
                &more,
                out,
            );
        }
    }

    /// A member that has told of no other Sentinel port is taken to have the same one. On this host it
    /// cannot, and is left out.
    fn write_sentinels(&self, port: Option<u16>, out: &mut Encoder<'_>) {
        let listed = self.others.iter().cloned().filter_map(|mut other| {
            if port.is_some() {
                let told = self.sentinel_ports.get(&other.id).copied();
                other.port = told.or(port.filter(|_| other.host != self.own.host))?;
            }
            Some(other)
        });
        out.array(listed.clone().count());
        for other in listed {
            other.write(&other.id, "sentinel", &[], out);
        }
    }
}

impl Instance {
    /// Describes a node without a cluster, which knows its address only from the connection.
    fn alone(node: &Node, local: Option<SocketAddr>, port: Port) -> Self {
        let listening = node.addresses(port).first();
        let ip = local
            .as_ref()
            .or(listening)
            .map(|it| it.ip().to_canonical());
        let host = ip
            .filter(|ip| !ip.is_unspecified())
            .map_or("127.0.0.1".to_owned(), |ip| ip.to_string());
        let settings = node.settings.load();
        let port = node.all_addresses().advertised_port(port, &settings);
        let announced = settings.sentinel.announce.clone();
        let (host, port) = announced.unwrap_or((host, port.unwrap_or(0)));
        Self {
            host,
            port,
            id: node.run_id.clone(),
            is_up: true,
        }
    }

    fn followed(node: &Node) -> Option<Self> {
        let setting = config::find("replicaof")?.0.value(&node.settings.load());
        let (host, port) = setting.split_once(' ')?;
        Some(Self {
            host: host.to_owned(),
            port: port.parse().ok()?,
            id: String::new(),
            is_up: true,
        })
    }

    fn write(&self, name: &str, role: &str, more: &[(&str, String)], out: &mut Encoder<'_>) {
        let flags = match self.is_up {
            true => role.to_owned(),
            false => format!("s_down,{role},disconnected"),
        };
        let fields = [
            ("name", name.to_owned()),
            ("ip", self.host.clone()),
            ("port", self.port.to_string()),
            ("runid", self.id.clone()),
            ("flags", flags),
            ("role-reported", role.to_owned()),
        ];
        out.map(fields.len() + more.len());
        for (field, value) in fields.iter().chain(more) {
            out.bulk(field.as_bytes());
            out.bulk(value.as_bytes());
        }
    }
}
