//! A bank: transfers by MULTI, by WATCH and by script, and audits by MGET.
//!
//! Accounts begin empty and may be overdrawn, so every audit has to find a sum of 0. At the end, each
//! balance has to follow from the transfers that were acknowledged, and those with unknown outcomes.

use bailiwick_harness::client::Value;
use fastrand::Rng;

use super::{Job, Purpose, Request, command, line, script, some_of};
use crate::serializability::Fate;

const ACCOUNTS: usize = 20;

const TRANSFER: &str = "for i = 1, #ARGV, 2 do \
    redis.call('SET', ARGV[i], (redis.call('GET', ARGV[i]) or 0) + ARGV[i + 1]) end return 1";

/// Accounts, and amounts that add up to 0.
pub(super) type Transfer = Vec<(usize, i64)>;

#[derive(Default)]
pub(super) struct Bank {
    keys: Vec<String>,
    /// The lowest and the highest balance that each account can have.
    bounds: Vec<(i64, i64)>,
}

impl Bank {
    pub(super) fn new(homes: &[&str]) -> Self {
        let keys = (0..ACCOUNTS).map(|at| format!("{}account:{at}", homes[at % homes.len()]));
        Self {
            keys: keys.collect(),
            bounds: vec![(0, 0); ACCOUNTS],
        }
    }

    /// Begins a transfer from one account to one or two others.
    pub(super) fn transfer(&mut self, rng: &mut Rng) -> Job {
        let mut accounts = Vec::from_iter(0..ACCOUNTS);
        rng.shuffle(&mut accounts);
        let receivers = accounts[1..=rng.usize(1..=2)].iter();
        let mut transfer: Transfer = receivers.map(|it| (*it, rng.i64(1..1000))).collect();
        transfer.push((accounts[0], -transfer.iter().map(|it| it.1).sum::<i64>()));
        for &(account, amount) in &transfer {
            self.bounds[account].0 += amount.min(0);
            self.bounds[account].1 += amount.max(0);
        }
        let keys: Vec<String> = transfer.iter().map(|it| self.keys[it.0].clone()).collect();
        let pairs = keys.iter().zip(&transfer);
        let pairs = pairs.map(|(key, it)| [key.clone(), it.1.to_string()]);
        let request = match rng.u32(..3) {
            0 => Request::Exec(pairs.map(|pair| command("INCRBY", pair)).collect()),
            1 => Request::Watch(keys.clone(), vec![command("MGET", keys.clone())]),
            _ => {
                let arguments: Vec<String> = pairs.flatten().collect();
                Request::Command(script("EVAL", TRANSFER, some_of(&keys, rng), &arguments))
            }
        };
        let purpose = Purpose::Transfer(transfer);
        Job { request, purpose }
    }

    /// Continues a transfer whose accounts were watched and read.
    pub(super) fn write_watched(&self, transfer: Transfer, reply: &Value) -> Result<Job, String> {
        let read = reply.list().first().unwrap_or(reply);
        let old = transfer.iter().zip(balances(read, transfer.len())?);
        let writes = old.map(|(&(account, amount), balance)| {
            line(&["SET", &self.keys[account], &(balance + amount).to_string()])
        });
        Ok(Job {
            request: Request::Exec(writes.collect()),
            purpose: Purpose::Transfer(transfer),
        })
    }

    pub(super) fn end_transfer(
        &mut self,
        transfer: &[(usize, i64)],
        fate: Fate,
        reply: &Value,
    ) -> Result<(), String> {
        if reply.list().iter().any(|it| matches!(it, Value::Error(_))) {
            return Err("a step of a transfer fails".to_owned());
        }
        for &(account, amount) in transfer {
            let certain = match fate {
                Fate::Committed(_) => amount,
                Fate::Aborted => 0,
                Fate::Unknown => break,
            };
            self.bounds[account].0 += certain - amount.min(0);
            self.bounds[account].1 += certain - amount.max(0);
        }
        Ok(())
    }

    pub(super) fn audit(&self, purpose: Purpose) -> Job {
        let request = Request::Command(command("MGET", self.keys.clone()));
        Job { request, purpose }
    }

    pub(super) fn check_audit(&self, reply: &Value, is_last: bool) -> Result<(), String> {
        let balances = balances(reply, ACCOUNTS)?;
        let sum: i64 = balances.iter().sum();
        if sum != 0 {
            return Err(format!("an audit is off by {sum}"));
        }
        for ((key, balance), (least, most)) in self.keys.iter().zip(balances).zip(&self.bounds) {
            if is_last && !(*least..=*most).contains(&balance) {
                return Err(format!(
                    "{key} ends at {balance}, and its transfers give {least} to {most}"
                ));
            }
        }
        Ok(())
    }
}

fn balances(reply: &Value, count: usize) -> Result<Vec<i64>, String> {
    let balances = reply.list().iter().map(|value| match value {
        Value::Null => Some(0),
        _ => value.text().parse().ok(),
    });
    let balances: Option<Vec<i64>> = balances.collect();
    let balances = balances.filter(|it| it.len() == count);
    balances.ok_or_else(|| format!("these are not {count} balances"))
}
