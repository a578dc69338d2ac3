//! Lets the nodes of a region take turns at *busy* keys: those for which their transactions compete.
//!
//! The turns line up at the *meeting node*, which is the one with the lowest number. A turn passes its
//! releases on to the next one, whose prepares then share their log entries and meet no locks.
//!
//! Invariant: turns only save attempts and entries. The groups' locks keep transactions apart, and a
//! coordinator also sends its releases itself. So messages may be lost, and nodes may disagree on the
//! meeting node.

mod message;
mod queue;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::{Host, NodeServices};
use bailiwick_group::service::Service;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::rare;
use bailiwick_transaction::Release;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

use message::TurnMessage;
use queue::TurnQueue;

/// Maximum time for which a turn is awaited, and for which it keeps the next ones waiting.
const LONGEST_TURN: Duration = Duration::from_millis(250);
/// Time for which a key stays busy after another node has last needed it.
const BUSY_FOR: Duration = Duration::from_millis(250);
/// Time without turns after one was awaited in vain. The meeting node may hang.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_BUSY_KEYS: usize = 1024;
const MAX_KEYS_OF_TURN: usize = 16;
/// Maximum size of the verdicts that are passed on, and so logged twice.
const MAX_PASSED_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(crate) struct SharedTurns {
    host: OnceLock<Weak<Host>>,
    /// Saves the hashes and the lock while no key is busy.
    may_have_busy_keys: AtomicBool,
    busy: Mutex<BusyKeys>,
    last_number: AtomicU64,
    /// Where the answers for this node's turns go.
    own: Mutex<HashMap<u64, mpsc::UnboundedSender<TurnMessage>>>,
    queue: Mutex<TurnQueue>,
}

#[derive(Default)]
struct BusyKeys {
    /// For the hash of each key, the time until which it is busy.
    until: HashMap<u64, Instant>,
    paused_until: Option<Instant>,
}

/// A turn of this node, which ends when this is dropped.
pub(crate) struct SharedTurn {
    turns: Arc<SharedTurns>,
    meeting_node: NodeId,
    number: u64,
    answers: mpsc::UnboundedReceiver<TurnMessage>,
    /// True if another node was ahead of it, so that one is likely to follow.
    is_busy: bool,
    has_ended: bool,
    /// The releases of the turn before, which its holder has to send first.
    pub(crate) inherited: Vec<Release>,
}

impl SharedTurns {
    /// Returns the receiver of [`Service::Turns`].
    pub(crate) fn attach(self: &Arc<Self>, host: &Arc<Host>) -> Arc<Self> {
        self.host.get_or_init(|| Arc::downgrade(host));
        self.clone()
    }

    /// Notes that a transaction of another node needs this key.
    pub(crate) fn note_busy(&self, key: &[u8]) {
        self.keep_busy(&[xxh3_64(key)]);
    }

    fn keep_busy(&self, keys: &[u64]) {
        let (mut busy, now) = (self.busy.lock(), Instant::now());
        if busy.paused_until.is_none_or(|it| it <= now) {
            if busy.until.len() >= MAX_BUSY_KEYS {
                busy.until.clear();
            }
            busy.until
                .extend(keys.iter().map(|key| (*key, now + BUSY_FOR)));
            self.may_have_busy_keys.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the busy ones among some keys, sorted and limited in number.
    pub(crate) fn busy_among<'k>(&self, keys: impl FnOnce() -> Vec<&'k [u8]>) -> Vec<&'k [u8]> {
        if !self.may_have_busy_keys.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let mut keys = keys();
        let (mut busy, now) = (self.busy.lock(), Instant::now());
        busy.until.retain(|_, until| *until > now);
        self.may_have_busy_keys
            .store(!busy.until.is_empty(), Ordering::Relaxed);
        keys.retain(|key| busy.until.contains_key(&xxh3_64(key)));
        drop(busy);
        keys.sort_unstable();
        keys.dedup();
        keys.truncate(MAX_KEYS_OF_TURN);
        keys
    }

    /// Waits for a turn at these keys. `None` if there is nobody to take turns with, or it takes too long.
    pub(crate) async fn take(self: &Arc<Self>, keys: &[Box<[u8]>]) -> Option<SharedTurn> {
        keys.first()?;
        let (meeting_node, (sender, answers)) = (self.meeting_node()?, mpsc::unbounded_channel());
        let number = self.last_number.fetch_add(1, Ordering::Relaxed);
        let mut turn = SharedTurn {
            turns: self.clone(),
            meeting_node,
            number,
            answers,
            is_busy: false,
            has_ended: false,
            inherited: Vec::new(),
        };
        self.own.lock().insert(number, sender);
        let keys = Vec::from_iter(keys.iter().map(|key| xxh3_64(key)));
        self.send(
            meeting_node,
            TurnMessage::Ask {
                number,
                keys: keys.clone(),
            },
        );
        let Ok(Some(TurnMessage::Grant {
            is_busy, releases, ..
        })) = timeout(LONGEST_TURN, turn.answers.recv()).await
        else {
            *self.busy.lock() = BusyKeys {
                until: HashMap::new(),
                paused_until: Some(Instant::now() + PAUSE_AFTER_TIMEOUT),
            };
            return None;
        };
        if is_busy {
            self.keep_busy(&keys);
        }
        (turn.is_busy, turn.inherited) = (is_busy, releases);
        Some(turn)
    }

    fn meeting_node(&self) -> Option<NodeId> {
        let host = self.host.get()?.upgrade()?;
        let (cluster, me) = (host.cluster(), host.me().node);
        let region = &cluster.node(me)?.region;
        let near = cluster
            .nodes
            .iter()
            .filter(|it| it.region == *region && it.id != me);
        let lowest = near
            .map(|it| it.id)
            .filter(|it| host.linked(*it).is_some() && host.knows(*it, Feature::SHARED_TURNS))
            .min()?;
        Some(lowest.min(me))
    }

    fn send(&self, to: NodeId, message: TurnMessage) {
        match self.host.get().and_then(Weak::upgrade) {
            _ if rare::fails("turn-message-lost") => {}
            Some(host) if host.me().node == to => self.handle(to, message),
            Some(host) => {
                _ = host
                    .links()
                    .send(to, Service::Turns.frame(message.encode().into()))
            }
            None => {}
        }
    }

    fn handle(&self, from: NodeId, message: TurnMessage) {
        let outgoing = match message {
            TurnMessage::Ask { number, keys } => {
                self.queue.lock().ask(from, number, keys, Instant::now())
            }
            TurnMessage::Done { number, releases } => {
                self.queue
                    .lock()
                    .end(from, number, releases, Instant::now())
            }
            TurnMessage::Grant { number, .. } | TurnMessage::Unclaimed { number } => {
                return drop(self.own.lock().get(&number).map(|it| it.send(message)));
            }
        };
        for (to, message) in outgoing {
            self.send(to, message);
        }
    }
}

impl SharedTurn {
    /// Whether the next turn should send these releases.
    pub(crate) fn may_pass_on(&self, releases: &[Release]) -> bool {
        let bytes: usize = releases.iter().map(|it| it.verdict.len()).sum();
        self.is_busy && (1..=MAX_PASSED_BYTES).contains(&bytes)
    }

    /// Ends the turn, and passes its releases on.
    pub(crate) fn end(&mut self, releases: Vec<Release>) {
        if !std::mem::replace(&mut self.has_ended, true) {
            self.turns.send(
                self.meeting_node,
                TurnMessage::Done {
                    number: self.number,
                    releases,
                },
            );
        }
    }

    /// Completes only if no turn has taken the releases.
    pub(crate) async fn unclaimed(&mut self) {
        self.answers.recv().await;
    }
}

impl Drop for SharedTurn {
    fn drop(&mut self) {
        self.turns.own.lock().remove(&self.number);
        self.end(Vec::new());
    }
}

impl NodeServices for SharedTurns {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, _: &Hello) {}

    fn down(&self, _: NodeId) {}

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        let messages = frames
            .iter()
            .filter_map(|it| TurnMessage::decode(&it.payload));
        messages.for_each(|message| self.handle(from, message));
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}
