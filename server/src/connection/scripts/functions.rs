//! Keeps `FCALL` from running the libraries that a group had before it was unreachable.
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

use super::comparison::{confirm_libraries, is_doubtful, is_lost};
use crate::clients::ClientFlag;
use crate::connection::{Connection, End};
use crate::node::Node;

/// The groups in which functions may be called until the connection next waits.
pub(in crate::connection) type ConfirmedGroups = BTreeSet<GroupId>;

impl Connection {
    /// Whether a request has to wait for the libraries of its group.
    #[inline(never)]
    pub(in crate::connection) fn call_lacks_libraries(
        &self,
        routes: Option<&Routes>,
        confirmed: &mut ConfirmedGroups,
        command: CommandRef,
        args: Args<'_>,
    ) -> bool {
        self.group_of_call(routes, command, args)
            .is_some_and(|group| self.lacks_libraries(confirmed, group, !command.is_write()))
    }

    /// The same for a transaction with this route.
    #[inline]
    pub(in crate::connection) fn transaction_lacks_libraries(
        &self,
        confirmed: &mut ConfirmedGroups,
        transaction: &Transaction,
        route: Route,
    ) -> bool {
        let only_reads = || transaction.commands().all(|it| !it.0.is_write());
        matches!(route, Route::To(Target::Group(group))
            if has_call(transaction) && self.lacks_libraries(confirmed, group, only_reads()))
    }

    /// Waits for the libraries that the call at this index lacks. Returns false if it has been refused.
    pub(in crate::connection) async fn await_libraries(&mut self, at: usize) -> Result<bool, End> {
        let Some(group) = self.group_of_request(at) else {
            return Ok(true);
        };
        self.flush().await?;
        let node = self.guard.worker.node.clone();
        let confirm = async |_: &mut Self| confirm_libraries(&node, group).await;
        let Err(error) = self.while_pushing(None, confirm).await? else {
            self.confirmed_groups.insert(group);
            return Ok(true);
        };
        // The keys have moved during the wait, or the directory has been filled.
        if self.group_of_request(at) != Some(group) {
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

    /// Waits for the libraries that the transactions of a proposal lack.
    pub(in crate::connection) async fn confirm_transactions(
        &self,
        request: &ProposalRequest,
    ) -> Outcome {
        let Some(group) = request.target.group() else {
            return Ok(());
        };
        let needs_libraries = |item: &Item| {
            matches!(item, Item::Transaction(it)
                if has_call(it) && (item.is_write() || !self.accepts_old_functions(group)))
        };
        match request.items.iter().any(needs_libraries) {
            true => confirm_target(&self.guard.worker.node, group, request).await,
            false => Ok(()),
        }
    }

    fn lacks_libraries(
        &self,
        confirmed: &mut ConfirmedGroups,
        group: GroupId,
        only_reads: bool,
    ) -> bool {
        if confirmed.contains(&group) || only_reads && self.accepts_old_functions(group) {
            return false;
        }
        let is_doubtful = is_doubtful(&self.guard.worker.node.core, group);
        confirmed.extend((!is_doubtful).then_some(group));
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

    fn group_of_request(&self, at: usize) -> Option<GroupId> {
        let args = self.proposal.as_ref()?.request.args(at);
        let routes = self.guard.worker.node.core.routes();
        self.group_of_call(routes.as_ref(), lookup(args).ok()?, args)
    }

    /// `None` unless the request calls a function, and this node sends it to one group.
    fn group_of_call(
        &self,
        routes: Option<&Routes>,
        command: CommandRef,
        args: Args<'_>,
    ) -> Option<GroupId> {
        let routes = routes.filter(|_| command.calls_function(args))?;
        let Route::To(Target::Group(group)) = routes.of(&command, args) else {
            return None;
        };
        let is_redirected = self.session.redirects() && self.redirect(&command, args).is_some();
        (!is_redirected).then_some(group)
    }
}

/// Waits for the libraries that a proposal lacks in the group to which it has been rerouted.
pub(in crate::connection) async fn confirm_rerouted(
    node: &Arc<Node>,
    request: &ProposalRequest,
) -> Outcome {
    let has_calls = request.items.iter().any(|item| match item {
        Item::Command {
            request: at,
            command,
            ..
        } => command.calls_function(request.args(*at)),
        Item::Transaction(it) => has_call(it),
        Item::Expire(_) => false,
    });
    match request.target.group().filter(|_| has_calls) {
        Some(group) => confirm_target(node, group, request).await,
        None => Ok(()),
    }
}

async fn confirm_target(node: &Arc<Node>, group: GroupId, request: &ProposalRequest) -> Outcome {
    let confirmed = confirm_libraries(node, group).await;
    confirmed.map_err(|error| with_prefix(node, group, request.first_key(), &error))
}

#[inline]
fn has_call(transaction: &Transaction) -> bool {
    (transaction.commands())
        .any(|(command, _, args)| command.runs_script() && command.calls_function(args))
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
