//! Transactions that append to lists and read them, for the checker of
//! [`serializability`](crate::serializability).
//!
//! An access has several forms. Some take the list or the element through a spare key of any home, so
//! that one command has keys of two groups. Spare keys are empty outside of transactions.

use std::collections::BTreeSet;

use bailiwick_harness::client::Value;
use fastrand::Rng;

use super::{Job, Line, Purpose, Request, line, script, some_of};
use crate::serializability::{self, Access, Fate, ListTransaction};

/// Number of appends after which a list is left for a new one, so that reads stay short.
const APPENDS_PER_LIST: u64 = 24;
const MAX_ACCESSES: usize = 4;

/// Takes pairs of a key and an element, which is empty for a read.
const ALL_ACCESSES: &str = "local replies = {} for i = 1, #ARGV, 2 do \
    replies[#replies + 1] = ARGV[i + 1] == '' and redis.call('LRANGE', ARGV[i], 0, -1) \
    or redis.call('RPUSH', ARGV[i], ARGV[i + 1]) end return replies";
const ONE_COMMAND: &str = "return redis.call(unpack(ARGV))";

#[derive(Default)]
pub(super) struct Lists {
    homes: Vec<String>,
    /// Number of appends to each series of lists.
    appends: Vec<u64>,
    /// All keys that were used.
    keys: BTreeSet<String>,
    last_element: u64,
    history: Vec<ListTransaction>,
}

/// A transaction that is under way.
#[derive(Debug)]
pub(super) struct ListJob {
    /// Its index in the history.
    transaction: usize,
    /// True if the reply is that of one access, and no list of replies.
    is_single: bool,
    /// What follows the reads of watched keys.
    queued: Vec<Line>,
    /// The lists that it has read so far.
    reads: Vec<Vec<u64>>,
}

impl Lists {
    /// With this many lists in use in each home.
    pub(super) fn new(homes: &[&str], in_each: usize) -> Self {
        Self {
            homes: line(homes),
            appends: vec![0; homes.len() * in_each],
            keys: homes.iter().map(|it| format!("{it}spare:0")).collect(),
            ..Self::default()
        }
    }

    pub(super) fn transact(&mut self, client: usize, rng: &mut Rng, now: u64) -> Job {
        let (count, only_reads) = (rng.usize(1..=MAX_ACCESSES), rng.u32(..3) == 0);
        let accesses: Vec<Access> = (0..count).map(|_| self.draw(only_reads, rng)).collect();
        let keys: Vec<String> = accesses.iter().map(|it| it.key().to_owned()).collect();
        let is_read = |it: &&Access| matches!(it, Access::Read(..));
        let watched = accesses.iter().take_while(is_read).count();
        let mut job = self.next_job();
        let (form, request) = match rng.u32(..8) {
            _ if count == 1 => {
                job.is_single = true;
                ("a command", Request::Command(directly(&accesses[0])))
            }
            0 | 1 => {
                let pair = |access: &Access| match access {
                    Access::Append(key, element) => [key.clone(), element.to_string()],
                    Access::Read(key, _) => [key.clone(), String::new()],
                };
                let pairs: Vec<String> = accesses.iter().flat_map(pair).collect();
                let name = if only_reads { "EVAL_RO" } else { "EVAL" };
                let call = script(name, ALL_ACCESSES, some_of(&keys, rng), &pairs);
                ("a script", Request::Command(call))
            }
            2 if watched > 0 => {
                let (reads, queued) = accesses.split_at(watched.min(count - 1));
                job.queued = queued.iter().map(directly).collect();
                let keys = keys[..reads.len()].to_vec();
                let reads = reads.iter().map(directly).collect();
                ("WATCH", Request::Watch(keys, reads))
            }
            3 | 4 => {
                let home = &self.homes[rng.usize(..self.homes.len())];
                let spare = format!("{home}spare:{client}");
                let lines = accesses.iter().flat_map(|it| by_detour(it, &spare, rng));
                let request = Request::Exec(lines.collect());
                self.keys.insert(spare);
                ("MULTI with detours", request)
            }
            _ => {
                let lines = accesses.iter().map(directly).collect();
                ("MULTI", Request::Exec(lines))
            }
        };
        self.keys.extend(keys);
        self.record(format!("client {client}, by {form}"), accesses, now);
        let purpose = Purpose::Lists(job);
        Job { request, purpose }
    }

    pub(super) fn read_all(&mut self, now: u64) -> Job {
        let keys = self.keys.iter().cloned();
        let accesses: Vec<Access> = keys.map(|key| Access::Read(key, Vec::new())).collect();
        let job = Job {
            request: Request::Exec(accesses.iter().map(directly).collect()),
            purpose: Purpose::Lists(self.next_job()),
        };
        self.record("the last read".to_owned(), accesses, now);
        job
    }

    pub(super) fn end(
        &mut self,
        mut job: ListJob,
        fate: Fate,
        reply: &Value,
    ) -> Result<(), String> {
        let transaction = &mut self.history[job.transaction];
        transaction.fate = fate;
        if !matches!(fate, Fate::Committed(_)) {
            return Ok(());
        }
        job.take(reply)?;
        let reads = transaction.accesses.iter_mut().filter_map(|it| match it {
            Access::Read(_, elements) => Some(elements),
            Access::Append(..) => None,
        });
        let reads: Vec<_> = reads.collect();
        if reads.len() != job.reads.len() {
            return Err(format!("{} lists were to be read", reads.len()));
        }
        for (elements, read) in reads.into_iter().zip(job.reads) {
            *elements = read;
        }
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), String> {
        serializability::check(&self.history).map_err(|anomaly| anomaly.to_string())
    }

    fn draw(&mut self, only_reads: bool, rng: &mut Rng) -> Access {
        let series = rng.usize(..self.appends.len());
        let home = &self.homes[series % self.homes.len()];
        let number = self.appends[series] / APPENDS_PER_LIST;
        let key = format!("{home}list:{series}.{number}");
        if only_reads || rng.u32(..3) == 0 {
            return Access::Read(key, Vec::new());
        }
        self.appends[series] += 1;
        self.last_element += 1;
        Access::Append(key, self.last_element)
    }

    /// The job of the transaction that is recorded next.
    fn next_job(&self) -> ListJob {
        ListJob {
            transaction: self.history.len(),
            is_single: false,
            queued: Vec::new(),
            reads: Vec::new(),
        }
    }

    fn record(&mut self, label: String, accesses: Vec<Access>, invoked: u64) {
        self.history.push(ListTransaction {
            label,
            invoked,
            fate: Fate::Unknown,
            accesses,
        });
    }
}

impl ListJob {
    /// Continues after the reads of watched keys, which count as part of the transaction.
    pub(super) fn write_watched(mut self, reply: &Value) -> Result<Job, String> {
        self.take(reply)?;
        Ok(Job {
            request: Request::Exec(std::mem::take(&mut self.queued)),
            purpose: Purpose::Lists(self),
        })
    }

    /// Notes the lists in a reply. Only reads are answered with lists.
    fn take(&mut self, reply: &Value) -> Result<(), String> {
        let replies = match self.is_single {
            true => std::slice::from_ref(reply),
            false => reply.list(),
        };
        for reply in replies {
            match reply {
                Value::List(elements) => {
                    let elements = elements.iter().map(|it| it.text().parse::<u64>());
                    let elements: Result<Vec<u64>, _> = elements.collect();
                    self.reads.push(elements.map_err(|it| it.to_string())?);
                }
                // A list that is still empty cannot be renamed.
                Value::Error(text) if text != "ERR no such key" => {
                    return Err("a step fails".to_owned());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn directly(access: &Access) -> Line {
    match access {
        Access::Append(key, element) => line(&["RPUSH", key, &element.to_string()]),
        Access::Read(key, _) => line(&["LRANGE", key, "0", "-1"]),
    }
}

/// The commands of a transaction that together have the effect of an access.
fn by_detour(access: &Access, spare: &str, rng: &mut Rng) -> Vec<Line> {
    match (access, rng.u32(..4)) {
        (Access::Append(key, element), 0) => vec![
            line(&["RPUSH", spare, &element.to_string()]),
            line(&["LMOVE", spare, key, "LEFT", "RIGHT"]),
        ],
        (Access::Append(key, element), 1) => vec![
            line(&["RENAME", key, spare]),
            line(&["RPUSH", spare, &element.to_string()]),
            line(&["RENAME", spare, key]),
        ],
        (Access::Read(key, _), 0 | 1) => vec![
            line(&["COPY", key, spare]),
            line(&["LRANGE", spare, "0", "-1"]),
            line(&["DEL", spare]),
        ],
        (_, 2) => {
            let declared = line(&[if rng.bool() { access.key() } else { spare }]);
            vec![script("EVAL", ONE_COMMAND, &declared, &directly(access))]
        }
        _ => vec![directly(access)],
    }
}
