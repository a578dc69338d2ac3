//! The operator's own certificates for links: this node's, and the rules for those of others.
//!
//! A node's certificate must be signed by one of the authorities and be valid for that node's name.
//! Every node both opens and accepts connections, so it must be good for clients and for servers.
//! Not here: files, and lists of revoked certificates.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bailiwick_frame::KnownError;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, RootCertStore};

use super::tls::Endpoint;
use crate::NodeId;

/// This node's certificate, and what it expects of those of other nodes.
pub struct Certificates {
    pub(super) endpoint: Endpoint,
    pub(super) are_required: bool,
    own: Vec<CertificateDer<'static>>,
    authorities: Arc<RootCertStore>,
    names: BTreeMap<NodeId, ServerName<'static>>,
    of_servers: Arc<WebPkiServerVerifier>,
    of_clients: Arc<dyn ClientCertVerifier>,
}

impl Certificates {
    /// Prepares certificates for connections. Unless they `are_required`, nodes without any are
    /// known by their keys alone.
    ///
    /// # Errors
    /// There is no authority.
    pub fn new(
        own: CertifiedKey,
        authorities: RootCertStore,
        names: BTreeMap<NodeId, ServerName<'static>>,
        are_required: bool,
    ) -> Result<Certificates, Error> {
        let (authorities, provider) = (
            Arc::new(authorities),
            Arc::new(aws_lc_rs::default_provider()),
        );
        let of_servers =
            WebPkiServerVerifier::builder_with_provider(authorities.clone(), provider.clone());
        let of_clients = WebPkiClientVerifier::builder_with_provider(authorities.clone(), provider);
        let unusable = |error: VerifierBuilderError| Error::General(error.to_string());
        Ok(Certificates {
            own: own.cert.clone(),
            endpoint: Endpoint::with_certificate(own)?,
            are_required,
            authorities,
            names,
            of_servers: of_servers.build().map_err(unusable)?,
            of_clients: of_clients.build().map_err(unusable)?,
        })
    }

    /// This node's certificate, followed by those between it and the authority.
    #[must_use]
    pub fn own_chain(&self) -> &[CertificateDer<'static>] {
        &self.own
    }

    /// Checks the certificate of this node, whose id is `node`, as other nodes will.
    ///
    /// # Errors
    /// The reason why they will refuse it.
    pub fn check_own(&self, node: NodeId) -> Result<(), String> {
        self.check(node, None, &self.own)
    }

    /// Checks the chain of a node whose name is not known yet; its links will check that.
    pub(super) fn check_issuer(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        let (first, rest) = chain.split_first().ok_or("no certificate is shown")?;
        let checked = self
            .of_clients
            .verify_client_cert(first, rest, UnixTime::now());
        checked.map(drop).map_err(|error| {
            format!(
                "the certificate of one of the two nodes {}",
                fault(&error, "")
            )
        })
    }

    /// Checks the chain that a node shows, which may have `announced` its name.
    pub(super) fn check(
        &self,
        node: NodeId,
        announced: Option<&str>,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), String> {
        let announced = announced.and_then(|name| ServerName::try_from(name).ok());
        let Some(name) = self.names.get(&node).or(announced.as_ref()) else {
            return Err(format!("node {node} is no longer in the cluster file"));
        };
        let Some((first, rest)) = chain.split_first() else {
            return Err(format!("node {node} shows no certificate"));
        };
        let now = UnixTime::now();
        self.of_servers
            .verify_server_cert(first, rest, name, &[], now)
            .and_then(|_| self.of_clients.verify_client_cert(first, rest, now))
            .map(drop)
            .map_err(|error| {
                format!(
                    "the certificate of node {node} {}",
                    fault(&error, &name.to_str())
                )
            })
    }

    /// Whether every certificate of `node` that the `earlier` rules accept is accepted by these.
    pub(super) fn trust_as_much_as(&self, earlier: &Certificates, node: NodeId) -> bool {
        let is_kept = |root| self.authorities.roots.contains(root);
        earlier.authorities.roots.iter().all(is_kept)
            && self.names.get(&node) == earlier.names.get(&node)
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates")
            .field("are_required", &self.are_required)
            .finish_non_exhaustive()
    }
}

/// Says what is wrong with a certificate. The text does not depend on the time, because a refusal
/// is logged again whenever its reason changes.
fn fault(error: &Error, name: &str) -> String {
    use CertificateError as E;
    let Error::InvalidCertificate(error) = error else {
        return format!("is refused: {error}");
    };
    let text = match error {
        E::Expired | E::ExpiredContext { .. } => "has expired; renew it",
        E::NotValidYet | E::NotValidYetContext { .. } => "is not valid yet; compare the clocks",
        E::UnknownIssuer | E::BadSignature => {
            "is signed by none of the authorities in ca-cert-file of [peer-tls]"
        }
        E::NotValidForName | E::NotValidForNameContext { .. } => {
            return format!("is not made for {name}, which must be in its subjectAltName");
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "needs both serverAuth and clientAuth in its extended key usage"
        }
        E::Other(error) if KnownError::AuthorityAsCertificate.matches(&error.to_string()) => {
            "is that of an authority; make one with -addext basicConstraints=critical,CA:FALSE"
        }
        other => return format!("is refused: {other}"),
    };
    text.to_owned()
}
