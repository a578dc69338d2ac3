//! Asks any number of nodes at once, on the caller's thread.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};

use bailiwick_frame::Protocol;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::Host;
use bailiwick_group::service::Service;
use bailiwick_replication::{Feature, NodeId};
use bytes::Bytes;

use super::{NodeReply, REQUEST, RemoteCalls, RemoteRequest, Unanswered, head, unless_empty};

/// Maximum wait for an answer that takes no work.
const REPLY_PATIENCE: Duration = Duration::from_millis(2500);
/// Interval for checking whether links have come up; without such, whether the time is over.
const LINK_POLL: Duration = Duration::from_millis(5);
const REPLY_POLL: Duration = Duration::from_millis(50);

/// How long a caller waits for each node.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// For a link, where these are opened on demand.
    pub link: Duration,
    /// From the request to its reply.
    pub reply: Duration,
}

impl Patience {
    /// The round trips that opening a link takes, with some to spare.
    pub const LINK_ROUND_TRIPS: u32 = 14;
    /// Enough for a link between any two regions.
    pub const LONGEST_LINK: Duration = Duration::from_secs(6);
}

/// One request, on its way to several nodes.
struct Call<'a> {
    host: &'a Host,
    number: u64,
    message: Bytes,
    sender: Sender<NodeReply>,
    began: Instant,
    patience: Patience,
}

impl RemoteCalls {
    /// Has a node, which may be this one, answer a request. Blocks.
    ///
    /// # Errors
    /// There is no reply.
    pub fn ask(
        &self,
        node: NodeId,
        request: RemoteRequest,
        protocol: Protocol,
    ) -> Result<Bytes, Unanswered> {
        let mut replies = self.ask_each(&[node], &request, protocol);
        replies.pop().map_or(Err(Unanswered::NotDone), |it| it.1)
    }

    /// Like [`RemoteCalls::ask`], for several nodes. The replies have no order.
    pub fn ask_each(
        &self,
        nodes: &[NodeId],
        request: &RemoteRequest,
        protocol: Protocol,
    ) -> Vec<NodeReply> {
        let patience = Patience {
            link: Patience::LONGEST_LINK,
            reply: match request.is_long() {
                true => Duration::MAX,
                false => REPLY_PATIENCE,
            },
        };
        self.ask_within(nodes, request, protocol, patience)
    }

    /// The same with other timeouts.
    pub fn ask_within(
        &self,
        nodes: &[NodeId],
        request: &RemoteRequest,
        protocol: Protocol,
        patience: Patience,
    ) -> Vec<NodeReply> {
        let attached = self.attached.get();
        let Some((attached, host)) = attached.and_then(|it| Some((it, it.host.upgrade()?))) else {
            return Vec::from_iter(nodes.iter().map(|it| (*it, Err(Unanswered::NotDone))));
        };
        let (number, (sender, receiver)) =
            (self.last.fetch_add(1, Ordering::Relaxed), mpsc::channel());
        let mut message = head(REQUEST, number);
        message.push(if protocol == Protocol::Resp3 { 3 } else { 2 });
        request.put(&mut message);
        let call = Call {
            host: &host,
            number,
            message: message.into(),
            sender,
            began: Instant::now(),
            patience,
        };
        // Each node that is awaited, with the time of its request once that is sent.
        let mut open = BTreeMap::from_iter(nodes.iter().map(|node| (*node, None)));
        let mut own = open.remove_entry(&host.me().node);
        let mut replies = Vec::with_capacity(nodes.len());
        loop {
            let has_ended = attached.attention.has(Condition::Ended);
            open.retain(|node, sent| {
                let advanced = self.advance(&call, *node, sent, has_ended);
                if let Err(reason) = advanced {
                    self.waiting.lock().remove(&(*node, number));
                    replies.push((*node, Err(reason)));
                }
                advanced.is_ok()
            });
            if let Some((me, _)) = own.take() {
                let reply = attached.answer(request.clone(), protocol, Vec::new());
                replies.push((me, unless_empty(reply.into())));
            }
            if open.is_empty() {
                return replies;
            }
            let poll = match open.values().all(Option::is_some) {
                true => REPLY_POLL,
                false => LINK_POLL,
            };
            let arrived = receiver
                .recv_timeout(poll)
                .into_iter()
                .chain(receiver.try_iter());
            replies.extend(arrived.filter(|(node, _)| open.remove(node).is_some()));
        }
    }

    /// Sends the request once there is a link. Fails if the node is no longer to be awaited.
    fn advance(
        &self,
        call: &Call<'_>,
        node: NodeId,
        sent: &mut Option<Instant>,
        has_ended: bool,
    ) -> Result<(), Unanswered> {
        let (host, links) = (call.host, call.host.links());
        links.need(node);
        if let Some(at) = sent {
            let goes_on = at.elapsed() < call.patience.reply && !has_ended;
            return goes_on.then_some(()).ok_or(Unanswered::Lost);
        }
        let goes_on = match host.linked(node) {
            Some(hello) if hello.level.has(Feature::REMOTE_CALLS) => {
                let sender = call.sender.clone();
                self.waiting.lock().insert((node, call.number), sender);
                *sent = Some(Instant::now());
                links.send(node, Service::Remote.frame(call.message.clone()))
            }
            Some(_) => false,
            None => {
                let may_come = !links.is_mesh() && host.cluster().node(node).is_some();
                may_come && call.began.elapsed() < call.patience.link && !has_ended
            }
        };
        goes_on.then_some(()).ok_or(Unanswered::NotDone)
    }
}
