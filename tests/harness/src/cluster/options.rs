//! The shape of a cluster under test.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Size of a disk that can be filled, in MiB. By default, a node keeps 64 MiB of it free.
const SMALL_DISK_MB: u32 = 256;

/// The `election-period` of [`Options::steady`]. It is longer than the silence that ends a link, so
/// more would not keep a leader through longer stalls.
pub(super) const STEADY_PERIOD: Duration = Duration::from_secs(1);

/// Options of a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// Number of nodes; their ids count from 1.
    pub nodes: u32,
    /// True if they reach each other through a relay.
    pub relayed: bool,
    /// Additional arguments for each node.
    pub arguments: Vec<String>,
    /// Words to put before the program, by node.
    pub through: BTreeMap<u32, Vec<String>>,
    /// Nodes whose data is on disks that can be filled, if this process may mount them.
    pub on_small_disk: Vec<u32>,
    /// Size of such a disk, in MiB.
    pub disk_mb: u32,
    /// Initial nodes of the root group; all of them if it is empty.
    pub group: Vec<u32>,
    /// The name of that group in the cluster's file.
    pub root_name: &'static str,
    /// Regions of the nodes. If there are any, the relay is only between nodes of different
    /// regions.
    pub regions: BTreeMap<u32, String>,
    /// True if the relay is also between the nodes of one region.
    pub relayed_within_regions: bool,
    /// A host name by which nodes reach the relay, in place of its IP address.
    pub relay_host: Option<&'static str>,
    /// Additional text for the cluster's file: groups beside the root group, and prefixes.
    pub tables: String,
    /// True if nodes have a second port, for clients that follow redirects.
    pub redirects: bool,
    /// True if that port is only given by a flag, and not in the cluster's file.
    pub redirects_by_flag: bool,
    /// True if nodes have ports for TLS; the arguments have to name a certificate.
    pub tls: bool,
    /// True if nodes have an HTTP port.
    pub http: bool,
    /// True if nodes join node 1 instead of reading a file; their links then bypass the relay.
    pub joined: bool,
    /// With more than one, the only node of such a cluster founds it by the setting `shards`.
    pub shards: usize,
    /// True if nodes have a `sentinel-port`.
    pub sentinel: bool,
    /// True for slow elections: see [`Options::steady`].
    pub steady: bool,
    /// The program of the nodes until [`Cluster::restart_as`](super::Cluster::restart_as).
    pub program: Option<PathBuf>,
    /// Where the directories of the nodes are created.
    pub parent_directory: PathBuf,
}

impl Options {
    /// Options for this many nodes with a relay between them, and default settings.
    #[must_use]
    pub fn relayed(nodes: u32) -> Self {
        Self {
            nodes,
            relayed: true,
            arguments: Vec::new(),
            through: BTreeMap::new(),
            on_small_disk: Vec::new(),
            disk_mb: SMALL_DISK_MB,
            group: Vec::new(),
            root_name: "root",
            regions: BTreeMap::new(),
            relayed_within_regions: false,
            relay_host: None,
            tables: String::new(),
            redirects: false,
            redirects_by_flag: false,
            tls: false,
            http: false,
            joined: false,
            shards: 1,
            sentinel: false,
            steady: false,
            program: None,
            parent_directory: std::env::temp_dir(),
        }
    }

    /// Options for this many nodes without a relay, and default settings.
    #[must_use]
    pub fn direct(nodes: u32) -> Self {
        Self {
            relayed: false,
            ..Self::relayed(nodes)
        }
    }

    /// Adds an argument for each node.
    #[must_use]
    pub fn with(mut self, flag: &str, value: &str) -> Self {
        self.arguments.extend([flag.to_owned(), value.to_owned()]);
        self
    }

    /// Makes leaders stay, for a test that would fail if a node had another role than at its start.
    /// By default, a leader that does not get the processor or its disk for 125 ms may be replaced.
    ///
    /// The start takes three seconds longer, and so does the replacement of a leader. With several
    /// groups the planner still moves leaders, unless it is paused.
    #[must_use]
    pub fn steady(mut self) -> Self {
        self.steady = true;
        // Leases are renewed five times a period, and would otherwise run out in between.
        self.with("--election-period", &STEADY_PERIOD.as_millis().to_string())
            .with("--lease-duration", &STEADY_PERIOD.as_millis().to_string())
    }

    pub(super) fn is_in_group(&self, node: u32) -> bool {
        self.group.is_empty() || self.group.contains(&node)
    }
}
