//! What was chosen for a cluster and its nodes. Each node has a record of its own, so adding one
//! changes no file, and the nodes' folders may be moved away.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use bailiwick_directory::cluster_file::{Address, DEFAULT_REGION};
use bailiwick_settings::config::init_folder::{CLUSTER_RECORD, node_record_path};
use bailiwick_settings::config::{NewCluster, NodeSpec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::new_files::NewFiles;

/// The share of a machine's memory for data, in percent. The rest is for buffers, checkpoints and
/// the system.
const MEMORY_PERCENT: usize = 50;

/// A cluster with all of its nodes.
pub(super) struct Setup {
    pub(super) cluster: ClusterRecord,
    /// In the order of their numbers, from 1. Never empty once the founders are added.
    pub(super) nodes: Vec<NodeRecord>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ClusterRecord {
    pub(super) name: String,
    /// The name in the cluster file, if the cluster succeeds a lost one of the same `name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) distinct_name: Option<String>,
    /// The number of nodes in the cluster file.
    founders: usize,
    pub(super) hostname: Option<String>,
    pub(super) backup_to: Option<String>,
    maxmemory: Option<String>,
    /// False in the records of earlier versions, whose clusters keep their `client-view`.
    #[serde(default)]
    pub(super) is_unified: bool,
    /// The values of `hostname` before it was changed, which clients may still use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier_hostnames: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct NodeRecord {
    /// The number of its folder, which is also the id of a founder.
    pub(super) number: usize,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) region: String,
    pub(super) zone: Option<String>,
}

impl ClusterRecord {
    pub(super) fn of(name: &str, cluster: &NewCluster) -> Self {
        Self {
            name: name.to_owned(),
            distinct_name: None,
            founders: cluster.nodes.len(),
            hostname: cluster.hostname.clone(),
            backup_to: cluster.backup_to.clone(),
            maxmemory: cluster.maxmemory.clone(),
            is_unified: true,
            earlier_hostnames: Vec::new(),
        }
    }

    pub(super) fn set_hostname(&mut self, name: &str) {
        let earlier = self.hostname.replace(name.to_owned());
        self.earlier_hostnames
            .extend(earlier.filter(|it| it != name));
    }

    pub(super) fn text(&self) -> Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }
}

impl Setup {
    pub(super) fn new(cluster: ClusterRecord) -> Self {
        let nodes = Vec::new();
        Self { cluster, nodes }
    }

    pub(super) fn exists_in(directory: &Path) -> bool {
        directory.join(CLUSTER_RECORD).exists()
    }

    /// Reads the records of the cluster with this name.
    pub(super) fn read(directory: &Path, name: &str) -> Result<Self> {
        let shown = directory.display();
        ensure!(
            Self::exists_in(directory),
            "{shown} has no files of bailiwick init; name their directory with --out"
        );
        let setup = Self::read_any(directory)?;
        let found = &setup.cluster.name;
        ensure!(
            found == name,
            "{shown} has the files of {found}, not of {name}"
        );
        Ok(setup)
    }

    /// Reads the records, whatever their cluster is.
    pub(super) fn read_any(directory: &Path) -> Result<Self> {
        let mut setup = Self::new(read_record(directory, CLUSTER_RECORD)?);
        for number in 1.. {
            let path = node_record_path(number);
            if number > setup.cluster.founders.max(1) && !directory.join(&path).exists() {
                break;
            }
            setup.nodes.push(read_record(directory, &path)?);
        }
        Ok(setup)
    }

    pub(super) fn add_cluster_record(&self, files: &mut NewFiles) -> Result<()> {
        files.public(CLUSTER_RECORD, &self.cluster.text()?);
        Ok(())
    }

    /// Gives these nodes the next numbers, and returns them. One may take the address of an earlier node
    /// that `is_gone`.
    pub(super) fn add(
        &mut self,
        specs: &[NodeSpec],
        is_gone: impl Fn(&NodeRecord) -> Result<bool>,
    ) -> Result<Vec<NodeRecord>> {
        let first = self.nodes.len();
        let usual_port = self.nodes.first().map(|it| it.port);
        for spec in specs {
            let node = NodeRecord {
                number: self.nodes.len() + 1,
                host: spec.address.host().to_owned(),
                port: usual_port
                    .filter(|_| !spec.has_port)
                    .unwrap_or(spec.address.port()),
                region: spec.region.clone().map_or_else(|| self.only_region(), Ok)?,
                zone: spec.zone.clone(),
            };
            for other in self.current_nodes().filter(|it| it.shares_port_with(&node)) {
                let refusal = format!(
                    "{} would use a port of node {}; nodes on one host need different ports. To \
                     replace that node's machine, copy its folder there. Its address is free after \
                     CLUSTER FORGET",
                    address(&node.host, node.port),
                    other.number
                );
                let may_follow = other.number <= first && other.port == node.port;
                if !may_follow || !is_gone(other).with_context(|| refusal.clone())? {
                    bail!(refusal);
                }
            }
            self.nodes.push(node);
        }
        Ok(self.nodes[first..].to_vec())
    }

    /// The nodes whose addresses no later one has taken.
    pub(super) fn current_nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        let is_replaced = |node: &NodeRecord| {
            let mut later = self.nodes.iter().filter(|it| it.number > node.number);
            later.any(|it| it.shares_port_with(node))
        };
        self.nodes.iter().filter(move |it| !is_replaced(it))
    }

    /// The region of a node for which none was given.
    fn only_region(&self) -> Result<String> {
        let first = self.nodes.first().map_or(DEFAULT_REGION, |it| &it.region);
        ensure!(
            self.nodes.iter().all(|it| it.region == first),
            "the cluster has several regions; choose one with --region"
        );
        Ok(first.to_owned())
    }

    pub(super) fn founders(&self) -> &[NodeRecord] {
        &self.nodes[..self.cluster.founders]
    }

    pub(super) fn is_founder(&self, node: &NodeRecord) -> bool {
        node.number <= self.cluster.founders
    }

    /// The names under which clients may reach a node.
    pub(super) fn names_of(&self, node: &NodeRecord) -> Vec<String> {
        let names = [&*node.host, "localhost", "127.0.0.1", "::1"].into_iter();
        let shared = self
            .cluster
            .hostname
            .iter()
            .chain(&self.cluster.earlier_hostnames);
        let mut names = Vec::from_iter(names.chain(shared.map(String::as_str)));
        names.sort_unstable();
        names.dedup();
        names.into_iter().map(str::to_owned).collect()
    }

    /// The value of a node's `maxmemory`. Nodes on one machine share its memory.
    pub(super) fn maxmemory_of(&self, node: &NodeRecord) -> String {
        let is_near = |it: &&NodeRecord| it.host == node.host || it.is_local() && node.is_local();
        let percent = MEMORY_PERCENT / self.current_nodes().filter(is_near).count();
        (self.cluster.maxmemory.clone()).unwrap_or_else(|| format!("{}%", percent.max(1)))
    }

    pub(super) fn url(&self, password: &str) -> String {
        let first = &self.nodes[0];
        let host = self.cluster.hostname.as_ref().unwrap_or(&first.host);
        format!("rediss://default:{password}@{}", address(host, first.port))
    }
}

impl NodeRecord {
    pub(super) fn folder(&self) -> PathBuf {
        format!("node-{}", self.number).into()
    }

    pub(super) fn add_record(&self, files: &mut NewFiles) -> Result<()> {
        files.public(
            node_record_path(self.number),
            &(serde_json::to_string_pretty(self)? + "\n"),
        );
        Ok(())
    }

    pub(super) fn http_port(&self) -> u16 {
        self.port.saturating_add(NodeSpec::HTTP_PORT_OFFSET)
    }

    pub(super) fn peer_port(&self) -> u16 {
        self.port.saturating_add(NodeSpec::PEER_PORT_OFFSET)
    }

    /// The address to listen on. Behind NAT or in a container, the host is no address of the machine.
    /// A name may have addresses of either version of IP.
    pub(super) fn listening_host(&self) -> &str {
        match self.host.parse::<IpAddr>() {
            _ if self.is_local() => &self.host,
            Ok(IpAddr::V6(_)) => "::",
            Ok(IpAddr::V4(_)) => "0.0.0.0",
            Err(_) => Address::ANY_HOST,
        }
    }

    fn is_local(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    fn shares_port_with(&self, other: &Self) -> bool {
        let ports = |it: &Self| [it.port, it.http_port(), it.peer_port()];
        self.host == other.host && ports(self).iter().any(|it| ports(other).contains(it))
    }
}

/// `host:port`, with brackets around an IPv6 address.
pub(super) fn address(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

fn read_record<T: DeserializeOwned>(directory: &Path, name: &str) -> Result<T> {
    serde_json::from_str(&super::read(directory, name)?)
        .with_context(|| format!("{} is damaged", directory.join(name).display()))
}
