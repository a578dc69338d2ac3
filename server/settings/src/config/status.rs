//! The command line of `bailiwick status`; `bailiwick::status_command` carries it out.

use clap::{ArgMatches, Command};

use super::Startup;
use super::error::ConfigError;
use super::login::{self, NodeLogin, address_flag, with_login};
use super::subcommand::{subcommand, switch};

const ABOUT: &str = "\
Shows the nodes, groups, prefixes and plan of a cluster, and what needs attention. You can ask any
node, including a standalone node. It does not wait for groups or for nodes that are down.";

const EPILOGUE: &str = "\
The user needs +cluster|status.

Exit codes: 0 all is well, 1 the node cannot be queried, 2 invalid arguments, 3 something
needs attention (with --strict, also a notice), 4 some requests are not served.";

/// Arguments of `bailiwick status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusArgs {
    pub node: NodeLogin,
    /// True if long tables are not shortened.
    pub shows_all: bool,
    /// True for JSON in place of tables.
    pub is_json: bool,
    /// True if a notice changes the exit code like a warning.
    pub is_strict: bool,
}

pub(super) fn command() -> Command {
    let usage = "bailiwick status [--from [HOST:]PORT] [--all] [--json] [--strict]";
    let command = subcommand("status", ABOUT, usage).args([
        address_flag("from"),
        switch(
            "all",
            "Shows all rows of long tables, and long names in full",
        ),
        switch("json", "Prints JSON in place of tables"),
        switch(
            "strict",
            "Exits with 3 for notices too, such as a single copy or a missing backup",
        ),
    ]);
    with_login(command).after_help(EPILOGUE)
}

/// Reads the flags of [`command`].
pub(super) fn read(given: &ArgMatches) -> Result<Startup, ConfigError> {
    Ok(Startup::Status(StatusArgs {
        node: login::read(given, "from")?,
        shows_all: given.get_flag("all"),
        is_json: given.get_flag("json"),
        is_strict: given.get_flag("strict"),
    }))
}
