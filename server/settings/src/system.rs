//! Information from the operating system about this process and this machine.
//!
//! Figures that the system does not provide are zero or empty.

use std::ffi::{CStr, CString, OsString};
use std::fs;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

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

/// Returns the memory of the machine, in bytes. In LXC, only `/proc/meminfo` shows the container's.
#[must_use]
pub fn total_memory_bytes() -> u64 {
    machine_bytes(&read_text)
}

/// Returns the memory that this process can have: the least of the machine's memory, the limits of
/// the process, and those of its control groups and their ancestors.
#[must_use]
pub fn usable_memory_bytes() -> u64 {
    smallest_limit(&read_text)
}

/// Returns the size of the file system that has a path, if it keeps its files in memory.
#[must_use]
pub fn tmpfs_bytes(path: &Path) -> Option<u64> {
    let path = CString::new(path.as_os_str().as_bytes()).ok()?;
    let mut figures = MaybeUninit::<libc::statfs>::zeroed();
    // SAFETY: both pointers are valid during the call; a zeroed statfs is one of no known type.
    let figures = unsafe {
        libc::statfs(path.as_ptr(), figures.as_mut_ptr());
        figures.assume_init()
    };
    // The types of these fields differ between C libraries.
    let is_tmpfs = i128::from(figures.f_type) == i128::from(libc::TMPFS_MAGIC);
    let bytes = i128::from(figures.f_blocks) * i128::from(figures.f_bsize);
    // One that was mounted without a limit reports no size.
    let bytes = u64::try_from(bytes).ok().filter(|bytes| *bytes > 0);
    is_tmpfs.then(|| bytes.unwrap_or(u64::MAX))
}

/// Returns the text of a file; nothing if it cannot be read.
type ReadText<'a> = &'a dyn Fn(&str) -> String;

fn read_text(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn smallest_limit(read: ReadText<'_>) -> u64 {
    let own = read("/proc/self/limits");
    let mut limits = vec![
        number_behind(&own, "Max data size"),
        number_behind(&own, "Max address space"),
    ];
    let membership = read("/proc/self/cgroup");
    for group in control_groups(&membership, "") {
        let limit = read(&format!("/sys/fs/cgroup{group}/memory.max"));
        limits.push(number_behind(&limit, ""));
    }
    for group in control_groups(&membership, "memory") {
        let read = |file| read(&format!("/sys/fs/cgroup/memory{group}/memory.{file}"));
        limits.push(number_behind(&read("limit_in_bytes"), ""));
        // This includes the ancestors that a container hides.
        limits.push(number_behind(&read("stat"), "hierarchical_memory_limit"));
    }
    let limits = limits.into_iter().flatten();
    limits.fold(machine_bytes(read), u64::min)
}

/// The paths of the process's group and its ancestors in the hierarchy of a controller; version 2
/// has an empty name. The root is always among them, since a container may see its own group there.
fn control_groups<'a>(membership: &'a str, controller: &str) -> Vec<&'a str> {
    let own = membership.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let has_it = controllers.split(',').any(|it| it == controller);
        has_it.then_some(path)
    });
    let groups = Path::new(own.unwrap_or("/")).ancestors();
    let paths = groups.filter_map(Path::to_str);
    paths.map(|path| path.trim_end_matches('/')).collect()
}

fn machine_bytes(read: ReadText<'_>) -> u64 {
    let shown = number_behind(&read("/proc/meminfo"), "MemTotal:");
    // SAFETY: a plain call without pointers.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    shown.map_or(u64::try_from(pages).unwrap_or(0) * page_bytes(), |kib| {
        kib << 10
    })
}

/// The first word after a label at the start of a line, unless it is one like `max` or `unlimited`.
fn number_behind(text: &str, label: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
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
    fn the_smallest_limit_counts_wherever_it_is() {
        let loose = [
            ("/proc/meminfo", "MemTotal: 8192 kB\nMemFree: 1 kB"),
            (
                "/proc/self/limits",
                "Max data size unlimited unlimited bytes",
            ),
            (
                "/proc/self/cgroup",
                "3:cpu:/other\n2:blkio,memory:/c/d\n0::/a/b",
            ),
            ("/sys/fs/cgroup/a/b/memory.max", "max"),
            ("/sys/fs/cgroup/memory/other/memory.limit_in_bytes", "1"),
        ];
        let limit_with = |file: (&str, &str)| {
            smallest_limit(&|path| {
                let found = [file].into_iter().chain(loose).find(|it| it.0 == path);
                found.unwrap_or_default().1.to_owned()
            })
        };
        assert_eq!(limit_with(loose[0]), 8 << 20);
        for file in [
            ("/proc/meminfo", "MemTotal: 4 kB"),
            (
                "/proc/self/limits",
                "Max address space 4096 unlimited bytes",
            ),
            ("/sys/fs/cgroup/a/b/memory.max", "4096"),
            ("/sys/fs/cgroup/a/memory.max", "4096"),
            ("/sys/fs/cgroup/memory.max", "4096"),
            ("/sys/fs/cgroup/memory/c/memory.limit_in_bytes", "4096"),
            (
                "/sys/fs/cgroup/memory/memory.stat",
                "rss 1\nhierarchical_memory_limit 4096",
            ),
        ] {
            assert_eq!(limit_with(file), 4096, "{file:?}");
        }
    }

    #[test]
    fn a_running_process_has_figures() {
        assert!(resident_bytes() > 0);
        assert!(total_memory_bytes() >= resident_bytes());
        assert!(description().starts_with("Linux "), "{}", description());
        let cpu = cpu_time();
        assert!(cpu.system_s + cpu.user_s >= 0.0);
    }
}
