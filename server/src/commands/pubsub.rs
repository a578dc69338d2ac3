//! PUBLISH, PUBSUB, SUBSCRIBE and its variants.

use std::collections::BTreeSet;
use std::sync::Arc;

use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_frame::{Encoder, Protocol};
use bailiwick_state_machine::commands::{CommandError, NodeCommand};

use super::{Flow, NodeContext, NodeOutcome};
use crate::clients::Client;
use crate::node::Node;
use crate::pubsub::{
    Message, Publication, SubscriberCounts, SubscriberQuery, SubscriptionKind, Subscriptions,
    UnconfirmedSubscriptions,
};

const CUT_OFF: CommandError = CommandError::text(
    "CLUSTERDOWN This node is cut off from its cluster, and cannot count subscribers; see CLUSTER \
     LINKS",
);

pub(super) fn subscribe(kind: SubscriptionKind, context: &mut NodeContext<'_>) -> NodeOutcome {
    if kind == SubscriptionKind::Shard && context.session.runs_transaction {
        return Err(CommandError::text(
            "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client",
        ));
    }
    let word = match kind {
        SubscriptionKind::Channel => "subscribe",
        SubscriptionKind::Pattern => "psubscribe",
        SubscriptionKind::Shard => "ssubscribe",
    };
    // Anyone who learns of this subscription may publish on any node.
    await_other_nodes(context);
    for name in context.args.from(1).iter() {
        let session = &mut *context.session;
        if session.subscriptions.add(kind, name) {
            context.node.pubsub.subscribe(kind, name, &session.client);
            if let Some(unconfirmed) = &mut session.unconfirmed {
                unconfirmed.names.insert(name.into());
            }
        }
        write_change(context, word, Some(name), kind);
    }
    context.session.subscriptions.show(&context.session.client);
    Ok(Flow::Continue)
}

/// Holds the reply back until other nodes know. A transaction does not wait; they learn soon after.
fn await_other_nodes(context: &mut NodeContext<'_>) {
    let session = &mut *context.session;
    if session.unconfirmed.is_none()
        && !session.runs_transaction
        && context.node.core.host().is_some()
    {
        session.unconfirmed = Some(Box::new(UnconfirmedSubscriptions {
            reply_offset: context.out.len(),
            names: BTreeSet::new(),
            holds_messages: session.subscriptions.is_empty(),
        }));
    }
}

/// Whether the client's replies count the subscribers of all nodes.
fn is_cluster_wide(context: &NodeContext<'_>) -> bool {
    context.node.shows_standalone(&context.session.client)
}

pub(super) fn unsubscribe(kind: SubscriptionKind, context: &mut NodeContext<'_>) -> NodeOutcome {
    let word = match kind {
        SubscriptionKind::Channel => "unsubscribe",
        SubscriptionKind::Pattern => "punsubscribe",
        SubscriptionKind::Shard => "sunsubscribe",
    };
    if is_cluster_wide(context) {
        await_other_nodes(context);
    }
    let named = context.args.from(1);
    let names: Vec<Box<[u8]>> = if named.is_empty() {
        context.session.subscriptions.names(kind)
    } else {
        named.iter().map(Box::from).collect()
    };
    if names.is_empty() {
        write_change(context, word, None, kind);
    }
    for name in &names {
        let session = &mut *context.session;
        if session.subscriptions.remove(kind, name) {
            let client = session.client.id;
            context.node.pubsub.unsubscribe(kind, name, client);
        }
        write_change(context, word, Some(name), kind);
    }
    context.session.subscriptions.show(&context.session.client);
    Ok(Flow::Continue)
}

fn write_change(
    context: &mut NodeContext<'_>,
    word: &str,
    name: Option<&[u8]>,
    kind: SubscriptionKind,
) {
    let count = context.session.subscriptions.count(kind) as i64;
    let mut out = context.encoder();
    out.push(3);
    out.bulk(word.as_bytes());
    match name {
        Some(name) => out.bulk(name),
        None => out.null(),
    }
    out.integer(count);
}

/// Removes all subscriptions of a client, without confirmations.
pub(super) fn leave(node: &Node, subscriptions: &mut Subscriptions, client: &Arc<Client>) {
    node.pubsub.leave(subscriptions, client.id);
    subscriptions.show(client);
}

pub(super) fn publish(is_sharded: bool, context: &mut NodeContext<'_>) -> NodeOutcome {
    let (channel, payload) = (context.args.arg(1), context.args.arg(2));
    let message = Message {
        is_sharded,
        channel,
        payload,
    };
    let received = if context.session.runs_transaction {
        // Messages of a transaction must not arrive before it is applied.
        context.session.publications.push(Publication {
            is_sharded,
            channel: channel.to_vec(),
            payload: payload.to_vec(),
        });
        context.node.pubsub.receivers(&message)
    } else {
        let limits = context.node.settings.load().client_output_buffer_limit;
        context.node.pubsub.publish(&message, &limits)
    };
    let received = received.count(is_cluster_wide(context));
    context.encoder().integer(received);
    Ok(Flow::Continue)
}

pub(super) fn look(which: NodeCommand, context: &mut NodeContext<'_>) -> NodeOutcome {
    let (kind, is_listing) = match which {
        NodeCommand::PubsubChannels => (SubscriptionKind::Channel, true),
        NodeCommand::PubsubShardchannels => (SubscriptionKind::Shard, true),
        NodeCommand::PubsubNumsub => (SubscriptionKind::Channel, false),
        NodeCommand::PubsubShardnumsub => (SubscriptionKind::Shard, false),
        _ => (SubscriptionKind::Pattern, true),
    };
    if is_listing && context.args.len() > 3 {
        return Err(context.subcommand_error());
    }
    let asked: Vec<Box<[u8]>> = context.args.from(2).iter().map(Box::from).collect();
    let query = SubscriberQuery {
        kind,
        is_listing,
        words: BTreeSet::from_iter(&asked).into_iter().cloned().collect(),
    };
    let node = context.node.clone();
    let mut counts = query.count_in(node.pubsub.subscription_table());
    let mut unknown = Vec::new();
    if is_cluster_wide(context) {
        check_reach(&node)?;
        let linked = node.core.host().map(|host| host.all_linked());
        let linked = linked.iter().flatten().map(|it| it.node);
        unknown = node.pubsub.count_elsewhere(&query, linked, &mut counts);
        check_reach(&node)?;
    }
    if unknown.is_empty() {
        write_counts(&query, &asked, &counts, &mut context.encoder());
        return Ok(Flow::Continue);
    }
    context.blocking(move |out| {
        if let Some(host) = node.core.host() {
            unknown.iter().for_each(|other| host.links().need(*other));
        }
        let request = RemoteRequest::Subscribers(query.encode());
        for (other, reply) in node
            .core
            .remote
            .ask_each(&unknown, &request, Protocol::Resp2)
        {
            match reply.map(|it| internal_request::parse(&it)) {
                Ok(Ok(Reply::Bulk(Some(theirs)))) => counts.merge(&theirs),
                _ if node.core.host().and_then(|it| it.linked(other)).is_some() => {
                    return Err(CommandError::composed(format!(
                        "TRYAGAIN Node {other} has not reported its subscribers"
                    )));
                }
                // The subscribers of an unreachable node get no messages from here, and do not count.
                _ => {}
            }
        }
        check_reach(&node)?;
        write_counts(&query, &asked, &counts, out);
        Ok(())
    })
}

/// Fails if this node would take a part of the cluster's subscribers for all. Links come and go, so
/// it has to pass both before and after counting.
fn check_reach(node: &Node) -> Result<(), CommandError> {
    if node.core.cluster_node().is_none() && node.pubsub.is_starting() {
        Err(node.why_not_ready())
    } else if node.is_cut_off() {
        Err(CUT_OFF)
    } else {
        Ok(())
    }
}

fn write_counts(
    query: &SubscriberQuery,
    asked: &[Box<[u8]>],
    SubscriberCounts(counts): &SubscriberCounts,
    out: &mut Encoder<'_>,
) {
    if query.kind == SubscriptionKind::Pattern {
        out.integer(counts.len() as i64);
    } else if query.is_listing {
        out.array(counts.len());
        counts.keys().for_each(|name| out.bulk(name));
    } else {
        out.array(2 * asked.len());
        for name in asked {
            out.bulk(name);
            out.integer(counts.get(name).map_or(0, |it| *it as i64));
        }
    }
}
