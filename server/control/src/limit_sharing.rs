//! The threads that divide the [limits](bailiwick_cluster::limits) of prefixes among groups and nodes. They run
//! only while there are limits.
//!
//! One measures and divides. The other talks to the root group's leader, which may take long.
//!
//! Without that leader, each node reports to a *substitute*: the lowest-numbered node that it is
//! linked to, or itself. Nodes that the substitute does not hear from keep their last rates.

mod relocations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::limits::REPORT_LIFE_NS;
use bailiwick_cluster::limits::uses::{LimitUses, Resource, fair_share};
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_frame::{Protocol, ReplyRef};
use bailiwick_group::attention::Condition;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::group::{Group, ROOT_GROUP, TrimmedSize, evictable_fraction};
use bailiwick_keyspace::codec::{Reader, put_varint};
use bailiwick_keyspace::{AccountShare, KeyRelocation, RelocationKind, ShareBasis};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::{NextTurn, Task, Wait, rare, threads, wait};
use bailiwick_state_machine::state::State;
use parking_lot::Mutex;

use relocations::{KnownDepartures, KnownSizes, RecentRelocations, overcount_bytes};

const DIVIDE_EVERY: Duration = Duration::from_millis(100);
const REPORT_EVERY: Duration = Duration::from_millis(200);
/// Pause between two steps of counting keys, in which clients have the group.
const COUNT_PAUSE: Duration = Duration::from_micros(500);
/// Maximum number of a group's accounts whose keys are sampled at a time, while its writes wait.
const ESTIMATES_MAX: usize = 8;

/// What the two threads tell each other.
#[derive(Default)]
struct UseExchange {
    own: LimitUses,
    heard: LimitUses,
    heard_at_ns: u64,
    /// The rates in the last answer, and in the last one of the root group's leader. Unlike sizes,
    /// they do not expire: an old size could count moved keys twice, and evict them.
    last_rates: LimitUses,
    last_rates_of_root: LimitUses,
}

/// What the other nodes use, according to one node.
struct BoardAnswer {
    uses: LimitUses,
    is_from_root: bool,
}

/// A limit that a group may share with others. It need not have keys of it yet.
#[derive(Default)]
struct SeenAccount {
    limit_bytes: u64,
    /// True if groups may be able to trim or evict.
    can_make_room: bool,
    bytes: u64,
    basis: ShareBasis,
    /// The share that the group has, and the basis of that.
    given: (Option<AccountShare>, ShareBasis),
    relocations: RecentRelocations,
    trimmed: Option<TrimmedSize>,
    evictable: Option<EvictableEstimate>,
}

/// The limits of one group.
#[derive(Default)]
struct SeenGroup {
    accounts: SeenAccounts,
    /// True if this node led it at the last look, and had replayed its log and counted the keys.
    is_up_to_date: bool,
}

/// The circumstances of a look at a group.
#[derive(Clone, Copy)]
struct GroupLook {
    now_ns: u64,
    /// True if this node has been the group's up-to-date leader since the previous look. Otherwise,
    /// the relocations that it has applied since may be long past.
    is_punctual: bool,
    /// True if other nodes list their relocations.
    hears_relocations: bool,
}

/// The last [`evictable_fraction`] of an account.
#[derive(Clone, Copy, Default)]
struct EvictableEstimate {
    fraction: f64,
    at_ns: u64,
    /// The size of the account at that time.
    at_bytes: u64,
    /// The version of the policies at that time.
    version: u64,
}

impl SeenAccount {
    /// What the group can neither trim nor evict; `None` without an estimate.
    fn protected_bytes(&self) -> Option<u64> {
        let evictable = (self.bytes as f64 * self.evictable?.fraction) as u64;
        let trimmed = self
            .trimmed
            .map_or(self.bytes, |it| it.bytes.min(self.bytes));
        Some(trimmed.saturating_sub(evictable))
    }

    /// The size with which a relocation is listed, by the account from before it.
    fn listed_bytes(&self, relocation: &KeyRelocation, look: GroupLook) -> u64 {
        match relocation.kind {
            RelocationKind::Arrived if look.is_punctual => relocation.bytes,
            // What can be trimmed or evicted must keep nobody from writing.
            RelocationKind::Departed if look.is_punctual && look.hears_relocations => {
                let trimmed = self.trimmed.map(|it| it.bytes);
                let kept = self.protected_bytes().or(trimmed);
                let freeable = kept.map_or(0, |it| self.bytes.saturating_sub(it));
                let fraction = freeable as f64 / self.bytes.max(1) as f64;
                (relocation.bytes as f64 * (1.0 - fraction)) as u64
            }
            _ => 0,
        }
    }

    /// Adds its sizes under the number of its group. Without one, it only asks for those of the others.
    fn add_uses(
        &self,
        uses: &mut LimitUses,
        name: &[u8],
        group: Option<u64>,
        hears_relocations: bool,
    ) {
        self.relocations.add_uses(uses, name, group);
        let group = group.filter(|_| self.bytes > 0);
        uses.add(Resource::Memory, name, group.map(|it| (it, self.bytes)));
        if self.can_make_room {
            let trimmed = self.trimmed.map(|it| it.bytes.min(self.bytes));
            uses.add(Resource::TrimmedMemory, name, group.zip(trimmed));
            // Protected keys that count twice after a move could empty the cache of a third group.
            let is_certain = hears_relocations || !self.relocations.has_new_arrival();
            let protected = self.protected_bytes().filter(|it| *it == 0 || is_certain);
            uses.add(Resource::ProtectedMemory, name, group.zip(protected));
        }
    }

    /// Each group keeps its protected bytes, and evictable keys share the rest of the limit. `None` if
    /// no other group uses it. `overcount_bytes` is the error that moves cause in the sum of the uses.
    fn share_among(
        &self,
        uses: &LimitUses,
        name: &[u8],
        group: u64,
        overcount_bytes: i64,
    ) -> Option<AccountShare> {
        let mut others = uses.by_user(Resource::Memory, name);
        others.remove(&group);
        let trimmed = uses.by_user(Resource::TrimmedMemory, name);
        let protected = uses.by_user(Resource::ProtectedMemory, name);
        let room_bytes = self.limit_bytes.saturating_add_signed(overcount_bytes);
        let [mut feed_room_bytes, mut unprotected] = [room_bytes; 2];
        let mut taken_bytes = 0_u64;
        let mut evictable = Vec::new();
        for (other, &bytes) in &others {
            let trimmed = trimmed.get(other).map_or(bytes, |it| bytes.min(*it));
            let protected = protected.get(other).map(|it| trimmed.min(*it));
            feed_room_bytes = feed_room_bytes.saturating_sub(bytes);
            // A group without an estimate promises no room, and claims only an equal part.
            taken_bytes = taken_bytes.saturating_add(protected.unwrap_or(trimmed));
            unprotected = unprotected.saturating_sub(protected.unwrap_or(0));
            evictable.push(trimmed - protected.unwrap_or(0));
        }
        let kept = self.protected_bytes().unwrap_or(0).min(unprotected);
        let free_bytes =
            i128::from(self.limit_bytes) + i128::from(overcount_bytes) - i128::from(taken_bytes);
        (!others.is_empty() || overcount_bytes < 0).then(|| AccountShare {
            feed_room_bytes,
            free_bytes: free_bytes.max(0) as u64,
            overuse_bytes: (-free_bytes).max(0) as u64,
            fair_bytes: kept + fair_share(unprotected - kept, evictable),
            groups: others.len() as u64 + 1,
        })
    }
}

type SeenAccounts = BTreeMap<Vec<u8>, SeenAccount>;

/// Starts the threads if they are needed and do not run.
pub fn tend(node: &Arc<NodeCore>) {
    if !node.policies().has_limits() || node.limits.is_sharing.swap(true, Ordering::AcqRel) {
        return;
    }
    let exchange = Arc::<Mutex<UseExchange>>::default();
    let (reporter, divider, shared) = (node.clone(), node.clone(), Arc::downgrade(&exchange));
    let started = threads::spawn("limit-reports", move || report(&reporter, &shared))
        .and_then(|_| threads::spawn("limits", move || divide(&divider, &exchange)));
    if started.is_err() {
        node.limits.is_sharing.store(false, Ordering::Release);
    }
}

fn own_id(node: &NodeCore) -> u64 {
    node.place().map_or(0, |it| it.node.0)
}

fn report(node: &NodeCore, exchange: &Weak<Mutex<UseExchange>>) {
    let mut had_uses = false;
    Task::new("limit-reports").run(&Wait::unlimited(), &mut || {
        let Some(exchange) = exchange.upgrade() else {
            return Ok(NextTurn::Never);
        };
        let (own, asked_at_ns, mut report) = (exchange.lock().own.clone(), boot_ns(), Vec::new());
        put_varint(&mut report, own_id(node));
        own.put(&mut report);
        // One empty report takes back the last one.
        if std::mem::replace(&mut had_uses, !own.is_empty()) || had_uses {
            rare::delay("limit-report-built");
            let answer = post(node, &report).ok_or(
                "the root group does not answer, so this node keeps its last shares of rate limits",
            )?;
            let mut exchange = exchange.lock();
            exchange.last_rates = answer.uses.rates();
            if answer.is_from_root {
                exchange.last_rates_of_root = answer.uses.rates();
            }
            (exchange.heard, exchange.heard_at_ns) = (answer.uses, asked_at_ns);
        }
        Ok(NextTurn::After(REPORT_EVERY))
    });
}

/// Sends this node's report to the root group's leader, or else to the substitute.
fn post(node: &NodeCore, report: &[u8]) -> Option<BoardAnswer> {
    let Some(cluster_node) = node.cluster_node() else {
        return Some(BoardAnswer {
            uses: LimitUses::default(),
            is_from_root: true,
        });
    };
    let ask = |peer| {
        let request = RemoteRequest::Limits(report.to_vec());
        let reply = node.remote.ask(peer, request, Protocol::Resp2).ok()?;
        let of_root = ReplyRef::bulk(&reply);
        let uses = of_root.or_else(|| ReplyRef::bulk(ReplyRef::elements(&reply)?.pop()?))?;
        Some(BoardAnswer {
            uses: LimitUses::take(&mut Reader::new(uses)).ok()?,
            is_from_root: of_root.is_some(),
        })
    };
    let members = cluster_node.members_to_ask(ROOT_GROUP).into_iter();
    let of_root = members.filter_map(ask).find(|it| it.is_from_root);
    if of_root.is_some() || !node.has(Feature::ISOLATED_GROUPS) {
        return of_root;
    }
    rare::mark("limit-report-sent-to-substitute");
    let host = cluster_node.host();
    ask(host
        .all_linked()
        .iter()
        .map(|it| it.node)
        .fold(host.me().node, Ord::min))
}

fn divide(node: &NodeCore, exchange: &Mutex<UseExchange>) {
    let mut seen = BTreeMap::<GroupId, SeenGroup>::new();
    let mut known = BTreeMap::<Vec<u8>, (KnownSizes, KnownDepartures)>::new();
    while node.policies().has_limits() && !node.attention.has(Condition::Closing) {
        let groups = node.group_replicas.all().clone();
        let until = Instant::now() + DIVIDE_EVERY;
        groups.values().for_each(|group| count_keys(group, until));
        let (id, now_ns, mut uses) = (own_id(node), boot_ns(), LimitUses::default());
        let hears_relocations = node.has(Feature::LIMIT_RELOCATIONS);
        seen.retain(|id, _| groups.contains_key(id));
        for (id, group) in groups.iter() {
            let (seen, leads) = (seen.entry(*id).or_default(), group.standing().leads());
            let has_replayed = group.standing().shows_copies();
            if let Some(state) = group.state_unless_held() {
                let look = GroupLook {
                    now_ns,
                    is_punctual: seen.is_up_to_date && leads,
                    hears_relocations,
                };
                let is_counted = has_replayed && !state.keyspace.ledger.is_counting();
                seen.is_up_to_date = look.is_punctual || (leads && is_counted);
                seen.accounts = look_at(&state, std::mem::take(&mut seen.accounts), look);
                renew_estimates(&state, &mut seen.accounts, now_ns);
            }
            // A follower may be behind. It only asks, so that it knows its share when it leads.
            let user = leads.then_some(u64::from(id.0));
            for (name, it) in &mut seen.accounts {
                it.relocations.expire(now_ns);
                it.add_uses(&mut uses, name, user, hears_relocations);
            }
        }
        node.limits
            .rates
            .lock()
            .measure(node.policies().rate_limits(), id, now_ns, &mut uses);
        let mut exchange = exchange.lock();
        exchange.own = uses.clone();
        if !hears_relocations {
            exchange.own.remove(Resource::Relocations);
        }
        if now_ns < exchange.heard_at_ns + REPORT_LIFE_NS {
            uses.complete(&exchange.heard);
        }
        uses.complete(&exchange.last_rates);
        uses.complete(&exchange.last_rates_of_root);
        drop(exchange);
        node.limits.rates.lock().divide(id, &uses);
        rare::delay("limit-uses-measured");
        let names = BTreeSet::from_iter(seen.values().flat_map(|it| it.accounts.keys()));
        known.retain(|name, _| names.contains(name));
        let mut overcounts = BTreeMap::new();
        for name in names {
            let (sizes, departures) = known.entry(name.clone()).or_default();
            let vanished_bytes = sizes.vanished_bytes(&uses, name, now_ns);
            departures.complete(&mut uses, name, now_ns);
            let overcount = overcount_bytes(&uses, name, vanished_bytes);
            overcounts.insert(name.as_slice(), overcount);
        }
        for (id, group) in groups.iter() {
            give_shares(group, &seen[id].accounts, &uses, &overcounts);
        }
        drop(groups);
        wait::pause(until.saturating_duration_since(Instant::now()));
    }
    node.limits.is_sharing.store(false, Ordering::Release);
}

/// Returns the limits of whole prefixes that concern a group. A child is in one group.
fn look_at(state: &State, mut before: SeenAccounts, look: GroupLook) -> SeenAccounts {
    let (ledger, now_ns) = (&state.keyspace.ledger, look.now_ns);
    let seen = ledger.shared_scopes().filter_map(|(prefix, rule, scope)| {
        let mut seen = before.remove(prefix).unwrap_or_default();
        for relocation in scope.relocations_after(seen.basis) {
            let bytes = seen.listed_bytes(relocation, look);
            seen.relocations.add(relocation, bytes, now_ns);
        }
        let (limit_bytes, bytes) = (rule.limit_bytes, ledger.settled_bytes(prefix));
        // A group has to know its share before its first key is written, or arrives.
        let is_concerned = bytes > 0
            || scope.given.0.is_some()
            || !seen.relocations.is_empty()
            || state.authority.has_keys_under(prefix);
        let trimmed = seen
            .trimmed
            .filter(|it| now_ns < it.valid_until_ns && seen.basis == scope.basis);
        is_concerned.then(|| {
            let seen = SeenAccount {
                limit_bytes,
                can_make_room: rule.can_make_room,
                bytes,
                basis: scope.basis,
                given: scope.given,
                trimmed: trimmed
                    .or_else(|| TrimmedSize::measure(state, prefix, limit_bytes, now_ns)),
                ..seen
            };
            (prefix.to_vec(), seen)
        })
    });
    seen.collect()
}

/// Samples the accounts that have changed or are over their limit, the oldest estimates first.
fn renew_estimates(state: &State, accounts: &mut SeenAccounts, now_ns: u64) {
    let version = state.authority.policies().version();
    let mut due = Vec::from_iter(accounts.iter_mut().filter(|(_, seen)| {
        seen.given
            .0
            .is_some_and(|it| seen.bytes > it.feed_room_bytes)
            || seen
                .evictable
                .is_none_or(|it| (it.at_bytes, it.version) != (seen.bytes, version))
    }));
    due.sort_by_key(|(_, seen)| seen.evictable.map(|it| it.at_ns));
    let mut estimates = 0;
    for (name, seen) in due {
        let fraction = evictable_fraction(state, name, fastrand::u64(..));
        seen.evictable = fraction.map(|fraction| EvictableEstimate {
            fraction,
            at_ns: now_ns,
            at_bytes: seen.bytes,
            version,
        });
        estimates += usize::from(fraction.is_some());
        if estimates == ESTIMATES_MAX {
            break;
        }
    }
}

/// `overcounts` has the [`overcount_bytes`] of each limit.
fn give_shares(
    group: &Group,
    accounts: &SeenAccounts,
    uses: &LimitUses,
    overcounts: &BTreeMap<&[u8], i64>,
) {
    let changes = Vec::from_iter(accounts.iter().filter_map(|(name, it)| {
        let overcount = overcounts[name.as_slice()];
        let share = it.share_among(uses, name, group.id().0.into(), overcount);
        ((share, it.basis) != it.given).then_some((name, it, share))
    }));
    if changes.is_empty() {
        return;
    }
    group.edit_accounts(|state| {
        for (name, seen, share) in changes {
            if state.authority.policies().memory_limits().get(name)
                == Some((None, seen.limit_bytes))
            {
                state.keyspace.ledger.set_share(name, seen.basis, share);
            }
        }
    });
}

/// Each log entry takes a step, too, but a group may have none.
fn count_keys(group: &Group, until: Instant) {
    let is_counting = || {
        group
            .state_unless_held()
            .is_some_and(|it| it.keyspace.ledger.is_counting())
    };
    while Instant::now() < until && is_counting() {
        group.edit_accounts(State::keep_accounts);
        wait::throttle(COUNT_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(bytes: u64, fraction: Option<f64>) -> SeenAccount {
        SeenAccount {
            limit_bytes: 100,
            can_make_room: true,
            bytes,
            evictable: fraction.map(|fraction| EvictableEstimate {
                fraction,
                ..EvictableEstimate::default()
            }),
            ..SeenAccount::default()
        }
    }

    fn cache(bytes: u64) -> SeenAccount {
        account(bytes, Some(1.0))
    }

    fn durable(bytes: u64) -> SeenAccount {
        account(bytes, Some(0.0))
    }

    /// For each group, the size to which it evicts, and that above which it is full without victims.
    fn shares(accounts: &[SeenAccount]) -> Vec<(u64, u64)> {
        shares_with(accounts, true)
    }

    fn shares_with(accounts: &[SeenAccount], hears_relocations: bool) -> Vec<(u64, u64)> {
        let (mut uses, mut report) = (LimitUses::default(), Vec::new());
        for (group, it) in (0..).zip(accounts) {
            it.add_uses(&mut uses, b"t:", Some(group), hears_relocations);
        }
        if !hears_relocations {
            uses.remove(Resource::Relocations);
        }
        uses.put(&mut report);
        let uses = LimitUses::take(&mut Reader::new(&report)).unwrap();
        (0..)
            .zip(accounts)
            .filter_map(|(group, it)| {
                it.share_among(&uses, b"t:", group, overcount_bytes(&uses, b"t:", 0))
            })
            .map(|it| (it.fair_bytes, it.free_bytes))
            .collect()
    }

    #[test]
    fn evictable_keys_share_what_protected_keys_leave() {
        assert_eq!(shares(&[cache(90), cache(60)]), [(50, 100); 2]);
        assert_eq!(shares(&[cache(90), durable(80)]), [(20, 20), (90, 100)]);
        assert_eq!(
            shares(&[cache(90), account(80, Some(0.5))]),
            [(30, 60), (70, 100)]
        );
    }

    #[test]
    fn only_a_group_that_reports_evictable_keys_promises_room() {
        assert_eq!(shares(&[durable(30), durable(80)]), [(20, 20), (70, 70)]);
        assert_eq!(
            shares(&[account(30, None), account(80, None)]),
            [(50, 20), (70, 70)]
        );
        assert_eq!(shares(&[durable(30), account(80, None)])[0], (65, 20));
        assert!(shares(&[durable(30)]).is_empty());
    }

    /// The account after a relocation of 60 bytes.
    fn after(kind: RelocationKind, mut account: SeenAccount) -> SeenAccount {
        let relocation = KeyRelocation {
            partition: 7,
            kind,
            bytes: 60,
        };
        let look = GroupLook {
            now_ns: 0,
            is_punctual: true,
            hears_relocations: true,
        };
        let listed_bytes = account.listed_bytes(&relocation, look);
        account.relocations.add(&relocation, listed_bytes, 0);
        match kind {
            RelocationKind::Departed => account.bytes -= 60,
            _ => account.bytes += 60,
        }
        account
    }

    #[test]
    fn moved_keys_are_not_protected_twice() {
        let accounts = [
            cache(20),
            durable(60),
            after(RelocationKind::Arrived, durable(0)),
        ];
        assert_eq!(shares(&accounts)[0], (40, 40));
        assert_eq!(shares_with(&accounts, false)[0].0, 20);
    }

    #[test]
    fn keys_on_their_way_keep_their_room_unless_they_are_evictable() {
        for (source, free_bytes) in [(durable(60), 40), (account(60, None), 40), (cache(61), 100)] {
            let accounts = [durable(30), after(RelocationKind::Departed, source)];
            assert_eq!(shares(&accounts)[0].1, free_bytes);
        }
    }
}
