//! Calls: one request and one reply on the peer port, between nodes that have no link.
//!
//! A link needs both nodes to know each other's number and address. A node that joins, or that has
//! moved, makes a call first. Calls are always encrypted, and both sides prove their keys and the
//! cluster's secret or a password as they do for a link (`secure`).
//!
//! ```text
//! caller: OPENING    called: MAGIC, its offer u8    caller: its offer u8
//! TLS and proofs; then the request and the reply, each after its length u32
//! ```
//!
//! The opening is also a harmless command, so the answer tells a port for clients from a peer port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::handshake::HEAD_BYTES;
use super::hub::Hub;
use super::key::KEY_BYTES;
use super::policy::Policy;
use super::secure::{CallPartner, HAS_CERTIFICATE, Insecure, PROVES_PASSWORDS, Security, Side};
use super::tls::EncryptedStream;
use super::types::LinkSecurity;
use crate::net;

/// What a caller sends in place of the head of a handshake.
pub(super) const OPENING: &[u8; HEAD_BYTES] = b"PING bw-call-1\r\n";
const MAGIC: &[u8; 7] = b"BWCALL1";
/// Maximum size of a request or a reply.
const MESSAGE_BYTES_MAX: u32 = 16 << 20;
/// Maximum time for reaching the other node and for the proofs.
const OPEN_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum time for request and reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// A request or a reply.
#[derive(Debug)]
pub struct CallMessage {
    /// The key that its sender has proved to own.
    pub key: [u8; KEY_BYTES],
    /// False if its sender has not passed the [`Gate`](super::Gate): then it is a stranger, unless
    /// the key is known.
    pub is_proved: bool,
    pub payload: Vec<u8>,
}

impl CallMessage {
    fn of(CallPartner { key, is_proved }: CallPartner, payload: Vec<u8>) -> CallMessage {
        CallMessage {
            key,
            is_proved,
            payload,
        }
    }
}

/// A call that waits for its reply. Dropping it hangs up.
pub struct IncomingCall {
    pub request: CallMessage,
    reply: oneshot::Sender<Vec<u8>>,
}

impl IncomingCall {
    /// Sends the reply, unless the caller has gone.
    pub fn reply(self, payload: Vec<u8>) {
        let _ = self.reply.send(payload);
    }
}

/// The reason why a call has no reply.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Another attempt may succeed.
    #[error(transparent)]
    Broken(#[from] io::Error),
    /// The other side speaks Redis's protocol.
    #[error("this is a port for clients")]
    ClientPort,
    /// One side does not accept the other.
    #[error("{0}")]
    Refused(String),
}

impl From<Insecure> for CallError {
    fn from(insecure: Insecure) -> CallError {
        match insecure {
            Insecure::Broken(error) => CallError::Broken(error),
            Insecure::RefusedHere(reason) | Insecure::RefusedThere(reason) => {
                CallError::Refused(reason)
            }
        }
    }
}

/// Calls the node at the first of its addresses that answers. Blocks, for a bounded time.
///
/// # Errors
/// Nobody answers there as a node does, or the two nodes do not accept each other.
pub fn call(
    addresses: &[SocketAddr],
    own: &LinkSecurity,
    request: &[u8],
) -> Result<CallMessage, CallError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let opened = timeout(OPEN_TIMEOUT, open(addresses, own)).await;
        let (mut stream, called) = opened.map_err(io::Error::from)??;
        let exchange = timeout(REPLY_TIMEOUT, async {
            write(&mut stream, request).await?;
            read(&mut stream).await
        });
        let payload = exchange.await.map_err(io::Error::from)??;
        Ok(CallMessage::of(called, payload))
    })
}

async fn open(
    addresses: &[SocketAddr],
    own: &LinkSecurity,
) -> Result<(EncryptedStream, CallPartner), CallError> {
    let (mut stream, magic) = net::first_to_answer(addresses.iter().copied(), knock).await?;
    let refuse = |reason: &str| Err(CallError::Refused(reason.to_owned()));
    match &magic {
        MAGIC => {}
        [b'$' | b'-', ..] => return Err(CallError::ClientPort),
        [b'B', b'W', ..] => return refuse("that node runs another version; upgrade it first"),
        _ => return refuse("this is neither a node's peer port nor its port without TLS"),
    }
    let certificates = own.certificates.as_deref();
    let theirs = stream.read_u8().await?;
    let offer = certificates.map_or(0, |_| HAS_CERTIFICATE) | theirs & PROVES_PASSWORDS;
    let offers = [offer, theirs];
    stream.write_u8(offers[0]).await?;
    let security = Security::new(own).map_err(io::Error::other)?;
    let secured = security.secure_call(stream, Side::Dialer, certificates, offers);
    Ok(secured.await?)
}

/// Sends the opening, and returns the start of the answer. A connection alone proves nothing: a node
/// that has yet to join listens without answering, and may be the caller itself.
async fn knock(address: SocketAddr) -> io::Result<(TcpStream, [u8; MAGIC.len()])> {
    let mut stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    stream.write_all(OPENING).await?;
    let mut magic = [0; MAGIC.len()];
    stream.read_exact(&mut magic).await?;
    Ok((stream, magic))
}

/// Answers a connection that has sent the opening.
pub(super) async fn answer(
    hub: &Arc<Hub>,
    policy: &Policy,
    mut stream: TcpStream,
) -> Result<(), CallError> {
    let certificates = policy.certificates.as_deref();
    let open = timeout(OPEN_TIMEOUT, async {
        let own = certificates.map_or(PROVES_PASSWORDS, |_| HAS_CERTIFICATE);
        stream.write_all(&[&MAGIC[..], &[own]].concat()).await?;
        let offers = [stream.read_u8().await?, own];
        (hub.security)
            .secure_call(stream, Side::Listener, certificates, offers)
            .await
    });
    let (mut stream, caller) = open.await.map_err(io::Error::from)??;
    let exchange = timeout(REPLY_TIMEOUT, async {
        let payload = read(&mut stream).await?;
        let (request, (reply, replied)) = (CallMessage::of(caller, payload), oneshot::channel());
        hub.events.called(IncomingCall { request, reply });
        write(&mut stream, &replied.await.map_err(io::Error::other)?).await
    });
    Ok(exchange.await.map_err(io::Error::from)??)
}

async fn write(stream: &mut EncryptedStream, payload: &[u8]) -> io::Result<()> {
    stream.write_u32_le(payload.len() as u32).await?;
    stream.write_all(payload).await?;
    stream.flush().await
}

async fn read(stream: &mut EncryptedStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u32_le().await?;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::other("the message is too long"));
    }
    let mut payload = vec![0; length as usize];
    stream.read_exact(&mut payload).await?;
    Ok(payload)
}
