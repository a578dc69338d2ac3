//! Exactly-once execution: records which proposals of which origin were applied.
//!
//! A node that does not learn the outcome of a proposal sends it again, with the same origin and
//! sequence, so the log may contain it several times and in any order. The first one counts. For
//! each origin node the state keeps a [`Window`]: a floor, up to which everything is a duplicate,
//! and the applied sequences above it. Proposals carry the origin's own floor, which keeps windows
//! small. Sequences that were applied without a gap are merged into the floor at once, which
//! changes no answer, so the window of an origin without retries is a single number.
//!
//! **Replies.** A node that has a proposal executed by a group of which it is not a member learns
//! the outcome only from the group. Such an origin is marked ([`Origin::is_proxied`]), and the
//! window keeps its replies, on every replica, until the floor sent by the origin has passed them.
//! So whichever replica leads can answer a retry with the result of the first execution. An origin
//! that falls silent sends no floor, so long replies give way to newer ones when memory is short;
//! a retry then goes unanswered, and its clients are told `-UNCERTAIN`.
//!
//! A higher incarnation resets the window: after a restart a node knows nothing of its earlier
//! proposals and repeats none. Late proposals of an earlier incarnation are dropped, because nobody
//! waits for them any more.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bytes::Bytes;

use super::entry::{MAX_PENDING_PROPOSALS, Origin};

/// Size from which the replies of a proposal count as long.
const LONG_BYTES: usize = 64 << 10;

/// Decision whether a proposal is to be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The proposal is new, and is marked as applied now.
    New,
    /// The proposal was applied, or given up by its origin: its items must be skipped.
    Duplicate,
}

/// The windows of all nodes that have ever made a proposal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origins {
    windows: BTreeMap<u32, Window>,
}

/// The proposals of one node in its latest incarnation.
///
/// Invariants: every member of `applied` is above `floor + 1`; for proposals that the decoder let
/// pass, `applied.len() < MAX_PENDING_PROPOSALS`; every key of `replies` is above `told` and was
/// applied.
#[derive(Clone, Debug, Default)]
struct Window {
    incarnation: u64,
    floor: u64,
    applied: BTreeSet<u64>,
    /// Highest floor sent by the origin; `floor` may be above it.
    told: u64,
    /// Replies, by sequence.
    replies: BTreeMap<u64, Bytes>,
}

/// Ignores replies: the result of a read may differ between replicas where it depends on data
/// outside the replicated state, such as idle times.
impl PartialEq for Window {
    fn eq(&self, other: &Self) -> bool {
        let all = |window: &Self| (window.incarnation, window.floor, window.told);
        all(self) == all(other) && self.applied == other.applied
    }
}

impl Eq for Window {}

impl Origins {
    /// Decides about a proposal and records it. `floor` is the one that it carries.
    pub fn admit(&mut self, origin: Origin, sequence: u64, floor: u64) -> Admission {
        let window = self.windows.entry(origin.node).or_default();
        if origin.incarnation < window.incarnation {
            return Admission::Duplicate;
        }
        if origin.incarnation > window.incarnation {
            *window = Window {
                incarnation: origin.incarnation,
                ..Window::default()
            };
        }
        window.raise(floor);
        window.admit(sequence)
    }

    /// Keeps the reply to a proposal that has just been admitted.
    pub fn keep_reply(&mut self, origin: Origin, sequence: u64, reply: Bytes) {
        let window = self.windows.get_mut(&origin.node);
        let window = window.filter(|window| window.incarnation == origin.incarnation);
        if let Some(window) = window
            && sequence > window.told
        {
            window.replies.insert(sequence, reply);
        }
    }

    /// Drops all replies, so that no checkpoint has the values in them. A retry then goes unanswered.
    pub fn forget_replies(&mut self) {
        self.windows.values_mut().for_each(|it| it.replies.clear());
    }

    /// Makes room among `max_bytes` for a new reply of `bytes`. Returns whether that is a long one.
    pub(super) fn make_room(&mut self, bytes: usize, max_bytes: usize) -> bool {
        let is_long = bytes >= LONG_BYTES;
        if is_long {
            self.trim_replies(max_bytes.saturating_sub(bytes));
        }
        is_long
    }

    /// Drops long replies, the longest first, until those that remain have at most `max_bytes`.
    pub(super) fn trim_replies(&mut self, max_bytes: usize) {
        let mut long = Vec::new();
        for (&node, window) in &self.windows {
            let replies = window.replies.iter();
            let sizes = replies.map(|(&sequence, reply)| (reply.len(), node, sequence));
            long.extend(sizes.filter(|(len, ..)| *len >= LONG_BYTES));
        }
        long.sort_unstable();
        let mut total = 0;
        for (len, node, sequence) in long {
            total += len;
            if total > max_bytes
                && let Some(window) = self.windows.get_mut(&node)
            {
                window.replies.remove(&sequence);
            }
        }
    }

    /// Returns the reply to a proposal, in the format of [`ProxiedReply`](super::ProxiedReply);
    /// `None` if it was not applied, or its origin has finished it.
    #[must_use]
    pub fn reply(&self, origin: Origin, sequence: u64) -> Option<&Bytes> {
        let window = self.windows.get(&origin.node)?;
        let window = Some(window).filter(|window| window.incarnation == origin.incarnation)?;
        window.replies.get(&sequence)
    }

    /// Returns the size of all kept replies in bytes.
    #[cfg(test)]
    fn reply_bytes(&self) -> usize {
        let replies = self.windows.values().flat_map(|w| w.replies.values());
        replies.map(Bytes::len).sum()
    }

    /// Whether a proposal of this origin was applied or given up.
    #[must_use]
    pub fn contains(&self, origin: Origin, sequence: u64) -> bool {
        let Some(window) = self.windows.get(&origin.node) else {
            return false;
        };
        let is_of_this_incarnation = window.incarnation == origin.incarnation;
        window.incarnation > origin.incarnation
            || is_of_this_incarnation
                && (sequence <= window.floor || window.applied.contains(&sequence))
    }

    /// Returns the latest incarnation of a node that has made a proposal; 0 if none has.
    #[must_use]
    pub fn incarnation_of(&self, node: u32) -> u64 {
        self.windows.get(&node).map_or(0, |it| it.incarnation)
    }

    /// Returns the number of sequences recorded one by one, over all origins.
    #[must_use]
    pub fn remembered(&self) -> usize {
        self.windows
            .values()
            .map(|window| window.applied.len())
            .sum()
    }

    /// Panics if an invariant of the windows does not hold. For tests and simulation.
    pub fn check_invariants(&self) {
        for window in self.windows.values() {
            if let Some(&lowest) = window.applied.first() {
                assert!(lowest > window.floor + 1, "{lowest} in {window:?}");
            }
            for &sequence in window.replies.keys() {
                let is_applied = sequence <= window.floor || window.applied.contains(&sequence);
                assert!(
                    is_applied && sequence > window.told,
                    "{sequence} in {window:?}"
                );
            }
        }
    }

    /// Encodes the windows: a count, then for each the node, incarnation, floor and the gaps
    /// between the sequences.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.windows.len() as u64);
        for (&node, window) in &self.windows {
            put_varint(out, u64::from(node));
            put_varint(out, window.incarnation);
            put_varint(out, window.floor);
            put_varint(out, window.applied.len() as u64);
            let mut last = window.floor;
            for &sequence in &window.applied {
                put_varint(out, sequence - last);
                last = sequence;
            }
        }
    }

    /// Encodes the floors sent by the origins, and the replies: the number of origins that have
    /// either, then for each the node, floor, number of replies, and each reply with the gap to the
    /// sequence before.
    pub(super) fn put_replies(&self, out: &mut Vec<u8>) {
        let windows = self
            .windows
            .iter()
            .filter(|(_, window)| window.told > 0 || !window.replies.is_empty());
        put_varint(out, windows.clone().count() as u64);
        for (&node, window) in windows {
            put_varint(out, u64::from(node));
            put_varint(out, window.told);
            put_varint(out, window.replies.len() as u64);
            let mut last = window.told;
            for (&sequence, reply) in &window.replies {
                put_varint(out, sequence - last);
                put_bytes(out, reply);
                last = sequence;
            }
        }
    }

    /// Decodes the output of [`Origins::put_replies`], after the windows themselves.
    pub(super) fn take_replies(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for _ in 0..reader.length()? {
            let malformed = DecodeError::Malformed(reader.at());
            let node = u32::try_from(reader.varint()?).map_err(|_| malformed)?;
            let window = self.windows.get_mut(&node).ok_or(malformed)?;
            window.told = reader.varint()?;
            let mut last = window.told;
            for _ in 0..reader.length()? {
                let gap = reader.varint()?;
                let sequence = last.checked_add(gap).filter(|_| gap > 0).ok_or(malformed)?;
                if sequence > window.floor && !window.applied.contains(&sequence) {
                    return Err(malformed);
                }
                let reply = Bytes::copy_from_slice(reader.string()?);
                window.replies.insert(sequence, reply);
                last = sequence;
            }
        }
        Ok(())
    }

    /// Decodes the output of [`Origins::put`]; rejects windows that break an invariant.
    pub(super) fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut origins = Self::default();
        for _ in 0..reader.length()? {
            let malformed = DecodeError::Malformed(reader.at());
            let node = u32::try_from(reader.varint()?).map_err(|_| malformed)?;
            let window = Window::take(reader)?;
            if origins.windows.insert(node, window).is_some() {
                return Err(malformed);
            }
        }
        Ok(origins)
    }
}

impl Window {
    fn raise(&mut self, floor: u64) {
        if floor > self.told {
            self.told = floor;
            match floor.checked_add(1) {
                Some(next) => self.replies = self.replies.split_off(&next),
                None => self.replies.clear(),
            }
        }
        if floor <= self.floor {
            return;
        }
        self.floor = floor;
        while self.applied.first().is_some_and(|&lowest| lowest <= floor) {
            self.applied.pop_first();
        }
        self.fold();
    }

    fn admit(&mut self, sequence: u64) -> Admission {
        if sequence <= self.floor {
            return Admission::Duplicate;
        }
        if sequence == self.floor + 1 {
            self.floor = sequence;
            self.fold();
            return Admission::New;
        }
        if self.applied.insert(sequence) {
            Admission::New
        } else {
            Admission::Duplicate
        }
    }

    /// Merges the sequences right above the floor into it.
    fn fold(&mut self) {
        while let Some(&lowest) = self.applied.first()
            && lowest - 1 == self.floor
        {
            self.floor = lowest;
            self.applied.pop_first();
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut window = Self {
            incarnation: reader.varint()?,
            floor: reader.varint()?,
            ..Self::default()
        };
        let malformed = DecodeError::Malformed(reader.at());
        let count = reader.varint()?;
        if count >= MAX_PENDING_PROPOSALS {
            return Err(malformed);
        }
        let mut last = window.floor;
        for at in 0..count {
            let gap = reader.varint()?;
            // A first gap of one would belong to the floor.
            let least = if at == 0 { 2 } else { 1 };
            last = last
                .checked_add(gap)
                .filter(|_| gap >= least)
                .ok_or(malformed)?;
            window.applied.insert(last);
        }
        Ok(window)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::HashSet;

    fn origin(node: u32, incarnation: u64) -> Origin {
        Origin { node, incarnation }
    }

    /// Reference implementation that remembers everything forever.
    #[derive(Default)]
    struct Naive {
        latest: u64,
        floor: u64,
        seen: HashSet<u64>,
    }

    impl Naive {
        fn admit(&mut self, incarnation: u64, sequence: u64, floor: u64) -> Admission {
            if incarnation < self.latest {
                return Admission::Duplicate;
            }
            if incarnation > self.latest {
                *self = Self {
                    latest: incarnation,
                    ..Self::default()
                };
            }
            self.floor = self.floor.max(floor);
            if sequence <= self.floor || !self.seen.insert(sequence) {
                return Admission::Duplicate;
            }
            Admission::New
        }
    }

    fn copy(origins: &Origins) -> Origins {
        let mut bytes = Vec::new();
        origins.put(&mut bytes);
        origins.put_replies(&mut bytes);
        let mut reader = Reader::new(&bytes);
        let mut copy = Origins::take(&mut reader).expect("well formed");
        copy.take_replies(&mut reader).expect("well formed");
        assert!(reader.is_done());
        copy
    }

    proptest! {
        #[test]
        fn windows_decide_like_a_set_that_forgets_nothing(
            steps in proptest::collection::vec(
                (0..3u32, 0..3u64, 1..40u64, 0..12u64, any::<bool>()),
                1..300,
            ),
        ) {
            let mut origins = Origins::default();
            let mut naive: [Naive; 3] = Default::default();
            for (at, (node, incarnation, step, below, restart)) in steps.into_iter().enumerate() {
                // Sequences rise, with retries and reordering in between; sometimes an origin
                // restarts with a new incarnation.
                let incarnation = (at / 100) as u64 + u64::from(restart && incarnation == 2);
                let sequence = step + (at as u64) / 8;
                let floor = sequence.saturating_sub(1 + below * 4);
                let expected = naive[node as usize].admit(incarnation, sequence, floor);
                prop_assert_eq!(
                    origins.admit(origin(node, incarnation), sequence, floor),
                    expected
                );
                prop_assert!(origins.contains(origin(node, incarnation), sequence));
                origins.check_invariants();
                prop_assert_eq!(&copy(&origins), &origins);
            }
        }

        #[test]
        fn arbitrary_windows_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            if let Ok(origins) = Origins::take(&mut Reader::new(&bytes)) {
                origins.check_invariants();
            }
        }
    }

    #[test]
    fn a_proposal_is_admitted_once() {
        let mut origins = Origins::default();
        for sequence in [2, 1, 5, 3] {
            assert_eq!(origins.admit(origin(1, 1), sequence, 0), Admission::New);
            assert_eq!(
                origins.admit(origin(1, 1), sequence, 0),
                Admission::Duplicate
            );
        }
        assert_eq!(origins.admit(origin(2, 1), 5, 4), Admission::New);
    }

    #[test]
    fn replies_are_kept_until_their_origin_has_finished_them() {
        let mut origins = Origins::default();
        let of = origin(1, 7);
        for sequence in [1, 2, 3, 5] {
            assert_eq!(origins.admit(of, sequence, 0), Admission::New);
            let reply = Bytes::from(sequence.to_string());
            origins.keep_reply(of, sequence, reply);
        }
        assert_eq!(origins.reply_bytes(), 4);
        assert_eq!(copy(&origins).reply(of, 2), Some(&Bytes::from("2")));
        assert_eq!(origins.admit(of, 2, 1), Admission::Duplicate);
        assert_eq!(origins.reply(of, 1), None);
        assert_eq!(origins.reply(of, 2), Some(&Bytes::from("2")));
        assert_eq!(origins.admit(of, 6, 5), Admission::New);
        assert_eq!(origins.reply_bytes(), 0);
        // Replies to finished proposals are not kept any more, and a new incarnation does not see
        // those of earlier ones.
        origins.keep_reply(of, 5, Bytes::from("late"));
        origins.keep_reply(of, 6, Bytes::from("6"));
        origins.check_invariants();
        assert_eq!(copy(&origins).reply_bytes(), 1);
        assert_eq!(origins.reply(origin(1, 8), 6), None);
        assert_eq!(origins.admit(origin(1, 8), 6, 0), Admission::New);
        assert_eq!(origins.reply(of, 6), None);
        assert_eq!(origins.reply(origin(1, 8), 6), None);
    }

    #[test]
    fn an_older_incarnation_is_not_admitted() {
        let mut origins = Origins::default();
        assert_eq!(origins.admit(origin(1, 7), 9, 0), Admission::New);
        assert_eq!(origins.admit(origin(1, 6), 10, 0), Admission::Duplicate);
        assert_eq!(origins.admit(origin(1, 8), 9, 0), Admission::New);
        assert_eq!(origins.admit(origin(1, 7), 11, 0), Admission::Duplicate);
    }

    #[test]
    fn a_sequence_below_the_floor_is_given_up() {
        let mut origins = Origins::default();
        assert_eq!(origins.admit(origin(1, 1), 10, 8), Admission::New);
        assert_eq!(origins.admit(origin(1, 1), 8, 3), Admission::Duplicate);
        assert_eq!(origins.admit(origin(1, 1), 9, 3), Admission::New);
    }

    #[test]
    fn an_undisturbed_origin_takes_no_room() {
        let mut origins = Origins::default();
        for sequence in 1..1000 {
            // The floor lags behind, yet no sequences are recorded one by one.
            let floor = sequence / 2;
            assert_eq!(origins.admit(origin(1, 1), sequence, floor), Admission::New);
            assert_eq!(origins.remembered(), 0);
        }
    }

    #[test]
    fn the_last_sequence_of_all_does_no_harm() {
        let mut origins = Origins::default();
        let last = u64::MAX;
        assert_eq!(origins.admit(origin(1, 1), last, last - 1), Admission::New);
        assert_eq!(
            origins.admit(origin(1, 1), last, last),
            Admission::Duplicate
        );
        origins.check_invariants();
    }
}
