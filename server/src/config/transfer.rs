//! The command lines of `bailiwick import`, `export` and `follow`.
//!
//! This module owns their words and help; `crate::transfer` carries them out.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::Startup;
use super::error::ConfigError;
use super::flags::{LINE_COLUMNS, one_line, styles};
use super::transfer_tls::{self, TlsArgs};

const ABOUT_IMPORT: &str = "\
Brings the keys of an RDB file, which is what Redis saves, into a running node or cluster: all
types, with their expiries, and libraries of functions. The node is asked for nothing but SELECT,
RESTORE and FUNCTION LOAD, so it goes on serving meanwhile, and each key appears as a whole. What
is there already is kept and counted, unless --replace is given. A file that is damaged is imported
up to the damage.

Files of all versions of Redis are read. What only later ones than 7.2 know, and data of modules, is
counted and left out.";

const ABOUT_EXPORT: &str = "\
Writes the keys of a running node or cluster, with their expiries, into an RDB file, which Redis
7.0 and later load; libraries of functions, too, unless --match asks for some keys only. The file
takes its name when it is complete and on disk.

This is not a snapshot of one instant: the keys are read one after the other while clients go on
writing, each as it is at its turn. A key that comes or goes meanwhile may be in the file or not;
one that is there all the time is in it, once.

With --from-data, the data directory of a node is read that does not run, of a cluster or alone: for
when too few nodes are left to answer. The file then has what this node had.";

const ABOUT_FOLLOW: &str = "\
Makes a running node or cluster a replica of all masters of a Redis Cluster, or of a single server.
Their data replaces all data that is there. The command ends when everything has been copied; the
node goes on following until it gets REPLICAOF NO ONE.

The node connects to the masters itself, with its settings masterauth, masteruser and
tls-replication. User, password and the flags for TLS here are for the connection to the node.";

const EPILOGUE: &str = "\
A password is taken from the environment variable REDISCLI_AUTH.

Exit codes: 0 everything was done, 1 it was not, 2 a command line not understood, 3 something was
left out. That is named, up to 20 of a kind, and counted.";

const HERE: &str = "127.0.0.1:6379";

/// Arguments of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportArgs {
    /// The RDB file.
    pub file: PathBuf,
    /// Host and port of the node.
    pub to: String,
    /// User on the node; `None` for the default one.
    pub user: Option<String>,
    /// TLS for the connection; `None` for a plain one.
    pub tls: Option<TlsArgs>,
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
    /// Host and port of the node.
    pub from: String,
    /// User on the node; `None` for the default one.
    pub user: Option<String>,
    /// TLS for the connection; `None` for a plain one.
    pub tls: Option<TlsArgs>,
    /// Data directory of a stopped node, to read instead.
    pub from_data: Option<PathBuf>,
    /// Pattern that the keys must match; all keys if there is none.
    pub pattern: Option<String>,
    /// Version of the file; `None` for the oldest that can hold the data.
    pub rdb_version: Option<u16>,
    /// Databases to export; all if empty.
    pub databases: Vec<u64>,
}

/// Arguments of `bailiwick follow`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowArgs {
    /// Host and port of any server of the Redis Cluster.
    pub from: String,
    /// Host and port of the node.
    pub to: String,
    /// True if writes since an earlier switch from Redis may be erased.
    pub is_forced: bool,
    /// User on the node; `None` for the default one.
    pub user: Option<String>,
    /// TLS for the connection to the node; `None` for a plain one.
    pub tls: Option<TlsArgs>,
}

/// Whether the first word of a command line is one of these commands.
pub(super) fn is_asked_for(word: &OsString) -> bool {
    word == "import" || word == "export" || word == "follow"
}

/// Parses the arguments, the name of the command first.
///
/// # Errors
/// The command line is not understood.
pub(super) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Startup, ConfigError> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let is_import = arguments
        .first()
        .is_some_and(|word| word == OsStr::new("import"));
    let is_follow = arguments.first().is_some_and(|word| word == "follow");
    let (command, help) = if is_follow {
        (follow(), "bailiwick follow --help")
    } else if is_import {
        (import(), "bailiwick import --help")
    } else {
        (export(), "bailiwick export --help")
    };
    let given = match command.try_get_matches_from(arguments) {
        Ok(given) => given,
        Err(error) if error.kind() == ErrorKind::DisplayHelp => {
            return Ok(Startup::Print(error.render().to_string()));
        }
        Err(error) => return Err(ConfigError::Usage(one_line(&error, help))),
    };
    let text = |name: &str| given.get_one::<String>(name).cloned();
    if is_follow {
        // The node has no default, because its data is replaced.
        let missing =
            || ConfigError::Usage(format!("expected a Redis server and --to (see {help})"));
        let (from, to) = text("REDIS").zip(text("to")).ok_or_else(missing)?;
        return Ok(Startup::Follow(FollowArgs {
            from,
            to,
            is_forced: given.get_flag("force"),
            user: text("user"),
            tls: TlsArgs::given(&given)?,
        }));
    }
    let file = given.get_one::<PathBuf>("FILE").cloned();
    let file = file.ok_or_else(|| ConfigError::Usage(format!("expected a FILE (see {help})")))?;
    let databases = databases(&given)?;
    Ok(if is_import {
        Startup::Import(ImportArgs {
            file,
            to: text("to").unwrap_or_else(|| HERE.to_owned()),
            user: text("user"),
            tls: TlsArgs::given(&given)?,
            databases,
            replace: given.get_flag("replace"),
        })
    } else {
        Startup::Export(ExportArgs {
            file,
            from: text("from").unwrap_or_else(|| HERE.to_owned()),
            user: text("user"),
            tls: TlsArgs::given(&given)?,
            from_data: given.get_one::<PathBuf>("from-data").cloned(),
            pattern: text("match"),
            rdb_version: text("rdb-version").and_then(|version| version.parse().ok()),
            databases,
        })
    })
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

fn base(name: &'static str, about: &'static str) -> Command {
    Command::new(name)
        .about(about)
        .after_help(EPILOGUE)
        .styles(styles())
        .term_width(LINE_COLUMNS)
        .arg(
            Arg::new("FILE")
                .value_parser(clap::value_parser!(PathBuf))
                .help("The RDB file"),
        )
        .arg(
            Arg::new("db")
                .long("db")
                .value_name("N,N...")
                .action(ArgAction::Append)
                .help("Only the keys of these databases [default: all]"),
        )
        .arg(user())
        .args(transfer_tls::flags())
}

fn user() -> Arg {
    Arg::new("user")
        .long("user")
        .value_name("NAME")
        .help("User on the node, whose password is in REDISCLI_AUTH [default: default]")
}

fn import() -> Command {
    base("bailiwick import", ABOUT_IMPORT)
        .override_usage("bailiwick import FILE [--to [HOST:]PORT] [--db N,N...] [--replace]")
        .arg(
            Arg::new("to")
                .long("to")
                .value_name("HOST:PORT")
                .help(format!(
                    "Where the node listens for clients; a port alone is one of this machine \
                     [default: {HERE}]"
                )),
        )
        .arg(
            Arg::new("replace")
                .long("replace")
                .action(ArgAction::SetTrue)
                .help("Replaces keys that are there already"),
        )
}

fn follow() -> Command {
    Command::new("bailiwick follow")
        .about(ABOUT_FOLLOW)
        .after_help(EPILOGUE)
        .styles(styles())
        .term_width(LINE_COLUMNS)
        .override_usage("bailiwick follow HOST:PORT --to [HOST:]PORT")
        .arg(
            Arg::new("REDIS")
                .value_name("HOST:PORT")
                .help("Any server of the Redis Cluster, as the node reaches it"),
        )
        .arg(
            Arg::new("to")
                .long("to")
                .value_name("HOST:PORT")
                .help("Where the node listens for clients"),
        )
        .arg(
            Arg::new("force")
                .long("force")
                .action(ArgAction::SetTrue)
                .help("Also erases what was written since an earlier switch from Redis"),
        )
        .arg(user())
        .args(transfer_tls::flags())
}

fn export() -> Command {
    base("bailiwick export", ABOUT_EXPORT)
        .override_usage(
            "bailiwick export FILE [--from [HOST:]PORT | --from-data DIR] [--match PATTERN] \
             [--db N,N...]",
        )
        .arg(
            Arg::new("from")
                .long("from")
                .value_name("HOST:PORT")
                .help(format!(
                    "Where the node listens for clients; a port alone is one of this machine \
                     [default: {HERE}]"
                )),
        )
        .arg(
            Arg::new("rdb-version")
                .long("rdb-version")
                .value_name("VERSION")
                .value_parser(["10", "12", "80"])
                .help(
                    "10 for Redis 7.0, without the expiries of hash fields; 12 for Redis 7.4; 80 \
                     for Valkey 9 [default: 10, or 12 if fields expire]",
                ),
        )
        .arg(
            Arg::new("from-data")
                .long("from-data")
                .value_name("DIR")
                .value_parser(clap::value_parser!(PathBuf))
                .conflicts_with_all(["from", "user", "tls"])
                .help("Data directory of a stopped node, to be read instead"),
        )
        .arg(
            Arg::new("match")
                .long("match")
                .value_name("PATTERN")
                .help("Only keys that match, as for SCAN [default: all]"),
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(words: &[&str]) -> Result<Startup, String> {
        parse(words.iter().map(OsString::from)).map_err(|error| error.to_string())
    }

    #[test]
    fn an_import_goes_to_the_local_node_unless_told_otherwise() {
        let Ok(Startup::Import(args)) = asked(&["import", "dump.rdb"]) else {
            panic!("an import")
        };
        let mut expected = ImportArgs {
            file: "dump.rdb".into(),
            to: HERE.to_owned(),
            user: None,
            tls: None,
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
        expected.to = "db:7000".to_owned();
        expected.databases = vec![0, 2, 5];
        expected.replace = true;
        assert_eq!(args, expected);
    }

    #[test]
    fn an_export_says_that_it_is_no_snapshot() {
        let Ok(Startup::Export(args)) = asked(&["export", "x.rdb", "--match", "a*"]) else {
            panic!("an export")
        };
        assert_eq!(
            (args.from.as_str(), args.pattern.as_deref()),
            (HERE, Some("a*"))
        );
        let Ok(Startup::Print(help)) = asked(&["export", "--help"]) else {
            panic!("help")
        };
        assert!(help.contains("not a snapshot of one instant"), "{help}");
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
