//! The command lines of `bailiwick import`, `export` and `follow`.
//!
//! This module owns their words and help; `bailiwick_tools` carries them out.

use std::path::PathBuf;

use bailiwick_state_machine::commands::matches_pattern;
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::Startup;
use super::error::ConfigError;
use super::login::{self, NodeLogin, address_flag, with_login};
use super::subcommand::{directory, flag, subcommand, switch, text};

const ABOUT_IMPORT: &str = "\
Loads the keys of an RDB file, as saved by Redis, into a running node or cluster: all types, with
their expiry times, and function libraries. The import sends only SELECT, RESTORE and FUNCTION
LOAD, so the node continues to serve clients, and each key appears atomically. Existing keys and
libraries are kept and counted, unless --replace is given. A damaged file is imported up to the
damage.

Files of all versions of Redis are read. Values of types that do not exist here are
counted and skipped.";

const ABOUT_EXPORT: &str = "\
Writes the keys of a running node or cluster, with their expiry times, to an RDB file that Redis
7.0 and later can load. Function libraries are included unless --match selects only some keys. The
file gets its final name when it is complete and on disk.

The file is a point-in-time snapshot, for which this program needs as much memory as all keys. With
--scan, or with a warning if the server provides no snapshot, keys are read one by one while clients
continue to write: a key that exists throughout is exported once, with its value when it is read.

--from-data reads the data directory of a stopped node, standalone or in a cluster. Use it when too
few nodes are left to answer. The file then contains that node's data.";

const ABOUT_FOLLOW: &str = "\
Makes a running node or cluster a replica of all masters of a Redis Cluster, or of a single server.
Their data replaces all data that is there. The command ends when everything has been copied; the
node continues to replicate until it gets REPLICAOF NO ONE.

The node connects to the masters itself, with its settings masterauth, masteruser and
tls-replication. User, password and the flags for TLS here are for the connection to the node.";

const EPILOGUE: &str = "\
Exit codes: 0 success, 1 failure, 2 invalid arguments, 3 something was skipped. Skipped items are
counted, and up to 20 of each kind are listed.";

/// Arguments of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportArgs {
    /// The RDB file.
    pub file: PathBuf,
    pub node: NodeLogin,
    /// Databases to import; all if empty.
    pub databases: Vec<u64>,
    /// True if existing keys are replaced.
    pub replace: bool,
}

/// Arguments of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportArgs {
    /// The RDB file.
    pub file: PathBuf,
    pub node: NodeLogin,
    /// Data directory of a stopped node, to read instead.
    pub from_data: Option<PathBuf>,
    /// Pattern that the keys must match; all keys if there is none.
    pub pattern: Option<String>,
    /// True if the keys are read one after the other.
    pub scans: bool,
    /// Version of the file; `None` for the oldest that can hold the data.
    pub rdb_version: Option<u16>,
    /// Databases to export; all if empty.
    pub databases: Vec<u64>,
}

impl ExportArgs {
    /// Whether a key belongs into the file.
    #[must_use]
    pub fn wants(&self, database: usize, key: &[u8]) -> bool {
        (self.databases.is_empty() || self.databases.contains(&(database as u64)))
            && (self.pattern.as_ref()).is_none_or(|it| matches_pattern(it.as_bytes(), key))
    }
}

/// Arguments of `bailiwick follow`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowArgs {
    /// Host and port of any server of the Redis Cluster.
    pub from: String,
    pub node: NodeLogin,
    /// True if writes since an earlier switch from Redis may be erased.
    pub is_forced: bool,
}

/// Reads the flags of [`import`].
pub(super) fn read_import(given: &ArgMatches) -> Result<Startup, ConfigError> {
    Ok(Startup::Import(ImportArgs {
        file: file(given, "import")?,
        databases: databases(given)?,
        node: login::read(given, "to")?,
        replace: given.get_flag("replace"),
    }))
}

/// Reads the flags of [`export`].
pub(super) fn read_export(given: &ArgMatches) -> Result<Startup, ConfigError> {
    Ok(Startup::Export(ExportArgs {
        file: file(given, "export")?,
        databases: databases(given)?,
        node: login::read(given, "from")?,
        from_data: given.get_one::<PathBuf>("from-data").cloned(),
        scans: given.get_flag("scan"),
        pattern: text(given, "match"),
        rdb_version: text(given, "rdb-version").and_then(|version| version.parse().ok()),
    }))
}

/// Reads the flags of [`follow`].
pub(super) fn read_follow(given: &ArgMatches) -> Result<Startup, ConfigError> {
    // The node has no default, because its data is replaced.
    let from = text(given, "REDIS").filter(|_| login::names_node(given, "to"));
    Ok(Startup::Follow(FollowArgs {
        from: from.ok_or_else(|| missing("a Redis server and --to", "follow"))?,
        node: login::read(given, "to")?,
        is_forced: given.get_flag("force"),
    }))
}

fn file(given: &ArgMatches, command: &str) -> Result<PathBuf, ConfigError> {
    let file = given.get_one::<PathBuf>("FILE").cloned();
    file.ok_or_else(|| missing("a FILE", command))
}

fn missing(what: &str, command: &str) -> ConfigError {
    ConfigError::Usage(format!("expected {what} (see bailiwick {command} --help)"))
}

/// Returns the databases in the lists that were given.
fn databases(given: &ArgMatches) -> Result<Vec<u64>, ConfigError> {
    let lists = given.get_many::<String>("db").into_iter().flatten();
    let numbers = lists.flat_map(|list| list.split(','));
    let number = |text: &str| {
        text.parse().map_err(|_| {
            ConfigError::Usage(format!("--db {text:?}: expected numbers, as in 0 or 0,2"))
        })
    };
    numbers.map(number).collect()
}

pub(super) fn import() -> Command {
    let usage = "bailiwick import FILE [--to [HOST:]PORT] [--db N,N...] [--replace]";
    with_file(subcommand("import", ABOUT_IMPORT, usage)).args([
        address_flag("to"),
        switch("replace", "Replaces existing keys"),
    ])
}

pub(super) fn export() -> Command {
    let usage = "bailiwick export FILE [--from [HOST:]PORT | --from-data DIR] [--match PATTERN] \
                 [--db N,N...]";
    let versions = "10 for Redis 7.0, without the expiries of hash fields; 12 for Redis 7.4; 14 \
                    for Redis 8.8, with the idempotent producers of streams; 80 \
                    for Valkey 9 [default: 10, or 12 if fields expire]";
    with_file(subcommand("export", ABOUT_EXPORT, usage)).args([
        address_flag("from"),
        switch(
            "scan",
            "Reads key by key, with little memory, but not as a point-in-time snapshot",
        ),
        flag("rdb-version", "VERSION", versions).value_parser(["10", "12", "14", "80"]),
        directory(
            "from-data",
            "Data directory of a stopped node, to be read instead",
        )
        .conflicts_with_all(["from", "user", "tls", "host", "port", "uri"]),
        flag(
            "match",
            "PATTERN",
            "Only keys that match, as for SCAN [default: all]",
        ),
    ])
}

pub(super) fn follow() -> Command {
    let usage = "bailiwick follow HOST:PORT --to [HOST:]PORT";
    with_login(
        subcommand("follow", ABOUT_FOLLOW, usage).args([
            Arg::new("REDIS")
                .value_name("HOST:PORT")
                .help("Any server of the Redis Cluster, as the node reaches it"),
            flag("to", "HOST:PORT", "Where the node listens for clients"),
            switch(
                "force",
                "Also erases what was written since an earlier switch from Redis",
            ),
        ]),
    )
    .after_help(EPILOGUE)
}

/// Adds what import and export share.
fn with_file(command: Command) -> Command {
    let file = Arg::new("FILE").value_parser(clap::value_parser!(PathBuf));
    let databases = "Only the keys of these databases [default: all]";
    with_login(command.args([
        file.help("The RDB file"),
        flag("db", "N,N...", databases).action(ArgAction::Append),
    ]))
    .after_help(EPILOGUE)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: &str = "127.0.0.1:6379";

    fn asked(words: &[&str]) -> Result<Startup, String> {
        let words = ["bailiwick"].iter().chain(words).map(Into::into);
        crate::config::load(words).map_err(|error| error.to_string())
    }

    #[test]
    fn an_import_goes_to_the_local_node_unless_told_otherwise() {
        let Ok(Startup::Import(args)) = asked(&["import", "dump.rdb"]) else {
            panic!("an import")
        };
        let mut expected = ImportArgs {
            file: "dump.rdb".into(),
            node: NodeLogin {
                address: HERE.to_owned(),
                user: None,
                password: None,
                tls: None,
                cluster: None,
            },
            databases: Vec::new(),
            replace: false,
        };
        assert_eq!(args, expected);
        let line = [
            "import",
            "--to",
            "db:7000",
            "--db",
            "0,2",
            "--db",
            "5",
            "--replace",
            "dump.rdb",
        ];
        let Ok(Startup::Import(args)) = asked(&line) else {
            panic!("an import")
        };
        expected.node.address = "db:7000".to_owned();
        expected.databases = vec![0, 2, 5];
        expected.replace = true;
        assert_eq!(args, expected);
    }

    #[test]
    fn an_export_says_when_it_is_of_one_instant() {
        let Ok(Startup::Export(args)) = asked(&["export", "x.rdb", "--match", "a*"]) else {
            panic!("an export")
        };
        assert_eq!(
            (args.node.address.as_str(), args.pattern.as_deref()),
            (HERE, Some("a*"))
        );
        let Ok(Startup::Print(help)) = asked(&["export", "--help"]) else {
            panic!("help")
        };
        assert!(help.contains("is a point-in-time snapshot"), "{help}");
        assert!(help.contains("Exit codes"), "{help}");
    }

    #[test]
    fn a_bad_command_line_is_one_line() {
        assert_eq!(
            asked(&["import"]).unwrap_err(),
            "expected a FILE (see bailiwick import --help)"
        );
        assert_eq!(
            asked(&["import", "f", "--db", "0,x"]).unwrap_err(),
            "--db \"x\": expected numbers, as in 0 or 0,2"
        );
        assert_eq!(
            asked(&["export", "f", "--replace"]).unwrap_err(),
            "--replace: unknown flag (see bailiwick export --help)"
        );
        import().debug_assert();
        export().debug_assert();
    }
}
