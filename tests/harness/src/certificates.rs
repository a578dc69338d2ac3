//! Authorities, and the certificates that they sign.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::server::{Directory, directory};

/// Years in which a certificate is valid.
pub type Years = (i32, i32);

/// Years around the present.
pub const NOW: Years = (2000, 2100);

/// An authority that signs certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    directory: Directory,
}

/// A certificate and its key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// File of the certificate.
    pub certificate: PathBuf,
    /// File of its key.
    pub key: PathBuf,
}

impl Authority {
    /// Creates an authority.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn new() -> Result<Self> {
        Self::valid_in(NOW)
    }

    /// Creates an authority whose own certificate is valid in these years.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn valid_in((from, until): Years) -> Result<Self> {
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(from, 1, 1);
        params.not_after = date_time_ymd(until, 1, 1);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(
            DnType::CommonName,
            format!("Authority {}", fastrand::u64(..)),
        );
        let key = KeyPair::generate()?;
        let directory = directory()?;
        let certificate = params.self_signed(&key)?;
        fs::write(directory.path().join("ca.crt"), certificate.pem())?;
        Ok(Self {
            issuer: Issuer::new(params, key),
            directory,
        })
    }

    /// File of the authority's own certificate.
    #[must_use]
    pub fn file(&self) -> PathBuf {
        self.directory.path().join("ca.crt")
    }

    /// Signs a certificate for this machine, with this common name.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn sign(&self, common_name: &str, years: Years) -> Result<Identity> {
        self.sign_for(&["localhost", "127.0.0.1"], common_name, years)
    }

    /// Signs a certificate for these hosts.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn sign_for(
        &self,
        hosts: &[&str],
        common_name: &str,
        (from, until): Years,
    ) -> Result<Identity> {
        let names: Vec<_> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names)?;
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.not_before = date_time_ymd(from, 1, 1);
        params.not_after = date_time_ymd(until, 1, 1);
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        let name = fastrand::u64(..);
        let path = |extension: &str| self.directory.path().join(format!("{name}.{extension}"));
        let identity = Identity {
            certificate: path("crt"),
            key: path("key"),
        };
        fs::write(&identity.certificate, certificate.pem())?;
        fs::write(&identity.key, key.serialize_pem())?;
        Ok(identity)
    }

    /// Returns what a client needs that trusts this authority, and shows a certificate if it has
    /// one.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn client(&self, identity: Option<&Identity>) -> Result<Arc<ClientConfig>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.file())?)?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        Ok(Arc::new(match identity {
            None => builder.with_no_client_auth(),
            Some(identity) => {
                let chain = vec![CertificateDer::from_pem_file(&identity.certificate)?];
                builder
                    .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&identity.key)?)?
            }
        }))
    }
}

impl Identity {
    /// Returns the arguments with which a node uses this certificate, and this authority for those
    /// of clients.
    #[must_use]
    pub fn arguments(&self, authority: &Path) -> Vec<String> {
        let shown = |path: &Path| path.display().to_string();
        [
            ("--tls-cert-file", shown(&self.certificate)),
            ("--tls-key-file", shown(&self.key)),
            ("--tls-ca-cert-file", shown(authority)),
        ]
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .collect()
    }
}
