//! [`MasterCredentials`]: the certificate and the authorities for connections to a Redis master.
//!
//! Their files are read for each connection. While they cannot be used, as in the middle of a renewal,
//! their last good contents are.

use std::path::Path;

use parking_lot::Mutex;
use rustls::sign::CertifiedKey;

use super::authorities::Authorities;
use super::{TlsError, fault, files};
use crate::config::Settings;

/// The last good credentials, with the files and directories that they came from.
static LAST_GOOD: Mutex<Option<([String; 6], MasterCredentials)>> = Mutex::new(None);

#[derive(Clone)]
pub(super) struct MasterCredentials {
    pub(super) authorities: Authorities,
    /// `None` if the node has no certificate to show.
    pub(super) key: Option<CertifiedKey>,
}

impl MasterCredentials {
    /// Fails only if the files that the settings name have not been usable before.
    pub(super) fn of(settings: &Settings) -> Result<Self, TlsError> {
        let (own, tls) = (&settings.follow, &settings.tls);
        let paths = [
            &own.cert_file,
            &own.key_file,
            &tls.cert_file,
            &tls.key_file,
            &tls.ca_cert_file,
            &tls.ca_cert_dir,
        ];
        let (paths, read) = (paths.map(String::clone), Self::read(settings));
        let mut last_good = LAST_GOOD.lock();
        match (read, &*last_good) {
            (Ok(credentials), _) => {
                *last_good = Some((paths, credentials.clone()));
                Ok(credentials)
            }
            (Err(error), Some((known, credentials))) if *known == paths => {
                tracing::warn!(%error, "connecting to the master with the earlier contents of the files");
                Ok(credentials.clone())
            }
            (Err(error), _) => Err(error),
        }
    }

    fn read(settings: &Settings) -> Result<Self, TlsError> {
        let authorities = files::authorities(&settings.tls)?;
        if authorities.is_empty() {
            let reason = "it needs tls-ca-cert-file or tls-ca-cert-dir";
            return Err(fault("tls-replication", reason.to_owned()));
        }
        let key = read_key(settings).transpose()?;
        Ok(Self { authorities, key })
    }
}

fn read_key(settings: &Settings) -> Option<Result<CertifiedKey, TlsError>> {
    let (own, tls) = (&settings.follow, &settings.tls);
    if !own.cert_file.is_empty() {
        return Some(files::certified_key(
            ("tls-client-cert-file", Path::new(&own.cert_file)),
            ("tls-client-key-file", Path::new(&own.key_file)),
            ("tls-client-key-file-pass", &own.key_file_pass),
        ));
    }
    (!tls.cert_file.is_empty()).then(|| {
        files::certified_key(
            ("tls-cert-file", Path::new(&tls.cert_file)),
            ("tls-key-file", Path::new(&tls.key_file)),
            ("tls-key-file-pass", &tls.key_file_pass),
        )
    })
}
