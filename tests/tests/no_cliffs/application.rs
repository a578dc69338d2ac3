//! The client whose pipelines are counted.

use std::thread;
use std::time::Duration;

use anyhow::Result;
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Address, Client, request};
use bailiwick_harness::server::wait_until;

use super::site::Site;
use super::workloads::{Digests, Step, Workload, short_lived_fields};

/// The least that a node reads at once, and the most that a TLS record holds.
const ONE_READ_BYTES: usize = 16 * 1024;

/// Time after which a field that lives for a millisecond has expired.
const FIELD_LIFE: Duration = Duration::from_millis(2);

/// How features change the application.
#[derive(Default)]
pub(super) struct Habits {
    pub(super) uses_tls: bool,
    /// The requests with which it begins.
    pub(super) greeting: Vec<&'static str>,
    /// True if it adds fields to its hashes that expire at once.
    pub(super) lets_fields_expire: bool,
}

/// The connection of one cell.
pub(super) struct Application {
    client: Client,
    habits: Habits,
    /// The requests of its workloads so far.
    pub(super) sent: Vec<Step>,
    /// The pushes that it has received.
    pushes: Vec<String>,
    /// The number of its last pipeline.
    pub(super) round: u64,
}

impl Habits {
    fn connect(&self, site: &Site) -> Client {
        let mut client = match self.uses_tls {
            true => site.connect_by_tls(),
            false => Client::connect(&Address::Tcp(site.address())).unwrap(),
        };
        client.hello(Protocol::Resp3).unwrap();
        for line in &self.greeting {
            client.send(&request(line.split(' '))).unwrap();
            assert_eq!(client.read_raw().unwrap(), b"+OK\r\n", "{line}");
        }
        client
    }
}

impl Application {
    pub(super) fn connect(site: &Site, habits: Habits) -> Self {
        Self {
            client: habits.connect(site),
            habits,
            sent: Vec::new(),
            pushes: Vec::new(),
            round: 0,
        }
    }

    /// Does what precedes the pipelines of a workload, and is not counted.
    pub(super) fn prepare(&mut self) {
        if self.habits.lets_fields_expire {
            self.exchange(&short_lived_fields());
            thread::sleep(FIELD_LIFE);
        }
    }

    /// Sends a pipeline, and checks its replies.
    pub(super) fn run(&mut self, workload: Workload, round: u64, digests: &Digests) {
        let mut steps = workload.pipeline(round, digests);
        // The next pipeline meets fields that have expired since the last entry. Their removal may
        // be an entry too, so doing this in every round could use up the whole limit.
        let adds_fields = self.habits.lets_fields_expire && workload.writes() && round % 2 == 1;
        if adds_fields {
            steps.extend(short_lived_fields());
        }
        self.exchange(&steps);
        if adds_fields {
            thread::sleep(FIELD_LIFE);
        }
        self.sent.extend(steps);
        self.round = round;
    }

    /// A key that is only written when the workloads of this cell are over.
    pub(super) fn end_key(&self) -> String {
        format!("app:{}:end", self.round)
    }

    /// Writes the [`end_key`](Self::end_key), which tells observers that they have seen everything.
    pub(super) fn finish(&mut self) {
        self.await_releases();
        let key = self.end_key();
        self.exchange(&[Step::new(&format!("SET {key} 1"), "+OK")]);
    }

    /// Sends a request whose words are separated by spaces, and returns its reply.
    pub(super) fn call(&mut self, line: &str) -> String {
        self.client.send(&request(line.split(' '))).unwrap();
        self.read_reply()
    }

    /// Waits until a push has named a key.
    pub(super) fn await_push_of(&mut self, key: &str) -> Result<()> {
        let name = format!("|{key}|");
        wait_until(&format!("a push names {key}"), || {
            self.call("PING");
            self.pushes.iter().any(|it| it.contains(&name))
        })
    }

    /// A group may apply and report its part of a transaction after the reply.
    pub(super) fn await_releases(&mut self) {
        let reply = self.call("WAIT 0 0");
        assert!(reply.starts_with(':'), "{reply}");
    }

    fn exchange(&mut self, steps: &[Step]) {
        let bytes = Vec::from_iter(steps.iter().map(|it| request(&it.words))).concat();
        assert!(bytes.len() <= ONE_READ_BYTES, "{} bytes", bytes.len());
        self.client.send(&bytes).unwrap();
        for step in steps {
            assert_eq!(self.read_reply(), step.reply, "{:?}", step.words);
        }
    }

    /// The next reply, in the notation of `Lines`.
    fn read_reply(&mut self) -> String {
        loop {
            let text = self.read();
            if !text.starts_with('>') {
                return text.trim_end_matches('|').to_owned();
            }
            self.pushes.push(text);
        }
    }

    fn read(&mut self) -> String {
        let bytes = self.client.read_raw().unwrap();
        String::from_utf8_lossy(&bytes).replace("\r\n", "|")
    }
}
