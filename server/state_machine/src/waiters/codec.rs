//! Encoding of waiters in a checkpoint, which digests include as well.
//!
//! ```text
//! waiters = next ordinal | count | waiter* | count | served*
//! waiter  = id | database | protocol u8 | arrival i64 | ordinal | kind u8
//!         | 1 or-absent, 2 kept, 4 promised u8 | count | key* | count | argument* | promise?
//! promise = transaction | is-leaving u8 | reply
//! served  = id | reply
//! id      = node | incarnation | number
//! ```

use bailiwick_authority::transactions::TransactionId;
use bailiwick_frame::Protocol;
use bailiwick_keyspace::Awaited;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bytes::Bytes;

use super::promises::Promise;
use super::waiter::WaiterRequest;
use super::{AwaitedType, QueuePosition, Waiter, WaiterId, Waiters};

impl Waiters {
    /// Encodes all waiters.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.next_ordinal);
        put_varint(out, self.waiting.len() as u64);
        for (id, waiter) in &self.waiting {
            id.put(out);
            waiter.put(self.promises.get(id), out);
        }
        put_varint(out, self.served.len() as u64);
        for (id, reply) in &self.served {
            id.put(out);
            put_bytes(out, reply);
        }
    }

    /// Decodes the output of [`Waiters::put`]; rejects anything that breaks an invariant.
    pub(crate) fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut waiters = Self {
            next_ordinal: reader.varint()?,
            ..Self::default()
        };
        // The keys are registered later, when the keyspace is available.
        let mut nobody = Awaited::default();
        for _ in 0..reader.length()? {
            let malformed = DecodeError::Malformed(reader.at());
            let (id, (waiter, promise)) = (WaiterId::take(reader)?, Waiter::take(reader)?);
            let is_known = waiters.waiting.contains_key(&id);
            if is_known || waiter.place.ordinal >= waiters.next_ordinal {
                return Err(malformed);
            }
            waiters.insert(id, waiter, &mut nobody);
            waiters.promises.extend(promise.map(|it| (id, it)));
        }
        for _ in 0..reader.length()? {
            let malformed = DecodeError::Malformed(reader.at());
            let id = WaiterId::take(reader)?;
            let reply = Bytes::copy_from_slice(reader.string()?);
            if waiters.waiting.contains_key(&id) || waiters.served.insert(id, reply).is_some() {
                return Err(malformed);
            }
        }
        let keys = waiters.waiting.values().map(|waiter| waiter.keys.len());
        if waiters.places() != keys.sum::<usize>() {
            return Err(DecodeError::Malformed(reader.at()));
        }
        Ok(waiters)
    }
}

impl WaiterId {
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        put_varint(out, u64::from(self.node));
        put_varint(out, self.incarnation);
        put_varint(out, self.number);
    }

    pub(crate) fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let malformed = DecodeError::Malformed(reader.at());
        Ok(Self {
            node: u32::try_from(reader.varint()?).map_err(|_| malformed)?,
            incarnation: reader.varint()?,
            number: reader.varint()?,
        })
    }
}

const OR_ABSENT: u8 = 1;
const KEPT: u8 = 2;
/// From level 9.
const PROMISED: u8 = 4;

impl Waiter {
    fn put(&self, promise: Option<&Promise>, out: &mut Vec<u8>) {
        put_varint(out, self.database as u64);
        out.push(match self.protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        });
        out.extend_from_slice(&self.place.arrival_ms.to_le_bytes());
        put_varint(out, self.place.ordinal);
        out.push(self.kind as u8);
        let or_absent = OR_ABSENT * u8::from(self.or_absent);
        out.push(
            or_absent | (KEPT * u8::from(self.kept)) | (PROMISED * u8::from(promise.is_some())),
        );
        put_varint(out, self.keys.len() as u64);
        self.keys.iter().for_each(|key| put_bytes(out, key));
        put_varint(out, self.request.ranges.len() as u64);
        self.request().iter().for_each(|arg| put_bytes(out, arg));
        if let Some(promise) = promise {
            promise.transaction.put(out);
            out.push(promise.is_leaving.into());
            put_bytes(out, &promise.reply);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<(Self, Option<Promise>), DecodeError> {
        let malformed = DecodeError::Malformed(reader.at());
        let database = reader.length()?;
        let protocol = match reader.array()? {
            [2] => Protocol::Resp2,
            [3] => Protocol::Resp3,
            _ => return Err(malformed),
        };
        let arrival_ms = i64::from_le_bytes(reader.array()?);
        let ordinal = reader.varint()?;
        let [kind, flags] = reader.array()?;
        let kind = AwaitedType::ALL
            .into_iter()
            .find(|known| *known as u8 == kind);
        let kind = kind.ok_or(malformed)?;
        let mut keys: Vec<Box<[u8]>> = Vec::new();
        for _ in 0..reader.length()? {
            keys.push(reader.string()?.into());
        }
        let mut args = Vec::new();
        for _ in 0..reader.length()? {
            args.push(reader.string()?);
        }
        if args.is_empty() || flags > OR_ABSENT | KEPT | PROMISED {
            return Err(malformed);
        }
        let promise = match flags & PROMISED {
            0 => None,
            _ => Some(Promise {
                transaction: TransactionId::take(reader)?,
                is_leaving: reader.array()? == [1],
                reply: Bytes::copy_from_slice(reader.string()?),
            }),
        };
        let waiter = Self {
            database,
            protocol,
            place: QueuePosition {
                arrival_ms,
                ordinal,
            },
            kind,
            or_absent: flags & OR_ABSENT != 0,
            kept: flags & KEPT != 0,
            keys,
            request: WaiterRequest::of(args.into_iter()),
        };
        Ok((waiter, promise))
    }
}
