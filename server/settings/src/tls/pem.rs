//! Certificates and keys in PEM, as people save them: with any line ends, a byte-order mark, spaces
//! around lines, and text between the blocks.

use std::path::Path;

use bailiwick_directory::text_file;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// A block of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Block {
    /// Type of the block, such as `CERTIFICATE`.
    pub(super) label: String,
    /// Its contents.
    pub(super) der: Vec<u8>,
    /// Cipher and initialisation vector, if it is a key that is encrypted in the traditional form.
    pub(super) dek_info: Option<String>,
}

/// Reads the blocks of a file.
///
/// # Errors
/// The file cannot be read, or a block is damaged.
pub(super) fn read(path: &Path) -> Result<Vec<Block>, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("cannot read it: {error}"))?;
    parse(bytes)
}

/// A block whose end has not been read.
struct UnfinishedBlock<'t> {
    label: &'t str,
    line: usize,
    body: String,
    dek_info: Option<String>,
}

fn parse(bytes: Vec<u8>) -> Result<Vec<Block>, String> {
    let bytes = text_file::decode(bytes).map_err(|error| error.to_string())?;
    // Text between the blocks may be in any encoding.
    let text = String::from_utf8_lossy(&bytes);
    let (mut blocks, mut unfinished) = (Vec::new(), None);
    for (at, content) in text.lines().map(str::trim).enumerate() {
        let line = at + 1;
        if let Some(label) = between(content, "-----BEGIN ") {
            unfinished = Some(UnfinishedBlock {
                label,
                line,
                body: String::new(),
                dek_info: None,
            });
        } else if let Some(label) = between(content, "-----END ") {
            let begun = unfinished
                .take()
                .filter(|unfinished| unfinished.label == label);
            let begun = begun.ok_or_else(|| {
                format!("line {line}: the end of a {label} without its beginning")
            })?;
            blocks.push(begun.close()?);
        } else if let Some(unfinished) = &mut unfinished {
            unfinished.read(content);
        }
    }
    match unfinished {
        Some(UnfinishedBlock { label, line, .. }) => {
            Err(format!("line {line}: the {label} has no end"))
        }
        None => Ok(blocks),
    }
}

impl UnfinishedBlock<'_> {
    fn read(&mut self, content: &str) {
        // Old keys have a header; it says whether they are encrypted.
        if let Some(value) = content.strip_prefix("DEK-Info:") {
            self.dek_info = Some(value.trim().to_owned());
        } else if !content.contains(':') {
            self.body.push_str(content);
        }
    }

    fn close(self) -> Result<Block, String> {
        let damaged = || format!("line {}: the {} is damaged", self.line, self.label);
        let der = decode(&self.body).ok_or_else(damaged)?;
        Ok(Block {
            label: self.label.to_owned(),
            der,
            dek_info: self.dek_info,
        })
    }
}

/// Returns the label of a line that begins or ends a block.
fn between<'l>(line: &'l str, start: &str) -> Option<&'l str> {
    line.strip_prefix(start)?.strip_suffix("-----")
}

fn decode(body: &str) -> Option<Vec<u8>> {
    // The library decodes blocks of some kinds only, so each is shown to it as one of them.
    let text = format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
    let decoded = CertificateDer::from_pem_slice(text.as_bytes()).ok()?;
    Some(decoded.to_vec()).filter(|der| !der.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "Subject: Caf\u{e9}: 1\n-----BEGIN CERTIFICATE-----\nAAEC\nAwQF\n\
                        -----END CERTIFICATE-----\nmore\n-----BEGIN EC PRIVATE KEY-----\n/w==\n\
                        -----END EC PRIVATE KEY-----\n";

    fn check(bytes: Vec<u8>) {
        let blocks = parse(bytes).unwrap();
        let found: Vec<_> = blocks.iter().map(|it| (&*it.label, &*it.der)).collect();
        let expected = [
            ("CERTIFICATE", &[0, 1, 2, 3, 4, 5][..]),
            ("EC PRIVATE KEY", &[255]),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        check(FILE.into());
        check(format!("\u{feff}{}", FILE.replace('\n', "\r\n")).into());
        check(FILE.replace('\n', "\r").into());
        check(FILE.replace('\n', " \n\t ").into());
        let wide = format!("\u{feff}{FILE}");
        check(wide.encode_utf16().flat_map(u16::to_le_bytes).collect());
        check(FILE.chars().map(|letter| letter as u8).collect());
    }

    #[test]
    fn damage_is_reported_with_its_line() {
        for (from, to, expected) in [
            ("AAEC", "AA!C", "line 2: the CERTIFICATE is damaged"),
            (
                "-----END EC PRIVATE KEY-----\n",
                "",
                "line 7: the EC PRIVATE KEY has no end",
            ),
            (
                "-----BEGIN CERTIFICATE-----\n",
                "",
                "line 4: the end of a CERTIFICATE without its beginning",
            ),
        ] {
            let refused = parse(FILE.replace(from, to).into()).unwrap_err();
            assert_eq!(refused, expected);
        }
    }

    #[test]
    fn the_old_encrypted_form_is_recognised() {
        let text = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\
                    DEK-Info: AES-128-CBC,00\n\nAAEC\n-----END RSA PRIVATE KEY-----\n";
        let dek_info = &parse(text.into()).unwrap()[0].dek_info;
        assert_eq!(dek_info.as_deref(), Some("AES-128-CBC,00"));
    }
}
