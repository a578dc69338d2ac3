//! The payload of FUNCTION DUMP: libraries in RDB format.
//!
//! ```text
//! payload = (245 u8 | string)* | version u16 | CRC-64 u64
//! ```
//!
//! A string follows its length, which takes one, two, five or nine bytes. Redis compresses long
//! strings with LZF; these are read here, but never written.

use bailiwick_ids::Level;
use bailiwick_keyspace::rdb::{self, Crc};

use crate::commands::CommandError;
use crate::commands::redis::dump::edition_at;

/// Begins a library.
const LIBRARY: u8 = 245;
/// The version that Redis 7.0 writes.
const VERSION: u16 = 10;
/// Maximum accepted length of a library's code.
const MAX_CODE_BYTES: usize = 64 << 20;

const DAMAGED: CommandError = CommandError::text("ERR DUMP payload version or checksum are wrong");
const NO_LIBRARY: CommandError = CommandError::text("ERR given type is not a function");
const BAD_LIBRARY: CommandError = CommandError::text("ERR failed loading functions");

/// Encodes the code of libraries.
pub(super) fn write<'c>(codes: impl Iterator<Item = &'c [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for code in codes {
        out.push(LIBRARY);
        rdb::put_length(code.len() as u64, &mut out);
        out.extend_from_slice(code);
    }
    out.extend_from_slice(&VERSION.to_le_bytes());
    let crc = Crc::of(&out);
    out.extend_from_slice(&crc.to_le_bytes());
    out
}

/// Decodes the code of libraries.
pub(super) fn read(payload: &[u8], level: Level) -> Result<Vec<Vec<u8>>, CommandError> {
    let (checked, crc) = payload.split_last_chunk::<8>().ok_or(DAMAGED)?;
    let (mut rest, version) = checked.split_last_chunk::<2>().ok_or(DAMAGED)?;
    let version = u16::from_le_bytes(*version);
    // Anything but the libraries of Redis 7.2 is refused below.
    let is_known = edition_at(level).has_version(version, true);
    if !is_known || Crc::of(checked) != u64::from_le_bytes(*crc) {
        return Err(DAMAGED);
    }
    let mut codes = Vec::new();
    while let Some((kind, behind)) = rest.split_first() {
        if *kind != LIBRARY {
            return Err(NO_LIBRARY);
        }
        rest = behind;
        codes.push(take_string(&mut rest).ok_or(BAD_LIBRARY)?);
    }
    Ok(codes)
}

/// A length, or the number of a special form.
enum Length {
    Of(usize),
    Special(u8),
}

fn take_length(rest: &mut &[u8]) -> Option<Length> {
    let [first] = take(rest)?;
    let len = match (first >> 6, first) {
        (0, _) => u64::from(first),
        (1, _) => {
            let [second] = take(rest)?;
            u64::from(first & 0x3f) << 8 | u64::from(second)
        }
        (2, 0x80) => u32::from_be_bytes(take(rest)?).into(),
        (2, 0x81) => u64::from_be_bytes(take(rest)?),
        (3, _) => return Some(Length::Special(first & 0x3f)),
        _ => return None,
    };
    usize::try_from(len).ok().map(Length::Of)
}

fn take_string(rest: &mut &[u8]) -> Option<Vec<u8>> {
    match take_length(rest)? {
        Length::Of(len) => {
            let (bytes, behind) = rest.split_at_checked(len)?;
            *rest = behind;
            Some(bytes.to_vec())
        }
        // Compressed with LZF.
        Length::Special(3) => {
            let (Length::Of(packed), Length::Of(len)) = (take_length(rest)?, take_length(rest)?)
            else {
                return None;
            };
            let (bytes, behind) = rest.split_at_checked(packed)?;
            *rest = behind;
            unpack(bytes, len)
        }
        Length::Special(_) => None,
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (bytes, behind) = rest.split_first_chunk::<N>()?;
    *rest = behind;
    Some(*bytes)
}

fn unpack(packed: &[u8], len: usize) -> Option<Vec<u8>> {
    (len <= MAX_CODE_BYTES).then(|| rdb::decompress(packed, len).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(payload: &[u8]) -> Result<Vec<Vec<u8>>, CommandError> {
        super::read(payload, Level::V5)
    }
    use proptest::prelude::*;

    #[test]
    fn what_redis_has_packed_is_read() {
        // FUNCTION DUMP of redis-server 7.0.15.
        let packed = b"\xf5\xc3\x0d\x15\x02#!l\xe0\x09\x00\x01al";
        assert!(read(packed).is_err());
        assert_eq!(
            unpack(b"\x02abc\xe0\x01\x02", 13),
            Some(b"abcabcabcabca".to_vec())
        );
        assert_eq!(unpack(b"\x02abc\xe0\x01\x03", 13), None);
    }

    proptest! {
        #[test]
        fn codes_survive(codes in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 0..4)) {
            let payload = write(codes.iter().map(|code| &code[..]));
            prop_assert_eq!(read(&payload), Ok(codes));
        }

        #[test]
        fn arbitrary_payloads_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            bytes.insert(0, LIBRARY);
            bytes.extend_from_slice(&VERSION.to_le_bytes());
            let crc = Crc::of(&bytes);
            bytes.extend_from_slice(&crc.to_le_bytes());
            let _ = read(&bytes);
        }
    }
}
