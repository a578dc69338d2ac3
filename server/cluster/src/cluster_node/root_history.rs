//! [`RootHistory`]: the signed records that lead from the root group's first members to its present
//! ones, kept across restarts. No I/O, no clock.
//!
//! A directory without saved records trusts only the first members. After a restart of all nodes, one
//! of these signs the present members again. If they have all left and lost their data, none can, and
//! no record of any group or prefix would ever be believed. So each node keeps the records that they
//! signed in their time in a separate file, which builds of level 7 read as well.
//!
//! They are offered only to a directory that is still behind after `RECALL_NS`. A word of the
//! running nodes comes first, because it may skip members that are gone.
//!
//! ```text
//! file = (length u32 | signed record)*
//! ```
//!
//! Each record has its version and signature, and is checked like one from another node. So damage
//! only ends the history early.

use bailiwick_directory::directory::record::{Record, SignedRecord, Topic};
use bailiwick_directory::directory::{Directory, ROOT_GROUP, Store};
use bailiwick_replication::NodeId;
use bytes::Bytes;

/// Time from the start after which the kept records are offered, in nanoseconds. By then, any member
/// has stood in for a leader that is not believed.
const RECALL_NS: u64 = 3_000_000_000;
/// Time between two looks at the directory, in nanoseconds.
const LOOK_NS: u64 = 100_000_000;

/// What a node keeps of the root group's members.
pub struct RootHistory {
    own: NodeId,
    /// Each record of the root group behind the key of its author, the oldest first.
    kept: Vec<SignedRecord>,
    /// Time at which they are offered; `None` afterwards.
    recalls_at_ns: Option<u64>,
    looks_at_ns: u64,
}

impl RootHistory {
    /// Begins with the content of the file, which may be empty or damaged.
    #[must_use]
    pub fn new(own: NodeId, file: &[u8], now_ns: u64) -> Self {
        Self {
            own,
            kept: decode(file),
            recalls_at_ns: Some(now_ns + RECALL_NS),
            looks_at_ns: now_ns,
        }
    }

    /// Helps a directory that is behind, and follows one that is ahead. Returns the new content of
    /// the file, if there is one.
    pub fn turn(&mut self, directory: &Directory, now_ns: u64) -> Option<Vec<u8>> {
        if now_ns < self.looks_at_ns {
            return None;
        }
        self.looks_at_ns = now_ns + LOOK_NS;
        let known = directory.view().group(ROOT_GROUP)?.configuration;
        let is_behind = known < newest(&self.kept);
        if self.recalls_at_ns.take_if(|at| now_ns >= *at).is_some() && is_behind {
            for record in &self.kept {
                directory.offer(record.bytes().clone(), self.own);
            }
        }
        // The first members need no introduction, so most clusters never have the file.
        if known <= 1 || is_behind {
            return None;
        }
        let history = directory.with_store(history_in);
        let is_same =
            (history.iter().map(SignedRecord::bytes)).eq(self.kept.iter().map(SignedRecord::bytes));
        if is_same || history.is_empty() {
            return None;
        }
        self.kept = history;
        Some(encode(&self.kept))
    }
}

fn history_in(store: &Store) -> Vec<SignedRecord> {
    let with_key = |record: &SignedRecord| {
        let key = store.record(&Topic::Key(record.author()));
        key.into_iter().chain([record.clone()])
    };
    store.root_history().iter().flat_map(with_key).collect()
}

/// The configuration to which these records lead.
fn newest(records: &[SignedRecord]) -> u64 {
    let configurations = records.iter().filter_map(|it| match it.record() {
        Record::Group(group) => Some(group.configuration),
        _ => None,
    });
    configurations.max().unwrap_or(0)
}

fn encode(records: &[SignedRecord]) -> Vec<u8> {
    let mut file = Vec::new();
    for bytes in records.iter().map(SignedRecord::bytes) {
        file.extend((bytes.len() as u32).to_le_bytes());
        file.extend_from_slice(bytes);
    }
    file
}

fn decode(mut rest: &[u8]) -> Vec<SignedRecord> {
    let next = || {
        let (length, body) = rest.split_first_chunk()?;
        let (record, behind) = body.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        rest = behind;
        SignedRecord::decode(Bytes::copy_from_slice(record)).ok()
    };
    std::iter::from_fn(next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bailiwick_directory::directory::keys::KeyPins;
    use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord};
    use bailiwick_directory::node_key::NodeKey;

    const OWN: NodeId = NodeId(9);

    fn member(node: u8) -> DirectoryMember {
        DirectoryMember {
            node: NodeId(node.into()),
            disk: node.into(),
        }
    }

    fn root(configuration: u64, node: u8) -> GroupRecord {
        GroupRecord {
            id: ROOT_GROUP,
            name: "root".to_owned(),
            configuration,
            members: vec![member(node)],
            hash_seed: 0,
            databases: 1,
        }
    }

    fn started() -> Directory {
        Directory::new(root(0, 1), KeyPins::new())
    }

    fn sign(directory: &Directory, record: GroupRecord, author: u8) {
        let key = NodeKey::from_secret([author; 32]);
        for record in [Record::Key(key.public()), Record::Group(record)] {
            let signed = record.sign(member(author), &key).unwrap();
            directory.offer(signed.bytes().clone(), OWN);
        }
    }

    fn known(directory: &Directory) -> u64 {
        directory.view().group(ROOT_GROUP).unwrap().configuration
    }

    /// The file after the root group has gone from node 1 by node 2 to node 3.
    fn file() -> Vec<u8> {
        let (directory, mut history) = (started(), RootHistory::new(OWN, &[], 0));
        sign(&directory, root(1, 1), 1);
        assert_eq!(history.turn(&directory, 0), None);
        sign(&directory, root(3, 2), 1);
        sign(&directory, root(5, 3), 2);
        let file = history.turn(&directory, LOOK_NS).unwrap();
        assert_eq!(history.turn(&directory, 2 * LOOK_NS), None);
        file
    }

    #[test]
    fn members_that_are_gone_still_introduce_their_successors() {
        let (directory, mut history) = (started(), RootHistory::new(OWN, &file(), 0));
        assert_eq!(history.turn(&directory, 0), None);
        assert_eq!(known(&directory), 0);
        assert_eq!(history.turn(&directory, RECALL_NS), None);
        assert_eq!(known(&directory), 5);
    }

    #[test]
    fn a_history_that_ends_early_is_continued_and_not_kept() {
        let (directory, mut history) = (started(), RootHistory::new(OWN, &file(), 0));
        sign(&directory, root(3, 2), 1);
        assert_eq!(history.turn(&directory, 0), None);
        history.turn(&directory, RECALL_NS);
        assert_eq!(known(&directory), 5);
    }

    #[test]
    fn a_damaged_file_ends_the_history_early() {
        let whole = file();
        let mut bent = whole.clone();
        *bent.last_mut().unwrap() ^= 1;
        for file in [&whole[..whole.len() - 1], &bent] {
            let directory = started();
            RootHistory::new(OWN, file, 0).turn(&directory, RECALL_NS);
            assert_eq!(known(&directory), 3);
        }
    }
}
