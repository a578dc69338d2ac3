//! The form of every object: compressed, optionally encrypted, and bound to its name.
//!
//! ```text
//! object = "BWBK" | version u8 | encrypted u8 | length of the content u64 | body | checksum u128
//! body   = LZ4 block
//!        | salt, 32 bytes | LZ4 block in AES-256-GCM | tag, 16 bytes
//! ```
//!
//! The checksum is XXH3, seeded by the name. It tells damage from a wrong key. Each object has a key
//! of its own, derived by HKDF-SHA256 with its salt, so a fixed nonce is safe. The tag also covers the
//! name and the header.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::hmac;
use lz4_flex::block;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The version of objects, of their names and of their content.
pub const FORMAT_VERSION: u8 = 1;

const MAGIC: &[u8] = b"BWBK";
const HEADER_BYTES: usize = 14;
const SALT_BYTES: usize = 32;
/// LZ4 shrinks nothing by more than this factor.
const MAX_RATIO: usize = 255;

/// The secrets from which the keys of objects are derived.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupKey {
    /// For new objects.
    current: Vec<u8>,
    /// For reading only. An object does not name its secret, so each is tried.
    accepted: Vec<Vec<u8>>,
}

/// Why an object cannot be opened.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    Damaged,
    Version(u8),
    NeedsKey,
    WrongKey,
    NotEncrypted,
}

impl BackupKey {
    /// The least length of a secret. It is not stretched, so it must be no password.
    pub const MIN_BYTES: usize = 32;

    /// Returns `None` if the secret is too short.
    #[must_use]
    pub fn new(secret: &[u8]) -> Option<Self> {
        (secret.len() >= Self::MIN_BYTES).then(|| Self {
            current: secret.to_vec(),
            accepted: Vec::new(),
        })
    }

    /// Also reads the objects that were written with another key.
    #[must_use]
    pub fn accepting(mut self, other: Self) -> Self {
        self.accepted.push(other.current);
        self
    }

    /// Numbers by which nodes compare their secrets, that for new objects first. They reveal less
    /// of a secret than any object does.
    #[must_use]
    pub fn ids(&self) -> Vec<u32> {
        let id = |secret: &Vec<u8>| {
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"key id");
            u32::from_le_bytes(*tag.as_ref().first_chunk().expect("a tag has 32 bytes"))
        };
        Vec::from_iter(std::iter::once(&self.current).chain(&self.accepted).map(id))
    }

    /// Decrypts a body in place, and returns the length of its content.
    fn open(&self, salt: &[u8], bound: &[u8], body: &mut [u8]) -> Option<usize> {
        // A failed attempt overwrites the body.
        let sealed = (!self.accepted.is_empty()).then(|| body.to_vec());
        let mut secrets = std::iter::once(&self.current).chain(&self.accepted);
        secrets.find_map(|secret| {
            if let Some(sealed) = &sealed {
                body.copy_from_slice(sealed);
            }
            let (cipher, nonce) = cipher(secret, salt);
            let opened = cipher.open_in_place(nonce, Aad::from(bound), body);
            opened.ok().map(|it| it.len())
        })
    }
}

fn cipher(secret: &[u8], salt: &[u8]) -> (LessSafeKey, Nonce) {
    let secret = Salt::new(HKDF_SHA256, salt).extract(secret);
    let key = secret.expand(&[MAGIC], &AES_256_GCM);
    let key = key.expect("HKDF yields one key").into();
    (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has random numbers");
    bytes
}

pub(crate) fn pack(name: &str, content: &[u8], key: Option<&BackupKey>) -> Vec<u8> {
    let start = HEADER_BYTES + key.map_or(0, |_| SALT_BYTES);
    let mut out = vec![0; start + block::get_maximum_output_size(content.len())];
    let (flags, len) = ([FORMAT_VERSION, key.is_some().into()], content.len() as u64);
    let header = [MAGIC, &flags, &len.to_le_bytes()].concat();
    out[..HEADER_BYTES].copy_from_slice(&header);
    let packed = block::compress_into(content, &mut out[start..]);
    out.truncate(start + packed.expect("there is room for the worst case"));
    if let Some(key) = key {
        let salt = random::<SALT_BYTES>();
        out[HEADER_BYTES..start].copy_from_slice(&salt);
        let ((cipher, nonce), bound) = (
            cipher(&key.current, &salt),
            [&header, name.as_bytes()].concat(),
        );
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::from(bound), &mut out[start..]);
        out.extend_from_slice(tag.expect("an object is below the limit of GCM").as_ref());
    }
    let sum = checksum(name, &out);
    out.extend_from_slice(&sum);
    out
}

pub(crate) fn unpack(
    name: &str,
    object: &mut [u8],
    key: Option<&BackupKey>,
) -> Result<Vec<u8>, Unreadable> {
    let (rest, sum) = object.split_last_chunk_mut().ok_or(Unreadable::Damaged)?;
    if checksum(name, rest) != *sum || !rest.starts_with(MAGIC) {
        return Err(Unreadable::Damaged);
    }
    let (header, body) =
        (rest.split_first_chunk_mut::<HEADER_BYTES>()).ok_or(Unreadable::Damaged)?;
    let [_, _, _, _, version, encrypted, len @ ..] = *header;
    let body = match (version, encrypted, key) {
        (FORMAT_VERSION, 0, None) => body,
        // Otherwise whoever can write to the target could have anything restored.
        (FORMAT_VERSION, 0, Some(_)) => return Err(Unreadable::NotEncrypted),
        (FORMAT_VERSION, _, None) => return Err(Unreadable::NeedsKey),
        (FORMAT_VERSION, _, Some(key)) => {
            let (salt, body) =
                (body.split_at_mut_checked(SALT_BYTES)).ok_or(Unreadable::Damaged)?;
            let bound = [&header[..], name.as_bytes()].concat();
            let opened = key.open(salt, &bound, body).ok_or(Unreadable::WrongKey)?;
            &mut body[..opened]
        }
        _ => return Err(Unreadable::Version(version)),
    };
    let len = usize::try_from(u64::from_le_bytes(len)).ok();
    let len = len.filter(|len| len / MAX_RATIO <= body.len());
    let content = len.and_then(|len| block::decompress(body, len).ok());
    (content.filter(|it| Some(it.len()) == len)).ok_or(Unreadable::Damaged)
}

fn checksum(name: &str, bytes: &[u8]) -> [u8; 16] {
    xxh3_128_with_seed(bytes, xxh3_64(name.as_bytes())).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_of_an_object_or_of_its_name_is_damage() {
        for key in [None, BackupKey::new(&[7; 32])] {
            let mut object = pack("a", b"content", key.as_ref());
            let open = |name, object: &[u8]| unpack(name, &mut object.to_vec(), key.as_ref());
            assert_eq!(open("a", &object).unwrap(), b"content");
            assert_eq!(object.windows(7).any(|it| it == b"content"), key.is_none());
            assert_eq!(open("b", &object), Err(Unreadable::Damaged));
            for at in 0..object.len() {
                assert_eq!(open("a", &object[..at]), Err(Unreadable::Damaged));
                object[at] ^= 1;
                assert_eq!(open("a", &object), Err(Unreadable::Damaged));
                object[at] ^= 1;
            }
        }
    }

    #[test]
    fn an_accepted_key_reads_but_does_not_write() {
        let [old, new] = [1, 2].map(|byte| BackupKey::new(&[byte; 32]).unwrap());
        let both = new.clone().accepting(old.clone());
        let open = |written, read| unpack("a", &mut pack("a", b"x", Some(written)), Some(read));
        assert_eq!(open(&old, &both).unwrap(), b"x");
        assert_eq!(open(&both, &new).unwrap(), b"x");
        assert_eq!(open(&both, &old), Err(Unreadable::WrongKey));
    }

    #[test]
    fn a_key_that_does_not_fit_is_no_damage() {
        let [one, other] = [1, 2].map(|byte| BackupKey::new(&[byte; 32]).unwrap());
        let open = |written, read| unpack("a", &mut pack("a", b"", written), read).unwrap_err();
        assert_eq!(open(Some(&one), Some(&other)), Unreadable::WrongKey);
        assert_eq!(open(Some(&one), None), Unreadable::NeedsKey);
        assert_eq!(open(None, Some(&one)), Unreadable::NotEncrypted);
    }
}
