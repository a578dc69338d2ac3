//! Feeds in the commands about prefixes.

use bailiwick_authority::policy::{Feed, Policies, PolicyChange};
use bailiwick_cluster::routing::internal_request;
use bailiwick_control::handoff::order;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{CommandError, FINISH_UPGRADE, Outcome};

use super::children::ask_owner;
use super::policy::refused;
use crate::commands::NodeContext;
use crate::node::Node;

/// Refuses an option that the previous version could not read.
pub(super) fn check_level(node: &Node, change: &PolicyChange) -> Outcome {
    let has_size = change
        .feed
        .iter()
        .flatten()
        .any(|it| it.max_bytes.is_some());
    match has_size && node.core.lacks(Feature::FEED_SIZES)? {
        true => Err(CommandError::composed(format!(
            "ERR MAXBYTES needs level 8; {FINISH_UPGRADE}"
        ))),
        false => Ok(()),
    }
}

/// Refuses a feed that would show a user more than it may read, or write where it may not.
pub(super) fn check_rights(context: &NodeContext<'_>, change: &PolicyChange) -> Outcome {
    let (user, prefix) = (&context.session.login.user, context.args.arg(2));
    match &change.feed {
        Some(Some(rule)) if !user.rules().may_feed(prefix, rule) => {
            Err(CommandError::composed(format!(
                "NOPERM FEED needs permission to read all keys that begin with '{}', and to write '{}'",
                prefix.escape_ascii(),
                rule.stream.escape_ascii()
            )))
        }
        _ => Ok(()),
    }
}

/// Refuses policies by which the keys of a prefix would have a feed that cannot work. After `FEED NO`,
/// that is the one of a shorter prefix. Blocks.
pub(super) fn check_feasible(node: &Node, policies: &Policies, prefix: &[u8]) -> Outcome {
    let Some(feed) = Feed::of(policies, prefix) else {
        return Ok(());
    };
    let words = [b"_CHECKFEED", feed.prefix, &policies.table().content];
    let Some(view) = node.core.cluster_node().map(|it| it.directory.snapshot()) else {
        let answer = internal_request::run(&node.core, ROOT_GROUP, &words);
        return answer
            .map(drop)
            .map_err(|it| order::explain(&node.core, &it));
    };
    // The owner would refuse these, too, but need not know that they are open.
    for (open, _) in view.open().under(feed.prefix) {
        feed.check_open(policies, open).map_err(refused)?;
    }
    ask_owner(node, &words).map(drop)
}
