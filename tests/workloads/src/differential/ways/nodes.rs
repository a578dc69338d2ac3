//! The ways that differ in the node, or the port, that a client connects to.

use anyhow::{Context, Result, ensure};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Address, Client, Value};
use bailiwick_harness::cluster::{Cluster, Options, field};
use bailiwick_harness::server::{ALL_COLD, Launch, Server, wait_until};

use super::{Connection, Deployment, speaking};

/// Settings of all nodes.
pub(super) const FLAGS: [&str; 4] = ["--fsync", "never", "--threads", "1"];

/// Options of a cluster with the settings of all nodes.
pub(super) fn options(nodes: u32) -> Options {
    let mut options = Options::direct(nodes);
    options.arguments.extend(FLAGS.map(str::to_owned));
    options
}

struct Alone(Server);

pub(super) fn alone() -> Result<Box<dyn Deployment>> {
    alone_with(&[])
}

/// A node alone that keeps nearly all values on disk.
pub(super) fn cold() -> Result<Box<dyn Deployment>> {
    alone_with(&ALL_COLD)
}

fn alone_with(flags: &[&str]) -> Result<Box<dyn Deployment>> {
    let launch = Launch::bailiwick()?
        .args(FLAGS)
        .args(flags.iter().copied())
        .args(["--enable-debug-command", "yes"]);
    Ok(Box::new(Alone(launch.start()?)))
}

impl Deployment for Alone {
    fn connect(&self, protocol: Protocol) -> Result<Box<dyn Connection>> {
        speaking(self.0.connect()?, protocol)
    }

    fn connect_to_copy(&self) -> Result<Option<Client>> {
        self.0.connect().map(Some)
    }

    fn nodes(&self) -> Vec<Address> {
        vec![self.0.address().clone()]
    }

    fn confirm(&self) -> Result<()> {
        let info = self.0.connect()?.run("GROUP INFO")?.text();
        let is_alone = field(&info, "members") == Some("1") && field(&info, "ballot").is_none();
        ensure!(is_alone, "it runs consensus: {info}");
        Ok(())
    }
}

/// What the client's node is to the group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
    Outside,
    /// The node to which a follower's cluster port redirects.
    Master,
}

/// A cluster with one group.
struct OneGroup {
    cluster: Cluster,
    role: Role,
    leader: u32,
    follower: u32,
}

/// The group has two members, so that no entry is decided without the follower. This one is none.
const OUTSIDER: u32 = 3;

pub(super) fn leader() -> Result<Box<dyn Deployment>> {
    OneGroup::start(Role::Leader)
}

pub(super) fn follower() -> Result<Box<dyn Deployment>> {
    OneGroup::start(Role::Follower)
}

pub(super) fn outside() -> Result<Box<dyn Deployment>> {
    OneGroup::start(Role::Outside)
}

pub(super) fn cluster_port() -> Result<Box<dyn Deployment>> {
    OneGroup::start(Role::Master)
}

impl OneGroup {
    fn start(role: Role) -> Result<Box<dyn Deployment>> {
        let nodes = 2 + u32::from(role == Role::Outside);
        let mut options = options(nodes).steady();
        options.group = vec![1, 2];
        options.redirects = role == Role::Master;
        let cluster = Cluster::start(&options)?;
        for node in cluster.nodes() {
            wait_until("the node serves keys", || {
                let reply = cluster.connect(node).and_then(|mut it| it.run("GET a"));
                matches!(reply, Ok(Value::Null))
            })?;
        }
        let leader = cluster.wait_for_leader()?;
        let follower = cluster.group().find(|node| *node != leader);
        let follower = follower.context("the group has one member")?;
        Ok(Box::new(Self {
            cluster,
            role,
            leader,
            follower,
        }))
    }

    fn node(&self) -> u32 {
        match self.role {
            Role::Leader | Role::Master => self.leader,
            Role::Follower => self.follower,
            Role::Outside => OUTSIDER,
        }
    }

    /// Follows a redirect, as a client of Redis Cluster does.
    fn find_master(&self) -> Result<Client> {
        let first = Address::Tcp(self.cluster.redirecting_address(self.follower));
        let reply = Client::connect(&first)?.run("GET a")?.text();
        let ["MOVED", _, master] = reply.split(' ').collect::<Vec<_>>()[..] else {
            anyhow::bail!("a follower's cluster port does not redirect: {reply:?}");
        };
        Client::connect(&Address::Tcp(master.parse()?))
    }
}

impl Deployment for OneGroup {
    fn connect(&self, protocol: Protocol) -> Result<Box<dyn Connection>> {
        let client = match self.role {
            Role::Master => self.find_master()?,
            _ => self.cluster.connect(self.node())?,
        };
        speaking(client, protocol)
    }

    fn connect_to_copy(&self) -> Result<Option<Client>> {
        let mut client = self.cluster.connect(self.follower)?;
        // After a read, the follower has applied all that was acknowledged.
        client.run("EXISTS a")?;
        Ok(Some(client))
    }

    fn nodes(&self) -> Vec<Address> {
        let nodes = match self.role {
            Role::Follower => vec![self.follower, self.leader],
            Role::Outside => vec![OUTSIDER, self.follower, self.leader],
            Role::Leader | Role::Master => Vec::new(),
        };
        Vec::from_iter(
            nodes
                .into_iter()
                .map(|it| Address::Tcp(self.cluster.address(it))),
        )
    }

    fn has_outsiders(&self) -> bool {
        self.role == Role::Outside
    }

    fn confirm(&self) -> Result<()> {
        let info = self.cluster.connect(self.node())?.run("GROUP INFO")?.text();
        let is_member = field(&info, "is_member") == Some("1");
        ensure!(is_member == (self.role != Role::Outside), "{info}");
        let info = self.cluster.connect(self.leader)?.run("GROUP INFO")?.text();
        let leads = field(&info, "leader") == field(&info, "this_node");
        ensure!(leads, "another node leads: {info}");
        Ok(())
    }
}
