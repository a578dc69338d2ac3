//! System calls that the standard library does not offer, each behind a safe function.
//!
//! Owns all `unsafe` of this crate. Errors are the operating system's, unchanged.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Repeats a call that a signal has interrupted. The system never does that for a socket with a
/// timeout, not even if the process was only stopped and continued.
///
/// # Errors
/// Any other error of the call.
pub fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}

/// Nanoseconds of a monotonic clock that goes on while the machine is suspended: leases are
/// measured by it.
#[must_use]
pub fn boot_ns() -> u64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer refers to a local timespec, which outlives the call.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    assert_eq!(status, 0, "every Linux since 2.6.39 has CLOCK_BOOTTIME");
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// Takes an exclusive lock of an open file without waiting; `false` if another open file holds it.
/// The lock ends with the last descriptor of this open file, also when the process dies.
pub(crate) fn try_lock(file: &File) -> io::Result<bool> {
    loop {
        // SAFETY: the descriptor is open for as long as `file` lives; flock touches no memory.
        let result = unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) };
        if result == 0 {
            return Ok(true);
        }
        let error = io::Error::last_os_error();
        match error.kind() {
            io::ErrorKind::WouldBlock => return Ok(false),
            io::ErrorKind::Interrupted => {}
            _ => return Err(error),
        }
    }
}

/// Releases the lock, although the file stays open.
pub(crate) fn unlock(file: &File) {
    // SAFETY: the descriptor is open for as long as `file` lives; flock touches no memory.
    let result = unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_UN) };
    debug_assert_eq!(result, 0, "a lock can be let go of");
}

/// Number of bytes that an unprivileged process may still write to the file system that holds
/// `path`.
pub(crate) fn free_bytes(path: &Path) -> io::Result<u64> {
    let stat = file_system(path)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Size of the file system that holds `path`, in bytes.
pub(crate) fn total_bytes(path: &Path) -> io::Result<u64> {
    let stat = file_system(path)?;
    Ok(stat.f_blocks.saturating_mul(stat.f_frsize))
}

/// Fails for a file system that reports no size, such as ramfs: it would seem to be full.
fn file_system(path: &Path) -> io::Result<libc::statvfs> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stat = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: `path` ends with a zero byte and `stat` has room for the result.
    let result = unsafe { libc::statvfs(path.as_ptr(), stat.as_mut_ptr()) };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: statvfs returned 0, so it has filled in the whole structure.
    let stat = unsafe { stat.assume_init() };
    if stat.f_blocks == 0 || stat.f_frsize == 0 {
        return Err(io::ErrorKind::Unsupported.into());
    }
    Ok(stat)
}

/// Reserves `len` bytes from `offset` on, growing the file with zeros. A file system without this
/// feature counts as success: the write itself then shows whether there is space.
pub(crate) fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let (Ok(offset), Ok(len)) = (i64::try_from(offset), i64::try_from(len)) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    // SAFETY: the descriptor is open for as long as `file` lives; fallocate touches no memory.
    let result = unsafe { libc::fallocate(file.as_raw_fd(), 0, offset, len) };
    if result == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EINTR) => Ok(()),
        _ => Err(error),
    }
}

/// Makes creations, renames and removals inside a directory durable.
pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Whether an error means that there is no room, rather than a failure.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Makes the system forget its cached pages of a file, or of its first bytes, so that the next read
/// shows what is on the disk.
/// Pages that still wait to be written cannot be forgotten.
pub fn forget_cached(file: &File, bytes: Option<u64>) -> io::Result<()> {
    let len = bytes.and_then(|it| i64::try_from(it).ok()).unwrap_or(0);
    // SAFETY: the descriptor is open for as long as `file` lives; no memory is touched.
    let error = unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, len, libc::POSIX_FADV_DONTNEED) };
    match error {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Held while a test starts a process. Until that process executes its own program it shares the
/// test's open files, and with them the locks of directories that another test has just closed.
#[cfg(test)]
pub(crate) static STARTING_A_PROCESS: parking_lot::RwLock<()> = parking_lot::RwLock::new(());

/// Asks the system to begin writing `len` bytes from `offset` on to the disk, without waiting for
/// it. Only a hint: its effect shows in the duration of the next sync.
pub(crate) fn start_writeback(file: &File, offset: u64, len: u64) {
    if let (Ok(offset), Ok(len)) = (i64::try_from(offset), i64::try_from(len)) {
        // SAFETY: the descriptor is open for as long as `file` lives; no memory is touched.
        unsafe {
            libc::sync_file_range(file.as_raw_fd(), offset, len, libc::SYNC_FILE_RANGE_WRITE);
        }
    }
}
