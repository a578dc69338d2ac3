//! The file with the key of backups.

use std::fs::File;
use std::io::Read;

use bailiwick_backup::{BackupKey, Error};
use bailiwick_directory::text_file;

const MAX_BYTES: usize = 4096;

/// Reads the key; `None` without a path. A key that is text stays the same in any encoding and with
/// any line ends, since it may be typed again years later.
pub fn read_key(path: &str) -> Result<Option<BackupKey>, Error> {
    if path.is_empty() {
        return Ok(None);
    }
    let refused = |why: String| Error::Refused(format!("backup-key-file {path}: {why}"));
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|it| it.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
    let fits = read.map_err(|error| refused(error.to_string()))? <= MAX_BYTES;
    let text = text_file::decode(bytes.clone())
        .and_then(text_file::to_text)
        .ok();
    let key = match text.as_deref().and_then(of_text) {
        Some(key) => key,
        None => BackupKey::new(&bytes),
    };
    key.filter(|_| fits).map(Some).ok_or_else(|| {
        let least = BackupKey::MIN_BYTES;
        refused(format!(
            "a key has {least} to {MAX_BYTES} bytes; make one with: openssl rand -hex 32"
        ))
    })
}

/// Reads the key in use and the accepted ones. Returns `None` if the text may be a binary key, and
/// `Some(None)` if a key is too short.
fn of_text(text: &str) -> Option<Option<BackupKey>> {
    let key = |text: &str| BackupKey::new(String::from_iter(text.split_whitespace()).as_bytes());
    let (current, accepted) = text_file::split_keys(text);
    let add = |all: BackupKey, text| Some(all.accepting(key(text)?));
    let is_text = text.split_whitespace().all(str::is_ascii);
    is_text.then(|| accepted.into_iter().try_fold(key(current)?, add))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_same_however_an_editor_saves_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read_key(file.path().to_str().unwrap()).ok().flatten()
        };
        let plain = "0123456789abcdef".repeat(4);
        let saved = format!("\u{feff}{plain} \r\n");
        let wide = Vec::from_iter(saved.encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [saved.as_bytes(), &wide] {
            assert!(read(bytes) == BackupKey::new(plain.as_bytes()));
        }
        assert!(read(&[0xff; 32]).is_some() && read(b"password\n").is_none());
    }
}
