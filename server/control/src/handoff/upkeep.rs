//! The jobs by which a group's leader looks after children without an order: it keeps its families
//! as the policies say, lets children follow their users, and lets empty ones disappear.
//!
//! They only propose. The authority checks each step, so a leader that was deposed does no harm.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use bailiwick_authority::authority::{Authority, FamilyStage, LEAP, Phase, is_reclaimed};
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_cluster::routing::locator::LOCATED_MAX;
use bailiwick_cluster::routing::steps::pack;
use bailiwick_directory::directory::{SurveyOrder, View, choose_home};
use bailiwick_group::group::Group;
use bailiwick_replication::GroupId;
use bailiwick_runtime::{task, wait};
use bailiwick_state_machine::commands::lookup_logged;
use bailiwick_state_machine::state::State;
use xxhash_rust::xxh3::xxh3_64;

use super::advice::{SURVEY_GRACE, collect};
use super::demand::{SLICES, Streaks};
use super::room::{self, RoomScope};
use super::source::SMALL_CHILD_BYTES;
use super::step::{End, Order};
use super::{Handoffs, child_audit, order};

/// A child disappears when it has been empty at two looks that are this far apart.
const SWEEP_EVERY: Duration = Duration::from_secs(5);
/// A floor is logged when it has risen this far, so that usual changes do not add up to a leap.
const FLOOR_STEP: u64 = LEAP / 16;
/// Maximum number of empty children in one look.
const SWEPT_MAX: usize = 16 * LOCATED_MAX;
/// Number of slices for which a survey with too many children keeps to the same share of them.
const SLICES_PER_SALT: u64 = 4 * SLICES as u64;
/// Interval at which a job that waits checks that it is still wanted.
const LOOK: Duration = Duration::from_secs(1);

/// The commands after which the families of a group are as its policies say.
pub(super) fn family_orders(authority: &Authority) -> Vec<Vec<Vec<u8>>> {
    let policies = authority.policies();
    let ruled = policies
        .iter()
        .filter(|it| it.1.each.is_some())
        .map(|it| it.0);
    let orders = ruled
        .chain(authority.families().map(|it| it.0))
        .filter_map(|prefix| {
            let wanted = Vec::from_iter(
                policies
                    .own(prefix)
                    .and_then(|it| Some(it.each.as_ref()?.delimiter)),
            );
            let is_due = authority.family(prefix).is_none_or(|it| {
                it.version < policies.version()
                    && it.stage != FamilyStage::Gathering
                    && *it.delimiter != wanted[..]
            });
            let is_served = !authority.domain(prefix)?.owned?.is_frozen();
            let order = Order::new("_EACH", prefix).number(policies.version());
            (is_due && is_served).then(|| order.bytes(wanted).into_command())
        });
    orders.collect()
}

/// Logs the [`family_orders`].
pub(super) fn align_families(node: &NodeCore, group: &Group) -> End {
    let orders = family_orders(&group.state().authority);
    let failures = orders
        .iter()
        .filter_map(|it| order::run(node, group.id(), it).err());
    failures.reduce(|first, _| first).map_or(End::Done, |failure| {
        tracing::warn!(group = group.name(), %failure, "an EACH rule is not in force; retrying");
        End::Failed(failure.to_string())
    })
}

/// The period with which the children of a family of this group follow their users.
pub(super) fn tracking_period(authority: &Authority, prefix: &[u8]) -> Option<Duration> {
    authority
        .family(prefix)
        .filter(|it| it.stage != FamilyStage::Gathering)?;
    let seconds = authority
        .policies()
        .own(prefix)?
        .each
        .as_ref()?
        .follow_seconds?;
    Some(Duration::from_secs(seconds.into()))
}

/// Moves the children of a prefix to the regions that use them, until the rule or the leader changes.
pub(super) fn track_users(
    handoffs: &Handoffs,
    node: &NodeCore,
    group: &Group,
    prefix: &[u8],
) -> End {
    let period =
        || tracking_period(&group.state().authority, prefix).filter(|_| group.standing().leads());
    let Some(first) = period() else {
        return End::Done;
    };
    let (id, slice, mut streaks) = (fastrand::u64(..), first / SLICES, Streaks::default());
    let keep_ms = (slice + SURVEY_GRACE).as_millis() as u64;
    for round in 1.. {
        let (until, salt) = (Instant::now() + slice, round / SLICES_PER_SALT);
        let order = SurveyOrder {
            id,
            parent: xxh3_64(prefix),
            salt,
            keep_ms,
        };
        match collect(node, order, (round - 1) / SLICES_PER_SALT) {
            Ok(demands) => {
                let places = RefCell::new(Places::default());
                let home = |child: &[u8], region: &str| {
                    places.borrow_mut().better(node, group, child, region)
                };
                let due = streaks.add(demands, |child, region| home(child, region).is_some());
                move_children(
                    node,
                    group.id(),
                    due.iter()
                        .filter_map(|(child, region)| Some((&child[..], home(child, region)?))),
                );
            }
            // Without a node's counts, the other regions would seem to make most requests.
            Err(_) => streaks = Streaks::default(),
        }
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            task::note_progress();
            if !wait::pause(left.min(LOOK)) || period() != Some(first) {
                return End::Done;
            }
        }
        if handoffs.is_closed() || period() != Some(first) {
            break;
        }
    }
    End::Done
}

/// What one slice has found out about groups and regions.
#[derive(Default)]
struct Places {
    /// `None` for a group that is lost.
    regions: HashMap<GroupId, Option<Option<String>>>,
    homes: HashMap<String, Vec<GroupId>>,
}

impl Places {
    /// The present group of a child and one in this region, if it could move there.
    fn better(
        &mut self,
        node: &NodeCore,
        parent: &Group,
        child: &[u8],
        region: &str,
    ) -> Option<(GroupId, GroupId)> {
        let from = parent.state().authority.domain(child)?.delegated?.group;
        let present = (self.regions.entry(from))
            .or_insert_with(|| (!node.seems_lost(from)).then(|| node.region_of_group(from)));
        present
            .as_ref()
            .filter(|it| it.as_deref() != Some(region))?;
        let homes =
            (self.homes.entry(region.to_owned())).or_insert_with(|| node.homes_in(region, child));
        Some((from, choose_home(child, homes)?))
    }
}

/// Has the owner of their parent move children, each from one group to another. Failures are logged.
pub(super) fn move_children<'a>(
    node: &NodeCore,
    parent: GroupId,
    moves: impl Iterator<Item = (&'a [u8], (GroupId, GroupId))>,
) {
    let mut lanes = BTreeMap::<_, Vec<_>>::new();
    moves.for_each(|(child, lane)| lanes.entry(lane).or_default().push(child));
    for ((from, to), children) in lanes {
        let moved = room::check(
            node,
            &[(from, SMALL_CHILD_BYTES as u64)],
            to,
            RoomScope::DisksAndMemory,
        );
        let moved = moved.map_err(|it| it.to_string()).and_then(|()| {
            children.chunks(LOCATED_MAX).try_for_each(|some| {
                let steps = some
                    .iter()
                    .map(|it| Order::new("_MOVE", it).group(to).into_command());
                order::run(node, parent, &pack(steps.collect()))
                    .map(drop)
                    .map_err(|it| it.to_string())
            })
        });
        let (from, to, children) = (node.group_name(from), node.group_name(to), children.len());
        match moved {
            Ok(()) => tracing::info!(children, from, to, "children of a prefix will be moved"),
            Err(reason) => tracing::warn!(children, from, to, reason, "children cannot move"),
        }
    }
}

/// Whether a group has children, or remembers some that have left.
pub(super) fn needs_sweep(state: &State) -> bool {
    state.authority.remembered_children() > 0 || state.authority.served_children() > 0
}

/// Lets the children of a group disappear that stay empty, and forgets those that have left.
pub(super) fn sweep(node: &NodeCore, group: &Group) -> End {
    let owned = |it: (&[u8], u64, u32)| (it.0.to_vec(), it.1, it.2);
    let before = HashSet::<_>::from_iter(empty_children(&group.state()).take(SWEPT_MAX).map(owned));
    let Some(directory) = node.cluster_node().map(|it| &it.directory) else {
        return End::Done;
    };
    raise_floors(node, group, &directory.snapshot());
    if !wait::pause(SWEEP_EVERY) || !group.standing().leads() {
        return End::Done;
    }
    let (view, state) = (directory.snapshot(), group.state());
    // A blocked client would found its child again at once.
    let waiters = state
        .waiters
        .ids()
        .filter_map(|it| state.waiters.get(it))
        .filter(|_| !before.is_empty());
    let keys = waiters
        .map(|it| it.request())
        .filter_map(|args| Some((lookup_logged(args).ok()?, args)));
    let keys =
        keys.flat_map(|(command, args)| command.keys.indexes(args).map(move |at| args.arg(at)));
    let awaited = BTreeSet::from_iter(keys.filter_map(|it| view.children().child_of(it)));
    let mut vacated = BTreeMap::<_, Vec<_>>::new();
    for (child, epoch, _) in empty_children(&state)
        .take(SWEPT_MAX)
        .filter(|it| before.contains(&owned(*it)) && !awaited.contains(it.0))
    {
        let order = Order::new("_VACATE", child).number(epoch).into_command();
        vacated
            .entry(view.home(child).1.group)
            .or_default()
            .push(order);
    }
    drop(state);
    // What fails is found again by the next look.
    for (parent, steps) in vacated.into_iter().filter(|it| !node.seems_lost(it.0)) {
        let _ = (steps.chunks(LOCATED_MAX))
            .try_for_each(|it| order::run(node, parent, &pack(it.to_vec())).map(drop));
    }
    End::Done
}

/// Asks the owners of the parents for their floors, to forget the children that have left, and to give
/// up those that were reclaimed. What fails is tried again by the next look.
fn raise_floors(node: &NodeCore, group: &Group, view: &View) {
    let state = group.state();
    let departed = heads_of_departed(&state.authority, view);
    let mut heads = child_audit::foreign_heads(&state.authority, view);
    drop(state);
    heads.extend(departed.clone());
    for (head, parent) in heads.into_iter().filter(|it| !node.seems_lost(it.1)) {
        let question = Order::new("_FLOOROF", &head).group(group.id());
        let Ok(Reply::Integer(floor @ 1..)) = order::run(node, parent, &question.into_command())
        else {
            continue;
        };
        let (floor, logged) = (floor.unsigned_abs(), group.state().authority.floor(&head));
        if parent != group.id() && is_reclaimed(logged, floor) {
            match child_audit::audit(node, group, (&head, parent), floor) {
                Ok(0) => {}
                Ok(children) => tracing::warn!(
                    prefix = %head.escape_ascii(),
                    group = group.name(),
                    children,
                    "this group was declared lost, and its children were reclaimed: they are not \
                     served here any more, and their old keys are dropped"
                ),
                Err(_) => continue,
            }
        } else if !departed.contains_key(&head) && floor < logged + FLOOR_STEP {
            continue;
        }
        let raise = Order::new("_FLOOR", &head).number(floor).into_command();
        while order::run(node, group.id(), &raise) == Ok(Reply::Integer(1)) {}
    }
}

/// The empty children, each with its epoch and with a number that changes if it gets a key.
fn empty_children(state: &State) -> impl Iterator<Item = (&[u8], u64, u32)> {
    state
        .keyspace
        .empty_partitions()
        .filter_map(|(child, since)| {
            let owned = state
                .authority
                .domain(child)
                .filter(|it| it.is_child())?
                .owned?;
            (owned.phase == Phase::Serving).then_some((child, owned.epoch, since))
        })
}

/// The prefixes above the children that have left, with their owners.
fn heads_of_departed(authority: &Authority, view: &View) -> BTreeMap<Vec<u8>, GroupId> {
    let departed = authority
        .departed_children(b"")
        .take(SWEPT_MAX)
        .map(|it| view.home(it));
    let heads = BTreeMap::from_iter(departed.map(|(head, owner)| (head, owner.group)));
    heads
        .into_iter()
        .map(|(head, group)| (head.to_vec(), group))
        .collect()
}
