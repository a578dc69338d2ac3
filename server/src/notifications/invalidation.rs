//! Invalidations for clients with client-side caching: sent as a RESP3 push, or as a message to the
//! RESP2 client to which they are redirected.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_frame::{Encoder, Protocol};
use bailiwick_replication::GroupId;
use bailiwick_settings::config::OutputBufferLimits;
use xxhash_rust::xxh3::xxh3_64;

use super::{ChangeNumber, Mode};
use crate::clients::{Client, ClientFlag, Clients};
use crate::pubsub::Push;

/// Channel on which RESP2 clients receive invalidations.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// A client with client-side caching, and how it receives invalidations.
pub(super) struct Tracked {
    pub(super) client: Arc<Client>,
    redirect: Option<u64>,
    pub(super) broadcast: bool,
    pub(super) own_writes: RefCell<OwnWrites>,
    /// The local replica that has begun its running request, and the last change before that.
    pub(super) turn: Option<(GroupId, ChangeNumber)>,
}

/// The keys that a client's running request may write. As in Redis, their invalidations follow the
/// reply, although they may reach this node earlier.
#[derive(Default)]
pub struct OwnWrites {
    hashes: HashSet<u64>,
    /// True if the request may clear whole groups.
    has_all_keys: bool,
    held_keys: BTreeSet<Box<[u8]>>,
    holds_all_keys: bool,
}

impl OwnWrites {
    /// Adds a key.
    pub fn add_key(&mut self, key: &[u8]) {
        self.hashes.insert(xxh3_64(key));
    }

    /// Adds a command such as `FLUSHALL`.
    pub fn add_all_keys(&mut self) {
        self.has_all_keys = true;
    }

    /// Holds back the invalidation of a key if it is one of these.
    fn hold(&mut self, key: &[u8]) -> bool {
        let is_own = self.hashes.contains(&xxh3_64(key));
        self.held_keys.extend(is_own.then(|| key.into()));
        is_own
    }
}

impl Tracked {
    /// Returns a client that receives invalidations as `mode` says.
    pub(super) fn new(client: &Arc<Client>, mode: &Mode) -> Self {
        Self {
            client: client.clone(),
            redirect: mode.redirect,
            broadcast: mode.broadcast,
            own_writes: RefCell::default(),
            turn: None,
        }
    }

    /// Sends the invalidation of `keys`, or of all keys without any, to the client or its
    /// redirection target.
    pub(super) fn tell(
        &self,
        keys: Option<&[&[u8]]>,
        clients: &Clients,
        limits: &OutputBufferLimits,
    ) {
        let mut own = self.own_writes.borrow_mut();
        match keys {
            None if own.has_all_keys => own.holds_all_keys = true,
            Some(keys) if !own.hashes.is_empty() => {
                let others = Vec::from_iter(keys.iter().copied().filter(|key| !own.hold(key)));
                if !others.is_empty() {
                    self.push(Some(&others), clients, limits);
                }
            }
            _ => self.push(keys, clients, limits),
        }
    }

    /// Sends the invalidations that were held back for a request.
    pub(super) fn release(&self, clients: &Clients, limits: &OutputBufferLimits) {
        let own = self.own_writes.take();
        let keys = Vec::from_iter(own.held_keys.iter().map(|key| &**key));
        for keys in keys.chunks(if self.broadcast { usize::MAX } else { 1 }) {
            self.push(Some(keys), clients, limits);
        }
        if own.holds_all_keys {
            self.push(None, clients, limits);
        }
    }

    fn push(&self, keys: Option<&[&[u8]]>, clients: &Clients, limits: &OutputBufferLimits) {
        let own = self.client.protocol();
        let Some(redirect) = self.redirect else {
            // RESP2 has no messages between replies.
            if own == Protocol::Resp3 {
                let write = |out: &mut Encoder<'_>| write_push(out, keys);
                Push::new(write).send(&self.client, limits);
            }
            return;
        };
        let Some(target) = clients.get(redirect) else {
            self.client
                .redirect_is_broken
                .store(true, Ordering::Relaxed);
            if own == Protocol::Resp3 {
                let write = |out: &mut Encoder<'_>| write_broken(out, redirect);
                Push::new(write).send(&self.client, limits);
            }
            return;
        };
        if target.protocol() == Protocol::Resp3 {
            let write = |out: &mut Encoder<'_>| write_push(out, keys);
            Push::new(write).send(&target, limits);
        } else if target.has(ClientFlag::Pubsub) {
            let write = |out: &mut Encoder<'_>| write_message(out, keys);
            Push::new(write).send(&target, limits);
        }
    }
}

fn write_push(out: &mut Encoder<'_>, keys: Option<&[&[u8]]>) {
    out.push(2);
    out.bulk(b"invalidate");
    write_keys(out, keys);
}

fn write_message(out: &mut Encoder<'_>, keys: Option<&[&[u8]]>) {
    out.push(3);
    out.bulk(b"message");
    out.bulk(CHANNEL);
    write_keys(out, keys);
}

/// Writes the keys; null stands for all keys.
fn write_keys(out: &mut Encoder<'_>, keys: Option<&[&[u8]]>) {
    match keys {
        Some(keys) => {
            out.array(keys.len());
            keys.iter().for_each(|key| out.bulk(key));
        }
        None => out.null(),
    }
}

fn write_broken(out: &mut Encoder<'_>, redirect: u64) {
    out.push(2);
    out.bulk(b"tracking-redir-broken");
    out.integer(redirect as i64);
}
