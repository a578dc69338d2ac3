//! [`Membership`]: what a node needs in order to start in its cluster, from a file or from its
//! flags, and from the roster in its data directory.

use std::path::Path;
use std::sync::Arc;

use bailiwick_control::joining::{
    JoinError, Roster, RosterConfig, RosterService, Seed, ask_to_join,
};
use bailiwick_directory::cluster_file::{Cluster, DEFAULT_GROUP, NodeEntry};
use bailiwick_directory::node_key::NodeKey;
use bailiwick_group::group::{Host, HostConfig, KEY_FILE};
use bailiwick_replication::link::LinkSecurity;
use bailiwick_replication::net::ListeningPort;
use bailiwick_replication::{DataDir, spare};
use bailiwick_settings::config::{Settings, Store};
use bailiwick_settings::tls::peers;

use super::own_entry::{FIRST_NODE, Surroundings};
use super::{host_config, shards};
use crate::node::{Addresses, Node, Shutdown};
use crate::random::random_bytes;

/// A node's place in its cluster.
pub(super) struct Membership {
    /// The configuration, with all nodes that are known.
    pub(super) host: HostConfig,
    /// The cluster as the file or the flags describe it.
    given: Cluster,
    pub(super) roster: Roster,
    /// The peer port of a node without a file.
    pub(super) listener: Option<ListeningPort>,
}

/// A node without a file that has opened its peer port, and does not know its number yet.
pub(super) struct Applicant {
    pub(super) key: NodeKey,
    pub(super) entry: NodeEntry,
    pub(super) security: LinkSecurity,
    listener: ListeningPort,
}

impl Membership {
    /// Finds the place of a node that starts, with or without the configuration `of_file`, and notes
    /// its cluster in the settings; `None` if it has none yet.
    pub(super) fn at_start(
        settings: &Store,
        of_file: Option<HostConfig>,
        listening: &Addresses,
        data: &DataDir,
    ) -> Result<Option<Self>, JoinError> {
        let now = settings.load_full();
        let found = match of_file {
            Some(host) => Self::of_file(host, data)?,
            None if now.joining.has_joined => Self::resume(&now, listening, data)?,
            None => return Ok(None),
        };
        settings.set_cluster(Arc::new(found.host.cluster.clone()), found.host.node);
        Ok(Some(found))
    }

    /// Adds the nodes that have joined to those of a file.
    fn of_file(host: HostConfig, data: &DataDir) -> Result<Self, JoinError> {
        let saved = Roster::load(data).unwrap_or_else(|error| {
            tracing::warn!(error, "the nodes that have joined are learned again");
            None
        });
        let root = host.cluster.root();
        let mut roster = Roster::new(&host.cluster.name, &root.name, root.nodes.clone());
        for row in saved.iter().flat_map(Roster::rows) {
            roster.merge(row);
        }
        Self::new(host, roster, None, data.path())
    }

    /// Finds the place of a node that has entered a cluster before, without asking anybody unless
    /// its roster is lost.
    fn resume(
        settings: &Settings,
        listening: &Addresses,
        data: &DataDir,
    ) -> Result<Self, JoinError> {
        let own = data.identity();
        let saved =
            Roster::load(data).and_then(|it| it.ok_or("the file ROSTER is missing".to_owned()));
        let rows = saved
            .iter()
            .flat_map(Roster::rows)
            .filter(|row| !row.is_forgotten);
        let (before, others): (Vec<_>, Vec<_>) = rows
            .map(|row| &row.entry)
            .partition(|it| it.id == own.node_id);
        let own_and_name = before.first().zip(saved.as_ref().ok());
        let has_shards = own_and_name.is_some_and(|(own, it)| shards::has_founded(own, &it.name));
        let is_private = has_shards && others.is_empty();
        let others = others.iter().map(|entry| entry.peer.clone());
        let surroundings = Surroundings {
            settings,
            listening,
            others: others.chain(settings.joining.seeds()).collect(),
            before: before.first().copied(),
            is_private,
        };
        let applicant = Applicant::new(&surroundings, data)?;
        let roster = saved.or_else(|error| {
            let advice = format!("{error}; add --join with a running node to fetch it again. If there is no other node, \
                 move the data to a new directory with bailiwick restore --from-data");
            applicant
                .fetch_roster(settings)
                .ok_or(JoinError::Refused(advice))
        })?;
        let found = &settings.joining.found;
        if !found.is_empty() && *found != roster.name {
            return Err(JoinError::Refused(format!(
                "--found {found}: this data directory belongs to the cluster '{}'",
                roster.name
            )));
        }
        let (membership, _) = applicant.take_place(settings, roster)?;
        if (membership.given.id(), membership.host.node) != (own.cluster_id, own.node_id) {
            return Err(JoinError::refused(
                "the roster is that of another cluster than the data directory",
            ));
        }
        if settings.joining.shards > 1 && !membership.is_for_shards() {
            return Err(JoinError::Refused(format!(
                "shards is for a node that runs alone, but this data directory belongs to the \
                 cluster '{}'; leave it out, and see PREFIX SET with SPREAD",
                membership.roster.name
            )));
        }
        if let Err(error) = settings.note_joined(data, is_private) {
            tracing::warn!(%error, "the next start needs the same flags as this start");
        }
        Ok(membership)
    }

    fn new(
        mut host: HostConfig,
        roster: Roster,
        listener: Option<ListeningPort>,
        data: &Path,
    ) -> Result<Self, JoinError> {
        if roster.is_forgotten(host.node) {
            mark_forgotten(data);
            return Err(JoinError::Refused(format!(
                "the cluster has forgotten node {}; to add this machine again, start it with --join \
                 and an empty data directory",
                host.node
            )));
        }
        let given = host.cluster;
        host.cluster = roster.apply_to(&given, host.node);
        host.later_root_members = roster.later_root_members();
        Ok(Self {
            host,
            given,
            roster,
            listener,
        })
    }

    /// Whether this node has founded the cluster because of the setting `shards`.
    pub(super) fn is_for_shards(&self) -> bool {
        let own = self.given.node(self.host.node);
        own.is_some_and(|own| shards::has_founded(own, &self.given.name))
    }

    /// Starts to keep the node's list of nodes up to date.
    pub(super) fn start_roster(&self, node: &Arc<Node>, host: &Arc<Host>) -> Arc<RosterService> {
        let (weak, id, settings) = (Arc::downgrade(node), self.host.node, node.settings.load());
        let on_change = move |cluster| match (weak.upgrade(), cluster) {
            (Some(node), Some(cluster)) => node.settings.set_cluster(cluster, id),
            (Some(node), None) => {
                tracing::warn!("the cluster has forgotten this node, which therefore stops");
                mark_forgotten(&node.settings.load().data);
                node.order_shutdown(Shutdown::NoSave);
            }
            (None, _) => {}
        };
        let config = RosterConfig {
            given: self.given.clone(),
            seeds: settings.joining.seeds(),
            password: settings.requirepass.clone(),
            has_memory_shards: settings.has_memory_shards(),
            on_change: Box::new(on_change),
        };
        let start = || RosterService::start(&node.core, host, self.roster.clone(), config);
        node.roster.get_or_init(start).clone()
    }
}

impl Applicant {
    pub(super) fn new(surroundings: &Surroundings<'_>, data: &DataDir) -> Result<Self, JoinError> {
        let key_file = data.path().join(KEY_FILE);
        if surroundings.before.is_some()
            && !key_file.try_exists()?
            && spare::read(&key_file).is_none()
        {
            return Err(JoinError::Refused(format!(
                "{} is missing; restore that file, or join with an empty data directory",
                key_file.display()
            )));
        }
        let key = NodeKey::open(&key_file, random_bytes()?);
        let key = key.map_err(JoinError::refused)?;
        let (listener, entry) = surroundings.listen(key.public())?;
        let nameless = Roster::new("", DEFAULT_GROUP, vec![FIRST_NODE]);
        let host = config_of_flags(surroundings.settings, &nameless, &entry)?;
        if let Some(certificates) = &host.certificates {
            // Otherwise it would take a number, and never get a link.
            if let (Err(reason), None) = (certificates.check_own(entry.id), surroundings.before) {
                return Err(JoinError::refused(reason.replace("node 1", "this node")));
            }
        }
        let security = LinkSecurity {
            key: key.secret(),
            secret: host.secret,
            encryption: host.encryption,
            certificates: host.certificates,
            gate: host.gate,
        };
        Ok(Self {
            key,
            entry,
            security,
            listener,
        })
    }

    /// Takes the number that a roster has for this node's key.
    pub(super) fn take_place(
        mut self,
        settings: &Settings,
        roster: Roster,
    ) -> Result<(Membership, NodeKey), JoinError> {
        let row = roster.row_with(self.key.public()).ok_or_else(|| {
            JoinError::Refused(format!("the cluster knows no node with the key in {KEY_FILE}; restore that file, or join with an empty data directory"))
        })?;
        self.entry.id = row.entry.id;
        let host = config_of_flags(settings, &roster, &self.entry)?;
        let is_local = self.listener.is_local();
        let is_unprotected = host.secret.is_none() && host.certificates.is_none();
        if !is_local && is_unprotected && settings.requirepass.is_empty() {
            tracing::warn!(
                "unless the cluster has a password, whoever reaches the peer port can join; see --cluster-secret-file"
            );
        }
        Ok((
            Membership::new(host, roster, Some(self.listener), &settings.data)?,
            self.key,
        ))
    }

    fn fetch_roster(&self, settings: &Settings) -> Option<Roster> {
        let fetch = |seed| match Seed::at(&seed, &self.security, &settings.requirepass).ok()? {
            Seed::Member(peer) => ask_to_join(&peer, &self.security, &self.entry).ok(),
            Seed::Alone(_) => None,
        };
        settings.joining.seeds().into_iter().find_map(fetch)
    }
}

/// Leaves an empty file by which scripts that start nodes can tell that the directory is of no use.
fn mark_forgotten(data: &Path) {
    if let Err(error) = std::fs::write(data.join("FORGOTTEN"), "") {
        tracing::warn!(%error, "cannot create the file FORGOTTEN");
    }
}

/// The configuration that a file with only this node would give.
fn config_of_flags(
    settings: &Settings,
    roster: &Roster,
    own: &NodeEntry,
) -> Result<HostConfig, JoinError> {
    let cluster = peers::cluster_of_flags(settings, &roster.name, &roster.root, own);
    let host = host_config(settings, cluster.map_err(JoinError::refused)?, own.id);
    Ok(HostConfig {
        has_file: false,
        ..host.map_err(JoinError::refused)?
    })
}
