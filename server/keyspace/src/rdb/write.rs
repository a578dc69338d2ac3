//! Serialization of values in the format of Redis 7.0 and later.

use super::listpack::{self, Writer};
use super::output::{put_bytes, put_length, put_string};
use super::{FIELD_EXPIRY_VERSION, expiring_hash, kind, old, stream, stream_value};
use crate::{Elements, HashRef, List, Member, ObjectRef, Set, SortedSetRef, ValueRef};

/// Format of a list node that is a listpack.
const NODE_PACKED: u64 = 2;

/// Limit up to which Redis checks whether a score is an integer.
const WHOLE_MAX: f64 = (1u64 << 52) as f64;

/// Writes a type and a value of this type.
pub(super) fn put_value(value: ValueRef<'_>, out: &mut Vec<u8>) {
    match value {
        ValueRef::Int(number) => {
            out.push(kind::STRING);
            put_string(itoa::Buffer::new().format(number).as_bytes(), out);
        }
        ValueRef::String(bytes) => {
            out.push(kind::STRING);
            put_string(bytes, out);
        }
        ValueRef::Object(ObjectRef::String(bytes)) => {
            out.push(kind::STRING);
            put_string(bytes, out);
        }
        // The token is only valid in this cluster.
        ValueRef::Object(ObjectRef::Fenced(fenced)) => {
            out.push(kind::STRING);
            put_string(&fenced.value, out);
        }
        ValueRef::Object(ObjectRef::List(list)) => put_list(list, out),
        ValueRef::Object(ObjectRef::Set(set)) => put_set(set, out),
        ValueRef::Object(ObjectRef::Hash(hash)) => put_hash(hash, out),
        ValueRef::Object(ObjectRef::SortedSet(set)) => put_sorted_set(set, out),
        ValueRef::Object(ObjectRef::Stream(value)) => {
            out.push(kind::STREAM_2);
            stream::put(&stream_value::to_plain(value), out);
        }
    }
}

fn put_list(list: &List, out: &mut Vec<u8>) {
    out.push(kind::LIST_QUICKLIST_2);
    put_length(list.pack_count() as u64, out);
    for entries in list.packs() {
        put_length(NODE_PACKED, out);
        put_bytes(&listpack::around(entries), out);
    }
}

/// A packed set is written element by element: a listpack would require a later version.
fn put_set(set: &Set, out: &mut Vec<u8>) {
    if set.encoding() == "intset" {
        let number = |member| match member {
            Member::Int(number) => number,
            Member::Bytes(_) => unreachable!("a set of integers holds integers"),
        };
        let numbers: Vec<i64> = set.iter_from(0).map(number).collect();
        let mut block = Vec::new();
        old::put_intset(&numbers, &mut block);
        out.push(kind::SET_INTSET);
        put_bytes(&block, out);
        return;
    }
    out.push(kind::SET);
    put_length(set.len() as u64, out);
    set.visit(0, set.len(), &mut |member| put_string(member, out));
}

fn put_hash(hash: HashRef<'_>, out: &mut Vec<u8>) {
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
        out.push(kind::HASH_LISTPACK);
        put_bytes(&writer.finish(), out);
        return;
    }
    out.push(kind::HASH);
    put_length(hash.len() as u64, out);
    hash.visit(0, hash.len(), &mut |part| put_string(part, out));
}

fn put_sorted_set(set: SortedSetRef<'_>, out: &mut Vec<u8>) {
    if set.encoding() == "listpack" {
        let mut writer = Writer::default();
        for (member, score) in set.iter() {
            writer.push_bytes(member);
            put_packed_score(score, &mut writer);
        }
        out.push(kind::ZSET_LISTPACK);
        put_bytes(&writer.finish(), out);
        return;
    }
    out.push(kind::ZSET_2);
    put_length(set.len() as u64, out);
    // Redis loads sorted sets faster if they start with the highest score.
    for (member, score) in set.walk(0..set.len(), true) {
        put_string(member, out);
        out.extend_from_slice(&score.to_le_bytes());
    }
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
