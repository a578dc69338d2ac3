//! [`CertificateWatch`]: reads certificates, keys and authorities again when their files change.
//!
//! A renewal writes several files, and a file that is cut between two certificates looks complete.
//! So files are read only when they have been the same for a moment. If they cannot be used then,
//! the node keeps what it has, and tries again at each check, since a certificate may become valid
//! without a change.
//!
//! Not here: connections to a Redis master, which read the files whenever they are opened.

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_directory::cluster_file::Cluster;
use bailiwick_runtime::{NextTurn, Task};
use bailiwick_settings::config::Store;
use bailiwick_settings::tls::FileStamps;

use super::{CLIENT_CERTIFICATE, LINK_CERTIFICATE};
use crate::node::Node;

/// Time between two turns, and so the time for which changed files have to stay the same.
const TURN: Duration = Duration::from_secs(1);

/// Checks the files for clients and for links, every `tls-auto-reload-interval`.
pub(crate) struct CertificateWatch {
    for_clients: WatchedFiles,
    for_links: WatchedFiles,
    /// The cluster file at the start, until the node takes it over.
    of_file: Option<Cluster>,
    checked_at: Instant,
}

/// Files that are read together.
struct WatchedFiles {
    name: &'static str,
    /// Their state at the last check.
    stamps: FileStamps,
    state: WatchState,
}

#[derive(PartialEq, Eq)]
enum WatchState {
    InUse,
    /// They have changed, and may still be written.
    Settling,
    /// They cannot be used, for this reason.
    Rejected(String),
}

impl CertificateWatch {
    /// Notes the state of the files. This comes before they are first read, so that no change is missed.
    pub(crate) fn new(settings: &Store) -> Self {
        let (now, of_file) = (settings.load(), settings.cluster());
        let place = of_file.as_ref().map(|(cluster, id)| (&**cluster, *id));
        Self {
            for_clients: WatchedFiles::new(CLIENT_CERTIFICATE, FileStamps::for_clients(&now)),
            for_links: WatchedFiles::new(LINK_CERTIFICATE, FileStamps::for_links(&now, place)),
            of_file: place.map(|(cluster, _)| cluster.clone()),
            checked_at: Instant::now(),
        }
    }

    /// Watches until the node shuts down. Nobody waits for the thread, whose files may hang.
    pub(crate) fn start(mut self, node: &Arc<Node>) -> io::Result<()> {
        *node.peer_tls_source.lock() = self.of_file.take();
        let node = Arc::downgrade(node);
        let turn = move || Ok(node.upgrade().map_or(NextTurn::Never, |it| self.turn(&it)));
        Task::new("certificates").spawn(turn).map(drop)
    }

    fn turn(&mut self, node: &Node) -> NextTurn {
        let interval = Duration::from_secs(node.settings.load().tls.auto_reload_interval_s.into());
        let is_due = self.checked_at.elapsed() >= interval
            || self.any(|files| files.state == WatchState::Settling);
        if is_due && !interval.is_zero() {
            self.checked_at = Instant::now();
            self.check(node);
        }
        match self.any(|files| !files.stamps.is_empty()) {
            true => NextTurn::After(TURN),
            // A node without TLS may sleep for longer.
            false => NextTurn::Tick(TURN),
        }
    }

    fn check(&mut self, node: &Node) {
        let settings = node.settings.load_full();
        let stamps = FileStamps::for_clients(&settings);
        self.for_clients
            .check(node, stamps, || node.reload_client_certificate());
        if let Some(host) = node.core.host() {
            let source = node.peer_tls_source.lock();
            let place = source.as_ref().map(|cluster| (cluster, host.me().node));
            let stamps = FileStamps::for_links(&settings, place);
            drop(source);
            self.for_links
                .check(node, stamps, || node.renew_peer_certificates(host));
        }
    }

    fn any(&self, is_so: impl Fn(&WatchedFiles) -> bool) -> bool {
        is_so(&self.for_clients) || is_so(&self.for_links)
    }
}

impl WatchedFiles {
    fn new(name: &'static str, stamps: FileStamps) -> Self {
        let state = WatchState::InUse;
        Self {
            name,
            stamps,
            state,
        }
    }

    /// Takes the present state of the files, and calls `read` if that is new and has settled.
    fn check<E: Display>(
        &mut self,
        node: &Node,
        stamps: FileStamps,
        read: impl FnOnce() -> Result<(), E>,
    ) {
        if stamps != self.stamps {
            (self.stamps, self.state) = (stamps, WatchState::Settling);
            return;
        }
        if self.state == WatchState::InUse {
            return;
        }
        let name = self.name;
        match read().map_err(|error| error.to_string()) {
            Ok(()) => {
                node.rejected_by_reload.lock().remove(name);
                tracing::info!("the files of the {name} have changed, and were read again");
                self.state = WatchState::InUse;
            }
            Err(error) => {
                node.rejected_by_reload.lock().insert(name);
                if !matches!(&self.state, WatchState::Rejected(told) if *told == error) {
                    tracing::error!(
                        error,
                        "the changed files of the {name} cannot be used; the old one stays"
                    );
                }
                self.state = WatchState::Rejected(error);
            }
        }
    }
}
