//! Decoding of the items of entries and proposals.

use std::ops::Range;

use bailiwick_authority::configuration::take_members;
use bailiwick_frame::{ArgRange, Args, Protocol, SHARED_MIN_BYTES, Splices};
use bailiwick_ids::{ConfigurationId, GroupId, LogIndex, NodeId};
use bailiwick_keyspace::ClockOffset;
use bailiwick_keyspace::codec::{DecodeError, Reader};
use bailiwick_keyspace::{Fullness, LOOK_AHEAD, WatchState, same_bytes};

use super::super::Member;
use super::heads::{ProposalHead, VERSION_1, entry_head, origin, proposal_head};
use super::{
    AUTHOR, BUDGET, COMMAND, DIGEST, ENTRY_VERSION, EVICT, EXPIRE, EntryBytes, EntryHead, FAILED,
    FULL, GENESIS, MOMENT, NO_SPLICES, OFFSET, PIPELINE, PROXIED_COMMAND, PROXIED_TRANSACTION,
    PipelineHead, REFUSE_GROWTH, REPORTER, SEAL, STEP_ANSWERED, STEP_COMMAND, TIER_FULL,
    TIERED_BUDGET, TOO_LONG, TRANSACTION, USERS, Watched,
};
use crate::commands::{CallPlace, MemoryBudget, Shortage};

/// The last version without group numbers in the log.
const VERSION_2: u8 = 2;

/// Room for the arguments of the items that are decoded together.
const USUAL_ARGS: usize = 64;
/// Calls with more arguments gain nothing from being read together.
const REPEATED_ARGS: usize = 16;

/// An item of a proposal. The protocol is that of a proxied request, whose reply is kept.
pub(crate) enum LoggedItem<'a> {
    Command(LoggedCall, Option<Protocol>),
    Transaction(Box<LoggedTransaction<'a>>, Option<Protocol>),
    RefuseGrowth(Shortage),
    /// Whether a prefix is over its `MAXMEMORY` from now on.
    Full(&'a [u8], Option<Fullness>),
    Budget(MemoryBudget),
    /// See [`moment_of`](super::moment_of). No state depends on it.
    Moment,
    /// The node that reports the entry's keyspace events to Redis Cluster clients.
    Reporter(NodeId),
    /// The group's new clock offset.
    Offset(ClockOffset),
    /// The client that makes the following changes; 0 for none.
    Author(u64),
    /// The names of the users who make the following requests.
    Users(&'a [u8]),
    Pipeline(PipelineHead),
    /// The removal of up to this many expired keys.
    Expire(u64),
    /// The removal of a key from a database, to make room.
    Evict(usize, &'a [u8]),
    Genesis {
        databases: usize,
        hash_seed: u64,
        group: GroupId,
    },
    /// The group's next configuration.
    Seal(Box<(ConfigurationId, Vec<Member>)>),
    /// The digest of the state right after this entry.
    Digest(LogIndex, u64),
    /// A call of this proposal that fails, with the description of the damage.
    Failed(CallPlace, &'a [u8]),
    /// The number of a proxied request of this proposal that is refused, because of its reply.
    TooLong(usize),
}

/// A call of a command; [`ItemReader::args`] returns its arguments.
#[derive(Clone, Copy)]
pub(crate) struct LoggedCall {
    pub(crate) database: usize,
    first_arg: u32,
    end_arg: u32,
}

#[derive(Default)]
pub(crate) struct LoggedTransaction<'a> {
    pub(crate) watched: Vec<Watched>,
    pub(crate) steps: Vec<LoggedStep<'a>>,
}

#[derive(Clone, Copy)]
pub(crate) enum LoggedStep<'a> {
    Command(LoggedCall),
    /// The reply of a command that the client's node has run.
    Answered(&'a [u8]),
}

impl LoggedItem<'_> {
    /// Returns the commands that the item calls.
    pub(crate) fn calls(&self) -> impl Iterator<Item = LoggedCall> {
        let (single, steps) = match self {
            Self::Command(call, _) => (Some(*call), &[][..]),
            Self::Transaction(transaction, _) => (None, &transaction.steps[..]),
            _ => (None, &[][..]),
        };
        let steps = steps.iter().filter_map(|step| match step {
            LoggedStep::Command(call) => Some(*call),
            LoggedStep::Answered(_) => None,
        });
        single.into_iter().chain(steps)
    }

    /// Returns the keys that the item watches.
    pub(crate) fn watched(&self) -> &[Watched] {
        match self {
            Self::Transaction(transaction, _) => &transaction.watched,
            _ => &[],
        }
    }
}

/// Reads proposals, and the items of each.
pub(crate) struct ItemReader<'a> {
    version: u8,
    /// The proposals behind the current one.
    proposals: Reader<'a>,
    /// The remaining items of the current proposal.
    items: Reader<'a>,
    items_left: u32,
    /// The position of the last item.
    item_at: usize,
    /// The end of the items whose keys have been peeked at.
    peeked_to: usize,
    ranges: Vec<ArgRange>,
    splices: &'a Splices,
    /// A transaction that is done with, whose memory the next one gets.
    spare: Option<Box<LoggedTransaction<'a>>>,
}

impl<'a> ItemReader<'a> {
    /// Starts before the first proposal of an entry.
    pub(crate) fn of_entry(
        entry: impl Into<EntryBytes<'a>>,
    ) -> Result<(EntryHead, Self), DecodeError> {
        let EntryBytes { buffer, splices } = entry.into();
        let mut reader = Reader::new(buffer);
        let (version, head) = entry_head(&mut reader)?;
        Ok((
            head,
            Self {
                splices,
                ..Self::new(version, reader)?
            },
        ))
    }

    /// Starts before the first item of a single proposal, as sent between nodes.
    pub(crate) fn of_proposal(bytes: &'a [u8]) -> Result<(ProposalHead, Self), DecodeError> {
        let mut reader = Self::new(ENTRY_VERSION, Reader::new(bytes))?;
        match reader.next_proposal()? {
            Some(head) if reader.proposals.is_done() => Ok((head, reader)),
            _ => Err(DecodeError::Malformed(reader.proposals.at())),
        }
    }

    fn new(version: u8, proposals: Reader<'a>) -> Result<Self, DecodeError> {
        // Positions of arguments have 32 bits; the log accepts no entry of this size.
        u32::try_from(proposals.bytes().len()).map_err(|_| DecodeError::Malformed(0))?;
        Ok(Self {
            version,
            proposals,
            items: Reader::new(&[]),
            items_left: 0,
            item_at: 0,
            peeked_to: 0,
            spare: None,
            ranges: Vec::with_capacity(USUAL_ARGS),
            splices: &NO_SPLICES,
        })
    }

    /// Skips what is left of the current proposal, and begins the next one.
    pub(crate) fn next_proposal(&mut self) -> Result<Option<ProposalHead>, DecodeError> {
        if self.proposals.is_done() {
            return Ok(None);
        }
        let head = match self.version {
            VERSION_1 => self.head_of_version_1()?,
            _ => proposal_head(&mut self.proposals)?,
        };
        let len = (self.splices).unspliced_len(self.proposals.at(), head.items_bytes as usize);
        self.items = self.proposals.limited(len)?;
        self.items_left = head.items;
        Ok(Some(head))
    }

    /// Without a length, the end of a proposal is only found by decoding its items.
    fn head_of_version_1(&mut self) -> Result<ProposalHead, DecodeError> {
        let malformed = DecodeError::Malformed(self.proposals.at());
        let origin = origin(&mut self.proposals)?;
        let floor = u64::from_le_bytes(self.proposals.array()?);
        let items = u32::from_le_bytes(self.proposals.array()?);
        (self.items, self.items_left) = (self.proposals.clone(), items);
        while self.items_left > 0 {
            self.next_item()?;
        }
        Ok(ProposalHead {
            origin,
            sequence: floor.checked_add(1).ok_or(malformed)?,
            floor,
            items,
            items_bytes: (self.items.at() - self.proposals.at()) as u32,
        })
    }

    /// Returns the next item of the current proposal.
    #[inline(always)]
    pub(crate) fn next_item(&mut self) -> Result<Option<LoggedItem<'a>>, DecodeError> {
        if self.items_left == 0 {
            return match self.items.is_done() {
                true => Ok(None),
                false => Err(DecodeError::Malformed(self.items.at())),
            };
        }
        (self.items_left, self.item_at) = (self.items_left - 1, self.items.at());
        match self.items.array()? {
            [COMMAND] => Ok(Some(LoggedItem::Command(self.call()?, None))),
            [tag] => self.other_item(tag).map(Some),
        }
    }

    /// After an item that is this call, reads up to `max` items that differ from it only in the
    /// arguments behind the name. Returns their number. A malformed one is left to
    /// [`ItemReader::next_item`].
    #[inline(never)]
    pub(crate) fn read_repeats(&mut self, call: LoggedCall, max: usize) -> usize {
        let (name, bytes) = (self.ranges[call.first_arg as usize], self.items.bytes());
        debug_assert!(name.start <= name.end, "a command's name is not large");
        let (beginning, each) = (
            &bytes[self.item_at..name.end as usize],
            (call.end_arg - call.first_arg) as usize,
        );
        let is_repeat = |at: usize| {
            let next = bytes.get(at..at + beginning.len());
            next.is_some_and(|next| same_bytes(next, beginning))
        };
        let (first, mut at, mut count) = (self.ranges.len(), self.items.at(), 0);
        if each > REPEATED_ARGS || !is_repeat(at) {
            return 0;
        }
        (self.ranges).resize(first + max.min(self.items_left as usize) * each, name);
        for ranges in self.ranges[first..].chunks_exact_mut(each) {
            let rest =
                is_repeat(at).then(|| arguments(bytes, at + beginning.len(), &mut ranges[1..]));
            let Some(end) = rest.flatten() else {
                break;
            };
            (at, count) = (end, count + 1);
        }
        self.ranges.truncate(first + count * each);
        let skipped = self.items.range(at - self.items.at());
        debug_assert!(skipped.is_ok());
        self.items_left -= count as u32;
        count
    }

    /// For prefetching: the databases and first arguments of the commands in the last item, a
    /// transaction, and in those right behind it. Each item is looked at once.
    pub(crate) fn peek_transactions(&mut self) -> ([(usize, &'a [u8]); LOOK_AHEAD], usize) {
        let (mut keys, mut len) = ([(0, &[][..]); LOOK_AHEAD], 0);
        if self.item_at < self.peeked_to {
            return (keys, len);
        }
        let mut peek = || {
            let mut items = Reader::new(self.items.bytes());
            items.range(self.item_at).ok()?;
            // Without watched keys.
            while len < LOOK_AHEAD && items.array() == Ok([TRANSACTION, 0]) {
                for _ in 0..items.length().ok()? {
                    let database = items.length().ok()?;
                    for index in 0..items.length().ok()? {
                        // Long arguments may be spliced.
                        let bytes = items.length().ok().filter(|it| *it < SHARED_MIN_BYTES)?;
                        let key = (database, &items.bytes()[items.range(bytes).ok()?]);
                        if index == 1 && len < LOOK_AHEAD && keys[..len].last() != Some(&key) {
                            (keys[len], len) = (key, len + 1);
                        }
                    }
                }
                self.peeked_to = items.at();
            }
            Some(())
        };
        // What is malformed is left to `next_item`.
        peek();
        (keys, len)
    }

    /// Returns the arguments of some of a call and its repeats, which are counted from 1.
    #[inline]
    pub(crate) fn repeated_args(
        &self,
        call: LoggedCall,
        calls: Range<usize>,
    ) -> impl Iterator<Item = Args<'_>> {
        let (first, each) = (
            call.first_arg as usize,
            (call.end_arg - call.first_arg) as usize,
        );
        let (mut ranges, bytes) = (
            &self.ranges[first + calls.start * each..first + calls.end * each],
            self.proposals.bytes(),
        );
        let shared = self.splices.values();
        std::iter::from_fn(move || {
            Some(Args::with_shared(bytes, ranges.split_off(..each)?, shared))
        })
    }

    /// Returns the arguments of a call that was read since the last [`ItemReader::forget_args`].
    #[inline]
    pub(crate) fn args(&self, call: LoggedCall) -> Args<'_> {
        let ranges = &self.ranges[call.first_arg as usize..call.end_arg as usize];
        Args::with_shared(self.proposals.bytes(), ranges, self.splices.values())
    }

    /// Reuses the memory for the arguments of the items so far.
    #[inline]
    pub(crate) fn forget_args(&mut self) {
        self.ranges.clear();
    }

    /// Takes back an item that is done with, to use its memory again.
    pub(crate) fn recycle(&mut self, item: LoggedItem<'a>) {
        if let LoggedItem::Transaction(transaction, _) = item {
            self.spare = Some(transaction);
        }
    }

    #[inline(never)]
    fn other_item(&mut self, tag: u8) -> Result<LoggedItem<'a>, DecodeError> {
        let malformed = DecodeError::Malformed(self.items.at() - 1);
        let reader = &mut self.items;
        Ok(match tag {
            TRANSACTION => LoggedItem::Transaction(self.transaction(false)?, None),
            PROXIED_COMMAND => {
                let protocol = protocol(reader)?;
                LoggedItem::Command(self.call()?, Some(protocol))
            }
            PROXIED_TRANSACTION => {
                let protocol = protocol(reader)?;
                LoggedItem::Transaction(self.transaction(true)?, Some(protocol))
            }
            REFUSE_GROWTH => LoggedItem::RefuseGrowth(Shortage::Memory),
            TIER_FULL => LoggedItem::RefuseGrowth(Shortage::TierDisk),
            FULL => LoggedItem::Full(
                reader.string()?,
                match reader.array()? {
                    [0] => None,
                    [1] => Some(Fullness::Full),
                    _ => Some(Fullness::Overdrawn),
                },
            ),
            BUDGET | TIERED_BUDGET => LoggedItem::Budget(MemoryBudget {
                growth_bytes: reader.varint()?,
                script_bytes: reader.varint()?,
                is_tiered: tag == TIERED_BUDGET,
            }),
            USERS => LoggedItem::Users(reader.string()?),
            TOO_LONG => LoggedItem::TooLong(reader.length()?),
            MOMENT => reader.varint().map(|_| LoggedItem::Moment)?,
            OFFSET => LoggedItem::Offset(ClockOffset(i64::from_le_bytes(reader.array()?))),
            REPORTER => LoggedItem::Reporter(NodeId(reader.varint()?)),
            AUTHOR => match reader.varint()? {
                number @ PIPELINE.. => LoggedItem::Pipeline(PipelineHead::of_number(number)),
                number => LoggedItem::Author(number),
            },
            EXPIRE => LoggedItem::Expire(reader.varint()?),
            EVICT => LoggedItem::Evict(reader.length()?, reader.string()?),
            GENESIS => LoggedItem::Genesis {
                databases: reader.length()?,
                hash_seed: reader.varint()?,
                group: match self.version {
                    ..=VERSION_2 => GroupId(0),
                    _ => GroupId(u32::try_from(reader.varint()?).map_err(|_| malformed)?),
                },
            },
            SEAL => LoggedItem::Seal(Box::new(take_members(reader)?)),
            DIGEST => {
                let index = LogIndex(reader.varint()?);
                LoggedItem::Digest(index, u64::from_le_bytes(reader.array()?))
            }
            FAILED => LoggedItem::Failed(
                CallPlace {
                    write: reader.varint()?,
                    call: reader.varint()?,
                },
                reader.string()?,
            ),
            _ => return Err(malformed),
        })
    }

    fn transaction(&mut self, has_tags: bool) -> Result<Box<LoggedTransaction<'a>>, DecodeError> {
        let mut transaction = self.spare.take().unwrap_or_default();
        let LoggedTransaction { watched, steps } = &mut *transaction;
        watched.clear();
        steps.clear();
        for _ in 0..self.items.length()? {
            watched.push(Watched {
                database: self.items.length()?,
                key: self.items.string()?.to_vec(),
                state: WatchState(self.items.varint()?),
            });
        }
        for _ in 0..self.items.length()? {
            let malformed = DecodeError::Malformed(self.items.at());
            let tag = has_tags.then(|| self.items.array()).transpose()?;
            steps.push(match tag {
                None | Some([STEP_COMMAND]) => LoggedStep::Command(self.call()?),
                Some([STEP_ANSWERED]) => LoggedStep::Answered(self.items.string()?),
                Some(_) => return Err(malformed),
            });
        }
        Ok(transaction)
    }

    #[inline(always)]
    fn call(&mut self) -> Result<LoggedCall, DecodeError> {
        let mut items = self.items.clone();
        let (database, first_arg) = (items.length()?, self.ranges.len() as u32);
        for _ in 0..items.length()? {
            self.ranges.push(argument(&mut items, self.splices)?);
        }
        self.items = items;
        Ok(LoggedCall {
            database,
            first_arg,
            end_arg: self.ranges.len() as u32,
        })
    }
}

/// Finds arguments that are too short to be spliced from `at` on, and returns their end.
#[inline(always)]
fn arguments(bytes: &[u8], mut at: usize, ranges: &mut [ArgRange]) -> Option<usize> {
    for range in ranges {
        let (start, len) = match usize::from(*bytes.get(at)?) {
            len @ ..0x80 => (at + 1, len),
            low => {
                const { assert!(SHARED_MIN_BYTES <= 1 << 14, "a length has two bytes") };
                let len = low & 0x7f | usize::from(*bytes.get(at + 1)?) << 7;
                (len < SHARED_MIN_BYTES).then_some((at + 2, len))?
            }
        };
        at = start + len;
        (range.start, range.end) = (start as u32, at as u32);
    }
    (at <= bytes.len()).then_some(at)
}

#[inline(always)]
fn argument(reader: &mut Reader<'_>, splices: &Splices) -> Result<ArgRange, DecodeError> {
    let len = reader.length()?;
    if len >= SHARED_MIN_BYTES
        && let Some(index) = splices.index_at(reader.at())
    {
        return Ok(ArgRange::shared(index));
    }
    let range = reader.range(len)?;
    let (start, end) = (range.start as u32, range.end as u32);
    Ok(ArgRange { start, end })
}

fn protocol(reader: &mut Reader<'_>) -> Result<Protocol, DecodeError> {
    match reader.array()? {
        [2] => Ok(Protocol::Resp2),
        [3] => Ok(Protocol::Resp3),
        _ => Err(DecodeError::Malformed(reader.at() - 1)),
    }
}
