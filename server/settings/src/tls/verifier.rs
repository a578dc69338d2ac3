//! What the library asks during a handshake: whether a client's or a server's certificate is
//! trusted, and whether the peer has its key.
//!
//! A server's certificate must be made for the expected name. As with OpenSSL, its common name
//! counts only if it has no `subjectAltName`.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::authorities::Authorities;
use super::certificate::{CertificateFields, Purpose, common_name};

/// The rules for certificates of clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) authorities: Authorities,
    /// The library's verifier for the same authorities.
    pub(super) usual: Arc<dyn ClientCertVerifier>,
}

/// The rules for the certificate of a server.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) authorities: Authorities,
    /// The name that it must have. `None` accepts any certificate from its owner, for `--insecure`.
    pub(super) name: Option<String>,
}

/// The methods that the library's traits for clients and for servers have in common.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.authorities.algorithms;
            verify_tls12(message, certificate, signature, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.authorities.algorithms;
            verify_tls13(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.authorities.algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.usual.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.usual.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.authorities.verify_unusual(leaf, Purpose::Client, now) {
            Some(verdict) => Ok(verdict.map(|()| ClientCertVerified::assertion())?),
            None => self.usual.verify_client_cert(leaf, intermediates, now),
        }
    }

    signature_methods!();
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        sent_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (authorities, Some(name)) = (&self.authorities, &self.name) else {
            return Ok(ServerCertVerified::assertion());
        };
        match authorities.verify_unusual(leaf, Purpose::Server, now) {
            Some(verdict) => verdict?,
            None => verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(leaf)?,
                &authorities.roots,
                intermediates,
                now,
                authorities.algorithms.all,
            )?,
        }
        // The library has not compared the common name with constraints of the signers.
        let counts = CertificateFields::of(leaf).is_some_and(|it| !it.has_alternative_names())
            && !authorities.constrain_names(leaf, intermediates);
        match common_name(leaf).filter(|_| counts) {
            Some(own) if is_name_of(&own, name) => {}
            Some(own) => Err(CertificateError::NotValidForNameContext {
                expected: sent_name.to_owned(),
                presented: vec![format!("CommonName({own:?})")],
            })?,
            None => {
                let name = ServerName::try_from(name.as_str());
                let name = name.map_err(|_| CertificateError::NotValidForName)?;
                verify_server_name(&ParsedCertificate::try_from(leaf)?, &name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

/// Whether a common name stands for a name. A `*` stands for the first label of a host.
fn is_name_of(common_name: &str, name: &str) -> bool {
    let is_host = matches!(ServerName::try_from(name), Ok(ServerName::DnsName(_)));
    let domain = common_name
        .strip_prefix("*.")
        .filter(|it| is_host && it.contains('.'));
    match domain.zip(name.split_once('.')) {
        Some((domain, (_, rest))) => domain.eq_ignore_ascii_case(rest),
        None => common_name.eq_ignore_ascii_case(name),
    }
}

fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(fields) = CertificateFields::of(certificate).filter(CertificateFields::is_version_1)
    else {
        return crypto::verify_tls12_signature(message, certificate, signature, algorithms);
    };
    let of_scheme = algorithms
        .mapping
        .iter()
        .filter(|it| it.0 == signature.scheme);
    let mut candidates = of_scheme.flat_map(|it| it.1);
    match candidates.any(|it| fields.key_verifies(*it, message, signature.signature())) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(fields) = CertificateFields::of(certificate).filter(CertificateFields::is_version_1)
    else {
        return crypto::verify_tls13_signature(message, certificate, signature, algorithms);
    };
    let key = fields.key_info().into();
    crypto::verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_in_a_common_name_stands_for_one_label_of_a_host() {
        for (common_name, name, expected) in [
            ("Redis.Example.com", "redis.example.com", true),
            ("Server only", "Server only", true),
            ("*.example.com", "redis.example.com", true),
            ("*.example.com", "a.redis.example.com", false),
            ("*.example.com", "example.com", false),
            ("*.com", "example.com", false),
            ("*.0.0.1", "127.0.0.1", false),
        ] {
            assert_eq!(is_name_of(common_name, name), expected, "{name}");
        }
    }
}
