//! Certificates for tests, and nodes that use them.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use bailiwick_harness::client::{Client, Stream};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{DEADLINE, Directory, Launch, Server, directory};

/// Number of attempts to start a node on unused ports.
const ATTEMPTS: u32 = 8;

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

/// Connects by TLS. What the handshake brings shows when something is read.
///
/// # Errors
/// No server listens at the address.
pub fn connect(address: SocketAddr, config: &Arc<ClientConfig>) -> Result<Client> {
    let socket = TcpStream::connect(address).context("cannot connect by TLS")?;
    socket.set_nodelay(true)?;
    let session = ClientConnection::new(config.clone(), address.ip().into())?;
    let stream = Encrypted(StreamOwned::new(session, socket));
    stream.set_timeout(DEADLINE)?;
    Ok(Client::over(Box::new(stream)))
}

/// The client's side of a connection.
struct Encrypted(StreamOwned<ClientConnection, TcpStream>);

impl Read for Encrypted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Encrypted {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Stream for Encrypted {
    fn shut_writing(&self) -> io::Result<()> {
        self.0.sock.shut_writing()
    }

    fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.0.sock.set_timeout(timeout)
    }
}

/// A node with a port for TLS, beside the plain one.
pub struct TlsNode {
    /// The process.
    pub server: Server,
    /// Address for clients that use TLS.
    pub address: SocketAddr,
    /// The authority that signed the node's certificate, and signs those of clients.
    pub authority: Authority,
}

impl TlsNode {
    /// Starts a node that has more arguments.
    ///
    /// # Errors
    /// It does not start.
    pub fn start(arguments: &[&str]) -> Result<Self> {
        let authority = Authority::new()?;
        let identity = authority.sign("node", NOW)?;
        for attempt in 1.. {
            let (plain, address) = (free_address()?, free_address()?);
            let port = address.port().to_string();
            let launch = Launch::unsynced()?.at(plain).args(["--tls-port", &port]);
            let launch = launch.args(identity.arguments(&authority.file()));
            match launch.args(arguments).start() {
                Ok(server) => {
                    return Ok(Self {
                        server,
                        address,
                        authority,
                    });
                }
                // Another process was faster.
                Err(error) if attempt < ATTEMPTS && format!("{error:#}").contains("in use") => {}
                Err(error) => return Err(error),
            }
        }
        unreachable!("the last attempt returns")
    }

    /// Connects without a certificate.
    ///
    /// # Errors
    /// The node does not listen.
    pub fn connect(&self) -> Result<Client> {
        self.connect_as(None)
    }

    /// Connects with a certificate, if there is one.
    ///
    /// # Errors
    /// The node does not listen.
    pub fn connect_as(&self, identity: Option<&Identity>) -> Result<Client> {
        let config = self.authority.client(identity)?;
        connect(self.address, &config)
    }
}
