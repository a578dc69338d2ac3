//! Dots, which name writes, and causal contexts, which are sets of dots.

use smallvec::SmallVec;

use crate::codec::{Input, put_fixed, put_numbers, put_varint};
use crate::key::mix;

/// Higher counters are malformed. This keeps all arithmetic on them from overflowing.
const MAX_COUNTER: u64 = 1 << 62;

/// The name of one version of a key. An actor is one run of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Dot {
    pub actor: u64,
    pub counter: u64,
}

/// The dots `start..end` of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub actor: u64,
    pub start: u64,
    pub end: u64,
}

impl Span {
    pub(crate) fn of(dot: Dot) -> Self {
        Self {
            actor: dot.actor,
            start: dot.counter,
            end: dot.counter + 1,
        }
    }

    pub(crate) fn dots(self) -> std::ops::Range<Dot> {
        let dot = |counter| Dot {
            actor: self.actor,
            counter,
        };
        dot(self.start)..dot(self.end)
    }
}

/// A version vector that can have gaps, because deltas arrive in any order.
///
/// Invariant: the spans are sorted, not empty, and do not touch. So equal sets have equal spans.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Context(SmallVec<Span, 1>);

impl Context {
    pub(crate) fn of(mut spans: Vec<Span>) -> Self {
        spans.sort_unstable_by_key(|it| it.dots().start);
        let mut context = Self::default();
        spans.into_iter().for_each(|span| context.add(span));
        context
    }

    pub(crate) fn spans(&self) -> &[Span] {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The index of the span that holds a dot.
    pub(crate) fn find(&self, dot: Dot) -> Option<usize> {
        let at = self.0.partition_point(|span| span.dots().end <= dot);
        (self.0.get(at)?.dots().start <= dot).then_some(at)
    }

    pub(crate) fn contains(&self, dot: Dot) -> bool {
        self.find(dot).is_some()
    }

    pub(crate) fn insert(&mut self, dot: Dot) {
        self.add(Span::of(dot));
    }

    pub(crate) fn union(&mut self, other: &Self) {
        for span in &other.0 {
            self.add(*span);
        }
    }

    /// A copy that lacks these dots.
    pub(crate) fn without(&self, mut dots: Vec<Dot>) -> Self {
        dots.sort_unstable();
        let (mut dots, mut rest) = (dots.iter().peekable(), Self::default());
        for mut span in self.0.iter().copied() {
            while let Some(dot) = dots.next_if(|dot| **dot < span.dots().end) {
                if span.dots().contains(dot) {
                    rest.add(Span {
                        end: dot.counter,
                        ..span
                    });
                    span.start = dot.counter + 1;
                }
            }
            rest.add(span);
        }
        rest
    }

    /// The dots that are not in `other`.
    pub(crate) fn minus(&self, other: &Self) -> Self {
        let mut rest = Self::default();
        for mut span in self.0.iter().copied() {
            let dots = span.dots();
            let first = other.0.partition_point(|it| it.dots().end <= dots.start);
            for hole in other.0[first..]
                .iter()
                .take_while(|it| it.dots().start < dots.end)
            {
                rest.add(Span {
                    end: hole.start,
                    ..span
                });
                span.start = hole.end;
            }
            rest.add(span);
        }
        rest
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.iter().fold(0, |sum, span| {
            sum ^ mix(mix(span.actor, span.start), span.end)
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.0.len() as u64);
        let mut actor = None;
        for span in &self.0 {
            let is_new = actor.replace(span.actor) != Some(span.actor);
            put_numbers(
                out,
                &[span.start, (span.end - span.start) << 1 | u64::from(is_new)],
            );
            if is_new {
                put_fixed(out, span.actor);
            }
        }
    }

    pub(crate) fn decode(input: &mut Input<'_>) -> Option<Self> {
        let (mut context, mut actor) = (Self::default(), 0);
        for _ in 0..input.number()? {
            let (start, length) = (input.number()?, input.number()?);
            if length & 1 == 1 {
                actor = input.fixed()?;
            }
            let end = start
                .checked_add(length >> 1)
                .filter(|end| *end <= MAX_COUNTER)?;
            context.add(Span { actor, start, end });
        }
        Some(context)
    }

    fn add(&mut self, span: Span) {
        if span.start >= span.end {
            return;
        }
        let first = self
            .0
            .partition_point(|it| it.dots().end < span.dots().start);
        let behind = self
            .0
            .partition_point(|it| it.dots().start <= span.dots().end);
        if first == behind {
            return self.0.insert(first, span);
        }
        self.0[first].start = self.0[first].start.min(span.start);
        self.0[first].end = self.0[behind - 1].end.max(span.end);
        if behind > first + 1 {
            self.0.drain(first + 1..behind);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dots(mask: u64) -> Vec<Dot> {
        let bits = (0..64)
            .map(|n| n * 37 % 64)
            .filter(|bit| mask >> bit & 1 == 1);
        bits.map(|bit| Dot {
            actor: bit / 16,
            counter: bit % 16,
        })
        .collect()
    }

    fn context(mask: u64) -> Context {
        let mut context = Context::default();
        dots(mask).into_iter().for_each(|dot| context.insert(dot));
        context
    }

    #[test]
    fn a_context_behaves_like_a_set_of_bits() {
        for seed in 0..200 {
            let (left, right) = (mix(seed, 1), mix(seed, 2));
            let mut both = context(left);
            assert!(dots(left).iter().all(|dot| both.contains(*dot)));
            assert!(!dots(!left).iter().any(|dot| both.contains(*dot)));
            assert_eq!(both.without(dots(right)), context(left & !right));
            assert_eq!(both.minus(&context(right)), context(left & !right));
            assert_eq!(
                Context::of(dots(left).into_iter().map(Span::of).collect()),
                both
            );
            both.union(&context(right));
            assert_eq!(both, context(left | right));
            let mut bytes = Vec::new();
            both.encode(&mut bytes);
            assert_eq!(Context::decode(&mut Input(&bytes)), Some(both));
        }
    }
}
