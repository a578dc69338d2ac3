//! Reports to systemd, for services of `Type=notify`.
//!
//! The start is complete when the node has loaded its own data, and has caught up with the members
//! that are running, however long that takes. It does not wait for other nodes: whoever starts the
//! machines of a cluster one after the other would never get past the first. The status line says
//! what the node still waits for.
//!
//! A report that cannot be sent is logged once and repeated; the node runs regardless.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::Duration;

use bailiwick_group::attention::Condition;
use bailiwick_runtime::threads::{self, JoinHandle};
use bailiwick_settings::system;

use crate::node::Node;

/// Time between two looks at the node, and the longest wait for room in the socket.
const INTERVAL: Duration = Duration::from_millis(250);

/// Time that each report during the load asks for.
const EXTENSION: Duration = Duration::from_secs(90);

/// The thread that reports.
pub(crate) struct SystemdReporter {
    loaded: SyncSender<()>,
    thread: JoinHandle<()>,
}

impl SystemdReporter {
    /// Begins to report on a node that is about to load, if systemd asks for it.
    pub(crate) fn start(node: &Arc<Node>) -> Option<Self> {
        let socket = system::notify_socket()?;
        let (node, (loaded, events)) = (node.clone(), mpsc::sync_channel(1));
        let thread = threads::spawn("systemd".to_owned(), move || {
            report(&node, &socket, &events)
        });
        let thread = thread.inspect_err(warn).ok()?;
        Some(Self { loaded, thread })
    }

    /// Notes that the node has read its data directory.
    pub(crate) fn note_loaded(&self) {
        let _ = self.loaded.send(());
    }

    /// Waits for the last report, which a quick shutdown would otherwise cut off.
    pub(crate) fn finish(self) {
        drop(self.loaded);
        let _ = self.thread.join();
    }
}

fn report(node: &Node, socket: &OsStr, events: &Receiver<()>) {
    let (mut is_loaded, mut is_last, mut has_warned) = (false, false, false);
    let mut sent = String::new();
    loop {
        let message = message(node, is_loaded);
        if message != sent {
            match send(socket, &message) {
                Ok(()) => sent = message,
                Err(_) if has_warned => {}
                Err(error) => {
                    warn(&error);
                    has_warned = true;
                }
            }
        }
        if is_last {
            return;
        }
        match events.recv_timeout(INTERVAL) {
            Ok(()) => is_loaded = true,
            Err(RecvTimeoutError::Disconnected) => is_last = true,
            Err(RecvTimeoutError::Timeout) => {}
        }
    }
}

fn message(node: &Node, is_loaded: bool) -> String {
    if node.attention.has(Condition::Closing) {
        "STOPPING=1\nSTATUS=Stopping".to_owned()
    } else if is_loaded && !node.attention.has(Condition::Loading) {
        if node.check_started().is_err() {
            return format!(
                "EXTEND_TIMEOUT_USEC={}\nSTATUS=Catching up, {} s after the start",
                EXTENSION.as_micros(),
                node.started.elapsed().as_secs(),
            );
        }
        match node.readiness() {
            Ok(()) => "READY=1\nSTATUS=Ready for commands".to_owned(),
            // A shutdown has begun in between.
            Err(_) if node.attention.has(Condition::Closing) => message(node, is_loaded),
            Err(reason) => format!("READY=1\nSTATUS=Not ready: {reason}"),
        }
    } else if is_loaded && node.core.host().is_some() {
        let reason = node.why_not_ready().to_string();
        format!("READY=1\nSTATUS={}", reason.trim_start_matches("LOADING "))
    } else {
        let progress = &node.core.group_replicas.loading;
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        // The seconds make the message a new one, so that the extension is repeated.
        format!(
            "EXTEND_TIMEOUT_USEC={}\nSTATUS=Loading for {} s: {} keys, {} log entries",
            EXTENSION.as_micros(),
            node.started.elapsed().as_secs(),
            count(&progress.loaded_keys),
            count(&progress.replayed_entries),
        )
    }
}

fn send(name: &OsStr, message: &str) -> io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(INTERVAL))?;
    socket.send_to_addr(message.as_bytes(), &address).map(drop)
}

fn warn(error: &io::Error) {
    tracing::warn!(%error, "cannot report to systemd; outside of a service, unset NOTIFY_SOCKET");
}
