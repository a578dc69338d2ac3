//! `CLIENT CACHING` between the requests of a proposal.
//!
//! Other commands about the connection end a proposal. Clients send this one before each cached
//! read, so it runs at once, and its reply is inserted among those of the group.

use bailiwick_frame::Args;
use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::commands::{CommandRef, Handler, NodeCommand, lookup};

use crate::connection::Connection;
use crate::connection::measure::meter::item_replies;
use crate::session::ReplyMode;

/// The uses of `CLIENT CACHING` that concern the gathered items.
#[derive(Default)]
pub(crate) struct CachingHints {
    replies: Vec<DeferredReply>,
    /// The first requests of the items to which a hint applied.
    hinted: Vec<usize>,
}

struct DeferredReply {
    request: usize,
    bytes: Vec<u8>,
}

impl Connection {
    /// Returns the command of a `CLIENT CACHING` that may overtake the gathered items.
    pub(super) fn caching_hint(&self, args: Args<'_>) -> Option<CommandRef> {
        let session = &self.session;
        session.tracking.as_ref()?;
        lookup(args).ok().filter(|command| {
            matches!(command.handler, Handler::Node(NodeCommand::ClientCaching))
                && session.reply_mode == ReplyMode::On
                && !session.needs_attention()
                && !self.guard.worker.node.attention.any()
                && session.user.denies(*command, args).is_none()
        })
    }

    /// Runs such a request, and keeps its reply.
    pub(super) fn run_caching_hint(&mut self, request: usize, command: CommandRef, args: Args<'_>) {
        let mut bytes = Vec::new();
        self.run_node_command(NodeCommand::ClientCaching, command, args, &mut bytes);
        self.caching_hints
            .get_or_insert_default()
            .replies
            .push(DeferredReply { request, bytes });
    }

    /// Ends the effect of a hint after an item was gathered, which begins with this request.
    #[inline]
    pub(super) fn use_caching_hint(&mut self, request: usize) {
        if self
            .session
            .tracking
            .as_mut()
            .is_some_and(|mode| std::mem::take(&mut mode.caching))
        {
            self.caching_hints
                .get_or_insert_default()
                .hinted
                .push(request);
        }
    }

    /// Inserts the kept replies among those of the items, which begin at `start`.
    #[cold]
    pub(super) fn answer_caching_hints(&mut self, proposal: &mut Proposal, start: usize) {
        let mut hints = self.caching_hints.take().unwrap_or_default();
        if let (Some(first), Some(mode)) =
            (proposal.outcome.handed_back, &mut self.session.tracking)
        {
            mode.caching = hints.hinted.contains(&first);
            hints.replies.retain(|it| it.request < first);
        }
        if hints.replies.is_empty() {
            return;
        }
        let (mut deferred, mut merged) = (hints.replies.into_iter().peekable(), Vec::new());
        for (item, reply) in item_replies(proposal, start) {
            while let Some(hint) = deferred.next_if(|it| Some(it.request) < item.first_request()) {
                merged.extend(hint.bytes);
            }
            item.confirm(&mut merged);
            merged.extend_from_slice(reply);
        }
        merged.extend(deferred.flat_map(|hint| hint.bytes));
        proposal.outcome.replies.splice(start.., merged);
    }
}
