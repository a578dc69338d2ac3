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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    /// Node 3 has this reply to one line. All other replies are right.
    fn check_with(line: &'static str, reply: Value) -> Result<()> {
        let answer = move |node: u32, words: &[&str]| match words[0] {
            _ if node == 3 && words.join(" ") == line => reply.clone(),
            "AUTH" => Value::ok(),
            _ => Value::Error("NOPERM no permissions".into()),
        };
        check(&Mock::new("three-nodes,restricted-user", answer))
    }

    #[test]
    fn a_node_that_lacks_the_user_is_found() {
        let line = "AUTH application secret";
        check_with(line, Value::ok()).unwrap();
        assert_fails(
            check_with(line, Value::Error("WRONGPASS".into())),
            "WRONGPASS",
        );
    }

    #[test]
    fn a_forbidden_command_that_runs_or_has_another_error_is_found() {
        let replies = [
            Value::Null,
            Value::ok(),
            Value::ok(),
            Value::Error("ERR no such group".into()),
        ];
        for (line, reply) in FORBIDDEN.into_iter().zip(replies) {
            assert_fails(check_with(line, reply), &format!("node 3 answers {line}"));
        }
    }
}
