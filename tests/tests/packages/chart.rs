//! The Helm chart: checked as YAML, and rendered by helm.

use std::fs;
use std::process::Command;

use bailiwick_directory::cluster_file::Cluster;
use bailiwick_harness::ports::free_addresses;
use bailiwick_harness::server::directory;

use super::health::Pod;
use super::{packaging, run};

fn helm(verb: [&str; 2], values: &str) -> Command {
    let mut command = Command::new("helm");
    command.args(verb).arg(packaging("helm"));
    command.args(["--set", "image.repository=bailiwick", "--set", values]);
    command
}

/// Returns a file of the rendered ConfigMap.
fn file_in(manifests: &str, name: &str) -> String {
    let (_, rest) = manifests.split_once(&format!("  {name}: |\n")).unwrap();
    let lines = rest.split_inclusive('\n');
    lines.map_while(|line| line.strip_prefix("    ")).collect()
}

/// Drops the lines of a template that are actions, and puts a word in the place of other actions.
fn without_actions(template: &str) -> String {
    let lines = template.split_inclusive('\n');
    let kept: String = lines
        .filter(|line| !line.trim_start().starts_with("{{"))
        .collect();
    let texts = kept.split("{{").filter_map(|part| part.rsplit("}}").next());
    texts.collect::<Vec<_>>().join("value")
}

#[test]
fn the_chart_is_yaml_and_has_the_version_of_the_program() {
    let directory = directory().unwrap();
    for entry in ["helm", "helm/templates"]
        .iter()
        .flat_map(|dir| packaging(dir).read_dir().unwrap())
    {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|ending| ending == "yaml") {
            let text = without_actions(&fs::read_to_string(&path).unwrap());
            fs::write(directory.path().join(path.file_name().unwrap()), text).unwrap();
        }
    }
    run(Command::new("yamllint")
        .args(["-d", "rules: {key-duplicates: enable}"])
        .arg(directory.path()));
    let chart = fs::read_to_string(directory.path().join("Chart.yaml")).unwrap();
    assert!(chart.contains(&format!("appVersion: {:?}", env!("CARGO_PKG_VERSION"))));
}

#[test]
#[ignore = "needs helm; `tests/run` installs it and runs this test"]
fn nodes_form_a_cluster_with_the_rendered_files() {
    let values = "settings.maxmemory=2gb,settings.timeout=900,settings.lease-reads=false,\
                  prefixes[0].prefix=jobs:,prefixes[0].group=root";
    run(&mut helm(["lint", "--strict"], values));
    let manifests = run(helm(["template", "shop"], values).args(["--namespace", "db"]));
    let (mut cluster, settings) = (
        file_in(&manifests, "cluster.toml"),
        file_in(&manifests, "bailiwick.toml"),
    );
    assert!(settings.contains("maxmemory = \"2gb\"\n"), "{settings}");
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, &cluster).unwrap();
    assert_eq!(Cluster::load(file.path()).unwrap().nodes.len(), 3);
    // Here the pods share one machine, and have no names.
    let free = free_addresses(6).unwrap();
    for (at, address) in free.iter().map(ToString::to_string).enumerate() {
        let (pod, port) = (at % 3, [6379, 7379][at / 3]);
        cluster = cluster
            .replacen(&format!("0.0.0.0:{port}"), &address, 1)
            .replace(
                &format!("shop-{pod}.shop-nodes.db.svc.cluster.local:{port}"),
                &address,
            );
    }
    assert!(
        !cluster.contains(".svc") && !cluster.contains("0.0.0.0"),
        "{cluster}"
    );
    for pod in &[0, 1, 2].map(|pod| Pod::start(pod, free[pod], &cluster, &settings)) {
        pod.expect_health(0, "PONG");
    }
}

#[test]
#[ignore = "needs helm; `tests/run` installs it and runs this test"]
fn the_rules_watch_the_job_of_the_release() {
    let values = "metrics.port=8080,metrics.serviceMonitor=true,metrics.prometheusRule=true";
    let manifests = run(helm(["template", "shop"], values).args(["--namespace", "db"]));
    for part in [
        "replacement: db/shop",
        r#"bailiwick_ready{job="db/shop"}"#,
        "http-port = 8080",
    ] {
        assert!(manifests.contains(part), "{part}");
    }
    assert!(!manifests.contains("job!="));
    let labelled = manifests.matches("namespace: db\n        severity:");
    assert_eq!(labelled.count(), manifests.matches("- alert: ").count());
}

#[test]
#[ignore = "needs helm; `tests/run` installs it and runs this test"]
fn scaling_restarts_no_pod() {
    let checksum = |values| {
        let manifests = run(&mut helm(["template", "shop"], values));
        let line = manifests
            .lines()
            .find(|line| line.contains("checksum/config"));
        line.unwrap().to_owned()
    };
    let scaled = "replicas=5,groups[0].name=root,groups[0].members=5";
    assert_eq!(checksum("replicas=3"), checksum(scaled));
    assert_ne!(checksum("replicas=3"), checksum("settings.timeout=9"));
}

#[test]
#[ignore = "needs helm; `tests/run` installs it and runs this test"]
fn numbers_that_are_meant_as_text_are_rendered_as_written_or_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let with_file = |values: &str| {
        fs::write(&file, values).unwrap();
        let mut command = helm(["template", "shop"], "replicas=3");
        command.arg("--values").arg(file.path());
        command
    };
    let manifests = run(&mut with_file(
        "{image: {tag: 20270104}, region: 1000000, zones: [2000000], storage: {size: 10737418240}, \
         groups: [{name: 3000000, members: 3}], prefixes: [{prefix: 42, group: 3000000}]}",
    ));
    for part in [
        "bailiwick:20270104",
        "zones='2000000'",
        "storage: 10737418240",
        "\"3000000:3\"",
    ] {
        assert!(manifests.contains(part), "{part}");
    }
    assert!(
        !manifests.contains("e+0") && !manifests.contains("%!"),
        "{manifests}"
    );
    fs::write(&file, file_in(&manifests, "cluster.toml")).unwrap();
    assert_eq!(
        Cluster::load(file.path()).unwrap().nodes[0].region,
        "1000000"
    );
    assert!(run(&mut with_file("image: {tag: 0.3}")).contains("bailiwick:0.3"));
    let refusal = with_file("image: {tag: 20270104153059123}")
        .output()
        .unwrap()
        .stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("put it in quotes"));
}

#[test]
#[ignore = "needs helm; `tests/run` installs it and runs this test"]
fn values_with_which_no_node_would_start_are_refused() {
    for (values, reason) in [
        ("replicas=2", "the founders have to stay"),
        (
            "groups[0].name=root,groups[0].nodes[0]=4",
            "there is no node 4",
        ),
        (
            "groups[0].name=root,groups[0].members=5",
            "cannot have 5 members",
        ),
        ("zones[0]=a b", "is not 1 to 64 letters"),
        ("settings.requirepass=x", "the chart sets this"),
        (
            "tls.secretName=a,settings.tls-port=1",
            "the chart sets this",
        ),
        ("metrics.serviceMonitor=true", "set metrics.port"),
        ("clientView=single", "clientView"),
        ("tls.secret=a", "secret"),
        ("image.repository=", "where you have pushed the image"),
    ] {
        let output = helm(["template", "shop"], values).output().unwrap();
        assert!(!output.status.success(), "{values}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
}
