//! What `/proc` says of a process. A figure that the kernel does not keep is NaN.

use std::fs;

use crate::admin::info_field;

/// The bytes that the process has caused to be written to disks, those still in the cache too.
pub(crate) fn written_bytes(pid: u32) -> f64 {
    io_counter(pid, "write_bytes")
}

/// The bytes that it has read from files, those from the cache too.
pub(crate) fn read_bytes(pid: u32) -> f64 {
    io_counter(pid, "rchar")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_that_asks_is_at_work() {
        assert!(threads_at_work(std::process::id()).contains(&true));
        assert!(threads_at_work(u32::MAX).is_empty());
        assert!(written_bytes(u32::MAX).is_nan());
    }
}
