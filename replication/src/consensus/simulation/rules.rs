//! Rules that random schedules hardly ever exercise: each with the schedule that needs it, and with
//! the bug that it forbids injected, to show that the schedule finds it.

use omnipaxos::ballot_leader_election::Ballot;

use super::*;

pub(super) const TICK: u64 = 10 * MS;

pub(super) fn three(id: u32) -> Configuration {
    Configuration {
        id: ConfigurationId(id),
        members: [1, 2, 3].map(member).into(),
        begins_after: LogIndex::ZERO,
    }
}

/// Opens a replica of a group of three on an existing log.
pub(super) fn open(node: u64, meta: Meta, applied: u64) -> Replica {
    let disk = Disk::default();
    disk.write(&LogWrite {
        compact: None,
        first: LogIndex(1),
        entries: (1..=meta.end).map(|id| encode(id, &[])).collect(),
        meta: meta.encode(),
        is_binding: true,
    });
    let options = Options {
        member: member(node),
        incarnation: 1,
        priority: 0,
        timing: Timing {
            tick_ns: TICK,
            ..Timing::default()
        },
        healing_timeout_ns: u64::MAX,
    };
    Replica::open(
        options,
        meta,
        Box::new(disk),
        LogIndex(applied),
        Mark::Unknown,
        MS,
    )
}

/// Checks that something holds, and does not hold with a bug injected.
fn shows(bug: InjectedBug, holds: impl Fn() -> bool) {
    assert!(holds(), "it does not hold even without {bug:?}");
    inject(Some(bug));
    let holds = holds();
    inject(None);
    assert!(!holds, "{bug:?} goes unnoticed");
}

/// Asks the first of two members to lead, while the second only answers; the first member's writes
/// from then on stay under way. Returns its decided index.
fn decided_while_the_round_is_being_written() -> u64 {
    let old = Ballot::with(1, 3, 0, 1);
    let mut first = open(
        1,
        Meta {
            promise: Some(old),
            accepted_round: Some(old),
            end: 1,
            ..Meta::new(three(1))
        },
        0,
    );
    let mut second = open(2, Meta::new(three(1)), 0);
    for round in 1..200 {
        let now = MS + round * TICK;
        first.tick(now);
        if round == 50 {
            let lead = Message::Lead { above: 3 }.encode();
            let tag = ConfigurationId(1);
            first
                .receive(NodeId(2), tag, &lead, now)
                .expect("a message");
        }
        let ready = first.ready(now);
        let mut messages = ready.messages;
        if ready.write.is_some() && first.log.lock().meta.accepted_round == Some(old) {
            messages.extend(first.persisted(now));
        }
        deliver(1, messages, &mut second, now);
        let ready = second.ready(now);
        let mut messages = ready.messages;
        if ready.write.is_some() {
            messages.extend(second.persisted(now));
        }
        deliver(2, messages, &mut first, now);
    }
    assert!(first.is_leader());
    first.decided().0
}

pub(super) fn deliver(from: u64, messages: Vec<Outgoing>, to: &mut Replica, now: u64) {
    let own = to.member().node;
    for message in messages.iter().filter(|message| message.to == own) {
        to.receive(
            NodeId(from),
            message.configuration,
            &message.payload.joined(),
            now,
        )
        .unwrap();
    }
}

/// The leader's entry is on disk since an earlier round. If that round were all that is left after
/// a crash, an entry of a round in between would win against it.
#[test]
fn a_leader_counts_itself_once_its_round_is_on_disk() {
    shows(InjectedBug::RoundNotSynced, || {
        decided_while_the_round_is_being_written() == 0
    });
}

/// Lets each member do its pending work at this time, and delivers its messages to the other.
fn exchange(first: &mut Replica, second: &mut Replica, now: u64) {
    let act = |one: &mut Replica, other: &mut Replica| {
        let ready = one.ready(now);
        let mut messages = ready.messages;
        if ready.write.is_some() {
            messages.extend(one.persisted(now));
        }
        deliver(one.member().node.0, messages, other, now);
    };
    act(first, second);
    act(second, first);
}

/// Clients of other members read there, or wait to hear of changes.
#[test]
fn what_is_decided_is_told_soon_if_nothing_else_is() {
    let mut first = open(1, Meta::new(three(1)), 0);
    let mut second = open(2, Meta::new(three(1)), 0);
    let mut now = MS;
    while !first.is_leader() {
        now += TICK;
        first.tick(now);
        exchange(&mut first, &mut second, now);
    }
    let index = first.propose(encode(1, &[])).expect("it leads");
    for _ in 0..5 {
        exchange(&mut first, &mut second, now);
    }
    assert!(first.decided() >= index && second.decided() < index);
    let until = first.holds_until().expect("there is something to tell");
    exchange(&mut first, &mut second, until);
    assert!(second.decided() >= index && until < now + TICK);
    assert_eq!(first.holds_until(), None);
}

/// The node may have granted a lease before it restarted.
#[test]
fn a_restarted_node_does_not_take_over_at_once_when_asked_to() {
    shows(InjectedBug::LeadsInQuarantine, || {
        let promise = Some(Ballot::with(1, 3, 0, 2));
        let meta = Meta {
            promise,
            ..Meta::new(three(1))
        };
        let mut replica = open(1, meta, 0);
        let lead = Message::Lead { above: 3 }.encode();
        let tag = ConfigurationId(1);
        replica
            .receive(NodeId(3), tag, &lead, MS + TICK)
            .expect("a message");
        replica.ballot() == 3
    });
}

/// The entries behind the end of a configuration are void, but a node that has not reached that end
/// does not know it; its answer may also come late.
#[test]
fn decided_entries_are_not_taken_from_an_earlier_configuration() {
    shows(InjectedBug::EntriesOfEarlierConfiguration, || {
        let meta = Meta {
            decided: 5,
            end: 5,
            ..Meta::new(three(2))
        };
        let mut replica = open(1, meta, 5);
        let mut receive = |configuration, message: Message| {
            let tag = ConfigurationId(configuration);
            replica
                .receive(NodeId(2), tag, &message.encode(), 2 * MS)
                .expect("a message");
            replica.decided().0
        };
        receive(3, Message::Sealed);
        let entries = || Message::Entries {
            behind: LogIndex(5),
            decided: LogIndex(9),
            entries: vec![encode(6, &[]); 2],
            origin: None,
        };
        receive(1, entries()) == 5 && receive(2, entries()) == 7
    });
}

/// A checkpoint was received, and the node crashed before the log was cut: entries below the
/// checkpoint that were not known to be decided must not be given to others.
#[test]
fn a_log_that_is_behind_a_checkpoint_begins_behind_it() {
    shows(InjectedBug::TrustsLogBelowCheckpoint, || {
        let meta = Meta {
            decided: 5,
            end: 10,
            ..Meta::new(three(1))
        };
        let replica = open(1, meta, 8);
        let indexes = [replica.trimmed(), replica.decided(), replica.end()];
        indexes.map(|index| index.0) == [8, 8, 10]
    });
}

/// The source may be gone for good.
#[test]
fn a_node_that_catches_up_asks_another_when_its_source_is_silent() {
    let mut replica = open(1, Meta::new(three(1)), 0);
    let sealed = Message::Sealed.encode();
    replica
        .receive(NodeId(2), ConfigurationId(2), &sealed, 2 * MS)
        .expect("a message");
    let mut asked = BTreeSet::new();
    for round in 1..100 {
        let now = MS + round * TICK;
        replica.tick(now);
        let messages = replica.ready(now).messages;
        let fetches = messages.iter().filter(|it| it.class == Class::Bulk);
        asked.extend(fetches.map(|it| it.to.0));
    }
    assert_eq!(asked, BTreeSet::from([2, 3]));
}

/// A source whose disk was emptied answers, but has nothing.
#[test]
fn a_node_that_catches_up_turns_to_who_is_ahead_when_its_source_is_not() {
    let stranger = Configuration {
        members: Vec::new(),
        ..three(0)
    };
    let mut replica = open(1, Meta::new(stranger), 0);
    let nothing = Message::Entries {
        behind: LogIndex(0),
        decided: LogIndex(0),
        entries: Vec::new(),
        origin: None,
    };
    let heard = [
        (2, Message::Sealed),
        (3, Message::Sealed),
        (2, nothing),
        (3, Message::Sealed),
    ];
    let mut asked = Vec::new();
    for (from, message) in heard {
        let tag = ConfigurationId(2);
        replica
            .receive(NodeId(from), tag, &message.encode(), 2 * MS)
            .expect("a message");
        let messages = replica.ready(2 * MS).messages;
        asked.extend(messages.iter().map(|message| message.to.0));
    }
    assert_eq!(asked, [2, 3]);
}

/// Two members of three are lost, and the third goes on alone. When they come back, they are a
/// majority of the configuration that they know.
#[test]
fn who_hears_of_a_later_era_never_takes_part_in_an_earlier_one() {
    let log = Meta {
        decided: 3,
        end: 5,
        ..Meta::new(three(1))
    };
    let mut survivor = open(1, log.clone(), 3);
    assert!(survivor.go_on_alone());
    assert!(survivor.is_leader());
    assert_eq!(survivor.decided(), LogIndex(5), "it may have been decided");
    assert_eq!(survivor.configuration().id.era(), 1);
    let mut lost = [2, 3].map(|node| open(node, log.clone(), 3));
    for replica in &mut lost {
        replica.link_up(NodeId(1), crate::Level::CURRENT);
        exchange(replica, &mut survivor, 2 * MS);
        assert!(replica.is_shut_out() && !replica.is_member());
    }
    // The two are started again, and hear only of each other.
    let [second, third] = lost.map(|replica| replica.log.lock().meta.clone());
    let (mut second, mut third) = (open(2, second, 3), open(3, third, 3));
    for round in 2..200 {
        let now = MS + round * TICK;
        second.tick(now);
        third.tick(now);
        exchange(&mut second, &mut third, now);
    }
    assert!(!second.is_leader() && !third.is_leader());
    // They do not catch up, either, as their logs may contradict the group's.
    let sealed = Message::Sealed.encode();
    let (from, tag) = (NodeId(1), survivor.configuration().id);
    second.receive(from, tag, &sealed, MS + 200 * TICK).unwrap();
    let fetches = |message: &Outgoing| message.class == Class::Bulk;
    assert!(!second.ready(MS + 201 * TICK).messages.iter().any(fetches));
}

/// A node that is no member has fetched five entries, and asks a source that has decided three.
#[test]
fn a_joining_node_that_has_passed_no_seal_of_its_source_starts_over() {
    let starts_over = |configuration, applied| {
        let meta = Meta {
            end: 5,
            decided: 5,
            ..Meta::new(three(1))
        };
        let mut joining = open(4, meta, applied);
        joining.fall_behind(NodeId(1));
        let origin = mark::Origin {
            round: Ballot::default(),
            mark: Mark::Absent,
        };
        let (id, indexes) = (ConfigurationId(configuration), [5, 3].map(LogIndex));
        joining.take_entries(NodeId(1), id, indexes, Vec::new(), Some(origin));
        joining.contradiction().is_some()
    };
    assert!(starts_over(2, 5));
    assert!(!starts_over(1, 5), "the source only lags");
    assert!(!starts_over(2, 2), "the Seal may be among the rest");
}
