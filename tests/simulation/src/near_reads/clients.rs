//! [`ReadingClients`]: connections that read from any node that has a copy, and check what they get.

use bailiwick_cluster::near::{ReadOutcome, Readers};
use bailiwick_frame::{Protocol, ReplyRef, RequestBuf};
use bailiwick_group::proposal::{Freshness, ReadBound};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::{
    Origin, PROXIED, ProposalWriter, ProxiedReply, decode_replies,
};
use fastrand::Rng;

use super::group::{KEYS, ModelGroup};
use super::network::Surface;
use super::{AnsweredReads, MS, READERS};

/// All clients.
pub(super) struct ReadingClients {
    clients: Vec<ReadingClient>,
    pub(super) answered: AnsweredReads,
}

#[derive(Default)]
struct ReadingClient {
    /// Chance in a hundred that its next request goes to the home.
    home_percent: u32,
    position: u64,
    /// The highest value that it has seen of each key.
    seen: [i64; KEYS.len()],
    waiting: Option<PendingRead>,
}

struct PendingRead {
    reader: usize,
    keys: Vec<usize>,
    freshness: Freshness,
    /// In true time, and on the reader's clock.
    began_ns: u64,
    asked_ns: u64,
}

impl ReadingClients {
    pub(super) fn new(random: &mut Rng) -> Self {
        let client = |home_percent| ReadingClient {
            home_percent,
            ..ReadingClient::default()
        };
        Self {
            clients: [0, 0, random.u32(1..30)].map(client).into(),
            answered: AnsweredReads::default(),
        }
    }

    pub(super) fn step(
        &mut self,
        surface: &Surface,
        group: &ModelGroup,
        readers: &[Readers],
        random: &mut Rng,
    ) -> Result<(), String> {
        for client in &mut self.clients {
            if client.waiting.is_none() && random.u32(..100) < client.home_percent {
                // As after a write of its own, or with a token.
                client.position = group.position();
                client.seen = std::array::from_fn(|key| group.value_at(key, surface.now_ns));
            }
            let read = client.waiting.take();
            let read = read.unwrap_or_else(|| PendingRead::choose(surface, random));
            match read.ask(surface, &readers[read.reader], client.position) {
                ReadOutcome::Wait => client.waiting = Some(read),
                ReadOutcome::Declined => {}
                ReadOutcome::Answered(outcomes, position) => {
                    client.check(&read, &values_of(&outcomes), group, surface.now_ns)?;
                    client.position = position;
                    let reader = readers[read.reader].get(GroupId(0));
                    self.answered.from_previous_copy +=
                        u64::from(reader.is_some_and(|it| !it.is_complete()));
                    match read.freshness {
                        Freshness::Latest => self.answered.linearizable += 1,
                        _ => self.answered.bounded += 1,
                    }
                }
            }
        }
        Ok(())
    }
}

impl ReadingClient {
    fn check(
        &mut self,
        read: &PendingRead,
        values: &[i64],
        group: &ModelGroup,
        now_ns: u64,
    ) -> Result<(), String> {
        let since_ns = match read.freshness {
            Freshness::Latest => read.began_ns,
            Freshness::MaxAge(age_ms) => read.began_ns.saturating_sub(u64::from(age_ms) * MS),
            Freshness::Any => 0,
        };
        let (at_ms, node, freshness) = (now_ns / MS, READERS[read.reader], read.freshness);
        for (&key, &value) in read.keys.iter().zip(values) {
            let allowed =
                group.value_at(key, since_ns).max(self.seen[key])..=group.value_at(key, now_ns);
            if !allowed.contains(&value) || values.len() != read.keys.len() || value != values[0] {
                return Err(format!(
                    "at {at_ms} ms, node {node} answers a read ({freshness:?}) with {values:?}, but {} \
                     has to be within {allowed:?}; the client has seen {}",
                    KEYS[key], self.seen[key]
                ));
            }
            self.seen[key] = value;
        }
        Ok(())
    }
}

impl PendingRead {
    fn choose(surface: &Surface, random: &mut Rng) -> Self {
        let (reader, first) = (random.usize(..READERS.len()), 3 * random.usize(..2));
        Self {
            reader,
            keys: if random.bool() {
                vec![first, first + 1]
            } else {
                vec![first + 2]
            },
            freshness: match random.u8(..8) {
                0..4 => Freshness::Latest,
                4 | 5 => Freshness::MaxAge(random.u32(..400)),
                6 => Freshness::MaxAge(random.u32(..4000)),
                _ => Freshness::Any,
            },
            began_ns: surface.now_ns,
            asked_ns: surface.clock(READERS[reader]),
        }
    }

    fn ask(&self, surface: &Surface, readers: &Readers, position: u64) -> ReadOutcome {
        let node = READERS[self.reader];
        let Some(reader) = readers.get(GroupId(0)).filter(|_| surface.is_running(node)) else {
            return ReadOutcome::Declined;
        };
        let keys = self.keys.iter().map(|key| KEYS[*key].as_bytes());
        let request = RequestBuf::of([&b"MGET"[..]].into_iter().chain(keys));
        let origin = Origin {
            node: PROXIED,
            incarnation: 0,
        };
        let mut proposal = Vec::new();
        let mut writer = ProposalWriter::new(&mut proposal, origin, 1, 0);
        writer.proxied(Protocol::Resp2, 0, request.get(0));
        writer.finish();
        let bound = ReadBound {
            freshness: self.freshness,
            position,
            since_token_ns: u64::MAX,
        };
        let times = (self.asked_ns, surface.clock(node));
        reader.read((&bound, &proposal), times, &Counters::default())
    }
}

fn values_of(outcomes: &[u8]) -> Vec<i64> {
    let outcomes = decode_replies(outcomes).expect("they were encoded");
    let [ProxiedReply::Done(reply)] = outcomes[..] else {
        panic!("{outcomes:?}");
    };
    let number = |text| {
        String::from_utf8_lossy(text)
            .parse()
            .expect("it is a counter")
    };
    let elements = ReplyRef::elements(reply)
        .expect("it is an array")
        .into_iter();
    elements
        .map(|it| ReplyRef::bulk(it).map_or(0, number))
        .collect()
}
