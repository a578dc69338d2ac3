//! A small sorted set: a few members in one allocation.
//!
//! ```text
//! count u16 | element *       element = score | length | member
//! score   = n                 the number n, up to 252
//!         | 253 i16 | 254 i32 | 255 f64
//! ```
//!
//! Elements are stored in order, numbers are little-endian, a length is a LEB128 number.
//!
//! A score of -0 becomes 0, as in Redis's compact format. No operation fails.

use std::ops::Range;

use super::{Scored, order};
use crate::same_bytes::same_bytes;
use crate::{embedded, packed};

/// Maximum number of elements that can be counted.
pub(super) const MAX_MEMBERS: usize = u16::MAX as usize;

/// Size of the count in bytes.
const COUNT_BYTES: usize = 2;

const INT_MAX: u8 = 252;
const INT16: u8 = 253;
const INT32: u8 = 254;
const FLOAT: u8 = 255;

/// A small sorted set. Invariant: the elements are ascending, and no member is duplicated.
#[derive(Clone, Debug)]
pub(super) struct Small(pub(super) Vec<u8>);

impl Default for Small {
    fn default() -> Self {
        Self(embedded::buffer_with(&[0; COUNT_BYTES]))
    }
}

impl Small {
    #[inline]
    pub(super) fn view(&self) -> SmallRef<'_> {
        SmallRef(&self.0)
    }

    /// Creates a set of these elements; `None` if there are more than `most`, one is longer than
    /// `longest` bytes, or they are not in the order of a small set.
    pub(super) fn restore<'a>(
        mut take: impl FnMut() -> Option<Scored<'a>>,
        most: usize,
        longest: usize,
    ) -> Option<Self> {
        let (mut bytes, mut count) = (vec![0; COUNT_BYTES], 0);
        let mut before: Option<Scored<'a>> = None;
        while let Some(element) = take() {
            let (member, score) = element;
            let is_next =
                !score.is_nan() && before.is_none_or(|before| order(before, element).is_lt());
            if !is_next || count == most || member.len() > longest {
                return None;
            }
            packed::reserve(&mut bytes, size_bytes(element));
            put(&mut bytes, element);
            count += 1;
            before = Some(element);
        }
        let mut set = Self(bytes);
        set.set_len(count);
        let members = set.view().iter().map(|element| element.0);
        packed::are_distinct(members, count).then_some(set)
    }

    /// Adds a member that does not exist yet, for which there must be room.
    pub(super) fn insert(&mut self, member: &[u8], score: f64) {
        debug_assert!(self.view().score(member).is_none());
        let (new, end) = ((member, score), self.0.len());
        let (mut iter, mut at) = (self.view().iter(), COUNT_BYTES);
        while iter
            .next()
            .is_some_and(|present| order(present, new).is_lt())
        {
            at = end - iter.rest.len();
        }
        packed::reserve(&mut self.0, size_bytes(new));
        put(&mut self.0, new);
        self.0[at..].rotate_left(end - at);
        self.set_len(self.view().len() + 1);
    }

    /// Removes the elements with these ranks.
    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        let from = self.skip(COUNT_BYTES, ranks.start);
        self.0.drain(from..self.skip(from, ranks.len()));
        self.set_len(self.view().len() - ranks.len());
        embedded::shrink(&mut self.0);
    }

    fn set_len(&mut self, len: usize) {
        let len = u16::try_from(len).expect("whoever adds looks at the limit");
        self.0[..COUNT_BYTES].copy_from_slice(&len.to_le_bytes());
    }

    /// Returns the end of `count` elements that start at the offset `from`.
    fn skip(&self, from: usize, count: usize) -> usize {
        let mut iter = SmallIter {
            rest: &self.0[from..],
        };
        iter.by_ref().take(count).for_each(drop);
        self.0.len() - iter.rest.len()
    }
}

/// The bytes of a [`Small`], wherever they are.
#[derive(Clone, Copy)]
pub(super) struct SmallRef<'a>(pub(super) &'a [u8]);

impl<'a> SmallRef<'a> {
    #[inline]
    pub(super) fn len(self) -> usize {
        usize::from(u16::from_le_bytes([self.0[0], self.0[1]]))
    }

    pub(super) fn iter(self) -> SmallIter<'a> {
        SmallIter {
            rest: &self.0[COUNT_BYTES..],
        }
    }

    pub(super) fn score(self, member: &[u8]) -> Option<f64> {
        self.iter()
            .find(|element| same_bytes(element.0, member))
            .map(|element| element.1)
    }
}

/// Iterator over the elements in order.
#[derive(Clone)]
pub(super) struct SmallIter<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for SmallIter<'a> {
    type Item = Scored<'a>;

    #[inline]
    fn next(&mut self) -> Option<Scored<'a>> {
        let (&tag, rest) = self.rest.split_first()?;
        let (score, rest) = match tag {
            ..=INT_MAX => (f64::from(tag), rest),
            INT16 => number(rest, |bytes| i16::from_le_bytes(bytes).into()),
            INT32 => number(rest, |bytes| i32::from_le_bytes(bytes).into()),
            FLOAT => number(rest, f64::from_le_bytes),
        };
        self.rest = rest;
        let member = packed::take(&mut self.rest).expect("a member stands behind its score");
        Some((member, score))
    }
}

fn number<const N: usize>(rest: &[u8], read: fn([u8; N]) -> f64) -> (f64, &[u8]) {
    let (bytes, rest) = rest
        .split_first_chunk()
        .expect("a number stands behind its tag");
    (read(*bytes), rest)
}

fn size_bytes((member, score): Scored<'_>) -> usize {
    let number = match integer(score) {
        Some(0..=252) => 0,
        Some(number) if i16::try_from(number).is_ok() => size_of::<i16>(),
        Some(_) => size_of::<i32>(),
        None => size_of::<f64>(),
    };
    1 + number + packed::size_bytes(member.len())
}

fn put(out: &mut Vec<u8>, (member, score): Scored<'_>) {
    match integer(score) {
        Some(number @ 0..=252) => out.push(number as u8),
        Some(number) => match i16::try_from(number) {
            Ok(number) => {
                out.push(INT16);
                out.extend_from_slice(&number.to_le_bytes());
            }
            Err(_) => {
                out.push(INT32);
                out.extend_from_slice(&number.to_le_bytes());
            }
        },
        None => {
            out.push(FLOAT);
            out.extend_from_slice(&score.to_le_bytes());
        }
    }
    packed::put(out, member);
}

/// Returns the score as a 32-bit integer, if it is one.
fn integer(score: f64) -> Option<i32> {
    let number = score as i32;
    (f64::from(number) == score).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_take_no_more_room_than_they_need() {
        for (score, size) in [
            (0.0, 1),
            (252.0, 1),
            (253.0, 3),
            (-1.0, 3),
            (32_768.0, 5),
            (-2_147_483_648.0, 5),
            (2_147_483_648.0, 9),
            (0.5, 9),
            (f64::INFINITY, 9),
            (f64::NEG_INFINITY, 9),
            (5e-324, 9),
        ] {
            let mut set = Small::default();
            set.insert(b"member", score);
            assert_eq!(set.0.len(), COUNT_BYTES + size + 7, "{score}");
            assert_eq!(
                set.view().iter().collect::<Vec<_>>(),
                [(&b"member"[..], score)]
            );
        }
    }

    #[test]
    fn a_negative_zero_loses_its_sign() {
        let mut set = Small::default();
        set.insert(b"m", -0.0);
        assert!(set.view().score(b"m").is_some_and(f64::is_sign_positive));
    }

    #[test]
    fn ten_members_fit_closely() {
        let mut set = Small::default();
        for number in 0..10 {
            set.insert(format!("member:{number:09}").as_bytes(), f64::from(number));
        }
        assert_eq!(set.0.len(), COUNT_BYTES + 10 * 18);
    }
}
