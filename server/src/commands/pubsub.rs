//! PUBLISH, PUBSUB, SUBSCRIBE and its variants.

use std::sync::Arc;

use bailiwick_state_machine::commands::{CommandError, NodeCommand};

use super::{Flow, NodeContext, NodeOutcome, Pending};
use crate::clients::Client;
use crate::node::Node;
use crate::pubsub::{Message, Publication, SubscriptionKind, Subscriptions};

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
    let mut heard = None;
    for name in context.args.from(1).iter() {
        let session = &mut *context.session;
        if session.subscriptions.add(kind, name) {
            heard = context.node.pubsub.subscribe(kind, name, &session.client);
        }
        write_change(context, word, Some(name), kind);
    }
    context.session.subscriptions.show(&context.session.client);
    // Anyone who learns of this subscription may publish on any node.
    Ok(heard.map_or(Flow::Continue, |heard| Flow::Pending(Pending::Heard(heard))))
}

pub(super) fn unsubscribe(kind: SubscriptionKind, context: &mut NodeContext<'_>) -> NodeOutcome {
    let word = match kind {
        SubscriptionKind::Channel => "unsubscribe",
        SubscriptionKind::Pattern => "punsubscribe",
        SubscriptionKind::Shard => "sunsubscribe",
    };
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
        context.node.pubsub.subscription_table().receivers(&message)
    } else {
        let limits = context.node.settings.load().client_output_buffer_limit;
        context.node.pubsub.publish(&message, &limits)
    };
    context.encoder().integer(received as i64);
    Ok(Flow::Continue)
}

pub(super) fn look(which: NodeCommand, context: &mut NodeContext<'_>) -> NodeOutcome {
    let node = context.node;
    let subscription_table = node.pubsub.subscription_table();
    match which {
        NodeCommand::PubsubChannels => channels(SubscriptionKind::Channel, context),
        NodeCommand::PubsubShardchannels => channels(SubscriptionKind::Shard, context),
        NodeCommand::PubsubNumsub => subscribers(SubscriptionKind::Channel, context),
        NodeCommand::PubsubShardnumsub => subscribers(SubscriptionKind::Shard, context),
        _ => {
            context
                .encoder()
                .integer(subscription_table.len(SubscriptionKind::Pattern) as i64);
            Ok(Flow::Continue)
        }
    }
}

fn channels(kind: SubscriptionKind, context: &mut NodeContext<'_>) -> NodeOutcome {
    if context.args.len() > 3 {
        return Err(context.subcommand_error());
    }
    let names = context
        .node
        .pubsub
        .subscription_table()
        .names(kind, context.args.get(2));
    let mut out = context.encoder();
    out.array(names.len());
    names.iter().for_each(|name| out.bulk(name));
    Ok(Flow::Continue)
}

fn subscribers(kind: SubscriptionKind, context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, names) = (context.node, context.args.from(2));
    let mut out = context.encoder();
    out.array(2 * names.len());
    for name in names.iter() {
        out.bulk(name);
        out.integer(node.pubsub.subscription_table().subscribers(kind, name) as i64);
    }
    Ok(Flow::Continue)
}
