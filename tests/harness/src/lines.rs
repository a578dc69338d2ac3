//! A client for tests that compare many replies: requests and replies are lines of text.
//!
//! Requests are sent as people type them, with quotes where a word has spaces, and not in the form
//! that [`Client::call`] uses. A reply is shown as its bytes, with `|` for each line end but the
//! last: `+OK`, `:1`, `*2|$1|a|$-1`.
//!
//! Failures: anything but a reply is a panic.

use std::thread;
use std::time::Instant;

use bailiwick_frame::Protocol;

use crate::client::{Address, Client};
use crate::cluster::Cluster;
use crate::server::{DEADLINE, POLL, Server};

/// A connection.
pub struct Lines(Client);

impl Lines {
    /// Connects.
    ///
    /// # Panics
    /// If no server listens at the address.
    #[must_use]
    pub fn connect(address: &Address) -> Self {
        Self(Client::connect(address).expect("the server listens"))
    }

    /// Switches to RESP3.
    ///
    /// # Panics
    /// If the server refuses.
    #[must_use]
    pub fn resp3(mut self) -> Self {
        self.0.hello(Protocol::Resp3).expect("the server has RESP3");
        self
    }

    /// Sends lines, each a request.
    ///
    /// # Panics
    /// If the connection is broken.
    pub fn send(&mut self, lines: &str) {
        let text = lines.replace('\n', "\r\n") + "\r\n";
        self.0.send(text.as_bytes()).expect("the server reads");
    }

    /// Sends a request and returns its reply.
    ///
    /// # Panics
    /// If there is none.
    pub fn call(&mut self, line: &str) -> String {
        self.send(line);
        self.read()
    }

    /// Sends requests one by one, none of which may fail.
    ///
    /// # Panics
    /// If a reply is an error.
    #[track_caller]
    pub fn run_all(&mut self, lines: &[&str]) {
        for line in lines {
            let reply = self.call(line);
            assert!(!reply.starts_with('-'), "{line}: {reply}");
        }
    }

    /// Sends requests one by one, each with a text that its reply must contain.
    ///
    /// # Panics
    /// If a reply lacks its text.
    #[track_caller]
    pub fn expect_texts(&mut self, steps: &[(&str, &str)]) {
        for (line, text) in steps {
            let reply = self.call(line);
            assert!(reply.contains(text), "{line}: {reply}");
        }
    }

    /// Repeats a request until it has exactly this reply.
    ///
    /// # Panics
    /// If it does not in time.
    #[track_caller]
    pub fn await_reply(&mut self, line: &str, wanted: &str) {
        self.repeat(line, wanted, |reply| reply == wanted);
    }

    /// Repeats a request until its reply contains a text, and returns that reply. A `|` in the text
    /// also matches the end of the reply.
    ///
    /// # Panics
    /// If it does not in time.
    #[track_caller]
    pub fn await_text(&mut self, line: &str, text: &str) -> String {
        self.repeat(line, text, |reply| format!("{reply}|").contains(text))
    }

    /// Repeats a request until its reply is accepted, and returns that reply.
    ///
    /// # Panics
    /// If none is in time.
    #[track_caller]
    pub fn await_accepted(&mut self, line: &str, accepts: impl FnMut(&str) -> bool) -> String {
        self.repeat(line, "another reply", accepts)
    }

    #[track_caller]
    fn repeat(
        &mut self,
        line: &str,
        wanted: &str,
        mut accepts: impl FnMut(&str) -> bool,
    ) -> String {
        let start = Instant::now();
        loop {
            let reply = self.call(line);
            if accepts(&reply) {
                return reply;
            }
            let waited = start.elapsed();
            assert!(
                waited < DEADLINE,
                "{line}: waited in vain for {wanted}: {reply}"
            );
            // Some requests make several nodes work, so a long wait asks less often.
            thread::sleep((waited / 10).clamp(POLL, 10 * POLL));
        }
    }

    /// The next reply.
    ///
    /// # Panics
    /// If there is none.
    pub fn read(&mut self) -> String {
        let reply = self.0.read_raw().expect("there is a reply");
        let text = String::from_utf8_lossy(&reply).replace("\r\n", "|");
        text.trim_end_matches('|').to_owned()
    }

    /// Everything that arrives until the server closes the connection, unchanged.
    ///
    /// # Panics
    /// If the server does not close it.
    pub fn read_to_end(&mut self) -> String {
        let bytes = self.0.read_to_end().expect("the server closes");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The value of a field in the reply to `INFO section`.
    ///
    /// # Panics
    /// If there is no such field.
    pub fn info(&mut self, section: &str, field: &str) -> String {
        let reply = self.call(&format!("INFO {section}"));
        let begin = format!("{field}:");
        let mut fields = reply
            .split('|')
            .filter_map(|line| line.strip_prefix(&begin));
        let value = fields.next();
        value
            .unwrap_or_else(|| panic!("no {field} in {reply}"))
            .to_owned()
    }
}

impl Server {
    /// Connects a client that speaks in lines.
    ///
    /// # Panics
    /// If the server does not listen.
    #[must_use]
    pub fn lines(&self) -> Lines {
        Lines::connect(self.address())
    }
}

impl Cluster {
    /// Connects a client that speaks in lines to a node.
    ///
    /// # Panics
    /// If the node does not listen.
    #[must_use]
    pub fn lines(&self, node: u32) -> Lines {
        Lines::connect(&Address::Tcp(self.address(node)))
    }

    /// Connects such a client to the port of a node for clients that follow redirects.
    ///
    /// # Panics
    /// If the node does not listen there.
    #[must_use]
    pub fn redirecting_lines(&self, node: u32) -> Lines {
        Lines::connect(&Address::Tcp(self.redirecting_address(node)))
    }
}
