//! Decoding of entries, and of the heads of proposals sent by peers.

use std::ops::Range;

use bailiwick_frame::{ArgRange, Args, Protocol};
use bailiwick_keyspace::codec::{DecodeError, Reader};
use bailiwick_keyspace::{Keyspace, LOOK_AHEAD, WatchState};
use bailiwick_replication::{ConfigurationId, GroupId, Level, LogIndex};

use super::super::Member;
use super::{
    AUTHOR, COMMAND, DIGEST, ENTRY_VERSION, EVICT, EXPIRE, EntryHead, GENESIS, MAX_OPEN_PROPOSALS,
    Origin, PROPOSAL_HEAD_BYTES, PROXIED_COMMAND, PROXIED_TRANSACTION, ProxiedStep, REFUSE_GROWTH,
    SEAL, STEP_ANSWERED, STEP_COMMAND, TRANSACTION, Watched,
};
use crate::configuration::take_members;

/// The last version without floors and lengths.
const VERSION_1: u8 = 1;
/// The last version without group numbers in the log.
const VERSION_2: u8 = 2;

/// Receives the items of an entry in order.
pub trait EntryVisitor {
    /// Start of a proposal. Returns false to skip its items.
    fn proposal(&mut self, origin: Origin, sequence: u64, floor: u64) -> bool;
    /// A command.
    fn command(&mut self, database: usize, args: Args<'_>);
    /// A transaction with its watches and commands.
    fn transaction(&mut self, watched: &[Watched], commands: &[(usize, Args<'_>)]);
    /// A command whose reply is kept.
    fn proxied(&mut self, protocol: Protocol, database: usize, args: Args<'_>);
    /// A transaction whose reply is kept.
    fn proxied_transaction(
        &mut self,
        protocol: Protocol,
        watched: &[Watched],
        steps: &[ProxiedStep<'_>],
    );
    /// Memory is short: refuses proxied commands of this entry that need some.
    fn refuse_growth(&mut self);
    /// Author of the following items of this proposal: a client of its node, or 0 for none.
    fn author(&mut self, number: u64);
    /// The removal of expired keys.
    fn expire(&mut self, limit: u64);
    /// The removal of a key to make room.
    fn evict(&mut self, database: usize, key: &[u8]);
    /// The beginning of the group's log.
    fn genesis(&mut self, databases: usize, hash_seed: u64, group: GroupId);
    /// Start of the group's next configuration.
    fn seal(&mut self, configuration: ConfigurationId, members: &[Member]);
    /// Digest of the state right after the entry at `index`.
    fn digest(&mut self, index: LogIndex, digest: u64);
    /// The keyspace in which the keys of the next items are to be prefetched, if any.
    fn keyspace(&self) -> Option<&Keyspace> {
        None
    }
}

/// The head of a proposal, which precedes its items.
///
/// Invariants: `floor < sequence <= floor + MAX_OPEN_PROPOSALS`, `items <= items_bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProposalHead {
    /// The node that proposes.
    pub origin: Origin,
    /// Number of this proposal, counted from 1 by its origin.
    pub sequence: u64,
    /// All proposals of the origin up to this one are finished.
    pub floor: u64,
    pub items: u32,
    /// Size of the items in bytes.
    pub items_bytes: u32,
}

/// Decodes the head of an entry.
pub fn decode_head(entry: &[u8]) -> Result<EntryHead, DecodeError> {
    Ok(entry_head(&mut Reader::new(entry))?.1)
}

/// Decodes the head of the proposal at the start of `bytes`. The items may be missing.
pub fn decode_proposal_head(bytes: &[u8]) -> Result<ProposalHead, DecodeError> {
    proposal_head(&mut Reader::new(bytes))
}

/// Splits encoded proposals without decoding their items. Ends after the first error.
#[must_use]
pub fn split_proposals(bytes: &[u8]) -> Proposals<'_> {
    Proposals {
        reader: Reader::new(bytes),
    }
}

/// Returns the heads of an entry's proposals, as far as they can be read.
pub fn proposals_of(entry: &[u8]) -> impl Iterator<Item = ProposalHead> {
    let mut reader = Reader::new(entry);
    let has_heads = entry_head(&mut reader).is_ok_and(|(version, _)| version > VERSION_1);
    let proposals = has_heads
        .then_some(Proposals { reader })
        .into_iter()
        .flatten();
    proposals.map_while(|proposal| Some(proposal.ok()?.0))
}

/// Iterator over encoded proposals, each with its head and all of its bytes.
pub struct Proposals<'a> {
    reader: Reader<'a>,
}

impl<'a> Proposals<'a> {
    fn take(&mut self) -> Result<(ProposalHead, &'a [u8]), DecodeError> {
        let start = self.reader.at();
        let head = proposal_head(&mut self.reader)?;
        let items = self.reader.range(head.items_bytes as usize)?;
        Ok((head, &self.reader.bytes()[start..items.end]))
    }
}

impl<'a> Iterator for Proposals<'a> {
    type Item = Result<(ProposalHead, &'a [u8]), DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.reader.is_done() {
            return None;
        }
        let taken = self.take();
        if taken.is_err() {
            self.reader = Reader::new(&[]);
        }
        Some(taken)
    }
}

/// Whether an entry ends a configuration. A SEAL is the only item of its entry, so only the first
/// one is checked.
#[must_use]
pub fn is_seal(entry: &[u8]) -> bool {
    const ENTRY_HEAD_BYTES: usize = 1 + 8 + 8;
    let first_item = entry.get(ENTRY_HEAD_BYTES + PROPOSAL_HEAD_BYTES);
    entry.first() > Some(&VERSION_1) && first_item == Some(&SEAL)
}

/// Commands by which groups transfer prefixes to each other.
const ORDERS: [&[u8]; 16] = [
    b"_ABORT",
    b"_COMMIT",
    b"_DELEGATE",
    b"_DEPART",
    b"_DROP",
    b"_FOUNDED",
    b"_FREEZE",
    b"_GROUP",
    b"_LEAVE",
    b"_MEMBERS",
    b"_MOVE",
    b"_NODEFORGET",
    b"_NODEJOIN",
    b"_RECLAIM",
    b"_SETTLE",
    b"_THAW",
];

/// Whether other groups may rely on this entry, as on one by which a prefix is taken over: the old
/// owner removes the keys afterwards. May be true for other entries as well.
#[must_use]
pub fn may_bind_groups(entry: &[u8]) -> bool {
    let names = memchr::memchr_iter(b'_', entry);
    names
        .map(|at| &entry[at..])
        .any(|rest| ORDERS.iter().any(|order| rest.starts_with(order)))
}

/// Decodes an entry and passes its items to `visitor` one by one.
pub fn decode(entry: &[u8], visitor: &mut impl EntryVisitor) -> Result<(), DecodeError> {
    if u32::try_from(entry.len()).is_err() {
        // Positions of arguments have 32 bits; the log accepts no entry of this size.
        return Err(DecodeError::Malformed(0));
    }
    let mut reader = Reader::new(entry);
    let (version, _) = entry_head(&mut reader)?;
    let mut ranges = Vec::new();
    while !reader.is_done() {
        if version == VERSION_1 {
            proposal_of_version_1(&mut reader, visitor, &mut ranges)?;
            continue;
        }
        proposal(&mut reader, version, visitor, &mut ranges)?;
    }
    Ok(())
}

/// Decodes a proposal as sent between nodes and passes its items to `visitor` one by one.
pub fn decode_proposal(bytes: &[u8], visitor: &mut impl EntryVisitor) -> Result<(), DecodeError> {
    if u32::try_from(bytes.len()).is_err() {
        return Err(DecodeError::Malformed(0));
    }
    let mut reader = Reader::new(bytes);
    proposal(&mut reader, ENTRY_VERSION, visitor, &mut Vec::new())?;
    if reader.is_done() {
        Ok(())
    } else {
        Err(DecodeError::Malformed(reader.at()))
    }
}

fn proposal(
    reader: &mut Reader<'_>,
    version: u8,
    visitor: &mut impl EntryVisitor,
    ranges: &mut Vec<ArgRange>,
) -> Result<(), DecodeError> {
    let head = proposal_head(reader)?;
    let mut items = reader.limited(head.items_bytes as usize)?;
    if !visitor.proposal(head.origin, head.sequence, head.floor) {
        return Ok(());
    }
    for at in 0..head.items as usize {
        if at % LOOK_AHEAD == 0
            && head.items > 1
            && let Some(keyspace) = visitor.keyspace()
        {
            let mut ahead = items.clone();
            keyspace.prefetch(std::iter::from_fn(|| likely_key(&mut ahead)));
        }
        item(&mut items, version, visitor, ranges)?;
    }
    if items.is_done() {
        Ok(())
    } else {
        Err(DecodeError::Malformed(items.at()))
    }
}

/// Skips a command, and returns its database and the argument that is most likely a key. `None` at
/// any other item.
fn likely_key<'a>(reader: &mut Reader<'a>) -> Option<(usize, &'a [u8])> {
    match reader.array().ok()? {
        [COMMAND] => {}
        [PROXIED_COMMAND] => _ = protocol(reader).ok()?,
        _ => return None,
    }
    let (database, mut key) = (reader.length().ok()?, &[][..]);
    for at in 0..reader.length().ok()? {
        let argument = reader.string().ok()?;
        if at == 1 {
            key = argument;
        }
    }
    Some((database, key))
}

fn entry_head(reader: &mut Reader<'_>) -> Result<(u8, EntryHead), DecodeError> {
    let [version] = reader.array()?;
    if !(VERSION_1..=ENTRY_VERSION).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    let time_ms = i64::from_le_bytes(reader.array()?);
    let seed = u64::from_le_bytes(reader.array()?);
    let head = EntryHead {
        level: Level(version).max(Level::V5),
        time_ms,
        seed,
    };
    Ok((version, head))
}

fn proposal_head(reader: &mut Reader<'_>) -> Result<ProposalHead, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let head = ProposalHead {
        origin: origin(reader)?,
        sequence: u64::from_le_bytes(reader.array()?),
        floor: u64::from_le_bytes(reader.array()?),
        items: u32::from_le_bytes(reader.array()?),
        items_bytes: u32::from_le_bytes(reader.array()?),
    };
    let open = head.sequence.checked_sub(head.floor);
    let is_open = open.is_some_and(|open| (1..=MAX_OPEN_PROPOSALS).contains(&open));
    if !is_open || head.items > head.items_bytes {
        return Err(malformed);
    }
    Ok(head)
}

fn origin(reader: &mut Reader<'_>) -> Result<Origin, DecodeError> {
    Ok(Origin {
        node: u32::from_le_bytes(reader.array()?),
        incarnation: u64::from_le_bytes(reader.array()?),
    })
}

fn proposal_of_version_1(
    reader: &mut Reader<'_>,
    visitor: &mut impl EntryVisitor,
    ranges: &mut Vec<ArgRange>,
) -> Result<(), DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let origin = origin(reader)?;
    let floor = u64::from_le_bytes(reader.array()?);
    let sequence = floor.checked_add(1).ok_or(malformed)?;
    let items = u32::from_le_bytes(reader.array()?);
    let wanted = visitor.proposal(origin, sequence, floor);
    for _ in 0..items {
        // Without a length, items can only be skipped by decoding them.
        if wanted {
            item(reader, VERSION_1, visitor, ranges)?;
        } else {
            item(reader, VERSION_1, &mut Skip, ranges)?;
        }
    }
    Ok(())
}

fn item(
    reader: &mut Reader<'_>,
    version: u8,
    visitor: &mut impl EntryVisitor,
    ranges: &mut Vec<ArgRange>,
) -> Result<(), DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let [tag] = reader.array()?;
    match tag {
        COMMAND => {
            ranges.clear();
            let database = body(reader, ranges)?;
            visitor.command(database, Args::new(reader.bytes(), ranges));
        }
        TRANSACTION => transaction(reader, visitor)?,
        PROXIED_COMMAND => {
            let protocol = protocol(reader)?;
            ranges.clear();
            let database = body(reader, ranges)?;
            visitor.proxied(protocol, database, Args::new(reader.bytes(), ranges));
        }
        PROXIED_TRANSACTION => proxied_transaction(reader, visitor)?,
        REFUSE_GROWTH => visitor.refuse_growth(),
        AUTHOR => visitor.author(reader.varint()?),
        EXPIRE => visitor.expire(reader.varint()?),
        EVICT => {
            let database = reader.length()?;
            visitor.evict(database, reader.string()?);
        }
        GENESIS => {
            let databases = reader.length()?;
            let hash_seed = reader.varint()?;
            let group = if version <= VERSION_2 {
                0
            } else {
                u32::try_from(reader.varint()?).map_err(|_| malformed)?
            };
            visitor.genesis(databases, hash_seed, GroupId(group));
        }
        SEAL => {
            let (configuration, members) = take_members(reader)?;
            visitor.seal(configuration, &members);
        }
        DIGEST => {
            let index = LogIndex(reader.varint()?);
            visitor.digest(index, u64::from_le_bytes(reader.array()?));
        }
        _ => return Err(malformed),
    }
    Ok(())
}

fn transaction(
    reader: &mut Reader<'_>,
    visitor: &mut impl EntryVisitor,
) -> Result<(), DecodeError> {
    let watched = watched(reader)?;
    let mut ranges = Vec::new();
    let mut bodies = Vec::new();
    for _ in 0..reader.length()? {
        let first = ranges.len();
        let database = body(reader, &mut ranges)?;
        bodies.push((database, first..ranges.len()));
    }
    let commands: Vec<_> = bodies
        .into_iter()
        .map(|(database, range)| (database, Args::new(reader.bytes(), &ranges[range])))
        .collect();
    visitor.transaction(&watched, &commands);
    Ok(())
}

fn proxied_transaction(
    reader: &mut Reader<'_>,
    visitor: &mut impl EntryVisitor,
) -> Result<(), DecodeError> {
    /// The database of a command and the positions of its arguments, or the position of a reply.
    enum Body {
        Command(usize, Range<usize>),
        Answered(Range<usize>),
    }
    let protocol = protocol(reader)?;
    let watched = watched(reader)?;
    let mut ranges = Vec::new();
    let mut bodies = Vec::new();
    for _ in 0..reader.length()? {
        let malformed = DecodeError::Malformed(reader.at());
        match reader.array()? {
            [STEP_COMMAND] => {
                let first = ranges.len();
                let database = body(reader, &mut ranges)?;
                bodies.push(Body::Command(database, first..ranges.len()));
            }
            [STEP_ANSWERED] => {
                let len = reader.length()?;
                bodies.push(Body::Answered(reader.range(len)?));
            }
            _ => return Err(malformed),
        }
    }
    let steps = bodies.into_iter().map(|body| match body {
        Body::Command(database, range) => {
            ProxiedStep::Command(database, Args::new(reader.bytes(), &ranges[range]))
        }
        Body::Answered(range) => ProxiedStep::Answered(&reader.bytes()[range]),
    });
    let steps: Vec<_> = steps.collect();
    visitor.proxied_transaction(protocol, &watched, &steps);
    Ok(())
}

fn protocol(reader: &mut Reader<'_>) -> Result<Protocol, DecodeError> {
    match reader.array()? {
        [2] => Ok(Protocol::Resp2),
        [3] => Ok(Protocol::Resp3),
        _ => Err(DecodeError::Malformed(reader.at() - 1)),
    }
}

fn watched(reader: &mut Reader<'_>) -> Result<Vec<Watched>, DecodeError> {
    let mut watched = Vec::new();
    for _ in 0..reader.length()? {
        let database = reader.length()?;
        let key = reader.string()?.to_vec();
        let state = WatchState(reader.varint()?);
        watched.push(Watched {
            database,
            key,
            state,
        });
    }
    Ok(watched)
}

fn body(reader: &mut Reader<'_>, ranges: &mut Vec<ArgRange>) -> Result<usize, DecodeError> {
    let database = reader.length()?;
    for _ in 0..reader.length()? {
        let len = reader.length()?;
        let range = reader.range(len)?;
        ranges.push(ArgRange {
            start: range.start as u32,
            end: range.end as u32,
        });
    }
    Ok(database)
}

/// A visitor that accepts and ignores everything.
struct Skip;

impl EntryVisitor for Skip {
    fn proposal(&mut self, _: Origin, _: u64, _: u64) -> bool {
        false
    }
    fn command(&mut self, _: usize, _: Args<'_>) {}
    fn transaction(&mut self, _: &[Watched], _: &[(usize, Args<'_>)]) {}
    fn proxied(&mut self, _: Protocol, _: usize, _: Args<'_>) {}
    fn proxied_transaction(&mut self, _: Protocol, _: &[Watched], _: &[ProxiedStep<'_>]) {}
    fn refuse_growth(&mut self) {}
    fn author(&mut self, _: u64) {}
    fn expire(&mut self, _: u64) {}
    fn evict(&mut self, _: usize, _: &[u8]) {}
    fn genesis(&mut self, _: usize, _: u64, _: GroupId) {}
    fn seal(&mut self, _: ConfigurationId, _: &[Member]) {}
    fn digest(&mut self, _: LogIndex, _: u64) {}
}
