//! Certificates, keys and authorities from files. Each path comes with the setting or flag that
//! names it, so that an error says what to change.

use std::path::Path;

use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};

use super::authorities::Authorities;
use super::{TlsError, faulty, key, pem};
use crate::config::TlsSettings;

/// Reads a chain of at least one certificate, and its key.
pub(super) fn certified_key(
    (cert_setting, cert_file): (&'static str, &Path),
    (key_setting, key_file): (&'static str, &Path),
    (password_setting, password): (&str, &str),
) -> Result<CertifiedKey, TlsError> {
    let chain = certificates(cert_file).and_then(|chain| match chain.is_empty() {
        true => Err("there is no certificate in it; the file must be in the format PEM".to_owned()),
        false => Ok(chain),
    });
    let chain = chain.map_err(|reason| faulty(cert_setting, cert_file, reason))?;
    let key = key::read(key_file, password, password_setting);
    let key = key.map_err(|reason| faulty(key_setting, key_file, reason))?;
    let certified = CertifiedKey::new(chain, key);
    if let Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) = certified.keys_match() {
        let reason = format!(
            "this key does not belong to the certificate in {cert_setting}, which must come before \
             those of authorities"
        );
        return Err(faulty(key_setting, key_file, reason));
    }
    Ok(certified)
}

/// Reads the authorities that the node's settings name, which may be none.
pub(super) fn authorities(settings: &TlsSettings) -> Result<Authorities, TlsError> {
    let mut roots = Authorities::default();
    if !settings.ca_cert_file.is_empty() {
        add_authorities(
            &mut roots,
            "tls-ca-cert-file",
            Path::new(&settings.ca_cert_file),
        )?;
    }
    if !settings.ca_cert_dir.is_empty() {
        add_directory(
            &mut roots,
            "tls-ca-cert-dir",
            Path::new(&settings.ca_cert_dir),
        )?;
    }
    Ok(roots)
}

/// Adds the authorities in a file.
pub(super) fn add_authorities(
    roots: &mut Authorities,
    setting: &'static str,
    file: &Path,
) -> Result<(), TlsError> {
    let found = certificates(file).map_err(|reason| faulty(setting, file, reason))?;
    if roots.add(found) == 0 {
        let reason = "there is no certificate in it that can be used".to_owned();
        return Err(faulty(setting, file, reason));
    }
    Ok(())
}

/// Adds the authorities in a directory. Files without certificates are skipped.
pub(super) fn add_directory(
    roots: &mut Authorities,
    setting: &'static str,
    directory: &Path,
) -> Result<(), TlsError> {
    let entries = std::fs::read_dir(directory)
        .map_err(|error| faulty(setting, directory, format!("cannot read it: {error}")))?;
    for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
        roots.add(certificates(&entry.path()).unwrap_or_default());
    }
    if roots.is_empty() {
        let reason = "there is no certificate in its files".to_owned();
        return Err(faulty(setting, directory, reason));
    }
    Ok(())
}

/// Reads all certificates in a file.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let blocks = pem::read(path)?.into_iter();
    let is_certificate = |it: &pem::Block| it.label.ends_with("CERTIFICATE");
    Ok(blocks
        .filter(is_certificate)
        .map(|it| it.der.into())
        .collect())
}
