//! The IP addresses at which a peer is dialled.
//!
//! Each attempt to connect starts a lookup unless one is running, but waits for it only if no
//! address is known. So a link returns however slow the name servers are. An outdated address does
//! no harm, because the handshake checks who answers.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::types::LinkEvents;
use crate::injected_io_bug::InjectedIoBug;
use crate::{NodeId, net};

/// A peer's `host:port`, and what it has resolved to.
pub(super) struct Destination {
    pub(super) address: String,
    known: watch::Sender<KnownAddresses>,
}

#[derive(Default)]
struct KnownAddresses {
    /// The last answer of a name server.
    resolved: Vec<SocketAddr>,
    /// Where the last handshake has succeeded.
    last_good: Option<SocketAddr>,
    /// Failed attempts since then.
    failures: usize,
    is_resolving: bool,
    lookup_error: Option<String>,
    /// Why the last check of a changed address has failed.
    check_error: Option<String>,
}

impl Destination {
    pub(super) fn new(address: String) -> Arc<Self> {
        let known = watch::Sender::default();
        Arc::new(Self { address, known })
    }

    /// The addresses for the next attempt, or the reason why there is none within `patience`.
    pub(super) async fn candidates(
        self: &Arc<Self>,
        peer: NodeId,
        events: &Arc<dyn LinkEvents>,
        patience: Duration,
    ) -> Result<Vec<SocketAddr>, String> {
        if let Ok(literal) = self.address.parse() {
            return Ok(vec![literal]);
        }
        if InjectedIoBug::LookupWithinConnectTimeout.is_on() {
            let found = tokio::time::timeout(patience, look_up(&self.address)).await;
            let found = found.unwrap_or_else(|elapsed| Err(elapsed.into()));
            return found.map_err(|error| error.to_string());
        }
        if !self.known.borrow().is_resolving {
            self.known.send_modify(|known| known.is_resolving = true);
            tokio::spawn(self.clone().resolve(peer, events.clone()));
        }
        let mut changes = self.known.subscribe();
        let ready = changes.wait_for(|known| !known.is_resolving || !known.in_order().is_empty());
        drop(tokio::time::timeout(patience, ready).await);
        let known = self.known.borrow();
        match (known.in_order(), &known.lookup_error) {
            (candidates, _) if !candidates.is_empty() => Ok(candidates),
            (_, Some(error)) => Err(error.clone()),
            (_, None) => Err(format!("{}: no name server has answered yet", self.address)),
        }
    }

    pub(super) fn note_success(&self, address: SocketAddr) {
        self.known
            .send_modify(|known| (known.last_good, known.failures) = (Some(address), 0));
    }

    pub(super) fn note_check(&self, error: Option<String>) {
        self.known.send_modify(|known| known.check_error = error);
    }

    /// The reason why the address is in doubt, unless a handshake has succeeded there.
    pub(super) fn check_error(&self) -> Option<String> {
        let known = self.known.borrow();
        known
            .check_error
            .clone()
            .filter(|_| known.last_good.is_none())
    }

    pub(super) fn note_failure(&self) {
        self.known.send_modify(|known| known.failures += 1);
    }

    /// Stops using an address that may belong to another node by now, unless the name still has it.
    pub(super) fn note_refusal(&self, address: SocketAddr) {
        self.known.send_modify(|known| {
            known.last_good.take_if(|good| *good == address);
        });
    }

    async fn resolve(self: Arc<Self>, peer: NodeId, events: Arc<dyn LinkEvents>) {
        let found = look_up(&self.address).await;
        let error = found.as_ref().err().map(ToString::to_string);
        if let Some(error) = &error
            && self.known.borrow().lookup_error.is_none()
        {
            events.unresolved(peer, error);
        }
        self.known.send_modify(|known| {
            (known.is_resolving, known.lookup_error) = (false, error);
            match found {
                Ok(resolved) => known.resolved = resolved,
                Err(error) if error.kind() == io::ErrorKind::NotFound => known.resolved.clear(),
                Err(_) => {}
            }
        });
    }
}

impl KnownAddresses {
    /// Each failure puts another address first, since one may accept connections without being the
    /// peer.
    fn in_order(&self) -> Vec<SocketAddr> {
        let mut all = self.resolved.clone();
        match all.iter().position(|it| Some(*it) == self.last_good) {
            Some(index) => all.swap(0, index),
            None => all.extend(self.last_good),
        }
        let first = self.failures % all.len().max(1);
        all.rotate_left(first);
        all
    }
}

async fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = address
        .rsplit_once(':')
        .ok_or(io::ErrorKind::InvalidInput)?;
    let port = port.parse().map_err(io::Error::other)?;
    let ips = net::look_up_async(host).await?.into_iter();
    Ok(ips.map(|ip| SocketAddr::new(ip, port)).collect())
}
