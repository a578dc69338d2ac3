//! Clusters under test: several nodes as processes, and the network between them.
//!
//! Owns the nodes' directories, their `cluster.toml` files and, if wanted, the [`Relay`] through
//! which they reach each other: then each node's file has the relay's ports as its peers'
//! addresses, and its own real one. A node can be killed, stopped and restarted with the same
//! addresses and data; nothing outlives the cluster.
//!
//! A restarted node needs its ports again, so they are chosen from below the range from which the
//! kernel assigns ports to outgoing connections: none is taken by chance meanwhile. If one is in
//! use at the first start nevertheless, others are chosen.
//!
//! Failures: a node that does not start, or a state that is not reached within the deadline, is an
//! error with the end of that node's output.

mod layout;
mod links;
mod options;
mod watch;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::client::Client;
use crate::disk::Disk;
use crate::ports::free_address;
use crate::relay::Relay;
use crate::server::{DEADLINE, Directory, Launch, POLL, Server, directory_in, wait_until};
use layout::NodeAddresses;

pub use options::Options;
pub use watch::field;

/// Number of attempts to choose unused ports.
const ATTEMPTS: u32 = 8;

/// A running cluster.
pub struct Cluster {
    /// Declared first, so that nodes end before the relay and the disks.
    members: BTreeMap<u32, Member>,
    relay: Option<Relay>,
    disks: BTreeMap<u32, Disk>,
    options: Box<Options>,
    layout: NodeAddresses,
    directory: Directory,
}

struct Member {
    launch: Launch,
    file: PathBuf,
    address: SocketAddr,
    redirecting: Option<SocketAddr>,
    tls: Option<[SocketAddr; 2]>,
    http: Option<SocketAddr>,
    /// `None` while the node is killed.
    server: Option<Server>,
    is_stopped: bool,
    is_in_group: bool,
}

impl Cluster {
    /// Starts all nodes and waits until each is ready, has the links that it needs, and, if it is a
    /// member, follows the same lasting leader.
    ///
    /// # Errors
    /// A node does not start, or there is no leader.
    pub fn start(options: &Options) -> Result<Self> {
        for _ in 1..ATTEMPTS {
            match Self::attempt(options) {
                Err(error) if format!("{error:#}").contains("in use") => {}
                other => return other,
            }
        }
        Self::attempt(options)
    }

    fn attempt(options: &Options) -> Result<Self> {
        let mut cluster = Self::prepare(options)?;
        for member in cluster.members.values_mut() {
            member.server = Some(match options.joined {
                // One after the other, so that each gets its number.
                true => member.launch.start()?,
                false => member.launch.spawn()?,
            });
        }
        for node in cluster.group().filter(|_| options.joined) {
            let (mut client, order) = (cluster.lines(1), format!("GROUP ADD root {node}"));
            wait_until(&order, || client.call(&order) == "+OK")?;
        }
        cluster.wait_for_founding()?;
        for node in cluster.nodes() {
            cluster.wait_until_ready(node)?;
        }
        cluster.wait_for_links()?;
        cluster.wait_for_lasting_leader()?;
        Ok(cluster)
    }

    /// Waits for the first leader, and fails as soon as any node ends. The others would wait for
    /// that node, and could not tell why it is missing.
    fn wait_for_founding(&mut self) -> Result<()> {
        let start = Instant::now();
        while self.leader().is_none() {
            self.ensure_running()?;
            ensure!(
                start.elapsed() < DEADLINE,
                "the group is not founded: {}",
                self.states()
            );
            thread::sleep(5 * POLL);
        }
        Ok(())
    }

    fn prepare(options: &Options) -> Result<Self> {
        let layout = NodeAddresses::choose(options)?;
        let relay = options
            .relayed
            .then(|| Relay::start(&layout.peers))
            .transpose()?;
        let mut cluster = Self {
            members: BTreeMap::new(),
            relay,
            disks: BTreeMap::new(),
            options: Box::new(options.clone()),
            layout,
            directory: directory_in(&options.parent_directory)?,
        };
        (1..=options.nodes).try_for_each(|node| cluster.prepare_member(node))?;
        Ok(cluster)
    }

    fn prepare_member(&mut self, node: u32) -> Result<()> {
        let (options, layout) = (&self.options, &self.layout);
        let own = directory_in(&options.parent_directory)?;
        let file = own.path().join("cluster.toml");
        fs::write(&file, layout.file(node, options, self.relay.as_ref()))?;
        let address = layout.clients[&node];
        let launch = match options.joined {
            true => Launch::bailiwick_in(&own)
                .at(address)
                .args(layout.joining_flags(node, options)),
            false => Launch::member_in(&own, &file, node, address),
        };
        let launch = launch.program(options.program.clone());
        let through = options.through.get(&node).into_iter().flatten();
        let mut launch = launch.args(&options.arguments).through(through);
        if let Some(redirecting) = layout.redirecting.get(&node)
            && options.redirects_by_flag
        {
            let port = redirecting.port().to_string();
            launch = launch.args(["--cluster-port", &port]);
        }
        let tls = layout.tls.get(&node).copied();
        if let Some([any, redirecting]) = tls.map(|tls| tls.map(|it| it.port().to_string())) {
            launch = launch.args(["--tls-port", &any, "--cluster-tls-port", &redirecting]);
        }
        let http = options.http.then(free_address).transpose()?;
        if let Some(http) = http {
            launch = launch.args(["--http-port", &http.port().to_string()]);
        }
        if options.sentinel {
            launch = launch.args(["--sentinel-port", &free_address()?.port().to_string()]);
        }
        if options.on_small_disk.contains(&node) {
            let mount = self.directory.path().join(format!("disk-{node}"));
            fs::create_dir(&mount)?;
            if let Some(disk) = Disk::mount(&mount, options.disk_mb)? {
                launch = launch.through(disk.through()).data(&mount.join("data"));
                self.disks.insert(node, disk);
            }
        }
        let member = Member {
            launch,
            file,
            address,
            redirecting: layout.redirecting.get(&node).copied(),
            tls,
            http,
            server: None,
            is_stopped: false,
            is_in_group: options.is_in_group(node),
        };
        self.members.insert(node, member);
        Ok(())
    }

    /// Starts one more node, which joins the cluster but no group, and returns its id.
    ///
    /// # Errors
    /// The cluster is not [`joined`](Options::joined), or the node does not start.
    pub fn add_node(&mut self) -> Result<u32> {
        ensure!(self.options.joined, "the nodes are listed in files");
        let node = self.members.len() as u32 + 1;
        self.layout.add(node, &self.options)?;
        self.prepare_member(node)?;
        self.set_in_group(node, false);
        self.restart(node)?;
        Ok(node)
    }

    /// Gives a node another peer address from its next start on. The others look for node 1 there.
    ///
    /// # Errors
    /// The cluster is not [`joined`](Options::joined), or there is no free port.
    pub fn change_peer_address(&mut self, node: u32) -> Result<()> {
        ensure!(self.options.joined, "the nodes are listed in files");
        let new = free_address()?;
        let old = self.layout.peers.insert(node, new);
        let old = old.context("there is no such node")?.to_string();
        for member in self.members.values_mut() {
            member.launch.replace_argument(&old, &new.to_string());
        }
        Ok(())
    }

    /// The process id of a node, unless it was killed.
    #[must_use]
    pub fn pid(&self, node: u32) -> Option<u32> {
        self.member(node).server.as_ref().map(Server::pid)
    }

    /// Checks the nodes that were not killed.
    ///
    /// # Errors
    /// One of them has ended.
    pub fn ensure_running(&mut self) -> Result<()> {
        for (node, member) in &mut self.members {
            if let Some(server) = &mut member.server {
                server
                    .ensure_running()
                    .with_context(|| format!("node {node} has ended"))?;
            }
        }
        Ok(())
    }

    /// The ids of all nodes.
    pub fn nodes(&self) -> impl Iterator<Item = u32> + use<> {
        let nodes: Vec<u32> = self.members.keys().copied().collect();
        nodes.into_iter()
    }

    /// The nodes that are in the group, according to [`set_in_group`](Self::set_in_group).
    pub fn group(&self) -> impl Iterator<Item = u32> + use<> {
        let members = self.members.iter();
        let group = members.filter(|(_, member)| member.is_in_group);
        let group: Vec<u32> = group.map(|(node, _)| *node).collect();
        group.into_iter()
    }

    /// Notes whether a node is in the group from now on.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn set_in_group(&mut self, node: u32, is_in_group: bool) {
        self.member_mut(node).is_in_group = is_in_group;
    }

    /// The network between the nodes.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn relay(&self) -> &Relay {
        self.relay.as_ref().expect("the cluster has a relay")
    }

    /// A node's disk, if it can be filled.
    #[must_use]
    pub fn disk(&self, node: u32) -> Option<&Disk> {
        self.disks.get(&node)
    }

    /// Address of a node for clients.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    pub fn address(&self, node: u32) -> SocketAddr {
        self.member(node).address
    }

    /// Address of a node's HTTP port.
    ///
    /// # Panics
    /// If there is no such node, or it has no such port.
    #[must_use]
    pub fn http_address(&self, node: u32) -> SocketAddr {
        let address = self.member(node).http;
        address.expect("the cluster was started with HTTP ports")
    }

    /// Addresses of a node for clients that use TLS, and for those of them that follow redirects.
    ///
    /// # Panics
    /// If there is no such node, or it has no such ports.
    #[must_use]
    pub fn tls_addresses(&self, node: u32) -> [SocketAddr; 2] {
        let addresses = self.member(node).tls;
        addresses.expect("the cluster was started with such ports")
    }

    /// Address of a node for clients that follow redirects.
    ///
    /// # Panics
    /// If there is no such node, or it has no such port.
    #[must_use]
    pub fn redirecting_address(&self, node: u32) -> SocketAddr {
        let address = self.member(node).redirecting;
        address.expect("the cluster was started with such ports")
    }

    /// Opens a connection to a node.
    ///
    /// # Errors
    /// The node does not listen.
    pub fn connect(&self, node: u32) -> Result<Client> {
        Client::connect(&crate::client::Address::Tcp(self.address(node)))
    }

    /// The whole output of a node, over all its starts.
    #[must_use]
    pub fn output(&self, node: u32) -> String {
        let server = self.member(node).server.as_ref();
        server.map(Server::output).unwrap_or_default()
    }

    /// Kills a node.
    ///
    /// # Errors
    /// Waiting for its end fails.
    pub fn kill(&mut self, node: u32) -> Result<()> {
        let member = self.member_mut(node);
        member.is_stopped = false;
        match member.server.take() {
            Some(mut server) => server.kill(),
            None => Ok(()),
        }
    }

    /// Asks a node to stop, waits for its end and returns its exit code, -1 if a signal ended it.
    ///
    /// # Errors
    /// The node is not running, or does not end.
    pub fn terminate(&mut self, node: u32) -> Result<i32> {
        self.signal(node, libc::SIGTERM)?;
        let server = self.member_mut(node).server.take();
        let mut server = server.with_context(|| format!("node {node} is not running"))?;
        server.wait_for_end()
    }

    /// Removes the data directory of a node that is not running.
    ///
    /// # Errors
    /// The node is running, or the file system refuses.
    pub fn wipe(&mut self, node: u32) -> Result<()> {
        let member = self.member(node);
        ensure!(member.server.is_none(), "node {node} is running");
        let data = self.data_path(node);
        fs::remove_dir_all(&data).with_context(|| format!("cannot remove {}", data.display()))
    }

    /// The path by which this process reaches a node's data directory.
    #[must_use]
    pub fn data_path(&self, node: u32) -> PathBuf {
        let data = self.launch(node).data_path();
        self.disk(node)
            .map_or(data.to_owned(), |disk| disk.seen_from_here(data))
    }

    /// The way to start a second process as this node, with addresses and a directory of its own.
    ///
    /// # Errors
    /// There is no free port, or the file system refuses.
    pub fn second_launch(&self, node: u32) -> Result<Launch> {
        let own = directory_in(&self.options.parent_directory)?;
        let (file, mut layout) = (own.path().join("cluster.toml"), self.layout.clone());
        layout.add(node, &self.options)?;
        fs::write(&file, layout.file(node, &self.options, self.relay.as_ref()))?;
        let launch = Launch::member_in(&own, &file, node, layout.clients[&node]);
        Ok(launch.args(&self.options.arguments))
    }

    /// A node's own copy of the cluster's file, in a directory of its own.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    pub fn file(&self, node: u32) -> &Path {
        &self.member(node).file
    }

    /// Replaces a text in a node's copy of the cluster's file.
    ///
    /// # Errors
    /// The text is not in it, or the file system refuses.
    pub fn edit_file(&self, node: u32, old: &str, new: &str) -> Result<()> {
        let text = fs::read_to_string(self.file(node))?;
        ensure!(text.contains(old), "{old:?} is not in {text}");
        Ok(fs::write(self.file(node), text.replacen(old, new, 1))?)
    }

    /// The way in which a node is started.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    pub fn launch(&self, node: u32) -> &Launch {
        &self.member(node).launch
    }

    /// Restarts a killed node on its data and waits until it is ready.
    ///
    /// # Errors
    /// The node does not start.
    pub fn restart(&mut self, node: u32) -> Result<()> {
        self.spawn(node)?;
        self.wait_until_ready(node)
    }

    /// Like [`restart`](Self::restart), with this program from now on; `None` for the one under test.
    ///
    /// # Errors
    /// The node does not start.
    pub fn restart_as(&mut self, node: u32, program: Option<PathBuf>) -> Result<()> {
        let launch = &mut self.member_mut(node).launch;
        *launch = launch.clone().program(program);
        self.restart(node)
    }

    /// Like [`restart`](Self::restart), with these further arguments from now on.
    ///
    /// # Errors
    /// The node does not start.
    pub fn restart_with(&mut self, node: u32, arguments: &[&str]) -> Result<()> {
        let launch = &mut self.member_mut(node).launch;
        *launch = launch.clone().args(arguments);
        self.restart(node)
    }

    /// Waits until a node takes commands.
    ///
    /// # Errors
    /// The node is not running, ends, or does not finish loading.
    pub fn wait_until_ready(&mut self, node: u32) -> Result<()> {
        let server = self.member_mut(node).server.as_mut();
        let server = server.with_context(|| format!("node {node} is not running"))?;
        let ready = server.wait_until_ready();
        ready.with_context(|| format!("node {node} does not become ready"))
    }

    /// Waits until a node has written this text to its log, in any of its starts.
    ///
    /// # Errors
    /// The text does not appear in time.
    pub fn wait_for_output(&self, node: u32, text: &str) -> Result<()> {
        let start = Instant::now();
        while !self.output(node).contains(text) {
            ensure!(
                start.elapsed() < DEADLINE,
                "node {node} does not write {text:?}: {}",
                self.states()
            );
            thread::sleep(POLL);
        }
        Ok(())
    }

    /// Starts a killed node without waiting for it.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn spawn(&mut self, node: u32) -> Result<()> {
        let member = self.member_mut(node);
        ensure!(member.server.is_none(), "node {node} is running");
        member.server = Some(member.launch.spawn()?);
        Ok(())
    }

    /// Freezes a node.
    ///
    /// # Errors
    /// The node has ended.
    pub fn stop(&mut self, node: u32) -> Result<()> {
        self.running(node)?.stop()?;
        self.member_mut(node).is_stopped = true;
        Ok(())
    }

    /// Resumes a frozen node.
    ///
    /// # Errors
    /// The node has ended.
    pub fn cont(&mut self, node: u32) -> Result<()> {
        self.signal(node, libc::SIGCONT)?;
        self.member_mut(node).is_stopped = false;
        Ok(())
    }

    /// Sends a node a signal.
    ///
    /// # Errors
    /// The node has ended.
    pub fn signal(&self, node: u32, signal: i32) -> Result<()> {
        self.running(node)?.signal(signal)
    }

    /// Undoes all faults of nodes and network: no node stays killed, frozen or cut off.
    ///
    /// # Errors
    /// A node does not start.
    pub fn heal(&mut self) -> Result<()> {
        if let Some(relay) = &self.relay {
            relay.heal();
        }
        for node in self.nodes() {
            if self.member(node).is_stopped {
                self.cont(node)?;
            }
            if self.member(node).server.is_none() {
                self.spawn(node)?;
            }
        }
        for (node, member) in &mut self.members {
            let server = member.server.as_mut().context("all were started")?;
            if !member.is_in_group {
                continue;
            }
            let ready = server.wait_until_ready();
            ready.with_context(|| format!("node {node} does not start again"))?;
        }
        Ok(())
    }

    fn running(&self, node: u32) -> Result<&Server> {
        let server = self.member(node).server.as_ref();
        server.with_context(|| format!("node {node} is not running"))
    }

    fn is_running(&self, node: u32) -> bool {
        let member = self.member(node);
        member.server.is_some() && !member.is_stopped
    }

    fn member(&self, node: u32) -> &Member {
        &self.members[&node]
    }

    fn member_mut(&mut self, node: u32) -> &mut Member {
        self.members.get_mut(&node).expect("there is such a node")
    }
}
