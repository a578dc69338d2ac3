//! Starts and stops the servers under measurement.
//!
//! Owns a server's process and its temporary directory, and removes both when it is dropped. Should
//! the benchmark itself be killed, only the directory is left (see `process`).
//!
//! How it fails: a server that ends or does not answer PING in time gives an error with the end
//! of what it wrote.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bailiwick_harness::ports::free_addresses;
use serde::Serialize;
use tempfile::TempDir;

use crate::admin::Admin;
use crate::cpu::ProcessClock;
use crate::floor;
use crate::interrupt;
use crate::load::{Generator, LoadSpec};
use crate::node_program::{NodeProgram, temp_dir_in};
use crate::process::{PortTaken, Process};
use crate::rounds::Contender;
use crate::tls::Tls;

/// A server that has not answered PING by then will not.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a server that has to load its keys.
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);
const READY_POLL: Duration = Duration::from_millis(10);

/// A free port may be taken by somebody else before the server binds it; then try another.
const START_ATTEMPTS: u32 = 3;

/// Which server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Redis,
    Bailiwick,
}

impl Kind {
    pub(crate) const BOTH: [Self; 2] = [Self::Redis, Self::Bailiwick];

    pub(crate) fn name(self) -> &'static str {
        Contender::from(self).name()
    }
}

impl From<Kind> for Contender {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Redis => Self::Redis,
            Kind::Bailiwick => Self::Bailiwick,
        }
    }
}

/// What a server puts on disk before it answers a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Class {
    /// Nothing reaches a disk: Redis without a log, bailiwick with `--storage memory`.
    Memory,
    /// Nothing is synced: Redis without a log, bailiwick with `--fsync never`.
    Never,
    /// The log is synced once a second, on both.
    Interval,
    /// Each write is synced before its reply, on both.
    Always,
}

impl Class {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Never => "never",
            Self::Interval => "interval",
            Self::Always => "always",
        }
    }

    /// The arguments that give a bailiwick this class.
    pub(crate) fn node_arguments(self) -> [&'static str; 2] {
        match self {
            Self::Memory => ["--storage", "memory"],
            _ => ["--fsync", self.name()],
        }
    }
}

/// Where the programs are and what they get besides.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Binaries {
    #[command(flatten)]
    node: NodeProgram,
    /// The peer's program: redis-server or valkey-server
    #[arg(
        long,
        visible_alias = "path",
        value_name = "PATH",
        default_value = "redis-server"
    )]
    redis: PathBuf,
    /// One more argument for redis-server; may be repeated
    #[arg(long, value_name = "ARG", allow_hyphen_values = true)]
    redis_arg: Vec<String>,
}

impl Binaries {
    /// For commands that start no other server than bailiwick.
    pub(crate) fn of_node(node: &NodeProgram) -> Self {
        Self {
            node: node.clone(),
            redis: PathBuf::from("redis-server"),
            redis_arg: Vec::new(),
        }
    }

    /// The same with another program in the place of redis-server.
    pub(crate) fn with_peer(&self, path: &Path) -> Self {
        Self {
            redis: path.to_owned(),
            ..self.clone()
        }
    }

    /// The same with further arguments for the peer.
    pub(crate) fn with_peer_arguments(&self, words: &[&str]) -> Self {
        let mut extended = self.clone();
        (extended.redis_arg).extend(words.iter().map(ToString::to_string));
        extended
    }

    /// The directory in which the servers keep their data.
    pub(crate) fn parent_dir(&self) -> PathBuf {
        self.node.parent_dir()
    }

    fn command(&self, kind: Kind, class: Class, port: u16, data: &Path) -> Command {
        let mut command = match kind {
            Kind::Redis => self.redis_command(class),
            Kind::Bailiwick => self.bailiwick_command(class),
        };
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1"]);
        command.args(["--enable-debug-command", "local"]);
        match kind {
            Kind::Redis => command.arg("--dir").arg(data).args(&self.redis_arg),
            Kind::Bailiwick => command.arg("--data").arg(data),
        };
        command
    }

    fn redis_command(&self, class: Class) -> Command {
        let mut command = Command::new(&self.redis);
        command.args(["--save", "", "--daemonize", "no", "--loglevel", "warning"]);
        let sync = match class {
            Class::Memory | Class::Never => None,
            Class::Interval => Some("everysec"),
            Class::Always => Some("always"),
        };
        match sync {
            None => command.args(["--appendonly", "no"]),
            // A rewrite of the log runs in a child whose processor time would go uncounted, and
            // would fall into some runs and not into others.
            Some(sync) => command
                .args(["--appendonly", "yes", "--appendfsync", sync])
                .args(["--auto-aof-rewrite-percentage", "0"]),
        };
        command
    }

    fn bailiwick_command(&self, class: Class) -> Command {
        let mut command = self.node.command();
        command.args(class.node_arguments());
        command
    }
}

/// A running server.
pub(crate) struct Server {
    name: &'static str,
    process: Process,
    address: SocketAddr,
    /// A second port, for load with TLS.
    tls: Option<(SocketAddr, Arc<Tls>)>,
    /// Its drop removes the directory, after the process is gone.
    dir: TempDir,
}

impl Server {
    /// Starts a server on a free port with an empty directory and waits until it answers.
    ///
    /// # Errors
    /// If the program is not there, ends, or does not answer in time.
    pub(crate) fn start(binaries: &Binaries, kind: Kind, class: Class) -> Result<Self> {
        Self::start_with(binaries, kind, class, None)
    }

    /// Starts a server that also has a port with TLS, if that is given.
    ///
    /// # Errors
    /// As `start`.
    pub(crate) fn start_with(
        binaries: &Binaries,
        kind: Kind,
        class: Class,
        tls: Option<&Arc<Tls>>,
    ) -> Result<Self> {
        let command = |port, data: &Path| Ok(binaries.command(kind, class, port, data));
        Self::launch(kind.name(), &binaries.parent_dir(), tls, command)
    }

    /// Starts the floor, which answers a GET with so many bytes.
    ///
    /// # Errors
    /// As `start`.
    pub(crate) fn start_floor(value_bytes: usize) -> Result<Self> {
        let command = |port, _: &Path| floor::command(port, value_bytes);
        Self::launch(
            Contender::Floor.name(),
            &std::env::temp_dir(),
            None,
            command,
        )
    }

    /// Starts a floor with a log in this directory, which also waits for a follower if it has one.
    ///
    /// # Errors
    /// As `start`.
    pub(crate) fn start_logging_floor(dir: &Path, follower: Option<&Server>) -> Result<Self> {
        let command = |port, data: &Path| {
            let mut command = floor::command(port, 0)?;
            command.arg("--log").arg(data.join("log"));
            if let Some(follower) = follower {
                command.args(["--follower", &follower.address.port().to_string()]);
            }
            Ok(command)
        };
        Self::launch(Contender::Floor.name(), dir, None, command)
    }

    /// Checks that the server is Valkey, which also reports a version of Redis.
    ///
    /// # Errors
    /// If it is another one.
    pub(crate) fn expect_valkey(self) -> Result<Self> {
        let version = Admin::connect(self.address)?.info("server", "valkey_version")?;
        ensure!(
            version.is_some(),
            "the program given as Valkey reports no valkey_version; name a valkey-server"
        );
        Ok(self)
    }

    /// Kills the server and starts it again. Returns the time from that start until it has answered a
    /// GET of one of its keys, all of which must be strings, with a value.
    ///
    /// # Errors
    /// As `start`, or if the key is lost.
    pub(crate) fn time_restart(
        self,
        binaries: &Binaries,
        kind: Kind,
        class: Class,
    ) -> Result<Duration> {
        let key = Admin::connect(self.address)?.ask(&["RANDOMKEY"])?;
        self.process.kill();
        let dir = self.dir.path();
        let command = binaries.command(kind, class, self.address.port(), &dir.join(DATA_DIRECTORY));
        let start = Instant::now();
        let mut process = Process::spawn(self.name, command, &dir.join(OUTPUT_FILE))?;
        loop {
            interrupt::check()?;
            process.check_alive()?;
            match Admin::connect(self.address).and_then(|mut admin| admin.ask(&["GET", &key])) {
                Ok(_) => return Ok(start.elapsed()),
                Err(error) if start.elapsed() > LOAD_TIMEOUT => return Err(process.explain(error)),
                Err(_) => std::thread::sleep(READY_POLL),
            }
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Opens the connections of a load, to the port with TLS if there is one.
    ///
    /// # Errors
    /// If the server cannot be reached.
    pub(crate) fn connect(&self, spec: LoadSpec) -> Result<Generator> {
        match self.tls {
            Some((address, ref tls)) => {
                Generator::connect_with(LoadSpec { address, ..spec }, Some(tls))
            }
            None => Generator::connect(spec),
        }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// The clock of the server's process.
    ///
    /// # Errors
    /// If the server has ended.
    pub(crate) fn clock(&self) -> Result<ProcessClock> {
        self.process.clock()
    }

    /// What the server says it is.
    ///
    /// # Errors
    /// If it does not answer.
    pub(crate) fn version(&self) -> Result<String> {
        let mut admin = Admin::connect(self.address)?;
        for field in ["bailiwick_version", "valkey_version", "redis_version"] {
            if let Some(version) = admin.info("server", field)? {
                return Ok(version);
            }
        }
        Ok("unknown".to_owned())
    }

    /// Adds the end of the server's own output to an error, where it may say more.
    pub(crate) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        self.process.explain(error)
    }

    /// `command` is given the port and the data directory.
    fn launch(
        name: &'static str,
        parent_dir: &Path,
        tls: Option<&Arc<Tls>>,
        command: impl Fn(u16, &Path) -> Result<Command>,
    ) -> Result<Self> {
        let mut attempt = 1;
        loop {
            match Self::try_launch(name, parent_dir, tls, &command) {
                Err(error) if attempt < START_ATTEMPTS && error.is::<PortTaken>() => attempt += 1,
                outcome => return outcome,
            }
        }
    }

    fn try_launch(
        name: &'static str,
        parent_dir: &Path,
        tls: Option<&Arc<Tls>>,
        command: impl Fn(u16, &Path) -> Result<Command>,
    ) -> Result<Self> {
        let dir = temp_dir_in(parent_dir)?;
        let data = dir.path().join(DATA_DIRECTORY);
        std::fs::create_dir(&data)?;
        let free = free_addresses(2)?;
        let (address, tls_address) = (free[0], free[1]);
        let mut command = command(address.port(), &data)?;
        if let Some(tls) = tls {
            tls.configure(&mut command, tls_address.port());
        }
        let process = Process::spawn(name, command, &dir.path().join(OUTPUT_FILE))?;
        let mut server = Self {
            name,
            process,
            address,
            tls: tls.map(|tls| (tls_address, tls.clone())),
            dir,
        };
        server.wait_until_ready()?;
        Ok(server)
    }

    fn wait_until_ready(&mut self) -> Result<()> {
        let start = Instant::now();
        loop {
            interrupt::check()?;
            self.process.check_alive()?;
            let answer = Admin::connect(self.address).and_then(|mut admin| admin.ask(&["PING"]));
            // The floor says OK to everything but GET.
            if answer.is_ok_and(|answer| answer == "PONG" || answer == "OK") {
                return Ok(());
            }
            ensure!(
                start.elapsed() < READY_TIMEOUT,
                "{} did not answer PING within {} s; it wrote:\n{}",
                self.name(),
                READY_TIMEOUT.as_secs(),
                self.process.output_tail()
            );
            std::thread::sleep(READY_POLL);
        }
    }
}

const OUTPUT_FILE: &str = "output";
const DATA_DIRECTORY: &str = "data";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::Mix;
    use crate::schedule::Stop;

    fn binaries(bailiwick: &str) -> Binaries {
        Binaries::of_node(&NodeProgram::at(bailiwick, &["--threads", "1"]))
    }

    fn arguments(kind: Kind, class: Class) -> String {
        let command = binaries("bailiwick").command(kind, class, 7, Path::new("d"));
        let words: Vec<_> = command
            .get_args()
            .map(|arg| arg.to_string_lossy())
            .collect();
        words.join(" ")
    }

    #[test]
    fn both_servers_get_the_same_durability() {
        let redis = arguments(Kind::Redis, Class::Always);
        assert!(
            redis.contains("--appendonly yes --appendfsync always"),
            "{redis}"
        );
        let ours = arguments(Kind::Bailiwick, Class::Always);
        assert_eq!(
            ours,
            "--threads 1 --fsync always --port 7 --bind 127.0.0.1 --enable-debug-command local --data d"
        );
        for (class, theirs, ours) in [
            (Class::Memory, "--appendonly no", "--storage memory"),
            (Class::Never, "--appendonly no", "--fsync never"),
            (
                Class::Interval,
                "--appendfsync everysec",
                "--fsync interval",
            ),
        ] {
            assert!(arguments(Kind::Redis, class).contains(theirs));
            assert!(arguments(Kind::Bailiwick, class).contains(ours));
        }
    }

    #[test]
    fn a_server_that_ends_at_once_is_an_error_and_leaves_no_directory() {
        let parent = tempfile::tempdir().unwrap();
        let mut binaries = binaries("false");
        binaries.node = binaries.node.in_dir(parent.path());
        let error = Server::start(&binaries, Kind::Bailiwick, Class::Never)
            .err()
            .unwrap();
        assert!(
            error.to_string().contains("instead of listening"),
            "{error}"
        );
        assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_dropped_server_is_gone_with_its_directory() {
        if Command::new("redis-server")
            .arg("--version")
            .output()
            .is_err()
        {
            eprintln!("skipped: there is no redis-server on the PATH");
            return;
        }
        let parent = tempfile::tempdir().unwrap();
        let mut binaries = binaries("bailiwick");
        binaries.node = binaries.node.in_dir(parent.path());
        let server = Server::start(&binaries, Kind::Redis, Class::Always).unwrap();
        assert!(
            server
                .version()
                .unwrap()
                .starts_with(|first: char| first.is_ascii_digit())
        );
        assert!(server.clock().unwrap().read().unwrap() > Duration::ZERO);
        let pid = server.pid();
        drop(server);
        assert!(
            ProcessClock::of(pid)
                .and_then(|clock| clock.read())
                .is_err()
        );
        assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0);
    }

    #[test]
    fn batches_of_many_records_pass_through_tls() {
        let tls = Arc::new(Tls::generate().unwrap());
        let binaries = binaries("bailiwick");
        let server = Server::start_with(&binaries, Kind::Redis, Class::Never, Some(&tls)).unwrap();
        for mix in [Mix::Set, Mix::Get] {
            let mut spec = LoadSpec::at_random(server.address(), 2, mix, (1, 100_000));
            spec.pipeline = 8;
            let mut generator = server.connect(spec).unwrap();
            let outcome = generator.run(&Stop::Requests(32)).unwrap();
            assert_eq!((outcome.operations, outcome.misses), (32, 0));
        }
    }

    #[test]
    fn a_program_that_is_not_there_is_named() {
        let absent = binaries("no-such-program");
        let error = Server::start(&absent, Kind::Bailiwick, Class::Never)
            .err()
            .unwrap();
        assert!(error.to_string().contains("no-such-program"), "{error}");
    }
}
