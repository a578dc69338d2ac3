//! Keeps `FCALL` and `EVALSHA` from running what was replaced or flushed while a group was unreachable.
//!
//! A call waits for the [`comparison`](super::comparison) of its group in its own place of a pipeline,
//! and only the call fails with it. The group is known at one of three points: here for a command, when
//! a transaction or a rerouted request is proposed, and when a transaction across groups has chosen its
//! decider.

use std::collections::BTreeSet;
use std::sync::Arc;

use bailiwick_cluster::cluster_node::describe_group;
use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_frame::Args;
use bailiwick_group::proposal::{Item, ProposalRequest, Target, Transaction};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandError, CommandRef, Outcome, lookup};

use super::comparison::{Callee, confirm, is_doubtful, is_lost};
use crate::clients::ClientFlag;
use crate::connection::{Connection, End};
use crate::node::Node;

/// The groups in which functions or scripts may be called until the connection next waits.
pub(in crate::connection) type ConfirmedGroups = BTreeSet<(GroupId, Callee)>;

impl Connection {
    /// Whether a request has to wait for a comparison of its group.
    #[inline(never)]
    pub(in crate::connection) fn call_needs_comparison(
        &self,
        routes: Option<&Routes>,
        confirmed: &mut ConfirmedGroups,
        command: CommandRef,
        args: Args<'_>,
    ) -> bool {
        self.group_of_call(routes, command, args)
            .is_some_and(|call| self.needs_comparison(confirmed, call, !command.is_write()))
    }

    /// The same for a transaction with this route.
    #[inline]
    pub(in crate::connection) fn transaction_needs_comparison(
        &self,
        confirmed: &mut ConfirmedGroups,
        transaction: &Transaction,
        route: Route,
    ) -> bool {
        let only_reads = || transaction.commands().all(|it| !it.0.is_write());
        matches!(route, Route::To(Target::Group(group))
            if callees(transaction).any(|it| self.needs_comparison(confirmed, (group, it), only_reads())))
    }

    /// Waits for the comparison that the call at this index needs. Returns false if it has been refused.
    pub(in crate::connection) async fn await_comparison(&mut self, at: usize) -> Result<bool, End> {
        let Some((group, callee)) = self.group_of_request(at) else {
            return Ok(true);
        };
        self.flush().await?;
        let node = self.guard.worker.node.clone();
        let wait = async |_: &mut Self| confirm(&node, group, callee).await;
        let Err(error) = self.while_pushing(None, wait).await? else {
            self.confirmed_groups.insert((group, callee));
            return Ok(true);
        };
        // The keys have moved during the wait, or the directory has been filled.
        if self.group_of_request(at) != Some((group, callee)) {
            return Ok(true);
        }
        let mut proposal = self.proposal.take().expect("nothing is under way");
        let args = proposal.request.args(at);
        let first_key = lookup(args)
            .ok()
            .and_then(|it| it.keys.indexes(args).next());
        let error = with_prefix(&node, group, first_key.map(|it| args.arg(it)), &error);
        self.refuse(&error, args, &mut proposal.outcome.replies);
        self.proposal = Some(proposal);
        Ok(false)
    }

    /// Waits for the comparisons that the transactions of a proposal need.
    pub(in crate::connection) async fn confirm_transactions(
        &self,
        request: &ProposalRequest,
    ) -> Outcome {
        let Some(group) = request.target.group() else {
            return Ok(());
        };
        let mut needed = BTreeSet::new();
        for item in &request.items {
            if let Item::Transaction(it) = item
                && (item.is_write() || !self.accepts_old_functions(group))
            {
                needed.extend(callees(it));
            }
        }
        confirm_target(&self.guard.worker.node, group, needed, request).await
    }

    fn needs_comparison(
        &self,
        confirmed: &mut ConfirmedGroups,
        (group, callee): (GroupId, Callee),
        only_reads: bool,
    ) -> bool {
        if confirmed.contains(&(group, callee)) || only_reads && self.accepts_old_functions(group) {
            return false;
        }
        let is_doubtful = is_doubtful(&self.guard.worker.node.core, group, callee);
        confirmed.extend((!is_doubtful).then_some((group, callee)));
        is_doubtful
    }

    /// Whether the client's reads accept old data, and may not need the group at all.
    fn accepts_old_functions(&self, group: GroupId) -> bool {
        let (core, client) = (&self.guard.worker.node.core, &self.session.client);
        let is_member =
            || (core.group_replicas.get(group)).is_some_and(|it| it.standing().takes_part());
        client.has(ClientFlag::Readonly)
            || client.reads.lock().max_age_ms.is_some() && is_lost(core, group) && !is_member()
    }

    fn group_of_request(&self, at: usize) -> Option<(GroupId, Callee)> {
        let args = self.proposal.as_ref()?.request.args(at);
        let routes = self.guard.worker.node.core.routes();
        self.group_of_call(routes.as_ref(), lookup(args).ok()?, args)
    }

    /// `None` unless the request calls something by name, and this node sends it to one group.
    fn group_of_call(
        &self,
        routes: Option<&Routes>,
        command: CommandRef,
        args: Args<'_>,
    ) -> Option<(GroupId, Callee)> {
        let (routes, callee) = (routes?, callee_of(command, args)?);
        let Route::To(Target::Group(group)) = routes.of(&command, args) else {
            return None;
        };
        let is_redirected = self.session.redirects() && self.redirect(&command, args).is_some();
        (!is_redirected).then_some((group, callee))
    }
}

/// Waits for the comparisons that a proposal needs in the group to which it has been rerouted.
pub(in crate::connection) async fn confirm_rerouted(
    node: &Arc<Node>,
    request: &ProposalRequest,
) -> Outcome {
    let mut needed = BTreeSet::new();
    for item in &request.items {
        match item {
            Item::Command {
                request: at,
                command,
                ..
            } => needed.extend(callee_of(*command, request.args(*at))),
            Item::Transaction(it) => needed.extend(callees(it)),
            Item::Expire(_) => {}
        }
    }
    match request.target.group() {
        Some(group) => confirm_target(node, group, needed, request).await,
        None => Ok(()),
    }
}

async fn confirm_target(
    node: &Arc<Node>,
    group: GroupId,
    callees: BTreeSet<Callee>,
    request: &ProposalRequest,
) -> Outcome {
    // While the root group has all keys, each flush goes through its log.
    let is_divided = node.core.routes().is_some();
    for callee in callees
        .into_iter()
        .filter(|it| is_divided || *it == Callee::Function)
    {
        let confirmed = confirm(node, group, callee).await;
        confirmed.map_err(|error| with_prefix(node, group, request.first_key(), &error))?;
    }
    Ok(())
}

#[inline]
fn callees(transaction: &Transaction) -> impl Iterator<Item = Callee> {
    (transaction.commands()).filter_map(|(command, _, args)| callee_of(command, args))
}

#[inline]
fn callee_of(command: CommandRef, args: Args<'_>) -> Option<Callee> {
    match () {
        () if !command.runs_script() => None,
        () if command.calls_function(args) => Some(Callee::Function),
        () => command.needed_scripts(args).next().map(|_| Callee::Script),
    }
}

/// Adds the prefix of a call's key to the error of a comparison, which all calls in the group share.
fn with_prefix(
    node: &Node,
    group: GroupId,
    key: Option<&[u8]>,
    error: &CommandError,
) -> CommandError {
    let Some(routes) = node.core.routes() else {
        return error.clone();
    };
    let [name, owner] = [None, key].map(|key| describe_group(routes.view(), group, key));
    CommandError::composed(error.to_string().replacen(&name, &owner, 1))
}
