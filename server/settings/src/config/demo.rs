//! The command line of `bailiwick demo`.
//!
//! This module owns the words behind `demo` and their bounds; `bailiwick::demo` runs the cluster. As
//! for the node, a command line that is not understood is answered with one line.

use std::path::PathBuf;
use std::time::Duration;

use bailiwick_directory::cluster_file::{DEFAULT_GROUP, GROUP_MEMBERS_MAX};
use clap::{ArgMatches, Command};

use super::error::ConfigError;
use super::subcommand::{directory, flag, subcommand, switch};
use super::traces::{ENDPOINT, TraceEndpoint};
use super::value::Value;
use super::words::Word as _;
use super::{ClientView, Startup};

const ABOUT: &str = "\
Starts a small cluster inside this process, on free ports of this machine, and prints how to
connect to it. It is for trying things out; a crash of the process stops all nodes.

With --regions, each region has its own nodes, which form a group that holds the keys that begin
with the region's name and a colon. Traffic between regions is delayed.";

/// Maximum length of a region's name.
const NAME_BYTES_MAX: usize = 64;

/// Maximum number of nodes.
const NODES_MAX: usize = 500;

/// Maximum distance between two regions, in milliseconds.
const LATENCY_MAX_MS: u64 = 500;

/// Arguments of `bailiwick demo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DemoArgs {
    /// Shape of the cluster.
    pub shape: DemoShape,
    /// Directory for the nodes' data, with a subdirectory for each node. Without it, the data is in
    /// a temporary directory that is removed with the process.
    pub data: Option<PathBuf>,
    /// True if the nodes have HTTP ports.
    pub console: bool,
    /// The setting `client-view` of all nodes.
    pub client_view: ClientView,
    /// The setting `trace-endpoint` of all nodes.
    pub trace_endpoint: Option<TraceEndpoint>,
}

/// Shape of the cluster to demonstrate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DemoShape {
    /// This many nodes, all in one group: `1 <= nodes <= GROUP_MEMBERS_MAX`.
    Group(u32),
    /// More nodes than a group can have, of which three form one.
    Ring(u32),
    /// Distant regions, each with a group of its own.
    Regions(Regions),
}

/// Regions, and the distance between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Regions {
    /// Their names: words, all different, `1 <= names.len() <= GROUP_MEMBERS_MAX`.
    pub names: Vec<String>,
    /// Nodes in each: `1 <= nodes_each <= GROUP_MEMBERS_MAX`.
    pub nodes_each: u32,
    /// Round-trip time between two regions.
    pub round_trip: Duration,
}

/// Reads the flags of [`command`].
pub(super) fn read(given: &ArgMatches) -> Result<Startup, ConfigError> {
    let regions = given.get_one::<String>("regions");
    check_combination(given, regions.is_some())?;
    let shape = match regions.map(|text| regions_of(text, given)).transpose()? {
        None => match nodes(given, "nodes", NODES_MAX)? {
            nodes if nodes as usize <= GROUP_MEMBERS_MAX => DemoShape::Group(nodes),
            nodes => DemoShape::Ring(nodes),
        },
        Some(regions) => DemoShape::Regions(regions),
    };
    let data = given.get_one::<PathBuf>("data").cloned();
    let console = given.get_flag("console");
    let view = given.get_one::<String>("client-view");
    let view = view.map_or(Ok(ClientView::Member), |it| ClientView::WORDS.value(it));
    let url = given
        .get_one::<String>("trace-endpoint")
        .map_or("", String::as_str);
    let trace_endpoint = Value::parse(url, &ENDPOINT).map_err(|_| {
        ConfigError::Usage(
            "--trace-endpoint: expected a URL such as http://localhost:4318".to_owned(),
        )
    })?;
    Ok(Startup::Demo(DemoArgs {
        shape,
        data,
        console,
        client_view: view.map_err(|it| ConfigError::Usage(format!("--client-view: {it}")))?,
        trace_endpoint,
    }))
}

/// Refuses options about regions if there are none.
fn check_combination(given: &ArgMatches, has_regions: bool) -> Result<(), ConfigError> {
    let complain = |text: String| Err(ConfigError::Usage(text));
    if has_regions && given.contains_id("nodes") {
        return complain("--nodes: not with --regions; see --nodes-per-region".to_owned());
    }
    let mut of_regions = ["nodes-per-region", "latency"].into_iter();
    match of_regions.find(|flag| !has_regions && given.contains_id(flag)) {
        Some(flag) => complain(format!("--{flag}: needs --regions NAMES, as in eu,us,ap")),
        None => Ok(()),
    }
}

fn nodes(given: &ArgMatches, flag: &'static str, most: usize) -> Result<u32, ConfigError> {
    let text = given.get_one::<String>(flag);
    let nodes = text.map_or(Some(3), |text| text.parse().ok());
    nodes
        .filter(|nodes| (1..=most as u32).contains(nodes))
        .ok_or_else(|| {
            let expected = format!("a whole number from 1 to {most}, better 1, 3 or 5");
            refused(flag, text, expected)
        })
}

fn regions_of(text: &String, given: &ArgMatches) -> Result<Regions, ConfigError> {
    let names: Vec<String> = text.split(',').map(str::to_owned).collect();
    let is_repeated = |at: usize| names[..at].contains(&names[at]);
    let are_good = names.iter().all(|name| is_name(name)) && !(0..names.len()).any(is_repeated);
    if !are_good || names.len() > GROUP_MEMBERS_MAX {
        let expected = format!("1 to {GROUP_MEMBERS_MAX} different words, as in eu,us,ap");
        return Err(refused("regions", Some(text), expected));
    }
    let latency = given.get_one::<String>("latency");
    let round_trip = latency.map_or(Some(80), |text| milliseconds(text));
    let Some(round_trip_ms) = round_trip.filter(|time_ms| *time_ms <= LATENCY_MAX_MS) else {
        let expected = format!("a time from 0ms to {LATENCY_MAX_MS}ms, such as 80ms");
        return Err(refused("latency", latency, expected));
    };
    Ok(Regions {
        names,
        nodes_each: nodes(given, "nodes-per-region", GROUP_MEMBERS_MAX)?,
        round_trip: Duration::from_millis(round_trip_ms),
    })
}

/// Whether a region and its group can have this name. One name is taken by the group that exists
/// beside them.
fn is_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(fits) && name != DEFAULT_GROUP
}

/// Parses a number of milliseconds, with or without its unit.
fn milliseconds(text: &str) -> Option<u64> {
    let number = text.strip_suffix("ms").unwrap_or(text);
    // The standard library would accept a sign.
    let is_digits = number.bytes().all(|byte| byte.is_ascii_digit());
    number.parse().ok().filter(|_| is_digits)
}

fn refused(flag: &'static str, value: Option<&String>, expected: String) -> ConfigError {
    ConfigError::Flag {
        flag,
        value: value.cloned().unwrap_or_default(),
        expected,
    }
}

pub(super) fn command() -> Command {
    let usage = "bailiwick demo [--nodes N] [--console] [--data DIR]\n       \
                 bailiwick demo --regions NAME,NAME... [--nodes-per-region N] [--latency TIME] \
                 [--data DIR]";
    subcommand("demo", ABOUT, usage).args([
        flag(
            "nodes",
            "N",
            "Nodes: up to 7 form one group, more form a ring [default: 3]",
        ),
        flag(
            "regions",
            "NAMES",
            "Comma-separated regions, such as eu,us,ap [default: none]",
        ),
        flag(
            "nodes-per-region",
            "N",
            "Nodes in each region, which form its group [default: 3]",
        ),
        flag(
            "latency",
            "TIME",
            "Round-trip time between regions [default: 80ms]",
        ),
        switch(
            "console",
            "Serve the web console and REST, each node on a free port",
        ),
        flag(
            "client-view",
            "VIEW",
            "standalone makes each node look like one Redis [default: member]",
        ),
        flag(
            "trace-endpoint",
            "URL",
            "Send traces to this OTLP collector [default: none]",
        ),
        directory(
            "data",
            "Directory of the nodes' data [default: a temporary one, removed at the end]",
        ),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(words: &[&str]) -> Result<DemoArgs, String> {
        let words = ["bailiwick", "demo"].iter().chain(words).map(Into::into);
        match crate::config::load(words).map_err(|error| error.to_string())? {
            Startup::Demo(args) => Ok(args),
            Startup::Print(help) => Err(help),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn three_nodes_in_a_temporary_place_unless_told_otherwise() {
        let (shape, data) = (DemoShape::Group(3), None);
        assert_eq!(
            asked(&[]),
            Ok(DemoArgs {
                shape,
                data,
                console: false,
                client_view: ClientView::Member,
                trace_endpoint: None,
            })
        );
        let (shape, data) = (DemoShape::Group(5), Some("d".into()));
        let words = [
            "--nodes",
            "5",
            "--data",
            "d",
            "--console",
            "--client-view=standalone",
        ];
        assert_eq!(
            asked(&words),
            Ok(DemoArgs {
                shape,
                data,
                console: true,
                client_view: ClientView::Standalone,
                trace_endpoint: None,
            })
        );
    }

    #[test]
    fn regions_have_names_nodes_and_a_distance() {
        let regions = |words: &[&str]| match asked(words).unwrap().shape {
            DemoShape::Regions(regions) => regions,
            shape => panic!("{shape:?}"),
        };
        let mut expected = Regions {
            names: ["eu", "us", "ap"].map(str::to_owned).to_vec(),
            nodes_each: 3,
            round_trip: Duration::from_millis(80),
        };
        assert_eq!(regions(&["--regions", "eu,us,ap"]), expected);
        expected.nodes_each = 1;
        expected.round_trip = Duration::from_millis(200);
        for latency in ["200ms", "200"] {
            let words = [
                "--regions",
                "eu,us,ap",
                "--nodes-per-region",
                "1",
                "--latency",
                latency,
            ];
            assert_eq!(regions(&words), expected);
        }
    }

    #[test]
    fn a_collector_of_traces_is_given_by_its_url() {
        let args = asked(&["--trace-endpoint", "http://localhost:4318"]).unwrap();
        assert_eq!(
            args.trace_endpoint.show(),
            "http://localhost:4318/v1/traces"
        );
        let error = asked(&["--trace-endpoint", "4318"]).unwrap_err();
        assert!(error.starts_with("--trace-endpoint: expected"), "{error}");
    }

    #[test]
    fn a_bad_command_line_is_one_line() {
        let expected = "expected a whole number from 1 to 500, better 1, 3 or 5";
        for nodes in ["0", "501", "x", ""] {
            let told = asked(&["--nodes", nodes]).unwrap_err();
            assert_eq!(told, format!("--nodes {nodes:?}: {expected}"));
        }
        assert_eq!(
            asked(&["--port", "1"]).unwrap_err(),
            "--port: unknown flag (see bailiwick demo --help)"
        );
        let expected = "expected 1 to 7 different words, as in eu,us,ap";
        for regions in ["", "eu,", "eu,eu", "a b", "root", "a,b,c,d,e,f,g,h"] {
            let told = asked(&["--regions", regions]).unwrap_err();
            assert_eq!(told, format!("--regions {regions:?}: {expected}"));
        }
        let expected = "expected a time from 0ms to 500ms, such as 80ms";
        for latency in ["501ms", "-1", "+1", "80s", ""] {
            let latency_flag = format!("--latency={latency}");
            let told = asked(&["--regions", "eu", &latency_flag]).unwrap_err();
            assert_eq!(told, format!("--latency {latency:?}: {expected}"));
        }
        assert_eq!(
            asked(&["--nodes", "3", "--regions", "eu"]).unwrap_err(),
            "--nodes: not with --regions; see --nodes-per-region"
        );
        assert_eq!(
            asked(&["--latency", "80ms"]).unwrap_err(),
            "--latency: needs --regions NAMES, as in eu,us,ap"
        );
    }

    #[test]
    fn help_shows_its_flags() {
        command().debug_assert();
        let help = asked(&["--help"]).unwrap_err();
        for text in [
            "Usage: bailiwick demo",
            "--nodes <N>",
            "--data <DIR>",
            "--regions <NAMES>",
            "--nodes-per-region <N>",
            "--latency <TIME>",
        ] {
            assert!(help.contains(text), "{text}\n{help}");
        }
    }
}
