//! What the coordinator of a transaction and its groups tell each other. These are arguments and
//! replies of the commands in `commands::cross_group`.

use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::{ClockOffset, WatchState};

use super::calls::CallField;
use super::{CallReply, PartCalls, PartItems, Priority, TimePin, TransactionId, VerdictRoom};

/// The longest loan, and the longest change of a group's lent keys, below level 8.
pub const MAX_LOAN_BYTES: usize = 16 << 20;

/// Size up to which the verdicts for the other participants go along with one.
const MAX_SHARED_BYTES: usize = 256 << 10;
/// First byte of a commit whose keys have a rule `WITHIN`.
const PRIVATE_COMMIT: u8 = 3;
/// Takes the place of `is_one_command` in the part of a batch, and is followed by its marks.
const BATCH: u8 = 2;
/// Tags of the optional fields at the end of a part.
const BEFORE_LOANS: u8 = 1;
const CALLS: u8 = 2;
const ROOM: u8 = 3;
const ITEMS: u8 = 4;

/// The encoded verdicts for the other participants.
type SharedVerdicts<'a> = Vec<(GroupId, &'a [u8])>;

/// What one group is to do in an attempt. Its keys and the words of its steps are further arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionPart<'a> {
    pub id: TransactionId,
    pub priority: Priority,
    /// The number of the group whose log decides.
    pub decider: u32,
    /// Time after which the groups settle the attempt without its coordinator.
    pub patience_ms: u64,
    /// The only database that the transaction uses, if there is such a one.
    pub database: Option<usize>,
    /// The database of each step, and the number of its words.
    pub steps: Vec<(usize, usize)>,
    /// Watched keys, each with its database and the state that this group has reported.
    pub watched: Vec<(usize, &'a [u8], WatchState)>,
    /// The last so many keys are lent to the decider.
    pub lent: usize,
    /// The size in bytes beyond which they are not.
    pub loan_bytes: usize,
    /// For the decider: all other groups.
    pub loans: Vec<Loan<'a>>,
    /// For the decider: a group that has lent keys is short of memory.
    pub lacks_memory: bool,
    /// True if the steps are pieces of one command, so that the error of one is that of the part.
    pub is_one_command: bool,
    /// For a part about all keys of the group: the encoded share that the group must still have.
    pub whole_group: Option<&'a [u8]>,
    /// The version of the policies by which the decider was chosen; 0 if no rule had a say.
    pub policies: u64,
    /// For a decider that has reported [`PartReport::UnknownDelay`]: the time in that report.
    pub before_loans_ms: Option<i64>,
    /// From level 8: set if the steps belong to independent requests, the items of a batch.
    pub batch: Option<BatchMarks<'a>>,
    /// From level 8: set if large values are to stay in their groups.
    pub calls: Option<PartCalls>,
    /// From level 9: set for a decider that borrows, and for a participant that is to promise room.
    pub room: Option<VerdictRoom>,
    /// From level 9: set for a batch that may change the keys of feeds, or calls awaited keys.
    pub items: Option<PartItems>,
}

/// What the coordinator knows about a batch: a byte of flags for each step and each key of a part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchMarks<'a> {
    pub steps: &'a [u8],
    pub keys: &'a [u8],
}

impl BatchMarks<'_> {
    /// The step is the last of its item in this group.
    pub const ENDS_ITEM: u8 = 1;
    /// The step only reads, and the batch never writes its keys.
    pub const IN_PLACE: u8 = 2;
    /// The key is needed in the scratch keyspace.
    pub const COPIED: u8 = 1;
    /// One item may write the key, and a later one of the same connection use it. Only level 8 needs this.
    pub const REUSED: u8 = 2;
    /// Each connection that may use the key has only one item.
    pub const UNPIPELINED: u8 = 4;
}

/// A participant, and the keys that it has lent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loan<'a> {
    pub group: GroupId,
    pub keys: Vec<&'a [u8]>,
    pub values: &'a [u8],
}

/// A group's answer to its part. It follows the replies of the steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartReport<'a> {
    /// The steps have run; their writes are locked away, if there are any.
    Ready {
        /// The values of the lent keys.
        values: &'a [u8],
        /// Of a part that only reads: stays the same while none of its keys is written.
        versions: u64,
        lacks_memory: bool,
        /// True if clients have to wait until it has applied the verdict; never below level 8.
        is_release_awaited: bool,
        /// One for each call.
        replies: Vec<CallReply>,
    },
    /// The transaction is committed. Has an encoded [`Verdict`] for each [`Loan`].
    Committed(Vec<&'a [u8]>),
    /// This key is locked, or reserved for an older transaction.
    Conflict(&'a [u8]),
    /// A watched key has changed.
    Changed,
    /// The steps use these keys, too.
    Missing(Vec<&'a [u8]>),
    /// The lent keys, or what the steps make of them, exceed the limit.
    TooLarge,
    /// A participant has given up waiting for this attempt, or a key was written after the time that
    /// its scripts would read.
    Aborted,
    /// The group no longer has the share that a part about all its keys expects.
    Outdated,
    /// From level 8: a loan is late, or its lender's time is behind. Has the decider's steady time,
    /// which bounds the delay of the next attempt's loans.
    UnknownDelay(i64),
    /// The items that use these keys have to run outside their batch.
    /// Without keys, also for a lone transaction: functions are held.
    Excluded(Vec<&'a [u8]>),
    /// The values of these lent keys exceed [`PartCalls::value_bytes`].
    Large(Vec<&'a [u8]>),
    /// From level 9: waiters use these keys, and can be served between the items only if all are called.
    Awaited(Vec<&'a [u8]>),
    /// The steps have not made the predicted calls.
    Mismatch { lacks_memory: bool },
    /// A script lists the keys of all groups.
    NeedsAllKeys,
    /// The script of this step was undone with this error, after calls that write.
    Undone { step: usize, error: &'a [u8] },
    /// The keys are firmly reserved. From level 9, the group adds its clock offset.
    Held(TimePin, Option<ClockOffset>),
    /// Some verdicts are too long for the [room](VerdictRoom::promised). Has the size of each of these, and 0
    /// for the others.
    NeedsRoom(Vec<usize>),
}

/// How an attempt ends for a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// With the changes of the lent keys.
    Commit(&'a [u8]),
    /// Another attempt follows, for which the keys are reserved. A firm reservation also keeps
    /// commands of one group away.
    Retry { is_firm: bool },
    /// The transaction with this priority makes no more attempts.
    Abort(Priority),
}

fn put_all(out: &mut Vec<u8>, strings: &[&[u8]]) {
    put_varint(out, strings.len() as u64);
    strings.iter().for_each(|it| put_bytes(out, it));
}

/// Reads a number of items, and these.
pub(super) fn take_list<'a, T, C: FromIterator<T>>(
    reader: &mut Reader<'a>,
    mut take: impl FnMut(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<C, DecodeError> {
    (0..reader.varint()?).map(|_| take(reader)).collect()
}

pub(super) fn take_group(reader: &mut Reader<'_>) -> Result<GroupId, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    Ok(GroupId(reader.varint()?.try_into().map_err(|_| malformed)?))
}

/// Decodes all of `bytes`.
pub(super) fn decode<'a, T>(
    bytes: &'a [u8],
    take: impl FnOnce(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Option<T> {
    let mut reader = Reader::new(bytes);
    take(&mut reader).ok().filter(|_| reader.is_done())
}

impl<'a> TransactionPart<'a> {
    /// Encodes it as an argument.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        let out = &mut bytes;
        self.id.put(out);
        self.priority.put(out);
        put_varint(out, self.decider.into());
        put_varint(out, self.patience_ms);
        let database = self.database.map_or(0, |it| it + 1);
        let steps = self.steps.iter().flat_map(|it| [it.0, it.1]);
        for number in [database, self.steps.len()].into_iter().chain(steps) {
            put_varint(out, number as u64);
        }
        put_varint(out, self.watched.len() as u64);
        for (database, key, state) in &self.watched {
            put_varint(out, *database as u64);
            put_bytes(out, key);
            put_varint(out, state.0);
        }
        for number in [self.lent, self.loan_bytes, self.loans.len()] {
            put_varint(out, number as u64);
        }
        for loan in &self.loans {
            put_varint(out, loan.group.0.into());
            put_all(out, &loan.keys);
            put_bytes(out, loan.values);
        }
        out.push(self.lacks_memory.into());
        match self.batch {
            Some(marks) => {
                out.push(BATCH);
                put_bytes(out, marks.steps);
                put_bytes(out, marks.keys);
            }
            None => out.push(self.is_one_command.into()),
        }
        put_bytes(out, self.whole_group.unwrap_or_default());
        put_varint(out, self.policies);
        if let Some(time_ms) = self.before_loans_ms {
            out.push(BEFORE_LOANS);
            put_bytes(out, &time_ms.encoded());
        }
        if let Some(calls) = &self.calls {
            out.push(CALLS);
            put_bytes(out, &calls.encoded());
        }
        if let Some(room) = &self.room {
            out.push(ROOM);
            put_bytes(out, &room.encoded());
        }
        if let Some(items) = &self.items {
            out.push(ITEMS);
            put_bytes(out, &items.encoded());
        }
        bytes
    }

    /// Returns `None` if the bytes are malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        decode(bytes, |reader| {
            let mut part = Self {
                id: TransactionId::take(reader)?,
                priority: Priority::take(reader)?,
                decider: take_group(reader)?.0,
                patience_ms: reader.varint()?,
                database: reader.length()?.checked_sub(1),
                steps: take_list(reader, |it| Ok((it.length()?, it.length()?)))?,
                watched: take_list(reader, |it| {
                    Ok((it.length()?, it.string()?, WatchState(it.varint()?)))
                })?,
                lent: reader.length()?,
                loan_bytes: reader.length()?,
                loans: take_list(reader, |it| {
                    Ok(Loan {
                        group: take_group(it)?,
                        keys: take_list(it, Reader::string)?,
                        values: it.string()?,
                    })
                })?,
                lacks_memory: reader.array()? == [1],
                ..Self::default()
            };
            match reader.array()? {
                [BATCH] => {
                    let (steps, keys) = (reader.string()?, reader.string()?);
                    part.batch = Some(BatchMarks { steps, keys });
                }
                [flag] => part.is_one_command = flag == 1,
            }
            part.whole_group = Some(reader.string()?).filter(|it| !it.is_empty());
            part.policies = reader.varint()?;
            while !reader.is_done() {
                let ([tag], field) = (reader.array()?, &mut Reader::new(reader.string()?));
                match tag {
                    BEFORE_LOANS => part.before_loans_ms = Some(i64::read(field)?),
                    CALLS => part.calls = Some(PartCalls::read(field)?),
                    ROOM => part.room = Some(VerdictRoom::read(field)?),
                    ITEMS => part.items = Some(PartItems::read(field)?),
                    _ => return Err(DecodeError::Malformed(reader.at())),
                }
            }
            Ok(part)
        })
    }
}

impl<'a> PartReport<'a> {
    /// Encodes the report for the coordinator.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(32);
        let out = &mut bytes;
        match self {
            Self::Ready {
                values,
                versions,
                lacks_memory,
                is_release_awaited,
                replies,
            } => {
                out.push(0);
                put_bytes(out, values);
                put_varint(out, *versions);
                out.push(u8::from(*lacks_memory) | u8::from(*is_release_awaited) << 1);
                if !replies.is_empty() {
                    replies.write(out);
                }
            }
            Self::Committed(verdicts) => {
                out.push(1);
                put_all(out, verdicts);
            }
            Self::Conflict(key) => {
                out.push(2);
                put_bytes(out, key);
            }
            Self::Changed => out.push(3),
            Self::Missing(keys) => {
                out.push(4);
                put_all(out, keys);
            }
            Self::TooLarge => out.push(5),
            Self::Aborted => out.push(6),
            Self::Outdated => out.push(7),
            Self::UnknownDelay(time_ms) => {
                out.push(8);
                put_varint(out, time_ms.cast_unsigned());
            }
            Self::Excluded(keys) => {
                out.push(9);
                put_all(out, keys);
            }
            Self::Large(keys) => {
                out.push(16);
                put_all(out, keys);
            }
            Self::Awaited(keys) => {
                out.push(22);
                put_all(out, keys);
            }
            Self::Mismatch { lacks_memory } => out.extend([17, u8::from(*lacks_memory)]),
            Self::NeedsAllKeys => out.push(18),
            Self::NeedsRoom(sizes) => {
                out.push(21);
                sizes.write(out);
            }
            Self::Undone { step, error } => {
                out.push(19);
                step.write(out);
                put_bytes(out, error);
            }
            Self::Held(pin, offset) => {
                out.push(20);
                pin.write(out);
                offset.iter().for_each(|it| it.0.write(out));
            }
        }
        bytes
    }

    /// Decodes the last element of a group's reply.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        decode(bytes, |reader| match reader.array()? {
            [0] => {
                let (values, versions, [flags]) =
                    (reader.string()?, reader.varint()?, reader.array()?);
                Ok(Self::Ready {
                    values,
                    versions,
                    lacks_memory: flags & 1 != 0,
                    is_release_awaited: flags & 2 != 0,
                    replies: match reader.is_done() {
                        true => Vec::new(),
                        false => CallField::read(reader)?,
                    },
                })
            }
            [1] => take_list(reader, Reader::string).map(Self::Committed),
            [2] => reader.string().map(Self::Conflict),
            [3] => Ok(Self::Changed),
            [4] => take_list(reader, Reader::string).map(Self::Missing),
            [5] => Ok(Self::TooLarge),
            [6] => Ok(Self::Aborted),
            [7] => Ok(Self::Outdated),
            [8] => Ok(Self::UnknownDelay(reader.varint()?.cast_signed())),
            [9] => take_list(reader, Reader::string).map(Self::Excluded),
            [16] => take_list(reader, Reader::string).map(Self::Large),
            [17] => bool::read(reader).map(|lacks_memory| Self::Mismatch { lacks_memory }),
            [18] => Ok(Self::NeedsAllKeys),
            [21] => CallField::read(reader).map(Self::NeedsRoom),
            [22] => take_list(reader, Reader::string).map(Self::Awaited),
            [19] => Ok(Self::Undone {
                step: reader.length()?,
                error: reader.string()?,
            }),
            [20] => {
                let pin = TimePin::read(reader)?;
                let offset = (!reader.is_done()).then(|| i64::read(reader)).transpose()?;
                Ok(Self::Held(pin, offset.map(ClockOffset)))
            }
            _ => Err(DecodeError::Malformed(0)),
        })
    }
}

impl<'a> Verdict<'a> {
    /// Encodes it as an argument.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Commit(changes) => {
                out.push(0);
                put_bytes(&mut out, changes);
            }
            Self::Retry { is_firm } => out.extend([1, is_firm.into()]),
            Self::Abort(priority) => {
                out.push(2);
                priority.put(&mut out);
            }
        }
        out
    }

    /// Encodes a commit that no other participant is to be given.
    pub fn encode_private(changes: &[u8]) -> Vec<u8> {
        let mut out = vec![PRIVATE_COMMIT];
        put_bytes(&mut out, changes);
        out
    }

    /// Decodes a verdict, or a [`delivery`].
    pub fn decode(bytes: &'a [u8]) -> Option<(Self, SharedVerdicts<'a>)> {
        decode(bytes, |reader| {
            let verdict = match reader.array()? {
                [0 | PRIVATE_COMMIT] => Self::Commit(reader.string()?),
                [1] => Self::Retry {
                    is_firm: reader.array()? == [1],
                },
                [2] => Self::Abort(Priority::take(reader)?),
                _ => return Err(DecodeError::Malformed(0)),
            };
            let mut others = Vec::new();
            while !reader.is_done() {
                others.push((take_group(reader)?, reader.string()?));
            }
            Ok((verdict, others))
        })
    }
}

/// The argument that brings a participant its encoded verdict of a commit. It also has those of `all`
/// other participants, so that the commit reaches them even if the decider is lost.
#[must_use]
pub fn delivery<'v>(
    (to, verdict): (GroupId, &[u8]),
    all: impl Iterator<Item = (GroupId, &'v [u8])> + Clone,
) -> Vec<u8> {
    let (mut out, others) = (verdict.to_vec(), all.filter(|it| it.0 != to));
    let is_private = others
        .clone()
        .any(|it| it.1.first() == Some(&PRIVATE_COMMIT));
    if !is_private && others.clone().map(|it| it.1.len()).sum::<usize>() <= MAX_SHARED_BYTES {
        for (group, verdict) in others {
            put_varint(&mut out, group.0.into());
            put_bytes(&mut out, verdict);
        }
    }
    out
}
