//! The items that a pipeline gathers for its groups: what may share a proposal, and the room for the
//! replies.

mod batching;
pub(super) mod overtaking;
mod reply_forecast;
pub(super) mod reply_room;
pub(super) mod resumption;
pub(super) mod scatter;
mod sent_scripts;
mod whole_transaction;

use std::ops::{Deref, DerefMut};

use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_frame::{Args, reply};
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest};
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, Handler, NodeCommand, Timeout, find, lookup,
};

use super::admission::{Admission, Obstacle};
use super::caller::Caller;
use super::routing::{Course, Routing};
use super::scripts::Scripting;
use crate::worker::Worker;
use reply_room::ReplyRoom;

/// Maximum number of reply bytes that a panic shows.
const SHOWN_BYTES: usize = 300;
const NOT_UNDER_WAY: &str = "the proposal is not under way";

/// The place of a connection's proposal. It is empty during a pass, and while a group has the proposal.
pub(super) struct ProposalSlot(Option<Box<Proposal>>);

impl ProposalSlot {
    pub(super) fn new(proposal: Box<Proposal>) -> Self {
        Self(Some(proposal))
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.0.is_none()
    }

    #[inline]
    pub(super) fn take(&mut self) -> Box<Proposal> {
        self.0.take().expect(NOT_UNDER_WAY)
    }

    #[inline]
    pub(super) fn put(&mut self, proposal: Box<Proposal>) {
        self.0 = Some(proposal);
    }
}

impl Deref for ProposalSlot {
    type Target = Proposal;

    #[inline]
    fn deref(&self) -> &Proposal {
        self.0.as_ref().expect(NOT_UNDER_WAY)
    }
}

impl DerefMut for ProposalSlot {
    #[inline]
    fn deref_mut(&mut self) -> &mut Proposal {
        self.0.as_mut().expect(NOT_UNDER_WAY)
    }
}

/// Admits and routes requests ahead of their turn, to see which can be gathered together. It runs none.
pub(super) struct Gatherer<'a> {
    pub(super) caller: &'a Caller,
    pub(super) admission: &'a Admission,
    pub(super) reply_room: &'a ReplyRoom,
    pub(super) routing: &'a mut Routing,
    pub(super) scripting: &'a mut Scripting,
    pub(super) routes: Option<&'a Routes>,
    pub(super) lacks_memory: &'a mut Option<bool>,
}

impl Gatherer<'_> {
    /// Checks the request at `at`, for which a lookup has `found` this, as one outside a transaction.
    #[inline]
    pub(super) fn admit(
        &mut self,
        at: usize,
        found: Result<CommandRef, CommandError>,
        args: Args<'_>,
    ) -> Result<CommandRef, Obstacle> {
        let command = self.admission.check(self.caller, at, found, args)?;
        if command.runs_script()
            && self.scripting.must_confirm_call(
                self.caller,
                self.routing,
                self.routes,
                (command, args),
            )
        {
            return Err(Obstacle::Unconfirmed);
        }
        Ok(command)
    }

    /// Returns the request or transaction at `at` if it has only to be proposed, and where its keys are.
    fn item_at(&mut self, request: &ProposalRequest, at: usize) -> Option<(Item, Route)> {
        let args = request.args(at);
        let command = self.admit(at, lookup(args), args).ok()?;
        let route = match self
            .routing
            .course(self.caller, self.routes, command, args)
            .ok()?
        {
            Course::Multi => {
                let whole = self.transaction_at(request, at)?;
                return Some((Item::Transaction(whole.transaction), whole.route));
            }
            Course::Keyed(target) => Route::To(target),
            Course::FanOut if command.timeout == Timeout::Never => Route::Several,
            _ => return None,
        };
        let database = self.caller.session.database;
        Some((Item::command(at, database, command), route))
    }
}

/// Whether this is MULTI.
#[inline]
pub(super) fn is_multi(command: &CommandRef) -> bool {
    matches!(command.handler, Handler::Node(NodeCommand::Multi))
}

/// Removes the items of an answered proposal, and counts the MULTI and EXEC of those that were
/// gathered whole.
pub(super) fn clear_items(worker: &Worker, request: &mut ProposalRequest) {
    (request.runs_script, request.itemizes_calls, request.reader) = (false, false, 0);
    let mut count = 0;
    for item in request.items.drain(..) {
        if let Item::Transaction(transaction) = item
            && transaction.multi.is_some()
        {
            count += 1;
            transaction.recycle();
        }
    }
    if count > 0 {
        for name in ["multi", "exec"] {
            let command = find(name.as_bytes()).expect("there is such a command");
            worker.stats.ran(command.id(), count, 0);
        }
    }
}

/// Panics unless the bytes after the first `before` are exactly one reply for each request.
/// Executors count replies as they write them ([`Proposal::answered`]); this check parses the bytes,
/// in debug builds.
pub(super) fn check_replies(proposal: &Proposal, before: usize) {
    let requests = proposal.request.items.iter().map(|item| match item {
        Item::Command { .. } => Some(1),
        Item::Transaction(it) if it.multi.is_some() => Some(it.steps.len() + 2),
        // A step that subscribes may have several confirmations.
        _ => None,
    });
    if let Some(requests) = requests.sum::<Option<usize>>() {
        let replies = &proposal.outcome.replies[before..];
        let count = reply::count(replies, proposal.request.protocol);
        assert!(
            count.is_none_or(|count| count == requests),
            "{requests} requests have {count:?} replies: {}",
            replies[..replies.len().min(SHOWN_BYTES)].escape_ascii()
        );
    }
}
