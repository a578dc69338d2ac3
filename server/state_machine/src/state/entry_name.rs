//! The name by which an operator refers to a log entry, and what the entry holds.
//!
//! A name is the entry's index and its random seed. So it is the same on all replicas, and fits no
//! entry of another group or cluster, nor one that has yet to be written.

use std::fmt;
use std::str::FromStr;

use bailiwick_ids::LogIndex;
use bailiwick_keyspace::codec::DecodeError;

use super::decode_head;
use super::entry::ItemReader;
use crate::commands;

/// The name of a log entry, written as `4711-9f3ac0de12345678`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryName {
    pub index: LogIndex,
    pub seed: u64,
}

impl EntryName {
    /// The name of the entry at `index`; `None` if it is malformed.
    #[must_use]
    pub fn of(index: LogIndex, entry: &[u8]) -> Option<Self> {
        let seed = decode_head(entry).ok()?.seed;
        Some(Self { index, seed })
    }
}

impl fmt::Display for EntryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.index.0, self.seed)
    }
}

impl FromStr for EntryName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let parts = text.split_once('-').filter(|(_, seed)| seed.len() == 16);
        let (index, seed) = parts.ok_or(())?;
        Ok(Self {
            index: LogIndex(index.parse().map_err(drop)?),
            seed: u64::from_str_radix(seed, 16).map_err(drop)?,
        })
    }
}

/// The names of the commands in an entry, each once, separated by spaces. Keys and values are left
/// out, since this is for the node's log.
#[must_use]
pub fn commands_of(entry: &[u8]) -> String {
    let mut names = Vec::new();
    // What precedes an error is still of use.
    let _ = collect_names(entry, &mut names);
    names.join(" ")
}

fn collect_names(entry: &[u8], names: &mut Vec<&'static str>) -> Result<(), DecodeError> {
    let (_, mut reader) = ItemReader::of_entry(entry)?;
    while reader.next_proposal()?.is_some() {
        while let Some(item) = reader.next_item()? {
            for args in item.calls().map(|call| reader.args(call)) {
                let known = (!args.is_empty()).then(|| commands::lookup_logged(args).ok());
                let name = known.flatten().map_or("unknown", |command| command.name);
                if !names.contains(&name) {
                    names.push(name);
                }
            }
            reader.forget_args();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_reads_back_and_a_cut_one_is_refused() {
        let (index, seed) = (LogIndex(12), 0xab);
        let name = EntryName { index, seed };
        assert_eq!(name.to_string(), "12-00000000000000ab");
        assert_eq!(name.to_string().parse(), Ok(name));
        for wrong in ["", "12", "12-00000000000000a", "x-00000000000000ab"] {
            assert_eq!(wrong.parse::<EntryName>(), Err(()), "{wrong}");
        }
    }
}
