//! Clients that close their connection while a request waits.
//!
//! A connection does not read while it waits for a group, and watching its socket would cost every
//! request CPU time. Instead, the sockets of waiting connections are polled together: when the node
//! is short of connections, and periodically for requests that have waited long.
//!
//! Over TCP, a client that has disconnected looks like one that has only closed its sending side
//! and still expects replies. *Invariant: such a connection is kept while there is room, and never
//! keeps a new client out.*

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::Recipient;
use bailiwick_settings::{clock, open_files};

use super::{Client, Clients};

/// Connections are short when at most one in this many is free. Other threads can then still admit
/// clients while closed connections are ending.
const RESERVE: usize = 8;
/// With at most this many free connections, even those with recent requests are ended.
const LAST_FREE: usize = 8;
/// Age of a request from which its connection is checked periodically.
const LONG_WAIT_MS: i64 = 1000;
/// Replaces the start of a blocking command once its client is known to have left.
const HAS_LEFT: u64 = u64::MAX;
/// Pause between two searches, per connection. It bounds the CPU time of a full node.
const PAUSE_PER_CLIENT: Duration = Duration::from_micros(10);
/// Number and interval of the checks for which a new client waits while closed connections end.
const ENDING_POLLS: u32 = 250;
const ENDING_POLL: Duration = Duration::from_millis(1);

/// Poll events of a socket that can no longer deliver a reply.
const BROKEN: i16 = libc::POLLHUP | libc::POLLERR;
/// The same, or the client has closed its sending side.
const CLOSED: i16 = BROKEN | libc::POLLRDHUP;

/// The last search for connections that their clients have closed.
#[derive(Clone, Copy)]
pub(super) struct HangupSearch {
    valid_until: Instant,
    has_found: bool,
}

/// Whether so many connections are close to their limit.
pub(crate) fn is_nearly_full(used: usize, limit: usize) -> bool {
    used >= limit - limit / RESERVE
}

/// Disconnects those of the clients that have waited long and can no longer receive a reply.
pub(crate) fn disconnect_broken<'a>(clients: impl Iterator<Item = &'a Arc<Client>>) {
    let since_ms = clock::monotonic_ms() - LONG_WAIT_MS;
    let waiting = clients.filter(|it| {
        it.busy.load(Ordering::Relaxed) && it.active_ms.load(Ordering::Relaxed) < since_ms
    });
    for client in with_events(waiting.cloned().collect(), BROKEN) {
        client.abandon();
    }
}

impl Clients {
    /// Frees connections if they are short. On a full node, it waits until one has ended.
    pub(crate) async fn make_room(&self, max_clients: usize) {
        let is_full = || self.len() >= max_clients || open_files::used() >= open_files::room();
        for _ in 0..ENDING_POLLS {
            if !self.shed_if_short(max_clients) || !is_full() {
                return;
            }
            tokio::time::sleep(ENDING_POLL).await;
        }
    }

    /// Calls [`Clients::shed`] if connections or file descriptors are short.
    pub(crate) fn shed_if_short(&self, max_clients: usize) -> bool {
        let is_short = is_nearly_full(self.len(), max_clients)
            || is_nearly_full(open_files::used(), open_files::room());
        let free = max_clients
            .saturating_sub(self.len())
            .min(open_files::room().saturating_sub(open_files::used()));
        is_short && self.shed(free)
    }

    /// Disconnects the older half of the busy connections that their clients have closed; the younger
    /// ones are more likely to be answered soon. Returns whether any connection is closed.
    pub(crate) fn shed(&self, free: usize) -> bool {
        let mut last_search = self.hangup_search.lock();
        if let Some(recent) = last_search.filter(|it| Instant::now() < it.valid_until) {
            return recent.has_found;
        }
        let mut closed = with_events(self.all(), CLOSED);
        let has_found = !closed.is_empty();
        *last_search = Some(HangupSearch {
            valid_until: Instant::now() + PAUSE_PER_CLIENT * self.len() as u32,
            has_found,
        });
        // The others are about to read their last request, or the end of their input.
        closed.retain(|it| it.busy.load(Ordering::Relaxed));
        if free > LAST_FREE {
            // A healthy group is about to answer a recent request.
            let since_ms = clock::monotonic_ms() - LONG_WAIT_MS;
            closed.retain(|it| it.active_ms.load(Ordering::Relaxed) < since_ms);
        }
        closed.sort_by_cached_key(|it| it.active_ms.load(Ordering::Relaxed));
        closed.truncate(closed.len().div_ceil(2));
        closed.iter().for_each(|it| it.abandon());
        has_found
    }
}

impl Client {
    /// Notes the start or the end of a blocking command that takes elements.
    pub(crate) fn set_taking(&self, is_taking: bool) {
        let since_ns = if is_taking { boot_ns() } else { 0 };
        self.taking_since_ns.store(since_ns, Ordering::Relaxed);
    }

    pub(crate) fn is_taking(&self) -> bool {
        self.taking_since_ns.load(Ordering::Relaxed) != 0
    }

    /// Ends the connection, and withdraws its requests that are still queued on this node.
    fn abandon(&self) {
        self.memory.abandon();
        self.kill();
    }
}

impl Recipient for Client {
    /// As for any blocked client, closing the sending side is enough. But a recent command still runs,
    /// for clients that do so right behind their requests.
    fn has_left(&self) -> bool {
        let taking = &self.taking_since_ns;
        let since_ns = taking.load(Ordering::Relaxed);
        let has_left = match since_ns {
            0 => false,
            HAS_LEFT => true,
            _ if self.closing.load(Ordering::Acquire) => true,
            _ => {
                boot_ns() > since_ns + LONG_WAIT_MS as u64 * 1_000_000
                    && !with_events(vec![self], CLOSED).is_empty()
            }
        };
        if has_left {
            // It fails if the command has ended meanwhile.
            let _ =
                taking.compare_exchange(since_ns, HAS_LEFT, Ordering::Relaxed, Ordering::Relaxed);
        }
        has_left
    }
}

/// Returns the clients that have one of these events on their socket.
///
/// Another thread may close a socket meanwhile, and reuse its number. The result is then wrong only
/// about a client that has disconnected anyway.
fn with_events<C: Deref<Target = Client>>(clients: Vec<C>, events: i16) -> Vec<C> {
    let mut sockets = Vec::from_iter(clients.iter().map(|client| libc::pollfd {
        fd: client.peer_fd.load(Ordering::Relaxed),
        events,
        revents: 0,
    }));
    if !sockets.is_empty() {
        // SAFETY: the array has this length, and lives during the call. A failure reports no events.
        unsafe { libc::poll(sockets.as_mut_ptr(), sockets.len() as libc::nfds_t, 0) };
    }
    let found = clients
        .into_iter()
        .zip(sockets)
        .filter(|(_, socket)| socket.revents & events != 0);
    found.map(|(client, _)| client).collect()
}
