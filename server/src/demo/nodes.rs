//! Starting and ending the nodes of a demo.
//!
//! If the demo finds a cluster in its directory, it continues that one at its ports, and fails if
//! one of them is taken. A new cluster chooses its ports. **Another process may take one of them
//! before the node listens there**; then the demo ends the started nodes, removes what they have
//! written, and starts over at other ports.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use bailiwick_directory::cluster_file::{Address, Cluster, NodeEntry};
use bailiwick_replication::NodeId;
use bailiwick_runtime::{NodeScope, threads};
use bailiwick_settings::config::{self, ClientView, DemoArgs, DemoShape, LogLevel, TraceEndpoint};
use bailiwick_settings::logging::{self, Logging};

use super::probe::PROBE_CLIENT;
use super::relay::Relay;
use super::{DemoError, layout, ports};
use crate::node::{Node, Shutdown};
use crate::run::Running;

/// Maximum number of times that ports are chosen. It is rare that one is taken at that moment, and
/// each attempt is independent.
const CHOICES: usize = 10;

/// The demo's nodes, all in this process.
pub(super) struct Demo {
    /// The nodes and groups.
    pub(super) cluster: Cluster,
    /// HTTP ports in the order of the cluster's nodes; empty if they have none.
    pub(super) http_ports: Vec<u16>,
    nodes: Vec<Member>,
    /// The relay between regions. It starts before the nodes, which look for each other, and ends
    /// after them.
    relay: Option<Relay>,
    /// The data directory, to start nodes again.
    data: PathBuf,
    /// True if the nodes form a ring, even if they are few enough for a mesh.
    is_ring: bool,
    client_view: ClientView,
    trace_endpoint: Option<TraceEndpoint>,
    logging: Option<Logging>,
}

struct Member {
    id: NodeId,
    node: Arc<Node>,
    thread: threads::JoinHandle<()>,
}

impl Demo {
    /// Starts the cluster that lives in this directory, or a new one of this shape.
    ///
    /// # Errors
    /// It cannot be started; then none of its nodes runs.
    pub(super) fn start(data: &Path, args: &DemoArgs) -> Result<Self, DemoError> {
        let mut logging = None;
        Self::start_at(data, args, &mut logging, ports::free_pairs)
    }

    /// Like `start`, with ports from `choose`, which is called with the number of nodes for each
    /// attempt.
    fn start_at(
        data: &Path,
        args: &DemoArgs,
        logging: &mut Option<Logging>,
        mut choose: impl FnMut(usize) -> io::Result<Vec<(Address, Address)>>,
    ) -> Result<Self, DemoError> {
        let shape = &args.shape;
        if let Some(cluster) = layout::cluster_in(data)? {
            layout::check(data, &cluster, shape)?;
            return Self::start_nodes(&cluster, data, args, logging);
        }
        let mut choices = 1;
        loop {
            let addresses = choose(layout::nodes_of(shape))?;
            let cluster = layout::settle(data, shape, addresses)?;
            match Self::start_nodes(&cluster, data, args, logging) {
                Err(error) if choices < CHOICES && is_port_taken(&error) => {
                    tracing::warn!(%error, "the demo chooses other ports");
                    layout::clear(data, &cluster)?;
                    choices += 1;
                }
                outcome => return outcome,
            }
        }
    }

    fn start_nodes(
        cluster: &Cluster,
        data: &Path,
        args: &DemoArgs,
        logging: &mut Option<Logging>,
    ) -> Result<Self, DemoError> {
        let regions = match &args.shape {
            DemoShape::Group(_) | DemoShape::Ring(_) => None,
            DemoShape::Regions(regions) => Some(regions),
        };
        let relay = regions.map(|regions| layout::relay(cluster, regions.round_trip));
        let mut demo = Self {
            cluster: cluster.clone(),
            http_ports: match args.console {
                true => ports::for_http(cluster)?,
                false => Vec::new(),
            },
            nodes: Vec::new(),
            relay: relay.transpose()?,
            data: data.to_owned(),
            client_view: args.client_view,
            trace_endpoint: args.trace_endpoint.clone(),
            is_ring: matches!(args.shape, DemoShape::Ring(_)),
            logging: None,
        };
        for entry in &cluster.nodes {
            match demo.start_node(entry, logging) {
                Ok(member) => demo.nodes.push(member),
                Err(error) => {
                    demo.end();
                    return Err(error);
                }
            }
        }
        demo.logging.clone_from(logging);
        Ok(demo)
    }

    fn start_node(
        &self,
        entry: &NodeEntry,
        logging: &mut Option<Logging>,
    ) -> Result<Member, DemoError> {
        let directory = layout::directory_of(&self.data, entry.id);
        let seen = match &self.relay {
            Some(relay) => &layout::seen_from(&self.cluster, &entry.region, relay),
            None => &self.cluster,
        };
        let mut http_ports = self.cluster.nodes.iter().zip(&self.http_ports);
        let http_port = http_ports
            .find(|(node, _)| node.id == entry.id)
            .map_or(0, |(_, port)| *port);
        let store = config::Store::for_member(seen, entry.id, directory, |settings| {
            settings.log_level = LogLevel::Warn;
            settings.threads = 1;
            settings.http.port = http_port;
            settings.client_view = self.client_view;
            settings.trace_endpoint.clone_from(&self.trace_endpoint);
            if self.is_ring {
                settings.ring.mesh_nodes = 0;
            }
        })?;
        let logging = match logging {
            Some(logging) => logging,
            None => logging.insert(logging::start(&store.load())?),
        };
        NodeScope::separate(|| {
            let running = Running::start(store, logging.clone()).map_err(|source| {
                let (node, source) = (entry.id, Box::new(source));
                DemoError::Start { node, source }
            })?;
            running.node.probe_name.get_or_init(|| PROBE_CLIENT);
            Ok(Member {
                id: entry.id,
                node: running.node.clone(),
                thread: threads::spawn_early("node", move || running.wait()),
            })
        })
    }

    /// Starts ended nodes again that the user has asked for; true if there were any.
    pub(super) fn start_again(&mut self, wanted: &Receiver<NodeId>) -> bool {
        let mut was_asked = false;
        while let Ok(id) = wanted.try_recv() {
            was_asked = true;
            let has_ended = |member: &Member| member.id == id && member.thread.is_finished();
            let Some(at) = self.nodes.iter().position(has_ended) else {
                say!("There is no node {id} that was shut down.");
                continue;
            };
            let entry = self.cluster.node(id).cloned();
            let entry = entry.expect("it was started from the cluster's file");
            let mut logging = self.logging.clone();
            match self.start_node(&entry, &mut logging) {
                Ok(member) => self.nodes[at] = member,
                Err(error) => say!("Node {id} does not start: {error}"),
            }
        }
        was_asked
    }

    /// Returns the nodes that have not ended.
    pub(super) fn running(&self) -> Vec<&Arc<Node>> {
        let up = self
            .nodes
            .iter()
            .filter(|member| !member.thread.is_finished());
        up.map(|member| &member.node).collect()
    }

    /// Ends all nodes.
    pub(super) fn end(self) {
        for member in &self.nodes {
            member.node.order_shutdown(Shutdown::NoSave);
        }
        for member in self.nodes {
            if member.thread.join().is_err() {
                say!("node {} did not shut down cleanly", member.id);
            }
        }
    }
}

/// Whether a node could not start because another process listens at one of its addresses.
fn is_port_taken(error: &DemoError) -> bool {
    let mut cause: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(error) = cause {
        let error_of_system = error.downcast_ref::<io::Error>();
        if error_of_system.is_some_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
            return true;
        }
        cause = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::path::PathBuf;

    use super::*;
    use bailiwick_settings::config::Settings;

    const NODES: usize = 3;

    const SHAPE: DemoShape = DemoShape::Group(NODES as u32);

    /// Listens at one of these addresses like another process would: a node's, for clients or for
    /// its peers.
    fn take(pairs: &mut [(Address, Address)], node: usize, from_clients: bool) -> TcpListener {
        let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let pair = &mut pairs[node];
        let taken = match from_clients {
            true => &mut pair.0,
            false => &mut pair.1,
        };
        *taken = other.local_addr().unwrap().into();
        other
    }

    fn args(shape: DemoShape) -> DemoArgs {
        DemoArgs {
            shape,
            data: None,
            console: false,
            client_view: ClientView::Standalone,
            trace_endpoint: None,
        }
    }

    fn quiet() -> (Option<Logging>, impl Drop) {
        let (logging, guard) = Logging::scoped(&Settings::default(), io::sink);
        (Some(logging), guard)
    }

    fn directories(data: &Path) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(data).unwrap();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths
    }

    #[test]
    fn a_port_that_somebody_takes_in_between_is_exchanged_for_another_one() {
        let data = tempfile::tempdir().unwrap();
        let (mut logging, _guard) = quiet();
        let (mut choices, mut held) = (0, Vec::new());
        let choose = |nodes| {
            let mut pairs = ports::free_pairs(nodes)?;
            if choices < 2 {
                held.push(take(&mut pairs, 1 + choices, choices == 0));
            }
            choices += 1;
            Ok(pairs)
        };
        let demo = Demo::start_at(data.path(), &args(SHAPE), &mut logging, choose).unwrap();
        assert!(choices > 2, "the first two had a port of somebody else's");
        assert_eq!(demo.running().len(), NODES);
        assert!(demo.running().iter().all(|it| it.has_standalone_view()));
        for node in &demo.cluster.nodes {
            for address in [&node.client, &node.peer] {
                TcpStream::connect(address.resolve().unwrap()[0]).unwrap();
            }
        }
        let cluster = layout::cluster_in(data.path()).unwrap();
        assert_eq!(cluster.as_ref(), Some(&demo.cluster));
        demo.end();
        assert_eq!(directories(data.path()).len(), 1 + NODES);
    }

    #[test]
    fn a_small_ring_is_not_a_mesh() {
        let (data, shape) = (tempfile::tempdir().unwrap(), DemoShape::Ring(4));
        let (mut logging, _guard) = quiet();
        let demo =
            Demo::start_at(data.path(), &args(shape), &mut logging, ports::free_pairs).unwrap();
        assert!(demo.running()[0].settings.load().ring.mesh_nodes < 4);
        demo.end();
    }

    #[test]
    fn a_demo_that_goes_on_keeps_its_ports_although_it_fails() {
        let data = tempfile::tempdir().unwrap();
        let (mut logging, _guard) = quiet();
        let mut pairs = ports::free_pairs(NODES).unwrap();
        let _other = take(&mut pairs, 1, false);
        let cluster = layout::settle(data.path(), &SHAPE, pairs).unwrap();
        let choose = |_| panic!("it has ports");
        let outcome = Demo::start_at(data.path(), &args(SHAPE), &mut logging, choose);
        assert!(is_port_taken(&outcome.err().unwrap()));
        let kept = layout::cluster_in(data.path()).unwrap();
        assert_eq!(kept, Some(cluster));
        assert!(directories(data.path()).len() > 1);
    }

    #[test]
    fn a_directory_with_a_node_of_an_unknown_cluster_is_left_alone() {
        let data = tempfile::tempdir().unwrap();
        let kept = data.path().join("node-1").join("kept");
        std::fs::create_dir_all(&kept).unwrap();
        let pairs = ports::free_pairs(layout::nodes_of(&SHAPE)).unwrap();
        let error = layout::settle(data.path(), &SHAPE, pairs).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert!(kept.exists());
        assert!(layout::cluster_in(data.path()).unwrap().is_none());
    }
}
