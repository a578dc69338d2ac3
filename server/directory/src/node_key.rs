//! The keys with which nodes sign: a node's own key pair, and the public half of it.
//!
//! The secret is stored in a file of the data directory, created at the first start and readable
//! only by its owner. Other nodes have pinned the key, so a damaged file is repaired from its spare
//! copy, or else refused. Not here: the source of random bytes.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bailiwick_replication::{durable, spare};
use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};

/// Length of a signature in bytes.
pub const SIGNATURE_BYTES: usize = 64;

/// First line of the file; the secret follows in hexadecimal digits.
const FILE_HEAD: &str = "bailiwick node key 1\n";
const SECRET_BYTES: usize = 32;
/// A key that shares this many bytes with the spare one is damaged rather than new. The file has no
/// checksum, and two random keys are practically never so similar.
const SIMILAR_BYTES: usize = SECRET_BYTES / 2;

/// A node's key pair.
pub struct NodeKey {
    secret: SigningKey,
}

/// The public half of a node's key. It may be any 32 bytes: those that are not a valid key verify
/// nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey {
    bytes: [u8; SECRET_BYTES],
}

/// The key file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file cannot be read or written.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The operation that failed.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// Its content is not a key.
    #[error(
        "{0} is not a node key; restore this file from a copy, or remove the whole data directory \
         to start a new node"
    )]
    Damaged(PathBuf),
    /// It holds a different key than the cluster's file gives for this node.
    #[error(
        "{path} holds the key {found}, but the cluster's file gives this node the key {given}, so \
         others would reject its signatures; correct key in the cluster's file, or restore \
         {path} from a copy"
    )]
    NotGiven {
        path: PathBuf,
        /// The key in the file.
        found: PublicKey,
        /// The key in the cluster's file.
        given: PublicKey,
    },
}

impl NodeKey {
    /// Derives the key from these secret bytes.
    pub fn from_secret(secret: [u8; SECRET_BYTES]) -> Self {
        Self {
            secret: SigningKey::from_bytes(&secret),
        }
    }

    /// Reads the key from this file, or creates the file with the key for `new_secret`, which must
    /// come from a good source of random bytes.
    ///
    /// # Errors
    /// The file cannot be read or written, or its content is not a key.
    pub fn open(path: &Path, new_secret: [u8; SECRET_BYTES]) -> Result<Self, KeyError> {
        let text = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => Some(read.map_err(failed("read", path))?),
        };
        let original = text.as_deref().and_then(decode);
        let secret = match (original, spare::read(path).as_deref().and_then(decode)) {
            (Some(original), spare) if spare.is_none_or(|it| !is_damaged(original, it)) => original,
            (_, Some(spare)) => {
                tracing::warn!(file = %path.display(), "the node key was missing or damaged; using its spare copy");
                spare
            }
            _ if text.is_some() => return Err(KeyError::Damaged(path.to_owned())),
            _ => new_secret,
        };
        // An intact file stays as it is, since an operator may have mounted it read-only.
        let text = text.filter(|_| original == Some(secret));
        let text =
            text.unwrap_or_else(|| format!("{FILE_HEAD}{}\n", PublicKey::new(secret)).into());
        spare::write_both(path, &text, durable::PRIVATE).map_err(failed("create", path))?;
        Ok(Self::from_secret(secret))
    }

    /// Checks that the key, read from `path`, is the one given in the cluster's file, if any.
    ///
    /// # Errors
    /// The keys differ.
    pub fn check(&self, path: &Path, given: Option<PublicKey>) -> Result<(), KeyError> {
        let found = self.public();
        match given.filter(|given| *given != found) {
            Some(given) => Err(KeyError::NotGiven {
                path: path.to_owned(),
                found,
                given,
            }),
            None => Ok(()),
        }
    }

    /// The secret half, for the encryption of links.
    pub fn secret(&self) -> [u8; SECRET_BYTES] {
        self.secret.to_bytes()
    }

    /// The public half of the key.
    pub fn public(&self) -> PublicKey {
        PublicKey {
            bytes: self.secret.verifying_key().to_bytes(),
        }
    }

    /// Signs a text.
    pub(crate) fn sign(&self, text: &[u8]) -> [u8; SIGNATURE_BYTES] {
        self.secret.sign(text).to_bytes()
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeKey")
            .field("public", &self.public())
            .finish_non_exhaustive()
    }
}

impl PublicKey {
    /// Creates a key from its 32 bytes.
    pub fn new(bytes: [u8; SECRET_BYTES]) -> Self {
        Self { bytes }
    }

    /// Parses 64 hexadecimal digits, as written by [`Display`](fmt::Display).
    pub fn parse(hex: &str) -> Option<Self> {
        from_hex(hex).map(Self::new)
    }

    /// The 32 bytes.
    pub fn bytes(&self) -> &[u8; SECRET_BYTES] {
        &self.bytes
    }

    /// Whether this key has made the signature of this text. Keys and signatures that have several
    /// encodings are refused, so that a signature proves a single author.
    pub(crate) fn verifies(&self, text: &[u8], signature: &[u8; SIGNATURE_BYTES]) -> bool {
        VerifyingKey::from_bytes(&self.bytes).is_ok_and(|key| {
            key.verify_strict(text, &Signature::from_bytes(signature))
                .is_ok()
        })
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes
            .iter()
            .try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKey({self})")
    }
}

fn decode(text: &[u8]) -> Option<[u8; SECRET_BYTES]> {
    from_hex(
        str::from_utf8(text)
            .ok()?
            .strip_prefix(FILE_HEAD)?
            .trim_end(),
    )
}

fn is_damaged(original: [u8; SECRET_BYTES], spare: [u8; SECRET_BYTES]) -> bool {
    let equal = original.iter().zip(&spare).filter(|(a, b)| a == b).count();
    (SIMILAR_BYTES..SECRET_BYTES).contains(&equal)
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> KeyError {
    let path = path.to_owned();
    move |source| KeyError::Io {
        action,
        path,
        source,
    }
}

fn from_hex(hex: &str) -> Option<[u8; SECRET_BYTES]> {
    let digits = hex.as_bytes();
    if digits.len() != 2 * SECRET_BYTES {
        return None;
    }
    let mut bytes = [0; SECRET_BYTES];
    for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
        let digit = |digit: u8| char::from(digit).to_digit(16);
        *byte = (digit(pair[0])? * 16 + digit(pair[1])?) as u8;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn public(byte: u8) -> PublicKey {
        NodeKey::from_secret([byte; 32]).public()
    }

    #[test]
    fn a_key_is_made_once_and_is_its_owners_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("NODEKEY");
        let first = NodeKey::open(&path, [1; 32]).unwrap();
        let again = NodeKey::open(&path, [2; 32]).unwrap();
        assert_eq!(first.public(), again.public());
        assert_eq!(first.public(), public(1));
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
        let spare = fs::metadata(path.with_extension("spare")).unwrap();
        assert_eq!(spare.permissions().mode(), mode);
    }

    #[test]
    fn a_key_that_the_clusters_file_contradicts_is_refused() {
        let (path, key) = (Path::new("NODEKEY"), NodeKey::from_secret([1; 32]));
        assert!(key.check(path, None).is_ok());
        assert!(key.check(path, Some(public(1))).is_ok());
        let error = key.check(path, Some(public(2))).unwrap_err().to_string();
        for part in [public(1).to_string(), public(2).to_string()] {
            assert!(error.contains(&part), "{error}");
        }
    }

    #[test]
    fn a_key_that_an_operator_installs_replaces_the_spare_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("NODEKEY");
        NodeKey::open(&path, [1; 32]).unwrap();
        for text in [format!("{FILE_HEAD}{}", "02".repeat(32)), String::new()] {
            fs::write(&path, text).unwrap();
            assert_eq!(NodeKey::open(&path, [3; 32]).unwrap().public(), public(2));
        }
    }

    #[test]
    fn a_damaged_key_file_is_refused_and_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("NODEKEY");
        NodeKey::open(&path, [1; 32]).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        fs::remove_file(path.with_extension("spare")).unwrap();
        for damaged in ["", &text[..text.len() - 2], &text.replace('1', "2"), "x"] {
            fs::write(&path, damaged).unwrap();
            assert!(matches!(
                NodeKey::open(&path, [3; 32]),
                Err(KeyError::Damaged(_))
            ));
            assert_eq!(fs::read_to_string(&path).unwrap(), damaged);
        }
    }

    #[test]
    fn a_signature_is_good_for_one_key_and_one_text() {
        let key = NodeKey::from_secret([1; 32]);
        let signature = key.sign(b"text");
        assert!(key.public().verifies(b"text", &signature));
        assert!(!key.public().verifies(b"test", &signature));
        assert!(!public(2).verifies(b"text", &signature));
        assert!(!PublicKey::new([0xff; 32]).verifies(b"text", &signature));
        // The neutral element of the curve: if accepted as a key, it would verify every signature.
        let mut neutral = [0; 32];
        neutral[0] = 1;
        let mut forged = [0; SIGNATURE_BYTES];
        forged[0] = 1;
        assert!(!PublicKey::new(neutral).verifies(b"text", &forged));
    }

    #[test]
    fn public_keys_read_what_they_write() {
        assert_eq!(PublicKey::parse(&public(5).to_string()), Some(public(5)));
        assert_eq!(PublicKey::parse("00"), None);
        assert_eq!(PublicKey::parse(&"+f".repeat(32)), None);
        assert_eq!(PublicKey::parse(&"é".repeat(32)), None);
    }
}
