//! The alerting rules, evaluated by promtool.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use bailiwick_harness::server::directory;
use serde_json::{Value, json};

const RULES: &str = include_str!("../../../server/packaging/helm/alerts.yml");

/// An alert, and series with which it fires after three hours, and with which it does not.
struct AlertCase {
    alert: &'static str,
    firing: &'static str,
    quiet: &'static str,
}

const fn case(alert: &'static str, firing: &'static str, quiet: &'static str) -> AlertCase {
    AlertCase {
        alert,
        firing,
        quiet,
    }
}

/// Series are separated by `;`. Each is `metric[,label=value]... values`, in promtool's notation.
/// `bailiwick_` is left out, and the instance is `a` unless one is given.
#[rustfmt::skip]
const CASES: &[AlertCase] = &[
    case("ClusterDown", "ready 1x60 stale", "ready 1x180"),
    case("ClusterDown", "ready 1x60 stale; ready,job=other 1x180", "ready 1x60 stale; ready,instance=b 1x180"),
    case("NodeDown", "up 0x180; ready,instance=b 1x180", "up,job=web 0x180; up 1x180; ready 1x180"),
    case("NodeUnreachable", "link_up,peer=3 0x180; link_up,peer=3,instance=b 0x180", "link_up,peer=3 0x180; link_up,peer=3,instance=b 1x180"),
    case("NodeNotReady", "ready 0x180", "ready 1x175 0x5"),
    case("GroupWithoutLeader", "group_has_leader 0x180", "group_has_leader 0x180; group_has_leader,instance=b 1x180"),
    case("GroupWithoutLeader", "group_has_leader 0x60 stale; group_unreachable,instance=b 1x180", "group_has_leader 1x180; group_unreachable,instance=b 1x180"),
    case("MemberUnreachable", "group_members 3x60 stale; group_members_connected 1x60 stale; group_unreachable,instance=b 1x180", "group_members 3x180; group_members_connected 3x180; group_unreachable,instance=b 1x180"),
    case("MemberUnreachable", "group_members 3x180; group_members_connected 2x180", "group_members 3x180; group_members_connected 3x180"),
    case("TransactionsInDoubt", "group_transactions_in_doubt 2x180", "group_transactions_in_doubt 0x180"),
    case("CertificateExpiring", "certificate_needs_renewal 1x180", "certificate_needs_renewal 0x180"),
    case("TaskFailing", "task_failing 1x180", "task_failing 0x180"),
    case("RuleUnmet", "planner_unmet 1x180", "planner_unmet 0x169 1x10"),
    case("RuleUnmet", "planner_unmet 1x169 stale; planner_unmet,instance=b _x171 1x9", "planner_unmet 1x169 stale; planner_unmet,instance=b _x171 0x9"),
    case("ResidencyBreached", "residency_breaches 1x179 stale; residency_breaches,instance=b 0x180", "residency_breaches 1x169 stale; residency_breaches,instance=b 0x180"),
    case("ResidencyBreached", "residency_breaches 1x180", "residency_breaches 0x180"),
    case("PlannerHalted", "planner_halted 1x180", "planner_halted 0x169 1x10"),
    case("PlannerHalted", "planner_halted 1x169 stale; planner_halted,instance=b _x171 1x9", "planner_halted 1x169 stale; planner_halted,instance=b _x171 0x9"),
    case("PlannerPaused", "planner_paused 1x169 stale; planner_paused,instance=b _x171 1x9", "planner_paused 1x169 stale; planner_paused,instance=b _x171 0x9"),
    case("PlannerPaused", "planner_paused 1x180", "planner_paused 0x119 1x60"),
    case("PlannerStuck", "planner_steps 1x180; planner_steps_done_total 4x180", "planner_steps 1x180; planner_steps_done_total 0+1x180"),
    case("PlannerStuck", "planner_steps 1x169 stale; planner_steps,instance=b _x171 1x9; planner_steps_done_total 4x169 stale; planner_steps_done_total,instance=b 0x180", "planner_steps 1x180; planner_steps_done_total 4x180; planner_steps_done_total,instance=b 0+1x180"),
    case("MemoryNearlyFull", "redis_memory_used_bytes 95x180; redis_memory_max_bytes 100x180; memory_refuses_at_limit 1x180", "redis_memory_used_bytes 95x180; redis_memory_max_bytes 100x180; memory_refuses_at_limit 0x180"),
    case("MemoryNearlyFull", "redis_memory_used_bytes 101x180; redis_memory_max_bytes 100x180; memory_refuses_at_limit 1x180", "redis_memory_used_bytes 95x180; redis_memory_max_bytes 0x180; memory_refuses_at_limit 1x180"),
    case("QuotaFull", "limit_full 1x180", "limit_full 0x180"),
    case("RateLimitRefusing", "limit_refused_requests_total 0+9x180", "limit_refused_requests_total 9x180"),
    case("DiskFull", "log_refusing_writes 1x180", "log_refusing_writes 0x180"),
    case("DiskNearlyFull", "disk_free_bytes 9x180; disk_size_bytes 100x180", "disk_free_bytes 11x180; disk_size_bytes 100x180"),
    case("DiskStalled", "log_stalled 1x180", "log_stalled 0x180"),
    case("DiskSlow", "log_sync_duration_seconds_bucket,le=0.01 0+90x180; log_sync_duration_seconds_bucket,le=1 0+100x180; log_sync_duration_seconds_bucket,le=+Inf 0+100x180", "log_sync_duration_seconds_bucket,le=0.01 0+100x180; log_sync_duration_seconds_bucket,le=+Inf 0+100x180"),
    case("CheckpointFailed", "checkpoint_failed 1x180", "checkpoint_failed 0x180"),
    case("TierFailing", "tier_failing 1x180", "tier_failing 0x180"),
    case("TierCorrupt", "tier_damaged_reads_total 0x169 1x10", "tier_damaged_reads_total 0x9 1x170"),
    case("BackupMissing", "backup_configured 0x180", "backup_configured 0x180; backup_configured,instance=b 1x180"),
    case("GroupNotBackedUp", "backup_configured 1x180; group_members,group=eu 3x180; backup_age_seconds,stream=group_root 0x180", "backup_configured 1x180; group_members,group=eu 3x180; backup_age_seconds,stream=group_eu,instance=b 0x180"),
    case("BackupLate", "backup_age_seconds 0+60x180", "backup_age_seconds 0+60x180; backup_age_seconds,instance=b 1x180"),
    case("BackupLate", "backup_age_seconds,stream=group_eu 900x170 stale; group_unreachable,group=eu,instance=b 1x180; backup_configured,instance=b 1x180", "backup_age_seconds,stream=group_eu 0x180; group_unreachable,group=eu,instance=b 1x180; backup_configured,instance=b 1x180"),
    case("BackupLate", "group_unreachable,group=eu 1x180; backup_configured 1x180", "group_unreachable,group=eu 1x180; backup_configured 0x180"),
    case("BackupFailing", "backup_failing 1x177 stale; backup_failing,instance=b 0x180", "backup_failing 1x177 0x2"),
    case("BackupDamaged", "backup_damaged 1x177 stale; backup_damaged,instance=b 0x180", "backup_damaged 1x177 0x2"),
    case("BackupForked", "backup_forked 1x177 stale; backup_forked,instance=b 0x180", "backup_forked 1x177 0x2"),
    case("BackupFailing", "backup_failing 1x180", "backup_failing 0x178 1x1"),
    case("BackupDamaged", "backup_damaged 1x180", "backup_damaged 0x180"),
    case("BackupForked", "backup_forked 1x180", "backup_forked 0x180"),
];

fn series(text: &str) -> Value {
    let (selector, values) = text.trim().split_once(' ').unwrap();
    let mut words = selector.split(',');
    let name = match words.next().unwrap() {
        name if name == "up" || name.starts_with("redis_") => name.to_owned(),
        name => format!("bailiwick_{name}"),
    };
    let mut labels = BTreeMap::from([("job", "shop"), ("namespace", "db"), ("instance", "a")]);
    labels.extend(words.map(|it| it.split_once('=').unwrap()));
    let labels =
        (labels.iter()).map(|(name, value)| format!("{name}={:?}", value.replace('_', " ")));
    json!({"series": format!("{name}{{{}}}", Vec::from_iter(labels).join(",")), "values": values})
}

/// The labels of an alert about the cluster of [`series`].
const OF_SHOP: &str = r#"{job="shop", namespace="db"}"#;

/// Expects the alert to fire once with these labels for routing, or not at all.
fn promtool_test(alert: &str, input: &str, time: &str, labels: Option<&str>) -> Value {
    let firing = format!(r#"ALERTS{{alertname="Bailiwick{alert}", alertstate="firing"}}"#);
    json!({
        "name": format!("{alert}: {input}"),
        "interval": "1m",
        "input_series": Vec::from_iter(input.split(';').map(series)),
        "promql_expr_test": [{
            "expr": format!("count by (job, namespace) ({firing})"),
            "eval_time": time,
            "exp_samples": Vec::from_iter(labels.map(|it| json!({"labels": it, "value": 1}))),
        }],
    })
}

#[test]
fn each_alert_fires_in_its_namespace_for_its_cause_and_not_otherwise() {
    let tests = CASES.iter().flat_map(|it| {
        [(it.firing, Some(OF_SHOP)), (it.quiet, None)]
            .map(|(input, labels)| promtool_test(it.alert, input, "3h", labels))
    });
    run_promtool(tests);
}

#[test]
fn a_cluster_is_down_as_long_as_it_has_targets() {
    let tests = [
        ("up 0x1560", Some("{}")),
        ("ready 1x60 stale; up 0x1560", Some(OF_SHOP)),
        (
            "ready 1x60 stale; up 0x1560; ready,job=other 1x1560",
            Some(OF_SHOP),
        ),
        ("ready 1x60 stale; ready,job=other 1x1560", None),
    ];
    run_promtool(tests.map(|(input, labels)| promtool_test("ClusterDown", input, "26h", labels)));
}

fn run_promtool(tests: impl IntoIterator<Item = Value>) {
    let tests = json!({"rule_files": ["alerts.yml"], "evaluation_interval": "10m", "tests": Vec::from_iter(tests)});
    let directory = directory().unwrap();
    fs::write(directory.path().join("alerts.yml"), RULES).unwrap();
    fs::write(directory.path().join("tests.yml"), tests.to_string()).unwrap();
    for words in [
        ["check", "rules", "alerts.yml"],
        ["test", "rules", "tests.yml"],
    ] {
        let mut promtool = Command::new("promtool");
        let output = promtool
            .args(words)
            .current_dir(directory.path())
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{text}");
    }
}

#[test]
fn each_alert_has_a_case_and_uses_metrics_that_exist() {
    let alerts = RULES
        .lines()
        .filter_map(|it| it.split_once("- alert: Bailiwick"));
    assert_eq!(
        BTreeSet::from_iter(alerts.map(|it| it.1)),
        BTreeSet::from_iter(CASES.iter().map(|it| it.alert))
    );
    let server = Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/src");
    let files = ["metrics", "counters"].map(|it| server.join(it).read_dir().unwrap());
    let sources = files.into_iter().flatten();
    let sources =
        String::from_iter(sources.filter_map(|it| fs::read_to_string(it.unwrap().path()).ok()));
    let words = RULES.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    for metric in words.filter(|it| it.starts_with("redis_") || it.starts_with("bailiwick_")) {
        let name = format!("{:?}", metric.trim_end_matches("_bucket"));
        assert!(sources.contains(&name), "{metric}");
        assert!(
            !RULES.contains(&format!("{metric} ")),
            "{metric} needs a job for the chart"
        );
    }
}
