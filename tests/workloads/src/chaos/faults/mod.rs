//! All that the nemesis can do: harm to processes, links, disks and clocks, and actions of an
//! operator. A new kind is one function, and a line in [`FAULTS`].

mod actions;
mod clocks;
mod disks;
mod files;
mod groups;
mod mistakes;
mod moves;
mod network;
mod operator;
mod overlapping;
mod processes;
mod record;
mod strike;

use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow};
use bailiwick_harness::disk::Disk;
use fastrand::Rng;

use super::Scenario;
use super::context::Context;
use super::features::Shape;
use super::stage::released_program;

pub(crate) use clocks::correct_clocks;
pub(crate) use groups::{Target, await_members};
pub(crate) use operator::Operator;
pub(crate) use strike::Strike;

const MEMBER_CHANGE: &str = "member-change";

#[rustfmt::skip]
pub(crate) const FAULTS: &[Fault] = &[
    harm("kill-leader", always, processes::kill_leader),
    harm("kill-follower", has_peers, processes::kill_follower),
    harm("kill-majority", has_peers, processes::kill_majority),
    harm("kill-all", always, processes::kill_all),
    harm("stop-leader", always, processes::stop_leader),
    harm("stop-follower", has_peers, processes::stop_follower),
    harm("end-leader", always, processes::end_leader),
    harm("new-addresses", has_peers, processes::change_addresses),
    harm("thread-limit", can_preload, processes::limit_threads).after_upgrade(),
    harm("upgrade", |_| released_program().is_some(), processes::upgrade),
    harm("cut-leader", has_peers, network::cut_leader).with_cluster_file(),
    harm("isolate-leader", has_peers, network::isolate_leader).with_cluster_file(),
    harm("isolate-follower", has_peers, network::isolate_follower).with_cluster_file(),
    harm("mute-leader", has_peers, network::mute_leader).with_cluster_file(),
    harm("deaf-leader", has_peers, network::deaf_leader).with_cluster_file(),
    harm("split-pair", has_peers, network::split_pair).with_cluster_file(),
    harm("only-bridge", has_peers, network::only_bridge).with_cluster_file(),
    harm("slow-links", has_peers, network::slow_links).with_cluster_file(),
    harm("packet-loss", has_peers, network::lose_packets).with_cluster_file(),
    harm("renewed-certificates", has_peers, network::renew_certificates).after_upgrade(),
    harm("cut-region", Shape::has_regions, network::cut_region).with_cluster_file(),
    harm("name-server", can_preload_peers, network::silence_names).after_upgrade().with_fixed_members().with_cluster_file(),
    // On a full disk, version 0.2.0 refuses writes to an open prefix instead of forwarding them.
    harm("full-disk", |it| has_peers(it) && can_mount(it), disks::fill_one).after_upgrade_with("open-prefixes"),
    harm("full-disks", can_mount, disks::fill_majority),
    harm("slow-disk", can_preload, disks::slow_down),
    harm("stalled-disk", can_preload, disks::stall),
    harm("power-cut", can_preload_peers, disks::cut_power).after_upgrade().with_fixed_members(),
    harm("power-cut-all", can_preload, disks::cut_all_power).after_upgrade(),
    harm("kill-and-cut", has_peers, overlapping::kill_and_cut).with_fixed_members().with_cluster_file(),
    harm("kill-and-stall", can_preload_peers, overlapping::kill_and_stall).with_fixed_members(),
    harm("kill-and-fill", |it| has_peers(it) && can_mount(it), overlapping::kill_and_fill).with_fixed_members(),
    harm("replace", has_peers, files::replace).with_fixed_members().with_cluster_file(),
    harm("damaged-file", has_peers, files::damage).after_upgrade().with_fixed_members(),
    harm("copied-directory", has_peers, files::use_copies).after_upgrade().with_fixed_members().with_cluster_file(),
    harm("clock-step", can_preload, clocks::step).after_upgrade(),
    harm("missing-log", always, mistakes::start_without_log).after_upgrade(),
    harm("wrong-removal", has_peers, mistakes::remove_wrong_member).after_upgrade().with_fixed_members(),
    action("mistakes", always, mistakes::give_wrong_orders).after_upgrade(),
    action("move", always, moves::move_keys),
    action("transfer", has_peers, actions::transfer),
    action("checkpoint", always, actions::checkpoint),
    action(MEMBER_CHANGE, has_peers, actions::change_members),
    action("rule-change", always, actions::change_rule),
];

pub(crate) struct Fault {
    pub name: &'static str,
    /// False also if this machine cannot make the fault.
    pub fits: fn(&Shape) -> bool,
    pub effect: Effect,
    /// True if it needs the relay or a cluster file. Nodes that join have neither.
    pub needs_cluster_file: bool,
    released_support: ReleasedSupport,
    /// True if it relies on the members that the groups had at its beginning.
    needs_fixed_members: bool,
}

/// Whether the released build promises to withstand a fault.
#[derive(Clone, Copy)]
enum ReleasedSupport {
    Full,
    /// Only in scenarios without this feature.
    Without(&'static str),
    None,
}

type Harm = fn(&mut Strike<'_>) -> Result<()>;
type Action = fn(&mut Operator<'_>) -> Result<()>;

pub(crate) enum Effect {
    Harm(Harm),
    /// Commands that excuse no error. They are given alone, and during harm.
    Action(Action),
}

const fn harm(name: &'static str, fits: fn(&Shape) -> bool, harm: Harm) -> Fault {
    Fault::new(name, fits, Effect::Harm(harm))
}

const fn action(name: &'static str, fits: fn(&Shape) -> bool, action: Action) -> Fault {
    Fault::new(name, fits, Effect::Action(action))
}

impl Fault {
    pub(crate) fn can_accompany(&self, other: &Self) -> bool {
        matches!(self.effect, Effect::Action(_))
            && !(self.name == MEMBER_CHANGE && other.needs_fixed_members)
    }

    pub(crate) fn needs_finished_upgrade(&self, scenario: &Scenario) -> bool {
        match self.released_support {
            ReleasedSupport::Full => false,
            ReleasedSupport::Without(feature) => scenario.has(feature),
            ReleasedSupport::None => true,
        }
    }

    const fn new(name: &'static str, fits: fn(&Shape) -> bool, effect: Effect) -> Self {
        Self {
            name,
            fits,
            effect,
            needs_cluster_file: false,
            released_support: ReleasedSupport::Full,
            needs_fixed_members: false,
        }
    }

    const fn after_upgrade(mut self) -> Self {
        self.released_support = ReleasedSupport::None;
        self
    }

    const fn after_upgrade_with(mut self, feature: &'static str) -> Self {
        self.released_support = ReleasedSupport::Without(feature);
        self
    }

    const fn with_cluster_file(mut self) -> Self {
        self.needs_cluster_file = true;
        self
    }

    const fn with_fixed_members(mut self) -> Self {
        self.needs_fixed_members = true;
        self
    }
}

fn always(_: &Shape) -> bool {
    true
}

fn has_peers(shape: &Shape) -> bool {
    shape.regions.len() > 1
}

pub(crate) fn can_preload(_: &Shape) -> bool {
    static HAS_COMPILER: LazyLock<bool> =
        LazyLock::new(|| Command::new("cc").arg("--version").output().is_ok());
    *HAS_COMPILER
}

fn can_preload_peers(shape: &Shape) -> bool {
    has_peers(shape) && can_preload(shape)
}

fn can_mount(_: &Shape) -> bool {
    static MAY_MOUNT: LazyLock<bool> = LazyLock::new(|| {
        tempfile::tempdir().is_ok_and(|it| matches!(Disk::mount(it.path(), 1), Ok(Some(_))))
    });
    *MAY_MOUNT
}

pub(crate) fn pause(rng: &mut Rng, milliseconds: RangeInclusive<u64>) {
    thread::sleep(Duration::from_millis(rng.u64(milliseconds)));
}

/// Like [`Context::eventually`], but gives up when something else has ended the run.
fn persist<T>(context: &Context, what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    context.eventually(what, || match context.is_over() {
        true => Ok(Err(anyhow!("the run has ended before: {what}"))),
        false => attempt().map(Ok),
    })?
}
