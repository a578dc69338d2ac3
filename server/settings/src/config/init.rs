//! The command line of `bailiwick init`; `bailiwick_tools` carries it out.

use std::path::PathBuf;

use bailiwick_backup::target::{Location, Target, list_text};
use bailiwick_directory::cluster_file::{Address, is_name};
use clap::{Arg, ArgMatches, Command};

use super::error::{ConfigError, expected};
use super::subcommand::{directory, flag, subcommand, switch, text};
use super::{Settings, Startup, find};

const ABOUT: &str = "\
Writes the files for a new cluster: a folder for each node, with its configuration, certificate and
secrets. The cluster has TLS, a password, and three copies of the data that are repaired
automatically. Copy each folder to its machine, and start the node there with --config.

It never overwrites a file. It contacts the cluster only if --add names the address of an earlier node,
which must have been forgotten.";

const EPILOGUE: &str = "\
A node listens for clients on its PORT (6379 by default), for HTTPS on PORT + 2000, and for other
nodes on PORT + 10000. With --add, the default is the port of node 1.

Exit codes: 0 the files were written, 1 they were not, 2 invalid arguments.";

const USAGE: &str = "\
bailiwick init NAME --nodes HOST,HOST,HOST [--backup-to TARGET] [--out DIR]
       bailiwick init NAME --add HOST [--out DIR]
       bailiwick init NAME --renew [--out DIR]";

const DEFAULT_PORT: u16 = 6379;
/// A smaller limit has most likely lost its unit.
const MAXMEMORY_BYTES_MIN: u64 = 1 << 20;

/// Arguments of `bailiwick init`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitArgs {
    /// The name of the cluster.
    pub name: String,
    /// The directory for its files.
    pub out: PathBuf,
    pub action: InitAction,
}

/// What `bailiwick init` writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InitAction {
    Create(NewCluster),
    /// Folders for further nodes.
    Add(Vec<NodeSpec>),
    /// New certificates for all nodes.
    Renew,
}

/// The choices for a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewCluster {
    pub nodes: Vec<NodeSpec>,
    /// A name under which clients reach any of the nodes.
    pub hostname: Option<String>,
    /// A valid value of `backup-to`, without relative paths.
    pub backup_to: Option<String>,
    /// A valid value of `maxmemory`.
    pub maxmemory: Option<String>,
    /// The folder of a lost cluster, whose CA, password, backup key and hostname it keeps.
    pub credentials_from: Option<PathBuf>,
}

/// A node, as the command line describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSpec {
    /// Where clients reach it.
    pub address: Address,
    /// False if the port is only the default.
    pub has_port: bool,
    pub region: Option<String>,
    pub zone: Option<String>,
}

impl NodeSpec {
    /// The distance of a node's HTTP port from that for clients.
    pub const HTTP_PORT_OFFSET: u16 = 2000;
    /// The same for its peer port.
    pub const PEER_PORT_OFFSET: u16 = 10_000;
}

pub(super) fn command() -> Command {
    let for_new_cluster = [
        flag(
            "hostname",
            "NAME",
            "A DNS name or load balancer for all nodes, to be used in the URL",
        ),
        flag(
            "backup-to",
            "TARGET",
            "s3://bucket/path or a shared directory, for an encrypted backup",
        ),
        flag(
            "maxmemory",
            "SIZE",
            "Memory for each node's data [default: half of its machine or container]",
        ),
        directory(
            "credentials-from",
            "The folder of a lost cluster of this name, whose CA, password, backup key and hostname are kept",
        ),
    ];
    subcommand("init", ABOUT, USAGE)
        .args([
            Arg::new("NAME").help("The name of the cluster"),
            flag(
                "nodes",
                "HOST[:PORT],...",
                "The nodes, as clients and other nodes reach them",
            ),
            flag(
                "add",
                "HOST[:PORT],...",
                "Writes folders for further nodes of the cluster in --out",
            ),
            switch(
                "renew",
                "Writes new certificates for the nodes of the cluster in --out",
            ),
            flag(
                "regions",
                "NAME,...",
                "The region of each node, or one for all",
            )
            .alias("region"),
            flag(
                "zones",
                "NAME,...",
                "The availability zone of each node, or one for all",
            )
            .alias("zone"),
            directory("out", "The directory for the files [default: ./NAME]"),
        ])
        .args(for_new_cluster)
        .after_help(EPILOGUE)
}

/// Reads the flags of [`command`].
pub(super) fn read(given: &ArgMatches) -> Result<Startup, ConfigError> {
    let name = text(given, "NAME").filter(|it| is_name(it) && !it.starts_with('.'));
    let name = name.ok_or_else(|| usage("a NAME of 1 to 64 letters, digits, '-', '_' or '.'"))?;
    let stray = |flags: &[&str]| match flags.iter().find(|it| given.contains_id(it)) {
        Some(flag) => Err(usage(&format!("--{flag} only with --nodes"))),
        None => Ok(()),
    };
    let action = match (
        text(given, "nodes"),
        text(given, "add"),
        given.get_flag("renew"),
    ) {
        (Some(list), None, false) => InitAction::Create(NewCluster {
            nodes: nodes(given, "nodes", &list)?,
            hostname: text(given, "hostname").map(hostname).transpose()?,
            backup_to: text(given, "backup-to").map(backup_to).transpose()?,
            maxmemory: text(given, "maxmemory").map(maxmemory).transpose()?,
            credentials_from: given.get_one::<PathBuf>("credentials-from").cloned(),
        }),
        (None, Some(list), false) => {
            stray(&["hostname", "backup-to", "maxmemory", "credentials-from"])?;
            InitAction::Add(nodes(given, "add", &list)?)
        }
        (None, None, true) => {
            stray(&[
                "hostname",
                "backup-to",
                "maxmemory",
                "credentials-from",
                "regions",
                "zones",
            ])?;
            InitAction::Renew
        }
        _ => return Err(usage("one of --nodes, --add and --renew")),
    };
    let out = given.get_one::<PathBuf>("out").cloned();
    Ok(Startup::Init(InitArgs {
        out: out.unwrap_or_else(|| PathBuf::from(&name)),
        name,
        action,
    }))
}

fn nodes(given: &ArgMatches, flag: &'static str, list: &str) -> Result<Vec<NodeSpec>, ConfigError> {
    let address = |word: &str| {
        let without_port = Address::of(word, DEFAULT_PORT);
        let has_port = without_port.is_none();
        let address = without_port.or_else(|| word.parse().ok());
        // A bare number would be taken for a host, where a count or a port was meant.
        let is_number = word.bytes().all(|it| it.is_ascii_digit());
        let port_max = u16::MAX - NodeSpec::PEER_PORT_OFFSET;
        let address = address.filter(|it| !is_number && it.port() <= port_max);
        address
            .map(|it| (it, has_port))
            .ok_or_else(|| ConfigError::Flag {
                flag,
                value: word.to_owned(),
                expected: format!(
                    "a host that others can reach, optionally with a port up to {port_max}"
                ),
            })
    };
    let addresses = words(list).map(address).collect::<Result<Vec<_>, _>>()?;
    if addresses.is_empty() {
        return Err(usage(&format!("at least one host after --{flag}")));
    }
    let regions = names(given, "regions", addresses.len())?;
    let zones = names(given, "zones", addresses.len())?;
    let places = regions.into_iter().zip(zones);
    let node = |((address, has_port), (region, zone))| NodeSpec {
        address,
        has_port,
        region,
        zone,
    };
    Ok(addresses.into_iter().zip(places).map(node).collect())
}

/// Returns a name, or none, for each of `count` nodes.
fn names(
    given: &ArgMatches,
    flag: &'static str,
    count: usize,
) -> Result<Vec<Option<String>>, ConfigError> {
    let Some(list) = text(given, flag) else {
        return Ok(vec![None; count]);
    };
    let names = Vec::from_iter(words(&list));
    if !names.iter().all(|it| is_name(it)) || ![1, count].contains(&names.len()) {
        return Err(ConfigError::Flag {
            flag,
            expected: format!("one name for each node ({count}), or one for all"),
            value: list,
        });
    }
    let each = names.into_iter().cycle().take(count);
    Ok(each.map(|it| Some(it.to_owned())).collect())
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    let words = list.split(|it: char| it == ',' || it.is_whitespace());
    words.filter(|it| !it.is_empty())
}

pub(super) fn hostname(value: String) -> Result<String, ConfigError> {
    let host = Address::of(&value, DEFAULT_PORT).map(|it| it.host().to_owned());
    host.ok_or_else(|| ConfigError::Flag {
        flag: "hostname",
        value,
        expected: "a host name or IP address, without a port".to_owned(),
    })
}

fn backup_to(value: String) -> Result<String, ConfigError> {
    let refuse = |reason: String| ConfigError::Usage(format!("--backup-to: {reason}"));
    let targets = Target::parse_list(&value).map_err(refuse)?;
    if let Some(reason) = targets.iter().find_map(Target::ambiguity) {
        return Err(refuse(reason));
    }
    let is_relative =
        |it: &Target| matches!(&it.location, Location::Directory(path) if path.is_relative());
    if targets.is_empty() || targets.iter().any(is_relative) {
        let reason =
            "expected s3://bucket/path, or the absolute path of a directory that all nodes share";
        return Err(refuse(reason.to_owned()));
    }
    Ok(list_text(&targets))
}

fn maxmemory(value: String) -> Result<String, ConfigError> {
    let (row, _) = find("maxmemory").expect("the table has this parameter");
    let mut settings = Settings::default();
    match row.apply(&mut settings, &value) {
        Ok(()) if (1..MAXMEMORY_BYTES_MIN).contains(&settings.maxmemory_bytes) => Err(usage(
            "at least 1mb after --maxmemory; a number without a unit means bytes",
        )),
        Ok(()) => Ok(value),
        Err(reason) => Err(ConfigError::Flag {
            flag: row.name,
            expected: expected(row, &reason),
            value,
        }),
    }
}

fn usage(what: &str) -> ConfigError {
    ConfigError::Usage(format!("expected {what} (see bailiwick init --help)"))
}
