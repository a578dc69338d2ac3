//! The content of the table of policies.
//!
//! ```text
//! content = (prefix | rule* | END u8)*                 prefixes in ascending order
//! rule    = WITHIN u8 | regions
//!         | READERS u8 | regions | is fresh u8
//!         | EACH u8 | delimiter u8 | seconds of FOLLOW, or 0
//!         | FEED u8 | stream | MAXLEN | bytes of VALUES, or 0
//!         | FEED_BYTES u8 | MAXBYTES                   after FEED; from level 8 on
//!         | MAXMEMORY u8 or MAXDISK u8 | bytes
//!         | STORE u8 | 1 for disk, 0 for memory
//!         | EVICTION u8 | name of the policy
//!         | MAXOPS u8 | requests a second
//! regions = count | name*
//! ```
//!
//! Numbers are LEB128, and bytes follow their length. A new kind of rule needs a new level.

use std::collections::BTreeMap;

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::{Each, Eviction, FeedRule, Policy, Readers};

const END: u8 = 0;
const WITHIN: u8 = 1;
const READERS: u8 = 2;
const EACH: u8 = 3;
const FEED: u8 = 4;
const MAXMEMORY: u8 = 5;
const EVICTION: u8 = 6;
const MAXOPS: u8 = 7;
const MAXDISK: u8 = 8;
const STORE: u8 = 9;
const FEED_BYTES: u8 = 10;

pub(super) fn encode(policies: &BTreeMap<Vec<u8>, Policy>) -> Vec<u8> {
    let mut out = Vec::new();
    for (prefix, policy) in policies {
        put_bytes(&mut out, prefix);
        if let Some(regions) = &policy.within {
            out.push(WITHIN);
            put_regions(&mut out, regions);
        }
        if let Some(readers) = &policy.readers {
            out.push(READERS);
            put_regions(&mut out, &readers.regions);
            out.push(readers.is_fresh.into());
        }
        if let Some(each) = &policy.each {
            out.extend([EACH, each.delimiter]);
            put_varint(&mut out, each.follow_seconds.unwrap_or(0).into());
        }
        if let Some(feed) = &policy.feed {
            out.push(FEED);
            put_bytes(&mut out, &feed.stream);
            put_varint(&mut out, feed.max_len);
            put_varint(&mut out, feed.value_bytes.unwrap_or(0).into());
            if let Some(bytes) = feed.max_bytes {
                out.push(FEED_BYTES);
                put_varint(&mut out, bytes);
            }
        }
        if let Some(bytes) = policy.limits.memory_bytes {
            out.push(if policy.limits.is_maxdisk {
                MAXDISK
            } else {
                MAXMEMORY
            });
            put_varint(&mut out, bytes);
        }
        if let Some(eviction) = policy.limits.eviction {
            out.push(EVICTION);
            put_bytes(&mut out, eviction.name().as_bytes());
        }
        if let Some(ops) = policy.limits.ops {
            out.push(MAXOPS);
            put_varint(&mut out, ops);
        }
        if let Some(on_disk) = policy.limits.on_disk {
            out.extend([STORE, on_disk.into()]);
        }
        out.push(END);
    }
    out
}

pub(super) fn decode(content: &[u8]) -> Result<BTreeMap<Vec<u8>, Policy>, DecodeError> {
    let (mut reader, mut policies) = (Reader::new(content), BTreeMap::new());
    while !reader.is_done() {
        policies.insert(reader.string()?.to_vec(), take_policy(&mut reader)?);
    }
    Ok(policies)
}

fn take_policy(reader: &mut Reader<'_>) -> Result<Policy, DecodeError> {
    let mut policy = Policy::default();
    loop {
        let malformed = DecodeError::Malformed(reader.at());
        match reader.array()? {
            [END] => return Ok(policy),
            [WITHIN] => policy.within = Some(take_regions(reader)?),
            [READERS] => {
                let regions = take_regions(reader)?;
                let is_fresh = reader.array()? != [0];
                policy.readers = Some(Readers { regions, is_fresh });
            }
            [EACH] => {
                let [delimiter] = reader.array()?;
                let seconds = u32::try_from(reader.varint()?).map_err(|_| malformed)?;
                let follow_seconds = Some(seconds).filter(|it| *it > 0);
                policy.each = Some(Each {
                    delimiter,
                    follow_seconds,
                });
            }
            [FEED] => {
                let (stream, max_len) = (reader.string()?.to_vec(), reader.varint()?);
                let bytes = u32::try_from(reader.varint()?).map_err(|_| malformed)?;
                let value_bytes = Some(bytes).filter(|it| *it > 0);
                policy.feed = Some(FeedRule {
                    stream,
                    max_len,
                    max_bytes: None,
                    value_bytes,
                });
            }
            [FEED_BYTES] => {
                policy.feed.as_mut().ok_or(malformed)?.max_bytes = Some(reader.varint()?)
            }
            [tag @ (MAXMEMORY | MAXDISK)] => {
                policy.limits.memory_bytes = Some(reader.varint()?);
                policy.limits.is_maxdisk = tag == MAXDISK;
            }
            [STORE] => policy.limits.on_disk = Some(reader.array()? == [1]),
            [EVICTION] => {
                policy.limits.eviction = Some(Eviction::named(reader.string()?).ok_or(malformed)?);
            }
            [MAXOPS] => policy.limits.ops = Some(reader.varint()?),
            _ => return Err(malformed),
        }
    }
}

fn put_regions(out: &mut Vec<u8>, regions: &[String]) {
    put_varint(out, regions.len() as u64);
    regions.iter().for_each(|it| put_bytes(out, it.as_bytes()));
}

fn take_regions(reader: &mut Reader<'_>) -> Result<Vec<String>, DecodeError> {
    let count = reader.length()?;
    let name = |_| Ok(String::from_utf8_lossy(reader.string()?).into_owned());
    (0..count).map(name).collect()
}
