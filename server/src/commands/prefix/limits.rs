//! `MAXMEMORY` and `MAXOPS` in the commands about prefixes.

use bailiwick_authority::authority::OpenStage;
use bailiwick_authority::policy::{LimitChange, Policies, PolicyChange};
use bailiwick_cluster::routing::internal_request::{self, Reply, SentRequest};
use bailiwick_frame::{Encoder, RequestBuf};
use bailiwick_settings::config::Storage;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::policy::refused;
use super::report::number;
use crate::commands::NodeContext;
use crate::node::Node;

/// The names of the numbers in a reply to `_USAGE`.
const USAGE_FIELDS: [&str; 4] = ["keys", "used-memory", "evicted-keys", "full"];
/// Those of the keys that this node has in each tier.
const TIER_FIELDS: [&str; 4] = ["hot-keys", "hot-bytes", "cold-keys", "cold-bytes"];

/// Refuses a change of limits by a user whom they are meant to limit.
pub(super) fn check_rights(context: &NodeContext<'_>, change: &PolicyChange) -> Outcome {
    let (policies, mut prefix) = (context.node.core.policies(), context.args.arg(2));
    // Unlike a limit, `STORE` replaces the rule above it.
    if change.limits.on_disk.is_some() {
        let above = policies
            .iter()
            .filter(|it| it.1.limits.on_disk.is_some() && prefix.starts_with(it.0));
        prefix = above.map(|it| it.0).next().unwrap_or(prefix);
    }
    let request = RequestBuf::of([context.args.arg(0), context.args.arg(1), prefix]);
    if change.limits == LimitChange::default()
        || context
            .session
            .login
            .user
            .rules()
            .may_limit(context.command, request.get(0))
    {
        return Ok(());
    }
    Err(CommandError::composed(format!(
        "NOPERM The limits of '{}' need permission to write all keys of a shorter prefix",
        prefix.escape_ascii()
    )))
}

/// Refuses `MAXMEMORY` for a prefix that has open keys, or is about to.
pub(super) fn check_feasible(node: &Node, policies: &Policies, prefix: &[u8]) -> Outcome {
    let Some(view) = node.core.cluster_node().map(|it| it.directory.snapshot()) else {
        return Ok(());
    };
    let records = view.open().records().map(|it| &it.1);
    records
        .filter(|it| it.stage != OpenStage::Closed)
        .filter(|it| it.prefix.starts_with(prefix) || prefix.starts_with(&it.prefix))
        .try_for_each(|it| policies.check_open_limits(&it.prefix).map_err(refused))
}

/// The limits of exactly one prefix or child with their use, as a part of `PREFIX INFO`.
pub(super) struct LimitReport(Vec<(&'static str, Option<u64>)>);

impl LimitReport {
    /// Asks the groups; `None` if it has no limits. Blocks.
    pub(super) fn of(node: &Node, name: &[u8]) -> Option<Self> {
        let ([memory, ops], mut fields) = (rules_of(node, name), Vec::new());
        if let Some((_, limit)) = memory {
            let sums = usage(node, name);
            let is_maxdisk = node.core.policies().is_maxdisk(name);
            fields.push((
                if is_maxdisk { "maxdisk" } else { "maxmemory" },
                Some(limit),
            ));
            fields.extend(
                (0..)
                    .zip(USAGE_FIELDS)
                    .map(|(at, field)| (field, sums.map(|it| it[at]))),
            );
        }
        if let Some((prefix, limit)) = ops {
            // Children are counted together.
            let counts = (prefix == name).then(|| node.core.limits.rates.lock().counts(prefix));
            fields.extend([
                ("maxops", Some(limit)),
                ("delayed-requests", counts.map(|it| it.delayed)),
                ("refused-requests", counts.map(|it| it.refused)),
            ]);
        }
        if is_tiered(node, name) {
            let groups = node.core.group_replicas.all().clone();
            let sums = groups.values().map(|it| it.tiers_under(name));
            let sums = sums.fold([0; 4], |sum, it| std::array::from_fn(|at| sum[at] + it[at]));
            fields.extend(TIER_FIELDS.into_iter().zip(sums.map(Some)));
        }
        (!fields.is_empty()).then_some(Self(fields))
    }

    /// Writes one pair.
    pub(super) fn write(&self, out: &mut Encoder<'_>) {
        out.bulk(b"limits");
        out.map(self.0.len());
        for (name, value) in &self.0 {
            out.bulk(name.as_bytes());
            number(*value, out);
        }
    }
}

/// Whether exactly this prefix or child has a limit.
pub(super) fn is_limited(node: &Node, name: &[u8]) -> bool {
    rules_of(node, name) != [None, None] || is_tiered(node, name)
}

fn is_tiered(node: &Node, name: &[u8]) -> bool {
    let by_setting = || node.settings.load().storage == Storage::Tiered;
    node.core
        .policies()
        .stores_on_disk(name)
        .unwrap_or_else(by_setting)
}

/// Refuses `STORE disk` on a node that runs alone without one.
pub(super) fn check_disk(node: &Node) -> Outcome {
    let settings = node.settings.load();
    let is_alone = node.core.host().is_none() || settings.has_memory_shards();
    match settings.storage == Storage::Memory && is_alone {
        true => Err(CommandError::text(
            "ERR STORE disk needs a disk, and this node has storage memory",
        )),
        false => Ok(()),
    }
}

/// `MAXMEMORY` and `MAXOPS` of a prefix or child, each with the prefix of its rule.
fn rules_of<'k>(node: &Node, name: &'k [u8]) -> [Option<(&'k [u8], u64)>; 2] {
    let policies = node.core.policies();
    [policies.memory_limits(), policies.rate_limits()].map(|rules| {
        let own = rules.get(name).map(|it| (name, it.1));
        own.or_else(|| rules.named(name).map(|it| (it.prefix, it.rule)))
    })
}

/// The sums over the groups that are not lost; `None` if one does not answer. Children can be in any.
fn usage(node: &Node, name: &[u8]) -> Option<[u64; USAGE_FIELDS.len()]> {
    if node.core.awaits_records(b"") {
        return None;
    }
    let groups = node
        .core
        .await_groups()
        .ok()?
        .into_iter()
        .filter(|it| !node.core.is_out_of_reach(*it));
    let sent =
        Vec::from_iter(groups.map(|it| internal_request::send(&node.core, it, &[b"_USAGE", name])));
    let mut sums = [0; USAGE_FIELDS.len()];
    for reply in sent.into_iter().map(SentRequest::wait) {
        let Ok(Reply::Simple(numbers)) = reply else {
            return None;
        };
        for (sum, word) in sums.iter_mut().zip(numbers.split(' ')) {
            *sum += word.parse::<u64>().ok()?;
        }
    }
    Some(sums)
}
