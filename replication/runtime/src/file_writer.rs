//! [`FileWriter`]: keeps a file up to date with something that is in force already.
//!
//! Invariant: a disk that hangs delays the owner of the file once, and briefly. On a sound disk,
//! the file is written before the owner goes on, so a crash forgets nothing that it has confirmed.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::{Task, blocking};

/// Maximum time for which the owner waits for a write.
const PATIENCE: Duration = Duration::from_millis(500);

type Write = Box<dyn Fn() -> Result<(), String> + Send>;

/// Writes one file on another thread, one version at a time.
pub struct FileWriter {
    task: &'static str,
    state: Mutex<WriterState>,
    stopped: Condvar,
}

#[derive(Default)]
struct WriterState {
    /// Writes the newest version, unless that is written or under way.
    due: Option<Write>,
    is_running: bool,
}

impl FileWriter {
    /// Creates a writer whose failures the status shows as those of this task.
    #[must_use]
    pub fn new(task: &'static str) -> Arc<Self> {
        Arc::new(Self {
            task,
            state: Mutex::default(),
            stopped: Condvar::new(),
        })
    }

    /// Has a new version written, in place of any that waits. Waits briefly for it, unless the disk
    /// is still busy with an earlier one.
    pub fn write(self: &Arc<Self>, write: impl Fn() -> Result<(), String> + Send + 'static) {
        let mut state = self.state.lock();
        state.due = Some(Box::new(write));
        if !state.is_running {
            self.start(&mut state);
            self.stopped
                .wait_while_for(&mut state, |it| it.is_running, PATIENCE);
        }
    }

    /// Tries again if the last write has failed, or had no thread.
    pub fn retry(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.due.is_some() && !state.is_running {
            self.start(&mut state);
        }
    }

    fn start(self: &Arc<Self>, state: &mut WriterState) {
        let this = self.clone();
        state.is_running = blocking::try_start(move || this.run()).is_ok();
    }

    fn run(&self) {
        let mut state = self.state.lock();
        while let Some(write) = state.due.take() {
            let is_written = MutexGuard::unlocked(&mut state, || self.attempt(&write));
            if !is_written && state.due.is_none() {
                state.due = Some(write);
                break;
            }
        }
        state.is_running = false;
        self.stopped.notify_all();
    }

    fn attempt(&self, write: &Write) -> bool {
        let task = Task::shared(self.task);
        let _attempt = task.begin();
        let Err(error) = write() else {
            task.succeed();
            return true;
        };
        if task.fail(&error) {
            tracing::warn!(
                task = self.task,
                error,
                "a change is in force, but a restart would forget it; the node keeps trying"
            );
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn after_a_write_that_hangs_only_the_newest_version_is_written() {
        let (writer, disk) = (FileWriter::new("test"), Arc::new(Mutex::new(())));
        let (sender, begun) = mpsc::channel();
        let write = |version| {
            let (sender, disk) = (sender.clone(), disk.clone());
            writer.write(move || {
                sender.send(version).unwrap();
                drop(disk.lock());
                Ok(())
            });
        };
        let stalled = disk.lock();
        write(1);
        assert_eq!(begun.recv(), Ok(1));
        write(2);
        write(3);
        drop(stalled);
        assert_eq!(begun.recv(), Ok(3));
    }
}
