//! Replaces the keys of an open prefix, which has no transactions, by ordinary writes.

use std::collections::HashSet;

use bailiwick_backup::restore::Image;
use bailiwick_frame::ErrorCode;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::{Entry, rdb};
use bailiwick_services::node_client::{NodeClient, NodeError, Requests};
use bailiwick_services::rdb_input::shown_key;

use super::staging::patiently;
use crate::reading::Reading;
use crate::scanning::{pattern_of, scan_page, select};

const BATCH_KEYS: usize = 64;
/// Number of refused keys after which the rest is not tried.
const REFUSALS_MAX: usize = 20;

/// Makes the keys that begin with `prefix` those among `keys`.
pub(super) fn replace(
    client: &mut NodeClient,
    image: &Image,
    prefix: &[u8],
    keys: &[(usize, &Entry)],
    reading: &mut Reading,
) -> Result<(), NodeError> {
    let (mut database, mut refusals) = (0, 0);
    let (mut sent, mut bytes) = (0, 0);
    reading.progress.begin("sent");
    while select(client, database as u64)? {
        let own = keys
            .iter()
            .filter(|it| it.0 == database && it.1.key().starts_with(prefix));
        let own = Vec::from_iter(own.map(|it| it.1));
        remove_others(client, prefix, &own.iter().map(|it| it.key()).collect())?;
        for batch in own.chunks(BATCH_KEYS) {
            for error in patiently(|| write(client, batch))? {
                refusals += 1;
                if refusals > REFUSALS_MAX {
                    return Err(error);
                }
                reading.warn(error);
            }
            sent += batch.len() as u64;
            bytes += batch.iter().map(|it| it.booked_bytes()).sum::<u64>();
            reading.progress.show(sent, bytes, None);
        }
        for (entry, values) in own
            .iter()
            .filter_map(|it| Some((it, image.siblings(database, it.key())?)))
        {
            patiently(|| write_siblings(client, entry, values))?;
        }
        database += 1;
    }
    if keys.iter().any(|it| it.0 >= database) {
        reading.warn(format_args!(
            "the node has only {database} databases; keys of the others are left out"
        ));
    }
    Ok(())
}

fn remove_others(
    client: &mut NodeClient,
    prefix: &[u8],
    kept: &HashSet<&[u8]>,
) -> Result<(), NodeError> {
    let (pattern, mut cursor) = (pattern_of(prefix), b"0".to_vec());
    loop {
        let (next, found) = patiently(|| scan_page(client, &cursor, Some(&pattern)))?;
        let mut words = vec![&b"DEL"[..]];
        words.extend(
            found
                .iter()
                .map(Vec::as_slice)
                .filter(|it| !kept.contains(it)),
        );
        if words.len() > 1 {
            patiently(|| client.expect_ok("DEL", &words))?;
        }
        if next == b"0" {
            return Ok(());
        }
        cursor = next;
    }
}

/// Returns the errors of the values that an open prefix does not take.
fn write(client: &mut NodeClient, batch: &[&Entry]) -> Result<Vec<NodeError>, NodeError> {
    let (mut requests, mut refused, mut outcome) = (Requests::default(), Vec::new(), Ok(()));
    for entry in batch {
        let expiry = entry.expires_at_ms().unwrap_or(0).to_string();
        requests.push(&[
            b"RESTORE",
            entry.key(),
            expiry.as_bytes(),
            &rdb::dump(entry),
            b"REPLACE",
            b"ABSTTL",
        ]);
    }
    client.send(&mut requests)?;
    for entry in batch {
        if let Resp2Frame::Error(reply) = client.reply()? {
            let error = client.refused(&format!("key {}", shown_key(entry.key())), &reply);
            match ErrorCode::of(&reply) == ErrorCode::Generic {
                true => refused.push(error),
                false => outcome = Err(error),
            }
        }
    }
    outcome.map(|()| refused)
}

/// Writes with the same context do not replace each other.
fn write_siblings(
    client: &mut NodeClient,
    entry: &Entry,
    values: &[Vec<u8>],
) -> Result<(), NodeError> {
    let context = match client.call(&[b"VERSIONS", entry.key()])? {
        Resp2Frame::Array(mut parts) => parts.pop(),
        Resp2Frame::Error(reply) => return Err(client.refused("VERSIONS", reply)),
        _ => None,
    };
    let Some(Resp2Frame::BulkString(context)) = context else {
        return Err(client.refused("VERSIONS", "no context"));
    };
    for value in values {
        client.expect_ok("SET", &[b"SET", entry.key(), value, b"CONTEXT", &context])?;
    }
    entry.expires_at_ms().map_or(Ok(()), |at_ms| {
        client.expect_ok(
            "PEXPIREAT",
            &[b"PEXPIREAT", entry.key(), at_ms.to_string().as_bytes()],
        )
    })
}
