//! The options of PREFIX for spread prefixes, and their part of `PREFIX INFO`.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_cluster::residency::{await_rules_and_records, check_spread};
use bailiwick_control::handoff::order;
use bailiwick_control::handoff::ranges;
use bailiwick_control::handoff::ranges::RangeReport;
use bailiwick_control::planner;
use bailiwick_directory::cluster_file::SpreadRule;
use bailiwick_frame::Encoder;
use bailiwick_keyspace::hash_slot::SLOTS;
use bailiwick_keyspace::slot_range::{RANGE_SLOTS, SlotRange, runs};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::creation::Creation;
use super::open_info::text;
use super::policy::FirstRules;
use super::report::{self, number};
use super::rights::{Destination, Rights};
use super::{children, is_prefix, is_spread, tell};
use crate::commands::{NodeContext, NodeOutcome};
use crate::node::Node;

/// `SPREAD <GROUPS group... | REGION region | NO>`, given the words after SPREAD.
pub(super) fn set(
    context: &mut NodeContext<'_>,
    words: &[&[u8]],
    rules: FirstRules,
) -> NodeOutcome {
    let words = words.iter().map(|word| std::str::from_utf8(word));
    let words: Vec<&str> = words
        .collect::<Result<_, _>>()
        .map_err(|_| CommandError::Syntax)?;
    let rule = match words[..] {
        [word] if word.eq_ignore_ascii_case("NO") => None,
        _ => Some(
            SpreadRule::parse(&words).map_err(|it| CommandError::composed(format!("ERR {it}")))?,
        ),
    };
    tell(
        context,
        &format!("SPREAD {}", words.join(" ").escape_debug()),
    );
    let (node, prefix) = (context.node.clone(), context.args.arg(2).to_vec());
    let rights = Rights::of(context);
    context.blocking(move |out| {
        await_rules_and_records(&node.core, false);
        if rule.is_none() {
            await_prefix(&node, &prefix)?;
        }
        let view = order::cluster_node(&node.core)?.directory.snapshot();
        if let Some(rule) = rule.as_ref().filter(|_| rules.confines()) {
            rules.check_in_place(&node, &prefix)?;
            let over = ranges::numbered(&node.core, rule.clone())?.map(GroupId);
            check_spread(
                &node.core,
                &*rules.policies(&node, &prefix)?,
                &prefix,
                &over,
            )?;
        }
        if let Some(rule) = &rule {
            rules.check_spread()?;
            let to = match ranges::numbered(&node.core, rule.clone())?.map(GroupId) {
                SpreadRule::Groups(groups) => {
                    Destination::Groups([groups, vec![view.home(&prefix).1.group]].concat())
                }
                SpreadRule::Region(_) => {
                    rights.check_new_group("SPREAD REGION")?;
                    Destination::Anywhere
                }
            };
            rights.check_backups(&node, &*rules.policies(&node, &prefix)?, &prefix, &to)?;
            // The owner would refuse only after it has created the prefix.
            rules.check_feeds(&node, &prefix, |feed, all| {
                feed.check_prefix(all, &prefix)?;
                match feed.prefix == prefix {
                    true => feed.check_spread(&prefix),
                    false => Ok(()),
                }
            })?;
        }
        Creation::attempt(&node, &prefix, |creation| {
            rules.set_feed_early(creation)?;
            creation.begin_prefix()?;
            planner::order::set_spread(&node.core, &prefix, rule)?;
            rules
                .set(creation, None)
                .map_err(|error| match view.owner_of_prefix(&prefix) {
                    Some(_) => CommandError::composed(format!(
                        "{error} (the prefix existed, and SPREAD was applied to it)"
                    )),
                    None => error,
                })
        })?;
        out.ok();
        Ok(())
    })
}

/// `PREFIX MOVE prefix SLOTS first-last GROUP group`, given the words after SLOTS.
pub(super) fn steer(context: &mut NodeContext<'_>, words: &[&[u8]]) -> NodeOutcome {
    let [slots, keyword, group] = words else {
        return Err(CommandError::Syntax);
    };
    if !keyword.eq_ignore_ascii_case(b"GROUP") {
        return Err(CommandError::Syntax);
    }
    let (ranges, group) = (parse_slots(slots)?, group.to_vec());
    tell(
        context,
        &format!("SLOTS {}", words.join(&b' ').escape_ascii()),
    );
    let (node, prefix) = (context.node.clone(), context.args.arg(2).to_vec());
    let rights = Rights::of(context);
    context.blocking(move |out| {
        if !await_ranges(&node, &prefix)? {
            return Err(CommandError::composed(format!(
                "ERR prefix '{}' is not spread, so it has no slots; see PREFIX SET with SPREAD",
                prefix.escape_ascii()
            )));
        }
        let to = order::group_named(&node.core, &group)?;
        let policies = node.core.policies().clone();
        rights.check_backups(&node, &policies, &prefix, &Destination::Groups(vec![to]))?;
        planner::order::steer(&node.core, &prefix, ranges, to)?;
        out.ok();
        Ok(())
    })
}

/// Waits until this node's directory has a prefix, which may have been created a moment ago.
/// Fails if the owner of its parent knows of none.
fn await_prefix(node: &Node, prefix: &[u8]) -> Outcome {
    if is_prefix(node, prefix) {
        return Ok(());
    }
    // Its parent's owner knows a child of `EACH`, but the directory never does.
    let directory = &order::cluster_node(&node.core)?.directory;
    if directory.view().children().child_of(prefix) == Some(prefix) {
        return Err(report::no_prefix(prefix));
    }
    report::delegation(node, prefix)?;
    node.core.complete_directory(prefix)?;
    match children::wait(node, || is_prefix(node, prefix)) {
        true => Ok(()),
        false => Err(report::no_prefix(prefix)),
    }
}

/// Like [`await_prefix`], for its ranges. False if it has none.
fn await_ranges(node: &Node, prefix: &[u8]) -> Result<bool, CommandError> {
    let (core, directory) = (&node.core, &order::cluster_node(&node.core)?.directory);
    match await_prefix(node, prefix) {
        Err(error) if error == report::no_prefix(prefix) => return Ok(false),
        outcome => outcome?,
    }
    if is_spread(node, prefix) {
        return Ok(true);
    }
    let home = directory.view().home(prefix).1.group;
    let ranges = RangeReport::ask(core, home, prefix).map_err(|it| order::explain(core, &it))?;
    Ok(!ranges.delegated.is_empty() && children::wait(node, || is_spread(node, prefix)))
}

fn parse_slots(word: &[u8]) -> Result<(SlotRange, SlotRange), CommandError> {
    let text = std::str::from_utf8(word).unwrap_or_default();
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let slots = first.parse::<u16>().ok().zip(last.parse::<u16>().ok());
    let (first, last) = slots
        .filter(|(first, last)| first <= last && *last < SLOTS)
        .ok_or(CommandError::text(
            "ERR expected slots from 0 to 16383, such as SLOTS 0-4095",
        ))?;
    let ranges = (SlotRange::of_slot(first), SlotRange::of_slot(last));
    match (ranges.0.first(), ranges.1.last()) == (first, last) {
        true => Ok(ranges),
        false => Err(CommandError::composed(format!(
            "ERR slots move in ranges of {RANGE_SLOTS}; for those of {first}-{last}, write SLOTS {}",
            shown(ranges.0, ranges.1)
        ))),
    }
}

/// Slots as `64-191`.
pub(in crate::commands) fn shown(first: SlotRange, last: SlotRange) -> String {
    format!("{}-{}", first.first(), last.last())
}

/// The ranges of a prefix, as its home and their holders report them.
pub(super) struct SpreadReport {
    home: RangeReport,
    /// The ranges whose holders have answered, with their numbers of keys and bytes.
    sizes: BTreeMap<SlotRange, (u64, u64)>,
    rule: Option<String>,
    steered: BTreeSet<SlotRange>,
}

impl SpreadReport {
    /// Asks the groups; `None` if the prefix has no ranges. Waits until its keys are sorted.
    pub(super) fn of(node: &Node, prefix: &[u8], home: GroupId) -> Option<Self> {
        let core = &node.core;
        let view = core.cluster_node()?.directory.snapshot();
        let answer = Some(home).filter(|it| !core.seems_lost(*it));
        let answer = answer.and_then(|home| RangeReport::ask_sorted(core, home, prefix).ok());
        let home = answer.unwrap_or_else(|| RangeReport {
            delegated: (view
                .ranges_of(prefix)
                .map(|(range, it)| (range, (it.group, None))))
            .collect(),
            ..RangeReport::default()
        });
        if home.delegated.is_empty() {
            return None;
        }
        let holders = home
            .delegated
            .values()
            .flat_map(|(owner, next)| [Some(*owner), *next]);
        let holders = BTreeSet::from_iter(holders.flatten().filter(|it| !core.seems_lost(*it)));
        let reports = holders
            .into_iter()
            .flat_map(|it| RangeReport::ask_sorted(core, it, prefix));
        let order = planner::order::placement(core).and_then(|mut it| it.spreads.remove(prefix));
        let rule = order
            .as_ref()
            .and_then(|it| it.rule.parse::<SpreadRule<u32>>().ok());
        Some(Self {
            sizes: reports.flat_map(|report| report.held).collect(),
            rule: rule.map(|rule| rule.map(|id| core.group_name(GroupId(id))).to_string()),
            steered: order.map(|it| it.steered).unwrap_or_default(),
            home,
        })
    }

    /// The numbers of keys and bytes in all ranges; `None` if a holder has not answered.
    pub(super) fn size(&self) -> Option<(u64, u64)> {
        self.size_of(self.home.delegated.keys().copied())
    }

    /// Writes four pairs.
    pub(super) fn write(&self, node: &Node, out: &mut Encoder<'_>) {
        text("kind", "spread", out);
        let optional = |name: &str, value: Option<&str>, out: &mut Encoder<'_>| {
            out.bulk(name.as_bytes());
            match value {
                Some(value) => out.bulk(value.as_bytes()),
                None => out.null(),
            }
        };
        optional("spread", self.rule.as_deref(), out);
        text(
            "state",
            self.home.reshaping.as_deref().unwrap_or("spread"),
            out,
        );
        let ranges = self.home.delegated.iter();
        let runs =
            runs(ranges.map(|(range, groups)| (*range, (*groups, self.steered.contains(range)))));
        out.bulk(b"ranges");
        out.array(runs.len());
        for (first, last, ((owner, next), is_steered)) in runs {
            out.map(6);
            text("slots", &shown(first, last), out);
            text("group", &node.core.group_name(owner), out);
            let size = self.size_of((first.0..=last.0).map(SlotRange));
            out.bulk(b"keys");
            number(size.map(|it| it.0), out);
            out.bulk(b"bytes");
            number(size.map(|it| it.1), out);
            optional(
                "moving-to",
                next.map(|it| node.core.group_name(it)).as_deref(),
                out,
            );
            out.bulk(b"steered");
            out.integer(is_steered.into());
        }
    }

    fn size_of(&self, mut ranges: impl Iterator<Item = SlotRange>) -> Option<(u64, u64)> {
        ranges.try_fold((0, 0), |sum, range| {
            let (keys, bytes) = self.sizes.get(&range)?;
            Some((sum.0 + keys, sum.1 + bytes))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_whole_ranges_and_the_error_names_the_nearest() {
        assert_eq!(parse_slots(b"0-4095"), Ok((SlotRange(0), SlotRange(63))));
        let told = |word: &[u8]| parse_slots(word).unwrap_err().to_string();
        assert!(told(b"100").ends_with("write SLOTS 64-127"));
        assert!(told(b"0-5460").ends_with("write SLOTS 0-5503"));
        for nonsense in [&b""[..], b"64-0", b"0-16384", b"a-b", b"\xff"] {
            assert!(told(nonsense).starts_with("ERR expected slots"));
        }
    }
}
