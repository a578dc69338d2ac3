//! [`Authorities`]: the certificates that are trusted, and two kinds of peers that OpenSSL accepts
//! by them and the library does not.
//!
//! * A self-signed certificate that is itself one of the authorities, byte for byte. The library
//!   refuses it if it may also sign others, as `openssl req -x509` arranges by default.
//! * A certificate of version 1 that an authority has signed directly, as `openssl x509 -req` makes.
//!
//! **Invariant: either is accepted only within its dates and purposes, and only from a peer that
//! proves to have its key.** Chains of other certificates are verified by the library alone.

use std::sync::Arc;

use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError, RootCertStore};

use super::certificate::{CertificateFields, Purpose};

/// Maximum number of certificates up to which a chain is completed.
const CHAIN_MAX: usize = 8;

/// A certificate of version 1 that cannot be accepted.
#[derive(Debug, thiserror::Error)]
#[error(
    "has version 1 of X.509, and so must be signed directly by a trusted authority without name \
     constraints, with SHA-256 or better; sign it again with: echo basicConstraints=CA:FALSE > \
     v3.ext; openssl x509 -req -in NAME.csr -CA CA.crt -CAkey CA.key -days 365 -extfile v3.ext \
     -out NAME.crt"
)]
pub(super) struct OldVersion;

/// Invariant: `roots` has an entry for each of `certificates`, and no other.
#[derive(Clone, Debug)]
pub(super) struct Authorities {
    pub(super) roots: RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Default for Authorities {
    fn default() -> Self {
        Self {
            roots: RootCertStore::empty(),
            certificates: Vec::new(),
            algorithms: aws_lc_rs::default_provider().signature_verification_algorithms,
        }
    }
}

impl Authorities {
    /// Adds the certificates that can be used, and returns their number.
    pub(super) fn add(&mut self, mut certificates: Vec<CertificateDer<'static>>) -> usize {
        certificates.retain(|it| self.roots.add(it.clone()).is_ok());
        let added = certificates.len();
        self.certificates.extend(certificates);
        added
    }

    pub(super) fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    /// Appends the intermediate certificates that a chain lacks, for peers that only know its root.
    pub(super) fn complete(&self, chain: &mut Vec<CertificateDer<'static>>) {
        while chain.len() < CHAIN_MAX
            && let Some(next) = chain.last().and_then(|last| self.intermediate_of(last))
            && !chain.contains(&next)
        {
            chain.push(next);
        }
    }

    /// Returns the root that has signed the last certificate of a chain; of several, the latest.
    pub(super) fn root_of(&self, chain: &[CertificateDer<'_>]) -> Option<CertificateDer<'static>> {
        self.latest_signer(chain.last()?, |signer| signer.is_self_issued())
    }

    /// Decides about a certificate of the two kinds above; `None` for all others.
    pub(super) fn verify_unusual(
        &self,
        certificate: &CertificateDer<'_>,
        purpose: Purpose,
        now: UnixTime,
    ) -> Option<Result<(), CertificateError>> {
        let fields = CertificateFields::of(certificate)?;
        let is_listed = || self.certificates.iter().any(|it| **it == **certificate);
        let trusted = if fields.is_self_issued() && is_listed() {
            Ok(())
        } else if fields.is_version_1() {
            self.check_signature(&fields)
        } else {
            return None;
        };
        Some(trusted.and_then(|()| fields.check_use(purpose, now)))
    }

    /// Whether any possible signer in a chain may only vouch for certain names.
    pub(super) fn constrain_names(&self, leaf: &[u8], others: &[CertificateDer<'_>]) -> bool {
        let mut chain = others.iter().map(|it| &it[..]).chain([leaf]);
        chain.any(|certificate| {
            CertificateFields::of(certificate).is_none_or(|fields| {
                fields.constrains_names()
                    || self.issuers_of(&fields).any(|it| it.1.constrains_names())
            })
        })
    }

    fn check_signature(&self, fields: &CertificateFields<'_>) -> Result<(), CertificateError> {
        let mut issuers = self.issuers_of(fields).map(|(_, issuer)| issuer);
        // Constraints are the library's to check, and it cannot read this certificate.
        match issuers.any(|it| !it.constrains_names() && it.has_signed(fields, &self.algorithms)) {
            true => Ok(()),
            false => Err(CertificateError::Other(OtherError(Arc::new(OldVersion)))),
        }
    }

    /// Returns the signer of a certificate unless that is a root; of several, the latest.
    fn intermediate_of(&self, certificate: &[u8]) -> Option<CertificateDer<'static>> {
        self.latest_signer(certificate, |signer| !signer.is_self_issued())
    }

    fn latest_signer(
        &self,
        certificate: &[u8],
        is_wanted: fn(&CertificateFields<'_>) -> bool,
    ) -> Option<CertificateDer<'static>> {
        let fields = CertificateFields::of(certificate)?;
        let signers = self.issuers_of(&fields).filter(|(_, issuer)| {
            is_wanted(issuer) && issuer.has_signed(&fields, &self.algorithms)
        });
        let latest = signers.max_by_key(|(_, issuer)| issuer.validity().1)?;
        Some(latest.0.clone())
    }

    /// Returns the authorities that have the name of a certificate's issuer.
    fn issuers_of(
        &self,
        fields: &CertificateFields<'_>,
    ) -> impl Iterator<Item = (&CertificateDer<'static>, CertificateFields<'_>)> {
        let all = self.certificates.iter();
        all.filter_map(|it| Some((it, CertificateFields::of(it)?)))
            .filter(|(_, issuer)| fields.is_issued_by(issuer))
    }
}
