//! The options of PREFIX that set rules, and `PREFIX POLICIES`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_authority::policy::{
    Feed, FeedShape, LimitChange, Policies, Policy, PolicyChange, PolicyError, is_rule_name,
};
use bailiwick_cluster::residency;
use bailiwick_cluster::routing::policies;
use bailiwick_control::handoff::order;
use bailiwick_control::planner;
use bailiwick_frame::{Encoder, ErrorCode};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::creation::Creation;
use super::limits::{self, LimitReport};
use super::open_info::text;
use super::readers::ReaderList;
use super::rights::{Destination, Rights};
use super::{children, feeds, is_prefix, tell, without_literal};
use crate::commands::{Flow, NodeContext, NodeOutcome};
use crate::node::{Node, RULES_NEED_UPGRADE};
use crate::residency::rule;

/// `PREFIX SET prefix rules [LITERAL]`.
pub(super) fn set(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (words, is_literal) = without_literal(context.args.from(3));
    let (node, prefix) = (context.node.clone(), context.args.arg(2).to_vec());
    if !is_literal && !is_prefix(&node, &prefix) && node.core.policies().own(&prefix).is_none() {
        order::refuse_pattern(&prefix)?;
    }
    let change = parse(context, &words)?;
    tell(context, &words.join(&b' ').escape_ascii().to_string());
    let rights = Rights::of(context);
    context.blocking(move |out| {
        let next = check_early(&node, &prefix, &change)?;
        if matches!(change.within, Some(Some(_))) || change.delimiter.flatten().is_some() {
            rights.check_backups(&node, &next, &prefix, &Destination::InPlace)?;
        }
        Creation::attempt(&node, &prefix, |it| enact(it, &change)).map(|()| out.ok())
    })
}

/// The rules at the end of `PREFIX CREATE`.
pub(super) struct FirstRules(Option<PolicyChange>);

impl FirstRules {
    pub(super) const NONE: Self = Self(None);

    /// Takes them off the words behind the prefix, and refuses them before anything is created.
    pub(super) fn split_off(
        context: &NodeContext<'_>,
        prefix: &[u8],
        words: &mut Vec<&[u8]>,
    ) -> Result<Self, CommandError> {
        let node = context.node;
        let takes_name = |word: &[u8]| {
            let keywords = ["GROUP", "GROUPS", "AS", "REGION", "REGIONS"];
            keywords
                .iter()
                .any(|it| word.eq_ignore_ascii_case(it.as_bytes()))
        };
        let begins = |at: &usize| {
            is_rule_name(words[*at]) && !takes_name(words[at - 1]) && !is_region(node, words[*at])
        };
        let Some(at) = (1..words.len()).find(begins) else {
            return Ok(Self::NONE);
        };
        let change = parse(context, &words.split_off(at))?;
        check_early(node, prefix, &change)?;
        Ok(Self(Some(change)))
    }

    /// Returns the policies that the cluster will have with them.
    pub(super) fn policies(
        &self,
        node: &Node,
        prefix: &[u8],
    ) -> Result<Arc<Policies>, CommandError> {
        let present = node.core.policies().clone();
        match &self.0 {
            Some(change) => present.with(prefix, change).map(Arc::new).map_err(refused),
            None => Ok(present),
        }
    }

    /// Whether the command has no rules.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Refuses those that a spread prefix cannot have.
    pub(super) fn check_spread(&self) -> Outcome {
        match self.0.as_ref().and_then(|it| it.delimiter.flatten()) {
            Some(_) => Err(CommandError::text(
                "ERR a prefix with EACH cannot be open or spread",
            )),
            None => Ok(()),
        }
    }

    /// Refuses those that an open prefix cannot have.
    pub(super) fn check_open(&self, prefix: &[u8]) -> Outcome {
        match self.0.as_ref().map(|it| &it.readers) {
            Some(Some(Some(_))) => Err(super::readers::is_open(prefix)),
            _ => self.check_spread(),
        }
    }

    /// Whether `WITHIN` is among them.
    pub(super) fn confines(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|it| matches!(it.within, Some(Some(_))))
    }

    /// Refuses them for a prefix that is to stay in the group that has its keys now.
    pub(super) fn check_in_place(&self, node: &Node, prefix: &[u8]) -> Outcome {
        if !self.confines() {
            return Ok(());
        }
        residency::await_rules_and_records(&node.core, true);
        let home = order::cluster_node(&node.core)?
            .directory
            .view()
            .home(prefix)
            .1
            .group;
        residency::await_members(&node.core, home);
        residency::check_group(&node.core, &*self.policies(node, prefix)?, prefix, home).map_err(
            |error| match error.code() {
                ErrorCode::TryAgain => error,
                _ => CommandError::composed(format!(
                    "{error} for PREFIX CREATE with GROUP, and open or spread the prefix afterwards"
                )),
            },
        )
    }

    /// Refuses the order if any feed that the cluster will have fails this check.
    pub(super) fn check_feeds(
        &self,
        node: &Node,
        prefix: &[u8],
        check: impl Fn(Feed<'_>, &Policies) -> Result<(), PolicyError>,
    ) -> Outcome {
        order::cluster_node(&node.core)?;
        let policies = self.policies(node, prefix)?;
        Feed::all(&policies)
            .try_for_each(|it| check(it, &policies))
            .map_err(refused)
    }

    /// Sets `FEED` before the prefix is created, if its keys are in another feed so far.
    /// That feed would not let them go. Blocks.
    pub(super) fn set_feed_early(&self, creation: &mut Creation<'_>) -> Outcome {
        let (node, prefix) = (creation.node, creation.prefix);
        let has_feed = Feed::of(&node.core.policies(), prefix).is_some();
        match self.0.as_ref().and_then(|it| it.feed.clone()) {
            feed @ Some(_) if has_feed && !is_prefix(node, prefix) => {
                creation.set_rules(&PolicyChange {
                    feed,
                    ..PolicyChange::default()
                })
            }
            _ => Ok(()),
        }
    }

    /// Sets them on the new prefix, once it is in this group if one is given. Blocks.
    pub(super) fn set(&self, creation: &mut Creation<'_>, home: Option<GroupId>) -> Outcome {
        let (node, prefix) = (creation.node, creation.prefix);
        let Some(change) = &self.0 else {
            return Ok(());
        };
        let directory = &order::cluster_node(&node.core)?.directory;
        let timeout = Duration::from_millis(node.settings.load().request_timeout_ms);
        let wait = Wait::at_most(timeout).on(directory.changes());
        let owner = || directory.view().owner_of_prefix(prefix).map(|it| it.group);
        while home.is_some() && owner() != home && wait.again() {}
        enact(creation, change)
    }
}

/// `PREFIX POLICIES [under]`: a map for each prefix that has rules of its own, in byte order.
pub(in crate::commands) fn list(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    if args.len() > 3 {
        return Err(context.subcommand_error());
    }
    let policies = context.node.core.policies();
    let rows = Vec::from_iter(policies.under(args.get(2).unwrap_or_default()));
    let mut out = context.encoder();
    out.array(rows.len());
    for (prefix, policy) in rows {
        // Nobody could guess their tags.
        let ranged = policy
            .feed
            .as_ref()
            .filter(|it| it.shape() == FeedShape::PerRange);
        out.map(2 + usize::from(ranged.is_some()));
        out.bulk(b"prefix");
        out.bulk(prefix);
        text("policy", &policy.to_string(), &mut out);
        if let Some(streams) = ranged.map(|it| it.streams()) {
            out.bulk(b"streams");
            out.array(streams.len());
            streams.iter().for_each(|it| out.bulk(it));
        }
    }
    Ok(Flow::Continue)
}

/// The rules that hold for a prefix, its readers, the feeds below it and the use of its limits, as a
/// part of `PREFIX INFO`.
pub(super) struct PolicyReport(
    Policy,
    Option<ReaderList>,
    Vec<(Vec<u8>, String)>,
    Option<LimitReport>,
);

impl PolicyReport {
    pub(super) fn of(node: &Node, prefix: &[u8]) -> Self {
        let policy = node.core.policies().effective(prefix);
        let readers = policy
            .readers
            .as_ref()
            .map(|_| ReaderList::of(node, prefix));
        let policies = node.core.policies();
        let below = policies.under(prefix).filter(|it| it.0 != prefix);
        let feeds = below.filter_map(|(at, it)| Some((at.to_vec(), it.feed.as_ref()?.to_string())));
        Self(
            policy,
            readers,
            feeds.collect(),
            LimitReport::of(node, prefix),
        )
    }

    /// The number of pairs that it writes.
    pub(super) fn pairs(&self) -> usize {
        usize::from(self.0 != Policy::default())
            + usize::from(self.1.is_some())
            + usize::from(self.3.is_some())
            + usize::from(!self.2.is_empty())
    }

    pub(super) fn write(&self, out: &mut Encoder<'_>) {
        if self.0 != Policy::default() {
            text("policy", &self.0.to_string(), out);
        }
        self.1.iter().for_each(|readers| readers.write(out));
        self.3.iter().for_each(|limits| limits.write(out));
        if !self.2.is_empty() {
            out.bulk(b"feeds");
            out.map(self.2.len());
            for (prefix, rule) in &self.2 {
                out.bulk(prefix);
                out.bulk(rule.as_bytes());
            }
        }
    }
}

/// Like [`apply`], with what the prefix needs before and after a rule `EACH`.
fn enact(creation: &mut Creation<'_>, change: &PolicyChange) -> Outcome {
    let (node, prefix) = (creation.node, creation.prefix);
    let before = node.core.policies().clone();
    let had_each = before.own(prefix).is_some_and(|it| it.each.is_some());
    let stage = match change.delimiter {
        Some(Some(_)) => children::prepare_each(creation).map(|()| Some("founding"))?,
        Some(None) if had_each => Some("none"),
        _ => None,
    };
    apply(node, prefix, change)?;
    match stage.filter(|it| !children::await_stage(node, prefix, it)) {
        Some("none") => Err(CommandError::text(
            "UNCERTAIN The rule was removed, but not all children have returned to the prefix yet. \
             They do as soon as their groups can be reached; see children_assigned in INFO cluster",
        )),
        _ => Ok(()),
    }
}

/// Makes the checks that need no other node, before anything is created. Returns the next policies.
fn check_early(
    node: &Node,
    prefix: &[u8],
    change: &PolicyChange,
) -> Result<Policies, CommandError> {
    let before = node.core.policies().clone();
    let next = before.with(prefix, change).map_err(refused)?;
    before.check_removals(prefix, change).map_err(refused)?;
    if change.delimiter.flatten().is_some() {
        children::check_each(node, prefix)?;
    }
    check_storage(node, prefix, change, &next).map(|()| next)
}

fn parse(context: &NodeContext<'_>, words: &[&[u8]]) -> Result<PolicyChange, CommandError> {
    let node = context.node;
    let change = PolicyChange::parse(words, &|word| is_region(node, word)).map_err(refused)?;
    // All other rules are about places, of which a node alone has one.
    if (PolicyChange {
        feed: None,
        limits: LimitChange::default(),
        ..change.clone()
    }) != PolicyChange::default()
    {
        order::cluster_node(&node.core)?;
    }
    // This comes before a prefix is created for them.
    if node.core.lacks(Feature::PREFIX_POLICIES)? {
        return Err(RULES_NEED_UPGRADE);
    }
    feeds::check_level(node, &change)?;
    feeds::check_rights(context, &change)?;
    limits::check_rights(context, &change)?;
    (change.regions()).try_for_each(|region| planner::order::check_region(&node.core, region))?;
    Ok(change)
}

/// Like [`store`], but takes the change back if keys have left the regions of `WITHIN`, or the
/// stream of their feed, meanwhile.
pub(super) fn apply(node: &Arc<Node>, prefix: &[u8], change: &PolicyChange) -> Outcome {
    let before = node
        .core
        .policies()
        .own(prefix)
        .cloned()
        .unwrap_or_default();
    store(node, prefix, change, check_feasible)?;
    let policies = node.core.policies().clone();
    let confirm = || {
        if change.feed.is_some() {
            feeds::check_feasible(node, &policies, prefix)?;
        }
        match change.within {
            Some(Some(_)) => rule::confirm(node, &policies, prefix),
            _ => Ok(()),
        }
    };
    confirm().map_err(|error| match store(node, prefix, &change.inverse(&before), |_, _, _, _| Ok(())) {
        Ok(()) => error,
        Err(_) => CommandError::composed(format!(
            "UNCERTAIN The rules were refused, but may still be in force; see PREFIX POLICIES. {error}"
        )),
    })
}

/// Changes the policies, and has the groups with keys of the prefix log them. Blocks.
fn store(
    node: &Arc<Node>,
    prefix: &[u8],
    change: &PolicyChange,
    check: fn(&Arc<Node>, &[u8], &PolicyChange, &Policies) -> Outcome,
) -> Outcome {
    node.change_policies(|present| {
        let next = present.with(prefix, change).map_err(refused)?;
        check(node, prefix, change, &next).map(|()| next)
    })?;
    let (core, policies) = (&node.core, node.core.policies().clone());
    let Some(view) = core.cluster_node().map(|it| it.directory.snapshot()) else {
        return Ok(());
    };
    let owners = BTreeSet::from_iter(view.owners_with(prefix).map(|(_, owner)| owner.group));
    // The directory may lack an owner, so all that can be reached are asked.
    let others = core.known_groups().into_iter();
    let others = others.filter(|it| !owners.contains(it) && !core.seems_lost(*it));
    let _ = policies::copy_to(core, &policies, owners.iter().copied().chain(others));
    let lacking = owners
        .into_iter()
        .find(|it| !policies::is_logged(core, &policies, *it));
    lacking.map_or(Ok(()), |group| {
        Err(CommandError::composed(format!(
            "UNCERTAIN The rules were stored, but group '{}' has keys of the prefix and cannot be \
             reached; they hold there as soon as it can be",
            core.group_name(group)
        )))
    })
}

/// Refuses rules that the cluster cannot keep as it is now.
fn check_feasible(
    node: &Arc<Node>,
    prefix: &[u8],
    change: &PolicyChange,
    next: &Policies,
) -> Outcome {
    if let Some(Some(_)) = change.within {
        rule::check(node, next, prefix)?;
    }

    if change.feed.is_some() {
        feeds::check_feasible(node, next, prefix)?;
    }

    check_storage(node, prefix, change, next)
}

/// Refuses rules that need a disk or a group where the keys have none.
fn check_storage(node: &Node, prefix: &[u8], change: &PolicyChange, next: &Policies) -> Outcome {
    let LimitChange {
        memory_bytes,
        disk_bytes,
        on_disk,
        ..
    } = change.limits;
    if on_disk == Some(Some(true)) {
        limits::check_disk(node)?;
    }
    if memory_bytes.flatten().or(disk_bytes.flatten()).is_some() || on_disk == Some(Some(true)) {
        limits::check_feasible(node, next, prefix)?;
    }

    if let Some(Some(_)) = change.readers {
        super::readers::check_feasible(node, prefix)?;
    }

    Ok(())
}

fn is_region(node: &Node, word: &[u8]) -> bool {
    let cluster = node.core.host().map(|host| host.cluster());
    cluster.is_some_and(|it| it.regions().iter().any(|region| region.as_bytes() == word))
}

pub(super) fn refused(reason: PolicyError) -> CommandError {
    CommandError::composed(format!("ERR {reason}"))
}
