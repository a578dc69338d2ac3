//! Streams in serialized form, and as plain data that a keyspace's own type can be created from.
//!
//! ```text
//! stream   = nodes ( id16 listpack )* | entries | last id
//!            [from 2: first id | highest deleted id | entries ever added] | groups group*
//!            [from 4: producers]
//! group    = name | last id | [from 2: entries read] | pending ( id16 time8 deliveries )*
//!            | consumers consumer* | [from 5: unowned id16 *]
//! consumer = name | seen8 | [from 3: active8] | pending id16 *
//! listpack = entries | deleted | fields | field* | 0 | entry*
//! entry    = flags | ms - node's | seq - node's | [unless SAME: fields] ( [field] value )* | parts
//! ```
//!
//! Numbers are encoded as lengths; ids of sixteen bytes are big-endian, times of eight bytes
//! little-endian. Nodes keep their boundaries. Field names are shared, because a node's entries can
//! refer to those of its first one: with a copy for each, a small input could use any amount of
//! memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Edition;
use super::input::{Input, Stop};
use super::listpack::{ListpackForm, Writer, elements};
use super::output::{put_bytes, put_length};
use super::stream_producers::{self, RdbProducers};
use crate::list::Element;

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

/// Stands for an unknown number of entries.
const UNKNOWN: u64 = u64::MAX;

/// Where every pending entry needs a consumer, this one has the unowned ones. Its name is empty,
/// which is also how Redis lists them.
const STAND_IN: RdbConsumer = RdbConsumer {
    seen_at_ms: 0,
    active_at_ms: None,
};

/// Milliseconds and a number that tells ids of the same millisecond apart.
pub type Id = (u64, u64);

/// A stream. `nodes` are ascending, none is empty, and no id is above `last_id`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RdbStream {
    /// Entries, grouped by node.
    pub nodes: Vec<Vec<RdbStreamEntry>>,
    /// The highest id ever assigned.
    pub last_id: Id,
    /// The highest id that was deleted.
    pub max_deleted_id: Id,
    /// Number of entries ever added.
    pub entries_added: u64,
    /// The consumer groups, by name.
    pub groups: BTreeMap<Vec<u8>, RdbGroup>,
    pub producers: RdbProducers,
}

impl RdbStream {
    /// Whether it has producers or unowned entries, which [`put`] does not keep.
    #[must_use]
    pub fn needs_newest_format(&self) -> bool {
        self.producers != RdbProducers::default()
            || self.groups.values().any(|it| !it.unowned.is_empty())
    }
}

/// A name and a value.
pub type Field = (Arc<[u8]>, Box<[u8]>);

/// An entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RdbStreamEntry {
    pub id: Id,
    /// Fields and values, at least one.
    pub fields: Vec<Field>,
}

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RdbGroup {
    /// The last id that was delivered.
    pub last_id: Id,
    /// Number of entries read; `None` if unknown.
    pub entries_read: Option<u64>,
    /// Entries that were delivered and not acknowledged. Each belongs to one of `consumers`, or
    /// is in `unowned` and has an empty name for its consumer.
    pub pending: BTreeMap<Id, RdbPending>,
    /// Those that were given back with XNACK, in that order.
    pub unowned: Vec<Id>,
    /// The consumers, by name.
    pub consumers: BTreeMap<Vec<u8>, RdbConsumer>,
}

/// A delivered entry that is not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RdbPending {
    pub consumer: Vec<u8>,
    /// Time of the last delivery, in milliseconds of Unix time.
    pub delivered_at_ms: i64,
    pub deliveries: u64,
}

/// A consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RdbConsumer {
    /// Time of its last command, in milliseconds of Unix time.
    pub seen_at_ms: i64,
    /// Time when it last received an entry; `None` if never.
    pub active_at_ms: Option<i64>,
}

/// Parses a stream in this version of the format.
pub(super) fn take(input: &mut Input<'_>, version: u8) -> Result<RdbStream, Stop> {
    let mut stream = RdbStream::default();
    let mut last = None;
    for _ in 0..input.count(2)? {
        let (id, block) = (input.string()?, input.string()?);
        let id = id.as_ref().try_into().map_err(|_| Stop::Malformed)?;
        let node = take_node(id_of(id), &elements(&block, input.edition)?)?;
        for entry in &node {
            ascend(&mut last, entry.id)?;
        }
        if !node.is_empty() {
            stream.nodes.push(node);
        }
    }
    let count = input.length()?;
    stream.last_id = take_id(input)?;
    let is_whole = stream.nodes.iter().map(Vec::len).sum::<usize>() as u64 == count
        && last.is_none_or(|last| last <= stream.last_id);
    if !is_whole {
        return Err(Stop::Malformed);
    }
    stream.entries_added = count;
    if version >= 2 {
        // The first id follows from the nodes.
        take_id(input)?;
        stream.max_deleted_id = take_id(input)?;
        stream.entries_added = input.length()?;
        if stream.entries_added < count {
            return Err(Stop::Malformed);
        }
    }
    for _ in 0..input.count(4)? {
        let name = input.string()?.into_owned();
        let mut group = take_group(input, version)?;
        if version < 2 {
            group.entries_read = stream.estimated_read(group.last_id);
        }
        if stream.groups.insert(name, group).is_some() {
            return Err(Stop::Malformed);
        }
    }
    if version >= 4 && input.edition >= Edition::Templates {
        stream.producers = stream_producers::take(input)?;
    } else if version >= 4 {
        super::skip::skip_producers(input)?;
    }
    Ok(stream)
}

impl RdbStream {
    /// Estimates how many entries a group has read whose last id is `last_id`, as far as the ends
    /// of the stream show it. The first version of the format does not contain this number, and
    /// does not record deletions.
    fn estimated_read(&self, last_id: Id) -> Option<u64> {
        let entries = self.nodes.iter().flatten();
        let first = entries.map(|entry| entry.id).next();
        if self.entries_added == 0 {
            return Some(0);
        }
        match first {
            _ if last_id == self.last_id => Some(self.entries_added),
            Some(first) if last_id < first => Some(0),
            Some(first) if last_id == first => Some(1),
            _ => None,
        }
    }
}

fn ascend(last: &mut Option<Id>, id: Id) -> Result<(), Stop> {
    if last.is_some_and(|last| last >= id) {
        return Err(Stop::Malformed);
    }
    *last = Some(id);
    Ok(())
}

/// The unread part of a node's listpack.
struct ListpackCursor<'a> {
    rest: std::slice::Iter<'a, Element<'a>>,
}

impl<'a> ListpackCursor<'a> {
    fn next(&mut self) -> Result<Element<'a>, Stop> {
        self.rest.next().copied().ok_or(Stop::Malformed)
    }

    fn number(&mut self) -> Result<i64, Stop> {
        match self.next()? {
            Element::Int(number) => Ok(number),
            Element::Bytes(_) => Err(Stop::Malformed),
        }
    }

    /// Parses a number of items that take at least one part each.
    fn count(&mut self) -> Result<usize, Stop> {
        let count = usize::try_from(self.number()?).map_err(|_| Stop::Malformed)?;
        if count > self.rest.len() {
            return Err(Stop::Malformed);
        }
        Ok(count)
    }

    fn bytes<B: From<Vec<u8>>>(&mut self) -> Result<B, Stop> {
        self.next().map(|element| element.to_vec().into())
    }
}

fn take_node(first: Id, elements: &[Element<'_>]) -> Result<Vec<RdbStreamEntry>, Stop> {
    let mut parts = ListpackCursor {
        rest: elements.iter(),
    };
    let (valid, deleted) = (parts.number()?, parts.number()?);
    let mut names: Vec<Arc<[u8]>> = Vec::new();
    for _ in 0..parts.count()? {
        names.push(parts.bytes()?);
    }
    if parts.number()? != 0 {
        return Err(Stop::Malformed);
    }
    let (mut node, mut gone) = (Vec::new(), 0);
    while parts.rest.len() > 0 {
        let (is_deleted, entry) = take_entry(first, &names, &mut parts)?;
        if is_deleted {
            gone += 1;
        } else {
            node.push(entry);
        }
    }
    if i64::try_from(node.len()) != Ok(valid) || gone != deleted {
        return Err(Stop::Malformed);
    }
    Ok(node)
}

fn take_entry(
    first: Id,
    names: &[Arc<[u8]>],
    parts: &mut ListpackCursor<'_>,
) -> Result<(bool, RdbStreamEntry), Stop> {
    let before = parts.rest.len();
    let flags = parts.number()?;
    if flags & !(DELETED | SAME_FIELDS) != 0 {
        return Err(Stop::Malformed);
    }
    // Differences wrap around, like sums of unsigned numbers in Redis.
    let id = (
        first.0.wrapping_add(parts.number()? as u64),
        first.1.wrapping_add(parts.number()? as u64),
    );
    let mut fields = Vec::new();
    if flags & SAME_FIELDS != 0 {
        if names.len() > parts.rest.len() {
            return Err(Stop::Malformed);
        }
        for name in names {
            fields.push((name.clone(), parts.bytes()?));
        }
    } else {
        for _ in 0..parts.count()? {
            fields.push((parts.bytes()?, parts.bytes()?));
        }
    }
    let taken = before - parts.rest.len();
    if i64::try_from(taken) != Ok(parts.number()?) || fields.is_empty() {
        return Err(Stop::Malformed);
    }
    Ok((flags & DELETED != 0, RdbStreamEntry { id, fields }))
}

fn take_group(input: &mut Input<'_>, version: u8) -> Result<RdbGroup, Stop> {
    let mut group = RdbGroup {
        last_id: take_id(input)?,
        ..RdbGroup::default()
    };
    if version >= 2 {
        group.entries_read = Some(input.length()?).filter(|&read| read != UNKNOWN);
    }
    let mut deliveries = BTreeMap::new();
    for _ in 0..input.count(16 + 8 + 1)? {
        let id = id_of(input.take()?);
        let delivered_at_ms = i64::from_le_bytes(input.take()?);
        if deliveries
            .insert(id, (delivered_at_ms, input.length()?))
            .is_some()
        {
            return Err(Stop::Malformed);
        }
    }
    for _ in 0..input.count(1 + 8 + 1)? {
        take_consumer(input, version, &mut deliveries, &mut group)?;
    }
    if version >= 5 {
        take_released(input, &mut deliveries, &mut group)?;
    }
    // Remaining deliveries belong to no consumer, so nobody could acknowledge them.
    if !deliveries.is_empty() {
        return Err(Stop::Malformed);
    }
    Ok(group)
}

/// Parses the entries that consumers have given back with XNACK.
fn take_released(
    input: &mut Input<'_>,
    deliveries: &mut BTreeMap<Id, (i64, u64)>,
    group: &mut RdbGroup,
) -> Result<(), Stop> {
    for _ in 0..input.count(16)? {
        let id = id_of(input.take()?);
        let (delivered_at_ms, deliveries) = deliveries.remove(&id).ok_or(Stop::Malformed)?;
        group.pending.insert(
            id,
            RdbPending {
                consumer: Vec::new(),
                delivered_at_ms,
                deliveries,
            },
        );
        if input.edition >= Edition::Templates {
            group.unowned.push(id);
        } else {
            group.consumers.entry(Vec::new()).or_insert(STAND_IN);
        }
    }
    Ok(())
}

fn take_consumer(
    input: &mut Input<'_>,
    version: u8,
    deliveries: &mut BTreeMap<Id, (i64, u64)>,
    group: &mut RdbGroup,
) -> Result<(), Stop> {
    let name = input.string()?.into_owned();
    let seen_at_ms = i64::from_le_bytes(input.take()?);
    let active_at_ms = match version {
        3.. => Some(i64::from_le_bytes(input.take()?)).filter(|&at_ms| at_ms >= 0),
        _ => Some(seen_at_ms),
    };
    let mut seen = BTreeSet::new();
    for _ in 0..input.count(16)? {
        let id = id_of(input.take()?);
        let delivery = deliveries.remove(&id).filter(|_| seen.insert(id));
        let (delivered_at_ms, deliveries) = delivery.ok_or(Stop::Malformed)?;
        let pending = RdbPending {
            consumer: name.clone(),
            delivered_at_ms,
            deliveries,
        };
        group.pending.insert(id, pending);
    }
    let consumer = RdbConsumer {
        seen_at_ms,
        active_at_ms,
    };
    match group.consumers.insert(name, consumer) {
        None => Ok(()),
        Some(_) => Err(Stop::Malformed),
    }
}

fn take_id(input: &mut Input<'_>) -> Result<Id, Stop> {
    Ok((input.length()?, input.length()?))
}

fn id_of(bytes: [u8; 16]) -> Id {
    let number = u128::from_be_bytes(bytes);
    ((number >> 64) as u64, number as u64)
}

/// Writes a stream in the second version of the format, which Redis 7.0 reads, without its type.
/// This version has no producers, and does not include when consumers last received an entry.
pub fn put(stream: &RdbStream, form: ListpackForm, out: &mut Vec<u8>) {
    put_length(stream.nodes.len() as u64, out);
    for node in &stream.nodes {
        put_node(node, form, out);
    }
    let len = stream.nodes.iter().map(Vec::len).sum();
    let first = stream.nodes.first().map(|node| node[0].id);
    put_rest(stream, (len, first), 2, out);
}

pub(super) fn put_node(node: &[RdbStreamEntry], form: ListpackForm, out: &mut Vec<u8>) {
    put_bytes(&id_bytes(node[0].id), out);
    put_bytes(&node_block(node, form), out);
}

/// Writes what follows the nodes, which had `len` entries beginning with `first`, up to the
/// producers.
pub(super) fn put_rest(
    stream: &RdbStream,
    (len, first): (usize, Option<Id>),
    version: u8,
    out: &mut Vec<u8>,
) {
    put_length(len as u64, out);
    put_id(stream.last_id, out);
    put_id(first.unwrap_or_default(), out);
    put_id(stream.max_deleted_id, out);
    put_length(stream.entries_added, out);
    put_length(stream.groups.len() as u64, out);
    for (name, group) in &stream.groups {
        put_bytes(name, out);
        put_group(group, version, out);
    }
}

fn put_group(group: &RdbGroup, version: u8, out: &mut Vec<u8>) {
    put_id(group.last_id, out);
    put_length(group.entries_read.unwrap_or(UNKNOWN), out);
    put_length(group.pending.len() as u64, out);
    for (id, pending) in &group.pending {
        out.extend_from_slice(&id_bytes(*id));
        out.extend_from_slice(&pending.delivered_at_ms.to_le_bytes());
        put_length(pending.deliveries, out);
    }
    let (mut consumers, mut unowned) = (group.consumers.clone(), BTreeSet::<Id>::new());
    if version >= 5 {
        unowned.extend(&group.unowned);
    } else if !group.unowned.is_empty() {
        consumers.entry(Vec::new()).or_insert(STAND_IN);
    }
    put_length(consumers.len() as u64, out);
    let mut owned: BTreeMap<&[u8], Vec<Id>> = BTreeMap::new();
    for (id, pending) in group.pending.iter().filter(|(id, _)| !unowned.contains(id)) {
        owned.entry(&pending.consumer).or_default().push(*id);
    }
    for (name, consumer) in &consumers {
        put_bytes(name, out);
        out.extend_from_slice(&consumer.seen_at_ms.to_le_bytes());
        if version >= 3 {
            out.extend_from_slice(&consumer.active_at_ms.unwrap_or(-1).to_le_bytes());
        }
        let ids = owned.remove(&name[..]).unwrap_or_default();
        put_length(ids.len() as u64, out);
        for id in ids {
            out.extend_from_slice(&id_bytes(id));
        }
    }
    if version >= 5 {
        put_length(group.unowned.len() as u64, out);
        out.extend(group.unowned.iter().copied().flat_map(id_bytes));
    }
}

fn node_block(node: &[RdbStreamEntry], form: ListpackForm) -> Vec<u8> {
    let (first, mut writer) = (&node[0], Writer::in_form(form));
    writer.push_int(node.len() as i64);
    writer.push_int(0);
    writer.push_int(first.fields.len() as i64);
    for (name, _) in &first.fields {
        writer.push_bytes(name);
    }
    writer.push_int(0);
    for entry in node {
        let is_same = entry.fields.len() == first.fields.len()
            && entry
                .fields
                .iter()
                .zip(&first.fields)
                .all(|(a, b)| a.0 == b.0);
        writer.push_int(if is_same { SAME_FIELDS } else { 0 });
        writer.push_int(entry.id.0.wrapping_sub(first.id.0) as i64);
        writer.push_int(entry.id.1.wrapping_sub(first.id.1) as i64);
        let fields = entry.fields.len() as i64;
        if !is_same {
            writer.push_int(fields);
        }
        for (name, value) in &entry.fields {
            if !is_same {
                writer.push_bytes(name);
            }
            writer.push_bytes(value);
        }
        writer.push_int(if is_same { 3 + fields } else { 4 + 2 * fields });
    }
    writer.finish()
}

fn put_id(id: Id, out: &mut Vec<u8>) {
    put_length(id.0, out);
    put_length(id.1, out);
}

fn id_bytes(id: Id) -> [u8; 16] {
    (u128::from(id.0) << 64 | u128::from(id.1)).to_be_bytes()
}
