//! Nodes and clients that use TLS.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rustls::{ClientConfig, ClientConnection, StreamOwned};

pub use bailiwick_harness::certificates::{Authority, Identity, NOW};
use bailiwick_harness::client::{Client, Stream};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{DEADLINE, Launch, Server};

/// Number of attempts to start a node on unused ports.
const ATTEMPTS: u32 = 8;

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
