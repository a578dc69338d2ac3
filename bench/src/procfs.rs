//! What `/proc` says of a process. A figure that the kernel does not keep is NaN.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use crate::admin::info_field;

/// A thread, with the CPU time that it has used.
#[derive(Debug)]
pub(crate) struct ThreadTime {
    pub(crate) name: String,
    pub(crate) cpu: Duration,
}

/// The bytes that the process has caused to be written to disks, those still in the cache too.
pub(crate) fn written_bytes(pid: u32) -> f64 {
    io_counter(pid, "write_bytes")
}

/// The bytes that it has read from files, those from the cache too.
pub(crate) fn read_bytes(pid: u32) -> f64 {
    io_counter(pid, "rchar")
}

/// The memory of all processes of the machine, without files. Unlike the figures of single processes,
/// it counts the pages that a forked child shares once, and reading it holds up nobody.
pub(crate) fn anonymous_bytes() -> f64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = info_field(&text, "AnonPages").map(|it| it.trim_end_matches("kB").trim());
    kib.and_then(|it| it.parse().ok()).unwrap_or(f64::NAN) * 1024.0
}

fn io_counter(pid: u32, name: &str) -> f64 {
    let text = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let bytes = info_field(&text, name).and_then(|it| it.trim().parse().ok());
    bytes.unwrap_or(f64::NAN)
}

/// For each thread, whether it runs, is ready to, or waits for a disk.
pub(crate) fn threads_at_work(pid: u32) -> Vec<bool> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter();
    let is_at_work = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        let after_name = stat.rsplit_once(") ");
        after_name.is_some_and(|(_, rest)| rest.starts_with(['R', 'D']))
    };
    threads.flatten().flatten().map(is_at_work).collect()
}

/// The threads of the process by their IDs, without those that have ended.
pub(crate) fn thread_times(pid: u32) -> BTreeMap<u32, ThreadTime> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter();
    let time_of = |thread: fs::DirEntry| {
        let read = |file: &str| fs::read_to_string(thread.path().join(file)).ok();
        let nanos = read("schedstat")?.split(' ').next()?.parse().ok()?;
        let time = ThreadTime {
            name: read("comm")?.trim_end().to_owned(),
            cpu: Duration::from_nanos(nanos),
        };
        Some((thread.file_name().to_str()?.parse().ok()?, time))
    };
    threads.flatten().flatten().filter_map(time_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_that_asks_is_at_work() {
        assert!(threads_at_work(std::process::id()).contains(&true));
        assert!(threads_at_work(u32::MAX).is_empty());
        assert!(written_bytes(u32::MAX).is_nan());
        assert!(anonymous_bytes() > 0.0);
    }

    #[test]
    fn the_first_thread_has_the_id_of_the_process() {
        let pid = std::process::id();
        assert!(!thread_times(pid)[&pid].name.is_empty());
        assert!(thread_times(u32::MAX).is_empty());
    }
}
