//! Pipelines with writes for several groups, which join a batch: one transaction across these groups.
//!
//! Such a pipeline costs a fixed number of commits, however its groups alternate.
//!
//! Invariant: a request is gathered only if the connection has nothing to do for it but to propose it.
//! So whatever the batch leaves unanswered can be handed back, and run separately.

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::Route;
use bailiwick_cluster::transaction::BatchFit;
use bailiwick_frame::Args;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Target};
use bailiwick_state_machine::commands::{CommandRef, Flag, Handler, Keys, Timeout, lookup};

use super::scatter::requests_of;
use super::whole_transaction::is_multi;
use super::{Disposition, Run};
use crate::clients::ClientFlag;
use crate::connection::routing::lane;
use crate::connection::{Connection, blocking};
use crate::node::lanes::MAX_BATCH_STEPS;

/// Least number of requests that are looked at.
const MIN_LOOK_AHEAD: usize = 8;

impl Connection {
    /// Whether the gathered items run in a transaction across groups.
    #[inline]
    pub(crate) fn is_across(&self, request: &ProposalRequest) -> bool {
        self.batch_fit.is_some()
            || matches!(&request.items[..], [Item::Transaction(it)] if it.across.is_some())
    }

    /// Runs such items.
    pub(super) async fn propose_across(&mut self, proposal: &mut Proposal) {
        let Some(fit) = self.batch_fit.as_deref_mut().map(std::mem::take) else {
            return self.exec_across(proposal).await;
        };
        for summoned in blocking::summon_in_other_groups(&self.guard.worker, &proposal.request) {
            blocking::await_summoned(summoned).await;
        }
        self.propose_batch(proposal, fit).await;
    }

    /// Adds the requests from `at` on to the gathered items, whatever their groups, and returns the
    /// index behind them. `None` if that would save nothing; the proposal is unchanged then.
    #[inline(never)]
    pub(super) fn gather_batch(
        &mut self,
        run: &mut Run<'_>,
        request: &mut ProposalRequest,
        at: usize,
    ) -> Option<usize> {
        let first = request
            .items
            .first()
            .map_or(Some(at), Item::first_request)?;
        if run.routes.is_none()
            || first + 1 == request.requests.len()
            || !self.resumption.may_batch(first)
            || !self.has_write_ahead(request, at)
        {
            return None;
        }
        run.reads.finish();
        if !self.may_batch(run) || self.begins_with_absent_child(run, request) {
            return None;
        }
        let gathered = request.items.len();
        let least_items = self.add_batchable(run, request, at);
        if let Some(forecast) = self.forecast(request) {
            request.items.truncate(forecast.items.max(gathered));
        }
        let fit = self.trim_to_fit(request, least_items);
        let Some(fit) = fit.filter(|it| self.resumption.is_batch_worthwhile(it)) else {
            request.items.truncate(gathered);
            return None;
        };
        let behind = requests_of(&request.items[fit.items - 1]).end;
        match &mut request.items[..] {
            [Item::Transaction(only)] => only.across = Some(Vec::new()),
            _ => self.batch_fit = Some(Box::new(fit)),
        }
        if gathered == 0 {
            request.target = ROOT_GROUP.into();
        }
        if let Ok(last) = lookup(request.args(behind - 1)) {
            self.note_command(last);
        }
        (self.database_before_exec, self.exec_ran_admin) = (self.session.database, false);
        request.note_scripts();
        Some(behind)
    }

    /// Whether only reads are between `at` and a write. This spares pipelines of reads the routing.
    fn has_write_ahead(&mut self, request: &ProposalRequest, mut at: usize) -> bool {
        while at < request.requests.len() {
            match lookup(request.args(at)) {
                Ok(it) if it.is_write() => return true,
                Ok(it) if matches!(it.handler, Handler::Read(_)) || is_multi(&it) => at += 1,
                _ => break,
            }
        }
        self.resumption.unbatched_until = at;
        false
    }

    /// Whether the state of the connection and of the node allows batches.
    fn may_batch(&self, run: &Run<'_>) -> bool {
        let (node, session) = (&self.guard.worker.node, &self.session);
        // Redis replicas and subscribers see the shards of a lone node in the order of the pipeline.
        let shows_order = || {
            node.core
                .host()
                .is_none_or(|it| it.cluster().nodes.len() == 1)
                && (node.replicas.feed().is_some()
                    || node.pubsub.has_listeners()
                        && !node.settings.load().notify_keyspace_events.is_empty())
        };
        session.is_atomic
            && !session.redirects()
            && session.tracking.as_ref().is_none_or(|it| !it.caching)
            && self.caching_hints.is_none()
            && self.trace.is_none()
            && !self.is_observed(run)
            && !shows_order()
    }

    /// Whether the gathered items begin with a child that their local group lacks. On its usual way, it
    /// gets homes for all children of the pipeline, even if another group of the pipeline is lost.
    fn begins_with_absent_child(&self, run: &Run<'_>, request: &ProposalRequest) -> bool {
        let reason = || {
            let key = request.first_key()?;
            run.routes.as_ref()?.view().children().child_of(key)?;
            let group = self
                .guard
                .worker
                .node
                .core
                .group_replicas
                .get(request.target)?;
            let state = group.state_unless_held()?;
            (state.authority.not_served(key)).or_else(|| state.authority.homeless(key))
        };
        matches!(reason(), Some(NotServed::Gone { .. }))
    }

    /// Adds items from `at` on. Returns how many a batch needs to be worth its commits: the group has
    /// to change twice, or an item has to span groups.
    fn add_batchable(
        &self,
        run: &mut Run<'_>,
        request: &mut ProposalRequest,
        mut at: usize,
    ) -> usize {
        let (mut least_items, mut changes, mut has_eval) = (usize::MAX, 0, false);
        let mut last = Route::To(request.target);
        if !(request.items.iter()).all(|it| self.suits_batch(request, it, last, &mut has_eval)) {
            return least_items;
        }
        let end = request.requests.len().min(at + self.resumption.look_ahead);
        while at < end
            && let Some((item, route)) = self.keyed_item(run, request, at)
            && self.suits_batch(request, &item, route, &mut has_eval)
        {
            changes += usize::from(route != last);
            if changes >= 2 || route == Route::Several {
                // A lone command joins a batch on its usual way; a transaction would be queued first.
                let least = if matches!(item, Item::Command { .. }) {
                    2
                } else {
                    1
                };
                least_items = least_items.min((request.items.len() + 1).max(least));
            }
            (at, last) = (requests_of(&item).end, route);
            request.items.push(item);
        }
        least_items
    }

    /// Returns the request or transaction at `at` if it uses keys of groups, and never waits for them.
    fn keyed_item(
        &self,
        run: &mut Run<'_>,
        request: &ProposalRequest,
        at: usize,
    ) -> Option<(Item, Route)> {
        let args = request.args(at);
        let command = lookup(args).ok()?;
        if self.session.user.denies(command, args).is_some()
            || self.must_await_comparison(run, command, args)
        {
            return None;
        }
        let route = match self.course(run.routes.as_ref(), command, args) {
            Disposition::Multi(_) => {
                let (transaction, _, route) = self.read_routed_transaction(run, request, at)?;
                return Some((Item::Transaction(transaction), route));
            }
            _ if command.keys == Keys::None => return None,
            Disposition::Keyed(target @ Target::Group(_), _) => Route::To(target),
            Disposition::FanOut if command.timeout == Timeout::Never => Route::Several,
            _ => return None,
        };
        let item = Item::Command {
            request: at,
            database: self.session.database,
            command,
        };
        Some((item, route))
    }

    /// Whether an item loses nothing in a batch. `has_eval` says that an earlier one loads a script,
    /// which could not be supplied to an `EVALSHA` in advance.
    fn suits_batch(
        &self,
        request: &ProposalRequest,
        item: &Item,
        route: Route,
        has_eval: &mut bool,
    ) -> bool {
        let mut suits = |command: CommandRef, args: Args<'_>| {
            if command.runs_script() {
                *has_eval |= matches!(command.name, "eval" | "eval_ro");
                if self.listener() > 0
                    || *has_eval && command.script_name(args).is_some()
                    || route != Route::Several && self.resumption.slow_script_proposals > 0
                {
                    return false;
                }
            }
            match command.is_write() {
                // Staged keys are outside the keyspace that a transaction sees.
                true => !command.has(Flag::NoMulti) && command.name != "stagekey",
                false => self.session.tracking.is_none() && !self.may_read_copy(command, args),
            }
        };
        match item {
            Item::Command {
                request: at,
                command,
                ..
            } => suits(*command, request.args(*at)),
            Item::Transaction(it) => it.commands().all(|(command, _, args)| suits(command, args)),
            Item::Expire(_) => false,
        }
    }

    fn may_read_copy(&self, command: CommandRef, args: Args<'_>) -> bool {
        let policies = self.guard.worker.node.core.policies();
        let has_readers = |at| policies.readers(args.arg(at)).is_some();
        self.guard.client.has(ClientFlag::Readonly)
            || policies.has_readers() && command.keys.indexes(args).any(has_readers)
    }

    /// Removes the items from the first that no batch takes, and the reads at the end, which are better
    /// scattered. `None` if too few remain. What it notes keeps the work for a pipeline linear.
    fn trim_to_fit(
        &mut self,
        request: &mut ProposalRequest,
        least_items: usize,
    ) -> Option<BatchFit> {
        let resumption = &mut self.resumption;
        resumption.look_ahead = MAX_BATCH_STEPS.min(2 * resumption.look_ahead);
        let mut fitting = request.items.len();
        loop {
            let items = &request.items[..fitting];
            let count = items
                .iter()
                .rposition(Item::is_write)
                .map_or(0, |at| at + 1);
            if count < least_items {
                resumption.unbatched_until = requests_of(items.last()?).end;
                return None;
            }
            request.items.truncate(count);
            match lane::fit(&self.guard.worker, request) {
                Some(fit) if fit.items == count => return Some(fit),
                fit => fitting = fit.map_or(0, |it| it.items),
            }
            let start_of = |item: usize| requests_of(&request.items[item]).start;
            resumption.look_ahead =
                (2 * (start_of(fitting) - start_of(0))).clamp(MIN_LOOK_AHEAD, MAX_BATCH_STEPS);
        }
    }
}
