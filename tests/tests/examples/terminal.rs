//! A shell or a redis-cli that keeps running, and so keeps its variables or its connection.

use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::child::die_with_this_thread;
use bailiwick_harness::server::{DEADLINE, bailiwick_program};

const FUNCTIONS: &str = r#"bailiwick() { "$PROGRAM" "$@"; }
curl() { command curl -q -sS --fail-with-body "$@"; }"#;

pub(super) struct Shell(Terminal);

impl Shell {
    pub(super) fn start(directory: &Path) -> Result<Self> {
        let mut command = Command::new("bash");
        command.arg("--norc").current_dir(directory);
        let mut shell = Self(Terminal::start(command)?);
        shell.run(FUNCTIONS)?;
        Ok(shell)
    }

    /// Returns what a command prints. A failure looks like an error reply.
    pub(super) fn run(&mut self, command: &str) -> Result<String> {
        let ending = r#"</dev/null || echo "(error) exit code $?"; echo "(end)""#;
        self.0
            .ask(&format!("{{ {command}\n}} {ending}\n"), "(end)\n")
    }
}

pub(super) struct RedisCli(Terminal);

impl RedisCli {
    pub(super) fn start(port: u16, is_resp3: bool) -> Result<Self> {
        let mut command = Command::new("redis-cli");
        command.args(["--no-raw", "-p", &port.to_string()]);
        command.args(is_resp3.then_some("-3"));
        Terminal::start(command).map(Self)
    }

    /// Returns the printed reply to a command.
    pub(super) fn run(&mut self, command: &str) -> Result<String> {
        // redis-cli itself rejects a lone quote, so this marks the end even within a transaction.
        let printed = self
            .0
            .ask(&format!("{command}\n\"\n"), "Invalid argument(s)\n")?;
        let is_lost = printed.starts_with("Error: ") || printed.starts_with("Could not connect");
        ensure!(
            !is_lost && !printed.is_empty(),
            "redis-cli has no reply: {printed}"
        );
        let lines: Vec<_> = printed.lines().filter(|line| !is_duration(line)).collect();
        Ok(lines.join("\n"))
    }
}

/// Whether this is the line that redis-cli adds to a slow reply, such as `(0.52s)`.
fn is_duration(line: &str) -> bool {
    let seconds = line.strip_prefix('(').and_then(|it| it.strip_suffix("s)"));
    seconds.is_some_and(|it| it.parse::<f64>().is_ok())
}

struct Terminal {
    child: Child,
    /// Input and output. Unlike a pipe, a socket has a timeout.
    socket: BufReader<UnixStream>,
}

impl Terminal {
    fn start(mut command: Command) -> Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(2 * DEADLINE))?;
        let theirs = OwnedFd::from(theirs);
        // The developer's proxies and passwords must not apply.
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("PROGRAM", bailiwick_program()?.canonicalize()?)
            .stdin(theirs.try_clone()?)
            .stdout(theirs.try_clone()?)
            .stderr(theirs);
        die_with_this_thread(&mut command);
        Ok(Self {
            child: command.spawn()?,
            socket: BufReader::new(ours),
        })
    }

    /// Types the input, and returns the output before `end`.
    fn ask(&mut self, input: &str, end: &str) -> Result<String> {
        self.socket.get_mut().write_all(input.as_bytes())?;
        let mut output = String::new();
        while !output.ends_with(end) {
            let read = self.socket.read_line(&mut output);
            let count = read.with_context(|| format!("no end after {output:?}"))?;
            ensure!(count > 0, "the program ended after {output:?}");
        }
        output.truncate(output.len() - end.len());
        Ok(output)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // SAFETY: the call takes no pointer; the group is the child's own, made at its start, and
        // the child has not been waited for.
        unsafe { libc::kill(-self.child.id().cast_signed(), libc::SIGKILL) };
        let _ = self.child.wait();
    }
}
