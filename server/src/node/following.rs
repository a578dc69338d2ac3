//! What the node offers to its [`Following`].

use std::sync::Arc;

use bailiwick_cluster::NodeCore;
use bailiwick_directory::cluster_file::{Address, Port};
use bailiwick_replication::NodeId;
use bailiwick_services::follow::{FollowError, FollowHost, Following};
use bailiwick_settings::config::Settings;
use bailiwick_state_machine::commands::Published;

use super::Node;

impl Node {
    /// Begins to follow a Redis server if the settings say so, or if the node did before its start.
    pub fn start_following(self: &Arc<Self>) -> Result<(), FollowError> {
        let mut wanted = self.settings.load().follow.master.clone();
        if let Some(master) = wanted.take_if(|it| self.node_at(it).is_some()) {
            tracing::warn!(%master, "the setting replicaof is ignored: this is a node of the same cluster");
        }
        self.following.start(&(self.clone() as _), wanted)
    }

    /// Returns the node of this cluster that serves clients at an address. May look up names.
    pub(crate) fn node_at(&self, wanted: &Address) -> Option<NodeId> {
        let (cluster, _) = self.settings.cluster()?;
        let tls = self.all_tls_addresses();
        // Sentinel knows nodes by IP address, while the file may have names.
        let resolved = |address: &Address| address.resolve().unwrap_or_default();
        let is_it = |address: &Address| {
            let is_host = address.host().eq_ignore_ascii_case(wanted.host());
            address.port() == wanted.port()
                && (is_host
                    || resolved(address)
                        .iter()
                        .any(|at| resolved(wanted).contains(at)))
        };
        let found = cluster.nodes.iter().find(|node| {
            let mut others = node.cluster.iter().chain(tls.get(&node.id));
            is_it(&node.client) || others.any(is_it)
        });
        found.map(|node| node.id)
    }
}

impl FollowHost for Node {
    fn core(&self) -> &NodeCore {
        &self.core
    }

    fn following(&self) -> &Following {
        &self.following
    }

    fn settings(&self) -> Arc<Settings> {
        self.settings.load_full()
    }

    fn show_master(&self, master: Option<Address>) {
        self.settings.note_master(master);
    }

    fn port(&self) -> u16 {
        let ports = match self.settings.load().follow.uses_tls {
            true => [Port::Tls, Port::Plain],
            false => [Port::Plain, Port::Tls],
        };
        let advertised = |kind| self.addresses.advertised_port(kind, &self.settings.load());
        ports.into_iter().find_map(advertised).unwrap_or(0)
    }

    fn run_id(&self) -> &str {
        &self.run_id
    }

    fn publish(&self, messages: Vec<Published>) {
        self.notifications.publish(&messages);
    }
}
