//! What a replica gets for the commands of sketches.

use super::rules::Executed;

impl Executed<'_> {
    /// Records the effect of a command on a sketch that has succeeded.
    pub(super) fn sketch(&self) {
        match self.command.name {
            // Redis has other random numbers, and compresses a t-digest at other times.
            "topk.add" | "topk.incrby" | "tdigest.add" | "tdigest.merge" => {
                self.value(self.args.arg(1))
            }
            _ => self.unchanged(),
        }
    }
}
