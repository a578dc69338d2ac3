//! Listening sockets: one for each thread and address, all on the same port; and optionally a Unix
//! socket that all threads share. The kernel spreads connections over the threads (`SO_REUSEPORT`).

use std::ffi::CString;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, chown};
use std::os::unix::net::UnixListener as StdUnixListener;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use std::{fs, io};

use bailiwick_directory::cluster_file::Port;
use bailiwick_group::attention::Condition;
use bailiwick_replication::net::is_unavailable;
use bailiwick_runtime::Task;
use bailiwick_settings::clock;
use bailiwick_settings::config::{BindAddress, Settings};
use socket2::{Domain, Protocol, SockAddr, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::task::{JoinHandle, spawn_local};

use crate::connection::{self, Ends};
use crate::node::Addresses;
use crate::worker::{Stream, TlsStream, Worker};

/// Pause after an accept that failed because a resource is exhausted, so that the thread does not
/// spin meanwhile.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Minimum time between two log lines about such failures.
const TOLD_EVERY_MS: i64 = 10_000;
/// Time of the last such line, on the monotonic clock.
static TOLD_MS: AtomicI64 = AtomicI64::new(i64::MIN);

/// Time after the start for which clients wait to be accepted while the node loads. As with Redis,
/// they learn that it is loading only if it takes longer.
const QUICK_LOAD: Duration = Duration::from_millis(500);
/// Interval between checks that the load is complete.
const LOAD_POLL: Duration = Duration::from_millis(1);

/// The node cannot listen on an address.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}{}", hint(source))]
pub struct ListenError {
    /// The address, or the path.
    pub address: String,
    pub source: io::Error,
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "; another server has it: choose another port or --unixsocket, in a cluster in its file"
        }
        io::ErrorKind::PermissionDenied => "; ports below 1024 need privileges, choose --port",
        io::ErrorKind::AddrNotAvailable => "; this machine does not have this address, see --bind",
        _ => "",
    }
}

/// A function that takes over accepted connections that are not those of ordinary clients.
pub type Acceptor = Arc<dyn Fn(&Rc<Worker>, TcpStream) + Send + Sync>;

/// A socket that a thread accepts clients from.
pub enum Listener {
    /// A TCP socket.
    Tcp(Port, StdListener),
    /// A Unix socket.
    Unix(StdUnixListener),
    /// A TCP socket for HTTP or for clients of Sentinel.
    Delegated(Acceptor, StdListener),
}

/// The sockets of all threads.
pub struct Listeners {
    /// For each thread, one socket for each address.
    pub by_thread: Vec<Vec<Listener>>,
    /// The addresses, with the actual ports.
    pub addresses: Addresses,
}

impl Listeners {
    /// Binds all addresses for all threads.
    pub fn bind(settings: &Settings) -> Result<Self, ListenError> {
        let threads = settings.worker_threads();
        let mut listeners = Self {
            by_thread: (0..threads).map(|_| Vec::new()).collect(),
            addresses: Addresses::default(),
        };
        let (all, backlog, tls) = (&settings.bind, settings.tcp_backlog, &settings.tls);
        let own = &settings.cluster_bind;
        let clusters = if own.is_empty() { all } else { own };
        let mut add = |which, port, bind| {
            listeners.add(&|socket| Listener::Tcp(which, socket), bind, port, backlog)
        };
        let addresses = Addresses {
            clients: match settings.has_plain_port() {
                true => add(Port::Plain, settings.port, all)?,
                false => Vec::new(),
            },
            cluster_clients: match settings.cluster_port {
                0 => Vec::new(),
                port => add(Port::Cluster, port, clusters)?,
            },
            tls_clients: match tls.port {
                0 => Vec::new(),
                port => add(Port::Tls, port, all)?,
            },
            cluster_tls_clients: match tls.cluster_port {
                0 => Vec::new(),
                port => add(Port::ClusterTls, port, clusters)?,
            },
            http: Vec::new(),
        };
        listeners.addresses = addresses;
        if !settings.unixsocket.is_empty() {
            let path = Path::new(&settings.unixsocket);
            let added = listeners.add_unix(path, settings.unixsocketperm, backlog);
            let added = added.and_then(|()| set_group(path, &settings.process.unixsocketgroup));
            added.map_err(|source| ListenError {
                address: settings.unixsocket.clone(),
                source,
            })?;
        }
        Ok(listeners)
    }

    /// Binds the HTTP port for all threads.
    pub fn add_http(
        &mut self,
        settings: &Settings,
        acceptor: &Acceptor,
    ) -> Result<(), ListenError> {
        let listener = |socket| Listener::Delegated(acceptor.clone(), socket);
        let (port, backlog) = (settings.http.port, settings.tcp_backlog);
        self.addresses.http = self.add(&listener, &settings.bind, port, backlog)?;
        Ok(())
    }

    /// Binds the port for clients of Sentinel for all threads.
    pub fn add_sentinel(
        &mut self,
        settings: &Settings,
        acceptor: &Acceptor,
    ) -> Result<(), ListenError> {
        let listener = |socket| Listener::Delegated(acceptor.clone(), socket);
        let (port, backlog) = (settings.sentinel.port, settings.tcp_backlog);
        self.add(&listener, &settings.bind, port, backlog).map(drop)
    }

    /// Binds a Unix socket, on which all threads accept clients.
    fn add_unix(&mut self, path: &Path, permissions: u32, backlog: u32) -> io::Result<()> {
        remove_socket(path)?;
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SockAddr::unix(path)?)?;
        if permissions > 0 {
            fs::set_permissions(path, fs::Permissions::from_mode(permissions))?;
        }
        socket.listen(backlog.min(i32::MAX as u32) as i32)?;
        for sockets in &mut self.by_thread {
            sockets.push(Listener::Unix(socket.try_clone()?.into()));
        }
        Ok(())
    }

    /// Binds addresses that share a port, and returns the actual ones.
    fn add(
        &mut self,
        listener: &dyn Fn(StdListener) -> Listener,
        bind: &[BindAddress],
        mut port: u16,
        backlog: u32,
    ) -> Result<Vec<SocketAddr>, ListenError> {
        let mut addresses = Vec::new();
        for bind in bind {
            let wanted = SocketAddr::new(bind.ip, port);
            let failed = |source| ListenError {
                address: wanted.to_string(),
                source,
            };
            let address = match probe(wanted) {
                Ok(address) => address,
                Err(error) if bind.optional && is_unavailable(&error) => continue,
                Err(error) => return Err(failed(error)),
            };
            port = address.port();
            for sockets in &mut self.by_thread {
                let socket = listen(address, backlog).map_err(failed)?;
                sockets.push(listener(socket));
            }
            addresses.push(address);
        }
        Ok(addresses)
    }
}

/// Gives a file to the group of this name, unless that is empty.
fn set_group(path: &Path, name: &str) -> io::Result<()> {
    if name.is_empty() {
        return Ok(());
    }
    let terminated = CString::new(name)?;
    // SAFETY: the entry is valid until the next lookup of a group, and the process makes no other.
    let group = unsafe { libc::getgrnam(terminated.as_ptr()).as_ref() };
    let unknown = || io::Error::other("no such group");
    let changed = group
        .ok_or_else(unknown)
        .and_then(|it| chown(path, None, Some(it.gr_gid)));
    changed.map_err(|error| io::Error::other(format!("unixsocketgroup {name}: {error}")))
}

/// Removes a socket that an earlier process has left at this path. A socket that is still in use
/// stays.
///
/// # Errors
/// There is something else at the path, which stays as well.
pub fn remove_socket(path: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(path);
    let is_socket = found
        .as_ref()
        .is_ok_and(|found| found.file_type().is_socket());
    if found.is_ok() && !is_socket {
        return Err(io::Error::other(
            "the path exists and is not a socket; choose another --unixsocket",
        ));
    }
    let is_left_over = || {
        let refused = std::os::unix::net::UnixStream::connect(path).err();
        refused.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    };
    if is_socket && is_left_over() {
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Checks that the address is free, and returns it with the actual port in place of 0. Sockets that
/// share a port would otherwise hide that another server listens there.
///
/// It does not listen: a client that connected meanwhile would be reset when the socket is closed.
fn probe(address: SocketAddr) -> io::Result<SocketAddr> {
    StdListener::from(bound(address, false)?).local_addr()
}

fn listen(address: SocketAddr, backlog: u32) -> io::Result<StdListener> {
    let socket = bound(address, true)?;
    socket.listen(backlog.min(i32::MAX as u32) as i32)?;
    Ok(socket.into())
}

fn bound(address: SocketAddr, is_shared: bool) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(is_shared)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Starts what the connections of a thread need; returns the tasks that accept them.
pub fn start(worker: &Rc<Worker>, listeners: Vec<Listener>) -> Vec<JoinHandle<()>> {
    spawn_local(connection::run_abandoned_waiters(worker.clone()));
    let accept = |listener| spawn_local(accept(worker.clone(), listener));
    listeners.into_iter().map(accept).collect()
}

/// Accepts connections for ever.
async fn accept(worker: Rc<Worker>, listener: Listener) {
    let loaded = async {
        while worker.node.attention.has(Condition::Loading) {
            tokio::time::sleep(LOAD_POLL).await;
        }
    };
    let _ = tokio::time::timeout(QUICK_LOAD, loaded).await;
    let ended = match listener {
        Listener::Tcp(port, listener) => accept_tcp(&worker, listener, port).await,
        Listener::Unix(listener) => accept_unix(&worker, listener).await,
        Listener::Delegated(acceptor, listener) => {
            accept_delegated(&worker, listener, &acceptor).await
        }
    };
    if let Err(error) = ended {
        tracing::error!(%error, "cannot listen on a socket");
    }
}

async fn accept_tcp(worker: &Rc<Worker>, listener: StdListener, port: Port) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let Some((stream, peer)) = accepted(worker, listener.accept().await).await else {
            continue;
        };
        set_options(&stream, worker.node.settings.load().tcp_keepalive_s);
        let local = stream.local_addr();
        let ends = Ends {
            peer: peer.to_string(),
            local: local.map_or_else(|_| "?".to_owned(), |local| local.to_string()),
        };
        let stream = if port.uses_tls() {
            let Some(stream) = encrypted(worker, stream) else {
                continue;
            };
            stream
        } else {
            Stream::Tcp(stream)
        };
        connection::spawn(worker, stream, ends, port);
    }
}

async fn accept_delegated(
    worker: &Rc<Worker>,
    listener: StdListener,
    acceptor: &Acceptor,
) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        if let Some((stream, _)) = accepted(worker, listener.accept().await).await {
            set_options(&stream, worker.node.settings.load().tcp_keepalive_s);
            acceptor(worker, stream);
        }
    }
}

/// Begins a TLS connection with the present certificate.
fn encrypted(worker: &Worker, stream: TcpStream) -> Option<Stream> {
    let config = worker.node.tls.current()?;
    match TlsStream::new(stream, config) {
        Ok(stream) => Some(Stream::Tls(Box::new(stream))),
        Err(error) => {
            tracing::error!(%error, "cannot start a TLS connection");
            None
        }
    }
}

async fn accept_unix(worker: &Rc<Worker>, listener: StdUnixListener) -> io::Result<()> {
    let listener = UnixListener::from_std(listener)?;
    loop {
        let Some((stream, _)) = accepted(worker, listener.accept().await).await else {
            continue;
        };
        // As Redis shows it.
        let path = format!("{}:0", worker.node.settings.load().unixsocket);
        let ends = Ends {
            peer: path.clone(),
            local: path,
        };
        connection::spawn(worker, Stream::Unix(stream), ends, Port::Plain);
    }
}

/// Makes room for the accepted connection and returns it; after a failure `None`, following a pause.
async fn accepted<T>(worker: &Worker, outcome: io::Result<T>) -> Option<T> {
    match Task::shared("accept").record(outcome) {
        Ok(accepted) => {
            let max_clients = worker.node.settings.load().max_clients;
            worker.node.clients.make_room(max_clients).await;
            Some(accepted)
        }
        Err(error) => {
            let (now_ms, told_ms) = (clock::monotonic_ms(), TOLD_MS.load(Ordering::Relaxed));
            if now_ms.saturating_sub(told_ms) >= TOLD_EVERY_MS {
                TOLD_MS.store(now_ms, Ordering::Relaxed);
                tracing::warn!(%error, "connections cannot be accepted; they wait");
            }
            tokio::time::sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}

/// Sets socket options. A connection that does not support them works without them.
fn set_options(stream: &TcpStream, keepalive_s: u32) {
    let _ = stream.set_nodelay(true);
    if keepalive_s > 0 {
        let idle = Duration::from_secs(u64::from(keepalive_s));
        let interval = Duration::from_secs(u64::from(keepalive_s / 3).max(1));
        let keepalive = TcpKeepalive::new()
            .with_time(idle)
            .with_interval(interval)
            .with_retries(3);
        let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream};
    use std::thread;

    use super::*;

    #[test]
    fn a_probe_finds_a_server_that_shares_its_port() {
        let server = listen((Ipv4Addr::LOCALHOST, 0).into(), 1).unwrap();
        let error = probe(server.local_addr().unwrap()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn a_probe_lets_no_client_in() {
        // This keeps the port from other tests and from outgoing connections, but not from a probe.
        let held = bound((Ipv4Addr::LOCALHOST, 0).into(), false).unwrap();
        let held = StdListener::from(held);
        let address = held.local_addr().unwrap();
        thread::scope(|scope| {
            let probes = scope.spawn(|| (0..20_000).try_for_each(|_| probe(address).map(drop)));
            while !probes.is_finished() {
                let error = TcpStream::connect(address).unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
            }
            probes.join().unwrap().unwrap();
        });
    }
}
