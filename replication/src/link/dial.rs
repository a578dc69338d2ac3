//! Connecting to a peer, with retries.
//!
//! Owns the attempts and the waits between them. A wait is doubled at each failure, with jitter so
//! that the nodes of a cluster do not retry in step, and cut short when the peer itself has just
//! connected. The waits start from the shortest again after a session that lasted a moment, but not
//! after a shorter one, or two nodes that break at once would spin.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_runtime::Backoff;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::connection::Connection;
use super::destination::Destination;
use super::handshake::{self, Answer, Greeting, HEAD_BYTES, HandshakeError, Purpose, Verdict};
use super::hub::Hub;
use super::peer::PeerLink;
use super::policy::Policy;
use super::secure::{Agreement, Insecure, Side, Stream};
use super::session::Slot;
use super::socket::tune;
use super::status::{Cause, Ended};
use crate::net;

const LASTING: Duration = Duration::from_millis(100);
/// Number of overlapping attempts to connect to a silent address. The system repeats a lost packet
/// only after a second, while clients wait for a network that has recovered.
const CONNECT_ROUNDS: usize = 7;
/// Pause between two checks of a changed address.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Turns for opening links that nobody waits for. They are shared by the nodes of a process, as its
/// processors are: if hundreds of handshakes began at once, all of them would time out.
static TURNS: Semaphore = Semaphore::const_new(8);
/// Maximum time for which a silent peer occupies a turn.
const TURN: Duration = Duration::from_secs(2);

/// Keeps the consensus connection to a peer open while it is wanted, until the peer is removed.
pub(super) async fn consensus(hub: Arc<Hub>, peer: Arc<PeerLink>) {
    let mut backoff = Backoff::new(hub.limits.backoff_min, hub.limits.backoff_max);
    while !peer.is_removed() {
        if !peer.is_wanted() {
            peer.rest().await;
            backoff.reset();
            continue;
        }
        peer.attempt();
        if let Some((connection, stream)) = attempt_in_turn(&hub, &peer).await {
            connection.run(stream).await;
        }
        if peer.uptime().is_some_and(|uptime| uptime >= LASTING) {
            backoff.reset();
        }
        peer.set_waiting(true);
        tokio::select! {
            () = tokio::time::sleep(backoff.next_delay_with_jitter()) => {}
            () = peer.retry.notified() => {}
        }
        peer.set_waiting(false);
    }
}

/// Tries a peer's new address while the session at its previous one lasts. A wrong address would
/// otherwise go unnoticed until the link breaks.
pub(super) async fn check_address(hub: Arc<Hub>, peer: Arc<PeerLink>) {
    let destination = peer.destination();
    while peer.is_up() && Arc::ptr_eq(&destination, &peer.destination()) {
        let Err(failure) = connect(&hub, &peer, &destination).await else {
            break;
        };
        destination.note_check(Some(failure.reason));
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    destination.note_check(None);
}

/// Opens the bulk connection of the present session, and serves it.
pub(super) async fn bulk(hub: Arc<Hub>, peer: Arc<PeerLink>) {
    let mut backoff = Backoff::new(hub.limits.backoff_min, hub.limits.backoff_max);
    let mut opened = None;
    while peer.is_up() && opened.is_none() {
        opened = attempt(&hub, &peer, Purpose::Bulk).await;
        if opened.is_none() {
            tokio::time::sleep(backoff.next_delay_with_jitter()).await;
        }
    }
    peer.bulk_dialed();
    match opened {
        Some((connection, stream)) => connection.run(stream).await,
        // Frames of the next session may have been queued meanwhile, while this attempt blocked a
        // new one.
        None if peer.dispatch() => drop(tokio::spawn(again(hub, peer))),
        None => {}
    }
}

/// [`bulk`], boxed, as a future cannot contain itself.
fn again(hub: Arc<Hub>, peer: Arc<PeerLink>) -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(bulk(hub, peer))
}

async fn attempt_in_turn(hub: &Arc<Hub>, peer: &Arc<PeerLink>) -> Option<(Connection, Stream)> {
    let turn = wait_for_turn(peer).await;
    if !peer.is_wanted() || peer.is_removed() {
        return None;
    }
    let mut attempt = std::pin::pin!(attempt(hub, peer, Purpose::Consensus));
    if let Ok(opened) = timeout(TURN, &mut attempt).await {
        return opened;
    }
    drop(turn);
    attempt.await
}

async fn wait_for_turn(peer: &PeerLink) -> Option<SemaphorePermit<'static>> {
    let mut turn = std::pin::pin!(TURNS.acquire());
    while peer.can_wait() {
        tokio::select! {
            turn = &mut turn => return turn.ok(),
            () = peer.wanted.notified() => {}
        }
    }
    None
}

async fn attempt(
    hub: &Arc<Hub>,
    peer: &Arc<PeerLink>,
    purpose: Purpose,
) -> Option<(Connection, Stream)> {
    let destination = peer.destination();
    let opened = open(hub, peer, &destination, purpose).await;
    match opened.inspect_err(|_| destination.note_failure()) {
        Ok(opened) => opened,
        Err(Failure::Ended(ended)) => {
            peer.failed(&*hub.events, &ended);
            None
        }
        Err(Failure::RefusedHere(reason)) => {
            peer.refuse(&*hub.events, &reason);
            None
        }
        Err(Failure::RefusedThere(reason)) => {
            peer.refused(&*hub.events, &reason);
            None
        }
    }
}

enum Failure {
    Ended(Ended),
    RefusedHere(String),
    RefusedThere(String),
}

impl From<Insecure> for Failure {
    fn from(insecure: Insecure) -> Failure {
        match insecure {
            Insecure::Broken(error) => Ended::new(Cause::Closed, error).into(),
            Insecure::RefusedHere(reason) => Failure::RefusedHere(reason),
            Insecure::RefusedThere(reason) => Failure::RefusedThere(reason),
        }
    }
}

impl From<Ended> for Failure {
    fn from(ended: Ended) -> Failure {
        Failure::Ended(ended)
    }
}

/// `None` if the peer said "later" or the session changed during the handshake.
async fn open(
    hub: &Arc<Hub>,
    peer: &Arc<PeerLink>,
    destination: &Arc<Destination>,
    purpose: Purpose,
) -> Result<Option<(Connection, Stream)>, Failure> {
    let address = &destination.address;
    let failed = |error: io::Error| Ended::new(Cause::Closed, format!("{address}: {error}"));
    let stream = connect(hub, peer, destination).await?;
    tune(&stream).map_err(failed)?;
    let reached = stream.peer_addr().map_err(failed)?;
    let (epoch, policy) = (peer.epoch(), hub.policy());
    let talk = greet(hub, &policy, peer, purpose, epoch, stream);
    let talked = timeout(hub.handshake_timeout(), peer.during_epoch(epoch, talk)).await;
    let talked = talked
        .map_err(|_| {
            Ended::new(
                Cause::Timeout,
                format!("{address}: the handshake timed out"),
            )
        })?
        .unwrap_or(Ok(None));
    if let Err(Failure::RefusedHere(_) | Failure::RefusedThere(_)) = talked {
        destination.note_refusal(reached);
    }
    let Some((answer, stream)) = talked? else {
        return Ok(None);
    };
    destination.note_success(reached);
    let slot = match purpose {
        Purpose::Consensus => Slot::Out,
        Purpose::Bulk => Slot::BulkOut,
    };
    let entered = hub.enter(peer, slot, epoch, &answer.identity, &policy);
    Ok(entered.map(|connection| (connection, stream)))
}

async fn connect(
    hub: &Hub,
    peer: &PeerLink,
    destination: &Arc<Destination>,
) -> Result<TcpStream, Ended> {
    let (address, patience) = (&destination.address, hub.limits.connect_timeout);
    let candidates = destination
        .candidates(peer.node, &hub.events, patience)
        .await;
    let candidates = candidates.map_err(|reason| Ended::new(Cause::Closed, reason))?;
    timeout(patience, net::connect(candidates.repeat(CONNECT_ROUNDS)))
        .await
        .map_err(|_| Ended::new(Cause::Timeout, format!("{address}: connecting timed out")))?
        .map_err(|error| Ended::new(Cause::Closed, format!("{address}: {error}")))
}

async fn greet(
    hub: &Hub,
    policy: &Policy,
    peer: &PeerLink,
    purpose: Purpose,
    epoch: u64,
    mut stream: TcpStream,
) -> Result<Option<(Answer, Stream)>, Failure> {
    let identity = hub.identity(epoch);
    let to = peer.node;
    let greeting = Greeting {
        purpose,
        identity,
        to,
    };
    let mut seen = greeting.encode();
    let write = stream.write_all(&seen).await;
    write.map_err(|error| Ended::new(Cause::Closed, error))?;
    let message = timeout(hub.greeting_timeout(), read_message(&mut stream)).await;
    let message = message.map_err(|_| {
        let reason = format!("{}: the handshake timed out", peer.destination().address);
        Ended::new(Cause::Timeout, reason)
    })??;
    let mut answer = Answer::decode(&message).map_err(|error| ended(&error))?;
    seen.extend(message);
    match answer.verdict {
        Verdict::Accepted => {}
        Verdict::Refused(reason) => return Err(Failure::RefusedThere(reason)),
        Verdict::Later(_) => return Ok(None),
    }
    let verdict = match answer.identity.hello.node == peer.node {
        true => match policy.admit(peer.node, answer.offer) {
            Ok(()) => hub.judge(peer, &answer.identity),
            Err(reason) => Verdict::Refused(reason),
        },
        false => Verdict::Refused(format!(
            "node {} answered where node {} was expected",
            answer.identity.hello.node.0, peer.node.0
        )),
    };
    let confirm = Answer {
        verdict: verdict.clone(),
        identity,
        offer: policy.offer(),
    }
    .encode();
    let write = stream.write_all(&confirm).await;
    match verdict {
        Verdict::Accepted => {}
        Verdict::Refused(reason) => return Err(Failure::RefusedHere(reason)),
        Verdict::Later(_) => return Ok(None),
    }
    write.map_err(|error| Ended::new(Cause::Closed, error))?;
    seen.extend(confirm);
    answer.identity.hello.protection = policy.offer().min(answer.offer);
    let agreement = Agreement {
        side: Side::Dialer,
        policy,
        peer: &answer.identity.hello,
        seen: &seen,
    };
    let stream = hub.security.secure(stream, agreement, &*hub.events).await?;
    Ok(Some((answer, stream)))
}

/// Reads exactly one message of a handshake: frames may follow it already.
pub(super) async fn read_message(stream: &mut TcpStream) -> Result<Vec<u8>, Ended> {
    let closed = |error: io::Error| Ended::new(Cause::Closed, error);
    let mut head = [0; HEAD_BYTES];
    stream.read_exact(&mut head).await.map_err(closed)?;
    read_body(stream, head).await
}

/// Reads the rest of a message after its head, and returns both.
pub(super) async fn read_body(
    stream: &mut TcpStream,
    head: [u8; HEAD_BYTES],
) -> Result<Vec<u8>, Ended> {
    let closed = |error: io::Error| Ended::new(Cause::Closed, error);
    let body = handshake::body_bytes(&head).map_err(|error| ended(&error))?;
    let mut message = head.to_vec();
    message.resize(HEAD_BYTES + body, 0);
    let read = stream.read_exact(&mut message[HEAD_BYTES..]).await;
    read.map_err(closed)?;
    Ok(message)
}

pub(super) fn ended(error: &HandshakeError) -> Ended {
    Ended::new(Cause::Malformed, error)
}
