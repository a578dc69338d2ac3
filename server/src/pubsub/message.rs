//! Messages, and their encoding for clients of either protocol version.

use bailiwick_frame::{Encoder, Protocol};
use bailiwick_settings::config::{BufferLimit, OutputBufferLimits};
use bytes::Bytes;

use super::SubscriptionKind;
use crate::clients::{Client, ClientFlag};

/// A message to a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    /// True if it is for a shard channel.
    pub is_sharded: bool,
    pub channel: &'a [u8],
    pub payload: &'a [u8],
}

impl Message<'_> {
    /// Returns the kind of subscription that names its channel.
    #[must_use]
    pub fn kind(&self) -> SubscriptionKind {
        if self.is_sharded {
            SubscriptionKind::Shard
        } else {
            SubscriptionKind::Channel
        }
    }
}

/// A push to clients, encoded once for each protocol version that is needed.
pub struct Push<F> {
    write: F,
    encoded: [Option<Bytes>; 2],
    receivers: usize,
}

impl<F: Fn(&mut Encoder<'_>)> Push<F> {
    /// Creates a push from the function that writes it.
    pub fn new(write: F) -> Self {
        Self {
            write,
            encoded: [None, None],
            receivers: 1,
        }
    }

    /// Says that this many clients get it, and so share its memory.
    #[must_use]
    pub fn shared_by(self, receivers: usize) -> Self {
        Self { receivers, ..self }
    }

    /// Sends it to a client; a client that is too slow is disconnected.
    pub fn send(&mut self, client: &Client, limits: &OutputBufferLimits) {
        let protocol = client.protocol();
        let at = usize::from(protocol == Protocol::Resp3);
        let write = &self.write;
        let bytes = self.encoded[at].get_or_insert_with(|| {
            let mut out = Vec::new();
            write(&mut Encoder::new(&mut out, protocol));
            out.into()
        });
        if !client
            .push_queue
            .push_shared(bytes.clone(), self.receivers, limit_of(client, limits))
        {
            tracing::warn!(
                client = %client.address,
                "a client is disconnected: it reads its messages too slowly"
            );
            client.kill();
        }
    }
}

/// Returns the limit for the data that waits for a client.
#[must_use]
pub fn limit_of(client: &Client, limits: &OutputBufferLimits) -> BufferLimit {
    if client.has(ClientFlag::Pubsub) {
        limits.pubsub
    } else {
        limits.normal
    }
}

/// Writes a message for subscribers of its channel.
pub(super) fn write_message(message: &Message<'_>, out: &mut Encoder<'_>) {
    out.push(3);
    out.bulk(if message.is_sharded {
        b"smessage"
    } else {
        b"message"
    });
    out.bulk(message.channel);
    out.bulk(message.payload);
}

/// Writes a message for subscribers of a pattern.
pub(super) fn write_matched(pattern: &[u8], message: &Message<'_>, out: &mut Encoder<'_>) {
    out.push(4);
    out.bulk(b"pmessage");
    out.bulk(pattern);
    out.bulk(message.channel);
    out.bulk(message.payload);
}

/// A message that is published once the transaction that sends it has been applied.
pub struct Publication {
    pub is_sharded: bool,
    pub channel: Vec<u8>,
    pub payload: Vec<u8>,
}
