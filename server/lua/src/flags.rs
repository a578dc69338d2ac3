//! The flags and names of scripts and functions.

use bailiwick_ids::{Feature, Level};

/// It does not write.
pub const NO_WRITES: u32 = 1;
/// It may write although memory is short.
pub const ALLOW_OOM: u32 = 2;

/// All flags, in the order of their bits. Only the first two have an effect: there are no stale
/// replicas, and keys of several groups are refused anyway. The last one lets Upstash run other
/// commands beside a script, which a client cannot tell from running them before or after it.
pub const NAMES: [&str; 6] = [
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
    "allow-key-locking",
];
/// Number of flags that are known below level 7.
const NAMES_BEFORE_V7: usize = 5;

/// The bit of a flag, if this level knows it.
pub fn bit_of(name: &[u8], level: Level) -> Option<u32> {
    let at = NAMES.iter().position(|known| known.as_bytes() == name)?;
    (at < NAMES_BEFORE_V7 || level.has(Feature::SCRIPT_API_8)).then_some(1 << at)
}

/// The error for an invalid name.
pub const BAD_NAME: &str = "ERR Library names can only contain letters, numbers, or \
                                   underscores(_) and must be at least one character long";

/// Validates the name of a library or function.
pub fn checked_name(name: &[u8]) -> Option<String> {
    let is_fit = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    (!name.is_empty() && name.iter().all(is_fit))
        .then(|| String::from_utf8_lossy(name).into_owned())
}
