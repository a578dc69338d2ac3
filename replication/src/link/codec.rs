//! Encoding and decoding of frames. No I/O, no clock.
//!
//! Owns the format of everything that follows the handshake. A frame on the wire, numbers
//! little-endian:
//!
//! ```text
//! length of the payload  u32   <= FRAGMENT_BYTES
//! kind                   u8    0 urgent, 1 ordered, 2 bulk, 3 ping, 4 pong, 5 clock, 6 stamp, 7 delay
//! flags                  u8    bit 0: more fragments of this message follow
//! group                  u32
//! configuration          u32
//! CRC-32                 u32   of all the above and the payload
//! payload
//! ```
//!
//! A message longer than a fragment is sent as several frames of its class, without frames of other
//! messages of that class in between. So the decoder has to keep only one unfinished message per
//! class. A ping carries an opaque number which its pong repeats. A clock has the sender's
//! [`CausalClock`](crate::CausalClock), and goes only to nodes from level 7 on. Stamps and delays
//! (`transit`) are in milliseconds, and need level 9.
//!
//! Decoding fails with [`CodecError`], after which the stream is useless. Memory grows only with
//! the bytes that have arrived: a length beyond the limit is refused before any memory is reserved
//! for it.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::payload::SplitPayload;
use super::types::{Class, Frame};
use crate::{ConfigurationId, GroupId};

/// The longest payload of a frame on the wire. Short enough that an urgent frame waits less than a
/// millisecond behind one on a fast network.
pub(super) const FRAGMENT_BYTES: usize = 256 << 10;
/// Size of the header before each payload.
pub(super) const HEADER_BYTES: usize = 18;

const CRC_AT: usize = 14;
const PING: u8 = 3;
const PONG: u8 = 4;
const CLOCK: u8 = 5;
const STAMP: u8 = 6;
const DELAY: u8 = 7;
const MORE: u8 = 1;
const READ_BYTES: usize = 64 << 10;
/// Number of fragments that are joined in one step. A long message takes a second or more, and its
/// thread has the probes of all links to answer meanwhile.
const JOIN_FRAGMENTS: usize = 4;
/// A new read buffer is allocated when the old one has less room than this.
const MIN_READ_BYTES: usize = 4 << 10;

/// An item that the decoder returns.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Item {
    /// A whole message.
    Message(Frame),
    /// A probe, to be answered with the same number.
    Ping(u64),
    /// The answer to a probe.
    Pong(u64),
    /// The causal clock of the peer, ahead of the messages that it has sent by then.
    Clock(i64),
    /// The time at which the peer has queued what follows.
    Stamp(u64),
    /// The delay with which this node's messages arrive at the peer.
    Delay(u64),
}

/// The reason why bytes are not valid frames.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CodecError {
    /// A frame or message is longer than allowed.
    #[error("a {what} of {bytes} bytes, at most {most} are allowed")]
    Oversized {
        /// Frame or message.
        what: &'static str,
        /// Its length, as far as known.
        bytes: usize,
        /// The limit.
        most: usize,
    },
    /// Bytes that no correct sender writes.
    #[error("{0}")]
    Malformed(&'static str),
}

/// Appends the header for a frame, or for its part from `offset` on as one fragment. Returns that
/// part of the payload, which has to follow.
pub(super) fn encode_header(
    out: &mut Vec<u8>,
    frame: &Frame<SplitPayload>,
    offset: usize,
) -> Range<usize> {
    let end = frame.payload.len().min(offset + FRAGMENT_BYTES);
    let flags = if end < frame.payload.len() { MORE } else { 0 };
    let tag = (frame.group, frame.configuration);
    let parts = frame.payload.parts(offset..end);
    let parts = parts.map(|(buffer, range)| &buffer[range]);
    put_header(out, frame.class as u8, flags, tag, &parts);
    offset..end
}

/// Appends header and part, and returns the offset behind the part.
#[cfg(test)]
pub(super) fn encode(out: &mut Vec<u8>, frame: &Frame, offset: usize) -> usize {
    let part = encode_header(out, &frame.clone().into(), offset);
    out.extend_from_slice(&frame.payload[part.clone()]);
    part.end
}

/// Appends a probe.
pub(super) fn encode_ping(out: &mut Vec<u8>, number: u64) {
    put(out, PING, 0, Default::default(), &number.to_le_bytes());
}

/// Appends the answer to a probe.
pub(super) fn encode_pong(out: &mut Vec<u8>, number: u64) {
    put(out, PONG, 0, Default::default(), &number.to_le_bytes());
}

/// Appends a reading of the causal clock.
pub(super) fn encode_clock(out: &mut Vec<u8>, moment_ms: i64) {
    put(out, CLOCK, 0, Default::default(), &moment_ms.to_le_bytes());
}

/// Appends the time at which what follows was queued.
pub(super) fn encode_stamp(out: &mut Vec<u8>, time_ms: u64) {
    put(out, STAMP, 0, Default::default(), &time_ms.to_le_bytes());
}

/// Appends the delay of the messages that are arriving.
pub(super) fn encode_delay(out: &mut Vec<u8>, delay_ms: u64) {
    put(out, DELAY, 0, Default::default(), &delay_ms.to_le_bytes());
}

/// Extracts messages from a stream of bytes.
///
/// Invariant: `unfinished[c].bytes <= max_message_bytes` for each class.
pub(super) struct Decoder {
    buffer: BytesMut,
    unfinished: [Option<Unfinished>; 3],
    joining: Option<Joining>,
    max_message_bytes: usize,
}

/// Fragments of a message that have arrived.
struct Unfinished {
    tag: (GroupId, ConfigurationId),
    /// They are joined once, when the size of the whole is known.
    fragments: VecDeque<Bytes>,
    bytes: usize,
}

/// A message that has arrived, whose fragments are being copied into one piece.
struct Joining {
    class: Class,
    rest: Unfinished,
    payload: Vec<u8>,
}

impl Decoder {
    pub(super) fn new(max_message_bytes: usize) -> Decoder {
        Decoder {
            buffer: BytesMut::new(),
            unfinished: [const { None }; 3],
            joining: None,
            max_message_bytes,
        }
    }

    /// The buffer to read into: it has room for the rest of the frame that has begun to arrive, and
    /// for at least a few kilobytes.
    pub(super) fn buffer(&mut self) -> &mut BytesMut {
        let missing = match self.header() {
            Some(header) => (HEADER_BYTES + header.payload_bytes).saturating_sub(self.buffer.len()),
            None => 0,
        };
        let room = self.buffer.capacity() - self.buffer.len();
        if room < missing.max(MIN_READ_BYTES) {
            self.buffer.reserve(missing.max(READ_BYTES));
        }
        &mut self.buffer
    }

    /// Whether [`Decoder::next`] has more to do without further bytes.
    pub(super) fn is_joining(&self) -> bool {
        self.joining.is_some()
    }

    /// Whether a message that is not urgent has begun to arrive, and was not returned yet.
    pub(super) fn is_within_message(&self) -> bool {
        let arriving = self.header().and_then(|header| header.class());
        let has_begun =
            |class| arriving == Some(class) || self.unfinished[class as usize].is_some();
        self.is_joining() || has_begun(Class::Ordered) || has_begun(Class::Bulk)
    }

    /// The next item; `None` if more bytes are needed, or [another step](Decoder::is_joining).
    pub(super) fn next(&mut self) -> Result<Option<Item>, CodecError> {
        while !self.is_joining()
            && let Some(header) = self.header()
        {
            header.check()?;
            if self.buffer.len() < HEADER_BYTES + header.payload_bytes {
                return Ok(None);
            }
            let mut frame = self
                .buffer
                .split_to(HEADER_BYTES + header.payload_bytes)
                .freeze();
            if header.crc != crc(&frame[..CRC_AT], &[&frame[HEADER_BYTES..]]) {
                return Err(CodecError::Malformed("a frame's checksum does not match"));
            }
            let payload = frame.split_off(HEADER_BYTES);
            if let Some(item) = self.item(&header, payload)? {
                return Ok(Some(item));
            }
        }
        Ok(self.join_some().map(Item::Message))
    }

    /// Takes a step with the message that is being joined, and returns it after the last.
    fn join_some(&mut self) -> Option<Frame> {
        let Joining { rest, payload, .. } = self.joining.as_mut()?;
        let count = rest.fragments.len().min(JOIN_FRAGMENTS);
        for fragment in rest.fragments.drain(..count) {
            payload.extend_from_slice(&fragment);
        }
        let joined = self.joining.take_if(|it| it.rest.fragments.is_empty())?;
        Some(Frame {
            class: joined.class,
            group: joined.rest.tag.0,
            configuration: joined.rest.tag.1,
            payload: joined.payload.into(),
        })
    }

    fn header(&self) -> Option<Header> {
        self.buffer.first_chunk().map(Header::read)
    }

    fn item(&mut self, header: &Header, payload: Bytes) -> Result<Option<Item>, CodecError> {
        let Some(class) = header.class() else {
            let number = payload[..].try_into().map(u64::from_le_bytes);
            let number = number.map_err(|_| CodecError::Malformed("a probe of a wrong length"))?;
            return Ok(Some(match header.kind {
                PING => Item::Ping(number),
                CLOCK => Item::Clock(number.cast_signed()),
                STAMP => Item::Stamp(number),
                DELAY => Item::Delay(number),
                _ => Item::Pong(number),
            }));
        };
        let slot = &mut self.unfinished[class as usize];
        let more = header.flags & MORE != 0;
        if slot.is_some() || more {
            let unfinished = slot.get_or_insert_with(|| Unfinished {
                tag: header.tag,
                fragments: VecDeque::new(),
                bytes: 0,
            });
            unfinished.add(header.tag, payload, self.max_message_bytes)?;
            self.joining = slot.take_if(|_| !more).map(|rest| Joining {
                class,
                payload: Vec::with_capacity(rest.bytes),
                rest,
            });
            return Ok(None);
        }
        check_message(payload.len(), self.max_message_bytes)?;
        Ok(Some(Item::Message(Frame {
            class,
            group: header.tag.0,
            configuration: header.tag.1,
            payload,
        })))
    }
}

impl Unfinished {
    fn add(
        &mut self,
        tag: (GroupId, ConfigurationId),
        fragment: Bytes,
        most: usize,
    ) -> Result<(), CodecError> {
        if tag != self.tag {
            return Err(CodecError::Malformed("fragments of two messages are mixed"));
        }
        self.bytes += fragment.len();
        check_message(self.bytes, most)?;
        match self.fragments.back_mut() {
            // No sender makes these. Each would keep a whole read buffer alive.
            Some(last) if last.len() < FRAGMENT_BYTES => {
                let mut joined = BytesMut::from(std::mem::take(last));
                joined.extend_from_slice(&fragment);
                *last = joined.freeze();
            }
            _ => self.fragments.push_back(fragment),
        }
        Ok(())
    }
}

struct Header {
    payload_bytes: usize,
    kind: u8,
    flags: u8,
    tag: (GroupId, ConfigurationId),
    crc: u32,
}

impl Header {
    fn read(bytes: &[u8; HEADER_BYTES]) -> Header {
        let number = |at: usize| {
            let four = bytes[at..at + 4].try_into().expect("the slice has 4 bytes");
            u32::from_le_bytes(four)
        };
        Header {
            payload_bytes: number(0) as usize,
            kind: bytes[4],
            flags: bytes[5],
            tag: (GroupId(number(6)), ConfigurationId(number(10))),
            crc: number(CRC_AT),
        }
    }

    /// Checks the header before the payload has arrived.
    fn check(&self) -> Result<(), CodecError> {
        if self.payload_bytes > FRAGMENT_BYTES {
            return Err(CodecError::Oversized {
                what: "frame",
                bytes: self.payload_bytes,
                most: FRAGMENT_BYTES,
            });
        }
        if self.kind > DELAY || self.flags & !MORE != 0 {
            return Err(CodecError::Malformed("a frame of an unknown kind"));
        }
        let fragment = self.flags & MORE != 0;
        if fragment && (self.kind >= PING || self.payload_bytes == 0) {
            return Err(CodecError::Malformed("a fragment that cannot be one"));
        }
        Ok(())
    }

    fn class(&self) -> Option<Class> {
        Class::ALL.get(usize::from(self.kind)).copied()
    }
}

fn check_message(bytes: usize, most: usize) -> Result<(), CodecError> {
    let what = "message";
    match bytes <= most {
        true => Ok(()),
        false => Err(CodecError::Oversized { what, bytes, most }),
    }
}

fn put(out: &mut Vec<u8>, kind: u8, flags: u8, tag: (GroupId, ConfigurationId), payload: &[u8]) {
    put_header(out, kind, flags, tag, &[payload]);
    out.extend_from_slice(payload);
}

fn put_header(
    out: &mut Vec<u8>,
    kind: u8,
    flags: u8,
    tag: (GroupId, ConfigurationId),
    parts: &[&[u8]],
) {
    let payload_bytes: usize = parts.iter().map(|part| part.len()).sum();
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&(payload_bytes as u32).to_le_bytes());
    header[4] = kind;
    header[5] = flags;
    header[6..10].copy_from_slice(&tag.0.0.to_le_bytes());
    header[10..CRC_AT].copy_from_slice(&tag.1.0.to_le_bytes());
    let crc = crc(&header[..CRC_AT], parts);
    header[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&header);
}

fn crc(header: &[u8], parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frame(class: Class, payload: Vec<u8>) -> Frame {
        Frame {
            class,
            group: GroupId(7),
            configuration: ConfigurationId(9),
            payload: payload.into(),
        }
    }

    fn encode_whole(out: &mut Vec<u8>, frame: &Frame) {
        let mut offset = encode(out, frame, 0);
        while offset < frame.payload.len() {
            offset = encode(out, frame, offset);
        }
    }

    fn feed(decoder: &mut Decoder, bytes: &[u8]) -> Result<Vec<Item>, CodecError> {
        decoder.buffer().extend_from_slice(bytes);
        let mut items = Vec::new();
        while let Some(item) = decoder.next()? {
            items.push(item);
        }
        Ok(items)
    }

    fn any_frame() -> impl Strategy<Value = Frame> {
        let payload = prop_oneof![
            8 => proptest::collection::vec(any::<u8>(), 0..200),
            1 => (0..3 * FRAGMENT_BYTES, any::<u8>()).prop_map(|(len, byte)| vec![byte; len]),
        ];
        (0..3usize, any::<u32>(), any::<u32>(), payload).prop_map(
            |(class, group, conf, payload)| Frame {
                class: Class::ALL[class],
                group: GroupId(group),
                configuration: ConfigurationId(conf),
                payload: payload.into(),
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn frames_come_back_however_the_bytes_are_split(
            frames in proptest::collection::vec(any_frame(), 0..8),
            cuts in proptest::collection::vec(1..100_000usize, 1..20),
        ) {
            let mut bytes = Vec::new();
            for frame in &frames {
                encode_whole(&mut bytes, frame);
                encode_ping(&mut bytes, frame.payload.len() as u64);
            }
            let mut decoder = Decoder::new(1 << 30);
            let mut items = Vec::new();
            let mut rest = &bytes[..];
            let mut cuts = cuts.iter().cycle();
            while !rest.is_empty() {
                let (now, later) = rest.split_at(rest.len().min(*cuts.next().unwrap()));
                items.extend(feed(&mut decoder, now).unwrap());
                rest = later;
            }
            let expected = frames.into_iter().flat_map(|frame| {
                let ping = Item::Ping(frame.payload.len() as u64);
                [Item::Message(frame), ping]
            });
            prop_assert_eq!(items, expected.collect::<Vec<_>>());
            prop_assert!(decoder.buffer.is_empty());
        }

        #[test]
        fn a_flipped_bit_is_never_taken_for_a_frame(
            payload in proptest::collection::vec(any::<u8>(), 0..60), at: prop::sample::Index,
            bit in 0..8u32,
        ) {
            let mut bytes = Vec::new();
            encode_whole(&mut bytes, &frame(Class::Ordered, payload));
            let at = at.index(bytes.len());
            bytes[at] ^= 1u8 << bit;
            // A longer length makes the decoder wait; more bytes then show the damage.
            bytes.resize(bytes.len() + FRAGMENT_BYTES, 0);
            prop_assert!(feed(&mut Decoder::new(1 << 20), &bytes).is_err());
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            let _ = feed(&mut Decoder::new(1 << 20), &bytes);
        }
    }

    /// Corrects the checksums, which would hide all other checks.
    fn seal(mut bytes: &mut [u8]) {
        while let Some(header) = bytes.first_chunk().map(Header::read)
            && let Some((frame, rest)) =
                bytes.split_at_mut_checked(HEADER_BYTES + header.payload_bytes)
        {
            let crc = crc(&frame[..CRC_AT], &[&frame[HEADER_BYTES..]]);
            frame[CRC_AT..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
            bytes = rest;
        }
    }

    #[test]
    fn fuzzed_frames_decode_the_same_in_pieces() {
        let samples = Class::ALL.map(|class| {
            let (mut bytes, last) = (Vec::new(), frame(class, vec![2; 9]));
            let tag = (last.group, last.configuration);
            put(&mut bytes, class as u8, MORE, tag, &[1; 20]);
            encode_ping(&mut bytes, 5);
            encode_whole(&mut bytes, &last);
            encode_pong(&mut bytes, 6);
            bytes
        });
        bailiwick_harness::mutation::fuzz(&samples, |bytes| {
            let mut bytes = bytes.to_vec();
            seal(&mut bytes);
            let [whole, pieces] = [usize::MAX, 5].map(|piece| {
                let mut decoder = Decoder::new(32);
                let items = bytes.chunks(piece).map(|bytes| feed(&mut decoder, bytes));
                let items: Result<Vec<_>, _> = items.collect();
                items.map(|items| items.into_iter().flatten().collect::<Vec<_>>())
            });
            assert_eq!(whole, pieces);
            whole.is_ok_and(|items| !items.is_empty())
        });
    }

    #[test]
    fn an_urgent_frame_fits_between_the_fragments_of_another() {
        let (big, urgent) = (
            frame(Class::Ordered, vec![1; 2 * FRAGMENT_BYTES]),
            frame(Class::Urgent, vec![2]),
        );
        let mut bytes = Vec::new();
        let offset = encode(&mut bytes, &big, 0);
        encode(&mut bytes, &urgent, 0);
        assert_eq!(encode(&mut bytes, &big, offset), big.payload.len());
        let items = feed(&mut Decoder::new(1 << 20), &bytes).unwrap();
        assert_eq!(items, [Item::Message(urgent), Item::Message(big)]);
    }

    #[test]
    fn a_long_message_is_joined_in_steps_and_nothing_overtakes_it() {
        let payload = (0..3 * JOIN_FRAGMENTS * FRAGMENT_BYTES).map(|at| (at % 251) as u8);
        let long = frame(Class::Ordered, payload.collect());
        let short = frame(Class::Ordered, vec![2]);
        let mut bytes = Vec::new();
        encode_whole(&mut bytes, &long);
        encode_whole(&mut bytes, &short);
        encode_ping(&mut bytes, 5);
        let mut decoder = Decoder::new(1 << 30);
        for input in [&bytes[..], &[]] {
            assert!(feed(&mut decoder, input).unwrap().is_empty());
            assert!(decoder.is_joining());
        }
        let wanted = [Item::Message(long), Item::Message(short), Item::Ping(5)];
        assert!(feed(&mut decoder, &[]).unwrap() == wanted);
        assert!(!decoder.is_joining());
    }

    #[test]
    fn a_frame_beyond_the_bound_is_refused_from_its_header() {
        let mut bytes = Vec::new();
        encode_whole(&mut bytes, &frame(Class::Urgent, vec![]));
        bytes[..4].copy_from_slice(&(FRAGMENT_BYTES as u32 + 1).to_le_bytes());
        let mut decoder = Decoder::new(1 << 20);
        let error = feed(&mut decoder, &bytes).unwrap_err();
        assert!(matches!(error, CodecError::Oversized { what: "frame", .. }));
    }

    #[test]
    fn a_message_beyond_the_bound_is_refused_when_it_gets_there() {
        let mut bytes = Vec::new();
        encode_whole(&mut bytes, &frame(Class::Bulk, vec![0; 3 * FRAGMENT_BYTES]));
        assert!(feed(&mut Decoder::new(3 * FRAGMENT_BYTES), &bytes).is_ok());
        let error = feed(&mut Decoder::new(2 * FRAGMENT_BYTES), &bytes).unwrap_err();
        assert!(matches!(
            error,
            CodecError::Oversized {
                what: "message",
                ..
            }
        ));
    }

    #[test]
    fn fragments_of_two_messages_do_not_mix() {
        let mut bytes = Vec::new();
        let mut big = frame(Class::Ordered, vec![0; 2 * FRAGMENT_BYTES]);
        encode(&mut bytes, &big, 0);
        big.group = GroupId(8);
        encode(&mut bytes, &big, FRAGMENT_BYTES);
        let error = feed(&mut Decoder::new(1 << 20), &bytes).unwrap_err();
        assert!(matches!(error, CodecError::Malformed(_)));
    }
}
