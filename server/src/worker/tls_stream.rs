//! A TLS connection over a TCP socket, with the same behaviour towards its user as the socket
//! itself: received requests are appended to a buffer, and bytes count as written when the socket
//! has taken them.
//!
//! Encrypted bytes are read, decrypted and encrypted in a buffer that all connections of a thread
//! share. A connection only keeps what cannot be dealt with yet: a record that has not arrived
//! completely, and bytes for which the socket has no room. So an idle connection holds no buffer.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bailiwick_settings::tls::{PlainText, RecordBudget};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, InsufficientSizeError, UnbufferedStatus,
};
use tokio::io::{AsyncRead as _, AsyncWrite as _, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;

/// Size of the buffer of a thread. It bounds what a client can send before a message of the
/// handshake is complete.
const WIRE_BYTES: usize = 64 * 1024;
/// Number of bytes that are encrypted at once. With the overhead of their records, they have to fit
/// into the buffer.
const PIECE_BYTES: usize = 32 * 1024;
/// First byte of a connection that begins with a handshake.
const HANDSHAKE: u8 = 0x16;

thread_local! {
    static WIRE: RefCell<Vec<u8>> = RefCell::new(vec![0; WIRE_BYTES]);
}

/// A client's connection.
pub struct TlsStream {
    pub(crate) socket: TcpStream,
    session: UnbufferedServerConnection,
    /// The beginning of a record or message whose rest has not arrived.
    received: Vec<u8>,
    /// Requests that arrived together with the end of the handshake.
    early: Vec<u8>,
    /// Encrypted bytes that the socket has not taken yet.
    unsent: Vec<u8>,
    /// Number of plain bytes in `unsent` that their writer does not know to be written.
    accepted: usize,
    /// True if anything was received.
    has_begun: bool,
    /// True if nothing more will be received.
    has_ended: bool,
    pub(crate) budget: RecordBudget,
}

impl TlsStream {
    /// Creates the server's side of a connection.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn new(socket: TcpStream, config: Arc<ServerConfig>) -> Result<Self, rustls::Error> {
        Ok(Self {
            socket,
            session: UnbufferedServerConnection::new(config)?,
            received: Vec::new(),
            early: Vec::new(),
            unsent: Vec::new(),
            accepted: 0,
            has_begun: false,
            has_ended: false,
            budget: RecordBudget::UNLIMITED,
        })
    }

    /// Completes the handshake.
    ///
    /// # Errors
    /// The socket fails, or the two sides do not agree. In that case, the cause of the error is a
    /// [`rustls::Error`] or [`PlainText`].
    pub async fn accept(&mut self) -> io::Result<()> {
        let mut early = Vec::new();
        let outcome = poll_fn(|context| self.poll_accept(context, &mut early)).await;
        self.early = early;
        self.budget = RecordBudget::of(self.session.negotiated_cipher_suite());
        outcome
    }

    /// Ends the connection, and discards what the client still sends until it closes its side.
    /// Closing a socket with unread bytes would reset it, and the client could lose replies.
    pub(crate) async fn close(&mut self) -> io::Result<()> {
        self.notify_close();
        self.socket.shutdown().await?;
        tokio::io::copy(&mut self.socket, &mut tokio::io::sink())
            .await
            .map(drop)
    }

    /// Returns the certificate that the client has shown.
    pub fn client_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.session.peer_certificates()?.first()
    }

    /// Waits until there may be something to read.
    pub(crate) fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.early.is_empty() || self.has_ended {
            return Poll::Ready(Ok(()));
        }
        self.socket.poll_read_ready(context)
    }

    /// Appends received bytes to `out`, and returns their number; 0 if the client has finished.
    pub(crate) fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        out: &mut Vec<u8>,
    ) -> Poll<io::Result<usize>> {
        if !self.early.is_empty() {
            let early = std::mem::take(&mut self.early);
            out.extend_from_slice(&early);
            return Poll::Ready(Ok(early.len()));
        }
        let before = out.len();
        while out.len() == before && !self.has_ended {
            ready!(self.poll_decrypt(context, out))?;
            // Some messages of the protocol want an answer. If the socket has no room for it, this
            // task is woken up when it has.
            if let Poll::Ready(Err(error)) = self.poll_send(context) {
                return Poll::Ready(Err(error));
            }
        }
        Poll::Ready(Ok(out.len() - before))
    }

    /// Writes some bytes, and returns their number. As long as it is pending, it must be called
    /// with the same bytes.
    pub(crate) fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.poll_send(context))?;
            if self.accepted > 0 || bytes.is_empty() {
                return Poll::Ready(Ok(std::mem::take(&mut self.accepted)));
            }
            let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
            self.encrypt(context, piece)?;
            self.budget.spend(piece.len());
            self.accepted = piece.len();
        }
    }

    fn poll_accept(
        &mut self,
        context: &mut Context<'_>,
        early: &mut Vec<u8>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_send(context))?;
            if !self.session.is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            if self.has_ended {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            let decrypted = ready!(self.poll_decrypt(context, early));
            if decrypted.is_err() {
                // Tell the client why, if there is room.
                let _ = self.poll_send(context)?;
                return Poll::Ready(decrypted);
            }
        }
    }

    /// Sends encrypted bytes that are left over.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut sent = 0;
        let outcome = loop {
            if sent == self.unsent.len() {
                break Poll::Ready(Ok(()));
            }
            match Pin::new(&mut self.socket).poll_write(context, &self.unsent[sent..]) {
                Poll::Ready(Ok(0)) => {
                    break Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                Poll::Ready(Ok(count)) => sent += count,
                Poll::Ready(Err(error)) => break Poll::Ready(Err(error)),
                Poll::Pending => break Poll::Pending,
            }
        };
        if sent == self.unsent.len() {
            self.unsent = Vec::new();
        } else {
            self.unsent.drain(..sent);
        }
        outcome
    }

    /// Reads once from the socket, and appends what that completes to `out`.
    fn poll_decrypt(
        &mut self,
        context: &mut Context<'_>,
        out: &mut Vec<u8>,
    ) -> Poll<io::Result<()>> {
        WIRE.with_borrow_mut(|wire| {
            let held = self.received.len();
            wire[..held].copy_from_slice(&self.received);
            let mut buffer = ReadBuf::new(&mut wire[held..]);
            ready!(Pin::new(&mut self.socket).poll_read(context, &mut buffer))?;
            let length = held + buffer.filled().len();
            if length == held {
                self.has_ended = true;
                return Poll::Ready(Ok(()));
            }
            if !std::mem::replace(&mut self.has_begun, true) && wire[0] != HANDSHAKE {
                return Poll::Ready(Err(invalid(PlainText)));
            }
            let wire = &mut wire[..length];
            let done = self.process(wire, out).map_err(invalid)?;
            self.received = wire[done..].to_vec();
            Poll::Ready(Ok(()))
        })
    }

    /// Processes received records, and returns the number of bytes that are not needed any more.
    fn process(&mut self, wire: &mut [u8], out: &mut Vec<u8>) -> Result<usize, rustls::Error> {
        let mut done = 0;
        loop {
            let UnbufferedStatus { mut discard, state } =
                self.session.process_tls_records(&mut wire[done..]);
            let is_over = match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record?;
                        discard += record.discard;
                        out.extend_from_slice(record.payload);
                    }
                    false
                }
                Ok(ConnectionState::EncodeTlsData(data)) => {
                    append(&mut self.unsent, data)?;
                    false
                }
                Ok(ConnectionState::TransmitTlsData(data)) => {
                    data.done();
                    false
                }
                Ok(ConnectionState::PeerClosed) => {
                    self.has_ended = true;
                    false
                }
                Ok(ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_)) => true,
                Ok(_) => {
                    self.has_ended = true;
                    true
                }
                Err(error) => {
                    self.take_alert();
                    return Err(error);
                }
            };
            done += discard;
            if is_over {
                return Ok(done);
            }
        }
    }

    /// Moves the message that explains an error to the bytes for the client.
    fn take_alert(&mut self) {
        // As long as there is something to send, no received bytes are looked at.
        while self.session.wants_write() {
            let state = self.session.process_tls_records(&mut []).state;
            let Ok(ConnectionState::EncodeTlsData(data)) = state else {
                return;
            };
            if append(&mut self.unsent, data).is_err() {
                return;
            }
        }
    }

    /// Encrypts bytes, and sends as much of them as the socket takes.
    fn encrypt(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> io::Result<()> {
        self.answer()?;
        WIRE.with_borrow_mut(|wire| {
            let state = self.session.process_tls_records(&mut self.received).state;
            let Ok(ConnectionState::WriteTraffic(mut traffic)) = state else {
                return Err(io::ErrorKind::NotConnected.into());
            };
            let length = traffic.encrypt(bytes, wire).map_err(invalid)?;
            // What is left over has to go first.
            let sent = if self.unsent.is_empty() {
                match Pin::new(&mut self.socket).poll_write(context, &wire[..length]) {
                    Poll::Ready(sent) => sent?,
                    Poll::Pending => 0,
                }
            } else {
                0
            };
            self.unsent.extend_from_slice(&wire[sent..length]);
            Ok(())
        })
    }

    /// Takes messages that the protocol wants to send before anything else.
    fn answer(&mut self) -> io::Result<()> {
        if self.session.wants_write() {
            let mut received = std::mem::take(&mut self.received);
            let mut early = std::mem::take(&mut self.early);
            let done = self.process(&mut received, &mut early).map_err(invalid)?;
            self.received = received.split_off(done);
            self.early = early;
        }
        Ok(())
    }

    /// Tells the client that the connection ends here, and was not cut off. Best effort: the client
    /// may have gone, or the socket may have no room.
    fn notify_close(&mut self) {
        const ALERT_BYTES: usize = 64;
        if self.session.is_handshaking() || !self.unsent.is_empty() || self.answer().is_err() {
            return;
        }
        let state = self.session.process_tls_records(&mut self.received).state;
        if let Ok(ConnectionState::WriteTraffic(mut traffic)) = state {
            let mut alert = [0; ALERT_BYTES];
            if let Ok(length) = traffic.queue_close_notify(&mut alert) {
                let _ = self.socket.try_write(&alert[..length]);
            }
        }
    }
}

impl Drop for TlsStream {
    fn drop(&mut self) {
        self.notify_close();
    }
}

/// Appends a message of the protocol to the bytes for the client.
fn append(
    unsent: &mut Vec<u8>,
    mut data: EncodeTlsData<'_, rustls::server::ServerConnectionData>,
) -> Result<(), rustls::Error> {
    let before = unsent.len();
    let length = match data.encode(&mut []) {
        Ok(length) => length,
        Err(EncodeError::InsufficientSize(InsufficientSizeError { required_size })) => {
            unsent.resize(before + required_size, 0);
            let encoded = data.encode(&mut unsent[before..]);
            encoded.map_err(|error| rustls::Error::General(error.to_string()))?
        }
        Err(error) => return Err(rustls::Error::General(error.to_string())),
    };
    unsent.truncate(before + length);
    Ok(())
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
