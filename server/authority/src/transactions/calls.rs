//! *Calls*: commands of central steps that run where their keys are, so that a participant lends
//! replies instead of values. They belong to level 8.

use bailiwick_ids::{Feature, GroupId, Level};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::messages::{decode, take_list};
use super::{MAX_LOAN_BYTES, Priority, Rival, RivalQuestion, TransactionId};

/// Size up to which lending a value is cheaper than predicting its calls.
pub const SMALL_VALUE_BYTES: usize = 4096;

/// Number of keys from which a run or an attempt costs far more than a round trip.
pub const MANY_KEYS: usize = 4096;

/// The longest loan, and the longest change of a group's lent keys.
#[must_use]
pub fn max_loan_bytes(level: Level) -> usize {
    match level.has(Feature::TRANSACTION_CALLS) {
        true => 500 << 20,
        false => MAX_LOAN_BYTES,
    }
}

/// The name of a key, in all databases.
pub type Key = Box<[u8]>;

/// A command, with everything beside the keyspace that its reply depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyCall {
    pub database: usize,
    pub is_resp3: bool,
    pub is_scripted: bool,
    /// The source of its random choices.
    pub seed: u64,
    pub words: Vec<Vec<u8>>,
}

/// The result of a [`KeyCall`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallReply {
    /// In the protocol of the call; possibly an error.
    pub reply: Vec<u8>,
    /// What a script is charged for it.
    pub work: u64,
    pub has_changed: bool,
    /// True if it has left fewer keys.
    pub has_removed: bool,
}

/// The called keys of one group, and its calls in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallList {
    pub keys: Vec<Key>,
    pub calls: Vec<KeyCall>,
    pub replies: Vec<CallReply>,
}

/// A group's time at the beginning of a hold. Rehearsals and the attempt all run at this time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimePin {
    pub steady_ms: i64,
    /// The last time that a script of the group had read.
    pub told_us: i64,
    /// The version of the group's latest write.
    pub last_write: u32,
}

/// What a part needs to know about calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartCalls {
    /// Set if the attempt was rehearsed.
    pub seed: Option<u64>,
    /// The pin of this group.
    pub pin: Option<TimePin>,
    /// True if scripts may read the pinned time. No other request may then have written a key since.
    pub reads_time: bool,
    /// The limit for each lent value; 0 if there is none.
    pub value_bytes: usize,
    /// The keys of all groups, by database. Empty unless listings are calls.
    pub key_counts: Vec<u64>,
    /// For a participant; without replies.
    pub own: CallList,
    /// For the decider: a list for each loan.
    pub borrowed: Vec<CallList>,
    /// For the decider: the prefixes that no listing may reach.
    pub open_prefixes: Vec<Key>,
}

/// The room for the verdicts of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerdictRoom {
    /// The longest verdict for which there is memory.
    pub max_bytes: usize,
    /// The disk space that each participant keeps for its verdict. A participant gets only its own.
    pub promised: Vec<usize>,
}

/// What a rehearsal asks of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TryRequest {
    pub priority: Priority,
    /// The version of the policies that the coordinator knows.
    pub policies: u64,
    pub pin: Option<TimePin>,
    /// Keys whose values are wanted if they have at most so many bytes.
    pub wanted: Vec<(Key, usize)>,
    pub calls: Vec<KeyCall>,
    /// Encoded verdicts that the group may not have applied yet.
    pub verdicts: Vec<(TransactionId, Vec<u8>)>,
}

/// The answer to a [`TryRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TryAnswer {
    /// A loan, always with its clock and marks.
    pub values: Vec<u8>,
    /// The wanted keys that exceed their limit, with their estimated sizes.
    pub large: Vec<(Key, usize)>,
    pub replies: Vec<CallReply>,
    /// The keys of the group, by database.
    pub key_counts: Vec<u64>,
    /// The hash seed, for a coordinator without any replica.
    pub seed: u64,
    /// The wanted keys that have a rule `WITHIN`.
    pub confined: Vec<Key>,
}

/// What `_CALLS` has beside keys and words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallsHead {
    /// The last time that a script has read, if the group has to remember it.
    pub told_us: Option<i64>,
    /// Without words; each with the number of these.
    pub calls: Vec<(KeyCall, usize)>,
    /// From level 9: the items that have made the calls, in order.
    pub items: Vec<CallingItem>,
}

/// A command, script or `MULTI` that has made some calls of `_CALLS`, or some steps or calls of a part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallingItem {
    /// Its place among the items of all groups.
    pub serial: usize,
    /// The number of its calls or steps.
    pub calls: usize,
    /// Its name in feeds, if it may have used other groups too.
    pub across: Option<TransactionId>,
    /// In `_CALLS`: the encoded id of a waiter, if its only call is the request of that waiter.
    pub waiter: Option<Vec<u8>>,
}

/// The items of a batch to which the steps and the calls of a part belong, each in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartItems {
    pub of_steps: Vec<CallingItem>,
    pub of_calls: Vec<CallingItem>,
    /// For the decider: the serials of items that keep their names only if they use a key outside one
    /// group. Each has the index of that group among the loans, behind which comes the decider.
    pub homes: Vec<(usize, usize)>,
}

/// A field of these messages.
pub(super) trait CallField: Sized {
    fn write(&self, out: &mut Vec<u8>);

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;

    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out);
        out
    }
}

/// Implements [`CallField`] by two expressions, or for a struct by its fields in order. A list behind
/// a semicolon is left out if it is empty, so nothing may follow such a struct.
macro_rules! call_field {
    ($name:ident: $($field:ident),+ $(; $list:ident)?) => {
        call_field!(
            $name,
            |it, out| {
                $(it.$field.write(out);)+
                $(if !it.$list.is_empty() { it.$list.write(out); })?
            },
            |reader| Ok(Self {
                $($field: CallField::read(reader)?,)+
                $($list: if reader.is_done() { Vec::new() } else { CallField::read(reader)? })?
            })
        );
    };
    ($name:ty, |$it:ident, $out:ident| $write:expr, |$reader:ident| $read:expr) => {
        impl CallField for $name {
            fn write(&self, $out: &mut Vec<u8>) {
                let $it = self;
                $write;
            }

            fn read($reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
                $read
            }
        }
    };
}

call_field! { bool, |it, out| out.push(u8::from(*it)), |from| Ok(from.array()? == [1]) }
call_field! { u32, |it, out| out.extend(it.to_le_bytes()), |from| from.array().map(u32::from_le_bytes) }
call_field! { u64, |it, out| put_varint(out, *it), |from| from.varint() }
call_field! { i64, |it, out| put_varint(out, *it as u64), |from| Ok(from.varint()? as i64) }
call_field! { usize, |it, out| put_varint(out, *it as u64), |from| from.length() }
call_field! { Key, |it, out| put_bytes(out, it), |from| from.string().map(Self::from) }
call_field! { Vec<u8>, |it, out| put_bytes(out, it), |from| from.string().map(Self::from) }
call_field! { Priority, |it, out| it.put(out), |from| Self::take(from) }
call_field! { TransactionId, |it, out| it.put(out), |from| Self::take(from) }
call_field! { GroupId, |it, out| it.0.write(out), |from| u32::read(from).map(Self) }
call_field! { Rival: priority, has_lock, decider, is_unreserved }
call_field! { RivalQuestion: priority, keys }
call_field! { KeyCall: database, is_resp3, is_scripted, seed, words }
call_field! { CallReply: reply, work, has_changed, has_removed }
call_field! { CallList: keys, calls, replies }
call_field! { CallsHead: told_us, calls; items }
call_field! { CallingItem: serial, calls, across, waiter }
call_field! { PartItems: of_steps, of_calls, homes }
call_field! { VerdictRoom: max_bytes, promised }
call_field! { TimePin: steady_ms, told_us, last_write }
call_field! {
    PartCalls: seed, pin, reads_time, value_bytes, key_counts, own, borrowed; open_prefixes
}
call_field! { TryRequest: priority, policies, pin, wanted, calls, verdicts }
call_field! { TryAnswer: values, large, replies, key_counts, seed, confined }

impl<T: CallField> CallField for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        put_varint(out, self.len() as u64);
        self.iter().for_each(|it| it.write(out));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        take_list(reader, T::read)
    }
}

impl<T: CallField> CallField for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        bool::read(reader)?.then(|| T::read(reader)).transpose()
    }
}

impl<A: CallField, B: CallField> CallField for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok((A::read(reader)?, B::read(reader)?))
    }
}

impl CallsHead {
    /// Encodes it as an argument.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encoded()
    }

    /// Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes, Self::read)
    }
}

impl CallingItem {
    /// Lists the items of some calls, given the serial of each call's item, and the names by serial.
    #[must_use]
    pub fn list(
        serials: impl Iterator<Item = usize>,
        names: &[Option<TransactionId>],
    ) -> Vec<Self> {
        let serials = Vec::from_iter(serials);
        let item = |calls: &[usize]| Self {
            serial: calls[0],
            calls: calls.len(),
            across: names[calls[0]],
            waiter: None,
        };
        serials.chunk_by(usize::eq).map(item).collect()
    }

    /// For each call of these items, the item that it ends.
    pub fn ends(items: &[Self]) -> impl Iterator<Item = Option<&Self>> {
        (items.iter()).flat_map(|it| (1..=it.calls).map(move |nth| (nth == it.calls).then_some(it)))
    }
}

impl TryRequest {
    /// Encodes it as an argument.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encoded()
    }

    /// Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes, Self::read)
    }
}

impl TryAnswer {
    /// Encodes it for a reply.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encoded()
    }

    /// Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes, Self::read)
    }
}
