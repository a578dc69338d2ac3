//! TLS for clients: from the settings and the files that they name to what the library needs.
//!
//! [`Tls`] holds the certificate that new connections are given. It changes as a whole: files that
//! cannot be used leave everything as it was, and connections that exist keep what they began with.
//! `peers` reads the files for links between nodes, and `client` those for import and export.
//! Not here: the connections themselves (`worker::tls_stream`).

mod authorities;
mod certificate;
mod ciphers;
pub mod client;
mod expiry;
mod files;
mod init_authority;
mod key;
mod master_credentials;
pub mod peers;
mod pem;
mod record_budget;
pub mod refusal;
mod sessions;
mod stamps;
mod verifier;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ServerConfig};

use certificate::{CertificateFields, Purpose};
pub use certificate::{common_name, first_certificate, validity_for_key};
pub use expiry::CertificateExpiry;
pub use init_authority::INIT_CA_ORGANIZATION;
pub use record_budget::RecordBudget;
pub use refusal::PlainText;
use sessions::Sessions;
pub use stamps::FileStamps;
use verifier::ClientVerifier;

use crate::clock;
use crate::config::{ClientAuth, TlsSettings};

/// Number of sessions that Redis keeps by default, which 0 stands for.
const SESSIONS: usize = 20_480;

/// Reason why the settings for TLS cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}{}: {reason}", shown(file))]
pub struct TlsError {
    /// The setting at fault.
    pub setting: &'static str,
    /// The file that it names, if that is at fault.
    pub file: Option<PathBuf>,
    pub reason: String,
}

fn shown(file: &Option<PathBuf>) -> String {
    let file = file.as_ref();
    file.map_or_else(String::new, |file| format!(" {}", file.display()))
}

/// The node's certificate, and its rules for clients.
#[derive(Default)]
pub struct Tls {
    current: ArcSwapOption<ServerConfig>,
    shown: ArcSwapOption<ShownChain>,
}

/// What clients verify.
struct ShownChain {
    /// With its root, if the node has that: clients also refuse a chain whose root has expired.
    certificates: Vec<CertificateDer<'static>>,
    /// `None` if the node does not have the CA of `bailiwick init`.
    is_signed_by_init: Option<bool>,
}

impl Tls {
    /// Reads the files that the settings name, and uses them for new connections.
    ///
    /// # Errors
    /// Something in them cannot be used. What was in force before still is.
    pub fn reload(&self, settings: &TlsSettings) -> Result<(), TlsError> {
        let (config, shown) = server_config(settings, self.current().is_some())?;
        self.current.store(Some(Arc::new(config)));
        self.shown.store(Some(Arc::new(shown)));
        Ok(())
    }

    /// When the certificate in use expires.
    #[must_use]
    pub fn expiry(&self) -> Option<CertificateExpiry> {
        CertificateExpiry::of(&self.shown.load().as_deref()?.certificates)
    }

    /// The certificate in use, in DER.
    #[must_use]
    pub fn certificate(&self) -> Option<Vec<u8>> {
        Some(self.shown.load().as_deref()?.certificates.first()?.to_vec())
    }

    /// Whether the certificate in use is valid for a host name or IP address.
    #[must_use]
    pub fn is_valid_for(&self, host: &str) -> bool {
        let shown = self.shown.load();
        let own = shown.as_deref().and_then(|it| it.certificates.first());
        let own = own.and_then(|it| ParsedCertificate::try_from(it).ok());
        own.zip(ServerName::try_from(host).ok())
            .is_some_and(|(own, name)| rustls::client::verify_server_name(&own, &name).is_ok())
    }

    /// Whether the CA of `bailiwick init` has signed the certificate in use; `None` if the node does
    /// not have that CA.
    #[must_use]
    pub fn is_signed_by_init(&self) -> Option<bool> {
        self.shown.load().as_deref()?.is_signed_by_init
    }

    /// Returns what a new connection needs; `None` if the node does without TLS.
    #[must_use]
    pub fn current(&self) -> Option<Arc<ServerConfig>> {
        self.current.load_full()
    }
}

fn server_config(
    settings: &TlsSettings,
    is_renewal: bool,
) -> Result<(ServerConfig, ShownChain), TlsError> {
    let of = |setting| move |reason| fault(setting, reason);
    let versions = ciphers::protocols(&settings.protocols).map_err(of("tls-protocols"))?;
    let mut suites = ciphers::for_tls13(&settings.ciphersuites).map_err(of("tls-ciphersuites"))?;
    suites.extend(ciphers::for_tls12(&settings.ciphers).map_err(of("tls-ciphers"))?);
    let provider = Arc::new(CryptoProvider {
        cipher_suites: suites,
        ..aws_lc_rs::default_provider()
    });
    let mut key = certified_key(settings, is_renewal)?;
    // A node that asks clients for no certificates can do without these files.
    let authorities = files::authorities(settings).unwrap_or_default();
    authorities.complete(&mut key.cert);
    let root_of_init = init_authority::read(settings).map(|it| it.root_of(&key.cert));
    let mut shown = ShownChain {
        certificates: key.cert.clone(),
        is_signed_by_init: root_of_init.as_ref().map(Option::is_some),
    };
    let root = authorities.root_of(&key.cert).or(root_of_init.flatten());
    shown.certificates.extend(root);
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions)
        .map_err(|error| fault("tls-protocols", error.to_string()))?;
    let builder = match verifier(settings, &provider)? {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.ignore_client_order = settings.prefer_server_ciphers;
    if settings.session_caching {
        let most = match settings.session_cache_size {
            0 => SESSIONS,
            most => most,
        };
        let lifetime = Duration::from_secs(settings.session_cache_timeout_s.into());
        config.session_storage = Arc::new(Sessions::new(most, lifetime));
    } else {
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok((config, shown))
}

/// Reads the node's certificate and its key.
fn certified_key(settings: &TlsSettings, is_renewal: bool) -> Result<CertifiedKey, TlsError> {
    let path = needed("tls-cert-file", &settings.cert_file)?;
    let certified = files::certified_key(
        ("tls-cert-file", path),
        ("tls-key-file", needed("tls-key-file", &settings.key_file)?),
        ("tls-key-file-pass", &settings.key_file_pass),
    )?;
    if let Some(reason) = fault_of_chain(&certified.cert) {
        let error = faulty("tls-cert-file", path, reason.to_owned());
        if is_renewal {
            return Err(error);
        }
        // At the start there is no better one, and the node's groups need it.
        tracing::warn!(%error, "clients will refuse the certificate");
    }
    Ok(certified)
}

/// Returns the rules for certificates of clients; `None` if they are not asked for any.
fn verifier(
    settings: &TlsSettings,
    provider: &Arc<CryptoProvider>,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsError> {
    if settings.auth_clients == ClientAuth::No {
        return Ok(None);
    }
    let authorities = files::authorities(settings)?;
    if authorities.is_empty() {
        let reason = "clients need certificates (yes is the default), so tls-ca-cert-file or \
                      tls-ca-cert-dir has to say who signs them; or set tls-auth-clients to no";
        return Err(fault("tls-auth-clients", reason.to_owned()));
    }
    let roots = Arc::new(authorities.roots.clone());
    let mut builder = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
    if settings.auth_clients == ClientAuth::Optional {
        builder = builder.allow_unauthenticated();
    }
    let usual = builder.build();
    let usual = usual.map_err(|error| fault("tls-auth-clients", error.to_string()))?;
    Ok(Some(Arc::new(ClientVerifier { authorities, usual })))
}

/// Returns the reason if clients would refuse a chain, whichever names and authorities they expect.
fn fault_of_chain(chain: &[CertificateDer<'_>]) -> Option<&'static str> {
    let own = CertificateFields::of(&chain[0])?;
    let refusal = own.check_use(Purpose::Server, now()).err();
    let has_expired = |it: &CertificateFields<'_>| it.validity().1 < clock::now_ms() / 1000;
    // Further up, clients may know another path than the chain's.
    let issuers = chain[1..].iter().filter_map(|it| CertificateFields::of(it));
    let issuers = Vec::from_iter(issuers.filter(|it| own.is_issued_by(it)));
    match refusal {
        Some(CertificateError::ExpiredContext { .. }) => {
            Some("the certificate has expired; renew it")
        }
        Some(CertificateError::NotValidYetContext { .. }) => {
            Some("the certificate is not valid yet; compare the clocks")
        }
        Some(_) => Some("the certificate lacks serverAuth in its extended key usage"),
        None if !issuers.is_empty() && issuers.iter().all(has_expired) => {
            Some("the certificate of its issuer has expired; renew the chain")
        }
        None => None,
    }
}

fn now() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(clock::now_ms().max(0).unsigned_abs()))
}

fn needed<'s>(setting: &'static str, path: &'s str) -> Result<&'s Path, TlsError> {
    match path {
        "" => Err(fault(setting, "TLS needs this file".to_owned())),
        path => Ok(Path::new(path)),
    }
}

fn fault(setting: &'static str, reason: String) -> TlsError {
    TlsError {
        setting,
        file: None,
        reason,
    }
}

fn faulty(setting: &'static str, file: &Path, reason: String) -> TlsError {
    TlsError {
        file: Some(file.to_owned()),
        ..fault(setting, reason)
    }
}
