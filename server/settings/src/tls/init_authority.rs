//! The CA of `bailiwick init`, which is the only case in which a node knows whom its clients trust.
//!
//! `init` puts it beside the node's certificate. No setting names it, because `tls-ca-cert-file`
//! says whom the node itself trusts.

use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateDer;

use super::authorities::Authorities;
use super::certificate::CertificateFields;
use super::files;
use crate::config::TlsSettings;
use crate::config::init_folder::CA_FILE;

/// The organization in its subject, by which it is told from an operator's own file of that name.
pub const INIT_CA_ORGANIZATION: &str = "Bailiwick certificate authority";

/// Returns where it would be.
pub(super) fn path(settings: &TlsSettings) -> PathBuf {
    Path::new(&settings.cert_file).with_file_name(CA_FILE)
}

/// Returns all authorities in its file; `None` if it is not there.
pub(super) fn read(settings: &TlsSettings) -> Option<Authorities> {
    let found = files::certificates(&path(settings)).ok()?;
    let is_of_init = |it: &CertificateDer<'_>| {
        CertificateFields::of(it).is_some_and(|it| it.has_organization(INIT_CA_ORGANIZATION))
    };
    found.iter().any(is_of_init).then(|| {
        let mut authorities = Authorities::default();
        authorities.add(found);
        authorities
    })
}
