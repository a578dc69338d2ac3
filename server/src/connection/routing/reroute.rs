//! Requests whose keys are not where they were looked for.
//!
//! A group that does not serve a key does nothing and says so, with what it knows of the key's
//! whereabouts. The connection then asks there, or where the directory points by now; while a
//! prefix is being moved, it waits ([`RetryPolicy`] decides). So a move costs a client time but no
//! error, unless it takes longer than the request timeout, which all unserved requests of a
//! pipeline share. Requests that concern several groups by now run as such ([`across`],
//! [`fan_out`](super::fan_out)). A key that a transaction across groups has locked is waited for in
//! the same way, and reserved if other transactions keep coming first.
//!
//! The requests behind such a one are handed back, and run after it. Only if a later write has run
//! nevertheless are the unserved ones before it repeated one by one.
//!
//! Invariant: a request that was not served gets exactly one reply in the end, in the place that
//! was kept for it ([`Proposal::answered`]).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::internal_request;
use bailiwick_cluster::routing::locator::Locator;
use bailiwick_cluster::routing::retry_policy::{Next, RetryPolicy};
use bailiwick_frame::{Encoder, RequestBuf};
use bailiwick_group::proposal::{Item, Proposal, Unserved, WITHDRAWN};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_transaction::Terms;

use super::ask::{Asking, ask_group};
use super::companions::companions;
use super::fan_out::ask_several;
use super::lock_wait::LockWait;
use super::resolve::bypass_silent;
use super::{Routing, across, note_involved, note_write};
use crate::connection::caller::Caller;
use crate::connection::pushes::track::CacheChecks;
use crate::connection::scripts::{confirm_rerouted, supply_proposal};
use crate::connection::wire::memory::await_repayment;
use crate::session::Weights;
use crate::worker::{Ticket, Worker};

impl Routing {
    /// Executes the unserved items where they belong. Those for which there is no time left keep
    /// the error that stands in their place.
    pub(crate) async fn reroute_unserved(
        &mut self,
        caller: &mut Caller,
        cache: &mut CacheChecks,
        proposal: &mut Proposal,
    ) {
        let mut companions = companions(caller, proposal);
        let (target, awaited) = (proposal.request.target, self.resumption.hand_back(proposal));
        caller.note_detour();
        proposal.outcome.refused.clear();
        let unserved = std::mem::take(&mut proposal.outcome.unserved);
        let replies = std::mem::take(&mut proposal.outcome.replies);
        let mut written = 0;
        let deadline = match self.resumption.is_stalled(target) {
            true => Instant::now(),
            false => deadline(&caller.worker),
        };
        for lost in unserved {
            if is_too_late(&lost.not_served, deadline) && awaited != Some(lost.item) {
                caller.node.note_error(&lost.not_served.to_string());
                continue;
            }
            let before = &replies[written..lost.reply.start];
            proposal.outcome.replies.extend_from_slice(before);
            written = lost.reply.end;
            if proposal.has_enough_before(lost.item) {
                return proposal.hand_back(lost.item);
            }
            let mut item = match proposal.request.items[lost.item] {
                Item::Command {
                    request,
                    database,
                    command,
                } => Item::command(request, database, command),
                _ => std::mem::replace(&mut proposal.request.items[lost.item], Item::Expire(0)),
            };
            // The confirmations belong to this proposal, and come with the reply.
            let multi = match &mut item {
                Item::Transaction(transaction) => transaction.multi.take(),
                _ => None,
            };
            let mut asking = single(caller.worker.ticket(), proposal, item);
            if !matches!(
                lost.not_served,
                NotServed::Held { .. } | NotServed::Gone { .. }
            ) {
                // After a move, the next group may be of a level that takes no answers.
                asking.1.request.given = proposal.request.given.clone();
            }
            let clues = (lost.not_served, std::mem::take(&mut companions));
            let mut found = match pursue(&caller.worker, asking, clues, deadline).await {
                Ok(found) => found,
                Err(fan_out) => {
                    cache.note_moved_keys(caller);
                    fan_out_unserved(caller, cache, fan_out).await
                }
            };
            // One reply replaces one placeholder.
            found.check_answered();
            cache.note_script_reads(caller, &mut found);
            let is_script =
                found.request.runs_script && matches!(found.request.items[0], Item::Command { .. });
            if found.request.target != target || !found.outcome.involved.is_empty() && !is_script {
                cache.note_moved_keys(caller);
            }
            if found.outcome.replies.starts_with(b"-") && Instant::now() >= deadline {
                self.resumption.note_stalled(target);
            }
            for (_, call) in found.outcome.denied.drain(..) {
                proposal.outcome.denied.push((lost.item, call));
            }
            if let Some(Item::Transaction(mut transaction)) = found.request.items.pop() {
                transaction.multi = multi;
                proposal.request.items[lost.item] = Item::Transaction(transaction);
            }
            let marks = &mut caller.session.marks;
            marks.note_answer(found.request.target, found.outcome.ran_here);
            let is_write = proposal.request.items[lost.item].is_write();
            if is_write {
                note_write(caller, cache, found.request.target);
            }
            note_involved(caller, cache, &found.outcome.involved, is_write);
            if proposal.outcome.involved.is_empty() {
                proposal.outcome.involved = std::mem::take(&mut found.outcome.involved);
            }
            if !proposal.add_reply(lost.item, &found.outcome.replies) {
                return;
            }
            let outcome = &mut proposal.outcome;
            outcome.failures.append(&mut found.outcome.failures);
            outcome.is_discarded = found.outcome.is_discarded;
        }
        proposal
            .outcome
            .replies
            .extend_from_slice(&replies[written..]);
    }
}

/// Executes a proposal of one request that concerns several groups by now.
async fn fan_out_unserved(
    caller: &Caller,
    cache: &mut CacheChecks,
    mut proposal: Box<Proposal>,
) -> Box<Proposal> {
    let Item::Command {
        request, command, ..
    } = proposal.request.items[0]
    else {
        proposal.fail(&CommandError::CROSSSLOT);
        return proposal;
    };
    let args = proposal.request.args(request);
    match ask_several(caller, cache, command, args, &mut Weights::new()).await {
        Ok(reply) => {
            proposal.outcome.replies = reply;
            proposal.outcome.answered = 1;
        }
        Err(error) => proposal.fail(&error),
    }
    proposal
}

/// Carries out a search for the homes of children.
pub(super) async fn locate(worker: &Rc<Worker>, locator: &mut Locator, pause: Duration) {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    let core = &worker.node.core;
    while let Some((group, command)) = core.routes().and_then(|it| locator.request(it.view())) {
        let words = RequestBuf::of(command.iter().map(Vec::as_slice));
        let answer = internal_request::answer(&*ask_group(worker, group, &words).await);
        if let Some(routes) = core.routes() {
            locator.answered(routes.view(), answer);
        }
    }
}

/// Makes a proposal of one item of another proposal.
fn single(ticket: Ticket, of: &Proposal, item: Item) -> Asking {
    let mut proposal = ticket.proposal();
    proposal.request.target = of.request.target;
    proposal.request.protocol = of.request.protocol;
    proposal.request.author = of.request.author;
    proposal.request.users.clone_from(&of.request.users);
    proposal.request.client = of.request.client;
    proposal.request.is_atomic = of.request.is_atomic;
    proposal.request.keeps_order = of.request.keeps_order;
    let item = match item {
        Item::Command {
            request,
            database,
            command,
        } => {
            proposal.request.set_request(of.request.args(request));
            Item::command(0, database, command)
        }
        item => item,
    };
    proposal.request.items.push(item);
    proposal.request.note_scripts();
    if proposal.request.runs_script {
        proposal.request.reader = of.request.reader;
    }
    (ticket, proposal)
}

/// Returns the time until which requests that were not served now are rerouted.
pub(crate) fn deadline(worker: &Worker) -> Instant {
    Instant::now() + Duration::from_millis(worker.node.settings.load().request_timeout_ms)
}

/// Whether a request is given up. One that has turned out to need several groups never is: its error
/// would say that it cannot run at all, and the transaction has a deadline of its own.
fn is_too_late(not_served: &NotServed, deadline: Instant) -> bool {
    Instant::now() >= deadline && !matches!(not_served, NotServed::Scattered { .. })
}

/// Returns why the only item of a proposal was not served, if another group may run it. Requests
/// that its script makes are rerouted by the code that let it ask.
pub(super) fn take_lost(proposal: &mut Proposal) -> Option<NotServed> {
    let is_lost = |unserved: &mut Unserved| !matches!(unserved.not_served, NotServed::Asks { .. });
    proposal
        .outcome
        .unserved
        .pop_if(is_lost)
        .map(|lost| lost.not_served)
}

/// Keeps asking until a group has executed the proposal's only item, or time is up; then the error
/// of the last attempt is the reply. A request that no single group can run any more is refused.
pub(crate) async fn reroute(
    worker: &Rc<Worker>,
    asking: Asking,
    not_served: NotServed,
    deadline: Instant,
) -> Box<Proposal> {
    let found = pursue(worker, asking, (not_served, BTreeSet::new()), deadline);
    found.await.unwrap_or_else(|mut fan_out| {
        fan_out.fail(&CommandError::CROSSSLOT);
        fan_out
    })
}

/// Like [`reroute`], but a request that would be refused is returned as an error, unanswered.
async fn pursue(
    worker: &Rc<Worker>,
    (ticket, mut proposal): Asking,
    (mut not_served, companions): (NotServed, BTreeSet<Vec<u8>>),
    deadline: Instant,
) -> Result<Box<Proposal>, Box<Proposal>> {
    let mut retry_policy = RetryPolicy::new(&proposal).with_companions(companions);
    let mut waiting: Option<LockWait> = None;
    loop {
        let next = {
            let routes = worker.node.core.routes();
            match retry_policy.next(routes.as_ref(), &proposal, &not_served) {
                Next::Refused(_) if across::applies_to_all_keys(worker, &proposal.request) => {
                    Next::FanOut
                }
                next => next,
            }
        };
        let next = match next {
            Next::Locate { mut locator, pause } => {
                Box::pin(locate(worker, &mut locator, pause)).await;
                let routes = worker.node.core.routes();
                routes.map_or(Next::FanOut, |it| {
                    retry_policy.located(&it, &proposal, &locator)
                })
            }
            next => next,
        };
        // The last group's answer is not a reply as long as another group can be asked.
        proposal.outcome.ask_again();
        let (mut target, pause) = match next {
            Next::Ask { target, pause } => (target, pause),
            Next::Changed => {
                Encoder::new(&mut proposal.outcome.replies, proposal.request.protocol).null_array();
                proposal.outcome.is_discarded = true;
                proposal.outcome.answered = 1;
                return Ok(proposal);
            }
            Next::FanOut if across::applies(worker, &proposal.request) => {
                drop(waiting);
                let met = match not_served {
                    NotServed::Scattered { key } => Some(key),
                    _ => None,
                };
                let terms = Terms {
                    met,
                    stays_alone: true,
                    fit: None,
                };
                Box::pin(across::run(worker, &mut proposal, terms)).await;
                return Ok(proposal);
            }
            Next::FanOut => return Err(proposal),
            Next::Locate { .. } => unreachable!("the search is over"),
            Next::Refused(error) => {
                proposal.fail(&error);
                return Ok(proposal);
            }
        };
        if let NotServed::Gone {
            group: Some(hinted),
            ..
        } = not_served
            && target == hinted.into()
            && target != proposal.request.target
            && let Some(key) = proposal.request.first_key()
        {
            target = Box::pin(bypass_silent(&worker.node.core, key, hinted))
                .await
                .into();
        }
        if let NotServed::Locked { key } = not_served {
            let waiting = waiting.get_or_insert_with(|| LockWait::new(worker, &proposal.request));
            waiting.note_locked(&proposal.request, key.clone());
            Box::pin(waiting.pause(worker, target, &key, pause)).await;
        } else if not_served == NotServed::Postponed {
            await_repayment(worker, &proposal).await;
        } else if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        if std::mem::replace(&mut proposal.request.target, target) != target {
            if let Err(error) = Box::pin(confirm_rerouted(&worker.node, &proposal.request)).await {
                proposal.fail(&error);
                return Ok(proposal);
            }
            Box::pin(supply_proposal(worker, &proposal.request)).await;
        }
        if proposal.request.is_withdrawn() {
            proposal.fail(&WITHDRAWN);
            return Ok(proposal);
        }
        proposal = ticket.submit(proposal).await;
        match take_lost(&mut proposal) {
            Some(lost) if !is_too_late(&lost, deadline) => not_served = lost,
            _ => return Ok(proposal),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_needs_several_groups_becomes_a_transaction_however_late_it_is() {
        let (key, over) = (b"us:a".to_vec(), Instant::now());
        assert!(!is_too_late(
            &NotServed::Scattered { key: key.clone() },
            over
        ));
        assert!(is_too_late(&NotServed::Locked { key }, over));
    }
}
