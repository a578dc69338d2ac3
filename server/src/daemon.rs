//! The process as init scripts expect it: `dir`, `daemonize`, `pidfile` and `supervised`.
//!
//! The command that starts a daemon returns when the node has its data directory and its ports. So
//! the usual mistakes show on the terminal and in the exit code, and a second start cannot overwrite
//! the `pidfile` of the first.

use std::fs::{self, File};
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::{env, process};

use bailiwick_settings::config::Settings;
use bailiwick_settings::system;

/// The file in which scripts for redis-server look for a daemon without a `pidfile`.
const DEFAULT_PIDFILE: &str = "/var/run/redis.pid";

/// The duties of the process towards whoever started it. Dropping it removes the `pidfile`.
pub struct Daemon {
    /// The process in the foreground waits for a byte from here.
    parent: Option<PipeWriter>,
    pidfile: String,
    has_written_pidfile: bool,
    is_under_upstart: bool,
}

impl Daemon {
    /// Changes the working directory and forks, as far as the settings ask for it.
    ///
    /// # Errors
    /// The directory cannot be used, or there is no room for another process.
    ///
    /// # Safety
    /// The process must have no other thread.
    pub unsafe fn start(settings: &Settings) -> io::Result<Self> {
        if let Some(path) = &settings.directives.working_directory {
            bailiwick_group::group::keep_start_directory();
            let entered = fs::create_dir_all(path).and_then(|()| env::set_current_dir(path));
            entered.map_err(|error| io::Error::other(format!("dir {path:?}: {error}")))?;
        }
        let wanted = &settings.process;
        let may_be = |name| wanted.supervised == name || wanted.supervised == "auto";
        let is_under_systemd = may_be("systemd") && system::notify_socket().is_some();
        let mut daemon = Self {
            parent: None,
            pidfile: wanted.pidfile.clone(),
            has_written_pidfile: false,
            is_under_upstart: may_be("upstart") && env::var_os("UPSTART_JOB").is_some(),
        };
        if !wanted.daemonize || is_under_systemd || daemon.is_under_upstart {
            return Ok(daemon);
        }
        let (reader, writer) = io::pipe()?;
        // SAFETY: without other threads, the child inherits no lock that is held.
        match unsafe { libc::fork() } {
            -1 => return Err(io::Error::last_os_error()),
            0 => daemon.parent = Some(writer),
            child => {
                drop(writer);
                process::exit(await_start(child, reader));
            }
        }
        // SAFETY: a plain system call, which cannot fail in a new child.
        unsafe { libc::setsid() };
        if daemon.pidfile.is_empty() {
            DEFAULT_PIDFILE.clone_into(&mut daemon.pidfile);
        }
        Ok(daemon)
    }

    /// Writes the `pidfile`, and lets whoever waits for the start go on.
    pub(crate) fn note_listening(&mut self) {
        if !self.pidfile.is_empty() {
            match fs::write(&self.pidfile, format!("{}\n", process::id())) {
                Ok(()) => self.has_written_pidfile = true,
                // Files that work with redis-server often name a place where only root may write.
                Err(error) => {
                    tracing::warn!(file = self.pidfile, %error, "cannot write the pidfile")
                }
            }
        }
        if let Some(mut parent) = self.parent.take() {
            if let Err(error) = leave_terminal() {
                tracing::warn!(%error, "cannot open /dev/null; the daemon keeps its terminal");
            }
            // The parent may have been interrupted.
            let _ = parent.write_all(&[0]);
        }
        if self.is_under_upstart {
            // SAFETY: a plain system call. Upstart takes it for readiness, and continues the process.
            unsafe { libc::raise(libc::SIGSTOP) };
        }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // A successor may have written its own by now.
        let is_own = |text: String| text.trim().parse() == Ok(process::id());
        if self.has_written_pidfile && fs::read_to_string(&self.pidfile).is_ok_and(is_own) {
            let _ = fs::remove_file(&self.pidfile);
        }
    }
}

/// Returns 0 when the child listens, or its exit code if it ends before that.
fn await_start(child: libc::pid_t, mut pipe: PipeReader) -> i32 {
    if pipe.read_exact(&mut [0]).is_ok() {
        return 0;
    }
    let mut status = 0;
    // SAFETY: the pointer is valid during the call.
    unsafe { libc::waitpid(child, &raw mut status, 0) };
    libc::WEXITSTATUS(status).max(1)
}

fn leave_terminal() -> io::Result<()> {
    let null = File::options().read(true).write(true).open("/dev/null")?;
    for stream in [libc::STDIN_FILENO, libc::STDOUT_FILENO, libc::STDERR_FILENO] {
        // SAFETY: both descriptors are open, and stay so.
        unsafe { libc::dup2(null.as_raw_fd(), stream) };
    }
    Ok(())
}
