//! CONFIG: the settings, and the counters that it resets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_control::databases;
use bailiwick_directory::cluster_file::Secret;
use bailiwick_frame::{Args, ErrorCode, ErrorRetry, RequestBuf};
use bailiwick_replication::Feature;
use bailiwick_services::acl::UserChange;
use bailiwick_settings::config::{ClusterValues, Parameter, Section};
use bailiwick_state_machine::commands::{
    CommandError, FINISH_UPGRADE, Outcome, glob_matches, is_option,
};

use super::{Flow, NodeContext, NodeOutcome};
use crate::node::{EVENT_CLASSES, Node, thresholds};
use crate::session::Scope;

const SECRET_FILE: &str = "cluster-secret-file";
const RELOAD_INTERVAL: &str = "tls-auto-reload-interval";

pub(super) fn get(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, patterns) = (context.node, context.args.from(2));
    node.settings
        .note_databases(databases::in_force(&node.core));
    node.settings.note_shards(shards_in_force(node));
    if thresholds::are_remote(node) && thresholds::are_matched(patterns) {
        let (node, patterns) = (node.clone(), RequestBuf::of(patterns.iter()));
        return context.blocking(move |out| {
            thresholds::refresh_by_asking(&node);
            node.settings.write_get(patterns.get(0), out, glob_matches);
            Ok(())
        });
    }
    thresholds::refresh(node);
    node.settings
        .write_get(patterns, &mut context.encoder(), glob_matches);
    Ok(Flow::Continue)
}

/// The number of groups that share the empty prefix, if the setting `shards` does not determine it.
fn shards_in_force(node: &Node) -> Option<usize> {
    let is_ignored = node.settings.ignores_shards.load(Ordering::Relaxed);
    let view = node
        .core
        .cluster_node()
        .filter(|_| is_ignored)?
        .directory
        .snapshot();
    let groups = BTreeSet::from_iter(view.ranges_of(b"").map(|(_, owner)| owner.group));
    Some(groups.len().max(1))
}

pub(super) fn set(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, args) = (context.node.clone(), context.args.from(2));
    let thresholds = node.settings.thresholds_in(args)?;
    // The shards of one node are a cluster only in name, and their settings are those of its file.
    let is_unified = context.covers_cluster()
        && (node.settings.load().joining.shards == 1 || !node.other_nodes().is_empty());
    let password = password_in(args).filter(|_| is_unified || node.users.shares_default());
    let (mut shared, mut own) = (Vec::new(), Vec::from_iter(args.iter()));
    if is_unified {
        node.settings.check(args)?;
        (shared, own) = divide(&own);
        if !shared.is_empty() || password.is_some() {
            context.check_rights(&["config cluster get name"])?;
        }
    }
    let (shared, own) = (RequestBuf::of(shared), RequestBuf::of(own));
    let shares_events = shares_events(context, own.get(0));
    if thresholds.is_empty() && password.is_none() && shared.get(0).is_empty() && !shares_events {
        change(&node, args)?;
        return context.ok();
    }
    // These are settings of the groups, which have to be asked.
    let client = context.session.client.clone();
    context.blocking(move |out| {
        thresholds::change(&node, thresholds)?;
        if !shared.get(0).is_empty() {
            set_for_cluster(&node, shared.get(0)).map_err(with_way_out)?;
        }
        // Without a majority, this node must not be left with a password of its own.
        let mut password = password;
        if let Some(password) = password.take_if(|_| is_unified) {
            (node.change_users(&password, Some(&client))).map_err(with_way_out)?;
        }
        match shares_events {
            true => node.share_event_classes(|| change(&node, own.get(0)))?,
            false => change(&node, own.get(0))?,
        }
        if let Some(password) = password {
            node.change_users(&password, Some(&client))?;
        }
        out.ok();
        Ok(())
    })
}

/// Divides pairs of names and values into those for the cluster's table, and the others. Applications set
/// event classes when they start, which must work without the root group.
fn divide<'a>(words: &[&'a [u8]]) -> (Vec<&'a [u8]>, Vec<&'a [u8]>) {
    let pairs = words.as_chunks::<2>().0.iter().copied();
    let (shared, own): (Vec<_>, Vec<_>) = pairs.partition(|[name, value]| {
        ClusterValues::can_have(name, value) && !name.eq_ignore_ascii_case(EVENT_CLASSES.as_bytes())
    });
    (shared.concat(), own.concat())
}

/// Adds to the error of a group that cannot be reached what works without it.
fn with_way_out(error: CommandError) -> CommandError {
    let text = error.to_string();
    match ErrorCode::of(&text).retry() == ErrorRetry::Soon {
        true => CommandError::composed(format!(
            "{text}. After ROUTE SCOPE NODE, CONFIG SET changes this node alone"
        )),
        false => error,
    }
}

fn set_for_cluster(node: &Node, pairs: Args<'_>) -> Outcome {
    // An earlier version would fall back to the view `member`.
    let unifies = |at| is_option(pairs, at, "client-view") && is_option(pairs, at + 1, "unified");
    if (0..pairs.len().saturating_sub(1)).step_by(2).any(unifies)
        && node.core.lacks(Feature::OPERATOR_QUESTIONS)?
    {
        return Err(CommandError::composed(format!(
            "ERR the previous version does not know client-view unified; {FINISH_UPGRADE}"
        )));
    }
    node.change_cluster_settings(|values, revision| {
        values.set(pairs, &node.settings.load_full(), revision)
    })
}

/// Returns the change of the default user that these settings imply, if any.
fn password_in(settings: Args<'_>) -> Option<UserChange> {
    let mut names = (0..settings.len()).step_by(2);
    let at = names.find(|at| is_option(settings, *at, "requirepass"))?;
    settings.get(at + 1).map(UserChange::of_requirepass)
}

/// Whether the settings have event classes for all nodes. A client that takes them for one server may
/// subscribe on any of them.
fn shares_events(context: &NodeContext<'_>, args: Args<'_>) -> bool {
    let is_one_server = match context.session.scope {
        Some(scope) => scope == Scope::Cluster,
        None => context.node.shows_standalone(&context.session.client),
    };
    let mut names = (0..args.len()).step_by(2);
    is_one_server && names.any(|at| is_option(args, at, EVENT_CLASSES))
}

/// Changes settings and what depends on them. If a file for TLS cannot be used, nothing changes.
fn change(node: &Node, args: Args<'_>) -> Result<(), CommandError> {
    let concerns_tls =
        |row: &&Parameter| row.section == Section::Tls && row.name != RELOAD_INTERVAL;
    let rows = node.settings.set_after(args, |settings, rows| {
        let checked = node.check_peer_encryption(settings);
        checked.map_err(|error| (error.setting, error.reason))?;
        let secret_file = &settings.joining.secret_file;
        if rows.iter().any(|row| row.name == SECRET_FILE) && !secret_file.is_empty() {
            let read = Secret::File(secret_file.into()).read();
            read.map_err(|error| (SECRET_FILE, error.to_string()))?;
        }
        if rows.iter().any(concerns_tls) && settings.needs_certificate() {
            let loaded = node.tls.reload(&settings.tls);
            loaded.map_err(|error| (error.setting, error.to_string()))?;
        }
        Ok(())
    })?;
    node.apply_settings();
    if rows.iter().any(|row| row.name.starts_with("peer-tls")) {
        use_peer_certificates(node);
    }
    Ok(())
}

/// Gives the links the certificates of the settings. A failure is no refusal: certificate and key
/// may be set one after the other.
fn use_peer_certificates(node: &Node) {
    let Some(host) = node.core.host() else {
        return;
    };
    if node.settings.cluster_file().is_some() {
        tracing::warn!("accepted without effect: links use [peer-tls] of the cluster's file");
    } else if let Err(error) = node.replace_peer_certificates(host) {
        let error = error.to_string();
        tracing::warn!(
            error,
            "links keep their certificates until the new ones can be used"
        );
    }
}

/// CONFIG CLUSTER SET, UNSET and GET.
pub(super) fn cluster(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, args) = (context.node.clone(), context.args);
    if is_option(args, 2, "get") {
        context.check_rights(&["config get name"])?;
        let values = node.settings.cluster_values().matching(args.from(3));
        let mut out = context.encoder();
        out.map(values.len());
        for (name, value) in values {
            out.bulk(name.as_bytes());
            out.bulk(value.as_bytes());
        }
        return Ok(Flow::Continue);
    }
    let is_set = is_option(args, 2, "set");
    if !is_set && !is_option(args, 2, "unset") {
        return Err(CommandError::Syntax);
    }
    context.check_rights(&["config set name value"])?;
    let words = RequestBuf::of(args.from(3).iter());
    context.blocking(move |out| {
        if is_set {
            set_for_cluster(&node, words.get(0))?;
            out.ok();
        } else {
            let mut removed = 0;
            node.change_cluster_settings(|values, _| {
                removed = values.unset(words.get(0))?;
                Ok(())
            })?;
            out.integer(removed as i64);
        }
        Ok(())
    })
}

pub(super) fn rewrite(context: &mut NodeContext<'_>) -> NodeOutcome {
    let node: Arc<Node> = context.node.clone();
    context.blocking(move |out| {
        let thresholds = thresholds::to_store(&node);
        let users = node.users.all().into_iter();
        let users = users.map(|user| (user.name.clone(), (*user.rules()).clone()));
        node.settings.rewrite(&users.collect(), &thresholds)?;
        out.ok();
        Ok(())
    })
}

pub(super) fn reset_statistics(context: &mut NodeContext<'_>) -> NodeOutcome {
    let node = context.node;
    for worker in node.workers() {
        worker.reset();
    }
    for group in node.core.group_replicas.all().values() {
        group.totals().reset();
    }
    node.errors.lock().clear();
    node.rates.lock().reset();
    node.slowlog.lock().totals = Default::default();
    node.clients.accepted.store(0, Ordering::Relaxed);
    node.clients.rejected.store(0, Ordering::Relaxed);
    context.ok()
}
