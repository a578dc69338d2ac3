//! What has to hold of the keys at the end: each piece of the log is there once (*not lost*, *applied
//! once*), and the history is linearizable per key.

use bailiwick_workloads::history::{Operation, Outcome, Reply};

use super::{ELEMENTS, LOG, STEADY, SingleGroup};
use crate::cluster::Simulation;

/// Keys and elements that clients use, apart from pairs.
const KEYS: [&str; 6] = [STEADY, LOG, "count:0", "count:1", "text:0", "text:1"];

impl<C: SingleGroup> Simulation<C> {
    /// Reads each key through one of the `served` clients, and checks that all were told the truth.
    pub(in crate::cluster) fn check_keys(&mut self, served: impl Fn(&Self) -> Vec<usize>) {
        for key in KEYS.into_iter().chain(ELEMENTS) {
            self.insist(&format!("a read of {key}"), |simulation| {
                let clients = served(simulation);
                let client = clients[simulation.rng.usize(..clients.len())];
                simulation.read(client, key);
                Some(client)
            });
        }
        // After a power cut that lost writes, the replies to clients need not hold.
        if self.violation.is_none()
            && !self.has_forgotten
            && let Err(violation) = self.check_log()
        {
            return self.fail(violation);
        }
        self.check_history();
    }

    /// Checks that each piece with an acknowledged append is in the log once, one with an unknown
    /// outcome at most once, and one that was refused not at all.
    fn check_log(&self) -> Result<(), String> {
        let records = || {
            self.history
                .records()
                .iter()
                .filter(|record| record.key == LOG)
        };
        let last = records().rev().find_map(|record| match &record.outcome {
            Outcome::Answered(Reply::Value(value)) => Some(value.clone().unwrap_or_default()),
            _ => None,
        });
        let text = String::from_utf8(last.unwrap_or_default()).map_err(|e| e.to_string())?;
        for record in records() {
            let Operation::Append(piece) = &record.operation else {
                continue;
            };
            let piece = String::from_utf8_lossy(piece);
            let times = text.matches(&*piece).count();
            let is_right = match record.outcome {
                Outcome::Answered(_) => times == 1,
                Outcome::Refused => times == 0,
                Outcome::Unknown => times <= 1,
            };
            if !is_right {
                return Err(format!("{record}, and is in the log {times} times"));
            }
        }
        Ok(())
    }
}
