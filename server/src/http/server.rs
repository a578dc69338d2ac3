//! One HTTP connection, from the TLS handshake to its end.

use std::convert::Infallible;
use std::io;
use std::os::fd::AsRawFd as _;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_settings::open_files::{Descriptor, PROBES};
use bailiwick_settings::tls;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::body::BodyRoom;
use super::peer::HttpPeer;
use super::router;
use super::transport::Transport;
use crate::clients::hangups;
use crate::listener::Acceptor;
use crate::node::Shutdown;
use crate::worker::Worker;

/// Maximum size of the request line and the headers.
const HEAD_MAX_BYTES: usize = 64 * 1024;
/// Maximum time for which the rest of a refused request is read.
const LINGER: Duration = Duration::from_secs(2);
/// Maximum time for which a connection beyond `max-clients` is waited for.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// First byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

const NO_ROOM: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\
    content-length: 45\r\n\r\n{\"error\":\"ERR max number of clients reached\"}";
const USE_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n\
    {\"error\":\"ERR this port uses TLS: connect with https://, or see http-tls\"}";

/// Returns the function that serves the HTTP connections of one node.
pub(crate) fn acceptor() -> Acceptor {
    // Each connection holds a reference to one of them, which counts it.
    let (connections, probes) = (Arc::new(()), Arc::new(()));
    let room = Arc::<BodyRoom>::default();
    Arc::new(move |worker, stream| {
        let settings = worker.node.settings.load();
        if hangups::is_nearly_full(Arc::strong_count(&connections), settings.max_clients) {
            worker.node.clients.shed(
                settings
                    .max_clients
                    .saturating_sub(Arc::strong_count(&connections)),
            );
        }
        let has_room = Arc::strong_count(&connections) <= settings.max_clients;
        let descriptor = Descriptor::reserve().filter(|_| has_room);
        let is_probe = descriptor.is_none();
        if is_probe && Arc::strong_count(&probes) > PROBES {
            if !settings.http_uses_tls() {
                // Best effort: the refused client may have disconnected.
                let _ = SockRef::from(&stream).send(NO_ROOM);
            }
            return;
        }
        let counter = if is_probe { &probes } else { &connections };
        let held = (counter.clone(), descriptor);
        let (worker, room) = (worker.clone(), room.clone());
        tokio::task::spawn_local(async move {
            // The end is not logged: clients come and go.
            let _ = run(worker, room, stream, is_probe).await;
            drop(held);
        });
    })
}

/// Serves a connection. One that `is_probe` is beyond `max-clients`, and gets one health check.
async fn run(
    worker: Rc<Worker>,
    room: Arc<BodyRoom>,
    mut stream: TcpStream,
    is_probe: bool,
) -> io::Result<()> {
    let (settings, ends) = (
        worker.node.settings.load_full(),
        (stream.peer_addr()?, stream.local_addr()?),
    );
    let fd = stream.as_raw_fd();
    let patience = match is_probe {
        true => PROBE_TIMEOUT,
        false => Duration::from_secs(settings.http.timeout_s.into()),
    };
    // The kernel ends a connection whose client stops reading.
    let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(patience));
    if !settings.http_uses_tls() {
        let peer = HttpPeer::new(worker, room, Transport::new(stream), fd, ends);
        return serve(peer, patience, is_probe).await;
    }
    let mut first = [0];
    timeout(patience, stream.peek(&mut first)).await??;
    if first != [TLS_HANDSHAKE] {
        stream.write_all(USE_TLS).await?;
        return close(Transport::new(stream)).await;
    }
    let config = worker.node.tls.current().ok_or(io::ErrorKind::NotFound)?;
    let stream = timeout(patience, TlsAcceptor::from(config).accept(stream)).await?;
    let stream = stream.inspect_err(|error| tls::refusal::log(&ends.0.to_string(), error))?;
    let chain = stream.get_ref().1.peer_certificates();
    let common_name = chain.and_then(|chain| tls::common_name(chain.first()?));
    let budget = tls::RecordBudget::of(stream.get_ref().1.negotiated_cipher_suite());
    let mut peer = HttpPeer::new(
        worker,
        room,
        Transport::with_budget(stream, budget),
        fd,
        ends,
    );
    peer.common_name = common_name;
    serve(peer, patience, is_probe).await
}

async fn serve(peer: HttpPeer, patience: Duration, is_probe: bool) -> io::Result<()> {
    let transport = peer.transport.clone();
    {
        let _awaited = peer.worker.delay_shutdown();
        let mut orders = peer.node().shutdown_orders();
        let shutdown = async {
            let _ = orders.wait_for(|order| *order != Shutdown::No).await;
        };
        let service = service_fn(|request| async {
            let mut response = router::respond(&peer, request, is_probe).await;
            if transport.has_spent_budget() {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            Ok::<_, Infallible>(response)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(patience)
            .keep_alive(!is_probe)
            .half_close(true)
            .max_header_size(HEAD_MAX_BYTES)
            .max_buf_size(HEAD_MAX_BYTES)
            .serve_connection(TokioIo::new(transport.clone()), service);
        let mut connection = pin!(connection);
        tokio::select! {
            _ = connection.as_mut() => {}
            () = peer.memory.evicted() => return Ok(()),
            () = shutdown => {
                connection.as_mut().graceful_shutdown();
                let _ = connection.await;
            }
        }
    }
    drop(peer);
    close(transport).await
}

/// Discards what the client still sends. Closing a socket with unread bytes resets the connection,
/// and the client would lose the response that says why it was refused.
async fn close(mut transport: Transport) -> io::Result<()> {
    let drained = async {
        transport.shutdown().await?;
        tokio::io::copy(&mut transport, &mut tokio::io::sink()).await
    };
    timeout(LINGER, drained).await?.map(drop)
}
