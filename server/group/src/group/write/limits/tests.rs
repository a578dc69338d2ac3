//! Plans for entries that overlap. A key takes a little more than 1,000 bytes.

use bailiwick_authority::policy::{Policies, PolicyChange};
use bailiwick_frame::RequestBuf;
use bailiwick_keyspace::{AccessPolicy, AccountShare, ShareBasis};
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::{EntryHead, EntryWriter, Executor, Origin};

use super::*;
use crate::group::{GroupHooks, Standing, Tuning};

const HEAD: EntryHead = EntryHead {
    level: Level::CURRENT,
    time_ms: 1_700_000_000_000,
    seed: 1,
};
const NODE: Origin = Origin {
    node: 1,
    incarnation: 1,
};
const CACHE: &str = "a:cache: MAXMEMORY 4900 MAXMEMORY-POLICY allkeys-random";
const KEPT: &str = "a:cache:kept: MAXMEMORY 1mb MAXMEMORY-POLICY noeviction";
/// More than a test applies, so its plans stay in flight.
const IN_FLIGHT: u64 = 60;

struct FarLeader {
    shared: Shared,
    keeper: LimitKeeper,
}

impl FarLeader {
    fn new(rules: &[&str]) -> Self {
        let leader = Self {
            shared: Shared::new(
                State::empty(),
                Tuning::default(),
                Standing::default(),
                GroupHooks::default(),
            ),
            keeper: LimitKeeper::default(),
        };
        leader.write("other:", 1);
        let policies = rules.iter().fold(Policies::default(), |policies, rule| {
            let words = Vec::from_iter(rule.split(' ').map(str::as_bytes));
            let change = PolicyChange::parse(&words[1..], &|_| false).unwrap();
            policies.with(words[0], &change).unwrap()
        });
        let mut state = leader.shared.state.write();
        let rules = policies.account_rules();
        state.keyspace.set_account_rules(policies.version(), rules);
        state.authority.set_policies(policies);
        state.keep_accounts();
        drop(state);
        leader
    }

    /// Applies an entry with so many new keys.
    fn write(&self, prefix: &str, keys: usize) {
        let mut state = self.shared.state.write();
        let (index, mut entry) = (state.applied.next(), Vec::new());
        let mut writer = EntryWriter::new(&mut entry, HEAD);
        let mut proposal = writer.proposal(NODE, index.0, 0);
        if index.0 == 1 {
            proposal.genesis(1, 9, GroupId(0));
        }
        for number in 0..keys {
            let (key, value) = (format!("{prefix}{}-{number}", index.0), "v".repeat(1000));
            let request = RequestBuf::of([&b"SET"[..], key.as_bytes(), value.as_bytes()]);
            proposal.command(0, request.get(0));
        }
        proposal.finish();
        Executor::default()
            .replay(
                &mut state,
                index,
                &entry,
                AccessPolicy::default(),
                &Counters::default(),
            )
            .expect("applies");
    }

    fn plan(&mut self, in_flight: u64) -> LimitPlan {
        let state = self.shared.state.read();
        self.keeper.land(&state, in_flight);
        self.keeper.plan(
            &state,
            &self.shared,
            (HEAD.time_ms, HEAD.seed),
            0,
            in_flight,
        )
    }

    fn plan_after(&mut self, prefix: &str, keys: usize) -> LimitPlan {
        self.write(prefix, keys);
        self.plan(IN_FLIGHT)
    }
}

#[test]
fn evictions_in_flight_delay_no_mark_beside_above_or_below_them() {
    for (parent, full, keys) in [
        ("a: MAXMEMORY 1mb", "a:tenant:", 1),
        ("a: MAXMEMORY 5900", "a:", 2),
        ("a: MAXMEMORY 1mb", "a:cache:kept:", 1),
    ] {
        let mut leader = FarLeader::new(&[
            parent,
            CACHE,
            "a:tenant: MAXMEMORY 900",
            "a:cache:kept: MAXMEMORY 900 MAXMEMORY-POLICY noeviction",
        ]);
        assert_eq!(leader.plan_after("a:cache:", 5).victims.len(), 1);
        let mark = (full.as_bytes().to_vec(), Some(Fullness::Full));
        assert_eq!(leader.plan_after(full, keys).marks, [mark], "{full}");
        assert!(leader.plan(IN_FLIGHT).is_empty(), "{full}");
    }
}

#[test]
fn an_excess_is_evicted_once_and_costs_the_scope_above_nothing() {
    for policy in ["noeviction", "allkeys-random"] {
        let parent = format!("a: MAXMEMORY 5900 MAXMEMORY-POLICY {policy}");
        let (mut leader, mut evicted) = (FarLeader::new(&[&parent, CACHE]), BTreeSet::new());
        leader.write("a:", 1);
        leader.write("a:cache:", 4);
        for _ in 0..6 {
            let plan = leader.plan_after("a:cache:", 1);
            assert_eq!((plan.victims.len(), plan.marks.len()), (1, 0));
            let key = plan.victims[0].key.clone();
            assert!(key.starts_with(b"a:cache:") && evicted.insert(key));
            assert!(leader.plan(IN_FLIGHT).is_empty());
        }
    }
}

#[test]
fn a_plan_counts_only_while_its_entry_is_in_flight() {
    let mut leader = FarLeader::new(&[CACHE]);
    assert_eq!(leader.plan_after("a:cache:", 5).victims.len(), 1);
    assert_eq!(leader.plan(0).victims.len(), 1, "a new leadership");
    assert!(leader.plan(1).is_empty());
    let plan = leader.plan_after("other:", 1);
    assert_eq!(plan.victims.len(), 1, "the entry has spared its victim");
}

#[test]
fn a_trim_in_flight_also_frees_what_its_feed_has_gained_since() {
    let mut leader = FarLeader::new(&["a: MAXMEMORY 20000", "b: FEED a:feed VALUES"]);
    assert_eq!(leader.plan_after("b:", 30).trims.len(), 1);
    let plan = leader.plan_after("b:", 30);
    assert!(plan.marks.is_empty());
    // Trims count entries only, so the overhead of the stream's nodes is still an excess.
    let freed: u64 = plan.trims.iter().map(|it| it.freed_bytes).sum();
    assert!(freed < 4000, "{freed}");
    assert_eq!(leader.plan_after("a:", 20).marks.len(), 1);
}

#[test]
fn a_group_evicts_to_its_share_but_is_only_full_beyond_what_the_others_can_free() {
    let mut leader = FarLeader::new(&[CACHE, KEPT]);
    leader.write("a:cache:", 1);
    let share = AccountShare {
        feed_room_bytes: 0,
        fair_bytes: 1000,
        free_bytes: 4900,
        overuse_bytes: 0,
        groups: 2,
    };
    let mut state = leader.shared.state.write();
    let ledger = &mut state.keyspace.ledger;
    ledger.set_share(b"a:cache:", ShareBasis::default(), Some(share));
    drop(state);
    let plan = leader.plan_after("a:cache:kept:", 3);
    assert_eq!((plan.victims.len(), plan.marks.len()), (1, 0));
    assert_eq!(leader.plan_after("a:cache:kept:", 2).marks.len(), 1);
}

#[test]
fn the_evictable_fraction_is_exact_unless_keys_are_mixed() {
    for (cached, kept, expected) in [(9, 0, 1.0..=1.0), (0, 9, 0.0..=0.0), (50, 150, 0.1..=0.6)] {
        let leader = FarLeader::new(&[CACHE, KEPT]);
        for (prefix, keys) in [("a:cache:", cached), ("a:cache:kept:", kept)] {
            if keys > 0 {
                leader.write(prefix, keys);
            }
        }
        let mut state = leader.shared.state.write();
        let fraction = evictable_fraction(&state, b"a:cache:", 1).unwrap();
        assert!(expected.contains(&fraction), "{fraction}");
        assert_eq!(evictable_fraction(&state, b"a:cache:kept:", 1), None);
        state.level = Level::V7;
        assert_eq!(evictable_fraction(&state, b"a:cache:", 1), None);
    }
}
