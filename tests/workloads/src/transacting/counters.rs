//! Pairs of counters, which show whether the requests of a pipeline take effect in their order.
//!
//! Each pipeline increments the first counter, reads both, and increments the second. However such
//! pipelines interleave, each read finds the first counter ahead.

use bailiwick_harness::client::Value;

use super::{Job, Purpose, Request, line};

/// A pipeline that ends halfway leaves a lead that would hide a wrong order, so pairs are soon replaced.
const PIPELINES_PER_PAIR: usize = 4;

#[derive(Default)]
pub(super) struct CounterPairs {
    homes: Vec<String>,
    pipelines: usize,
}

impl CounterPairs {
    pub(super) fn new(homes: &[&str]) -> Self {
        Self {
            homes: line(homes),
            pipelines: 0,
        }
    }

    pub(super) fn pipeline(&mut self) -> Vec<Job> {
        let pair = self.pipelines / PIPELINES_PER_PAIR;
        self.pipelines += 1;
        let [first, second] = [0, 1].map(|at| {
            let home = &self.homes[(pair + at) % self.homes.len()];
            format!("{home}pair:{pair}.{at}")
        });
        let job = |words: &[&str]| Job {
            request: Request::Command(line(words)),
            purpose: Purpose::Counters,
        };
        vec![
            job(&["INCR", &first]),
            job(&["MGET", &first, &second]),
            job(&["INCR", &second]),
        ]
    }
}

pub(super) fn check(reply: &Value) -> Result<(), String> {
    let count = |value: &Value| match value {
        Value::Null => Ok(0),
        _ => value.text().parse::<u64>().map_err(|it| it.to_string()),
    };
    match reply {
        Value::Integer(1..) => Ok(()),
        Value::List(pair) if pair.len() == 2 && count(&pair[0])? > count(&pair[1])? => Ok(()),
        _ => Err("a pipeline runs out of order".to_owned()),
    }
}
