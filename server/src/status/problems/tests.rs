use super::*;
use crate::status::plan::{PlanReport, UnmetReport};
use crate::status::report::{DiskReport, GroupReport, MemoryReport};
use crate::status::spread::{SlotRunStatus, SpreadStatus};

const GIB: u64 = 1 << 30;

/// Nodes 1 to 3 in eu, 4 to 6 in us and 7 to 9 in ap. Node 1 leads the root group, with 4 and 7.
fn cluster(away: &[u64]) -> ClusterStatus {
    let node = |id: u64| NodeStatus {
        id,
        region: ["eu", "us", "ap"][(id as usize - 1) / 3].to_owned(),
        connected: !away.contains(&id),
        report: Some(NodeReport::default()),
        ..NodeStatus::default()
    };
    ClusterStatus {
        nodes: (1..=9).map(node).collect(),
        groups: vec![GroupStatus {
            name: "root".to_owned(),
            members: vec![1, 4, 7],
            leader: Some(1),
            rule: None,
            without_data: Vec::new(),
        }],
        prefixes: vec![PrefixStatus::new(b"", "root".to_owned(), None)],
        ..ClusterStatus::default()
    }
}

fn report(status: &mut ClusterStatus, id: usize) -> &mut NodeReport {
    status.nodes[id - 1].report.as_mut().unwrap()
}

fn judged(mut status: ClusterStatus) -> (Verdict, String) {
    let gaps = missing_reports(&status);
    judge(&mut status, gaps);
    let texts: Vec<_> = status.problems.iter().map(|it| &*it.text).collect();
    (status.health, texts.join("|"))
}

#[test]
fn a_lost_region_is_an_outage_only_if_it_takes_a_group_along() {
    assert_eq!(judged(cluster(&[])), (Verdict::Healthy, String::new()));
    let text = "Region ap is unreachable.|Nodes 2, 3 in eu are unreachable.".to_owned();
    assert_eq!(judged(cluster(&[2, 3, 7, 8, 9])), (Verdict::Degraded, text));
    let mut status = cluster(&[4, 7]);
    status.groups[0].leader = None;
    let (verdict, text) = judged(status);
    let first = "Group root has no leader within reach. Requests wait or fail for all other keys|";
    assert!(
        verdict == Verdict::Outage && text.starts_with(first),
        "{text}"
    );
}

#[test]
fn a_small_group_is_a_notice_with_the_commands_that_add_members() {
    for (members, rule, away, remedy) in [
        (&[4][..], "", &[][..], "GROUP ADD root 5; GROUP ADD root 6"),
        (&[4, 5], "", &[6], "GROUP ADD root 1"),
        (
            &[4],
            "us:1",
            &[6],
            "GROUP SET root REGIONS eu:1 us:2 LEADER us",
        ),
    ] {
        let mut status = cluster(away);
        status.groups[0].members = members.to_vec();
        status.groups[0].rule = Some(rule.to_owned());
        let (verdict, text) = judged(status);
        assert!(text.ends_with(&format!("Add members: {remedy}")), "{text}");
        assert_eq!(verdict == Verdict::Healthy, away.is_empty(), "{text}");
    }
    let mut alone = cluster(&[]);
    alone.nodes.truncate(1);
    alone.groups[0].members = vec![1];
    assert_eq!(judged(alone), (Verdict::Healthy, String::new()));
}

#[test]
fn the_review_gives_one_notice_for_each_cause() {
    let notices = |change: fn(&mut ClusterStatus)| {
        let mut status = cluster(&[]);
        status.groups[0].members = vec![1, 2, 3];
        change(&mut status);
        let (verdict, text) = judged(status);
        assert_eq!(
            (verdict, text.contains('|')),
            (Verdict::Healthy, false),
            "{text}"
        );
        text
    };
    let text = notices(|it| {
        it.nodes
            .iter_mut()
            .for_each(|it| it.zone = Some("a".to_owned()))
    });
    assert!(
        text.starts_with("Group root has all copies in one zone (a in eu)"),
        "{text}"
    );
    assert_eq!(notices(|it| it.nodes[0].zone = Some("a".to_owned())), "");
    let text = notices(|it| (1..=9).for_each(|id| report(it, id).lacks_backup = true));
    assert!(text.starts_with("There is no backup"), "{text}");
    let text = notices(|it| {
        for (id, left_s) in [(1, 3 * 86_400), (2, 7200)] {
            report(it, id)
                .expiring_certificates
                .insert("clients".to_owned(), left_s);
        }
    });
    assert!(
        text.contains("clients get from nodes 1, 2 expires in 2h;"),
        "{text}"
    );
    let text = notices(|it| {
        it.nodes.truncate(1);
        it.groups[0].members.truncate(1);
        report(it, 1).disk = Some(DiskReport::default());
    });
    assert!(text.starts_with("The data has a single copy"), "{text}");
}

#[test]
fn an_expired_certificate_weighs_as_much_as_its_effect() {
    for (audience, expected) in [("clients", Verdict::Outage), ("peers", Verdict::Degraded)] {
        let mut status = cluster(&[]);
        for (id, left_s) in [(1, -1), (2, 7200)] {
            report(&mut status, id)
                .expiring_certificates
                .insert(audience.to_owned(), left_s);
        }
        let (verdict, text) = judged(status);
        assert_eq!(verdict, expected);
        assert!(
            text.contains("from node 1 has expired") && text.contains("from node 2 expires in 2h"),
            "{text}"
        );
    }
}

#[test]
fn a_node_that_is_refused_for_its_secret_is_named_once() {
    let mut status = cluster(&[4]);
    status.node = 1;
    report(&mut status, 1).refused_for_secret = vec![4];
    let reason = "node 4 has been silent for 9 s, and is waited for; replace-after is 600 s";
    let (subject, reason) = ("root".to_owned(), reason.to_owned());
    status.plan = Some(PlanReport {
        unmet: vec![UnmetReport { subject, reason }],
        ..PlanReport::default()
    });
    let (verdict, text) = judged(status);
    assert_eq!(
        (verdict, text.contains('|')),
        (Verdict::Degraded, false),
        "{text}"
    );
    assert!(
        text.starts_with("The cluster secret of node 4 differs"),
        "{text}"
    );
}

#[test]
fn an_open_prefix_is_out_when_some_key_lacks_its_quorum() {
    for (away, copies, quorum, verdict) in [
        (&[7, 8, 9][..], 3, 2, Verdict::Degraded),
        (&[2, 8], 3, 2, Verdict::Outage),
        (&[2, 8], 3, 1, Verdict::Degraded),
        (&[7, 8, 9], 5, 3, Verdict::Degraded),
        (&[2, 8, 9], 5, 3, Verdict::Outage),
        (&[2], 1, 1, Verdict::Outage),
    ] {
        let open = OpenPrefixStatus {
            stage: "open".to_owned(),
            nodes: (1..=9).collect(),
            copies,
            read: 1,
            write: quorum,
        };
        let mut status = cluster(away);
        status.prefixes = vec![PrefixStatus::new(b"cart:", "root".to_owned(), Some(open))];
        assert_eq!(judged(status).0, verdict, "{away:?} {copies} {quorum}");
    }
}

#[test]
fn memory_is_a_problem_only_near_a_limit_that_nothing_is_evicted_for() {
    for (used_bytes, max_bytes, evicts, verdict) in [
        (89, 100, false, Verdict::Healthy),
        (90, 100, false, Verdict::Degraded),
        (100, 100, false, Verdict::Outage),
        (100, 100, true, Verdict::Healthy),
        (100, 0, false, Verdict::Healthy),
    ] {
        let mut status = cluster(&[]);
        report(&mut status, 4).memory = Some(MemoryReport {
            spills: false,
            used_bytes,
            max_bytes,
            evicts,
        });
        assert_eq!(judged(status).0, verdict, "{used_bytes} of {max_bytes}");
    }
}

#[test]
fn full_disks_are_an_outage_when_no_majority_is_left() {
    for (away, free_bytes, full, verdict) in [
        (&[][..], 2 * GIB, false, Verdict::Healthy),
        (&[], GIB / 2, false, Verdict::Degraded),
        (&[], 0, true, Verdict::Degraded),
        (&[7], 0, true, Verdict::Outage),
    ] {
        let mut status = cluster(away);
        report(&mut status, 4).disk = Some(DiskReport {
            free_bytes,
            size_bytes: 100 * GIB,
            full,
            ..DiskReport::default()
        });
        assert_eq!(judged(status).0, verdict, "{away:?} {free_bytes}");
    }
}

#[test]
fn the_full_disk_of_a_node_without_a_group_is_a_warning() {
    let mut status = cluster(&[]);
    report(&mut status, 6).disk = Some(DiskReport {
        full: true,
        ..DiskReport::default()
    });
    let text = "The disk of node 6 is full.".to_owned();
    assert_eq!(judged(status), (Verdict::Degraded, text));
}

#[test]
fn the_leader_tells_of_members_that_are_up_but_of_no_use() {
    let mut status = cluster(&[]);
    let mut group = GroupReport {
        name: "root".to_owned(),
        ..GroupReport::default()
    };
    group.members.entry(4).or_default().absent = true;
    group.members.entry(7).or_default().catching_up = true;
    report(&mut status, 1).groups.push(group);
    let text = "Node 4 does not participate in group root.|Node 7 is catching up with group root.";
    assert_eq!(judged(status), (Verdict::Degraded, text.to_owned()));
}

#[test]
fn a_missing_report_is_expected_only_of_an_old_node() {
    for (level, verdict) in [(5, Verdict::Healthy), (6, Verdict::Degraded)] {
        let mut status = cluster(&[]);
        (status.nodes[1].report, status.nodes[1].level) = (None, Some(level));
        let (found, text) = judged(status);
        assert!(found == verdict && text.starts_with("Node 2 "), "{text}");
    }
}

#[test]
fn a_planner_that_stands_still_is_a_warning_unless_an_operator_is_at_work() {
    for (state, version, verdict) in [
        ("paused", "2", Verdict::Healthy),
        ("halted", "1", Verdict::Healthy),
        ("halted", "2", Verdict::Degraded),
    ] {
        let mut status = cluster(&[]);
        status.nodes[0].version = Some("2".to_owned());
        status.nodes[1].version = Some(version.to_owned());
        status.plan.get_or_insert_default().state = state.to_owned();
        let (found, text) = judged(status);
        assert!(found == verdict && text.contains(state), "{text}");
    }
}

#[test]
fn rules_that_are_unmet_for_one_reason_are_one_problem() {
    let unmet = |number| UnmetReport {
        subject: format!("g{number}"),
        reason: "no node".to_owned(),
    };
    let mut status = cluster(&[]);
    status.plan = Some(PlanReport {
        unmet: (0..30).map(unmet).collect(),
        ..PlanReport::default()
    });
    let text = "Unmet for g0, g1, g2, g3, g4 and 25 more: no node.";
    assert_eq!(judged(status), (Verdict::Degraded, text.to_owned()));
}

#[test]
fn problems_are_bounded_and_the_worst_stay() {
    let mut status = cluster(&[]);
    let mut gaps: Vec<_> = (0..500)
        .map(|_| Severity::Notice.says(String::new()))
        .collect();
    gaps.push(Severity::Outage.says(String::new()));
    judge(&mut status, gaps);
    assert_eq!(status.health, Verdict::Outage);
    assert_eq!(status.problems.len(), PROBLEMS_MAX + 1);
}

#[test]
fn a_spread_prefix_depends_on_the_groups_of_its_slots_and_not_on_its_home() {
    let told = |lost: &str| {
        let mut status = cluster(&[]);
        let group = |name: &str| GroupStatus {
            name: name.to_owned(),
            members: vec![1],
            leader: (name != lost).then_some(1),
            rule: None,
            without_data: Vec::new(),
        };
        let run = |(first_slot, last_slot, group): (u16, u16, &str)| SlotRunStatus {
            first_slot,
            last_slot,
            group: group.to_owned(),
            ..SlotRunStatus::default()
        };
        status.groups = ["root", "a", "b"].map(group).into();
        status.prefixes[0].spread = Some(SpreadStatus {
            rule: None,
            keys: None,
            bytes: None,
            ranges: [(0, 63, "a"), (64, 127, "b"), (128, 16383, "a")]
                .map(run)
                .into(),
        });
        judge(&mut status, Vec::new());
        status.problems.remove(0).text
    };
    assert_eq!(told("root"), "Group root has no leader within reach.");
    assert!(told("b").ends_with("fail for all other keys (64 of 16384 slots)"));
}

#[test]
fn a_hot_key_does_not_lower_the_health() {
    let mut status = cluster(&[]);
    status.plan = Some(PlanReport {
        notes: vec![UnmetReport::default()],
        ..PlanReport::default()
    });
    judge(&mut status, Vec::new());
    assert_eq!(
        (status.health, status.problems.len()),
        (Verdict::Healthy, 1)
    );
}

#[test]
fn a_prefix_that_its_group_lacks_is_an_outage_with_its_remedy() {
    let mut status = cluster(&[]);
    report(&mut status, 1).missing_prefixes = [("h:".to_owned(), "root".to_owned())].into();
    let (verdict, text) = judged(status);
    assert_eq!(verdict, Verdict::Outage);
    assert!(text.ends_with("see PREFIX RECLAIM \"h:\"."), "{text}");
}
