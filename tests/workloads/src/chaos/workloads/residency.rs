//! Clients of all regions write marked names and values under a rule `WITHIN`, also in transactions
//! with other keys. No file of a node outside ever has the mark, and no order takes the keys there.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use bailiwick_harness::cluster::field;
use bailiwick_harness::regions::in_map;
use fastrand::Rng;

use super::support::as_admin;
use super::{Caller, Context, Shape, Workload, WorkloadKind, pick};
use crate::chaos::caller::Answer;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "residency",
    fits: |shape| {
        shape.has_regions()
            && shape.members[1]
                .iter()
                .all(|it| shape.region_of(*it) == REGION)
    },
    set_up,
};

pub(super) const REGION: &str = "eu";
const PREFIX: &str = "resident:";
/// Without repetitions, so that compression leaves it readable.
const MARK: &str = "Zq7xK2vJw9Rb";
const SCRIPT: &str = "redis.call('SET', KEYS[1], redis.call('STRLEN', KEYS[2])) return redis.call('SET', KEYS[2], ARGV[1])";
/// Logs are trimmed, so one in this many steps searches the client's node.
const STEPS_PER_SEARCH: u32 = 40;

struct Residency {
    inside: Vec<u32>,
    outside: Vec<u32>,
    /// Keys without the rule, which never get the mark.
    partners: Vec<String>,
    forbidden_orders: Vec<String>,
}

fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
    context.order(&format!("PREFIX CREATE {PREFIX} GROUP a WITHIN {REGION}"))?;
    context.order(&format!("SET {PREFIX}{MARK} {MARK}"))?;
    let shape = context.scenario.shape;
    let (inside, outside): (Vec<_>, Vec<_>) =
        shape.nodes().partition(|it| shape.region_of(*it) == REGION);
    let forbidden_orders = vec![
        format!("PREFIX MOVE {PREFIX} GROUP b"),
        format!("PREFIX MOVE {PREFIX} GROUP root"),
        format!("PREFIX MOVE {PREFIX} OPEN NODES {}", pick(&outside, rng)),
        format!("PREFIX CREATE {PREFIX}1: GROUP b"),
        format!("PREFIX SET {PREFIX} SPREAD GROUPS a b"),
        format!("PREFIX DROP {PREFIX}"),
        format!("GROUP ADD a {}", pick(&outside, rng)),
    ];
    Ok(Box::new(Residency {
        inside,
        outside,
        partners: context.keys("resident-partner"),
        forbidden_orders,
    }))
}

impl Workload for Residency {
    fn clients(&self, _: &Shape, rng: &mut Rng) -> Vec<u32> {
        [&self.outside[..], &[*pick(&self.inside, rng)]].concat()
    }

    fn step(&self, _: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        if rng.u32(..STEPS_PER_SEARCH) == 0
            && self.outside.contains(&caller.node)
            && let Ok(files) = as_admin(caller, NodeFiles::locate)
        {
            files.check_unmarked()?;
        }
        let key = format!("{PREFIX}{}:{MARK}", rng.u8(..8));
        let value = format!("{MARK}{}", "v".repeat(rng.usize(..600)));
        let partner = pick(&self.partners, rng);
        let set = |key: &str, value: &str| ["SET", key, value].map(str::to_owned).to_vec();
        let answer = match rng.u8(..8) {
            0 => caller.call(&["SET", &key, &value]),
            1 => caller.call(&["MSET", partner, "1", &key, &value]),
            2 => caller.call(&["MGET", partner, &key]),
            3 => caller.call(&["DEL", partner, &key]),
            4 => caller.call(&["COPY", partner, &key, "REPLACE"]),
            5 => caller.call(&["EVAL", SCRIPT, "2", partner, &key, &value]),
            6 => caller.transaction(&[set(partner, "1"), set(&key, &value)]),
            _ => {
                let order = pick(&self.forbidden_orders, rng);
                caller.expected_errors = &["ERR"];
                let answer = as_admin(caller, |it| it.run(order));
                caller.expected_errors = &[];
                // During a fault, it may fail for another reason first.
                check_refused(order, &answer, "")?;
                answer
            }
        };
        Ok(answer.is_ok())
    }

    fn check(&self, context: &Context) -> Result<()> {
        for node in context.scenario.shape.nodes() {
            let mut caller = Caller::new(context, KIND.name, node).without_complaints();
            let files = NodeFiles::locate(&mut caller)?;
            ensure!(
                files.data.join("IDENTITY").exists(),
                "the files of node {node} are not visible"
            );
            match self.outside.contains(&node) {
                true => files
                    .check_unmarked()
                    .with_context(|| format!("node {node}"))?,
                // This shows that the search can find anything at all.
                false => context.eventually("the mark in the files of a node inside", || {
                    ensure!(
                        !marked_files(&files.data)?.is_empty(),
                        "node {node} lacks it"
                    );
                    Ok(())
                })?,
            }
            for order in &self.forbidden_orders {
                let reason = if context.scenario.has("impatient") {
                    ""
                } else {
                    "WITHIN"
                };
                check_refused(order, &caller.run(order), reason)?;
            }
        }
        check_unmarked(&super::backups::unlabelled_target(context))?;
        let report = context.order(&format!("PREFIX CHECK {PREFIX}"))?;
        ensure!(
            in_map(&report, "state").is_some_and(|it| it.text() != "broken"),
            "PREFIX CHECK says {report:?}"
        );
        Ok(())
    }
}

struct NodeFiles {
    data: PathBuf,
    output: PathBuf,
}

impl NodeFiles {
    /// Goes through the node's process, which may have a mount namespace of its own.
    fn locate(caller: &mut Caller<'_>) -> Result<Self> {
        let (info, setting) = (
            caller.run("INFO server")?.text(),
            caller.run("CONFIG GET dir")?,
        );
        let process = field(&info, "process_id").context("INFO lacks process_id")?;
        let directory = in_map(&setting, "dir")
            .context("CONFIG GET lacks dir")?
            .text();
        Ok(Self {
            data: format!("/proc/{process}/root{directory}").into(),
            output: format!("/proc/{process}/fd/2").into(),
        })
    }

    fn check_unmarked(&self) -> Result<()> {
        check_unmarked(&self.data).and_then(|()| check_unmarked(&self.output))
    }
}

/// The names of the files with the mark. Those that vanish meanwhile are ignored.
fn marked_files(path: &Path) -> Result<String> {
    let found = Command::new("grep")
        .args(["-rlsaF", "--devices=skip", MARK])
        .arg(path)
        .env("LC_ALL", "C")
        .output();
    Ok(String::from_utf8_lossy(&found.context("cannot run grep")?.stdout).into_owned())
}

fn check_unmarked(path: &Path) -> Result<()> {
    let files = marked_files(path)?;
    ensure!(
        files.is_empty(),
        "files outside {REGION} contain {MARK}: {files}"
    );
    Ok(())
}

fn check_refused(order: &str, answer: &Answer, reason: &str) -> Result<()> {
    match answer {
        Err(failure) if failure.text.contains(reason) => Ok(()),
        _ => bail!("{order} breaks the rule, but was answered {answer:?}"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bailiwick_harness::client::Value;

    use super::*;
    use crate::chaos::caller::Failure;
    use crate::chaos::testing::{Mock, assert_fails, strings};

    #[test]
    fn a_mark_in_a_nested_binary_file_is_found() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("log")).unwrap();
        for content in ["harmless", MARK] {
            fs::write(
                directory.path().join("log/1"),
                [b"\0\xff", content.as_bytes()].concat(),
            )
            .unwrap();
            assert_eq!(check_unmarked(directory.path()).is_err(), content == MARK);
        }
    }

    #[test]
    fn a_forbidden_order_has_to_fail_because_of_the_rule() {
        let failure = |text: &str| {
            Err(Failure {
                text: text.to_owned(),
                may_have_run: false,
            })
        };
        let answers = [
            failure("ERR outside WITHIN eu"),
            failure("ERR syntax error"),
            Ok(Value::ok()),
        ];
        assert_eq!(
            answers.map(|it| check_refused("", &it, "WITHIN").is_ok()),
            [true, false, false]
        );
    }

    #[test]
    fn a_search_that_finds_nothing_and_a_broken_rule_fail() {
        let check = |content: &str, state: &'static str| {
            let data = tempfile::tempdir().unwrap();
            fs::write(data.path().join("IDENTITY"), content).unwrap();
            let path = data.path().display().to_string();
            let mock = Mock::new("one-node", move |_, words| match words[0] {
                "INFO" => Value::bytes(format!("process_id:{}", std::process::id())),
                _ => strings(&["dir", &path, "state", state]),
            });
            let residency = Residency {
                inside: vec![1],
                outside: Vec::new(),
                partners: Vec::new(),
                forbidden_orders: Vec::new(),
            };
            residency.check(&mock)
        };
        check(MARK, "kept").unwrap();
        assert_fails(check("", "kept"), "node 1 lacks it");
        assert_fails(check(MARK, "broken"), "PREFIX CHECK says");
    }
}
