//! Deadlines are sent as Unix times, which a group reads by its own clock. If that is wrong, keys get
//! wrong lifetimes, and keep them after the correction.

use std::time::Duration;

use anyhow::{Result, bail};
use bailiwick_backup::moment::Moment;
use bailiwick_backup::restore::Image;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::{Entry, ObjectRef, ValueRef};
use bailiwick_runtime::Wait;
use bailiwick_services::node_client::NodeClient;
use bailiwick_settings::clock::now_ms;

use super::destination::DestinationStatus;

const SKEW_MS: i64 = 1000;
/// A report may be this old.
const REPORT_AGE_MS: i64 = 10_000;
/// This machine's clock is trusted to within this.
const OWN_ERROR_MS: i64 = 60_000;
/// A group takes up a correction within this time.
const CORRECTION_DELAY: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(200);

/// The destination's time, unless this user may not ask for it.
pub(super) fn time_of(client: &mut NodeClient) -> Result<Option<Moment>> {
    let Resp2Frame::Array(parts) = client.call(&[b"TIME"])? else {
        return Ok(None);
    };
    let number = |at: usize| match parts.get(at)? {
        Resp2Frame::BulkString(text) => String::from_utf8_lossy(text).parse::<i64>().ok(),
        _ => None,
    };
    Ok(number(0)
        .zip(number(1))
        .map(|(seconds, micros)| Moment(seconds * 1000 + micros / 1000)))
}

/// Refuses keys with deadlines while a group's clock is wrong. Returns the status that it has read.
pub(super) fn check(
    client: &mut NodeClient,
    image: &Image,
    is_other: bool,
) -> Result<DestinationStatus> {
    let wait = Wait::at_most(CORRECTION_DELAY).every(POLL);
    loop {
        let (before, status) = (time_of(client)?, DestinationStatus::ask(client)?);
        match difference(&status, before.zip(time_of(client)?), is_other) {
            Some(_) if wait.again() => {}
            Some(difference) if image.stored_keys().any(|it| has_deadline(&it.1)) => bail!(
                "{difference}, so keys would expire at the wrong time. No key was replaced; correct \
                 the clocks, and repeat the command"
            ),
            _ => return Ok(status),
        }
    }
}

/// `asked` is the node's time before and after it gave the status.
fn difference(
    status: &DestinationStatus,
    asked: Option<(Moment, Moment)>,
    is_other: bool,
) -> Option<String> {
    let (witness, first, last) = match asked {
        Some((before, after)) => ("the node of --to", before.0, after.0),
        None => {
            let least = status.group_clocks().map(|it| it.1).min().unwrap_or(0);
            ("another group", least, least + REPORT_AGE_MS)
        }
    };
    let is_own = |time_ms: i64| (time_ms - now_ms()).abs() < OWN_ERROR_MS;
    status
        .group_clocks()
        .find_map(|(name, time_ms, offset_ms)| {
            let (witness, its_ms) = if !(first - REPORT_AGE_MS..=last + SKEW_MS).contains(&time_ms)
            {
                (witness, first)
            } else if is_other && is_own(time_ms - offset_ms) && !is_own(time_ms) {
                // All clocks were stepped. Only the database's own backup knows of that.
                ("this machine", now_ms())
            } else {
                return None;
            };
            Some(format!(
                "the clock of group {name} shows {}, and that of {witness} {}",
                Moment(time_ms),
                Moment(its_ms)
            ))
        })
}

fn has_deadline(entry: &Entry) -> bool {
    entry.expires_at_ms().is_some()
        || entry.read_once().is_ok_and(|it| match it.value() {
            ValueRef::Object(ObjectRef::Hash(hash)) => hash.next_expiry_ms().is_some(),
            _ => false,
        })
}
