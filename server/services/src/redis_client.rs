//! [`RedisClient`]: a blocking connection to a server that speaks Redis's protocol, for import,
//! export, status, following a master and the demo.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bailiwick_frame::put_request;
use bailiwick_frame::reply::{self, Resp2Frame};
use bailiwick_replication::uninterrupted;
use rustls::{ClientConnection, StreamOwned};

/// Timeout for connecting.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Size of a read, unless a reply is longer.
const READ_BYTES: usize = 64 * 1024;

/// A socket, with or without TLS.
trait ReadWrite: Read + Write {}

impl<T: Read + Write> ReadWrite for T {}

/// Invariant: `read[taken..]` are the bytes of replies that the caller has not asked for yet.
pub struct RedisClient {
    /// The socket under `stream`, for its options.
    socket: TcpStream,
    stream: Box<dyn ReadWrite>,
    read: Vec<u8>,
    taken: usize,
}

impl RedisClient {
    /// Connects to the first of the addresses that answers. Reads and writes fail after `timeout`.
    pub fn connect(addresses: impl ToSocketAddrs, timeout: Duration) -> io::Result<Self> {
        Self::connect_within(addresses, CONNECT_TIMEOUT, timeout)
    }

    /// The same, where each address has `patience` to answer.
    pub(crate) fn connect_within(
        addresses: impl ToSocketAddrs,
        patience: Duration,
        timeout: Duration,
    ) -> io::Result<Self> {
        let mut opened = Err(io::Error::new(
            ErrorKind::NotFound,
            "the name has no address",
        ));
        for address in addresses.to_socket_addrs()? {
            opened = opened.or_else(|_| TcpStream::connect_timeout(&address, patience));
        }
        let socket = opened?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        Ok(Self {
            stream: Box::new(socket.try_clone()?),
            socket,
            read: Vec::new(),
            taken: 0,
        })
    }

    /// Sets how long a read waits.
    pub fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(Some(timeout))
    }

    /// Makes a TLS handshake, and encrypts all that follows.
    pub(crate) fn encrypt(&mut self, mut session: ClientConnection) -> io::Result<()> {
        while session.is_handshaking() {
            session.complete_io(&mut self.socket)?;
        }
        self.stream = Box::new(StreamOwned::new(session, self.socket.try_clone()?));
        Ok(())
    }

    /// Sends encoded requests.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)?;
        self.stream.flush()
    }

    /// Sends one request.
    pub fn send(&mut self, words: &[&[u8]]) -> io::Result<()> {
        let mut request = Vec::new();
        put_request(&mut request, words.iter().copied());
        self.write(&request)
    }

    /// Returns the next reply.
    pub fn reply(&mut self) -> io::Result<Resp2Frame> {
        loop {
            let decoded = reply::decode_resp2(&self.read[self.taken..]);
            let malformed = |error| io::Error::new(ErrorKind::InvalidData, error);
            if let Some((frame, used)) = decoded.map_err(malformed)? {
                self.taken += used;
                return Ok(frame);
            }
            self.read.drain(..self.taken);
            self.taken = 0;
            let len = self.read.len();
            // A long reply is read in growing steps.
            self.read.resize(len + READ_BYTES.max(len / 2), 0);
            let got = uninterrupted(|| self.stream.read(&mut self.read[len..]));
            self.read.truncate(len + got.as_ref().unwrap_or(&0));
            if got? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Waits for bytes, and takes all that have arrived and fit, for a caller that decodes them
    /// itself and never calls [`Self::reply`]. Returns their number; 0 at the end of the stream.
    pub(crate) fn read_arrived(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut len = self.stream.read(buffer)?;
        // TLS yields one record at a time. An end of the stream is seen again by the next call.
        self.socket.set_nonblocking(true)?;
        while len < buffer.len()
            && let Ok(more @ 1..) = self.stream.read(&mut buffer[len..])
        {
            len += more;
        }
        self.socket.set_nonblocking(false)?;
        Ok(len)
    }
}
