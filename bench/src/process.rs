//! One child process: its output file and its end.
//!
//! A child never outlives its `Process`: dropping it kills the child's whole process group, and
//! should the benchmark itself be killed, the kernel kills the child with it. For that last part
//! children must be started on the main thread, because the kernel watches the starting thread.
//!
//! How it fails: a program that cannot be started is an error with its name; that a child has
//! ended is seen by whoever waits for it, who finds the end of its output here.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result, anyhow, bail};
use bailiwick_harness::child::die_with_this_thread;

use crate::cpu::ProcessClock;
use crate::interrupt;

/// How much of a child's output is shown with an error.
const TAIL_BYTES: usize = 2000;

/// A running child.
pub(crate) struct Process {
    name: String,
    child: Child,
    output: PathBuf,
}

impl Process {
    /// Starts the command, which appends what it writes to the file `output`.
    ///
    /// # Errors
    /// If the program or the file cannot be opened.
    pub(crate) fn spawn(name: &str, mut command: Command, output: &Path) -> Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(output)?;
        command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file);
        // In a group of its own, it does not hear the Ctrl-C that is meant for the benchmark.
        die_with_this_thread(&mut command);
        let child = command
            .spawn()
            .with_context(|| format!("cannot start {}", command.get_program().to_string_lossy()))?;
        Ok(Self {
            name: name.to_owned(),
            child,
            output: output.to_owned(),
        })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The clock of the process.
    ///
    /// # Errors
    /// If it has ended.
    pub(crate) fn clock(&self) -> Result<ProcessClock> {
        ProcessClock::of(self.pid()).with_context(|| format!("{} has ended", self.name))
    }

    /// An error if the process has ended; one that is a `PortTaken` if that was the reason.
    ///
    /// # Errors
    /// See above.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        let Some(status): Option<ExitStatus> = self.child.try_wait()? else {
            return Ok(());
        };
        let tail = self.output_tail();
        if tail.to_lowercase().contains("address already in use") {
            return Err(PortTaken.into());
        }
        bail!(
            "{} ended ({status}) instead of listening; it wrote:\n{tail}",
            self.name
        );
    }

    /// Kills the process, with all it has started, and waits until it is gone.
    pub(crate) fn kill(mut self) {
        self.end();
    }

    /// The end of what the process wrote.
    pub(crate) fn output_tail(&self) -> String {
        let text = std::fs::read(&self.output).unwrap_or_default();
        let tail = &text[text.len().saturating_sub(TAIL_BYTES)..];
        String::from_utf8_lossy(tail).trim().to_owned()
    }

    /// Adds the end of the process's own output to an error, where it may say more.
    pub(crate) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let tail = self.output_tail();
        if tail.is_empty() || interrupt::check().is_err() {
            return error;
        }
        anyhow!("{error:#}\n{} wrote:\n{tail}", self.name)
    }

    fn end(&mut self) {
        // A child that was waited for has given its id back.
        if matches!(self.child.try_wait(), Ok(Some(_))) {
            return;
        }
        // SAFETY: the call takes no pointer; the group is the child's own, made at its start, and
        // its id cannot be in other hands before the wait below.
        unsafe { libc::kill(-(self.pid() as libc::pid_t), libc::SIGKILL) };
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

/// Raises this process's limit of open files to the most it may have: thousands of clients for each
/// of several servers exceed the usual one.
///
/// # Errors
/// If the system refuses.
pub(crate) fn allow_all_open_files() -> Result<()> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: both pointers are to a live local of the right type.
    let is_raised = unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) == 0 && {
            limit.rlim_cur = limit.rlim_max;
            libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) == 0
        }
    };
    if !is_raised {
        return Err(std::io::Error::last_os_error()).context("the limit of open files");
    }
    Ok(())
}

/// The chosen port was no longer free when the server came to it.
#[derive(Debug)]
pub(crate) struct PortTaken;

impl std::fmt::Display for PortTaken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the port was taken by another process")
    }
}

impl std::error::Error for PortTaken {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_that_ended_is_reported_with_what_it_wrote() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo the reason; exit 3"]);
        let mut child = Process::spawn("shell", command, &dir.path().join("out")).unwrap();
        child.child.wait().unwrap();
        let error = child.check_alive().unwrap_err().to_string();
        assert!(
            error.contains("the reason") && error.contains("shell ended"),
            "{error}"
        );
    }

    #[test]
    fn a_port_that_is_taken_can_be_told_from_other_ends() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo 'bind: Address already in use' >&2; exit 1"]);
        let mut child = Process::spawn("shell", command, &dir.path().join("out")).unwrap();
        child.child.wait().unwrap();
        assert!(child.check_alive().unwrap_err().is::<PortTaken>());
    }
}
