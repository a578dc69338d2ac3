//! What changes in a node that enters a cluster while it runs.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use bailiwick_control::joining::JoinError;
use bailiwick_directory::cluster_file::{Address, Cluster};
use bailiwick_group::group::Host;
use bailiwick_services::acl::{self, ClusterUsers, UserChange};
use bailiwick_settings::tls::peers;

use super::{Addresses, Node};

/// Takes a node into a cluster, which needs what has started the node. The calls block.
pub trait ClusterEntrance: Send + Sync {
    /// Makes a node that runs alone the first member of a cluster, on the order of this client.
    ///
    /// # Errors
    /// The reason why it goes on as it was.
    fn found(
        &self,
        node: &Arc<Node>,
        name: Option<&str>,
        client: Option<Address>,
    ) -> Result<(), JoinError>;

    /// Brings the node and the one at this address into one cluster.
    ///
    /// # Errors
    /// The other does not answer, or neither is empty and alone.
    fn meet(&self, node: &Arc<Node>, address: &Address) -> Result<(), JoinError>;
}

impl Node {
    /// Returns the addresses that the node listens on for clients.
    #[must_use]
    pub fn all_addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Returns the address at which other nodes reach this one; `None` if it runs alone.
    #[must_use]
    pub fn peer_address(&self) -> Option<Address> {
        let (cluster, id) = self.settings.cluster()?;
        Some(cluster.node(id)?.peer.clone())
    }

    /// Reads the cluster's secret again, and returns whether it has changed.
    ///
    /// # Errors
    /// It cannot be read, or would cut this node off; the links keep the secret that they have.
    pub fn replace_cluster_secret(&self, host: &Host) -> Result<bool, Box<dyn Error>> {
        let Some(shared) = &host.config().secret else {
            return Ok(false);
        };
        let old = shared.current();
        let new = peers::secret(&self.configured_cluster(host)?)?;
        let new = new.ok_or("removing the secret requires a restart")?;
        if new == old {
            return Ok(false);
        }
        if !new.accepts(&old.own) {
            return Err(
                "the secret in use is gone, so other nodes would be refused; keep it on a \
                        line that begins with accept until all nodes use the new one"
                    .into(),
            );
        }
        // Whoever knows only a dropped secret must not keep a link. And a node that does not accept
        // the new one has to show now, not at some later restart.
        let needs_new_links = new.own != old.own || old.all().any(|it| !new.accepts(it));
        shared.replace(new);
        if needs_new_links {
            let links = host.links();
            links.status().iter().for_each(|link| links.cut(link.node));
        }
        Ok(true)
    }

    /// The cluster as its file, or else the settings, describe it now.
    pub(super) fn configured_cluster(&self, host: &Host) -> Result<Cluster, Box<dyn Error>> {
        if let Some(file) = self.settings.cluster_file() {
            return Ok(Cluster::load(file)?);
        }
        let (present, settings) = (host.cluster(), self.settings.load());
        let own = present.node(host.me().node);
        let own = own.ok_or("this node is not in its cluster")?;
        let cluster = peers::cluster_of_flags(&settings, &present.name, present.root(), own);
        Ok(cluster?)
    }

    /// Adds what a node has from its start if it is started in a cluster.
    pub fn take_place(self: &Arc<Self>, host: &Host) {
        let (cluster, id, settings) = (host.cluster(), host.me().node, self.settings.load());
        let users = ClusterUsers::new(self.users.clone(), self.core.clone(), host.data().path());
        let file = acl::read_file(Path::new(&settings.aclfile), settings.default_channels);
        users.take_over(file.as_ref().unwrap_or(&settings.directives.users));
        assert!(
            self.cluster_users.set(Arc::new(users)).is_ok(),
            "a node enters one cluster"
        );
        self.keep_cluster_settings(host.data().path());
        self.keep_cluster_policies(host.data().path());
        self.core
            .set_place(self.addresses.place(&cluster, id, &settings));
        self.settings.set_cluster(cluster, id);
    }

    /// Makes the users of a cluster's first member those of the cluster, for the nodes that join.
    pub fn share_users(&self) {
        if self
            .cluster_users
            .get()
            .is_some_and(|it| it.has_own_users())
            && let Err(error) = self.change_users(&UserChange::Remove(Vec::new()), None)
        {
            tracing::warn!(%error, "other nodes get this node's users with the next ACL SETUSER");
        }
    }
}
