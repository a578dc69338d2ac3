//! The record beside a group's log: the state of consensus, and the members.
//!
//! Format, numbers little-endian: version u8 | configuration id u32 | begins after u64 | member
//! count u8, members (node u64, disk u64) | promise | accepted round | decided u64 | trimmed u64 |
//! end u64 | mark of the entry at `trimmed` u64 | source round | owed round | begins anew u8. A
//! ballot is a byte that says whether it is there, then configuration u32, number u32, priority
//! u32, member u64. Version 1 stops after the end of the log. Version 3 is the record of a retired
//! replica, and appends databases u32 | hash seed u64. Version 4 is that of a member that grants long
//! leases, and appends their maximum length u64 instead. The write-ahead log protects the bytes; a
//! record of a later version is refused.

use bailiwick_ids::Mark;
use bailiwick_ids::{Configuration, Member};
use omnipaxos::ballot_leader_election::Ballot;

use crate::{ConfigurationId, LogIndex, NodeId};

/// The highest version that this build writes; it reads all earlier ones, too.
const VERSION: u8 = 4;
/// The version with a shape.
const VERSION_3: u8 = 3;
/// The version without a shape.
const VERSION_2: u8 = 2;
/// The version that also lacks the four fields before the shape.
const VERSION_1: u8 = 1;
/// Upper limit that no group reaches.
const MAX_MEMBERS: usize = 16;

/// What all replicas of a group have in common from its first entry on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupShape {
    pub databases: u32,
    pub hash_seed: u64,
}

/// The record beside the log on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    pub(crate) configuration: Configuration,
    pub(crate) promise: Option<Ballot>,
    pub(crate) accepted_round: Option<Ballot>,
    pub(crate) decided: u64,
    pub(crate) trimmed: u64,
    pub(crate) end: u64,
    /// True if the record has the fields below. A build of the first level cannot read them, and a
    /// node may go back to it while the group has members that run it.
    pub(crate) has_marks: bool,
    /// Mark of the entry at `trimmed`.
    pub(crate) trimmed_mark: Mark,
    /// The latest round of a log from which decided entries were fetched.
    pub(crate) source_round: Option<Ballot>,
    /// Set if this member has lost entries that it may have voted for. It takes no part until it
    /// has adopted a log that was accepted in this round or later; if the round is 0, the latest
    /// that it can find.
    pub(crate) owes: Option<Ballot>,
    /// True if the log was discarded, and with it the previous checkpoints, whose files may still
    /// be there.
    pub(crate) begins_anew: bool,
    /// Set if the replica has given up its data in this configuration, of which it is no member.
    pub(crate) retired: Option<GroupShape>,
    /// No grant in this configuration was longer, in nanoseconds; 0 if all had the minimum length.
    pub(crate) longest_grant_ns: u64,
}

/// The reason why a record cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// The record was written by another version.
    #[error("the group's record has format {0}, this version reads up to {VERSION}")]
    Version(u8),
    /// The record is damaged.
    #[error("the group's record is malformed at byte {0}")]
    Malformed(usize),
}

impl Meta {
    /// The record of a new group, on a node that takes part from the first entry on, or on one that
    /// is no member yet (the default configuration).
    #[must_use]
    pub fn new(configuration: Configuration) -> Meta {
        Meta {
            configuration,
            ..Meta::default()
        }
    }

    /// The record for a log that a node has written by itself, up to `end`, and of which it is now
    /// the only member.
    #[must_use]
    pub fn of_only_member(member: Member, trimmed: LogIndex, end: LogIndex) -> Meta {
        assert!(trimmed <= end, "trimmed up to {trimmed} of {end}");
        let configuration = Configuration {
            id: ConfigurationId(1),
            members: vec![member],
            begins_after: LogIndex::ZERO,
        };
        Meta {
            configuration,
            decided: end.0,
            trimmed: trimmed.0,
            end: end.0,
            ..Meta::default()
        }
    }

    /// The record that replaces log and checkpoints of a replica which this configuration does not
    /// need. It keeps the replica out of all earlier ones.
    #[must_use]
    pub fn of_retired(configuration: Configuration, shape: GroupShape) -> Meta {
        Meta {
            configuration,
            has_marks: true,
            begins_anew: true,
            retired: Some(shape),
            ..Meta::default()
        }
    }

    /// The group's shape, if the replica has retired in this configuration.
    #[must_use]
    pub fn retired(&self) -> Option<GroupShape> {
        self.retired
    }

    /// The configuration.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// Entries up to this one are covered by checkpoints.
    #[must_use]
    pub fn trimmed(&self) -> LogIndex {
        LogIndex(self.trimmed)
    }

    /// The last entry of the log.
    #[must_use]
    pub fn end(&self) -> LogIndex {
        LogIndex(self.end)
    }

    /// The last entry that was known to be decided.
    #[must_use]
    pub fn decided(&self) -> LogIndex {
        LogIndex(self.decided)
    }

    /// Whether checkpoints found beside the log belong to a discarded one, and must not be loaded.
    #[must_use]
    pub fn begins_anew(&self) -> bool {
        self.begins_anew
    }

    /// The record to store when the log and its checkpoints are discarded: the member keeps its
    /// place in the group and its promise, and owes a log of this round.
    #[must_use]
    pub(crate) fn anew(&self, round: Option<Ballot>) -> Meta {
        Meta {
            configuration: self.configuration.clone(),
            promise: self.promise,
            owes: Some(round.unwrap_or_default()),
            begins_anew: true,
            has_marks: true,
            retired: self.retired,
            longest_grant_ns: self.longest_grant_ns,
            ..Meta::default()
        }
    }

    /// That record for a member whose own data is damaged; `None` if it has nobody to ask.
    #[must_use]
    pub fn for_refetch(&self) -> Option<Meta> {
        (self.configuration.members.len() > 1).then(|| self.anew(None))
    }

    /// Notes that this log is a copy, which may lack any number of entries and votes. Returns false
    /// if that changes nothing: the node has no say in the group, or nobody to ask.
    pub fn suspect(&mut self, node: NodeId) -> bool {
        let members = &self.configuration.members;
        let matters = members.len() > 1 && members.iter().any(|it| it.node == node);
        if matters {
            self.owes = Some(Ballot::default());
        }
        matters
    }

    /// Whether the group goes on in a later era without this member.
    pub(super) fn is_shut_out(&self) -> bool {
        let promised = self.promise.map(|ballot| ConfigurationId(ballot.config_id));
        promised.is_some_and(|promised| promised.era() > self.configuration.id.era())
    }

    /// Encodes the record.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let is_basic = !self.has_marks && self.owes.is_none() && !self.begins_anew;
        let version = match self.retired {
            Some(_) => VERSION_3,
            None if self.longest_grant_ns > 0 => VERSION,
            None if is_basic => VERSION_1,
            None => VERSION_2,
        };
        let mut out = vec![version];
        out.extend_from_slice(&self.configuration.id.0.to_le_bytes());
        out.extend_from_slice(&self.configuration.begins_after.0.to_le_bytes());
        out.push(self.configuration.members.len() as u8);
        for member in &self.configuration.members {
            out.extend_from_slice(&member.node.0.to_le_bytes());
            out.extend_from_slice(&member.disk.to_le_bytes());
        }
        put_ballot(&mut out, self.promise);
        put_ballot(&mut out, self.accepted_round);
        for number in [self.decided, self.trimmed, self.end] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        if version > VERSION_1 {
            out.extend_from_slice(&self.trimmed_mark.to_number().to_le_bytes());
            put_ballot(&mut out, self.source_round);
            put_ballot(&mut out, self.owes);
            out.push(u8::from(self.begins_anew));
        }
        if let Some(shape) = self.retired {
            out.extend_from_slice(&shape.databases.to_le_bytes());
            out.extend_from_slice(&shape.hash_seed.to_le_bytes());
        }
        if version == VERSION {
            out.extend_from_slice(&self.longest_grant_ns.to_le_bytes());
        }
        out
    }

    /// Decodes a record.
    pub fn decode(bytes: &[u8]) -> Result<Meta, MetaError> {
        let mut reader = MetaReader { bytes, at: 0 };
        let [version] = reader.array()?;
        if !(1..=VERSION).contains(&version) {
            return Err(MetaError::Version(version));
        }
        let id = ConfigurationId(u32::from_le_bytes(reader.array()?));
        let begins_after = LogIndex(reader.u64()?);
        let [count] = reader.array()?;
        if usize::from(count) > MAX_MEMBERS {
            return Err(MetaError::Malformed(reader.at - 1));
        }
        let mut members = Vec::new();
        for _ in 0..count {
            members.push(Member {
                node: NodeId(reader.u64()?),
                disk: reader.u64()?,
            });
        }
        let mut meta = Meta {
            configuration: Configuration {
                id,
                members,
                begins_after,
            },
            promise: reader.ballot()?,
            accepted_round: reader.ballot()?,
            decided: reader.u64()?,
            trimmed: reader.u64()?,
            end: reader.u64()?,
            ..Meta::default()
        };
        if version > VERSION_1 {
            meta.has_marks = true;
            meta.trimmed_mark = Mark::from_number(reader.u64()?);
            meta.source_round = reader.ballot()?;
            meta.owes = reader.ballot()?;
            let [begins_anew] = reader.array()?;
            meta.begins_anew = begins_anew != 0;
        }
        if version == VERSION {
            meta.longest_grant_ns = reader.u64()?;
        }
        if version == VERSION_3 {
            meta.retired = Some(GroupShape {
                databases: reader.u32()?,
                hash_seed: reader.u64()?,
            });
        }
        let is_sound = meta.trimmed <= meta.decided && meta.decided <= meta.end;
        if !is_sound || reader.at != bytes.len() {
            return Err(MetaError::Malformed(reader.at));
        }
        Ok(meta)
    }
}

/// A promise that belongs to a later era, which no ballot of an earlier one exceeds.
pub(super) fn promise_to(era: ConfigurationId) -> Ballot {
    Ballot::with(era.0, 0, 0, 0)
}

fn put_ballot(out: &mut Vec<u8>, ballot: Option<Ballot>) {
    out.push(u8::from(ballot.is_some()));
    if let Some(ballot) = ballot {
        for number in [ballot.config_id, ballot.n, ballot.priority] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&ballot.pid.to_le_bytes());
    }
}

struct MetaReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl MetaReader<'_> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], MetaError> {
        let (bytes, _) = self.bytes[self.at..]
            .split_first_chunk::<N>()
            .ok_or(MetaError::Malformed(self.at))?;
        self.at += N;
        Ok(*bytes)
    }

    fn u32(&mut self) -> Result<u32, MetaError> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    fn u64(&mut self) -> Result<u64, MetaError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    fn ballot(&mut self) -> Result<Option<Ballot>, MetaError> {
        let [is_there] = self.array()?;
        if is_there == 0 {
            return Ok(None);
        }
        Ok(Some(Ballot {
            config_id: self.u32()?,
            n: self.u32()?,
            priority: self.u32()?,
            pid: self.u64()?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Meta {
        let member = |node, disk| Member {
            node: NodeId(node),
            disk,
        };
        Meta {
            configuration: Configuration {
                id: ConfigurationId(3),
                members: vec![member(1, 11), member(2, 22), member(9, u64::MAX)],
                begins_after: LogIndex(70),
            },
            promise: Some(Ballot::with(3, 8, 1, 2)),
            accepted_round: None,
            decided: 80,
            trimmed: 50,
            end: 93,
            has_marks: true,
            trimmed_mark: Mark::Entry(7),
            source_round: Some(Ballot::with(3, 6, 1, 2)),
            owes: Some(Ballot::with(3, 7, 1, 9)),
            begins_anew: true,
            retired: None,
            longest_grant_ns: 0,
        }
    }

    #[test]
    fn a_record_reads_back_as_it_was_written() {
        let shape = GroupShape {
            databases: 16,
            hash_seed: u64::MAX,
        };
        let retired = Meta::of_retired(sample().configuration, shape);
        let far = Meta {
            longest_grant_ns: 550_000_000,
            ..sample()
        };
        for meta in [sample(), Meta::default(), retired, far] {
            assert_eq!(Meta::decode(&meta.encode()), Ok(meta));
        }
    }

    #[test]
    fn a_record_cut_short_or_of_another_version_is_refused() {
        let mut bytes = sample().encode();
        for len in 0..bytes.len() {
            assert!(Meta::decode(&bytes[..len]).is_err(), "{len} bytes");
        }
        assert_eq!(bytes[0], 2, "level 6 reads all but retired replicas");
        bytes[0] = 5;
        assert_eq!(Meta::decode(&bytes), Err(MetaError::Version(5)));
    }

    #[test]
    fn a_record_of_version_1_ends_behind_the_log() {
        let mut bytes = sample().encode();
        bytes[0] = 1;
        bytes.truncate(bytes.len() - 51);
        let expected = Meta {
            has_marks: false,
            trimmed_mark: Mark::Unknown,
            source_round: None,
            owes: None,
            begins_anew: false,
            ..sample()
        };
        assert_eq!(Meta::decode(&bytes), Ok(expected));
    }

    #[test]
    fn a_record_whose_indexes_contradict_each_other_is_refused() {
        let mut meta = sample();
        meta.trimmed = meta.decided + 1;
        assert!(Meta::decode(&meta.encode()).is_err());
    }
}
