//! Invalidations for clients with client-side caching: sent as a RESP3 push, or as a message to the
//! RESP2 client to which they are redirected.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_frame::{Encoder, Protocol};
use bailiwick_settings::config::OutputBufferLimits;

use super::Mode;
use crate::clients::{Client, ClientFlag, Clients};
use crate::pubsub::Push;

/// Channel on which RESP2 clients receive invalidations.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// A client with client-side caching, and how it receives invalidations.
pub(super) struct Tracked {
    pub(super) client: Arc<Client>,
    redirect: Option<u64>,
    pub(super) broadcast: bool,
}

impl Tracked {
    /// Returns a client that receives invalidations as `mode` says.
    pub(super) fn new(client: &Arc<Client>, mode: &Mode) -> Self {
        Self {
            client: client.clone(),
            redirect: mode.redirect,
            broadcast: mode.broadcast,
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
