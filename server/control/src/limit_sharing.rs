//! The threads that divide the [limits](bailiwick_cluster::limits) of prefixes among groups and nodes. They run
//! only while there are limits.
//!
//! One measures and divides. The other talks to the root group's leader, which may take long.
//!
//! Without that leader, each node reports to a *substitute*: the lowest-numbered node that it is
//! linked to, or itself. Nodes that the substitute does not hear from keep their last rates.

use std::collections::BTreeMap;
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
use bailiwick_group::group::{Group, ROOT_GROUP, TrimmedSize};
use bailiwick_keyspace::AccountShare;
use bailiwick_keyspace::codec::{Reader, put_varint};
use bailiwick_replication::{GroupId, Level};
use bailiwick_runtime::{NextTurn, Task, Wait, rare, threads, wait};
use bailiwick_state_machine::state::State;
use parking_lot::Mutex;

const DIVIDE_EVERY: Duration = Duration::from_millis(100);
const REPORT_EVERY: Duration = Duration::from_millis(200);
/// Pause between two steps of counting keys, in which clients have the group.
const COUNT_PAUSE: Duration = Duration::from_micros(500);
/// Time for which keys that have arrived may still be in the reports of their former group. To count
/// them twice would evict them.
const SETTLE_NS: u64 = 2 * REPORT_LIFE_NS;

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

/// An account that may have keys in other groups.
struct SeenAccount {
    limit_bytes: u64,
    bytes: u64,
    share: Option<AccountShare>,
    arrival: u64,
    settled_at_ns: u64,
    trimmed: Option<TrimmedSize>,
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
    if of_root.is_some() || node.lasting_level() < Level::V8 {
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
    let mut seen = BTreeMap::<GroupId, SeenAccounts>::new();
    while node.policies().has_limits() && !node.attention.has(Condition::Closing) {
        let groups = node.group_replicas.all().clone();
        let (id, now_ns, mut uses) = (own_id(node), boot_ns(), LimitUses::default());
        seen.retain(|id, _| groups.contains_key(id));
        for (id, group) in groups.iter() {
            let accounts = seen.entry(*id).or_default();
            if let Some(state) = group.state_unless_held() {
                *accounts = look_at(&state, accounts, now_ns);
            }
            // A follower may be behind. It only asks, so that it knows its share when it leads.
            for (name, it) in &*accounts {
                let used = |bytes| group.standing().leads().then_some((id.0.into(), bytes));
                uses.add(Resource::Memory, name, used(it.bytes));
                if let Some(trimmed) = it.trimmed {
                    uses.add(
                        Resource::TrimmedMemory,
                        name,
                        used(trimmed.bytes.min(it.bytes)),
                    );
                }
            }
        }
        node.limits
            .rates
            .lock()
            .measure(node.policies().rate_limits(), id, now_ns, &mut uses);
        let mut exchange = exchange.lock();
        exchange.own = uses.clone();
        if now_ns < exchange.heard_at_ns + REPORT_LIFE_NS {
            uses.complete(&exchange.heard);
        }
        uses.complete(&exchange.last_rates);
        uses.complete(&exchange.last_rates_of_root);
        drop(exchange);
        node.limits.rates.lock().divide(id, &uses);
        rare::delay("limit-uses-measured");
        let until = Instant::now() + DIVIDE_EVERY;
        for (id, group) in groups.iter() {
            give_shares(group, &seen[id], &uses, now_ns);
            count_keys(group, until);
        }
        drop(groups);
        wait::pause(until.saturating_duration_since(Instant::now()));
    }
    node.limits.is_sharing.store(false, Ordering::Release);
}

/// Returns the accounts of whole prefixes. A child is in one group.
fn look_at(state: &State, before: &SeenAccounts, now_ns: u64) -> SeenAccounts {
    let rules = state.authority.policies().memory_limits().iter();
    let seen = rules.filter_map(|(prefix, _, limit_bytes)| {
        let account = state.keyspace.ledger.account(prefix)?;
        let settled_at_ns = match before.get(prefix) {
            _ if account.arrival == 0 => 0,
            Some(known) if known.arrival == account.arrival => known.settled_at_ns,
            _ => now_ns + SETTLE_NS,
        };
        let trimmed = before
            .get(prefix)
            .and_then(|it| it.trimmed)
            .filter(|it| now_ns < it.valid_until_ns);
        let seen = SeenAccount {
            trimmed: trimmed.or_else(|| TrimmedSize::measure(state, prefix, limit_bytes, now_ns)),
            limit_bytes,
            bytes: account.usage.bytes,
            share: account.share,
            arrival: account.arrival,
            settled_at_ns,
        };
        Some((prefix.to_vec(), seen))
    });
    seen.collect()
}

fn give_shares(group: &Group, accounts: &SeenAccounts, uses: &LimitUses, now_ns: u64) {
    let changes = Vec::from_iter(accounts.iter().filter_map(|(name, it)| {
        let others = uses.beside(Resource::Memory, name, group.id().0.into());
        let mut trimmed = uses.beside(Resource::TrimmedMemory, name, group.id().0.into());
        if trimmed.len() != others.len() {
            trimmed.clone_from(&others);
        }
        let left_by = |amounts: &[u64]| {
            amounts
                .iter()
                .copied()
                .fold(it.limit_bytes, u64::saturating_sub)
        };
        let share = (!others.is_empty() && now_ns >= it.settled_at_ns).then(|| AccountShare {
            feed_room_bytes: left_by(&others),
            free_bytes: left_by(&trimmed),
            fair_bytes: fair_share(it.limit_bytes, trimmed),
            groups: others.len() as u64 + 1,
        });
        (share != it.share).then_some((name, it, share))
    }));
    if changes.is_empty() {
        return;
    }
    group.edit_accounts(|state| {
        for (name, seen, share) in changes {
            if state.authority.policies().memory_limits().get(name)
                == Some((None, seen.limit_bytes))
            {
                state.keyspace.ledger.set_share(name, seen.arrival, share);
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
