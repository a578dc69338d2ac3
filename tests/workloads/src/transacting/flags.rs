//! One key in each home, which are only set and deleted together, by the commands that are split among
//! groups. So they are always equal.

use bailiwick_harness::client::Value;
use fastrand::Rng;

use super::{Job, Line, Purpose, Request, command};

#[derive(Default)]
pub(super) struct Flags {
    keys: Vec<String>,
}

impl Flags {
    pub(super) fn new(homes: &[&str]) -> Self {
        let keys = homes.iter().map(|home| format!("{home}flag")).collect();
        Self { keys }
    }

    pub(super) fn job(&self, rng: &mut Rng) -> Job {
        let keys = self.keys.iter().cloned();
        job(match rng.u32(..6) {
            0 | 1 => self.set(rng),
            2 => command("DEL", keys),
            3 => command("EXISTS", keys),
            _ => command("MGET", keys),
        })
    }

    pub(super) fn set(&self, rng: &mut Rng) -> Line {
        let (keys, value) = (self.keys.iter().cloned(), rng.u32(..).to_string());
        command("MSET", keys.flat_map(|key| [key, value.clone()]))
    }

    pub(super) fn read(&self) -> Job {
        job(command("MGET", self.keys.clone()))
    }

    pub(super) fn check(&self, reply: &Value) -> Result<(), String> {
        let all = self.keys.len();
        let is_whole = match reply {
            Value::Integer(count) => [0, all as i64].contains(count),
            Value::List(values) => values.len() == all && values.iter().all(|it| *it == values[0]),
            _ => *reply == Value::ok(),
        };
        match is_whole {
            true => Ok(()),
            false => Err("a part of a command shows".to_owned()),
        }
    }
}

fn job(line: Line) -> Job {
    Job {
        request: Request::Command(line),
        purpose: Purpose::Flags,
    }
}
