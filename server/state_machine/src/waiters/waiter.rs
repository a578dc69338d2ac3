//! One blocked request: its id, the keys that it waits for, and its place.

use bailiwick_frame::{ArgRange, Args, Protocol};
use bailiwick_keyspace::Entry;
use bytes::Bytes;

use crate::author::Author;

/// Identifies a waiter by its client's node, the node's incarnation, and a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterId {
    pub node: u32,
    /// Number of the node's start.
    pub incarnation: u64,
    /// Unique for each blocking request of that incarnation: a count in the lowest `COUNT_BITS`
    /// bits, and above it the number of its [`Author`], or zero.
    pub number: u64,
}

/// Number of bits for the count in a waiter's number.
const COUNT_BITS: u32 = 40;

impl WaiterId {
    /// Returns the number of the `count`-th blocking request, made by this author. An author whose
    /// own number is too large is left out.
    #[must_use]
    pub fn number_of(author: u64, count: u64) -> u64 {
        let author = Some(author).filter(|author| *author >> (u64::BITS - COUNT_BITS) == 0);
        author.unwrap_or_default() << COUNT_BITS | count & ((1 << COUNT_BITS) - 1)
    }

    /// Returns the author of changes made by this waiter's request.
    #[must_use]
    pub fn author(self) -> Author {
        Author {
            node: self.node,
            incarnation: self.incarnation,
            number: self.number >> COUNT_BITS,
        }
    }
}

/// Type of value that a waiter needs in a key. The numbers are stored in checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwaitedType {
    /// A list.
    List = 0,
    /// A sorted set.
    SortedSet = 1,
    /// A stream.
    Stream = 2,
}

impl AwaitedType {
    pub(super) const ALL: [Self; 3] = [Self::List, Self::SortedSet, Self::Stream];

    /// Returns the kind of an entry's value, if clients can wait for it.
    #[must_use]
    pub fn of(entry: &Entry) -> Option<Self> {
        let name = entry.type_name();
        Self::ALL.into_iter().find(|kind| kind.type_name() == name)
    }

    fn type_name(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }
}

/// The condition that a blocking command waits for when it has found nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Awaits {
    /// The kind of value that one of the keys must hold.
    pub kind: AwaitedType,
    /// True if the command must also run when a key holds something else, or is removed.
    pub or_absent: bool,
    /// The keys; any of them is enough.
    pub keys: Vec<Box<[u8]>>,
    /// The request to run then, if it differs from the one the client sent: for example, one where
    /// "the newest" is replaced by what it was on arrival.
    pub request: Option<Vec<Vec<u8>>>,
}

/// Position of a waiter among those of the same key: the time of its arrival in milliseconds, then
/// the order in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuePosition {
    /// Log time of the first arrival.
    pub arrival_ms: i64,
    pub(super) ordinal: u64,
}

/// A blocked request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiter {
    /// Database of the client.
    pub database: usize,
    /// Protocol version of its reply.
    pub protocol: Protocol,
    /// Position among the waiters of its keys.
    pub place: QueuePosition,
    /// Kind of value that it needs.
    pub kind: AwaitedType,
    /// True if it also checks keys that are absent or hold another kind of value.
    pub or_absent: bool,
    /// True if its reply stays here until it is fetched.
    pub kept: bool,
    /// Keys that it waits for, without duplicates.
    pub(super) keys: Vec<Box<[u8]>>,
    pub(super) request: WaiterRequest,
}

/// The arguments of a request and their positions in `bytes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WaiterRequest {
    pub(super) bytes: Vec<u8>,
    pub(super) ranges: Vec<ArgRange>,
}

/// Notification for the client's node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Woken {
    /// The waiter was served with this reply.
    Done(Bytes),
    /// The waiter was ended without being served: the request must be sent again.
    Again,
    /// There may be a reply, which can be fetched by sending the request again.
    Look,
}

impl Waiter {
    /// Returns the request.
    #[must_use]
    pub fn request(&self) -> Args<'_> {
        Args::new(&self.request.bytes, &self.request.ranges)
    }

    /// The keys that its request may use.
    pub(crate) fn used_keys(&self) -> impl Iterator<Item = &[u8]> {
        let destination = self.moves().map(|it| it.1);
        self.keys.iter().map(|key| &**key).chain(destination)
    }

    /// Whether it reads streams without a consumer group, and so changes nothing.
    pub(super) fn only_reads(&self) -> bool {
        self.kind == AwaitedType::Stream && !self.or_absent
    }

    /// Whether it only tells a node that there is something, and so may as well do that later.
    pub(crate) fn is_lookout(&self) -> bool {
        self.request().arg(0).starts_with(b"_")
    }

    /// The source and the destination, if the request moves an element.
    pub(crate) fn moves(&self) -> Option<(&[u8], &[u8])> {
        let request = self.request();
        let name = request.get(0)?;
        let moves =
            name.eq_ignore_ascii_case(b"blmove") || name.eq_ignore_ascii_case(b"brpoplpush");
        request.get(1).zip(request.get(2)).filter(|_| moves)
    }

    /// Whether the waiter also checks a key when its value changes or is removed. Lists and sorted
    /// sets do not exist while they are awaited, so they are always set first.
    pub(super) fn watches_changes(&self) -> bool {
        self.or_absent || self.kind == AwaitedType::Stream
    }

    /// Whether the waiter checks a key that holds this.
    #[must_use]
    pub fn cares_for(&self, kind: Option<AwaitedType>) -> bool {
        self.or_absent || kind == Some(self.kind)
    }
}

impl WaiterRequest {
    pub(super) fn of<'a>(args: impl Iterator<Item = &'a [u8]> + Clone) -> Self {
        let mut request = Self {
            bytes: Vec::with_capacity(args.clone().map(<[u8]>::len).sum()),
            ranges: Vec::with_capacity(args.size_hint().0),
        };
        for arg in args {
            let start = request.bytes.len() as u32;
            request.bytes.extend_from_slice(arg);
            let end = request.bytes.len() as u32;
            request.ranges.push(ArgRange { start, end });
        }
        request
    }
}
