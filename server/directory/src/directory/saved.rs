//! The form in which a node saves its directory across restarts.
//!
//! Only the owner of a parent prefix can sign the records below it, and only the root group those of
//! groups. Without a saved copy, a restart would hide healthy prefixes until those groups answer.
//!
//! ```text
//! file = head | (length varint | signed record | checksum u64)*
//! ```
//!
//! The node has verified these records before, so it checks only their checksums. That keeps the
//! start fast, and preserves the records whose authors have left their groups. The checksums are
//! seeded with the node's public key, so the file of another node is ignored.
//!
//! Invariant: a record follows those that entitle its author, so the part before any damage is a
//! valid directory.

use bailiwick_keyspace::codec::{Reader, put_bytes};
use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::record::{SignedRecord, Topic};
use super::store::Verdict;
use super::{Directory, Refusal, Store};
use crate::node_key::PublicKey;

/// The beginning of the file, with the version of its format.
const HEAD: &[u8] = b"bailiwick directory 1\n";
/// Number of records that are copied while writers are blocked.
const PAGE_RECORDS: usize = 1024;

/// Reason why a saved directory was not restored completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableRecords {
    #[error("the format is unknown")]
    Format,
    #[error("the file is damaged after {0} records, or belongs to another node")]
    Damaged(usize),
    #[error("the key of a node has been replaced")]
    ReplacedKey,
}

impl Directory {
    /// Encodes the signed records for the node with this key. Concurrent changes may be missing.
    pub fn save(&self, own: PublicKey) -> Vec<u8> {
        let (mut file, seed) = (HEAD.to_vec(), xxh3_64(own.bytes()));
        let mut last = None;
        loop {
            last = self.with_store(|store| put_page(store, last.as_ref(), seed, &mut file));
            if last.is_none() {
                return file;
            }
        }
    }

    /// Fills a new directory with the output of [`Directory::save`].
    ///
    /// # Errors
    /// Some or all records are unusable. Those before any damage are restored.
    pub fn restore(&self, file: &[u8], own: PublicKey) -> Result<(), UnusableRecords> {
        let mut reader = Reader::new(file.strip_prefix(HEAD).ok_or(UnusableRecords::Format)?);
        let (mut records, mut outcome) = (Vec::new(), Ok(()));
        let seed = xxh3_64(own.bytes());
        while outcome.is_ok() && !reader.is_done() {
            match take_record(&mut reader, seed) {
                Some(record) => records.push(record),
                None => outcome = Err(UnusableRecords::Damaged(records.len())),
            }
        }
        self.change(|writer| {
            // No other node would accept what the former key has signed.
            let conflict = Some(Verdict::Refused(Refusal::KeyConflict));
            if records
                .iter()
                .any(|it| writer.store.judge_early(it) == conflict)
            {
                return Err(UnusableRecords::ReplacedKey);
            }
            for record in records {
                writer.store.restore(&record);
                writer.show(record.record());
            }
            outcome
        })
    }
}

/// Appends a page of the records that follow a topic. Returns its last topic if there are more.
fn put_page(store: &Store, after: Option<&Topic>, seed: u64, file: &mut Vec<u8>) -> Option<Topic> {
    let mut last = None;
    for (count, record) in store.after(after).enumerate() {
        let topic = Some(record.topic());
        // The root group's records share a topic, so they must share a page.
        if count >= PAGE_RECORDS && topic != last {
            return last;
        }
        put_bytes(file, record.bytes());
        file.extend(xxh3_64_with_seed(record.bytes(), seed).to_le_bytes());
        last = topic;
    }
    None
}

fn take_record(reader: &mut Reader<'_>, seed: u64) -> Option<SignedRecord> {
    let bytes = reader.string().ok()?;
    let checksum = u64::from_le_bytes(reader.array().ok()?);
    let is_intact = checksum == xxh3_64_with_seed(bytes, seed);
    is_intact.then(|| SignedRecord::decode(Bytes::copy_from_slice(bytes)).ok())?
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::NodeId;

    use super::*;
    use crate::directory::Outcome;
    use crate::directory::keys::KeyPins;
    use crate::directory::store::RESTORED_ROUNDS;
    use crate::directory::testing::*;

    fn own() -> PublicKey {
        key(9).public()
    }

    fn restarted(before: &Directory) -> Directory {
        let after = directory();
        assert_eq!(after.restore(&before.save(own()), own()), Ok(()));
        after
    }

    #[test]
    fn all_records_return_even_if_their_authors_have_left() {
        let mut records = vec![prefix_record("a:", 1, Some(1), 1)];
        records.extend((0..PAGE_RECORDS).map(|n| prefix_record(format!("a:{n}:"), 1, Some(2), 4)));
        records.extend([group_record(1, 2, &[5], 1), group_record(0, 2, &[1, 2], 3)]);
        let before = directory_with(&records);
        let after = restarted(&before);
        assert_eq!(group_of(&after, "a:999:key"), 2);
        assert_eq!(after.counters().orphans, PAGE_RECORDS as u64);
        let digest = |store: &Store| store.digest().root();
        assert_eq!(after.with_store(digest), before.with_store(digest));
    }

    #[test]
    fn damage_loses_only_the_records_from_there_on() {
        let whole = directory_with(&[prefix_record("a:", 1, Some(1), 1)]).save(own());
        for at in HEAD.len()..whole.len() {
            let (torn, bent, mut flipped) = (directory(), directory(), whole.clone());
            flipped[at] ^= 0x10;
            assert!(bent.restore(&flipped, own()).is_err());
            let _ = torn.restore(&whole[..at], own());
            let kept = torn.save(own());
            assert_eq!(bent.save(own()), kept);
            assert!(whole.starts_with(&kept) && at - kept.len() < 200, "{at}");
        }
    }

    #[test]
    fn a_foreign_file_or_one_with_a_replaced_key_is_ignored() {
        let file = directory_with(&[]).save(own());
        let mut keys = KeyPins::new();
        keys.give(NodeId(4), key(44).public());
        let after = Directory::new(group(0, 1, &[1, 2, 3]), keys);
        assert_eq!(
            after.restore(&file[1..], own()),
            Err(UnusableRecords::Format)
        );
        assert_eq!(
            after.restore(&file, key(8).public()),
            Err(UnusableRecords::Damaged(0))
        );
        assert_eq!(
            after.restore(&file, own()),
            Err(UnusableRecords::ReplacedKey)
        );
        assert_eq!(after.counters().records, 0);
    }

    #[test]
    fn a_founder_may_skip_the_saved_root_members_only_shortly_after_the_start() {
        let before = directory_with(&[group_record(0, 3, &[4], 1)]);
        let (early, late) = (restarted(&before), restarted(&before));
        for _ in 0..2 * RESTORED_ROUNDS {
            early.grow_older();
            early.await_peers();
        }
        let present = group_record(0, 5, &[5], 1);
        let refused = Outcome::Waiting(Refusal::Author);
        assert_eq!(offer(&early, &group_record(0, 5, &[7], 7)), refused);
        assert_eq!(offer(&early, &present), Outcome::Fresh);
        assert_eq!(early.with_store(|store| store.root_history().len()), 1);
        assert_eq!(offer(&early, &group_record(0, 7, &[1], 1)), refused);
        (0..RESTORED_ROUNDS).for_each(|_| late.grow_older());
        assert_eq!(offer(&late, &present), refused);
    }
}
