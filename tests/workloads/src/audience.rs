//! Several connections to one server, with everything that each of them receives.
//!
//! A step sends requests over one connection and then gathers what all connections received, up to
//! the reply to a PING that marks the end. So scripts with pushed messages can be played to two
//! servers and compared.

use anyhow::{Context, Result};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Client, request};
use bailiwick_harness::server::Server;

/// The connections, by number.
pub struct Audience {
    clients: Vec<Client>,
    steps: usize,
}

impl Audience {
    /// Opens this many connections to a server, those listed in `resp3` in RESP3.
    ///
    /// # Errors
    /// A connection breaks.
    pub fn connect(server: &Server, connections: usize, resp3: &[usize]) -> Result<Self> {
        let clients = (0..connections).map(|_| server.connect());
        let mut audience = Self::new(clients.collect::<Result<_>>()?);
        for number in resp3 {
            audience.speak_resp3(*number)?;
        }
        Ok(audience)
    }

    /// Makes an audience of existing connections.
    #[must_use]
    pub fn new(clients: Vec<Client>) -> Self {
        Self { clients, steps: 0 }
    }

    /// The connection with this number.
    pub fn client(&mut self, number: usize) -> &mut Client {
        &mut self.clients[number]
    }

    /// Switches a connection to RESP3.
    ///
    /// # Errors
    /// The server refuses.
    pub fn speak_resp3(&mut self, number: usize) -> Result<()> {
        self.clients[number].hello(Protocol::Resp3).map(drop)
    }

    /// Sends requests, one per line, over a connection, and returns what each connection received.
    /// Replies come before pushed messages, as Redis's versions differ in that order.
    ///
    /// # Errors
    /// A connection is broken.
    pub fn play(&mut self, number: usize, lines: &str) -> Result<Vec<Vec<String>>> {
        let requests = lines
            .split('\n')
            .map(|line| request(line.trim().split(' ')));
        self.clients[number].send(&requests.collect::<Vec<_>>().concat())?;
        // The speaker comes first: the effects of its requests are under way when they are
        // answered.
        let mut received = vec![Vec::new(); self.clients.len()];
        received[number] = self.gather(number)?;
        // Redis pushes some messages to the speaker only after it has answered the whole batch.
        let later = self.gather(number)?;
        received[number].extend(later);
        for other in (0..self.clients.len()).filter(|other| *other != number) {
            received[other] = self.gather(other)?;
        }
        Ok(received)
    }

    /// Returns everything that a connection has received.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn gather(&mut self, number: usize) -> Result<Vec<String>> {
        self.steps += 1;
        let marker = format!("step-{}", self.steps);
        let client = &mut self.clients[number];
        client.send(&request(["PING", &marker]))?;
        let end = format!("{marker}\r\n").into_bytes();
        let (mut replies, mut unasked) = (Vec::new(), Vec::new());
        loop {
            let frame = client.read_raw();
            let frame = frame.with_context(|| format!("connection {number}, {marker}"))?;
            if frame.ends_with(&end) {
                replies.append(&mut unasked);
                return Ok(replies);
            }
            let shown = frame.escape_ascii().to_string();
            let is_unasked = frame.starts_with(b">") && !is_confirmation(&shown);
            if is_unasked {
                unasked.push(shown);
            } else {
                replies.push(shown);
            }
        }
    }
}

fn is_confirmation(shown: &str) -> bool {
    shown.contains("subscribe\\r\\n")
}
