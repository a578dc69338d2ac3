//! Digests of values that do not depend on their encoding, or on the server that has dumped them.
//!
//! `DEBUG DIGEST` would not do: it is usually disabled, and ignores documents and consumer groups.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use bailiwick_keyspace::rdb::stream::RdbStream;
use bailiwick_keyspace::rdb::{self, Value};
use bailiwick_keyspace::{Elements as _, Layout, Object, ObjectRef};

/// Sketches whose content differs even between Redis and its own replicas.
const APPROXIMATE_TYPES: [&str; 2] = ["TopK-TYPE", "TDIS-TYPE"];

/// Returns the digest of a dump, or `None` if it cannot be read.
pub(super) fn digest(dump: &[u8], now_ms: i64) -> Option<u64> {
    match rdb::restore(dump, &Layout::new(0)).ok()? {
        Value::String(bytes) => Some(hash_of(("string", bytes))),
        Value::Stream(stream) => Some(of_stream(&stream)),
        Value::Object(object) => of_object(&object, now_ms),
    }
}

fn of_object(object: &Object, now_ms: i64) -> Option<u64> {
    // Elements without an order are distinct, so they can be combined by XOR.
    let mut content = 0;
    match object.view() {
        ObjectRef::List(list) => {
            list.visit(0, list.len(), &mut |it| content = hash_of((content, it)))
        }
        ObjectRef::Set(set) => set.visit(0, set.len(), &mut |it| content ^= hash_of(it)),
        ObjectRef::Hash(hash) => hash.visit_live(now_ms, |field| {
            content ^= hash_of((field.name, field.value, field.expires_at_ms));
        }),
        ObjectRef::SortedSet(set) => {
            for (member, score) in set.iter() {
                // Some encodings store -0 as 0.
                let score = if score == 0.0 { 0 } else { score.to_bits() };
                content ^= hash_of((member, score));
            }
        }
        ObjectRef::Json(document) => {
            let mut tree: serde_json::Value = serde_json::from_slice(&document.to_vec()).ok()?;
            tree.sort_all_objects();
            content = hash_of(tree.to_string());
        }
        ObjectRef::Sketch(sketch) if APPROXIMATE_TYPES.contains(&sketch.type_name()) => {
            content = hash_of(sketch.type_name());
        }
        _ => content = hash_of(rdb::value_of(object)),
    }
    Some(hash_of((std::mem::discriminant(&object.view()), content)))
}

/// Leaves out idle consumers, times and delivery counts, which Redis does not always replicate.
fn of_stream(stream: &RdbStream) -> u64 {
    let mut hasher = DefaultHasher::new();
    ("stream", stream.last_id).hash(&mut hasher);
    for entry in stream.nodes.iter().flatten() {
        (entry.id, &entry.fields).hash(&mut hasher);
    }
    for (name, group) in &stream.groups {
        (name, group.last_id).hash(&mut hasher);
        for (id, pending) in &group.pending {
            (id, &pending.consumer).hash(&mut hasher);
        }
    }
    hasher.finish()
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
