//! The user as whom workloads run under the setting `restricted-user`.

use anyhow::{Result, bail, ensure};
use bailiwick_harness::client::{Client, Value};

use super::caller::Caller;
use super::context::Context;

pub(super) const FEATURE: &str = "restricted-user";

/// The keys of all workloads have a colon.
const RULES: &str = "on >secret ~*:* &* +@all -@admin";

const FORBIDDEN: [&str; 4] = [
    "GET forbidden",
    "MSET a:allowed 1 forbidden 1",
    "EVAL return(redis.call('SET','forbidden',1)) 2 a:allowed b:allowed",
    "GROUP DROP none",
];

pub(super) fn create(context: &Context) -> Result<()> {
    context.order(&format!("ACL SETUSER application {RULES}"))?;
    context.eventually("the user on all nodes", || check(context))
}

pub(super) fn log_in(client: &mut Client) -> Result<()> {
    match client.run("AUTH application secret")? {
        Value::Error(text) => bail!("{text}"),
        _ => Ok(()),
    }
}

/// Checks that each node knows the user, and refuses what the rules forbid.
pub(super) fn check(context: &Context) -> Result<()> {
    for node in context.addresses.keys() {
        let mut caller = Caller::new(context, FEATURE, *node)
            .of_application()
            .without_complaints();
        for line in FORBIDDEN {
            let answer = caller.run(line);
            ensure!(
                answer
                    .as_ref()
                    .is_err_and(|it| it.text.contains("permissions")),
                "node {node} answers {line} with {answer:?}"
            );
        }
    }
    Ok(())
}
