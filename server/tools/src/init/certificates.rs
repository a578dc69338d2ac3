//! The certificate authority of a cluster, and the certificates that its nodes show to clients.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bailiwick_backup::moment::rough_span;
use bailiwick_settings::{clock, tls};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
};

const DAY: Duration = Duration::from_secs(86_400);
const AUTHORITY_DAYS: u32 = 3650;
/// Apple's systems refuse server certificates that are valid for more than 825 days.
const NODE_DAYS: u32 = 730;
/// The same key and name are signed again, so the certificates in use stay valid.
const EXTEND_AUTHORITY: &str = "extend ca.crt, and give it to all clients: openssl x509 -in ca.crt -key ca.key -days 3650 -out ca.crt";

/// A certificate and its private key, in PEM.
pub(super) struct KeyPairFiles {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// Signs the certificates of nodes.
///
/// Invariant: none of them outlasts its own, so the date of a node's certificate is when it stops
/// working.
pub(super) struct CertificateAuthority {
    pub(super) files: KeyPairFiles,
    /// The last second at which it is valid, since 1970.
    end_s: i64,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    pub(super) fn generate(cluster: &str) -> Result<Self> {
        let key = KeyPair::generate()?;
        let files = KeyPairFiles {
            certificate: authority_params(cluster).self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        };
        Self::load(cluster, files)
    }

    /// Takes the files that [`Self::generate`] has made for this cluster.
    pub(super) fn load(cluster: &str, files: KeyPairFiles) -> Result<Self> {
        let key = KeyPair::from_pem(&files.key)?;
        let validity = tls::validity_for_key(&files.certificate, &key.subject_public_key_info());
        let (start_s, end_s) =
            validity.context("it does not belong to the certificate beside it")?;
        let now_s = clock::now_ms() / 1000;
        ensure!(
            now_s < end_s,
            "its certificate has expired, so clients would refuse what it signs; {EXTEND_AUTHORITY}"
        );
        ensure!(
            start_s <= now_s,
            "its certificate is not valid yet; compare the clocks"
        );
        let issuer = Issuer::new(authority_params(cluster), key);
        Ok(Self {
            files,
            end_s,
            issuer,
        })
    }

    /// Returns a warning if the authority ends before a new certificate of a node would.
    pub(super) fn warning(&self) -> Option<String> {
        let left = Duration::from_secs((self.end_s - clock::now_ms() / 1000).unsigned_abs());
        (left < DAY * NODE_DAYS).then(|| {
            let left = rough_span(left);
            format!(
                "\nThe CA expires in {left}, and the new certificates with it; {EXTEND_AUTHORITY}\n"
            )
        })
    }

    /// Makes a key and a server certificate for these host names and IP addresses.
    pub(super) fn issue(&self, names: &[String]) -> Result<KeyPairFiles> {
        let mut params = params("Bailiwick node", NODE_DAYS);
        let end = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(self.end_s.unsigned_abs());
        params.not_after = params.not_after.min(end);
        params.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Python 3.13 and later demand it.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        Ok(KeyPairFiles {
            certificate: params.signed_by(&key, &self.issuer)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

fn authority_params(cluster: &str) -> CertificateParams {
    let mut params = params(cluster, AUTHORITY_DAYS);
    (params.distinguished_name).push(DnType::OrganizationName, tls::INIT_CA_ORGANIZATION);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params(common_name: &str, days: u32) -> CertificateParams {
    let since_1970 = Duration::from_millis(clock::now_ms().unsigned_abs());
    let now = rcgen::date_time_ymd(1970, 1, 1) + since_1970;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    // The clock of a client may be behind.
    params.not_before = now - DAY;
    params.not_after = now + DAY * days;
    params
}
