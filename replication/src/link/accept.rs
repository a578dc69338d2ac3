//! The listener, and the handshakes of incoming connections.
//!
//! Owns connections until the other side has identified itself. Malicious connections occupy a
//! bounded number of sockets for a bounded time: when too many are in the handshake, the oldest is
//! closed, so silent strangers cannot keep a peer out.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout, timeout_at};

use super::call;
use super::dial::{ended, read_body, read_message};
use super::duplicates::is_refused_as_copy;
use super::handshake::{Answer, Greeting, HEAD_BYTES, Purpose, StampedNode, Verdict};
use super::hub::Hub;
use super::peer::PeerLink;
use super::policy::Policy;
use super::secure::{Agreement, Insecure, Side, Stream};
use super::session::Slot;
use super::socket::tune;
use super::status::{Cause, Ended};

/// Time to wait when the system has no descriptor left for a connection.
const PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections, forever.
pub(super) async fn run(hub: Arc<Hub>, mut listeners: Vec<TcpListener>) {
    let mut handshakes: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        // The sockets take turns, so that a busy one does not starve the others.
        listeners.rotate_left(1);
        let accepted = poll_fn(|context| {
            let mut polled = listeners.iter().map(|it| it.poll_accept(context));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let Ok((stream, _)) = accepted.await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        handshakes.retain(|handshake| !handshake.is_finished());
        if handshakes.len() >= hub.limits.max_handshakes.max(1)
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.abort();
            hub.rejected.fetch_add(1, Ordering::Relaxed);
        }
        handshakes.push_back(tokio::spawn(welcome(hub.clone(), stream)).abort_handle());
    }
}

/// An incoming connection that has identified itself.
struct Guest {
    peer: Arc<PeerLink>,
    slot: Slot,
    /// The epoch that was shown to it.
    epoch: u64,
    identity: StampedNode,
    stream: Stream,
}

async fn welcome(hub: Arc<Hub>, mut stream: TcpStream) {
    let (policy, deadline) = (hub.policy(), Instant::now() + hub.handshake_timeout());
    let mut head = [0; HEAD_BYTES];
    let read = timeout(hub.greeting_timeout(), stream.read_exact(&mut head)).await;
    let is_read = matches!(read, Ok(Ok(_))) && tune(&stream).is_ok();
    if !is_read || head == *call::OPENING {
        if !is_read || call::answer(&hub, &policy, stream).await.is_err() {
            hub.rejected.fetch_add(1, Ordering::Relaxed);
        }
        return;
    }
    let handshake = timeout_at(deadline, shake_hands(&hub, &policy, head, stream));
    let Ok(Ok(Some(guest))) = handshake.await else {
        hub.rejected.fetch_add(1, Ordering::Relaxed);
        return;
    };
    let Guest {
        peer,
        slot,
        epoch,
        identity,
        stream,
    } = guest;
    if let Some(connection) = hub.enter(&peer, slot, epoch, &identity, &policy) {
        // A task of its own, because the present one is aborted when too many are in the handshake.
        tokio::spawn(connection.run(stream));
    }
}

/// `None` if either side does not want the connection.
async fn shake_hands(
    hub: &Hub,
    policy: &Policy,
    head: [u8; HEAD_BYTES],
    mut stream: TcpStream,
) -> Result<Option<Guest>, Ended> {
    let closed = |error: io::Error| Ended::new(Cause::Closed, error);
    let mut seen = match read_body(&mut stream, head).await {
        Ok(message) => message,
        Err(error) => {
            // A node of another version learns this one's version from the head of the answer.
            answer(
                hub,
                policy,
                &mut stream,
                0,
                Verdict::Refused(error.reason.clone()),
            )
            .await?;
            return Err(error);
        }
    };
    let greeting = Greeting::decode(&seen).map_err(|error| ended(&error))?;
    let mut identity = greeting.identity;
    let Some(peer) = hub.peer(identity.hello.node) else {
        let reason = format!(
            "node {} is not a peer of node {}",
            identity.hello.node.0, hub.hello.node.0
        );
        answer(hub, policy, &mut stream, 0, Verdict::Refused(reason)).await?;
        return Ok(None);
    };
    let slot = match greeting.purpose {
        Purpose::Consensus => Slot::In,
        Purpose::Bulk => Slot::BulkIn,
    };
    let epoch = peer.epoch();
    let verdict = judge(hub, &peer, slot, &greeting);
    seen.extend(answer(hub, policy, &mut stream, epoch, verdict.clone()).await?);
    match verdict {
        Verdict::Accepted => {}
        Verdict::Refused(reason) => {
            peer.refuse(&*hub.events, &reason);
            return Ok(None);
        }
        Verdict::Later(_) => return Ok(None),
    }
    let message = read_message(&mut stream).await?;
    let confirm = Answer::decode(&message).map_err(|error| ended(&error))?;
    seen.extend(message);
    match confirm.verdict {
        Verdict::Accepted => {
            identity.hello.level = confirm.identity.hello.level;
            identity.hello.version = confirm.identity.hello.version;
        }
        // This reason ends the process, so it counts only from a node that this one has dialled.
        Verdict::Refused(reason) if is_refused_as_copy(&reason) => return Ok(None),
        Verdict::Refused(reason) => {
            peer.refused(&*hub.events, &reason);
            return Ok(None);
        }
        Verdict::Later(_) => return Ok(None),
    }
    identity.hello.protection = policy.offer().min(confirm.offer);
    let agreement = Agreement {
        side: Side::Listener,
        policy,
        peer: &identity.hello,
        seen: &seen,
    };
    let securing = hub.security.secure(stream, agreement, &*hub.events);
    let Some(secured) = peer.during_epoch(epoch, securing).await else {
        return Ok(None);
    };
    let stream = match secured {
        Ok(stream) => stream,
        Err(Insecure::Broken(error)) => return Err(closed(error)),
        Err(Insecure::RefusedHere(reason)) => {
            peer.refuse(&*hub.events, &reason);
            return Ok(None);
        }
        Err(Insecure::RefusedThere(reason)) => {
            peer.refused(&*hub.events, &reason);
            return Ok(None);
        }
    };
    Ok(Some(Guest {
        peer,
        slot,
        epoch,
        identity,
        stream,
    }))
}

fn judge(hub: &Hub, peer: &PeerLink, slot: Slot, greeting: &Greeting) -> Verdict {
    let (own, to) = (hub.hello.node.0, greeting.to.0);
    if greeting.to != hub.hello.node {
        return Verdict::Refused(format!("this is node {own}, not node {to}"));
    }
    let verdict = hub.judge(peer, &greeting.identity);
    let timely = peer.is_timely(slot, greeting.identity.stamp());
    match verdict {
        Verdict::Accepted if !timely => Verdict::Later("not in this session".to_owned()),
        verdict => verdict,
    }
}

/// Returns the answer's bytes.
async fn answer(
    hub: &Hub,
    policy: &Policy,
    stream: &mut TcpStream,
    epoch: u64,
    verdict: Verdict,
) -> Result<Vec<u8>, Ended> {
    let answer = Answer {
        verdict,
        identity: hub.identity(epoch),
        offer: policy.offer(),
    };
    let bytes = answer.encode();
    let write = stream.write_all(&bytes).await;
    write.map_err(|error| Ended::new(Cause::Closed, error))?;
    Ok(bytes)
}
