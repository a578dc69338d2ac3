//! HOTKEYS: the keys that take most time and traffic.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_frame::Args;
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_state_machine::commands::{CommandError, is_option};
use serde::{Deserialize, Serialize};

use super::{NO_THREAD, NodeContext, NodeOutcome};
use crate::hotkeys::{HotkeysOptions, TrackingFigures};
use crate::node::Node;
use crate::node::all_nodes::{Gap, Question};

const IN_PROGRESS: CommandError =
    CommandError::text("ERR hotkey tracking session already in progress");
const NOT_STOPPED: CommandError =
    CommandError::text("ERR hotkey tracking session in progress, stop tracking first");
/// Position of the first metric.
const METRICS_AT: usize = 4;

/// A node's part in `HOTKEYS START`, `STOP` or `RESET`. It answers whether that has changed anything.
#[derive(Serialize, Deserialize)]
pub(super) enum ChangeTracking {
    Start(HotkeysOptions),
    Stop,
    Reset,
}

/// A node's part in `HOTKEYS GET`.
#[derive(Serialize, Deserialize)]
pub(super) struct GetFigures;

impl Question for ChangeTracking {
    const NAME: &str = "change-tracking";
    type Answer = bool;

    fn answer(&self, node: &Arc<Node>) -> Result<bool, CommandError> {
        match self {
            Self::Start(options) if !node.hotkeys.start(options.clone()) => Err(IN_PROGRESS),
            Self::Start(_) if node.attend_tracking().is_err() => {
                node.hotkeys.stop();
                Err(NO_THREAD)
            }
            Self::Stop if !node.hotkeys.stop() => Ok(false),
            Self::Stop => {
                node.order_reads();
                Ok(true)
            }
            Self::Reset if !node.hotkeys.reset() => Err(NOT_STOPPED),
            Self::Start(_) | Self::Reset => Ok(true),
        }
    }
}

impl Question for GetFigures {
    const NAME: &str = "tracking-figures";
    type Answer = Option<TrackingFigures>;

    fn answer(&self, node: &Arc<Node>) -> Result<Self::Answer, CommandError> {
        Ok(node.hotkeys.figures())
    }
}

pub(super) fn start(context: &mut NodeContext<'_>) -> NodeOutcome {
    let node = context.node;
    if node.hotkeys.status().is_some_and(|status| status.is_active) {
        return Err(IN_PROGRESS);
    }
    let mut options = parse(context.args, context.session.port.is_for_clusters())?;
    options.is_shared = context.covers_cluster();
    change(ChangeTracking::Start(options), context)
}

pub(super) fn change(change: ChangeTracking, context: &mut NodeContext<'_>) -> NodeOutcome {
    context.change_nodes(change, |answers, out| {
        match answers.contains(&true) {
            true => out.ok(),
            false => out.null(),
        }
        Ok(())
    })
}

pub(super) fn get(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, covers_cluster) = (context.node.clone(), context.covers_cluster());
    context.ask_nodes(GetFigures, move |answers, out| {
        let (mut sum, mut missing) = (None::<TrackingFigures>, answers.missing);
        let mut absent = Vec::new();
        for (id, figures) in answers.given {
            match figures {
                Some(more) if more.is_shared() || !covers_cluster => {
                    sum = Some(match sum {
                        Some(sum) => sum.plus(more),
                        None => more,
                    });
                }
                _ => absent.push(id),
            }
        }
        // Without a shared tracking, the node may have one of its own.
        match sum {
            Some(_) => absent
                .iter()
                .for_each(|id| missing.add(*id, Gap::NotTracking)),
            None => sum = node.hotkeys.figures(),
        }
        match (sum, missing.describe(&node)) {
            (Some(sum), missing) => sum.write(missing, out),
            (None, _) => out.null(),
        }
        Ok(())
    })
}

fn parse(args: Args<'_>, has_slots: bool) -> Result<HotkeysOptions, CommandError> {
    if args.len() < METRICS_AT || !is_option(args, 2, "metrics") {
        return Err(CommandError::text("ERR METRICS parameter is required"));
    }
    let metrics = within(args.arg(3), 1..=2, "ERR METRICS count must be > 0 and <= 2")?;
    let mut at = METRICS_AT + metrics as usize;
    if at > args.len() {
        return Err(CommandError::text(
            "ERR METRICS count does not match number of metric types provided",
        ));
    }
    let has = |metric: &str| match (METRICS_AT..at)
        .filter(|it| is_option(args, *it, metric))
        .count()
    {
        count @ ..2 => Ok(count == 1),
        _ => Err(CommandError::composed(format!(
            "ERR METRICS {} defined more than once!",
            metric.to_ascii_uppercase()
        ))),
    };
    let mut options = HotkeysOptions {
        by_time: has("cpu")?,
        by_bytes: has("net")?,
        count: 10,
        duration: None,
        sample_ratio: 1,
        slots: BTreeSet::new(),
        is_shared: false,
    };
    if !options.by_time && !options.by_bytes {
        return Err(CommandError::text(
            "ERR METRICS no valid metrics passed. Supported: CPU|NET",
        ));
    }
    while at < args.len() {
        let value = args.get(at + 1).ok_or(CommandError::Syntax)?;
        if is_option(args, at, "count") {
            options.count = within(value, 1..=64, "ERR COUNT must be between 1 and 64")? as usize;
        } else if is_option(args, at, "duration") {
            let seconds = within(
                value,
                1..=1_000_000,
                "ERR DURATION must be between 1 and 1000000",
            )?;
            options.duration = Some(Duration::from_secs(seconds.into()));
        } else if is_option(args, at, "sample") {
            options.sample_ratio = within(
                value,
                1..=i32::MAX as u32,
                "ERR SAMPLE ratio must be positive",
            )?;
        } else if !is_option(args, at, "slots") {
            return Err(CommandError::Syntax);
        } else if !has_slots {
            return Err(CommandError::text(
                "ERR SLOTS parameter cannot be used in non-cluster mode",
            ));
        } else if !options.slots.is_empty() {
            return Err(CommandError::text("ERR SLOTS parameter already specified"));
        } else {
            options.slots = parse_slots(args.from(at + 1))?;
            at += options.slots.len();
        }
        at += 2;
    }
    Ok(options)
}

/// Reads a number of slots, and these slots.
fn parse_slots(args: Args<'_>) -> Result<BTreeSet<u16>, CommandError> {
    let count = within(
        args.arg(0),
        1..=16_384,
        "ERR SLOTS count must be between 1 and 16384",
    )? as usize;
    if count >= args.len() {
        return Err(CommandError::text("ERR not enough slot numbers provided"));
    }
    let mut slots = BTreeSet::new();
    for word in args.from(1).iter().take(count) {
        if !slots.insert(within(word, 0..=16_383, "ERR Invalid or out of range slot")? as u16) {
            return Err(CommandError::text("ERR duplicate slot number"));
        }
    }
    Ok(slots)
}

fn within(
    word: &[u8],
    range: RangeInclusive<u32>,
    error: &'static str,
) -> Result<u32, CommandError> {
    let number = parse_canonical_int(word).and_then(|number| u32::try_from(number).ok());
    number
        .filter(|it| range.contains(it))
        .ok_or(CommandError::text(error))
}
