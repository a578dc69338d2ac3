//! The command lines of `bailiwick events`, `top` and `stop`; `bailiwick::operator_tools` carries them out.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command, value_parser};

use super::Startup;
use super::error::ConfigError;
use super::login::{self, NodeLogin, address_flag, with_login};
use super::subcommand::{flag, subcommand, switch, text, wall_time};

const ABOUT_EVENTS: &str = "\
Lists what has happened on all nodes of a cluster, oldest first: administrative commands, flushes,
restores, refused logins, denials, elections, moves, and changes of health.";

const EVENTS_EPILOGUE: &str = "\
Exit codes: 0 success, 1 failure, 2 invalid arguments, 3 the events of some nodes are missing.";

const ABOUT_TOP: &str = "\
Shows the rates and latencies of all nodes, and the busiest keys, prefixes, commands and clients. In a
terminal, it repeats that until Ctrl-C.";

const TOP_EPILOGUE: &str = "\
Exit codes: 0 success, 1 failure, 2 invalid arguments, 3 the figures of some nodes are missing.";

const ABOUT_STOP: &str = "\
Stops a node after it has handed over its leadership. It refuses if a group would be left without a
majority; bailiwick status shows which nodes may stop.";

const STOP_EPILOGUE: &str = "\
Exit codes: 0 the node stops, 1 it does not, 2 invalid arguments.";

/// Arguments of `bailiwick events`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventsArgs {
    pub node: NodeLogin,
    /// The folder of `init`, if one was given.
    pub folder: Option<PathBuf>,
    /// Options of `CLUSTER EVENTS`, with their values.
    pub filters: Vec<(&'static str, String)>,
    /// The number of past events; `None` for all.
    pub count: Option<usize>,
    pub follows: bool,
    pub is_json: bool,
}

/// Arguments of `bailiwick top`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopArgs {
    pub node: NodeLogin,
    /// True for the memory by key pattern in place of the activity.
    pub shows_memory: bool,
    pub is_once: bool,
    pub is_json: bool,
}

/// Arguments of `bailiwick stop`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StopArgs {
    pub node: NodeLogin,
    /// `None` for the node at the address.
    pub id: Option<u64>,
    pub is_forced: bool,
}

pub(super) fn events() -> Command {
    let usage = "bailiwick events [--from [HOST:]PORT] [--since TIME] [--kind KIND,...] [--follow] [--json]";
    let kinds = "command, flush, restore, login, denial, election, move or health";
    let command = subcommand("events", ABOUT_EVENTS, usage).args([
        address_flag("from"),
        flag(
            "since",
            "TIME",
            "Only from this time on, such as -8h or \"2026-12-26 09:14Z\"",
        )
        .allow_hyphen_values(true),
        flag("until", "TIME", "Only up to this time")
            .allow_hyphen_values(true)
            .conflicts_with("follow"),
        flag("kind", "KIND,...", &format!("Only these kinds: {kinds}")),
        flag("by", "USER", "Only those of this user"),
        flag("node", "ID", "Only those of this node"),
        flag(
            "match",
            "TEXT",
            "Only those with this text, in any letter case",
        )
        .allow_hyphen_values(true),
        flag(
            "count",
            "N",
            "Only the last N [default: 100; with --since or --json, all]",
        )
        .value_parser(value_parser!(usize)),
        switch("follow", "Goes on with new events, also when a node fails").short('f'),
        switch("json", "Prints a line of JSON for each event"),
    ]);
    with_login(command).after_help(EVENTS_EPILOGUE)
}

/// Reads the flags of [`events`].
pub(super) fn read_events(given: &ArgMatches) -> Result<Startup, ConfigError> {
    let mut filters = Vec::new();
    for (flag, option) in [("since", "SINCE"), ("until", "UNTIL")] {
        filters.extend(wall_time(given, flag)?.map(|it| (option, it.0.to_string())));
    }
    for (flag, option) in [
        ("kind", "KIND"),
        ("by", "USER"),
        ("node", "NODE"),
        ("match", "MATCH"),
    ] {
        filters.extend(text(given, flag).map(|value| (option, value)));
    }
    let is_json = given.get_flag("json");
    let by_default = (!is_json && !given.contains_id("since")).then_some(100);
    Ok(Startup::Events(EventsArgs {
        node: login::read(given, "from")?,
        folder: given.get_one("folder").cloned(),
        filters,
        count: given.get_one("count").copied().or(by_default),
        follows: given.get_flag("follow"),
        is_json,
    }))
}

pub(super) fn top() -> Command {
    let usage = "bailiwick top [--from [HOST:]PORT] [--memory] [--once] [--json]";
    let command = subcommand("top", ABOUT_TOP, usage).args([
        address_flag("from"),
        switch(
            "memory",
            "Shows once which patterns of keys use the memory, from a sample",
        ),
        switch("once", "Ends after the first screen"),
        switch("json", "Prints JSON once, in place of tables"),
    ]);
    with_login(command).after_help(TOP_EPILOGUE)
}

/// Reads the flags of [`top`].
pub(super) fn read_top(given: &ArgMatches) -> Result<Startup, ConfigError> {
    Ok(Startup::Top(TopArgs {
        node: login::read(given, "from")?,
        shows_memory: given.get_flag("memory"),
        is_once: given.get_flag("once"),
        is_json: given.get_flag("json"),
    }))
}

pub(super) fn stop() -> Command {
    let usage = "bailiwick stop [NODE] [--from [HOST:]PORT] [--force]";
    let command = subcommand("stop", ABOUT_STOP, usage).args([
        Arg::new("NODE")
            .value_parser(value_parser!(u64))
            .help("The number of the node, as bailiwick status shows it [default: the node at the address]"),
        address_flag("from"),
        switch("force", "Stops it even if groups lose their majority"),
    ]);
    with_login(command).after_help(STOP_EPILOGUE)
}

/// Reads the flags of [`stop`].
pub(super) fn read_stop(given: &ArgMatches) -> Result<Startup, ConfigError> {
    let (node, id) = (login::read(given, "from")?, given.get_one("NODE").copied());
    if id.is_none() && node.address.contains(',') {
        let text = "expected the number of the node to stop, since there are several addresses";
        return Err(ConfigError::Usage(text.to_owned()));
    }
    Ok(Startup::Stop(StopArgs {
        node,
        id,
        is_forced: given.get_flag("force"),
    }))
}
