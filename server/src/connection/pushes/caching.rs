//! `CLIENT CACHING` between the requests of a proposal.
//!
//! Other commands about the connection end a proposal. Clients send this one before each cached
//! read, so it runs at once, and its reply is inserted among those of the group.

use bailiwick_frame::Args;
use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::commands::{CommandRef, Handler, NodeCommand, lookup};

use crate::connection::caller::Caller;
use crate::connection::measure::meter::item_replies;
use crate::connection::node_command;
use crate::session::{ReplyMode, Session};

/// The uses of `CLIENT CACHING` that concern the gathered items.
#[derive(Default)]
pub(crate) struct CachingRequests {
    replies: Vec<DeferredReply>,
    /// The first requests of the items to which one applied.
    affected: Vec<usize>,
}

struct DeferredReply {
    request: usize,
    bytes: Vec<u8>,
}

/// Whether a command is a `CLIENT CACHING` that may overtake the gathered items.
pub(crate) fn may_overtake(session: &Session, command: CommandRef) -> bool {
    matches!(command.handler, Handler::Node(NodeCommand::ClientCaching))
        && session.tracking.is_some()
        && session.reply_mode == ReplyMode::On
}

impl CachingRequests {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.replies.is_empty() && self.affected.is_empty()
    }

    /// Runs the `CLIENT CACHING` at this index, and keeps its reply.
    pub(crate) fn run(&mut self, caller: &mut Caller, request: usize, args: Args<'_>) {
        let (command, mut bytes) = (lookup(args).expect("it was admitted"), Vec::new());
        node_command::run(caller, command, args, &mut bytes);
        self.replies.push(DeferredReply { request, bytes });
    }

    /// Ends the effect of `CLIENT CACHING` after an item was gathered, which begins with this request.
    pub(super) fn apply_to(&mut self, session: &mut Session, request: usize) {
        if session
            .tracking
            .as_mut()
            .is_some_and(|mode| std::mem::take(&mut mode.caching))
        {
            self.affected.push(request);
        }
    }

    /// Inserts the kept replies among those of the items, which begin at `start`.
    #[cold]
    pub(crate) fn answer(&mut self, session: &mut Session, proposal: &mut Proposal, start: usize) {
        let mut kept = std::mem::take(self);
        if let (Some(first), Some(mode)) = (proposal.outcome.handed_back, &mut session.tracking) {
            mode.caching = kept.affected.contains(&first);
            kept.replies.retain(|it| it.request < first);
        }
        if kept.replies.is_empty() {
            return;
        }
        let (mut deferred, mut merged) = (kept.replies.into_iter().peekable(), Vec::new());
        for (item, reply) in item_replies(proposal, start) {
            while let Some(earlier) = deferred.next_if(|it| Some(it.request) < item.first_request())
            {
                merged.extend(earlier.bytes);
            }
            item.confirm(&mut merged);
            merged.extend_from_slice(reply);
        }
        merged.extend(deferred.flat_map(|it| it.bytes));
        proposal.outcome.replies.splice(start.., merged);
    }
}
