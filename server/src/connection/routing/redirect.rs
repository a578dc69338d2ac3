//! Redirects, for clients that use the cluster port or asked for them.
//!
//! *Invariant: behind a write that the cluster port redirects, it runs no request of the same pipeline
//! and slot, except reads of a copy.* The client resends the write, and they would overtake it.

use bailiwick_cluster::routing::Routes;
use bailiwick_cluster::routing::redirect::{RedirectContext, decide};
use bailiwick_cluster::routing::slots::slot_of;
use bailiwick_frame::Args;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_settings::config::ClusterRedirects;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, Flag, Handler, Keys, NodeCommand, Outcome,
};

use super::Routing;
use crate::clients::ClientFlag;
use crate::connection::caller::Caller;
use crate::connection::keys_named;
use crate::node::Node;

impl Routing {
    /// Fails with the redirect to the node where a request belongs, unless it is executed from here, as
    /// any request is for most clients.
    #[inline]
    pub(crate) fn check_redirect(
        &self,
        caller: &Caller,
        command: CommandRef,
        args: Args<'_>,
    ) -> Outcome {
        match caller.session.redirects() {
            true => self.redirect(caller, &command, args).map_or(Ok(()), Err),
            false => Ok(()),
        }
    }

    fn redirect(
        &self,
        caller: &Caller,
        command: &CommandRef,
        args: Args<'_>,
    ) -> Option<CommandError> {
        if command.keys == Keys::None {
            return None;
        }
        let node = &*caller.node;
        let me = node.core.place()?.node;
        let context = LocalView {
            node,
            me,
            routes: node.core.routes(),
            reads_copies: caller.client.has(ClientFlag::Readonly) && command.has(Flag::Readonly),
        };
        let keys: Vec<&[u8]> = keys_named(command, args).collect();
        let keys = keys.iter().copied();
        let asks_for_all = caller.session.redirects_all;
        let mut elsewhere =
            decide(asks_for_all, keys.clone(), &node.slots(), &context).filter(|_| {
                asks_for_all || node.settings.load().cluster_redirects != ClusterRedirects::None
            });
        if let Handler::Node(NodeCommand::Ssubscribe | NodeCommand::Sunsubscribe) = command.handler
            && caller.session.port.is_for_clusters()
        {
            elsewhere.take_if(|_| keys.clone().all(|channel| node.keeps_channel(channel)));
            if elsewhere.is_none()
                && matches!(command.handler, Handler::Node(NodeCommand::Ssubscribe))
            {
                keys.for_each(|channel| node.keep_channel(channel));
            }
        } else if !asks_for_all && !context.reads_copies {
            let mut redirected = self.redirected_writes.borrow_mut();
            if elsewhere.is_none() && !redirected.is_empty() {
                let slot = keys.clone().next().map(slot_of);
                let slot = slot.filter(|slot| keys.map(slot_of).all(|it| it == *slot));
                elsewhere = slot.and_then(|slot| Some((slot, *redirected.get(&slot)?)));
            }
            redirected.extend(elsewhere.filter(|_| !command.has(Flag::Readonly)));
        }
        let (slot, leader) = elsewhere?;
        let address = node.address_of(leader, caller.session.port)?;
        node.introduce_masters(&caller.client);
        let address = address.bare();
        Some(CommandError::composed(format!("MOVED {slot} {address}")))
    }
}

/// This node's knowledge of the cluster.
struct LocalView<'n> {
    node: &'n Node,
    me: NodeId,
    routes: Option<Routes>,
    /// True if a copy may answer the request.
    reads_copies: bool,
}

impl RedirectContext for LocalView<'_> {
    fn me(&self) -> NodeId {
        self.me
    }

    fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        let routes = self.routes.as_ref();
        // Nodes only guess the homes of children, and could send a client back and forth.
        if routes.is_some_and(|it| it.view().children().child_of(key).is_some()) {
            return None;
        }
        routes.map_or(Some(ROOT_GROUP), |routes| routes.target_of(key).group())
    }

    fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.node.leader_of(group)
    }

    fn serves_copy(&self, group: GroupId) -> bool {
        let group_replica = self.node.core.group_replicas.get(group);
        self.reads_copies
            && group_replica.is_some_and(|group_replica| group_replica.standing().takes_part())
    }
}
