//! The node's configuration: flags, file, `CONFIG`.
//!
//! One table of [`Parameter`]s is the source of everything: the command line and its help, the keys
//! of the file, `CONFIG GET`, `CONFIG SET` and `CONFIG REWRITE`. The rest of the node reads typed
//! [`Settings`] out of a [`Store`]. An invalid configuration stops the start with one line
//! ([`ConfigError`]); an invalid `CONFIG SET` changes nothing.
//!
//! This module does not act on changes (of the log level, say, or the size of the slow log). Code
//! that depends on a setting loads it again when [`Store::version`] has moved.
//!
//! The file can be read again while the node runs ([`Store::reload`]).

mod backup;
mod backup_tools;
mod client_memory;
mod cluster_flags;
mod compare;
mod compound;
mod demo;
mod encodings;
mod error;
mod file;
mod file_keys;
mod flags;
mod follow;
mod http;
mod import_export;
mod import_export_tls;
mod inert;
mod inert_rows;
mod init;
pub mod init_folder;
mod joining;
mod login;
mod operating;
mod parameter;
mod process;
mod redis_conf;
mod required_file;
mod ring;
mod rotate;
mod sentinel;
mod settings;
mod status;
mod storage;
mod store;
mod subcommand;
mod table;
mod tls;
mod traces;
mod tuning;
mod units;
mod value;
mod words;

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;

pub use backup::BackupSettings;
pub use backup_tools::{BackupArgs, BackupPlace, HistoryArgs, RestoreArgs, RestoreInto};
pub use compare::CompareArgs;
pub use demo::{DemoArgs, DemoShape, Regions};
pub use encodings::Encodings;
pub use error::ConfigError;
pub use file::replace as replace_file;
pub use follow::{FollowSettings, master_address};
pub use http::{HttpSettings, HttpTls};
pub use import_export::{ExportArgs, FollowArgs, ImportArgs};
pub use import_export_tls::TlsArgs;
pub use init::{InitAction, InitArgs, NewCluster, NodeSpec};
pub use joining::{JoinSettings, SECRET_VARIABLE};
pub use login::{NodeLogin, PASSWORD_VARIABLE};
pub use operating::{EventsArgs, StopArgs, TopArgs};
pub use parameter::{Changes, Get, Parameter, Section, Set, all, find, is_secret};
pub use process::ProcessSettings;
pub use redis_conf::{Directives, Ignored, Renamed, Renames};
pub use rotate::{Credential, RotateArgs};
pub use sentinel::SentinelSettings;
pub use settings::{
    BindAddress, BufferLimit, ClientView, ClusterRedirects, DebugAccess, EvictionPolicy, Fsync,
    LogFormat, LogLevel, OutputBufferLimits, PeerEncryption, Settings, Storage,
};
pub use status::StatusArgs;
pub use storage::is_writable;
pub use store::{ClusterValues, Deviations, Reloaded, Store};
pub use tls::{CertificateUser, ClientAuth, TlsSettings};
pub use traces::{Ratio, TraceEndpoint};
pub use tuning::tuning;
pub use value::{Invalid, Kind};

use redis_conf::{CommandLine, DirectiveReader};

/// Request made by the command line.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a process has one, for a moment")]
pub enum Startup {
    /// Run a node with these settings; [`Store::cluster`] says whether it is part of a cluster.
    Run(Store),
    /// Run a small cluster in this process.
    Demo(DemoArgs),
    /// Write the files of a cluster.
    Init(InitArgs),
    /// Import a file into a running node.
    Import(ImportArgs),
    /// Make a running node follow a Redis Cluster.
    Follow(FollowArgs),
    /// Compare the data of Redis with that of a running node.
    Compare(CompareArgs),
    /// Export the data of a running node into a file.
    Export(ExportArgs),
    /// List, verify or take a backup.
    Backup(BackupArgs),
    /// Bring back the data of a moment.
    Restore(RestoreArgs),
    /// Describe the cluster of a running node.
    Status(StatusArgs),
    /// List the events of a cluster.
    Events(EventsArgs),
    /// Show what keeps a cluster busy.
    Top(TopArgs),
    /// Stop a node safely.
    Stop(StopArgs),
    /// Take the next step in replacing a credential of a cluster.
    Rotate(RotateArgs),
    /// Print this on standard output and stop.
    Print(String),
}

/// Reads the command line (the program's name first) and the files it names. A flag overrides the
/// file, and the file overrides the default.
///
/// # Errors
/// The first argument or value that is invalid.
pub fn load(arguments: impl IntoIterator<Item = OsString>) -> Result<Startup, ConfigError> {
    let mut arguments = Vec::from_iter(arguments);
    // `help [SUBCOMMAND]` stands for `[SUBCOMMAND] --help`.
    if arguments.get(1).is_some_and(|word| word == "help") {
        arguments.remove(1);
        arguments.push("--help".into());
    }
    let mut arguments = arguments.into_iter().peekable();
    let program = arguments.next();
    match arguments.peek().and_then(|word| word.to_str()) {
        Some("demo") => return subcommand::parse(demo::command(), arguments, demo::read),
        Some("init") => return subcommand::parse(init::command(), arguments, init::read),
        Some("status") => return subcommand::parse(status::command(), arguments, status::read),
        Some("events") => {
            return subcommand::parse(operating::events(), arguments, operating::read_events);
        }
        Some("top") => return subcommand::parse(operating::top(), arguments, operating::read_top),
        Some("stop") => {
            return subcommand::parse(operating::stop(), arguments, operating::read_stop);
        }
        Some("rotate") => return subcommand::parse(rotate::command(), arguments, rotate::read),
        Some("compare") => return subcommand::parse(compare::command(), arguments, compare::read),
        Some("backup") => {
            return subcommand::parse(backup_tools::backup(), arguments, backup_tools::read_backup);
        }
        Some("restore") => {
            return subcommand::parse(
                backup_tools::restore(),
                arguments,
                backup_tools::read_restore,
            );
        }
        Some("import") => {
            return subcommand::parse(
                import_export::import(),
                arguments,
                import_export::read_import,
            );
        }
        Some("export") => {
            return subcommand::parse(
                import_export::export(),
                arguments,
                import_export::read_export,
            );
        }
        Some("follow") => {
            return subcommand::parse(
                import_export::follow(),
                arguments,
                import_export::read_follow,
            );
        }
        _ => {}
    }
    let line = CommandLine::divide(program.unwrap_or_default(), arguments.collect());
    let flags = match flags::parse(line.flags.iter().cloned())? {
        flags::Asked::Run(flags) => flags,
        flags::Asked::Print(text) => return Ok(Startup::Print(text)),
    };
    let (mut reader, path) = read_file(&line, &flags)?;
    let read = reader.settings.clone();
    reader.subjects = flags.subjects();
    line.apply(&mut reader)?;
    let (mut settings, overruled) = (reader.settings, reader.subjects);
    let cluster_file = flags
        .cluster()
        .map(|path| settings.directives.before_dir(path))
        .or_else(|| settings.file_keys.cluster_file());
    let id = flags.node().or(settings.file_keys.node.as_deref());
    let place = cluster_flags::find(cluster_file.as_deref(), id)?;
    if let Some(node) = place.as_ref().and_then(|(cluster, id)| cluster.node(*id)) {
        let mut given = flags.given(&["port", "bind", cluster_flags::CLUSTER_PORT]);
        let mut wanted = settings.clone();
        flags.apply(&mut wanted)?;
        given.retain(|flag| *flag != "port" || !cluster_flags::has_only_tls(&wanted, node));
        cluster_flags::listen(&mut settings, node, &given)?;
    }
    flags.apply(&mut settings)?;
    if flags.file.is_none() && line.file.is_none() {
        required_file::check(&settings)?;
    }
    joining::check(&settings, place.is_some())?;
    if place.is_none() {
        joining::recall(&mut settings, &overruled, path.is_some())?;
    }
    let is_member = place.is_some() || settings.joining.is_on();
    if settings.cluster_port != 0 && !is_member {
        let text = "cluster-port: only a node of a cluster has slots to redirect to; start it with \
                    --cluster and --node, or leave the port out";
        return Err(ConfigError::Usage(text.to_owned()));
    }
    let entry = place.as_ref().and_then(|(cluster, id)| cluster.node(*id));
    storage::settle(&mut settings, is_member, entry)?;
    tls::settle_ports(&mut settings, is_member)?;
    redis_conf::check(&settings)?;
    let store = Store::new(settings, path).read_from(read, overruled);
    let store = store.with_cluster_file(cluster_file);
    Ok(Startup::Run(store.in_cluster(place)))
}

/// Reads the file that the command line names, in either format. Also returns its real path: a
/// rewrite must replace the file rather than a link to it, whatever the working directory is.
fn read_file(
    line: &CommandLine,
    flags: &flags::Flags,
) -> Result<(DirectiveReader, Option<PathBuf>), ConfigError> {
    let mut reader = DirectiveReader::new(Settings::default());
    reader.is_starting = true;
    match (&flags.file, line.is_like_redis) {
        (Some(_), true) => {
            let text = "--config: there is a redis.conf already, which can have all settings";
            return Err(ConfigError::Usage(text.to_owned()));
        }
        (Some(file), false) => file::read(file, &mut reader.settings)?,
        (None, true) => {
            let here = std::env::current_dir().unwrap_or_else(|_| ".".into());
            reader.settings = redis_conf::defaults(&here, flags.cluster().is_some());
            line.file
                .iter()
                .try_for_each(|file| reader.read_file(file))?;
        }
        (None, false) => {}
    }
    // A pipe has no real path, and cannot be read again.
    let given = flags.file.as_ref().or(line.file.as_ref());
    Ok((reader, given.and_then(|file| fs::canonicalize(file).ok())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(words: &[&str]) -> Result<Store, String> {
        let words = std::iter::once(&"bailiwick")
            .chain(words)
            .map(OsString::from);
        match load(words) {
            Ok(Startup::Run(store)) => Ok(store),
            Ok(Startup::Print(text)) => Err(text),
            Ok(Startup::Demo(args)) => Err(format!("{args:?}")),
            Ok(asked) => Err(format!("{asked:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn a_flag_wins_over_the_file_and_the_file_over_the_default() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("b.toml");
        fs::write(&path, "port = 1\ndatabases = 4\nfsync = \"never\"\n").unwrap();
        let path = path.to_str().unwrap();
        let store = start(&["--config", path, "--port", "2", "--appendfsync", "everysec"]).unwrap();
        let settings = store.load();
        assert_eq!((settings.port, settings.databases), (2, 4));
        assert_eq!(settings.fsync, Fsync::Interval);
        assert_eq!(settings.tcp_backlog, 511);
    }

    #[test]
    fn a_file_that_cannot_be_read_is_named() {
        let line = start(&["--config", "no/such.toml"]).unwrap_err();
        assert!(
            line.starts_with("--config \"no/such.toml\": cannot read it: "),
            "{line}"
        );
    }

    #[test]
    fn a_fault_in_the_file_is_named_even_where_a_flag_overrides_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("b.toml");
        fs::write(&path, "port = \"x\"\n").unwrap();
        let line = start(&["--config", path.to_str().unwrap(), "--port", "2"]).unwrap_err();
        assert!(line.contains("line 1: port \"x\": expected"), "{line}");
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let directory = tempfile::tempdir().unwrap();
        let (config, cluster) = (directory.path().join("b"), directory.path().join("c"));
        let marked = |text: &str| {
            let text = format!("\u{feff}{text}").replace('\n', "\r\n");
            text.encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect::<Vec<_>>()
        };
        fs::write(&config, marked("databases = 4\n")).unwrap();
        fs::write(&cluster, marked(CLUSTER)).unwrap();
        let (config, cluster) = (config.to_str().unwrap(), cluster.to_str().unwrap());
        let words = ["--config", config, "--cluster", cluster, "--node", "1"];
        assert_eq!(start(&words).unwrap().load().databases, 4);
        for file in [config, cluster] {
            let before = fs::read(file).unwrap();
            fs::write(file, b"# one\n# caf\xe9\n").unwrap();
            assert_eq!(
                start(&words).unwrap_err(),
                format!("{file} line 2: byte 0xe9 is not in UTF-8; save the file as UTF-8")
            );
            fs::write(file, before).unwrap();
        }
    }

    const CLUSTER: &str = "cluster = \"c\"\n[[node]]\nid = 1\nregion = \"a\"\n\
                           client = \"127.0.0.2:7001\"\npeer = \"127.0.0.2:8001\"\n[[node]]\n\
                           id = 5\nregion = \"a\"\nclient = \"[::1]:7005\"\n\
                           peer = \"[::1]:8005\"\n";

    #[test]
    fn a_node_of_a_cluster_listens_on_its_client_address() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("c.toml");
        fs::write(&path, CLUSTER).unwrap();
        let store = start(&["--cluster", path.to_str().unwrap(), "--node", "5"]).unwrap();
        assert_eq!(store.load().port, 7005);
        assert_eq!(find("bind").unwrap().0.value(&store.load()), "::1");
        let (cluster, node) = store.cluster().unwrap();
        assert_eq!((cluster.name.as_str(), node.0), ("c", 5));
        assert!(start(&[]).unwrap().cluster().is_none());
    }

    #[test]
    fn where_a_node_of_a_cluster_listens_is_said_once() {
        let directory = tempfile::tempdir().unwrap();
        let (cluster, config) = (directory.path().join("c"), directory.path().join("b"));
        fs::write(&cluster, CLUSTER).unwrap();
        let (cluster, config) = (cluster.to_str().unwrap(), config.to_str().unwrap());
        let base = ["--cluster", cluster, "--node", "1", "--config", config];
        let with = |file: &str, more: &[&str]| {
            fs::write(config, file).unwrap();
            start(&[&base[..], more].concat())
        };
        let decides = "in a cluster, the file of --cluster decides where a node listens (node 1: \
                       client = \"127.0.0.2:7001\")";
        for (flag, value) in [("port", "7001"), ("bind", "127.0.0.2")] {
            let refused = with("", &[&format!("--{flag}"), value]).unwrap_err();
            let expected = format!("--{flag}: {decides}; change it there and leave out --{flag}");
            assert_eq!(refused, expected);
        }
        for (key, line) in [("port", "port = 7002"), ("bind", "bind = \"127.0.0.3\"")] {
            let refused = with(line, &[]).unwrap_err();
            let expected = format!("{key} in the configuration file: {decides}; remove the key");
            assert_eq!(refused, expected);
        }
        let store = with("port = 7001\nbind = \"127.0.0.2\"", &[]).unwrap();
        assert_eq!(store.load().port, 7001);
        let tls = "tls-cert-file = \"c\"\ntls-key-file = \"k\"\ntls-auth-clients = \"no\"";
        with(tls, &["--port", "0", "--tls-port", "7001"]).unwrap();
        with(tls, &["--port", "0", "--tls-port", "7002"]).unwrap_err();
    }

    #[test]
    fn the_port_for_cluster_clients_is_given_once_and_in_a_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("c.toml");
        let with = |file: &str, more: &[&str]| {
            fs::write(&path, file).unwrap();
            let base = ["--cluster", path.to_str().unwrap(), "--node", "1"];
            start(&[&base[..], more].concat())
        };
        let named = CLUSTER.replacen("region", "cluster = \"127.0.0.3:7301\"\nregion", 1);
        let settings = with(&named, &[]).unwrap().load_full();
        assert_eq!(settings.cluster_port, 7301);
        assert_eq!(settings.cluster_bind[0].ip.to_string(), "127.0.0.3");
        assert_eq!(
            with(&named, &["--cluster-port", "7301"]).unwrap_err(),
            "--cluster-port: in a cluster, the file of --cluster decides where a node listens (node \
             1: cluster = \"127.0.0.3:7301\"); change it there and leave out --cluster-port"
        );
        let settings = with(CLUSTER, &["--cluster-port", "7302"])
            .unwrap()
            .load_full();
        assert_eq!(
            (settings.cluster_port, settings.cluster_bind.len()),
            (7302, 0)
        );
        let alone = start(&["--cluster-port", "7302"]).unwrap_err();
        assert!(
            alone.starts_with("cluster-port: only a node of a cluster "),
            "{alone}"
        );
    }

    #[test]
    fn a_cluster_needs_a_node_of_its_own_and_a_node_needs_a_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("c.toml");
        fs::write(&path, CLUSTER).unwrap();
        let path = path.to_str().unwrap();
        assert_eq!(
            start(&["--cluster", path]).unwrap_err(),
            "--cluster: needs --node N, the id of this node in that file"
        );
        assert_eq!(
            start(&["--node", "1"]).unwrap_err(),
            "--node: needs --cluster FILE, the file that says which nodes there are"
        );
        for node in ["2", "0", "x", "-1"] {
            assert_eq!(
                start(&["--cluster", path, "--node", node]).unwrap_err(),
                format!("--node {node:?}: expected a node of {path}: 1 or 5")
            );
        }
        fs::write(path, CLUSTER.replace("id = 5", "id = 1")).unwrap();
        assert_eq!(
            start(&["--cluster", path, "--node", "1"]).unwrap_err(),
            format!("{path} line 8: node 1 is already on line 3; give each node its own id")
        );
    }

    #[test]
    fn a_folder_with_its_file_can_be_anywhere_and_a_rewrite_keeps_it_so() {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().canonicalize().unwrap();
        let text = "data = 'data'\naclfile = '/etc/users'\nmaxmemory = '50%'\nnode = 5\n\
                    cluster-file = 'c.toml'\npaths-relative-to = 'this-file'\n";
        let config = folder.join("b.toml");
        fs::write(&config, text).unwrap();
        fs::write(folder.join("c.toml"), CLUSTER).unwrap();
        let store = start(&["--config", config.to_str().unwrap()]).unwrap();
        let mut settings = Settings::clone(&store.load());
        assert_eq!((settings.port, &*settings.aclfile), (7005, "/etc/users"));
        assert_eq!(settings.data, folder.join("data"));
        settings.logfile = "log".to_owned();
        file::rewrite(&config, &settings, &["port", "bind"], &[]).unwrap();
        let log = std::path::absolute("log").unwrap();
        let expected = format!("{text}logfile = {:?}\n", log.display().to_string());
        assert_eq!(fs::read_to_string(&config).unwrap(), expected);
    }

    #[test]
    fn demo_is_a_command_of_its_own() {
        let asked = start(&["demo", "--nodes", "5"]).unwrap_err();
        assert_eq!(
            asked,
            "DemoArgs { shape: Group(5), data: None, console: false, client_view: Member, \
             trace_endpoint: None }"
        );
        let help = start(&["demo", "--help"]).unwrap_err();
        assert!(help.contains("--nodes"), "{help}");
    }
}
