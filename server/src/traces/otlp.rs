//! Spans as OTLP's protobuf message `ExportTraceServiceRequest`.
//!
//! These are the fields that are written, with their numbers:
//!
//! ```text
//! request       1 ResourceSpans
//! ResourceSpans 1 Resource, 2 ScopeSpans
//! Resource      1 KeyValue*
//! ScopeSpans    1 scope (1 name), 2 Span*
//! Span          1 trace id, 2 span id, 4 parent's id, 5 name, 6 kind, 7 start, 8 end,
//!               9 KeyValue*, 15 status (2 message, 3 code)
//! KeyValue      1 key, 2 value (1 string or 3 integer)
//! ```

use bailiwick_group::trace::{AttributeValue, Span};
use bailiwick_keyspace::codec::{put_bytes, put_varint};

const VARINT: u8 = 0;
const FIXED_64: u8 = 1;
const WITH_LENGTH: u8 = 2;

const STATUS_ERROR: u64 = 2;

/// Encodes spans. `booted_ns` is the time since 1970 at which their clock was zero.
pub(super) fn encode(resource: &[(&str, String)], spans: &[Span], booted_ns: u64) -> Vec<u8> {
    let mut out = Protobuf(Vec::new());
    out.message(1, &|out| {
        out.message(1, &|out| {
            for (key, text) in resource {
                put_attribute(out, 1, key, &AttributeValue::Text(text.clone().into()));
            }
        });
        out.message(2, &|out| {
            out.message(1, &|out| out.bytes(1, b"bailiwick"));
            for span in spans {
                out.message(2, &|out| put_span(out, span, booted_ns));
            }
        });
    });
    out.0
}

fn put_span(out: &mut Protobuf, span: &Span, booted_ns: u64) {
    out.bytes(1, &span.context.trace_id);
    out.bytes(2, &span.context.span_id.get().to_be_bytes());
    if let Some(parent_id) = span.parent_id {
        out.bytes(4, &parent_id.get().to_be_bytes());
    }
    out.bytes(5, span.name.as_bytes());
    out.varint(6, span.kind as u64);
    out.fixed(7, booted_ns + span.start_ns);
    out.fixed(8, booted_ns + span.end_ns);
    for (key, value) in &span.attributes {
        put_attribute(out, 9, key, value);
    }
    if let Some(error) = &span.error {
        out.message(15, &|out| {
            out.bytes(2, error.as_bytes());
            out.varint(3, STATUS_ERROR);
        });
    }
}

fn put_attribute(out: &mut Protobuf, field: u8, key: &str, value: &AttributeValue) {
    out.message(field, &|out| {
        out.bytes(1, key.as_bytes());
        out.message(2, &|out| match value {
            AttributeValue::Text(text) => out.bytes(1, text.as_bytes()),
            AttributeValue::Number(number) => out.varint(3, *number),
        });
    });
}

/// Writer of fields with numbers below 16, whose tags take one byte.
struct Protobuf(Vec<u8>);

impl Protobuf {
    fn varint(&mut self, field: u8, number: u64) {
        self.0.push((field << 3) | VARINT);
        put_varint(&mut self.0, number);
    }

    fn fixed(&mut self, field: u8, number: u64) {
        self.0.push((field << 3) | FIXED_64);
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    fn bytes(&mut self, field: u8, bytes: &[u8]) {
        self.0.push((field << 3) | WITH_LENGTH);
        put_bytes(&mut self.0, bytes);
    }

    fn message(&mut self, field: u8, fill: &dyn Fn(&mut Self)) {
        self.0.push((field << 3) | WITH_LENGTH);
        let start = self.0.len();
        fill(self);
        // The length goes in front of the content, but is known only now.
        let end = self.0.len();
        put_varint(&mut self.0, (end - start) as u64);
        self.0[start..].rotate_left(end - start);
    }
}
