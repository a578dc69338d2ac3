//! Serialization of values in the format of Redis 7.0 and later.

use super::listpack::{self, ListpackForm, Writer};
use super::output::{put_bytes, put_length};
use super::sink::Sink;
use super::{FIELD_EXPIRY_VERSION, expiring_hash, json, kind, old, sketch, stream_value};
use crate::{Elements, HashRef, List, Member, ObjectRef, Set, SortedSetRef, ValueRef};

/// Format of a list node that is a listpack.
const NODE_PACKED: u64 = 2;

/// Limit up to which Redis checks whether a score is an integer.
const WHOLE_MAX: f64 = (1u64 << 52) as f64;

/// Writes a type and a value of this type.
pub(super) fn put_value(value: ValueRef<'_>, out: &mut impl Sink) {
    match value {
        ValueRef::Int(number) => {
            out.kind(kind::STRING);
            out.string(itoa::Buffer::new().format(number).as_bytes());
        }
        ValueRef::String(bytes) => {
            out.kind(kind::STRING);
            out.string(bytes);
        }
        ValueRef::Object(ObjectRef::String(string)) => {
            out.kind(kind::STRING);
            out.raw_string(string);
        }
        // The token is only valid in this cluster.
        ValueRef::Object(ObjectRef::Fenced(fenced)) => {
            out.kind(kind::STRING);
            out.string(&fenced.value);
        }
        ValueRef::Object(ObjectRef::List(list)) => put_list(list, out),
        ValueRef::Object(ObjectRef::Set(set)) => put_set(set, out),
        ValueRef::Object(ObjectRef::Hash(hash)) => put_hash(hash, out),
        ValueRef::Object(ObjectRef::SortedSet(set)) => put_sorted_set(set, out),
        ValueRef::Object(ObjectRef::Sketch(value)) => sketch::put(value, out),
        ValueRef::Object(ObjectRef::Json(value)) => json::put(value, out),
        ValueRef::Object(ObjectRef::Stream(value)) => {
            stream_value::put_whole(value, false, ListpackForm::Old, out);
        }
    }
}

fn put_list(list: &List, out: &mut impl Sink) {
    out.kind(kind::LIST_QUICKLIST_2);
    put_length(list.pack_count() as u64, out.buffer());
    list.visit_pieces(0, list.pack_count(), &mut |entries| {
        put_length(NODE_PACKED, out.buffer());
        put_bytes(&listpack::around(entries), out.buffer());
    });
}

pub(super) fn put_unpacked_list(list: &List, out: &mut impl Sink) {
    out.kind(kind::LIST);
    put_length(list.len() as u64, out.buffer());
    list.visit(0, list.len(), &mut |element| out.string(element));
}

/// A packed set is written element by element: a listpack would require a later version.
fn put_set(set: &Set, out: &mut impl Sink) {
    if set.encoding() == "intset" {
        let number = |member| match member {
            Member::Int(number) => number,
            Member::Bytes(_) => unreachable!("a set of integers holds integers"),
        };
        let numbers: Vec<i64> = set.iter_from(0).map(number).collect();
        let mut block = Vec::new();
        old::put_intset(&numbers, &mut block);
        out.kind(kind::SET_INTSET);
        put_bytes(&block, out.buffer());
        return;
    }
    out.kind(kind::SET);
    put_length(set.len() as u64, out.buffer());
    set.visit(0, set.len(), &mut |member| out.string(member));
}

fn put_hash(hash: HashRef<'_>, out: &mut impl Sink) {
    if hash.next_expiry_ms().is_some() {
        // Expired fields are written with their times, so the reader hides them too.
        return expiring_hash::put(hash, FIELD_EXPIRY_VERSION, 0, out);
    }
    if hash.encoding() != "hashtable" {
        let mut writer = Writer::default();
        hash.visit_pairs(0, hash.len(), |field, value| {
            writer.push_bytes(field);
            writer.push_bytes(value);
        });
        out.kind(kind::HASH_LISTPACK);
        put_bytes(&writer.finish(), out.buffer());
        return;
    }
    put_unpacked_hash(hash, out);
}

pub(super) fn put_unpacked_hash(hash: HashRef<'_>, out: &mut impl Sink) {
    out.kind(kind::HASH);
    put_length(hash.len() as u64, out.buffer());
    hash.visit(0, hash.len(), &mut |part| out.string(part));
}

fn put_sorted_set(set: SortedSetRef<'_>, out: &mut impl Sink) {
    if set.encoding() == "listpack" {
        let mut writer = Writer::default();
        for (member, score) in set.iter() {
            writer.push_bytes(member);
            put_packed_score(score, &mut writer);
        }
        out.kind(kind::ZSET_LISTPACK);
        put_bytes(&writer.finish(), out.buffer());
        return;
    }
    put_unpacked_sorted_set(set, out);
}

pub(super) fn put_unpacked_sorted_set(set: SortedSetRef<'_>, out: &mut impl Sink) {
    out.kind(kind::ZSET_2);
    put_length(set.len() as u64, out.buffer());
    // Redis loads sorted sets faster if they start with the highest score.
    set.visit_ranks(0..set.len(), true, |(member, score)| {
        out.string(member);
        out.buffer().extend_from_slice(&score.to_le_bytes());
        true
    });
}

fn put_packed_score(score: f64, writer: &mut Writer) {
    if score.fract() == 0.0 && score.abs() < WHOLE_MAX {
        writer.push_int(score as i64);
    } else {
        let mut text = Vec::new();
        bailiwick_frame::format_double(score, &mut text);
        writer.push_bytes(&text);
    }
}
