//! The command lines of `bailiwick backup` and `restore`; `bailiwick_tools` carries them out.

use std::path::PathBuf;

use bailiwick_backup::moment::{Moment, RecoveryPoint};
use bailiwick_backup::target::Target;
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::Startup;
use super::backup::may_mean_months;
use super::error::ConfigError;
use super::login::{self, NodeLogin, address_flag, with_login};
use super::subcommand::{directory, flag, subcommand, switch, text};
use crate::clock;

const ABOUT_BACKUP: &str = "\
list shows the time range that a backup can restore. verify reads and replays all of it, compares
digests, and names what is damaged. now takes a single backup of a running node or cluster; without
a TARGET, it uses the node's backup-to.

A node makes a continuous backup with --backup-to TARGET.";

const ABOUT_RESTORE: &str = "\
Restores data to a point in time, from a backup or from the files of stopped nodes: into the data
directory of a new node, into an RDB file, or into a running node or cluster.

With --to, all keys, or those that begin with --prefix, are replaced atomically while clients are
served. In a terminal, it asks for confirmation. After an interruption, retry with the same --at.";

const AT_VALUES: &str = "\
a time with its zone, as in \"2026-12-26 09:14:03Z\" or \"2026-12-26 10:14+01:00\", the output of \
date on this machine, the ID of a feed entry, or -10m, or latest, or TIME@SUFFIX exactly as it was printed (to change its time, remove @SUFFIX)";

const EPILOGUE: &str = "\
A TARGET is a directory or s3://bucket/path[?endpoint=URL], with AWS_ACCESS_KEY_ID and
AWS_SECRET_ACCESS_KEY in the environment.

Exit codes: 0 success, 1 failure, 2 invalid arguments, 3 something is damaged or was skipped, and is
listed.";

/// A backup as the command line names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPlace {
    pub targets: Vec<Target>,
    /// Empty for none.
    pub key_file: String,
}

/// What `bailiwick backup` is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupArgs {
    List(BackupPlace),
    Verify(BackupPlace),
    Now(BackupPlace, Box<NodeLogin>),
}

/// Arguments of `bailiwick restore`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreArgs {
    pub backup: BackupPlace,
    /// Data directories to read in place of a backup.
    pub from_data: Vec<PathBuf>,
    /// `None` for the latest.
    pub at: Option<RecoveryPoint>,
    /// `--at` as it was written, if it has an `M` that may mean months.
    pub ambiguous_at: Option<String>,
    pub prefix: Vec<u8>,
    pub accepts_gaps: bool,
    pub is_dry_run: bool,
    /// Whether `--replace` was given.
    pub is_confirmed: bool,
    pub into: RestoreInto,
    /// What a running node gets, if the command line says so.
    pub only: Option<Vec<String>>,
}

impl RestoreArgs {
    /// What a running node can get.
    pub const PARTS: &[&str] = &["keys", "functions", "prefixes", "users"];

    /// Whether it gets this part; `is_other` if its database is not that of the backup.
    #[must_use]
    pub fn includes(&self, part: &str, is_other: bool) -> bool {
        match &self.only {
            Some(only) => only.iter().any(|it| it == part),
            None => part == "keys" || is_other && self.prefix.is_empty(),
        }
    }
}

/// Where a restore goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreInto {
    Directory(PathBuf),
    File(PathBuf),
    Node(NodeLogin),
    /// Nowhere: the node drops what an interrupted restore has sent.
    Cancel(NodeLogin),
}

pub(super) fn backup() -> Command {
    let usage = "bailiwick backup list|verify TARGET...\n       bailiwick backup now [TARGET...] [--from [HOST:]PORT]";
    let action = Arg::new("ACTION").help("list, verify or now");
    with_place(subcommand("backup", ABOUT_BACKUP, usage).args([action, address_flag("from")]))
}

pub(super) fn restore() -> Command {
    let usage = "bailiwick restore <TARGET... | --from-data DIR> [--at TIME] [--prefix PREFIX]\n           \
                 <--data DIR | --rdb FILE | --to [HOST:]PORT>";
    let only =
        "What --to restores [default: keys; into another database and without --prefix, all]";
    with_place(
        subcommand("restore", ABOUT_RESTORE, usage).args([
            directory(
                "from-data",
                "Data directory of a stopped node, in place of a backup; may be repeated",
            )
            .action(ArgAction::Append),
            flag(
                "at",
                "TIME",
                "\"2026-12-26 09:14:03Z\", -10m, a printed TIME@SUFFIX, or latest [default: latest, except with --to]",
            )
            .allow_hyphen_values(true),
            flag("prefix", "PREFIX", "Only keys that begin with this")
                .value_parser(clap::value_parser!(std::ffi::OsString)),
            directory(
                "data",
                "Data directory for a new node; must not exist or be empty",
            ),
            directory("rdb", "RDB file to write").value_name("FILE"),
            flag("to", "HOST:PORT", "A running node, whose keys are replaced"),
            flag("only", "WHAT,...", only)
                .value_delimiter(',')
                .value_parser(RestoreArgs::PARTS.to_vec()),
            switch(
                "partial",
                "Restores a group whose backup ends before --at as far as possible",
            ),
            switch(
                "dry-run",
                "With --to: shows what would be replaced, and changes nothing",
            ),
            switch(
                "replace",
                "With --to: does not ask, and overrides restore-protection",
            ),
            switch(
                "cancel",
                "With --to: frees the memory of a restore that was interrupted",
            ),
        ]),
    )
}

fn with_place(command: Command) -> Command {
    let targets = Arg::new("TARGET")
        .num_args(1..)
        .help("The backup; all its targets, if regions have their own");
    let key = flag("backup-key-file", "FILE", "The key of an encrypted backup").alias("key-file");
    with_login(command.args([targets, key])).after_help(EPILOGUE)
}

/// Reads the flags of [`backup`].
pub(super) fn read_backup(given: &ArgMatches) -> Result<Startup, ConfigError> {
    let place = place(given)?;
    Ok(Startup::Backup(match text(given, "ACTION").as_deref() {
        Some("now") => BackupArgs::Now(place, login::read(given, "from")?.into()),
        Some("list") if !place.targets.is_empty() => BackupArgs::List(place),
        Some("verify") if !place.targets.is_empty() => BackupArgs::Verify(place),
        _ => return Err(expected("list TARGET, verify TARGET, or now", "backup")),
    }))
}

/// Reads the flags of [`restore`].
pub(super) fn read_restore(given: &ArgMatches) -> Result<Startup, ConfigError> {
    let (path, wrong) = (
        |name| given.get_one::<PathBuf>(name).cloned(),
        |what| Err(expected(what, "restore")),
    );
    let into = match (
        path("data"),
        path("rdb"),
        login::names_node(given, "to"),
        given.get_flag("cancel"),
    ) {
        (Some(directory), None, false, false) => RestoreInto::Directory(directory),
        (None, Some(file), false, false) => RestoreInto::File(file),
        (None, None, true, false) => RestoreInto::Node(login::read(given, "to")?),
        (None, None, true, true) => RestoreInto::Cancel(login::read(given, "to")?),
        _ => return wrong("one of --data DIR, --rdb FILE and --to HOST:PORT"),
    };
    let at = match text(given, "at") {
        // The latest moment has the mistake that is to be undone.
        None if matches!(into, RestoreInto::Node(_)) => {
            return wrong("--at TIME or --at latest, since --to replaces keys");
        }
        Some(time) if !time.eq_ignore_ascii_case("latest") => {
            match RecoveryPoint::parse(&clock::with_local_offset(&time), Moment(clock::now_ms())) {
                None => {
                    return Err(ConfigError::Flag {
                        flag: "at",
                        value: time,
                        expected: AT_VALUES.to_owned(),
                    });
                }
                moment => moment,
            }
        }
        _ => None,
    };
    let prefix = given.get_one::<std::ffi::OsString>("prefix").cloned();
    let args = RestoreArgs {
        backup: place(given)?,
        from_data: given
            .get_many("from-data")
            .into_iter()
            .flatten()
            .cloned()
            .collect(),
        at,
        ambiguous_at: text(given, "at").filter(|it| may_mean_months(it)),
        prefix: prefix.unwrap_or_default().into_encoded_bytes(),
        accepts_gaps: given.get_flag("partial"),
        is_dry_run: given.get_flag("dry-run"),
        is_confirmed: given.get_flag("replace"),
        only: given.get_many("only").map(|it| it.cloned().collect()),
        into,
    };
    match args.into {
        RestoreInto::Cancel(_) if args.is_dry_run => return wrong("either --cancel or --dry-run"),
        RestoreInto::Cancel(_) => {}
        RestoreInto::Directory(_) | RestoreInto::File(_)
            if args.is_dry_run || args.is_confirmed =>
        {
            return wrong("--to with --dry-run or --replace");
        }
        _ if args.backup.targets.is_empty() == args.from_data.is_empty() => {
            return wrong("either a TARGET or --from-data DIR");
        }
        // An unset variable of a script must not widen a restore to all keys.
        _ if given.contains_id("prefix") && args.prefix.last().is_none_or(|it| *it == b'*') => {
            return wrong("after --prefix the first bytes of keys, without a star");
        }
        RestoreInto::Directory(_) | RestoreInto::File(_) if args.only.is_some() => {
            return wrong("--to with --only");
        }
        _ => {}
    }
    Ok(Startup::Restore(args))
}

fn place(given: &ArgMatches) -> Result<BackupPlace, ConfigError> {
    let lists = Vec::from_iter(
        given
            .get_many::<String>("TARGET")
            .into_iter()
            .flatten()
            .cloned(),
    );
    Ok(BackupPlace {
        targets: Target::parse_list(&lists.join(",")).map_err(ConfigError::Usage)?,
        key_file: text(given, "backup-key-file").unwrap_or_default(),
    })
}

fn expected(what: &str, command: &str) -> ConfigError {
    ConfigError::Usage(format!("expected {what} (see bailiwick {command} --help)"))
}
