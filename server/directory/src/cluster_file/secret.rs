//! The secret that the nodes of a cluster share.

use std::fmt;
use std::io;
use std::path::PathBuf;

use bailiwick_replication::link::Secrets;

use crate::text_file;

/// Minimum length in bytes. Whoever listens to a node that tries to connect can test guesses.
pub const SECRET_BYTES_MIN: usize = 16;

/// Where the cluster's secret is found.
#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    /// In the cluster's file.
    Text(String),
    /// In a file of its own.
    File(PathBuf),
}

/// The cluster's secret cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error("cannot read the cluster's secret from {file}: {source}")]
    Unreadable { file: PathBuf, source: io::Error },
    /// It is too short to be a secret.
    #[error(
        "the cluster's secret in {0} has fewer than {SECRET_BYTES_MIN} characters; `openssl rand \
         -hex 32` makes a good one"
    )]
    Short(String),
}

impl Secret {
    /// The secret itself and those that are also accepted, without white space around them.
    ///
    /// # Errors
    /// Its file cannot be read, or it is too short.
    pub fn read(&self) -> Result<Secrets, SecretError> {
        match self {
            Self::Text(text) => checked(text, "the cluster's file"),
            Self::File(file) => {
                let unreadable = |source| SecretError::Unreadable {
                    file: file.clone(),
                    source,
                };
                let text = text_file::read(file).map_err(unreadable)?;
                let text = text.map_err(|error| unreadable(io::Error::other(error)))?;
                checked(&text, &file.display().to_string())
            }
        }
    }
}

/// Checks a secret that was found in `place`.
///
/// # Errors
/// It is too short.
pub fn checked(text: &str, place: &str) -> Result<Secrets, SecretError> {
    let check = |secret: &str| match secret.trim() {
        secret if secret.len() < SECRET_BYTES_MIN => Err(SecretError::Short(place.to_owned())),
        secret => Ok(secret.as_bytes().to_vec()),
    };
    let (own, accepted) = text_file::split_keys(text);
    Ok(Secrets {
        own: check(own)?,
        accepted: accepted.into_iter().map(check).collect::<Result<_, _>>()?,
    })
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("Text(..)"),
            Self::File(file) => f.debug_tuple("File").field(file).finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_read_however_its_file_was_saved() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("secret");
        let secret = "0123456789abcdef";
        let utf16: Vec<u8> = format!("\u{feff}{secret}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for text in [
            secret.as_bytes().to_vec(),
            format!("{secret}\r\n").into_bytes(),
            format!("\u{feff} {secret}\n\n").into_bytes(),
            utf16,
        ] {
            std::fs::write(&file, text).unwrap();
            let read = Secret::File(file.clone()).read();
            assert_eq!(read.unwrap().own, secret.as_bytes());
        }
    }

    #[test]
    fn only_the_word_accept_begins_another_secret() {
        let text =
            "0123456789\nabcdef\r\n Accept: ghijklmnopqrstuv\r\naccept\nacceptable\n0123456\n";
        let secrets = checked(text, "").unwrap();
        assert_eq!(secrets.own, b"0123456789\nabcdef");
        assert_eq!(
            secrets.accepted,
            [&b"ghijklmnopqrstuv"[..], b"acceptable\n0123456"]
        );
        assert!(checked("accept 0123456789abcdef", "").is_err());
        assert!(checked("0123456789abcdef\naccept short", "").is_err());
    }

    #[test]
    fn a_missing_file_and_a_short_secret_are_errors() {
        let missing = Secret::File("/nowhere/secret".into()).read().unwrap_err();
        assert!(missing.to_string().contains("/nowhere/secret"));
        let short = Secret::Text("too short".to_owned()).read().unwrap_err();
        assert!(short.to_string().contains("openssl rand"));
    }

    #[test]
    fn a_secret_is_not_shown() {
        let shown = format!("{:?}", Secret::Text("0123456789abcdef".to_owned()));
        assert!(!shown.contains("0123"), "{shown}");
    }
}
