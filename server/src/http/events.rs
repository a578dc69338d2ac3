//! Subscriptions and MONITOR as server-sent events, in Upstash's form.
//!
//! Messages are read only as fast as the client takes them, so the limits for slow subscribers
//! apply as to any other.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bailiwick_frame::ReplyRef;
use bailiwick_state_machine::acl::User;
use bytes::Bytes;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::batch::CommandBatch;
use super::peer::HttpPeer;
use super::response::{HttpResponse, HttpResult, ResponseBody, check_reply, set_header};

/// Interval between comments that keep proxies from closing a quiet stream.
const KEEP_ALIVE: Duration = Duration::from_secs(20);

/// Runs a command that replies without end, until either side disconnects.
pub(super) async fn respond(peer: &HttpPeer, user: &Arc<User>, batch: &CommandBatch) -> HttpResult {
    let max_bytes = peer.max_response_bytes();
    let mut bridge = peer.take_bridge(user)?;
    let mut first = bridge.exchange(batch, max_bytes).await?.pop();
    check_reply(first.as_deref().unwrap_or_default())?;
    let mut keep_alive = interval_at(Instant::now() + KEEP_ALIVE, KEEP_ALIVE);
    keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let transport = peer.transport.clone();
    let next = move |context: &mut Context<'_>| {
        if let Some(reply) = first.take() {
            return Poll::Ready(Some(event(&reply)));
        }
        if let Poll::Ready(reply) = bridge.poll_reply(context, max_bytes) {
            return Poll::Ready(reply.ok().map(|reply| event(&reply)));
        }
        if transport.poll_end(context).is_ready() {
            return Poll::Ready(None);
        }
        keep_alive.poll_tick(context).map(|_| Some(":\n\n".into()))
    };
    let mut response = HttpResponse::new(ResponseBody::Streamed(Box::new(next)));
    set_header(&mut response, "content-type", "text/event-stream");
    Ok(response)
}

/// Formats a message as an event, with commas between its parts.
fn event(mut reply: &[u8]) -> Bytes {
    let mut parts = Vec::new();
    while let Some((element, rest)) = ReplyRef::split(reply) {
        reply = rest;
        match element {
            ReplyRef::Simple(b"OK") => parts.push("\"OK\"".into()),
            ReplyRef::Simple(text) | ReplyRef::Bulk(text) => {
                parts.push(String::from_utf8_lossy(text))
            }
            ReplyRef::Integer(number) => parts.push(number.to_string().into()),
            _ => {}
        }
    }
    // A line break must not end the event, or a publisher could forge other fields.
    let data = parts.join(",").replace("\r\n", "\n");
    format!("data: {}\n\n", data.replace(['\r', '\n'], "\ndata: ")).into()
}
