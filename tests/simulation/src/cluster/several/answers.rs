//! Replies to clients, and the outcomes that they show.

use std::time::Duration;

use bailiwick_cluster::routing::retry_policy::{Next, RetryPolicy};
use bailiwick_group::proposal::Proposal;
use bailiwick_keyspace::WatchState;
use bailiwick_replication::GroupId;
use bailiwick_workloads::history::{Outcome, Reply};

use super::clients::{RoutedKind, RoutedRequest, Watch};
use super::queues::Taken;
use super::{ClusterEvent, World};
use crate::cluster::MS;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;
use crate::cluster::requests::{self, Answer};

impl World {
    /// Handles a group's answer to a client's request.
    pub(super) fn take_answer(&mut self, mut proposal: Box<Proposal>) {
        let client = proposal.ticket;
        let Some(unserved) = proposal.outcome.unserved.pop() else {
            return self.take_reply(client, &proposal.outcome.replies);
        };
        let node = self.clients[client].node;
        let now = self.now;
        let process = self.nodes[&node].running.as_ref();
        let (Some(process), Some(asked)) = (process, &mut self.clients[client].asked) else {
            return self.fail(format!("client {client} is answered twice"));
        };
        self.counts.not_served += 1;
        let (retry_policy, deadline) = asked
            .retry_policy
            .get_or_insert_with(|| (RetryPolicy::new(&proposal), now + REQUEST_TIMEOUT_NS));
        if now >= *deadline {
            return self.take_reply(client, &proposal.outcome.replies);
        }
        match process.retry(retry_policy, &proposal, &unserved.not_served) {
            Next::Ask { target, pause } => {
                proposal.request.target = target;
                asked.group = proposal.request.group();
                proposal.outcome.ask_again();
                asked.waits = Some(proposal);
                let serial = asked.serial;
                self.resubmit_after(client, serial, pause);
            }
            Next::Locate { .. } => unreachable!("searches run beside requests"),
            Next::Changed => self.take_reply(client, b"*-1\r\n"),
            // Only requests with ignored replies have keys that can come to belong to several
            // groups.
            Next::FanOut => self.take_reply(client, b"-CROSSSLOT\r\n"),
            Next::Refused(error) => self.fail(format!("client {client} is told: {error}")),
        }
    }

    fn resubmit_after(&mut self, client: usize, serial: u64, pause: Duration) {
        let at = self.now + pause.as_nanos() as u64 + self.rng.u64(..MS / 5);
        self.agenda
            .own_at(at, ClusterEvent::Resubmit { client, serial });
    }

    /// Submits a client's request again after a pause.
    pub(super) fn resubmit(&mut self, client: usize, serial: u64) {
        let node = self.clients[client].node;
        let asked = self.clients[client].asked.as_mut();
        let proposal = asked
            .filter(|asked| asked.serial == serial)
            .and_then(|asked| asked.waits.take());
        if let Some(proposal) = proposal {
            self.submit(node, proposal);
        }
    }

    pub(super) fn take_reply(&mut self, client: usize, bytes: &[u8]) {
        let Some(asked) = self.clients[client].asked.take() else {
            return self.fail(format!("client {client} is answered twice"));
        };
        if let Err(violation) = self.judge(client, asked, bytes) {
            self.fail(violation);
        }
    }

    fn judge(&mut self, client: usize, asked: RoutedRequest, bytes: &[u8]) -> Result<(), String> {
        let answers = requests::answers(bytes)?;
        let [answer] = &answers[..] else {
            return Err(format!("{:?} is answered with {answers:?}", asked.kind));
        };
        if let Answer::Error(text) = answer
            && !matches!(asked.kind, RoutedKind::Aside)
        {
            return self.note_refusal(&asked, text);
        }
        match (&asked.kind, answer) {
            (RoutedKind::Aside, _) => {}
            (RoutedKind::Stays(home), Answer::Simple) => {
                self.case.has_stays[*home] = true;
                self.case.stays.extend(self.stays_of(*home));
            }
            (RoutedKind::Watch(home), Answer::Bytes(bytes)) => {
                self.note_watched(client, *home, (asked.group, bytes))?;
            }
            (RoutedKind::Swap(_), Answer::Nil) => self.finish_all(&asked, &Outcome::Refused),
            (RoutedKind::Swap(number), Answer::Array(answers))
                if answers[..] == [Answer::Simple] =>
            {
                self.counts.swaps += 1;
                self.finish_all(&asked, &Outcome::Answered(Reply::Number(*number)));
            }
            (RoutedKind::Transaction, Answer::Array(answers))
                if answers.len() == asked.parts.len() =>
            {
                if let [a @ (Answer::Bytes(_) | Answer::Nil), b] = &answers[..]
                    && a != b
                {
                    return Err(format!("half of a transaction shows: {a:?} and {b:?}"));
                }
                self.finish_parts(&asked, answers)?;
            }
            (RoutedKind::Push(push), Answer::Number(_) | Answer::Bytes(_)) => {
                self.case.book.end_push(*push, self.now);
            }
            (RoutedKind::Take(take), answer) => self.end_take(*take, asked.group, answer)?,
            (RoutedKind::Remains(key), Answer::Array(elements)) => {
                let elements = elements.iter().map(|element| match element {
                    Answer::Bytes(element) => Ok(element.clone()),
                    other => Err(format!("{key} holds {other:?}")),
                });
                let elements = elements.collect::<Result<_, _>>()?;
                self.case.book.note_remaining(key, elements);
            }
            (RoutedKind::Single, answer) => {
                self.finish_parts(&asked, std::slice::from_ref(answer))?
            }
            (RoutedKind::Look, answer) => {
                self.note_number(client, answer)?;
                self.finish_parts(&asked, std::slice::from_ref(answer))?;
            }
            (kind, answer) => return Err(format!("{kind:?} is answered with {answer:?}")),
        }
        Ok(())
    }

    /// Notes the outcome that an error shows.
    fn note_refusal(&mut self, asked: &RoutedRequest, text: &str) -> Result<(), String> {
        let code = text.split(' ').next().unwrap_or_default();
        let outcome = match code {
            // No group has carried out the request.
            "TRYAGAIN" | "STRAY" => Outcome::Refused,
            "EXECABORT" if text.contains("MISCONF") => Outcome::Refused,
            _ => requests::refusal(text)?,
        };
        match (&asked.kind, &outcome) {
            (RoutedKind::Push(push), Outcome::Refused) => self.case.book.refuse_push(*push),
            (RoutedKind::Take(take), Outcome::Refused) => {
                let asked = (1, asked.group);
                self.case
                    .book
                    .end_take(*take, Taken::Nothing, asked, self.now);
            }
            _ => {}
        }
        self.finish_all(asked, &outcome);
        Ok(())
    }

    /// Ends a take that returned an element at once, or found none.
    fn end_take(&mut self, take: usize, group: GroupId, answer: &Answer) -> Result<(), String> {
        let taken = match answer {
            Answer::Nil => Taken::Nothing,
            Answer::Bytes(element) => {
                Taken::Element(self.case.book.keys_of(take)[0].clone(), element.clone())
            }
            other => return Err(format!("LPOP is answered with {other:?}")),
        };
        self.case.book.end_take(take, taken, (1, group), self.now);
        Ok(())
    }

    fn note_watched(
        &mut self,
        client: usize,
        home: usize,
        (group, bytes): (GroupId, &[u8]),
    ) -> Result<(), String> {
        let state = bytes.try_into().map(u64::from_le_bytes);
        let state = state.map_err(|_| format!("WATCH is answered with {bytes:?}"))?;
        self.clients[client].watched = Some(Watch {
            home,
            group,
            state: WatchState(state),
            number: None,
        });
        Ok(())
    }

    fn note_number(&mut self, client: usize, answer: &Answer) -> Result<(), String> {
        let number = match answer {
            Answer::Nil => 0,
            Answer::Bytes(bytes) => {
                let text = std::str::from_utf8(bytes).ok();
                let number = text.and_then(|text| text.parse().ok());
                number.ok_or_else(|| format!("a counter holds {bytes:?}"))?
            }
            other => return Err(format!("a counter is read as {other:?}")),
        };
        if let Some(watch) = &mut self.clients[client].watched {
            watch.number = Some(number);
        }
        Ok(())
    }

    fn finish_parts(&mut self, asked: &RoutedRequest, answers: &[Answer]) -> Result<(), String> {
        for ((begun, name, operation), answer) in asked.parts.iter().zip(answers) {
            let outcome = requests::outcome(name, operation, answer)?;
            self.finish(*begun, outcome);
        }
        Ok(())
    }

    fn finish_all(&mut self, asked: &RoutedRequest, outcome: &Outcome) {
        for (begun, ..) in &asked.parts {
            self.finish(*begun, outcome.clone());
        }
    }
}
