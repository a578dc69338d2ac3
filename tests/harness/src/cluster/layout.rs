//! The addresses of a cluster's nodes, and the files that contain them.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;

use anyhow::Result;

use super::Options;
use crate::ports::free_address;
use crate::relay::Relay;

/// Region of nodes without a particular one.
const ANYWHERE: &str = "here";

/// The addresses of all nodes.
#[derive(Clone)]
pub(super) struct NodeAddresses {
    /// Addresses for clients.
    pub(super) clients: BTreeMap<u32, SocketAddr>,
    /// Addresses for other nodes.
    pub(super) peers: BTreeMap<u32, SocketAddr>,
    /// Addresses for clients that follow redirects; empty if nodes have no such port.
    pub(super) redirecting: BTreeMap<u32, SocketAddr>,
    /// Addresses for clients that use TLS, and for those of them that follow redirects; empty if
    /// nodes have no such ports.
    pub(super) tls: BTreeMap<u32, [SocketAddr; 2]>,
}

impl NodeAddresses {
    /// Chooses unused addresses.
    pub(super) fn choose(options: &Options) -> Result<Self> {
        let mut layout = Self {
            clients: BTreeMap::new(),
            peers: BTreeMap::new(),
            redirecting: BTreeMap::new(),
            tls: BTreeMap::new(),
        };
        for node in 1..=options.nodes {
            layout.add(node, options)?;
        }
        Ok(layout)
    }

    /// Chooses unused addresses for one more node.
    pub(super) fn add(&mut self, node: u32, options: &Options) -> Result<()> {
        self.clients.insert(node, free_address()?);
        self.peers.insert(node, free_address()?);
        if options.redirects {
            self.redirecting.insert(node, free_address()?);
        }
        if options.tls {
            self.tls.insert(node, [free_address()?, free_address()?]);
        }
        Ok(())
    }

    /// The flags of a node without a file.
    pub(super) fn joining_flags(&self, node: u32, options: &Options) -> Vec<String> {
        let entry = match node {
            1 if options.shards > 1 => format!("--shards {}", options.shards),
            1 => "--found test".to_owned(),
            _ => format!("--join {}", self.peers[&1]),
        };
        let mut flags = format!(
            "{entry} --peer {} --enable-debug-command yes",
            self.peers[&node]
        );
        if let Some(region) = options.regions.get(&node) {
            let _ = write!(flags, " --region {region}");
        }
        flags.split(' ').map(str::to_owned).collect()
    }

    /// The cluster's file for one node: the addresses of other nodes are the relay's, if there is
    /// one, except for those of its own region.
    pub(super) fn file(&self, node: u32, options: &Options, relay: Option<&Relay>) -> String {
        let region = |node: &u32| options.regions.get(node).map_or(ANYWHERE, String::as_str);
        let skips_relay = !options.regions.is_empty() && !options.relayed_within_regions;
        let is_near = |id: &u32| *id == node || skips_relay && region(id) == region(&node);
        let mut text = "cluster = \"test\"\n".to_owned();
        for (id, client) in &self.clients {
            let peer = match relay {
                Some(relay) if !is_near(id) => match options.relay_host {
                    Some(host) => format!("{host}:{}", relay.address(node, *id).port()),
                    None => relay.address(node, *id).to_string(),
                },
                _ => self.peers[id].to_string(),
            };
            let region = region(id);
            let _ = write!(
                text,
                "\n[[node]]\nid = {id}\nregion = \"{region}\"\nclient = \"{client}\"\n\
                 peer = \"{peer}\"\n"
            );
            if let Some(address) = self.redirecting.get(id)
                && !options.redirects_by_flag
            {
                let _ = writeln!(text, "cluster = \"{address}\"");
            }
        }
        if !options.group.is_empty() {
            let _ = write!(
                text,
                "\n[[group]]\nname = \"{}\"\nnodes = {:?}\n",
                options.root_name, options.group
            );
        }
        text.push_str(&options.tables);
        text
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn layout() -> NodeAddresses {
        let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        NodeAddresses {
            clients: BTreeMap::from([(1, address(11)), (2, address(12)), (3, address(13))]),
            peers: BTreeMap::from([(1, address(21)), (2, address(22)), (3, address(23))]),
            redirecting: BTreeMap::new(),
            tls: BTreeMap::new(),
        }
    }

    #[test]
    fn a_nodes_file_has_its_own_address_and_the_relays_for_the_others() {
        let (layout, options) = (layout(), Options::relayed(3));
        let plain = layout.file(1, &options, None);
        assert!(plain.contains("peer = \"127.0.0.1:22\""), "{plain}");
        let relay = Relay::start(&layout.peers).unwrap();
        let relayed = layout.file(1, &options, Some(&relay));
        let through = format!("peer = \"{}\"", relay.address(1, 2));
        assert!(relayed.contains("peer = \"127.0.0.1:21\""), "{relayed}");
        assert!(relayed.contains(&through), "{relayed}");
        assert!(!relayed.contains("127.0.0.1:22"), "{relayed}");
    }

    #[test]
    fn nodes_of_a_region_find_each_other_without_the_relay() {
        let mut options = Options::relayed(3);
        let regions = [(1, "eu"), (2, "eu"), (3, "us")];
        options.regions = regions
            .map(|(node, region)| (node, region.to_owned()))
            .into();
        options.tables = "\n[[prefix]]\nprefix = \"eu:\"\ngroup = \"root\"\n".to_owned();
        let mut layout = layout();
        layout.redirecting = layout.peers.clone();
        let relay = Relay::start(&layout.peers).unwrap();
        let file = layout.file(1, &options, Some(&relay));
        assert!(
            file.contains("peer = \"127.0.0.1:22\"\ncluster = \"127.0.0.1:22\""),
            "{file}"
        );
        assert!(
            file.contains(&format!("peer = \"{}\"", relay.address(1, 3))),
            "{file}"
        );
        assert!(file.contains("region = \"us\""), "{file}");
        assert!(file.ends_with(&options.tables), "{file}");
    }
}
