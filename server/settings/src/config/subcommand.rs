//! What the command lines of the subcommands have in common.

use std::ffi::OsString;
use std::path::PathBuf;

use bailiwick_backup::moment::Moment;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::Startup;
use super::error::ConfigError;
use super::flags::{LINE_COLUMNS, one_line, styles};
use crate::clock;

/// Describes a subcommand, still without flags.
pub(super) fn subcommand(name: &str, about: &'static str, usage: &'static str) -> Command {
    Command::new(format!("bailiwick {name}"))
        .about(about)
        .override_usage(usage)
        .styles(styles())
        .term_width(LINE_COLUMNS)
}

/// Describes a flag that takes text.
pub(super) fn flag(name: &'static str, placeholder: &'static str, help: &str) -> Arg {
    Arg::new(name)
        .long(name)
        .value_name(placeholder)
        .help(help.to_owned())
}

/// Describes a flag that takes the path of a directory.
pub(super) fn directory(name: &'static str, help: &str) -> Arg {
    flag(name, "DIR", help).value_parser(clap::value_parser!(PathBuf))
}

/// Describes a flag without a value.
pub(super) fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::SetTrue)
        .help(help)
}

/// Returns the text of a flag, if it was given.
pub(super) fn text(given: &ArgMatches, name: &str) -> Option<String> {
    given.get_one::<String>(name).cloned()
}

/// Parses the arguments, the subcommand's name first, and hands them to `read` unless they ask for
/// help.
///
/// # Errors
/// The command line is not understood.
pub(super) fn parse(
    command: Command,
    arguments: impl IntoIterator<Item = OsString>,
    read: fn(&ArgMatches) -> Result<Startup, ConfigError>,
) -> Result<Startup, ConfigError> {
    let help = format!("{} --help", command.get_name());
    let arguments = Vec::from_iter(arguments);
    // As a health check, `status -h HOST` would otherwise print the help and always pass.
    let names_host =
        |pair: &[OsString]| pair[0] == "-h" && !pair[1].to_string_lossy().starts_with('-');
    let name = command.get_name();
    if matches!(name, "bailiwick status" | "bailiwick stop") && arguments.windows(2).any(names_host)
    {
        let advice = "-h prints the help; name the node with --host";
        return Err(ConfigError::Usage(advice.to_owned()));
    }
    match command.try_get_matches_from(arguments) {
        Ok(given) => read(&given),
        Err(error) if error.kind() == ErrorKind::DisplayHelp => {
            Ok(Startup::Print(error.render().to_string()))
        }
        Err(error) => Err(ConfigError::Usage(one_line(&error, &help))),
    }
}

/// Reads a flag with a time of day, or one relative to now.
pub(super) fn wall_time(
    given: &ArgMatches,
    flag: &'static str,
) -> Result<Option<Moment>, ConfigError> {
    let parse = |value: String| {
        let moment = Moment::parse(&clock::with_local_offset(&value), Moment(clock::now_ms()));
        moment.ok_or_else(|| ConfigError::Flag {
            flag,
            value,
            expected: "a time with its zone, as in \"2026-12-26 09:14Z\", or -8h".to_owned(),
        })
    };
    text(given, flag).map(parse).transpose()
}
