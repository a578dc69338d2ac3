//! The identity of a span, and its form in W3C Trace Context.

use std::num::NonZeroU64;

/// Identifies a span. Neither part is zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanContext {
    /// The trace that the span belongs to.
    pub trace_id: [u8; 16],
    /// The span within its trace.
    pub span_id: NonZeroU64,
}

/// A span of a client, to which the node's spans are attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traceparent {
    /// The client's span.
    pub context: SpanContext,
    /// True if the client records the trace.
    pub is_sampled: bool,
}

impl Traceparent {
    /// Parses `version-trace-span-flags`. Versions after 00 may have more fields.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut fields = text.split(|byte| *byte == b'-');
        let mut field = |digits| hexadecimal(fields.next().filter(|it| it.len() == digits)?);
        let (version, trace_id, span_id, flags) = (field(2)?, field(32)?, field(16)?, field(2)?);
        if version == 0xff || trace_id == 0 || version == 0 && fields.next().is_some() {
            return None;
        }
        let context = SpanContext {
            trace_id: trace_id.to_be_bytes(),
            span_id: NonZeroU64::new(span_id as u64)?,
        };
        Some(Self {
            context,
            is_sampled: flags & 1 == 1,
        })
    }
}

/// Parses at most 32 digits. The standard allows only lower case.
fn hexadecimal(digits: &[u8]) -> Option<u128> {
    digits.iter().try_fold(0, |number, digit| {
        let value = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return None,
        };
        Some((number << 4) | u128::from(value))
    })
}
