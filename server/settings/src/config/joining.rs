//! The settings of a node that is part of a cluster without a file.
//!
//! Such a node notes them in `JOINED` in its data directory, a line for each with name and value, so
//! that `--data` is enough to start it again. Flags and the configuration file take precedence.

use std::{env, io, path};

use bailiwick_directory::cluster_file::{Address, Port, is_name};
use bailiwick_directory::text_file;
use bailiwick_replication::{DataDir, Error, spare};

use super::Settings;
use super::error::ConfigError;
use super::parameter::{Parameter, Section, find, rows};
use super::value::{Kind, PORT};

/// The environment variable that holds the cluster's secret, instead of its file.
pub const SECRET_VARIABLE: &str = "BAILIWICK_CLUSTER_SECRET";

const FILE: &str = "JOINED";
/// The same for `zone`, with which builds of level 6 would not start.
const ZONE_FILE: &str = "ZONE";
/// The same for advertised ports, with which builds of level 7 would not start.
const PORTS_FILE: &str = "ADVERTISED";
/// Settings that also go with a cluster file, which has no keys for these ports.
const BESIDE_CLUSTER_FILE: [&str; 3] = [
    "advertise-tls-port",
    "advertise-cluster-tls-port",
    "advertise-sentinel-port",
];
/// Other settings that are noted. With a configuration file, only that and the flags count.
const LISTENERS: [&str; 3] = ["port", "bind", "cluster-port"];

/// The settings, as valid texts; empty if they are not given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinSettings {
    /// Name of the cluster to found.
    pub found: String,
    join: String,
    pub region: String,
    pub zone: String,
    peer: String,
    advertise: String,
    /// The ports that others are told; 0 for the one on which the node listens.
    client_port: u16,
    peer_port: u16,
    cluster_port: u16,
    tls_port: u16,
    cluster_tls_port: u16,
    sentinel_port: u16,
    pub secret_file: String,
    pub ca_cert_file: String,
    pub cert_file: String,
    pub key_file: String,
    /// Number of groups over which a node that runs alone spreads its keys.
    pub shards: usize,
    /// True if the data directory had entered a cluster before this start.
    pub has_joined: bool,
}

impl JoinSettings {
    /// Whether the node is to be part of a cluster from its start on.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.has_joined || !self.found.is_empty() || !self.join.is_empty() || self.shards > 1
    }

    /// Whether other nodes need a secret or a certificate.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        env::var(SECRET_VARIABLE).is_ok()
            || !self.secret_file.is_empty()
            || !self.ca_cert_file.is_empty()
    }

    /// The addresses of `join`.
    #[must_use]
    pub fn seeds(&self) -> Vec<Address> {
        seeds(&self.join).unwrap_or_default()
    }

    /// The address on which to listen for other nodes.
    #[must_use]
    pub fn peer(&self) -> Option<Address> {
        Address::to_listen_on(&self.peer).ok()
    }

    /// The host of `advertise`, with this port.
    #[must_use]
    pub fn advertised(&self, port: u16) -> Option<Address> {
        Address::of(&self.advertise, port)
    }

    /// The port that clients of this kind are told, if it is not the one on which the node listens.
    #[must_use]
    pub fn advertised_port(&self, kind: Port) -> Option<u16> {
        let port = match kind {
            Port::Plain => self.client_port,
            Port::Cluster => self.cluster_port,
            Port::Tls => self.tls_port,
            Port::ClusterTls => self.cluster_tls_port,
        };
        (port > 0).then_some(port)
    }

    /// The same for other nodes.
    #[must_use]
    pub fn advertised_peer_port(&self) -> Option<u16> {
        (self.peer_port > 0).then_some(self.peer_port)
    }

    /// The same for clients of Sentinel.
    #[must_use]
    pub fn advertised_sentinel_port(&self) -> Option<u16> {
        (self.sentinel_port > 0).then_some(self.sentinel_port)
    }
}

impl Settings {
    /// Notes in the data directory what the next start needs. A node whose cluster `is_private` to
    /// its shards listens only where each start says, like any that runs alone.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn note_joined(&self, data: &DataDir, is_private: bool) -> Result<(), Error> {
        let (mut text, mut zone, mut ports) = (String::new(), String::new(), String::new());
        let listeners = LISTENERS.iter().filter_map(|name| Some(find(name)?.0));
        let listeners = listeners.filter(|_| !is_private);
        for row in listeners.chain(JOINING).filter(|row| row.name != "found") {
            let mut value = row.value(self);
            if let (true, Ok(path)) = (row.name.ends_with("-file"), path::absolute(&value)) {
                value = path.display().to_string();
            }
            if value != row.default {
                let lines = match row.name {
                    "zone" => &mut zone,
                    name if name.starts_with("advertise-") => &mut ports,
                    _ => &mut text,
                };
                *lines += &format!("{} {value}\n", row.name);
            }
        }
        if env::var(SECRET_VARIABLE).is_ok() {
            text += &format!("{SECRET_VARIABLE}\n");
        }
        for (name, lines) in [(ZONE_FILE, zone), (PORTS_FILE, ports)] {
            if !lines.is_empty() || is_noted(&data.path().join(name)) {
                data.replace_with_spare(name, lines.as_bytes())?;
            }
        }
        data.replace_with_spare(FILE, text.as_bytes())
    }
}

/// Refuses settings that contradict each other or `--cluster`.
pub(super) fn check(settings: &Settings, has_cluster_file: bool) -> Result<(), ConfigError> {
    let given = JOINING
        .iter()
        .find(|row| row.value(settings) != row.default && !BESIDE_CLUSTER_FILE.contains(&row.name));
    if let Some(row) = given.filter(|_| has_cluster_file) {
        return Err(ConfigError::Usage(format!(
            "--{} is for nodes without a cluster file; leave it out, or --cluster and --node",
            row.name
        )));
    }
    let JoinSettings { found, join, .. } = &settings.joining;
    if settings.joining.shards > 1 && (has_cluster_file || !found.is_empty() || !join.is_empty()) {
        let text = "shards is for a node that runs alone, without --cluster, --found and --join; in \
                    a cluster, see PREFIX SET with SPREAD";
        return Err(ConfigError::Usage(text.to_owned()));
    }
    if !settings.joining.found.is_empty() && !settings.joining.join.is_empty() {
        let text = "--found and --join: the first node founds the cluster, all others join it";
        return Err(ConfigError::Usage(text.to_owned()));
    }
    Ok(())
}

/// Completes the settings with those that the node has noted, if it has entered a cluster.
pub(super) fn recall(
    settings: &mut Settings,
    flags: &[&str],
    has_file: bool,
) -> Result<(), ConfigError> {
    let file = settings.data.join(FILE);
    if !is_noted(&file) || DataDir::membership_at(&settings.data).is_none() {
        return Ok(());
    }
    settings.joining.has_joined = true;
    let text = recall_file(&file, settings, flags, has_file)?;
    for file in [ZONE_FILE, PORTS_FILE].map(|name| settings.data.join(name)) {
        if is_noted(&file) {
            recall_file(&file, settings, flags, has_file)?;
        }
    }
    let has_secret = env::var(SECRET_VARIABLE).is_ok() || !settings.joining.secret_file.is_empty();
    if !has_secret && text.lines().any(|line| line == SECRET_VARIABLE) {
        return Err(ConfigError::Usage(format!(
            "{}: the cluster has a secret; set {SECRET_VARIABLE} again, or give \
             --cluster-secret-file",
            file.display()
        )));
    }
    Ok(())
}

fn is_noted(file: &path::Path) -> bool {
    file.exists() || spare::read(file).is_some()
}

/// Applies the lines of one file, or of its spare copy if it is damaged, and returns their text.
fn recall_file(
    file: &path::Path,
    settings: &mut Settings,
    flags: &[&str],
    has_file: bool,
) -> Result<String, ConfigError> {
    let faulty = |reason: String| ConfigError::Usage(format!("{}: {reason}", file.display()));
    let text = text_file::read(file).and_then(|text| text.map_err(io::Error::other));
    let spare = spare::read(file).and_then(|it| String::from_utf8(it).ok());
    let is_intact = |text: &str, spare: &str| {
        (!looks_damaged(text, spare) || spare::is_outdated(file))
            && apply_lines(text, &mut settings.clone(), flags, has_file).is_ok()
    };
    let text = match (text, spare) {
        (Ok(text), Some(spare)) if is_intact(&text, &spare) => text,
        (_, Some(spare)) => spare,
        (text, None) => text.map_err(|error| faulty(error.to_string()))?,
    };
    apply_lines(&text, settings, flags, has_file).map_err(faulty)?;
    Ok(text)
}

/// Whether a text differs from its spare copy by a cut or by one bit, which an edit
/// is unlikely to do.
fn looks_damaged(text: &str, spare: &str) -> bool {
    let is_cut = text.len() < spare.trim_end().len() && spare.starts_with(text);
    let flipped = text
        .bytes()
        .zip(spare.bytes())
        .map(|(a, b)| (a ^ b).count_ones());
    is_cut || text.len() == spare.len() && flipped.sum::<u32>() == 1
}

fn apply_lines(
    text: &str,
    settings: &mut Settings,
    flags: &[&str],
    has_file: bool,
) -> Result<(), String> {
    for line in text
        .lines()
        .filter(|line| !["", SECRET_VARIABLE].contains(line))
    {
        let damaged = || format!("{line:?} is no setting; correct or remove this line");
        let (name, value) = line.split_once(' ').ok_or_else(damaged)?;
        let (row, _) = find(name).ok_or_else(damaged)?;
        let is_listener = LISTENERS.contains(&name) || name.starts_with("advertise-");
        let is_given = flags.contains(&name) || has_file && is_listener;
        if !is_given && row.value(settings) == row.default {
            row.apply(settings, value).map_err(|_| damaged())?;
        }
    }
    Ok(())
}

fn seeds(text: &str) -> Option<Vec<Address>> {
    let words = text.split([',', ' ']).filter(|word| !word.is_empty());
    words.map(|word| word.parse().ok()).collect()
}

pub(super) const NAME: Kind = Kind::Optional {
    placeholder: "NAME",
    expected: "1 to 64 letters, digits, '-', '_' or '.'",
    fits: is_name,
};
const SEEDS: Kind = Kind::Optional {
    placeholder: "HOST:PORT,...",
    expected: "host:port, or several separated by commas",
    fits: |text| seeds(text).is_some_and(|seeds| !seeds.is_empty()),
};
const LISTENER: Kind = Kind::Optional {
    placeholder: "HOST:PORT",
    expected: "host:port",
    fits: |text| Address::to_listen_on(text).is_ok(),
};
const HOST: Kind = Kind::Optional {
    placeholder: "HOST",
    expected: "a name or IP address that others can reach, without a port",
    fits: |text| Address::of(text, 1).is_some(),
};
const PATH: Kind = Kind::Optional {
    placeholder: "FILE",
    expected: "the path of a file",
    fits: |text| !text.contains('\n'),
};

/// The rows. A node that runs alone can change most of them, until it enters a cluster.
pub(super) static JOINING: &[Parameter] = rows! {
    Section::Joining.row() => {
        joining.found "found": NAME, "", AtStart,
            "Makes this the first node of a new cluster with this name; it keeps its data";
        joining.join "join": SEEDS, "", AtStart,
            "Joins the cluster of any of these nodes, named by their ports for clients or for \
             peers";
        joining.region "region": NAME, "", AtRunTime,
            "Where this node is; nodes of one region are near each other";
        joining.zone "zone": NAME, "", AtRunTime,
            "Availability zone of this node within its region; members of a group are placed in \
             different zones";
        joining.peer "peer": LISTENER, "", AtRunTime,
            "Where to listen for other nodes, instead of the port for clients plus 10000";
        joining.advertise "advertise": HOST, "", AtRunTime,
            "Host by which nodes and clients reach this node, instead of the address it listens on";
        joining.client_port "advertise-port": PORT, "0", AtRunTime,
            "Port by which clients reach this node from outside, such as through NAT; 0 is the \
             listening port";
        joining.peer_port "advertise-peer-port": PORT, "0", AtRunTime,
            "The same for the port on which it listens for other nodes";
        joining.cluster_port "advertise-cluster-port": PORT, "0", AtRunTime,
            "The same for cluster-port";
        joining.tls_port "advertise-tls-port": PORT, "0", AtRunTime,
            "The same for tls-port";
        joining.cluster_tls_port "advertise-cluster-tls-port": PORT, "0", AtRunTime,
            "The same for cluster-tls-port";
        joining.sentinel_port "advertise-sentinel-port": PORT, "0", AtRunTime,
            "The same for sentinel-port";
        joining.secret_file "cluster-secret-file": PATH, "", AtRunTime,
            "File with the secret that all nodes of the cluster must have";
        joining.ca_cert_file "peer-tls-ca-cert-file": PATH, "", AtRunTime,
            "CA certificates that sign the certificates of all nodes, for their links";
        joining.cert_file "peer-tls-cert-file": PATH, "", AtRunTime,
            "This node's certificate for links, valid for the host that it advertises";
        joining.key_file "peer-tls-key-file": PATH, "", AtRunTime,
            "The key of that certificate";
    }
};
