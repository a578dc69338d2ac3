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

use super::Scripting;
use super::comparison::{Callee, confirm, is_doubtful, is_lost};
use crate::clients::ClientFlag;
use crate::connection::caller::Caller;
use crate::connection::routing::Routing;
use crate::node::Node;

impl Scripting {
    /// Whether a request has to wait for a comparison of its group.
    #[inline(never)]
    pub(crate) fn must_confirm_call(
        &mut self,
        caller: &Caller,
        routing: &Routing,
        routes: Option<&Routes>,
        (command, args): (CommandRef, Args<'_>),
    ) -> bool {
        group_of_call(caller, routing, routes, command, args)
            .is_some_and(|call| self.must_confirm(caller, call, !command.is_write()))
    }

    /// The same for a transaction with this route.
    #[inline]
    pub(crate) fn must_confirm_transaction(
        &mut self,
        caller: &Caller,
        transaction: &Transaction,
        route: Route,
    ) -> bool {
        let Route::To(Target::Group(group)) = route else {
            return false;
        };
        let mut needed = callees(transaction).filter(|it| can_be_missed(&caller.node, *it));
        needed.any(|it| self.must_confirm(caller, (group, it), !transaction.has_write()))
    }

    /// Waits for the comparison that a call needs. The error is its reply.
    pub(crate) async fn confirm_call(
        &mut self,
        caller: &Caller,
        routing: &Routing,
        args: Args<'_>,
    ) -> Outcome {
        let (node, command) = (&caller.node, lookup(args)?);
        let call = || group_of_call(caller, routing, node.core.routes().as_ref(), command, args);
        let Some((group, callee)) = call() else {
            return Ok(());
        };
        match confirm(node, group, callee).await {
            Ok(()) => self.confirmed.extend([(group, callee)]),
            // The keys have moved during the wait, or the directory has been filled.
            Err(_) if call() != Some((group, callee)) => {}
            Err(error) => {
                let first_key = command.keys.indexes(args).next().map(|it| args.arg(it));
                return Err(with_prefix(node, group, first_key, &error));
            }
        }
        Ok(())
    }

    fn must_confirm(
        &mut self,
        caller: &Caller,
        (group, callee): (GroupId, Callee),
        only_reads: bool,
    ) -> bool {
        if self.confirmed.contains(&(group, callee))
            || only_reads && accepts_old_functions(caller, group)
        {
            return false;
        }
        let is_doubtful = is_doubtful(&caller.node.core, group, callee);
        self.confirmed
            .extend((!is_doubtful).then_some((group, callee)));
        is_doubtful
    }
}

/// Waits for the comparisons that the transactions of a proposal need.
pub(crate) async fn confirm_transactions(caller: &Caller, request: &ProposalRequest) -> Outcome {
    let Some(group) = request.target.group() else {
        return Ok(());
    };
    let mut needed = BTreeSet::new();
    for item in &request.items {
        if let Item::Transaction(it) = item
            && (item.is_write() || !accepts_old_functions(caller, group))
        {
            needed.extend(callees(it));
        }
    }
    confirm_target(&caller.node, group, needed, request).await
}

/// Whether the client's reads accept old data, and may not need the group at all.
fn accepts_old_functions(caller: &Caller, group: GroupId) -> bool {
    let (core, client) = (&caller.node.core, &caller.client);
    let is_member =
        || (core.group_replicas.get(group)).is_some_and(|it| it.standing().takes_part());
    client.has(ClientFlag::Readonly)
        || client.reads.lock().max_age_ms.is_some() && is_lost(core, group) && !is_member()
}

/// `None` unless the request calls something by name, and this node sends it to one group.
fn group_of_call(
    caller: &Caller,
    routing: &Routing,
    routes: Option<&Routes>,
    command: CommandRef,
    args: Args<'_>,
) -> Option<(GroupId, Callee)> {
    let (routes, callee) = (routes?, callee_of(command, args)?);
    let Route::To(Target::Group(group)) = routes.of(&command, args) else {
        return None;
    };
    routing
        .check_redirect(caller, command, args)
        .is_ok()
        .then_some((group, callee))
}

/// Waits for the comparisons that a proposal needs in the group to which it has been rerouted.
pub(crate) async fn confirm_rerouted(node: &Arc<Node>, request: &ProposalRequest) -> Outcome {
    let needed = request
        .commands()
        .filter_map(|(command, args)| callee_of(command, args))
        .collect();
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
    for callee in callees.into_iter().filter(|it| can_be_missed(node, *it)) {
        let confirmed = confirm(node, group, callee).await;
        confirmed.map_err(|error| with_prefix(node, group, request.first_key(), &error))?;
    }
    Ok(())
}

/// While the root group has all keys, each flush of scripts goes through its log.
fn can_be_missed(node: &Node, callee: Callee) -> bool {
    callee == Callee::Function || node.core.routes().is_some()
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
