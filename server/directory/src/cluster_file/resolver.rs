//! Blocking name resolution that outlasts a failure of the name servers.
//!
//! The last answer for a name is used while no name server answers. It is dropped when one says
//! that the name is unknown, because the address may belong to another server by then.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use bailiwick_replication::net;
use bailiwick_runtime::{Backoff, wait};
use parking_lot::Mutex;

use super::Address;

/// Maximum number of names whose answers are kept.
const NAMES_MAX: usize = 4096;
/// Time for which an answer is reused, so that the steps of one operation share a slow lookup.
const REUSE_FOR: Duration = Duration::from_secs(1);
/// Time for which a starting node waits for an unknown name, which may be about to be registered.
const UNKNOWN_PATIENCE: Duration = Duration::from_secs(30);
const RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// Time between two reports of a node that waits.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

static ANSWERS: Mutex<BTreeMap<String, NameAnswer>> = Mutex::new(BTreeMap::new());

struct NameAnswer {
    ips: Vec<IpAddr>,
    asked_at: Instant,
    is_stale: bool,
}

pub(super) fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![ip]);
    }
    if host == Address::ANY_HOST {
        return Ok(vec![
            Ipv4Addr::UNSPECIFIED.into(),
            Ipv6Addr::UNSPECIFIED.into(),
        ]);
    }
    if let Some(last) = ANSWERS.lock().get(host)
        && last.asked_at.elapsed() < REUSE_FOR
    {
        return Ok(last.ips.clone());
    }
    let found = net::look_up(host);
    let (is_stale, mut answers) = (found.is_err(), ANSWERS.lock());
    let ips = match (found, answers.remove(host)) {
        (Err(error), Some(last)) if error.kind() != io::ErrorKind::NotFound => {
            if !last.is_stale {
                tracing::warn!(%error, "no name server answers; using the last known addresses");
            }
            last.ips
        }
        (found, _) => found?,
    };
    if answers.len() >= NAMES_MAX {
        answers.pop_first();
    }
    let answer = NameAnswer {
        ips: ips.clone(),
        asked_at: Instant::now(),
        is_stale,
    };
    answers.insert(host.to_owned(), answer);
    Ok(ips)
}

pub(super) fn resolve_at_start(host: &str, report: fn(&io::Error)) -> io::Result<Vec<IpAddr>> {
    let (mut backoff, mut report_at, mut unknown_since) = (RETRIES, Instant::now(), None);
    loop {
        let error = match resolve(host) {
            Ok(ips) => return Ok(ips),
            Err(error) => error,
        };
        if Instant::now() >= report_at {
            report_at = Instant::now() + REPORT_INTERVAL;
            report(&error);
        }
        let stays_unknown = error.kind() == io::ErrorKind::NotFound
            && unknown_since.get_or_insert_with(Instant::now).elapsed() >= UNKNOWN_PATIENCE;
        if stays_unknown || !wait::pause(backoff.next_delay()) {
            return Err(error);
        }
    }
}
