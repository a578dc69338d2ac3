//! [`Upstream`]: what a group knows while it takes its data from a Redis master, and the encoding
//! of the batches in which the master's commands arrive.
//!
//! ```text
//! batch    = ( database | number of arguments | argument* )*
//! receipt  = sequence | previous | failed | first error | rest of the batch
//! upstream = mode u8 | token | progress | receipt
//! time     = milliseconds i64 | differs u8
//! ```

use std::ops::Range;

use bailiwick_frame::{ArgRange, Args};
use bailiwick_keyspace::ClockOffset;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bytes::Bytes;

/// Whether a group follows a master. If it does, keys neither expire nor are evicted by themselves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FollowMode {
    #[default]
    Off = 0,
    ReadOnly = 1,
    /// Clients may write, too.
    Writable = 2,
}

/// A group's part in following.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upstream {
    pub mode: FollowMode,
    /// In the root group: the fencing token of the only node whose batches are accepted.
    pub token: u64,
    /// In the root group: what that node needs in order to continue after a crash.
    pub progress: Bytes,
    /// Result of the last batch, for a node that sends it again.
    pub receipt: Receipt,
}

/// Result of a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// Number of the batch.
    pub sequence: u64,
    /// Number of the group's batch before it, which reveals a log that has lost its end.
    pub previous: u64,
    /// Number of commands that failed.
    pub failed: u64,
    /// The first of them, with its error.
    pub error: String,
    /// The commands that were not run, from the first one whose keys the group does not serve.
    pub rest: Bytes,
    /// The keys of JSON commands whose path is missing here, as a batch with one word in each command.
    /// The master may have created the path. Always empty below level 9.
    pub unmatched: Vec<u8>,
}

/// The master's time when a request was sent to a group.
#[derive(Clone, Copy, Debug)]
pub struct MasterTime {
    pub unix_ms: i64,
    /// True if the sender's wall clock showed another time.
    pub differs: bool,
}

/// Reads the commands of a batch.
pub struct BatchReader<'a> {
    reader: Reader<'a>,
    ranges: Vec<ArgRange>,
}

/// A command in a batch.
pub struct BatchCommand<'a> {
    pub database: usize,
    /// Never empty.
    pub args: Args<'a>,
    /// Its bytes in the batch.
    pub range: Range<usize>,
}

/// Appends a command to a batch.
pub fn put_command<'a>(
    batch: &mut Vec<u8>,
    database: usize,
    args: impl IntoIterator<Item = &'a [u8], IntoIter: ExactSizeIterator>,
) {
    let args = args.into_iter();
    put_varint(batch, database as u64);
    put_varint(batch, args.len() as u64);
    args.for_each(|arg| put_bytes(batch, arg));
}

/// The database and first argument of each command, up to any damage. That is mostly its key.
pub(crate) fn likely_keys(batch: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut reader = Reader::new(batch);
    std::iter::from_fn(move || {
        let (database, mut key) = (reader.length().ok()?, 0..0);
        for at in 0..reader.varint().ok()? {
            let len = reader.length().ok()?;
            let range = reader.range(len).ok()?;
            if at == 1 {
                key = range;
            }
        }
        Some((database, &batch[key]))
    })
}

impl<'a> BatchReader<'a> {
    /// Starts at the first command of a batch, which is shorter than 4 GiB like every argument.
    #[must_use]
    pub fn new(batch: &'a [u8]) -> Self {
        Self {
            reader: Reader::new(batch),
            ranges: Vec::new(),
        }
    }

    /// Returns the next command, if there is one.
    pub fn read(&mut self) -> Result<Option<BatchCommand<'_>>, DecodeError> {
        if self.reader.is_done() {
            return Ok(None);
        }
        let start = self.reader.at();
        let database = self.reader.length()?;
        self.ranges.clear();
        for _ in 0..self.reader.varint()? {
            let len = self.reader.length()?;
            let range = self.reader.range(len)?;
            self.ranges.push(ArgRange {
                start: range.start as u32,
                end: range.end as u32,
            });
        }
        if self.ranges.is_empty() {
            return Err(DecodeError::Malformed(start));
        }
        Ok(Some(BatchCommand {
            database,
            args: Args::new(self.reader.bytes(), &self.ranges),
            range: start..self.reader.at(),
        }))
    }
}

impl FollowMode {
    /// Reads a mode that was written as a byte.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match reader.array()? {
            [0] => Ok(Self::Off),
            [1] => Ok(Self::ReadOnly),
            [2] => Ok(Self::Writable),
            _ => Err(DecodeError::Malformed(reader.at())),
        }
    }
}

impl MasterTime {
    /// A difference up to this is put down to skew and to the delay of the request.
    const TOLERANCE_MS: u64 = 10_000;

    /// Returns the encoded time.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let mut out = self.unix_ms.to_le_bytes().to_vec();
        out.push(self.differs.into());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (unix_ms, rest) = bytes.split_first_chunk()?;
        Some(Self {
            unix_ms: i64::from_le_bytes(*unix_ms),
            differs: *rest.first()? != 0,
        })
    }

    /// Returns the master's time minus the steady time of a group with the offset `own`.
    ///
    /// A measurement makes expiries late by the delay of the request. So `own` or 0 is preferred,
    /// with which they equal the master's now, or once the step is undone.
    pub(crate) fn offset(self, own: ClockOffset, now_ms: i64) -> ClockOffset {
        if own == ClockOffset::ZERO && !self.differs {
            return own;
        }
        let measured_ms = self.unix_ms.saturating_sub(now_ms);
        let distance = |it: &ClockOffset| it.0.abs_diff(measured_ms);
        let nearest = std::cmp::min_by_key(own, ClockOffset::ZERO, distance);
        match distance(&nearest) <= Self::TOLERANCE_MS {
            true => nearest,
            false => ClockOffset(measured_ms),
        }
    }
}

impl Upstream {
    /// Whether the group follows a master now.
    #[must_use]
    pub fn is_following(&self) -> bool {
        self.mode != FollowMode::Off
    }

    /// Whether the group has ever taken part in following.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.token > 0 || self.receipt.sequence > 0
    }

    /// Returns the encoded state.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![self.mode as u8];
        put_varint(&mut out, self.token);
        put_bytes(&mut out, &self.progress);
        self.receipt.put(&mut out);
        out
    }

    /// Reads what [`Upstream::encode`] returned.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            mode: FollowMode::take(reader)?,
            token: reader.varint()?,
            progress: Bytes::copy_from_slice(reader.string()?),
            receipt: Receipt::take(reader)?,
        })
    }
}

impl Receipt {
    /// Set in the encoded number of failures if unmatched keys follow the rest.
    const HAS_UNMATCHED: u64 = 1 << 62;

    /// Appends the encoded receipt.
    pub fn put(&self, out: &mut Vec<u8>) {
        let flag = Self::HAS_UNMATCHED * u64::from(!self.unmatched.is_empty());
        for number in [self.sequence, self.previous, self.failed | flag] {
            put_varint(out, number);
        }
        put_bytes(out, self.error.as_bytes());
        put_bytes(out, &self.rest);
        if flag != 0 {
            put_bytes(out, &self.unmatched);
        }
    }

    /// Reads what [`Receipt::put`] wrote.
    pub fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let [sequence, previous, failed] = [reader.varint()?, reader.varint()?, reader.varint()?];
        Ok(Self {
            sequence,
            previous,
            failed: failed & !Self::HAS_UNMATCHED,
            error: String::from_utf8_lossy(reader.string()?).into_owned(),
            rest: Bytes::copy_from_slice(reader.string()?),
            unmatched: match failed & Self::HAS_UNMATCHED {
                0 => Vec::new(),
                _ => reader.string()?.to_vec(),
            },
        })
    }
}
