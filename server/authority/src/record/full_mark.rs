//! The mark of a prefix that is over its `MAXMEMORY`, in checkpoints and loans.
//!
//! ```text
//! mark = FULL u8 or OVERDRAWN u8 | prefix
//! ```

use bailiwick_keyspace::Fullness;
use bailiwick_keyspace::codec::put_bytes;

use super::{FULL, OVERDRAWN, Stop, take_bytes};

/// Appends a mark.
pub fn put(prefix: &[u8], mark: Fullness, out: &mut Vec<u8>) {
    out.push(match mark {
        Fullness::Full => FULL,
        Fullness::Overdrawn => OVERDRAWN,
    });
    put_bytes(out, prefix);
}

/// Takes a mark with its prefix; `None` if something else follows.
pub fn take<'a>(rest: &mut &'a [u8]) -> Result<Option<(&'a [u8], Fullness)>, Stop> {
    let mark = match rest.first() {
        Some(&FULL) => Fullness::Full,
        Some(&OVERDRAWN) => Fullness::Overdrawn,
        _ => return Ok(None),
    };
    *rest = &rest[1..];
    Ok(Some((take_bytes(rest)?, mark)))
}
