//! Pipelines with writes for several groups, which join a batch: one transaction across these groups.
//!
//! Such a pipeline costs a fixed number of commits, however its groups alternate.
//!
//! Invariant: a request is gathered only if the connection has nothing to do for it but to propose it.
//! So whatever the batch leaves unanswered can be handed back, and run separately.

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::Route;
use bailiwick_frame::Args;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, ProposalRequest, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{
    CommandRef, Flag, Handler, Keys, ScriptCall, is_staged_key, lookup,
};
use bailiwick_transaction::{BatchFit, MAX_BATCH_STEPS, fit_routed};

use super::sent_scripts::SentScripts;
use super::{Gatherer, is_multi};
use crate::clients::ClientFlag;
use crate::connection::routing::node_groups::NodeGroups;

/// Least number of requests that are looked at.
const MIN_LOOK_AHEAD: usize = 8;

impl Gatherer<'_> {
    /// Adds the requests from `at` on to the gathered items, whatever their groups, and returns the
    /// index behind them. `None` if that would save nothing; the proposal is unchanged then.
    #[inline(never)]
    pub(crate) fn batch(&mut self, request: &mut ProposalRequest, at: usize) -> Option<usize> {
        let first = request
            .items
            .first()
            .map_or(Some(at), Item::first_request)?;
        if self.routes.is_none()
            || first + 1 == request.requests.len()
            || !self.routing.resumption.may_batch(first)
            || !self.has_write_ahead(request, at)
            || !self.may_batch()
            || self.begins_with_absent_child(request)
        {
            return None;
        }
        let gathered = request.items.len();
        let mut routed = vec![None; gathered];
        let least_items = self.add_batchable(request, at, &mut routed);
        if let Some(forecast) = self.reply_room.forecast(self.caller, request) {
            request.items.truncate(forecast.items.max(gathered));
        }
        let Some(fit) = self.trim_to_fit(request, least_items, &routed) else {
            request.items.truncate(gathered);
            return None;
        };
        let behind = request.items[fit.items - 1].requests().end;
        match &mut request.items[..] {
            [Item::Transaction(only)] => only.across = Some(Vec::new()),
            _ => self.routing.batch_fit = Some(Box::new(fit)),
        }
        if gathered == 0 {
            request.target = ROOT_GROUP.into();
        }
        request.note_scripts();
        if request.runs_script {
            request.reader = self.caller.session.caching_client();
        }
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
        self.routing.resumption.unbatched_until = at;
        false
    }

    /// Whether the state of the connection allows batches.
    fn may_batch(&self) -> bool {
        let session = &self.caller.session;
        session.is_atomic
            && !session.redirects()
            && session.tracking.as_ref().is_none_or(|it| !it.caching)
            && !session.skips_reply()
    }

    /// Whether the gathered items begin with a child that their local group lacks. On its usual way, it
    /// gets homes for all children of the pipeline, even if another group of the pipeline is lost.
    fn begins_with_absent_child(&self, request: &ProposalRequest) -> bool {
        let reason = || {
            let key = request.first_key()?;
            self.routes?.view().children().child_of(key)?;
            let group = self.caller.node.core.group_replicas.get(request.target)?;
            let state = group.state_unless_held()?;
            (state.authority.not_served(key)).or_else(|| state.authority.homeless(key))
        };
        matches!(reason(), Some(NotServed::Gone { .. }))
    }

    /// Adds items from `at` on. Returns how many a batch needs to be worth its commits: the group has
    /// to change twice, or an item has to span groups. `routed` gets the group of each that has only one.
    fn add_batchable(
        &mut self,
        request: &mut ProposalRequest,
        mut at: usize,
        routed: &mut Vec<Option<GroupId>>,
    ) -> usize {
        let (mut least_items, mut changes, mut sent) = (usize::MAX, 0, SentScripts::default());
        let mut last = Route::To(request.target);
        if !(request.items.iter()).all(|it| self.suits_batch(request, it, &mut sent)) {
            return least_items;
        }
        let end = request
            .requests
            .len()
            .min(at + self.routing.resumption.look_ahead);
        // A child without a home is read in one group, and written in another.
        let has_children = self
            .routes
            .is_some_and(|it| it.view().children().has_rules());
        routed.reserve(end - at);
        while at < end
            && let Some((item, route)) = self.item_at(request, at)
            && !matches!(route, Route::To(Target::Open(_)))
            && !matches!(item, Item::Command { command, .. } if command.keys == Keys::None)
            && self.suits_batch(request, &item, &mut sent)
        {
            changes += usize::from(route != last);
            if changes >= 2 || route == Route::Several {
                // A lone command joins a batch on its usual way; a transaction would be queued first.
                let least = 1 + usize::from(matches!(item, Item::Command { .. }));
                least_items = least_items.min((request.items.len() + 1).max(least));
            }
            (at, last) = (item.requests().end, route);
            request.items.push(item);
            routed.push(match route {
                Route::To(target) if !has_children => target.group(),
                _ => None,
            });
        }
        least_items
    }

    /// Whether an item loses nothing in a batch. `sent` has the scripts of the earlier ones.
    fn suits_batch(&self, request: &ProposalRequest, item: &Item, sent: &mut SentScripts) -> bool {
        let mut suits = |command: CommandRef, args: Args<'_>| {
            if command.runs_script() {
                if command.script_call() == Some(ScriptCall::Text) {
                    sent.add(args.arg(1));
                }
                if command.script_name(args).is_some_and(|it| sent.has(it)) {
                    return false;
                }
            }
            match command.is_write() {
                // Staged keys are outside the keyspace that a transaction sees.
                true => !command.has(Flag::NoMulti) && !is_staged_key(&command),
                false => !self.may_read_copy(command, args),
            }
        };
        request
            .commands_of(item)
            .all(|(command, args)| suits(command, args))
    }

    fn may_read_copy(&self, command: CommandRef, args: Args<'_>) -> bool {
        let core = &self.caller.node.core;
        let policies = core.policies();
        // Only the readers of this node's own region answer its clients.
        let has_readers = |at| {
            let rule = policies.readers(args.arg(at));
            rule.is_some_and(|(_, it)| it.regions.iter().any(|it| it == core.region()))
        };
        self.caller.client.has(ClientFlag::Readonly)
            || policies.has_readers() && command.keys.indexes(args).any(has_readers)
    }

    /// Removes the items from the first that no batch takes, and the reads at the end, which are better
    /// scattered. `None` if too few remain. What it notes keeps the work for a pipeline linear.
    fn trim_to_fit(
        &mut self,
        request: &mut ProposalRequest,
        least_items: usize,
        routed: &[Option<GroupId>],
    ) -> Option<BatchFit> {
        let resumption = &mut self.routing.resumption;
        resumption.look_ahead = MAX_BATCH_STEPS.min(2 * resumption.look_ahead);
        let mut fitting = request.items.len();
        loop {
            let items = &request.items[..fitting];
            let count = items
                .iter()
                .rposition(Item::is_write)
                .map_or(0, |at| at + 1);
            if count < least_items {
                resumption.unbatched_until = items.last()?.requests().end;
                return None;
            }
            request.items.truncate(count);
            match fit_routed(
                &NodeGroups::new(&self.caller.worker, request),
                request,
                routed,
            ) {
                fit if fit.items == count => return Some(fit),
                fit => fitting = fit.items,
            }
            let start_of = |item: usize| request.items[item].requests().start;
            resumption.look_ahead =
                (2 * (start_of(fitting) - start_of(0))).clamp(MIN_LOOK_AHEAD, MAX_BATCH_STEPS);
        }
    }
}
