//! The idempotent producers at the end of a serialized stream.
//!
//! ```text
//! duration | maximum records | producers ( name | records ( message id )* )* | added | duplicates
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use super::input::{Input, Stop};
use super::output::{put_bytes, put_length};
use crate::stream::{ProducerLimits, ProducerRecord, Producers, ProducersHead, StreamId};

/// The producers as plain data. Redis writes the default for a stream that never had any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RdbProducers {
    pub head: ProducersHead,
    pub records: Vec<ProducerRecord>,
}

pub(super) fn take(input: &mut Input<'_>) -> Result<RdbProducers, Stop> {
    let limits = ProducerLimits {
        duration_s: input.length()?,
        max_records: input.length()?,
    };
    if !ProducerLimits::DURATIONS.contains(&limits.duration_s)
        || !ProducerLimits::SIZES.contains(&limits.max_records)
    {
        return Err(Stop::Malformed);
    }
    let mut records = Vec::new();
    for _ in 0..input.count(2)? {
        let producer: Arc<[u8]> = input.string()?.into();
        for _ in 0..input.count(3)? {
            let message = input.string()?.into();
            let id = StreamId {
                ms: input.length()?,
                seq: input.length()?,
            };
            records.push(ProducerRecord::new(id, producer.clone(), message));
        }
    }
    let head = ProducersHead {
        limits,
        added: input.length()?,
        duplicates: input.length()?,
        top_unix_ms: 0,
    };
    Ok(RdbProducers { head, records })
}

pub(super) fn put(producers: &Producers, out: &mut Vec<u8>) {
    let mut by_name: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for record in producers.records_from(StreamId::MIN) {
        by_name
            .entry(record.producer.clone())
            .or_default()
            .push(record);
    }
    put_length(producers.head.limits.duration_s, out);
    put_length(producers.head.limits.max_records, out);
    put_length(by_name.len() as u64, out);
    for (name, records) in by_name {
        put_bytes(&name, out);
        put_length(records.len() as u64, out);
        for record in records {
            put_bytes(&record.message, out);
            put_length(record.id.ms, out);
            put_length(record.id.seq, out);
        }
    }
    put_length(producers.head.added, out);
    put_length(producers.head.duplicates, out);
}
