//! The effects of signals on a node.
//!
//! | signal | effect |
//! |---|---|
//! | TERM, INT | the node shuts down in order; a second one ends it at once |
//! | HUP | files that may have changed are read again, see [`reload`](crate::reload) |
//! | USR1, USR2, ALRM, PIPE | none: tools send them to daemons out of habit |
//!
//! All others have the system's default effect. Signals are handled even before the data is loaded,
//! since a load may take long.

use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bailiwick_group::attention::Condition;
use bailiwick_runtime::threads;
use tokio::signal::unix::{SignalKind, signal};

use crate::node::{Node, Shutdown};
use crate::reload;

/// Exit code of a process that was told twice to stop, as shells report a SIGINT.
const EXIT_INTERRUPTED: i32 = 130;

/// A request to the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// Shut down.
    End,
    /// Read the files again; or the terminal was closed.
    HangUp,
}

/// Calls `heard` for each signal, on a thread of its own, until it returns `Break`.
///
/// # Errors
/// A basic system resource is missing.
pub(crate) fn listen(
    mut heard: impl FnMut(Signal) -> ControlFlow<()> + Send + 'static,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let (mut terminate, mut interrupt, mut hang_up) = {
        let _context = runtime.enter();
        // A signal that was once listened to no longer ends the process. Rust's runtime ignores
        // PIPE.
        for ignored in [
            SignalKind::user_defined1(),
            SignalKind::user_defined2(),
            SignalKind::alarm(),
        ] {
            drop(signal(ignored)?);
        }
        (
            signal(SignalKind::terminate())?,
            signal(SignalKind::interrupt())?,
            signal(SignalKind::hangup())?,
        )
    };
    let listen = async move {
        loop {
            let told = tokio::select! {
                _ = terminate.recv() => Signal::End,
                _ = interrupt.recv() => Signal::End,
                _ = hang_up.recv() => Signal::HangUp,
            };
            if heard(told).is_break() {
                break;
            }
        }
    };
    threads::spawn("signals", move || runtime.block_on(listen))?;
    Ok(())
}

/// The process's only node, and how far its start has come.
#[derive(Default)]
pub(crate) struct Started {
    node: OnceLock<Arc<Node>>,
    is_complete: AtomicBool,
    /// Files are to be read again as soon as the node has started.
    reload_is_due: AtomicBool,
}

impl Started {
    /// Notes the node before it loads its data.
    pub(crate) fn begin(&self, node: &Arc<Node>) {
        let _ = self.node.set(node.clone());
    }

    /// Notes that the node has started.
    pub(crate) fn complete(&self) {
        self.is_complete.store(true, Ordering::SeqCst);
        self.reload_if_due();
    }

    fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::SeqCst)
    }

    /// The node, if it needs an orderly shutdown. It serves clients before its start is complete.
    fn node_to_shut_down(&self) -> Option<&Arc<Node>> {
        let node = self.node.get()?;
        (self.is_complete() || !node.attention.has(Condition::Loading)).then_some(node)
    }

    fn reload(&self) {
        self.reload_is_due.store(true, Ordering::SeqCst);
        if !self.is_complete() {
            tracing::info!("SIGHUP received; files are read again when the node has started");
        }
        self.reload_if_due();
    }

    fn reload_if_due(&self) {
        if let Some(node) = self.node.get().filter(|_| self.is_complete())
            && self.reload_is_due.swap(false, Ordering::SeqCst)
        {
            reload::reload(node);
        }
    }
}

/// Makes a node obey signals.
///
/// # Errors
/// A basic system resource is missing.
pub(crate) fn obey(started: Arc<Started>) -> io::Result<()> {
    let mut told_to_end = 0;
    listen(move |signal| {
        match (signal, started.node_to_shut_down()) {
            (Signal::HangUp, _) => started.reload(),
            (Signal::End, node) => {
                told_to_end += 1;
                match node {
                    Some(node) if told_to_end == 1 => {
                        tracing::info!(
                            "signal received; finishing accepted commands; send it again to stop \
                             at once"
                        );
                        node.order_shutdown(Shutdown::Save);
                    }
                    _ => {
                        tracing::warn!("signal received; stopping at once");
                        bailiwick_replication::remove_memory_dirs();
                        let is_repeated = told_to_end > 1;
                        std::process::exit(if is_repeated { EXIT_INTERRUPTED } else { 0 });
                    }
                }
            }
        }
        ControlFlow::Continue(())
    })
}
