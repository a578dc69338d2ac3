//! One step on the way of a request, with its duration.

use std::borrow::Cow;
use std::num::NonZeroU64;

use super::SpanContext;

/// A span as in OpenTelemetry. Times are nanoseconds of the clock that counts from the boot.
#[derive(Debug)]
pub struct Span {
    /// Name of the step.
    pub name: Cow<'static, str>,
    /// Its identity.
    pub context: SpanContext,
    /// The span that it is a part of.
    pub parent_id: Option<NonZeroU64>,
    /// Its relation to other processes.
    pub kind: SpanKind,
    /// Time when it began.
    pub start_ns: u64,
    /// Time when it ended.
    pub end_ns: u64,
    /// Details. They never contain keys or values.
    pub attributes: Vec<(&'static str, AttributeValue)>,
    /// The reason, if the step failed.
    pub error: Option<String>,
}

/// Relation of a span to other processes, numbered as in OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// Work within the node.
    Internal = 1,
    /// Work for a client or another node.
    Server = 2,
    /// A wait for another node.
    Client = 3,
}

/// Value of an attribute.
#[derive(Debug)]
pub enum AttributeValue {
    /// A string.
    Text(Cow<'static, str>),
    /// An integer.
    Number(u64),
}

impl Span {
    /// Begins a span. Without a parent, it is the root of a new trace.
    #[must_use]
    pub fn begin(name: &'static str, parent: Option<SpanContext>, start_ns: u64) -> Self {
        let new_trace = || fastrand::u128(1..).to_be_bytes();
        Self {
            name: name.into(),
            context: SpanContext {
                trace_id: parent.map_or_else(new_trace, |parent| parent.trace_id),
                span_id: NonZeroU64::MIN.saturating_add(fastrand::u64(..)),
            },
            parent_id: parent.map(|parent| parent.span_id),
            kind: SpanKind::Internal,
            start_ns,
            end_ns: start_ns,
            attributes: Vec::new(),
            error: None,
        }
    }

    /// Begins a span that is a part of this one.
    #[must_use]
    pub fn child(&self, name: &'static str, start_ns: u64) -> Self {
        Self::begin(name, Some(self.context), start_ns)
    }

    /// Adds an attribute that is a string.
    pub fn add_text(&mut self, name: &'static str, text: impl Into<Cow<'static, str>>) {
        self.attributes
            .push((name, AttributeValue::Text(text.into())));
    }

    /// Adds an attribute that is an integer.
    pub fn add_number(&mut self, name: &'static str, number: u64) {
        self.attributes.push((name, AttributeValue::Number(number)));
    }
}
