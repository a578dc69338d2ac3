//! The nodes and terminals of one page. Each port that the page names stands for a free one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{Directory, Launch, Server, directory};

use super::plan::Nodes;
use super::replies::{Values, compare};
use super::steps::Step;
use super::terminal::{RedisCli, Shell};

const DEFAULT_PORT: &str = "6379";

/// In milliseconds; requests outlast the stalls of a busy machine.
const REQUEST_TIMEOUT: &str = "60000";

pub(super) struct Session {
    shell: Shell,
    /// By their prompts.
    clients: BTreeMap<String, RedisCli>,
    is_resp3: bool,
    values: Values,
    /// By the ports of the page.
    addresses: BTreeMap<String, SocketAddr>,
    servers: BTreeMap<SocketAddr, Server>,
    world: Option<World>,
    /// Declared last, so that it outlives the nodes.
    directory: Directory,
}

impl Session {
    pub(super) fn start(nodes: Nodes, is_resp3: bool) -> Result<Self> {
        let directory = directory()?;
        let mut session = Self {
            shell: Shell::start(directory.path())?,
            clients: BTreeMap::new(),
            is_resp3,
            values: Values::new(),
            addresses: BTreeMap::new(),
            servers: BTreeMap::new(),
            world: None,
            directory,
        };
        match nodes {
            Nodes::Own => {}
            Nodes::Standalone => session.start_node(&[])?,
            Nodes::Regions => session.start_regions()?,
        }
        Ok(session)
    }

    /// Runs a step, and compares its reply.
    pub(super) fn check(&mut self, step: &Step) -> Result<()> {
        let mut command = step
            .command
            .replace("cargo run --release -- ", "bailiwick ");
        for (&placeholder, value) in &self.values {
            command = command.replace(placeholder, value);
        }
        let printed = match step.prompt.as_str() {
            "$" => self.run_line(&command)?,
            prompt => self.client(prompt)?.run(&command)?,
        };
        let values = compare(&step.reply, &printed)
            .with_context(|| format!("it prints\n{printed}\nbut the page shows\n{}", step.reply))?;
        self.values.extend(values);
        Ok(())
    }

    fn client(&mut self, prompt: &str) -> Result<&mut RedisCli> {
        let address = match prompt.trim_end_matches('>') {
            "" => self.address(DEFAULT_PORT)?,
            region => self.address(&format!("${}", region.to_uppercase()))?,
        };
        Ok(match self.clients.entry(prompt.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(RedisCli::start(address.port(), self.is_resp3)?),
        })
    }

    fn run_line(&mut self, line: &str) -> Result<String> {
        let words: Vec<_> = line.trim_end_matches('&').split_whitespace().collect();
        let line = match words.as_slice() {
            ["redis-cli", "-p", port] => {
                let client = RedisCli::start(self.address(port)?.port(), self.is_resp3)?;
                self.clients.insert(">".to_owned(), client);
                return Ok(String::new());
            }
            // Only its flags are checked. The plan has nodes that tolerate stalls in its place.
            ["bailiwick", "demo", ..] => format!("{line} --help"),
            // 3 reports findings, which depend on the machine.
            ["bailiwick", "status", ..] => {
                format!("{line} --from localhost:{DEFAULT_PORT} || [ $? = 3 ]")
            }
            ["bailiwick", flags @ ..] => {
                self.start_node(flags)?;
                return Ok(String::new());
            }
            _ => client_line(line)?,
        };
        let line = self.with_real_ports(&line)?;
        self.shell.run(&line)
    }

    fn start_node(&mut self, flags: &[&str]) -> Result<()> {
        let (mut port, mut data) = (DEFAULT_PORT, "data");
        let mut launch =
            Launch::bailiwick()?.args(["--threads", "1", "--request-timeout", REQUEST_TIMEOUT]);
        for pair in flags.chunks(2) {
            let (flag, value) = (pair[0], *pair.get(1).context("a flag has no value")?);
            ensure!(
                !value.contains('/'),
                "{value} is not in the directory of the test"
            );
            match flag {
                "--port" => port = value,
                "--data" => data = value,
                _ if flag.ends_with("-port") => {
                    launch = launch.args([flag, &self.reserve(value)?.port().to_string()]);
                }
                _ => launch = launch.args(self.with_real_ports(&pair.join(" "))?.split(' ')),
            }
        }
        let address = self.reserve(port)?;
        let peer = self.reserve(&format!("peer of {port}"))?.to_string();
        if let Some(mut previous) = self.servers.remove(&address) {
            previous.wait_for_end()?;
        }
        let launch = launch.at(address).args(["--peer", &peer]);
        let server = launch.data(&self.directory.path().join(data)).start()?;
        self.servers.insert(address, server);
        Ok(())
    }

    fn start_regions(&mut self) -> Result<()> {
        let mut layout = Layout::three(1).with("--request-timeout", REQUEST_TIMEOUT);
        // Groups of one have no elections.
        layout.root = vec![1];
        (layout.redirects, layout.http) = (true, true);
        let cluster = &self.world.insert(World::start(&layout)?).cluster;
        for (port, address) in [
            (DEFAULT_PORT, cluster.address(1)),
            ("$EU", cluster.address(1)),
            ("$US", cluster.address(2)),
            ("$AP", cluster.address(3)),
            ("7001", cluster.address(1)),
            ("7002", cluster.address(2)),
            ("7003", cluster.address(3)),
            ("6479", cluster.redirecting_address(1)),
            ("$HTTP", cluster.http_address(1)),
        ] {
            self.addresses.insert(port.to_owned(), address);
        }
        Ok(())
    }

    fn reserve(&mut self, port: &str) -> Result<SocketAddr> {
        let free = free_address()?;
        Ok(*self.addresses.entry(port.to_owned()).or_insert(free))
    }

    fn address(&self, port: &str) -> Result<SocketAddr> {
        let address = self.addresses.get(port).copied();
        address.with_context(|| format!("no node has the port {port}"))
    }

    /// Replaces the ports in a line, and refuses to address anything but the nodes of this page.
    fn with_real_ports(&self, line: &str) -> Result<String> {
        let (mut words, mut previous) = (Vec::new(), "");
        for word in line.split(' ') {
            let local = word
                .split_once("localhost:")
                .or_else(|| word.split_once("127.0.0.1:"));
            words.push(if let Some((start, rest)) = local {
                let (port, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                format!("{start}{}{path}", self.address(port)?)
            } else if previous == "-p" {
                self.address(word)?.port().to_string()
            } else {
                let is_host = ["-h", "--bind", "--from", "--join"].contains(&previous);
                ensure!(
                    !is_host && !word.contains("://"),
                    "{word} is not a node of the test"
                );
                word.to_owned()
            });
            previous = word;
        }
        Ok(words.join(" "))
    }
}

/// Prepares a line with redis-cli or curl for a shell that has no terminal.
fn client_line(line: &str) -> Result<String> {
    let command = line.split_once("=$(").map_or(line, |(_, inner)| inner);
    let is_cli = command
        .trim_start_matches("until ")
        .starts_with("redis-cli ");
    let is_curl = command.starts_with("curl ") && command.contains("localhost:");
    ensure!(
        is_cli || is_curl,
        "this cannot be run; give a reason to skip it"
    );
    // In raw output, only the exit code tells an error from a string.
    let is_raw = line.contains("$(") || line.contains("--raw");
    let style = if is_raw { "-e" } else { "--no-raw" };
    // A port in the line overrides this one.
    let line = line.replace(
        "redis-cli ",
        &format!("redis-cli -p {DEFAULT_PORT} {style} "),
    );
    if line.contains("SUBSCRIBE ") {
        // A subscriber never ends, so only its confirmation is read.
        return Ok(format!("grep -m 1 '(integer)' <({line})"));
    }
    Ok(line)
}
