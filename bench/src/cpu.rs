//! Processor time of a process, in nanoseconds.
//!
//! The per-process clock of Linux is read, not `/proc/<pid>/stat`: the latter counts in ticks of
//! 10 ms, which is too coarse for runs of a second. The clock covers user and system time of all
//! threads, those that have ended included, but not of child processes: a Redis that forks to
//! save pays for the fork, while the child's work is not counted.

use std::io;
use std::time::Duration;

/// Pause before a reading. The clock of another process is exact only while its threads sleep;
/// otherwise it lags by up to a tick of the scheduler.
pub(crate) const SETTLE: Duration = Duration::from_micros(500);

/// The low bits of a process's clock select what it counts: user and system time by the scheduler's
/// ticks, or user time alone.
const KIND_MASK: libc::clockid_t = 3;
const KIND_ALL_TICKS: libc::clockid_t = 0;
const KIND_USER_TICKS: libc::clockid_t = 1;

/// Where the scheduler's ticks have found processes. A sample, only good for shares.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ticks {
    all: Duration,
    user: Duration,
}

impl Ticks {
    /// The sum for the processes with these clocks from [`ProcessClock::of`].
    ///
    /// # Errors
    /// If one has ended.
    pub(crate) fn of(clocks: &[ProcessClock]) -> io::Result<Self> {
        let sum = |kind| -> io::Result<Duration> {
            let read = |clock: &ProcessClock| ProcessClock(clock.0 & !KIND_MASK | kind).read();
            clocks.iter().map(read).sum()
        };
        Ok(Self {
            user: sum(KIND_USER_TICKS)?,
            all: sum(KIND_ALL_TICKS)?,
        })
    }

    /// The kernel's share of the processor time since an earlier reading; NaN without a tick.
    pub(crate) fn kernel_share_since(&self, earlier: &Self) -> f64 {
        let user = self.user.saturating_sub(earlier.user);
        1.0 - user.div_duration_f64(self.all.saturating_sub(earlier.all))
    }
}

/// The processor clock of another process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProcessClock(libc::clockid_t);

impl ProcessClock {
    /// # Errors
    /// If there is no such process.
    pub(crate) fn of(pid: u32) -> io::Result<Self> {
        let mut clock: libc::clockid_t = 0;
        // SAFETY: the pointer is to a live local of the right type.
        let code = unsafe { libc::clock_getcpuclockid(pid as libc::pid_t, &mut clock) };
        match code {
            0 => Ok(Self(clock)),
            code => Err(io::Error::from_raw_os_error(code)),
        }
    }

    /// The clock of this process.
    pub(crate) fn own() -> Self {
        Self(libc::CLOCK_PROCESS_CPUTIME_ID)
    }

    /// Processor time of a process that has just got its last request, once it sleeps.
    ///
    /// # Errors
    /// If the process has ended.
    pub(crate) fn read_settled(&self) -> io::Result<Duration> {
        std::thread::sleep(SETTLE);
        self.read()
    }

    /// Processor time used since the process began.
    ///
    /// # Errors
    /// If the process has ended.
    pub(crate) fn read(&self) -> io::Result<Duration> {
        let mut time = libc::timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        // SAFETY: the pointer is to a live local of the right type.
        if unsafe { libc::clock_gettime(self.0, &mut time) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_only_makes_large_reads_is_mostly_in_the_kernel() {
        let mut child = std::process::Command::new("dd")
            .args(["if=/dev/zero", "of=/dev/null", "bs=4M"])
            .spawn()
            .unwrap();
        let clocks = [ProcessClock::of(child.id()).unwrap()];
        while clocks[0].read().unwrap() < Duration::from_millis(200) {
            std::thread::sleep(Duration::from_millis(10));
        }
        let ticks = Ticks::of(&clocks);
        child.kill().unwrap();
        child.wait().unwrap();
        let share = ticks.unwrap().kernel_share_since(&Ticks::default());
        assert!((0.5..=1.0).contains(&share), "{share}");
    }

    #[test]
    fn the_clock_of_a_pid_is_the_clock_of_that_process() {
        let by_pid = ProcessClock::of(std::process::id()).unwrap();
        let before = ProcessClock::own().read().unwrap();
        let between = by_pid.read().unwrap();
        let after = ProcessClock::own().read().unwrap();
        assert!(
            before <= between && between <= after,
            "{before:?} {between:?} {after:?}"
        );
    }
}
