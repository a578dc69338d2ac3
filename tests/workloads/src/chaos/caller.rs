//! A client's connection to one node. It reconnects, writes the history, and records each failure
//! as a complaint that a fault has to excuse.

use std::io::ErrorKind;
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Address, Client, Value, request};

use super::context::Context;
use super::excuses::{Complaint, Trouble};
use super::features::FIXED_GROUPS;
use super::restricted_user;
use super::workloads::is_relapse_of_released;

/// Longer than a node lets any command wait, so that the node reports the failure.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(45);
/// Pause after a failure.
const RETRY: Duration = Duration::from_millis(50);
/// Length up to which the history shows a request or reply.
const SHOWN_CHARACTERS: usize = 400;

/// An error reply, or none.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Failure {
    pub text: String,
    /// False only if the request certainly had no effect.
    pub may_have_run: bool,
}

pub(crate) type Answer = Result<Value, Failure>;

pub(crate) struct Caller<'c> {
    pub context: &'c Context,
    pub node: u32,
    /// Counts its connections. What was set on an earlier one is gone.
    pub generation: u64,
    /// The index in `FIXED_GROUPS` of the only group that its requests need, if that is known.
    pub only_group: Option<usize>,
    /// Beginnings of errors that the workload judges itself. They mean that nothing was done.
    pub expected_errors: &'static [&'static str],
    /// Whether its next connection switches to RESP3.
    pub wants_resp3: bool,
    name: String,
    complains: bool,
    is_restricted: bool,
    /// The fixed group that has all keys of the current request.
    named_group: Option<usize>,
    connection: Option<Client>,
}

impl<'c> Caller<'c> {
    pub(crate) fn new(context: &'c Context, name: &str, node: u32) -> Self {
        Self {
            context,
            node,
            generation: 0,
            only_group: None,
            expected_errors: &[],
            wants_resp3: false,
            name: name.to_owned(),
            complains: true,
            is_restricted: false,
            named_group: None,
            connection: None,
        }
    }

    pub(crate) fn without_complaints(mut self) -> Self {
        self.complains = false;
        self
    }

    /// Makes it the restricted user, if the scenario has one.
    pub(crate) fn of_application(mut self) -> Self {
        self.is_restricted = self.context.scenario.has(restricted_user::FEATURE);
        self
    }

    /// Returns the connection, which is opened if necessary; for pushes and other direct use.
    pub(crate) fn connection(&mut self) -> Result<&mut Client, Failure> {
        let invoked = self.context.now();
        let client = match self.connection.take() {
            Some(client) => client,
            None => self.connect().map_err(|error| Failure {
                may_have_run: false,
                ..self.note_broken("connecting", invoked, &error)
            })?,
        };
        Ok(self.connection.insert(client))
    }

    pub(crate) fn disconnect(&mut self) {
        self.connection = None;
    }

    pub(crate) fn call<A: AsRef<[u8]>>(&mut self, words: &[A]) -> Answer {
        self.pipeline(&[words]).remove(0)
    }

    /// Like [`call`](Self::call), for words that are separated by spaces.
    pub(crate) fn run(&mut self, line: &str) -> Answer {
        self.call(&Vec::from_iter(line.split(' ')))
    }

    /// Sends commands at once, and returns an answer for each.
    pub(crate) fn pipeline<L: AsRef<[A]>, A: AsRef<[u8]>>(&mut self, lines: &[L]) -> Vec<Answer> {
        let bytes = Vec::from_iter(lines.iter().flat_map(|it| request(it.as_ref())));
        let invoked = self.context.now();
        self.named_group = match lines {
            [line] => named_group(line.as_ref()),
            _ => None,
        };
        let mut broken = match self.connection().map(|it| it.send(&bytes)) {
            Ok(sent) => sent
                .err()
                .map(|it| self.note_broken("sending", invoked, &it)),
            Err(failure) => Some(failure),
        };
        let mut answers = Vec::new();
        for line in lines {
            let words = line
                .as_ref()
                .iter()
                .map(|it| it.as_ref().escape_ascii().to_string());
            let asked = Vec::from_iter(words.map(|it| format!("{it:.60}"))).join(" ");
            let answer = match self.connection.as_mut().map(Client::read) {
                Some(Ok(Value::Error(text))) => Err(self.note_error(&asked, invoked, text)),
                Some(Ok(reply)) => Ok(reply),
                Some(Err(error)) => Err(broken
                    .insert(self.note_broken(&asked, invoked, &error))
                    .clone()),
                None => Err(broken.clone().expect("only a failure ends the connection")),
            };
            let (name, node) = (&self.name, self.node);
            let told = answer.as_ref().map_or_else(|it| format!("-{it}"), shown);
            self.context.log(format_args!(
                "{name}@{node} since {invoked}: {asked:.SHOWN_CHARACTERS$} => {told:.SHOWN_CHARACTERS$}"
            ));
            answers.push(answer);
        }
        self.named_group = None;
        if answers.iter().any(Result::is_err) {
            thread::sleep(RETRY);
        }
        answers
    }

    /// Runs commands between MULTI and EXEC.
    pub(crate) fn transaction(&mut self, lines: &[Vec<String>]) -> Answer {
        let all = [
            &[vec!["MULTI".to_owned()]],
            lines,
            &[vec!["EXEC".to_owned()]],
        ]
        .concat();
        self.pipeline(&all).pop().expect("EXEC has an answer")
    }

    /// Records that the connection has broken, and closes it.
    pub(crate) fn note_broken(
        &mut self,
        asked: &str,
        invoked: u64,
        error: &anyhow::Error,
    ) -> Failure {
        self.connection = None;
        let kind = error
            .downcast_ref::<std::io::Error>()
            .map(std::io::Error::kind);
        let trouble = match kind {
            Some(ErrorKind::WouldBlock) => Trouble::Unanswered,
            _ => Trouble::Lost,
        };
        let text = format!("{error:#}");
        self.complain(trouble, asked, &text, invoked);
        thread::sleep(RETRY);
        Failure {
            text,
            may_have_run: true,
        }
    }

    /// Records an error reply.
    pub(crate) fn note_error(&self, asked: &str, invoked: u64, text: String) -> Failure {
        let cause = text
            .strip_prefix("EXECABORT Transaction discarded because of: ")
            .unwrap_or(&text);
        // Without a cause, the error of the queued command was recorded.
        let is_expected = cause.starts_with("EXECABORT")
            || self.expected_errors.iter().any(|it| cause.starts_with(it));
        let trouble = Trouble::of(cause);
        if !is_expected {
            self.complain(trouble, asked, &text, invoked);
        }
        let may_have_run =
            cause.starts_with("UNCERTAIN") || trouble == Trouble::Other && !is_expected;
        Failure { text, may_have_run }
    }

    fn complain(&self, trouble: Trouble, asked: &str, text: &str, invoked: u64) {
        // A transaction with a lost group may have locked the key, so TRYAGAIN is not judged by it.
        let named_group = self.named_group.filter(|_| trouble != Trouble::Held);
        if self.complains {
            self.context.complaints.lock().push(Complaint {
                node: self.node,
                only_group: self.only_group.or(named_group),
                trouble,
                text: format!("{}: {asked:.SHOWN_CHARACTERS$} => {text}", self.name),
                invoked,
                returned: self.context.now(),
            });
        }
    }

    fn connect(&mut self) -> Result<Client> {
        let mut client = Client::connect(&Address::Tcp(self.context.addresses[&self.node]))?;
        client.set_timeout(TIMEOUT)?;
        // A node that is loading could refuse a MULTI, and then run the commands behind it.
        if let Value::Error(text) = client.run("PING")?
            && !is_relapse_of_released(self.context, &text)
        {
            bail!("{text}");
        }
        if self.wants_resp3 {
            client.hello(Protocol::Resp3)?;
        }
        if self.is_restricted {
            restricted_user::log_in(&mut client)?;
        }
        self.generation += 1;
        Ok(client)
    }
}

/// Takes each argument with a colon for a key.
fn named_group<A: AsRef<[u8]>>(words: &[A]) -> Option<usize> {
    let keys = Vec::from_iter(words.iter().map(A::as_ref).filter(|it| it.contains(&b':')));
    let is_about_keys = !keys.is_empty() && words[0].as_ref() != b"PREFIX";
    FIXED_GROUPS.iter().position(|(_, prefix)| {
        is_about_keys && keys.iter().all(|it| it.starts_with(prefix.as_bytes()))
    })
}

fn shown(value: &Value) -> String {
    match value {
        Value::Bytes(bytes) => bytes[..bytes.len().min(SHOWN_CHARACTERS)]
            .escape_ascii()
            .to_string(),
        Value::List(items) => {
            format!(
                "[{}]",
                Vec::from_iter(items.iter().take(SHOWN_CHARACTERS).map(shown)).join(" ")
            )
        }
        Value::Integer(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::excuses;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn an_error_that_the_workload_does_not_expect_fails_the_run() {
        let check = |error: &str| {
            let mock = Mock::always(Value::Error(error.into()));
            let mut caller = mock.caller();
            caller.expected_errors = &["OOM"];
            caller.run("SET a:key 1").unwrap_err();
            excuses::check(&mock.scenario, &mock.complaints.lock(), &[])
        };
        check("OOM").unwrap();
        for error in [
            "ERR",
            "EXECABORT Transaction discarded because of: TRYAGAIN",
        ] {
            assert_fails(check(error), "no fault excuses");
        }
    }
}
