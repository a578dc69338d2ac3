//! `MONITOR`: a copy of every request for clients that asked for it.
//!
//! Lines wait in a client's push queue like messages. So the output buffer limit bounds what a slow
//! monitor may leave unread; above it, the monitor is disconnected.
//!
//! For a monitor of the whole cluster, its node *taps* all others: they keep their lines, and it fetches
//! them (`gathering`). So a busy node cannot flood a link, but drops lines, and says so.
//!
//! Invariant: [`Condition::Monitored`] holds exactly if there is a monitor or a tap. It changes under the
//! lock of the list; otherwise a monitor that is added while the last one leaves could be missed.

mod gathering;

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_group::attention::{Attention, Condition};
use bailiwick_settings::config::OutputBufferLimits;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::clients::Client;
use crate::pubsub::limit_of;
pub(crate) use gathering::FetchLines;
use gathering::{LineGatherer, Tap};

/// The clients that monitor.
#[derive(Default)]
pub struct Monitors {
    state: Mutex<MonitorsState>,
}

#[derive(Default)]
struct MonitorsState {
    monitors: Vec<Monitor>,
    /// By the numbers of the nodes that fetch the lines.
    taps: BTreeMap<u64, Tap>,
    gatherer: Option<LineGatherer>,
}

struct Monitor {
    client: Arc<Client>,
    covers_cluster: bool,
}

impl Monitor {
    fn push(&self, line: Bytes, limits: &OutputBufferLimits) {
        let client = &self.client;
        if !client.push_queue.push(line, limit_of(client, limits)) {
            tracing::warn!(
                client = %client.address,
                "a monitor is disconnected: it reads too slowly"
            );
            client.kill();
        }
    }
}

impl Monitors {
    /// Adds a client, whose push queue receives the lines of this node from now on.
    pub fn add(&self, client: Arc<Client>, attention: &Attention) {
        self.change(attention, |state| {
            state.monitors.push(Monitor {
                client,
                covers_cluster: false,
            });
        });
    }

    /// Removes a client.
    pub fn remove(&self, client: u64, attention: &Attention) {
        self.change(attention, |state| {
            state.monitors.retain(|it| it.client.id != client);
        });
    }

    /// Ends the taps whose lines are no longer fetched.
    pub fn end_idle_taps(&self, attention: &Attention) {
        if attention.has(Condition::Monitored) {
            self.change(attention, |state| state.taps.retain(|_, it| !it.is_idle()));
        }
    }

    fn change<T>(&self, attention: &Attention, edit: impl FnOnce(&mut MonitorsState) -> T) -> T {
        let mut state = self.state.lock();
        let outcome = edit(&mut state);
        let is_monitored = !state.monitors.is_empty() || !state.taps.is_empty();
        attention.set(Condition::Monitored, is_monitored);
        outcome
    }

    /// Sends a request, which came from an address, to all monitors. A monitor that exceeds its
    /// limit is disconnected.
    pub fn push_queue<'a>(
        &self,
        now_us: i64,
        database: usize,
        (address, args): (&str, impl Iterator<Item = &'a [u8]>),
        limits: &OutputBufferLimits,
    ) {
        let line: Bytes = format_line(now_us, database, address, args).into();
        let mut state = self.state.lock();
        state.taps.values_mut().for_each(|tap| tap.keep(&line));
        for monitor in &state.monitors {
            monitor.push(line.clone(), limits);
        }
    }

    /// Returns the number of monitors.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state.lock().monitors.len()
    }

    /// Whether there are no monitors.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

fn format_line<'a>(
    now_us: i64,
    database: usize,
    address: &str,
    args: impl Iterator<Item = &'a [u8]>,
) -> Vec<u8> {
    let (s, us) = (now_us / 1_000_000, now_us % 1_000_000);
    let mut line = format!("+{s}.{us:06} [{database} {address}]").into_bytes();
    for arg in args {
        line.extend_from_slice(b" \"");
        for &byte in arg {
            match byte {
                b'"' | b'\\' => line.extend_from_slice(&[b'\\', byte]),
                b'\n' => line.extend_from_slice(b"\\n"),
                b'\r' => line.extend_from_slice(b"\\r"),
                b'\t' => line.extend_from_slice(b"\\t"),
                7 => line.extend_from_slice(b"\\a"),
                8 => line.extend_from_slice(b"\\b"),
                b' '..=b'~' => line.push(byte),
                _ => line.extend_from_slice(format!("\\x{byte:02x}").as_bytes()),
            }
        }
        line.push(b'"');
    }
    line.extend_from_slice(b"\r\n");
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use bailiwick_settings::config::BufferLimit;
    use std::sync::atomic::Ordering;

    fn client(id: u64) -> Arc<Client> {
        Arc::new(Client::new(id, String::new(), String::new(), 0, 0))
    }

    #[test]
    fn a_monitor_that_reads_nothing_is_disconnected_at_its_limit_in_bytes() {
        let (monitors, attention, slow) = (Monitors::default(), Attention::default(), client(1));
        monitors.add(slow.clone(), &attention);
        let limits = OutputBufferLimits {
            normal: BufferLimit {
                hard_bytes: 10_000,
                ..BufferLimit::default()
            },
            ..OutputBufferLimits::default()
        };
        let bytes = [b'v'; 1000];
        let push_queue =
            || monitors.push_queue(0, 0, ("there", std::iter::once(&bytes[..])), &limits);
        for _ in 0..9 {
            push_queue();
            assert!(!slow.closing.load(Ordering::Relaxed));
        }
        push_queue();
        assert!(slow.closing.load(Ordering::Relaxed));
    }

    #[test]
    fn requests_are_shown_until_the_last_monitor_has_gone() {
        let (monitors, attention) = (Monitors::default(), Attention::default());
        for id in [1, 2] {
            monitors.add(client(id), &attention);
        }
        monitors.remove(1, &attention);
        assert!(attention.has(Condition::Monitored));
        monitors.remove(2, &attention);
        assert!(!attention.has(Condition::Monitored) && monitors.is_empty());
    }
}
