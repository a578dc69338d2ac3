//! The way through the HTTP port, with replies in RESP2.
//!
//! Requests have no session, so the client keeps it, as libraries do: it begins each request with
//! SELECT, and collects a transaction until EXEC.

use std::cell::Cell;
use std::fmt::Write as _;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use bailiwick_frame::Protocol;
use bailiwick_frame::reply::extent;
use bailiwick_harness::client::{Address, Client};
use bailiwick_harness::cluster::Cluster;

use super::{Connection, Deployment, LeftOut, nodes};
use crate::differential::Step;

pub(super) static LEFT_OUT: &[LeftOut] = &[LeftOut {
    commands: &["WATCH", "UNWATCH"],
    only_in_transaction: false,
    reason: "they are refused, since each request starts afresh",
}];

const OK: &[u8] = b"+OK\r\n";

struct Http {
    cluster: Cluster,
    /// Number of responses since the last confirmation.
    responses: Rc<Cell<usize>>,
}

pub(super) fn start() -> Result<Box<dyn Deployment>> {
    let mut options = nodes::options(1);
    options.http = true;
    let (cluster, responses) = (Cluster::start(&options)?, Rc::default());
    Ok(Box::new(Http { cluster, responses }))
}

impl Deployment for Http {
    fn connect(&self, _: Protocol) -> Result<Box<dyn Connection>> {
        Ok(Box::new(Session {
            socket: Client::connect(&Address::Tcp(self.cluster.http_address(1)))?,
            select: Step::new(0, &["SELECT", "0"]),
            transaction: None,
            responses: self.responses.clone(),
        }))
    }

    fn connect_to_copy(&self) -> Result<Option<Client>> {
        self.cluster.connect(1).map(Some)
    }

    fn confirm(&self) -> Result<()> {
        ensure!(
            self.responses.take() > 0,
            "nothing went through the HTTP port"
        );
        Ok(())
    }

    fn protocols(&self) -> &'static [Protocol] {
        &[Protocol::Resp2]
    }

    /// JSON carries only text, so other words are read as Latin-1.
    fn adapt(&self, step: &mut Step) {
        for word in step
            .words
            .iter_mut()
            .filter(|it| str::from_utf8(it).is_err())
        {
            *word = word
                .iter()
                .map(|byte| char::from(*byte))
                .collect::<String>()
                .into();
        }
    }
}

struct Session {
    socket: Client,
    /// The last SELECT that succeeded.
    select: Step,
    transaction: Option<Vec<Step>>,
    responses: Rc<Cell<usize>>,
}

impl Connection for Session {
    fn exchange(&mut self, mut batch: &[Step]) -> Result<Vec<Option<Vec<u8>>>> {
        let is_plain = |step: &&Step| !["MULTI", "EXEC", "DISCARD"].iter().any(|it| step.is(it));
        let mut replies = Vec::new();
        while let Some(first) = batch.first() {
            let plain = batch.iter().take_while(is_plain).count();
            let (steps, rest) = batch.split_at(plain.max(1));
            batch = rest;
            if plain > 0
                && let Some(queued) = &mut self.transaction
            {
                queued.extend_from_slice(steps);
                replies.resize(replies.len() + plain, None);
            } else if plain > 0 {
                let (status, body) = self.post("/pipeline", steps)?;
                ensure!(status == 200, "status {status}: {}", body.escape_ascii());
                replies.extend(self.split(steps, &body)?.into_iter().map(Some));
            } else if first.is("MULTI") {
                self.transaction.get_or_insert_default();
                replies.push(None);
            } else {
                let queued = self.transaction.take().filter(|_| first.is("EXEC"));
                replies.push(queued.map(|steps| self.execute(&steps)).transpose()?);
            }
        }
        Ok(replies)
    }

    fn aborts_with_cause(&self) -> bool {
        true
    }
}

impl Session {
    /// Runs a transaction, and returns the reply as that of EXEC.
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<u8>> {
        let (status, body) = self.post("/multi-exec", steps)?;
        if status != 200 {
            ensure!(status == 400, "status {status}: {}", body.escape_ascii());
            let body: serde_json::Value = serde_json::from_slice(&body)?;
            let error = body["error"].as_str().context("no error is named")?;
            return Ok(format!("-{error}\r\n").into_bytes());
        }
        let head = format!("*{}\r\n", steps.len()).into_bytes();
        Ok([head, self.split(steps, &body)?.concat()].concat())
    }

    /// The replies to these steps in a response. Notes the database that they select.
    fn split(&mut self, steps: &[Step], body: &[u8]) -> Result<Vec<Vec<u8>>> {
        let mut rest = body.strip_prefix(OK).context("SELECT has failed")?;
        let mut replies = Vec::new();
        for step in steps {
            let length = extent(rest, Protocol::Resp2)?.context("a reply is missing")?;
            let (reply, behind) = rest.split_at(length);
            if step.is("SELECT") && reply == OK {
                self.select = step.clone();
            }
            replies.push(reply.to_vec());
            rest = behind;
        }
        ensure!(
            rest.is_empty(),
            "replies to nothing: {}",
            rest.escape_ascii()
        );
        Ok(replies)
    }

    /// Posts SELECT and these steps; returns the status and the body of the response.
    fn post(&mut self, path: &str, steps: &[Step]) -> Result<(u16, Vec<u8>)> {
        let commands = std::iter::once(&self.select).chain(steps).map(|step| {
            let words = step.words.iter().map(|word| str::from_utf8(word));
            words.collect::<Result<Vec<_>, _>>()
        });
        let body = serde_json::to_string(&commands.collect::<Result<Vec<_>, _>>()?)?;
        let mut request = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\n");
        request += "Upstash-Response-Format: resp2\r\n";
        write!(request, "Content-Length: {}\r\n\r\n{body}", body.len())?;
        self.socket.send(request.as_bytes())?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.extend(self.socket.read_exactly(1)?);
        }
        let head = String::from_utf8(head)?;
        let status = head.split(' ').nth(1).context("no status")?.parse()?;
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let body = self
            .socket
            .read_exactly(length.context("no length")?.parse()?)?;
        self.responses.set(self.responses.get() + 1);
        Ok((status, body))
    }
}
