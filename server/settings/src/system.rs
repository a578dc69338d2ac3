//! Information from the operating system about this process and this machine, for INFO.
//!
//! All figures are informational; those that the system does not provide are zero or empty.

use std::ffi::{CStr, OsString};
use std::fs;
use std::mem::MaybeUninit;

/// Returns the socket at which systemd expects reports from this process, if it does.
#[must_use]
pub fn notify_socket() -> Option<OsString> {
    std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty())
}

/// Returns the resident memory of the process, in bytes.
#[must_use]
pub fn resident_bytes() -> u64 {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse::<u64>().ok());
    pages.unwrap_or(0) * page_bytes()
}

/// Returns the memory of the machine, in bytes.
#[must_use]
pub fn total_memory_bytes() -> u64 {
    // SAFETY: a plain call without pointers.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages).unwrap_or(0) * page_bytes()
}

/// The memory of the machine, or the limit of this process's cgroup if that is less.
#[must_use]
pub fn usable_memory_bytes() -> u64 {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let paths = groups
        .lines()
        .filter_map(|it| it.rsplit(':').next())
        .chain([""]);
    let files = paths.flat_map(|it| {
        [
            format!("/sys/fs/cgroup{it}/memory.max"),
            format!("/sys/fs/cgroup/memory{it}/memory.limit_in_bytes"),
        ]
    });
    let limits = files.filter_map(|it| std::fs::read_to_string(it).ok()?.trim().parse().ok());
    limits.fold(total_memory_bytes(), u64::min)
}

fn page_bytes() -> u64 {
    // SAFETY: a plain call without pointers.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    u64::try_from(bytes).unwrap_or(0)
}

/// Processor time, in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct CpuTime {
    /// Time spent in the kernel.
    pub system_s: f64,
    /// Time spent in user code.
    pub user_s: f64,
}

impl CpuTime {
    /// Returns the time in user code and in the kernel, in milliseconds.
    #[must_use]
    pub fn millis(self) -> [u64; 2] {
        [self.user_s, self.system_s].map(|seconds| (seconds * 1e3) as u64)
    }

    /// Returns the sum of both, in microseconds.
    #[must_use]
    pub fn total_us(self) -> u64 {
        ((self.system_s + self.user_s) * 1e6) as u64
    }
}

/// Returns the processor time that the process has used so far.
#[must_use]
pub fn cpu_time() -> CpuTime {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the pointer is good for a write; a zeroed rusage is a valid one if nothing is
    // written.
    let usage = unsafe {
        libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr());
        usage.assume_init()
    };
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    CpuTime {
        system_s: seconds(usage.ru_stime),
        user_s: seconds(usage.ru_utime),
    }
}

/// Returns name, release and machine of the system: `Linux 6.1.0 x86_64`.
#[must_use]
pub fn description() -> String {
    let mut name = MaybeUninit::<libc::utsname>::zeroed();
    // SAFETY: the pointer is good for a write; a zeroed utsname holds empty strings.
    let name = unsafe {
        libc::uname(name.as_mut_ptr());
        name.assume_init()
    };
    let text = |field: &[libc::c_char]| {
        // SAFETY: the system ends each field with a zero; so does the zeroed value.
        let text = unsafe { CStr::from_ptr(field.as_ptr()) };
        text.to_string_lossy().into_owned()
    };
    format!(
        "{} {} {}",
        text(&name.sysname),
        text(&name.release),
        text(&name.machine)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_process_has_figures() {
        assert!(resident_bytes() > 0);
        assert!(total_memory_bytes() >= resident_bytes());
        assert!(description().starts_with("Linux "), "{}", description());
        let cpu = cpu_time();
        assert!(cpu.system_s + cpu.user_s >= 0.0);
    }
}
