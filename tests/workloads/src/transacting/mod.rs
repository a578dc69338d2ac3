//! Clients whose requests have keys of several groups, and the checks of what they are told.
//!
//! They move money and audit the accounts (`bank`), append to lists and read them (`lists`), and set
//! and delete keys that have to stay equal (`flags`). There is no I/O here, and no clock: the
//! simulator and the runs with real processes both carry the requests of a [`Workload`].
//!
//! Some workloads flush and swap databases instead of using lists. If that is atomic, the accounts
//! still add up, and the flags stay equal.
//!
//! Some also have scripts that move items among large sets (`stocks`).
//!
//! A [`Job`] that is never concluded has an unknown outcome.

mod bank;
mod counters;
mod flags;
mod lists;
mod stocks;
#[cfg(test)]
mod tests;

use bailiwick_harness::client::Value;
use fastrand::Rng;

use crate::serializability::Fate;
use bank::{Bank, Transfer};
use counters::CounterPairs;
use flags::Flags;
use lists::{ListJob, Lists};
use stocks::Stocks;

/// The codes of errors after which nothing was done.
const REFUSALS: [&str; 5] = ["CLUSTERDOWN", "TRYAGAIN", "MISCONF", "LOADING", "BUSY"];

/// A command and its arguments.
pub type Line = Vec<String>;

/// What a client sends before it needs a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Command(Line),
    /// WATCH of these keys, and then these reads. The reply is the list of theirs, or the first error.
    /// Unless it is an error, [`Request::Exec`] follows.
    Watch(Vec<String>, Vec<Line>),
    /// MULTI, these commands, and EXEC, whose reply counts.
    Exec(Vec<Line>),
}

/// One thing that a client does.
#[derive(Debug)]
pub struct Job {
    /// The next request for it.
    pub request: Request,
    purpose: Purpose,
}

#[derive(Debug)]
enum Purpose {
    Transfer(Transfer),
    Audit,
    /// An audit while no transfer is under way.
    LastAudit,
    Lists(ListJob),
    Counters,
    Flags,
    Flush,
    StockScript,
    Inventory,
}

/// How jobs have ended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub begun: u64,
    /// Jobs that were done, of all kinds; the next five are among them.
    pub done: u64,
    pub transfers: u64,
    pub audits: u64,
    pub list_transactions: u64,
    pub flushes: u64,
    pub stock_scripts: u64,
    /// Jobs that were not done, since a watched key had changed.
    pub changed: u64,
    pub refused: u64,
    /// Jobs that were answered with `-UNCERTAIN`.
    pub uncertain: u64,
}

/// Makes the jobs of all clients, and judges their replies.
#[derive(Default)]
pub struct Workload {
    bank: Bank,
    lists: Lists,
    flags: Flags,
    counters: CounterPairs,
    stocks: Option<Stocks>,
    /// Relative frequencies of transfers, audits, jobs on lists or flushes, and jobs on flags.
    weights: [u32; 4],
    has_flushes: bool,
    has_losses: bool,
    pub tally: Tally,
}

impl Workload {
    /// A workload with keys under each of these prefixes. Its mix is random, since a rare schedule of
    /// one kind of job needs many of that kind.
    pub fn new(homes: &[&str], rng: &mut Rng) -> Self {
        Self {
            bank: Bank::new(homes),
            lists: Lists::new(homes, rng.usize(1..=3)),
            flags: Flags::new(homes),
            counters: CounterPairs::new(homes),
            stocks: None,
            weights: [16, 6, [24, 24, 200][rng.usize(..3)], 4].map(|most| rng.u32(1..=most)),
            has_flushes: false,
            has_losses: false,
            tally: Tally::default(),
        }
    }

    /// Lets clients flush and swap databases, which no history of lists would survive.
    pub fn flush_instead_of_lists(&mut self) {
        self.has_flushes = true;
        self.weights[2] = self.weights[0].div_ceil(4);
    }

    /// Expects that acknowledged requests are lost, but only as a whole: the accounts still add up and
    /// the flags stay equal. Lists are not used, since their check needs the complete history.
    pub fn allow_losses(&mut self) {
        self.has_losses = true;
        if !self.has_flushes {
            self.weights[2] = 0;
        }
    }

    /// Adds scripts on large sets. Given a pattern that matches these homes, and none of another
    /// workload, some also list keys, which locks all groups.
    pub fn add_stocks(&mut self, homes: &[&str], home_pattern: Option<&str>) {
        self.stocks = Some(Stocks::new(homes, home_pattern));
    }

    /// Begins a job of a client.
    pub fn begin(&mut self, client: usize, rng: &mut Rng, now: u64) -> Job {
        self.tally.begun += 1;
        if let Some(stocks) = &self.stocks
            && rng.u32(..4) == 0
        {
            return stocks.job(rng);
        }
        let [transfers, audits, lists, _] = self.weights;
        match rng.u32(..self.weights.iter().sum::<u32>()) {
            drawn if drawn < transfers => self.bank.transfer(rng),
            drawn if drawn < transfers + audits => self.bank.audit(Purpose::Audit),
            drawn if drawn >= transfers + audits + lists => self.flags.job(rng),
            _ if self.has_flushes => self.flush(rng),
            _ => self.lists.transact(client, rng, now),
        }
    }

    /// Begins jobs that must take effect in their order. None may be sent once an earlier one has
    /// been answered with an error.
    pub fn begin_pipeline(&mut self, client: usize, rng: &mut Rng, now: u64) -> Vec<Job> {
        if self.has_flushes || self.has_losses || rng.u32(..4) > 0 {
            let count = rng.usize(1..=3);
            return (0..count).map(|_| self.begin(client, rng, now)).collect();
        }
        let jobs = self.counters.pipeline();
        self.tally.begun += jobs.len() as u64;
        jobs
    }

    fn flush(&self, rng: &mut Rng) -> Job {
        let request = match rng.u32(..3) {
            0 => Request::Command(line(&["FLUSHALL"])),
            1 => Request::Command(line(&["SWAPDB", "0", "1"])),
            _ => Request::Exec(vec![line(&["FLUSHDB"]), self.flags.set(rng)]),
        };
        let purpose = Purpose::Flush;
        Job { request, purpose }
    }

    /// Begins the jobs that end a run, when no other is under way. They read all keys.
    pub fn begin_last(&mut self, now: u64) -> Vec<Job> {
        let audit = self.bank.audit(Purpose::LastAudit);
        let mut jobs = vec![audit, self.lists.read_all(now), self.flags.read()];
        jobs.extend(self.stocks.as_ref().map(Stocks::inventory));
        self.tally.begun += jobs.len() as u64;
        jobs
    }

    /// Takes the reply to a job's request, and returns the job if it has another.
    ///
    /// # Errors
    /// The reply is wrong.
    pub fn conclude(&mut self, job: Job, reply: &Value, now: u64) -> Result<Option<Job>, String> {
        let Job { request, purpose } = job;
        let judged = self.judge(&request, purpose, reply, now);
        judged.map_err(|reason| format!("{reason}: {request:?} is answered with {reply:?}"))
    }

    /// Checks the history of the lists.
    ///
    /// # Errors
    /// It is not strictly serializable.
    pub fn check(&self) -> Result<(), String> {
        self.lists.check()
    }

    fn judge(
        &mut self,
        request: &Request,
        purpose: Purpose,
        reply: &Value,
        now: u64,
    ) -> Result<Option<Job>, String> {
        let fate = self.fate(request, reply, now)?;
        if let Request::Watch(..) = request
            && let Fate::Committed(_) = fate
        {
            return match purpose {
                Purpose::Transfer(transfer) => self.bank.write_watched(transfer, reply),
                Purpose::Lists(job) => job.write_watched(reply),
                _ => unreachable!("no other job watches keys"),
            }
            .map(Some);
        }
        let is_done = matches!(fate, Fate::Committed(_));
        self.tally.done += u64::from(is_done);
        match purpose {
            Purpose::Transfer(transfer) => {
                self.tally.transfers += u64::from(is_done);
                self.bank.end_transfer(&transfer, fate, reply)?;
            }
            Purpose::Lists(job) => {
                self.tally.list_transactions += u64::from(is_done);
                self.lists.end(job, fate, reply)?;
            }
            _ if !is_done => {}
            Purpose::Audit | Purpose::LastAudit => {
                self.tally.audits += 1;
                let is_last =
                    matches!(purpose, Purpose::LastAudit) && !self.has_flushes && !self.has_losses;
                self.bank.check_audit(reply, is_last)?;
            }
            Purpose::Flags => self.flags.check(reply)?,
            Purpose::Counters => counters::check(reply)?,
            Purpose::StockScript if *reply == Value::Integer(1) => self.tally.stock_scripts += 1,
            Purpose::StockScript => return Err("a script misses an item".to_owned()),
            Purpose::Inventory => stocks::check_inventory(reply)?,
            Purpose::Flush if reply.list().iter().all(|it| *it == Value::ok()) => {
                self.tally.flushes += 1;
            }
            Purpose::Flush => return Err("a step fails".to_owned()),
        }
        Ok(None)
    }

    fn fate(&mut self, request: &Request, reply: &Value, now: u64) -> Result<Fate, String> {
        let (count, fate) = match reply {
            Value::Null if matches!(request, Request::Exec(_)) => {
                (&mut self.tally.changed, Fate::Aborted)
            }
            Value::Error(text) => {
                let cause = text.strip_prefix("EXECABORT Transaction discarded because of: ");
                match cause.unwrap_or(text).split(' ').next().unwrap_or_default() {
                    "UNCERTAIN" => (&mut self.tally.uncertain, Fate::Unknown),
                    code if REFUSALS.contains(&code) => (&mut self.tally.refused, Fate::Aborted),
                    _ => return Err("no fault explains this error".to_owned()),
                }
            }
            _ => return Ok(Fate::Committed(now)),
        };
        *count += 1;
        Ok(fate)
    }
}

fn line(words: &[&str]) -> Line {
    words.iter().map(ToString::to_string).collect()
}

/// A command with these arguments.
fn command(name: &str, arguments: impl IntoIterator<Item = String>) -> Line {
    std::iter::once(name.to_owned()).chain(arguments).collect()
}

/// A call of a script. The scripts here take all their keys from the arguments, so any of them can be
/// left undeclared.
fn script(name: &str, source: &str, declared: &[String], arguments: &[String]) -> Line {
    let head = line(&[name, source, &declared.len().to_string()]);
    [&head[..], declared, arguments].concat()
}

/// All of these keys, or at least the first.
fn some_of<'k>(keys: &'k [String], rng: &mut Rng) -> &'k [String] {
    match rng.bool() {
        true => keys,
        false => &keys[..rng.usize(1..=keys.len())],
    }
}
