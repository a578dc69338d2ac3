//! The command lines of `bailiwick backup` and `restore`; `bailiwick_tools` carries them out.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use bailiwick_backup::moment::{Moment, RecoveryPoint};
use bailiwick_backup::target::Target;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::Startup;
use super::backup::may_mean_months;
use super::error::ConfigError;
use super::init_folder;
use super::login::{self, NodeLogin, address_flag, with_login};
use super::subcommand::{directory, flag, subcommand, switch, text, wall_time};
use crate::clock;

const ABOUT_BACKUP: &str = "\
list shows the time range that a backup can restore. verify reads and replays all of it, compares
digests, and names what is damaged. now takes a single backup of a running node or cluster; without
a TARGET, it uses the node's backup-to.

history replays a backup, and lists each change of a key with its time, command and user. It also asks
the node for a missing TARGET.

A node makes a continuous backup with --backup-to TARGET.";

const ABOUT_RESTORE: &str = "\
Restores data to a point in time, from a backup or from the files of stopped nodes: into the data
directory of a new node, into an RDB file, or into a running node or cluster.

With --to, all keys, or those that begin with --prefix, are replaced atomically while clients are
served. In a terminal, it asks for confirmation. After an interruption, retry with the same --at.

With --single-key or --missing, each key is restored by itself, and all others stay as they are.";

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
    History(Box<HistoryArgs>),
}

/// Arguments of `bailiwick backup history`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryArgs {
    pub key: Vec<u8>,
    pub backup: BackupPlace,
    /// It is asked for the targets, if there are none.
    pub node: NodeLogin,
    /// A wall time.
    pub since: Option<Moment>,
    pub count: usize,
    pub shows_values: bool,
    pub is_json: bool,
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
    /// With `keys`, what they have in common.
    pub prefix: Vec<u8>,
    /// Empty for all keys of the prefix.
    pub keys: BTreeSet<Vec<u8>>,
    /// True if only keys that the node lacks are restored.
    pub only_missing: bool,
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
            None => part == "keys" || is_other && self.prefix.is_empty() && !self.is_key_by_key(),
        }
    }

    /// Whether it leaves the other keys of the prefix alone.
    #[must_use]
    pub fn is_key_by_key(&self) -> bool {
        self.only_missing || !self.keys.is_empty()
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
    let usage = "bailiwick backup list|verify TARGET...\n       bailiwick backup now [TARGET...] [--from [HOST:]PORT]\n       \
                 bailiwick backup history KEY [TARGET...] [--since TIME] [--values] [--json]";
    with_place(
        subcommand("backup", ABOUT_BACKUP, usage).args([
            Arg::new("ACTION").help("list, verify, now or history"),
            address_flag("from"),
            flag(
                "since",
                "TIME",
                "For history: only from this time on, such as -8h",
            )
            .allow_hyphen_values(true),
            flag(
                "count",
                "N",
                "For history: only the last N changes [default: 100]",
            )
            .value_parser(clap::value_parser!(usize)),
            switch(
                "values",
                "For history: also shows arguments, and the values of strings",
            ),
            switch("json", "For history: prints a line of JSON for each change"),
        ]),
    )
}

pub(super) fn restore() -> Command {
    let usage = "bailiwick restore <TARGET... | --from-data DIR> [--at TIME] [--prefix PREFIX | --single-key KEY...]\n           \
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
                .value_parser(clap::value_parser!(OsString)),
            flag("single-key", "KEY", "With --to: only this key, in all databases; may be repeated")
                .value_parser(clap::value_parser!(OsString))
                .action(ArgAction::Append)
                .conflicts_with_all(["prefix", "only", "cancel"]),
            switch("missing", "With --to: only adds the keys that are absent now")
                .conflicts_with_all(["only", "cancel"]),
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
        // For `history`, the first is a key.
        .value_parser(clap::value_parser!(OsString))
        .help("The backup; all its targets, if regions have their own");
    let key = flag("backup-key-file", "FILE", "The key of an encrypted backup").alias("key-file");
    with_login(command.args([targets, key])).after_help(EPILOGUE)
}

/// Reads the flags of [`backup`].
pub(super) fn read_backup(given: &ArgMatches) -> Result<Startup, ConfigError> {
    if text(given, "ACTION").as_deref() == Some("history") {
        return Ok(Startup::Backup(BackupArgs::History(
            read_history(given)?.into(),
        )));
    }
    let place = place(given, 0)?;
    let is_given = |name: &&str| given.value_source(name) == Some(ValueSource::CommandLine);
    if let Some(name) = ["since", "count", "values", "json"]
        .into_iter()
        .find(is_given)
    {
        return Err(expected(&format!("history with --{name}"), "backup"));
    }
    Ok(Startup::Backup(match text(given, "ACTION").as_deref() {
        Some("now") => BackupArgs::Now(place, login::read(given, "from")?.into()),
        Some("list") if !place.targets.is_empty() => BackupArgs::List(place),
        Some("verify") if !place.targets.is_empty() => BackupArgs::Verify(place),
        _ => {
            return Err(expected(
                "list TARGET, verify TARGET, now, or history KEY",
                "backup",
            ));
        }
    }))
}

fn read_history(given: &ArgMatches) -> Result<HistoryArgs, ConfigError> {
    let key = given.get_one::<OsString>("TARGET").cloned();
    let key = key.ok_or_else(|| expected("a KEY after history", "backup"))?;
    Ok(HistoryArgs {
        key: key.into_encoded_bytes(),
        backup: place(given, 1)?,
        node: login::read(given, "from")?,
        since: wall_time(given, "since")?,
        count: given.get_one("count").copied().unwrap_or(100),
        shows_values: given.get_flag("values"),
        is_json: given.get_flag("json"),
    })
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
    let prefix = given.get_one::<OsString>("prefix").cloned();
    let keys = given
        .get_many::<OsString>("single-key")
        .into_iter()
        .flatten();
    let keys = BTreeSet::from_iter(keys.map(|it| it.clone().into_encoded_bytes()));
    let args = RestoreArgs {
        backup: place(given, 0)?,
        from_data: given
            .get_many("from-data")
            .into_iter()
            .flatten()
            .cloned()
            .collect(),
        at,
        ambiguous_at: text(given, "at").filter(|it| may_mean_months(it)),
        prefix: prefix.map_or_else(|| common_prefix(&keys), OsString::into_encoded_bytes),
        keys,
        only_missing: given.get_flag("missing"),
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
        RestoreInto::Directory(_) | RestoreInto::File(_) if args.is_key_by_key() => {
            return wrong("--to with --single-key or --missing");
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

fn common_prefix(keys: &BTreeSet<Vec<u8>>) -> Vec<u8> {
    let ends = keys.first().zip(keys.last());
    let pairs = ends
        .into_iter()
        .flat_map(|(first, last)| first.iter().zip(last));
    pairs.take_while(|(a, b)| a == b).map(|it| *it.0).collect()
}

/// The targets follow so many other arguments.
fn place(given: &ArgMatches, skipped: usize) -> Result<BackupPlace, ConfigError> {
    let words = given.get_many::<OsString>("TARGET").into_iter().flatten();
    let lists: Option<Vec<_>> = words.skip(skipped).map(|it| it.to_str()).collect();
    let lists = lists.ok_or_else(|| ConfigError::Usage("an argument is not UTF-8".to_owned()))?;
    Ok(BackupPlace {
        targets: Target::parse_list(&lists.join(",")).map_err(ConfigError::Usage)?,
        key_file: text(given, "backup-key-file")
            .or_else(|| init_folder::backup_key_file(given.get_one::<PathBuf>("folder")?))
            .unwrap_or_default(),
    })
}

fn expected(what: &str, command: &str) -> ConfigError {
    ConfigError::Usage(format!("expected {what} (see bailiwick {command} --help)"))
}
