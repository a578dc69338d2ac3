//! The TLS 1.3 handshake of a link, with raw public keys or with certificates.
//!
//! It only establishes that the other side owns what it shows. Whether that is to be trusted is
//! decided right afterwards, by `secure`: a refusal can then give its reason in words, which a TLS
//! alert cannot.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, ResolvesClientCert, Resumption};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme,
};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// Size of one read from the socket. By itself, rustls reads as little as 4 KiB at a time.
const READ_BYTES: usize = 32 << 10;

/// A connection after the handshake of TLS.
pub(super) type EncryptedStream = TlsStream<BufReader<TcpStream>>;

/// Both roles of this node in TLS, with what it shows to others.
pub(super) struct Endpoint {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl Endpoint {
    /// Creates an endpoint that shows and expects raw public keys.
    pub(super) fn with_raw_key(key: CertifiedKey) -> Result<Endpoint, rustls::Error> {
        let key = Arc::new(key);
        Endpoint::new(
            Arc::new(AlwaysResolvesClientRawPublicKeys::new(key.clone())),
            Arc::new(AlwaysResolvesServerRawPublicKeys::new(key)),
        )
    }

    /// Creates an endpoint that shows and expects certificates.
    pub(super) fn with_certificate(key: CertifiedKey) -> Result<Endpoint, rustls::Error> {
        let shown = Arc::new(SingleCertAndKey::from(key));
        Endpoint::new(shown.clone(), shown)
    }

    fn new(
        as_client: Arc<dyn ResolvesClientCert>,
        as_server: Arc<dyn ResolvesServerCert>,
    ) -> Result<Endpoint, rustls::Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = Arc::new(AnyOwner {
            algorithms: provider.signature_verification_algorithms,
            is_raw: as_server.only_raw_public_keys(),
        });
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(as_client);
        client.enable_sni = false;
        // Each connection proves anew who is there.
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(as_server);
        server.send_tls13_tickets = 0;
        Ok(Endpoint {
            connector: TlsConnector::from(Arc::new(client)),
            acceptor: TlsAcceptor::from(Arc::new(server)),
        })
    }

    pub(super) async fn connect(&self, stream: TcpStream) -> io::Result<EncryptedStream> {
        // This name is neither sent nor compared.
        let name = ServerName::try_from("node").expect("it is a valid name");
        let stream = BufReader::with_capacity(READ_BYTES, stream);
        Ok(self.connector.connect(name, stream).await?.into())
    }

    pub(super) async fn accept(&self, stream: TcpStream) -> io::Result<EncryptedStream> {
        let stream = BufReader::with_capacity(READ_BYTES, stream);
        Ok(self.acceptor.accept(stream).await?.into())
    }
}

/// Describes an error of TLS itself; `None` for one of the socket.
pub(super) fn describe(error: &io::Error) -> Option<String> {
    Some(match error.get_ref()?.downcast_ref()? {
        rustls::Error::DecryptError => {
            "a TLS record was replayed or changed on its way to this node".to_owned()
        }
        other => format!("TLS fails: {other}"),
    })
}

/// Accepts any key or certificate from its owner.
#[derive(Debug)]
struct AnyOwner {
    algorithms: WebPkiSupportedAlgorithms,
    is_raw: bool,
}

impl AnyOwner {
    fn verify(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if !self.is_raw {
            return verify_tls13_signature(message, shown, signature, &self.algorithms);
        }
        let key = SubjectPublicKeyInfoDer::from(shown.as_ref());
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }
}

/// The refusal of everything before TLS 1.3.
fn refuse_old() -> Result<HandshakeSignatureValid, rustls::Error> {
    Err(rustls::Error::General("links use TLS 1.3".to_owned()))
}

impl ServerCertVerifier for AnyOwner {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        refuse_old()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify(message, key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        self.is_raw
    }
}

impl ClientCertVerifier for AnyOwner {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        refuse_old()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify(message, key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        self.is_raw
    }
}
