//! [`FollowProgress`]: who is followed and how far. The root group logs it with every batch.

use std::collections::BTreeMap;

use bailiwick_directory::cluster_file::Address;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::hash_slot::slot_of;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::upstream::{BatchReader, Receipt};

use super::stale_keys::{DatabaseKey, StaleKeys};
use crate::rdb_input::shown_key;

const VERSION: u8 = 1;

/// Number of former masters that are remembered.
const FORMER_MAX: usize = 8;

/// Invariant: every command of a master before its position has been applied, or is in `parts`,
/// `queue` or the rest of the root group's receipt. No later one has been applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FollowProgress {
    /// The node that talks to the masters; 0 without a cluster.
    pub(super) node: u64,
    pub(super) masters: Vec<Master>,
    /// Masters that are followed no more. The setting `replicaof` does not return to them, which
    /// would erase all writes since the switch.
    pub(super) former: Vec<Address>,
    /// Index of the master that `parts` and `queue` come from.
    pub(super) sender: usize,
    /// The current batch of each group but the root group.
    pub(super) parts: BTreeMap<GroupId, Vec<u8>>,
    /// Commands that come after those.
    pub(super) queue: Vec<u8>,
    /// The last sequence that each of these groups has confirmed.
    pub(super) confirmed: BTreeMap<GroupId, u64>,
    /// Encoded after the rest, where builds of level 6 do not look.
    pub(super) switch: Switch,
}

/// What is known of the data since following, or a takeover, last ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Switch {
    /// It has never ended, or has begun again with unchanged data.
    #[default]
    None,
    /// It ended with data of this fingerprint.
    At(u64),
    /// The data has changed since, or may have.
    Changed,
}

/// A server that is followed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Master {
    /// Its address, and in a Redis Cluster those of its replicas.
    pub addresses: Vec<Address>,
    /// Bitmap of its hash slots; empty if it has all keys.
    pub(super) slots: Vec<u8>,
    /// `None` until a snapshot is loaded completely.
    pub(super) position: Option<StreamPosition>,
    /// True if the earlier data is gone, and the master's is not all there.
    pub(super) is_partial: bool,
    /// Number of commands that failed since the snapshot began.
    pub(super) failed: u64,
    /// The first of them, with its error; if there is none, the first skipped value.
    pub(super) first_failure: String,
    /// Number of values in the snapshot that were left out or rounded.
    pub(super) skipped: u64,
    /// Keys that have to be fetched again. Always empty below level 8.
    pub(super) stale: StaleKeys,
}

/// A place in a master's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StreamPosition {
    pub(super) replication_id: String,
    pub(super) offset: u64,
    /// The database that is selected there.
    pub(super) database: usize,
}

impl FollowProgress {
    /// Changes the masters. Positions are kept for the same slots, since the new server may be a
    /// promoted replica of the old one; PSYNC finds that out.
    pub(super) fn set_masters(&mut self, masters: Vec<Master>) {
        let old = std::mem::replace(&mut self.masters, masters);
        let is_same_layout = old
            .iter()
            .map(|it| &it.slots)
            .eq(self.masters.iter().map(|it| &it.slots));
        if let Some(address) = old.first().and_then(|it| it.addresses.first()) {
            self.former.retain(|former| former != address);
            self.former.insert(0, address.clone());
            self.former.truncate(FORMER_MAX);
        }
        for (at, new) in self.masters.iter_mut().enumerate() {
            if is_same_layout && old[at].loss().is_none() {
                *new = Master {
                    addresses: new.addresses.clone(),
                    ..old[at].clone()
                };
            } else {
                new.is_partial = old.iter().any(|it| it.defect().is_some());
            }
        }
    }

    /// Whether this server is or was followed.
    pub(super) fn knows(&self, address: &Address) -> bool {
        self.former.contains(address)
            || self.masters.iter().any(|it| it.addresses.contains(address))
    }

    /// Notes the commands of the sender that have failed, or whose keys have to be fetched again.
    pub(super) fn note_receipt(&mut self, receipt: &Receipt) {
        if let Some(master) = self.masters.get_mut(self.sender) {
            master.note_failures(receipt.failed, &receipt.error);
            let mut keys = BatchReader::new(&receipt.unmatched);
            while let Ok(Some(key)) = keys.read() {
                (master.stale).insert(DatabaseKey::new(key.database, key.args.arg(0)));
            }
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        put_varint(&mut out, self.node);
        put_list(&mut out, self.masters.iter(), |out, master| master.put(out));
        put_list(&mut out, self.former.iter(), put_address);
        put_varint(&mut out, self.sender as u64);
        put_list(&mut out, self.parts.iter(), |out, (group, part)| {
            put_varint(out, group.0.into());
            put_bytes(out, part);
        });
        put_bytes(&mut out, &self.queue);
        put_list(&mut out, self.confirmed.iter(), |out, (group, sequence)| {
            put_varint(out, group.0.into());
            put_varint(out, *sequence);
        });
        match self.switch {
            Switch::None => out.push(0),
            Switch::Changed => out.push(1),
            Switch::At(fingerprint) => {
                out.push(2);
                out.extend_from_slice(&fingerprint.to_le_bytes());
            }
        }
        if self.masters.iter().any(|it| !it.stale.is_empty()) {
            for master in &self.masters {
                put_list(&mut out, master.stale.iter(), |out, key| {
                    put_varint(out, key.database as u64);
                    put_bytes(out, &key.name);
                });
            }
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut match bytes {
            [] => return Ok(Self::default()),
            [VERSION, rest @ ..] => Reader::new(rest),
            [other, ..] => return Err(DecodeError::Version(*other)),
        };
        let mut progress = Self {
            node: reader.varint()?,
            masters: take_list(reader, Master::take)?,
            former: take_list(reader, take_address)?,
            sender: reader.length()?,
            parts: take_list(reader, |it| Ok((take_group(it)?, it.string()?.to_vec())))?,
            queue: reader.string()?.to_vec(),
            confirmed: take_list(reader, |it| Ok((take_group(it)?, it.varint()?)))?,
            switch: Switch::None,
        };
        if !reader.is_done() {
            progress.switch = match reader.array()? {
                [0] => Switch::None,
                [1] => Switch::Changed,
                [2] => Switch::At(u64::from_le_bytes(reader.array()?)),
                _ => return Err(DecodeError::Malformed(reader.at())),
            };
        } else if progress.masters.is_empty() && !progress.former.is_empty() {
            // A build of level 6 has made the switch, and took no fingerprint.
            progress.switch = Switch::Changed;
        }
        if !reader.is_done() {
            for master in &mut progress.masters {
                master.stale = take_list(reader, |it| {
                    Ok(DatabaseKey::new(it.length()?, it.string()?))
                })?;
            }
        }
        Ok(progress)
    }
}

impl Master {
    /// Creates a master that has all keys.
    #[must_use]
    pub fn at(address: Address) -> Self {
        Self {
            addresses: vec![address],
            ..Self::default()
        }
    }

    pub(super) fn note_failures(&mut self, count: u64, first: &str) {
        let before = self.failed;
        self.failed += count;
        if before == 0 && count > 0 {
            first.clone_into(&mut self.first_failure);
        }
        // One line each time the number has doubled.
        if before.checked_ilog2() != self.failed.checked_ilog2() {
            tracing::error!(
                failed = self.failed,
                error = first,
                "a command of Redis failed here; the data differs"
            );
        }
    }

    /// Whether the master's data is still to come, and the earlier data is untouched.
    pub(super) fn awaits_snapshot(&self) -> bool {
        self.position.is_none() && !self.is_partial
    }

    /// Whether a key belongs to the hash slots of this master.
    pub fn serves(&self, key: &[u8]) -> bool {
        let slot = usize::from(slot_of(key));
        self.slots
            .get(slot / 8)
            .is_none_or(|bits| (bits >> (slot % 8)) & 1 == 1)
    }

    /// Describes the data that only a new snapshot can bring.
    pub(super) fn loss(&self) -> Option<String> {
        let (failed, skipped, first) = (self.failed, self.skipped, &self.first_failure);
        if failed > 0 {
            return Some(format!("{failed} commands failed, the first was {first}"));
        }
        // Earlier versions log only the number.
        let first = if first.is_empty() {
            "the log names them"
        } else {
            first
        };
        (skipped > 0).then(|| format!("{skipped} values were skipped or changed ({first})"))
    }

    /// Returns the reason why the data here is no copy of the master's at any time.
    pub(super) fn defect(&self) -> Option<String> {
        let pending = match self.stale.iter().next() {
            Some(key) => Some(format!(
                "{} has yet to be fetched again",
                shown_key(&key.name)
            )),
            None => self
                .is_partial
                .then(|| "the data was not loaded completely".to_owned()),
        };
        self.loss().or(pending)
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_list(out, self.addresses.iter(), put_address);
        put_bytes(out, &self.slots);
        put_list(out, self.position.iter(), |out, position| {
            put_bytes(out, position.replication_id.as_bytes());
            put_varint(out, position.offset);
            put_varint(out, position.database as u64);
        });
        put_varint(out, self.is_partial.into());
        put_varint(out, self.failed);
        put_bytes(out, self.first_failure.as_bytes());
        put_varint(out, self.skipped);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            addresses: take_list(reader, take_address)?,
            slots: reader.string()?.to_vec(),
            position: match reader.varint()? {
                0 => None,
                _ => Some(StreamPosition {
                    replication_id: take_text(reader)?,
                    offset: reader.varint()?,
                    database: reader.length()?,
                }),
            },
            is_partial: reader.varint()? > 0,
            failed: reader.varint()?,
            first_failure: take_text(reader)?,
            skipped: reader.varint()?,
            stale: StaleKeys::default(),
        })
    }
}

fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl ExactSizeIterator<Item = T>,
    put: fn(&mut Vec<u8>, T),
) {
    put_varint(out, items.len() as u64);
    items.for_each(|item| put(out, item));
}

fn take_list<T, L: FromIterator<T>>(
    reader: &mut Reader<'_>,
    take: fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<L, DecodeError> {
    (0..reader.varint()?).map(|_| take(reader)).collect()
}

fn put_address(out: &mut Vec<u8>, address: &Address) {
    put_bytes(out, address.to_string().as_bytes());
}

fn take_address(reader: &mut Reader<'_>) -> Result<Address, DecodeError> {
    take_text(reader)?
        .parse()
        .map_err(|_| DecodeError::Malformed(reader.at()))
}

fn take_text(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    Ok(String::from_utf8_lossy(reader.string()?).into_owned())
}

pub(super) fn take_group(reader: &mut Reader<'_>) -> Result<GroupId, DecodeError> {
    let id = u32::try_from(reader.varint()?);
    id.map(GroupId)
        .map_err(|_| DecodeError::Malformed(reader.at()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_read_back_whole_or_not_at_all() {
        let master = Master {
            addresses: vec!["[::1]:7000".parse().unwrap()],
            slots: vec![3],
            position: Some(StreamPosition {
                replication_id: "id".to_owned(),
                offset: 1 << 40,
                database: 5,
            }),
            is_partial: true,
            failed: 2,
            first_failure: "why".to_owned(),
            skipped: 4,
            stale: StaleKeys::default(),
        };
        let progress = FollowProgress {
            node: 7,
            masters: vec![master, Master::default()],
            former: vec!["old:1".parse().unwrap()],
            sender: 1,
            parts: [(GroupId(2), vec![1, 2])].into(),
            queue: vec![9],
            confirmed: [(GroupId(2), 300)].into(),
            switch: Switch::At(u64::MAX),
        };
        let bytes = progress.encode();
        assert_eq!(FollowProgress::decode(&bytes), Ok(progress));
        let len_of_level_6 = bytes.len() - 9;
        for len in (1..bytes.len()).filter(|len| *len != len_of_level_6) {
            assert!(FollowProgress::decode(&bytes[..len]).is_err(), "{len}");
        }
    }

    #[test]
    fn after_a_switch_by_a_build_of_level_6_the_data_counts_as_changed() {
        let mut progress = FollowProgress::default();
        let following = vec![Master::at("old:1".parse().unwrap())];
        for (masters, expected) in [(following, Switch::None), (Vec::new(), Switch::Changed)] {
            progress.set_masters(masters);
            let mut bytes = progress.encode();
            bytes.pop();
            assert_eq!(FollowProgress::decode(&bytes).unwrap().switch, expected);
        }
    }
}
