//! `sentinel-port`: a port that behaves like a Redis Sentinel.
//!
//! Clients usually ask Sentinel without the password of the data, and some subscribe to all of its
//! channels. So these are not ordinary connections. **Invariant: this port reaches no key, no user
//! and no channel of the node, and changes nothing.**

mod events;
mod session;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_frame::{Encoder, Limits, Parser, Protocol, Requests};
use bailiwick_settings::open_files::Descriptor;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::listener::Acceptor;
use crate::node::Node;
use session::SentinelSession;

/// Maximum size of a request.
const REQUEST_MAX_BYTES: usize = 16 * 1024;
/// Maximum time for a TLS handshake, and for a client to take a reply.
const PATIENCE: Duration = Duration::from_secs(30);
/// Interval at which a subscriber's connection looks for changes.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// First byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// A socket with or without TLS.
trait SentinelSocket: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> SentinelSocket for T {}

/// Returns the function that serves this port of one node.
pub(crate) fn acceptor() -> Acceptor {
    // Each connection holds a reference, which counts them.
    let connections = Arc::new(());
    Arc::new(move |worker, stream| {
        let has_room = Arc::strong_count(&connections) <= worker.node.settings.load().max_clients;
        let Some(descriptor) = Descriptor::reserve().filter(|_| has_room) else {
            let _ = socket2::SockRef::from(&stream).send(b"-ERR max number of clients reached\r\n");
            return;
        };
        let (node, held) = (worker.node.clone(), (connections.clone(), descriptor));
        tokio::task::spawn_local(async move {
            // The end is not logged: clients come and go.
            let _ = run(&node, stream).await;
            drop(held);
        });
    })
}

/// Serves a client with or without TLS, as far as the node has such a port to send it to.
async fn run(node: &Node, mut stream: TcpStream) -> io::Result<()> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    let uses_tls = first == [TLS_HANDSHAKE];
    let session = SentinelSession::new(node, stream.local_addr()?, uses_tls);
    let settings = node.settings.load_full();
    match node.tls.current().filter(|_| settings.tls.is_on()) {
        Some(config) if uses_tls => {
            let handshake = TlsAcceptor::from(config).accept(stream);
            serve(session, &mut timeout(PATIENCE, handshake).await??).await
        }
        _ if !uses_tls && settings.has_plain_port() => serve(session, &mut stream).await,
        _ => {
            stream
                .write_all(b"-ERR use TLS here if and only if the port for clients does\r\n")
                .await
        }
    }
}

async fn serve(
    mut session: SentinelSession<'_>,
    socket: &mut dyn SentinelSocket,
) -> io::Result<()> {
    let (mut parser, mut requests) = (Parser::default(), Requests::default());
    let mut buffer = Vec::with_capacity(512);
    while !session.has_quit {
        let mut out = Vec::new();
        requests.clear();
        match parser.parse(&mut buffer, &Limits::default(), 1, &mut requests) {
            Ok(0) if buffer.len() < REQUEST_MAX_BYTES => tokio::select! {
                read = socket.read_buf(&mut buffer) => session.has_quit = read? == 0,
                () = tokio::time::sleep(WATCH_INTERVAL), if session.is_subscribed() => {}
            },
            Ok(0) | Err(_) => {
                let text = "ERR Protocol error: the request is malformed or too long";
                Encoder::new(&mut out, Protocol::Resp2).error(text);
                session.has_quit = true;
            }
            Ok(consumed) => {
                if !requests.is_empty() {
                    session.answer(requests.args(0, &buffer), &mut out);
                }
                buffer.drain(..consumed);
            }
        }
        session.report_changes(&mut out);
        timeout(PATIENCE, socket.write_all(&out)).await??;
        timeout(PATIENCE, socket.flush()).await??;
    }
    Ok(())
}
