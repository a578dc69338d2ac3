//! The checks after each step, and after a storm.

use std::sync::Arc;

use bailiwick_frame::{Protocol, ReplyRef};
use bailiwick_open::{Conflicts, Listing, ResolvedKey, Status};

use crate::clients::{Clients, parse_versions};
use crate::cluster::{Cluster, PATIENCE_STEPS};
use crate::node::START_MS;
use crate::oracle::Oracle;

/// What a node may add to a full journal about the few keys that it has.
const JOURNAL_SLACK_BYTES: u64 = 8 << 10;
/// The skew of right clocks, plus what an engine tolerates.
const MAX_TIME_ERROR_MS: u64 = 1500;

/// Every queue is within its limit, and every node has about the true time.
pub(crate) fn after_step(cluster: &Cluster) -> Result<(), String> {
    for engine in cluster.engines() {
        for queue in engine.queues() {
            let slack = if queue.name == "journal" {
                JOURNAL_SLACK_BYTES
            } else {
                0
            };
            if queue.len > queue.limit + slack {
                return Err(format!("a queue is beyond its limit: {queue:?}"));
            }
        }
        let error_ms = engine.unix_ms().abs_diff(START_MS + cluster.now_ms);
        if error_ms > MAX_TIME_ERROR_MS {
            return Err(format!("a node's time is wrong by {error_ms} ms"));
        }
    }
    Ok(())
}

pub(crate) fn after_storm(cluster: &mut Cluster, clients: &mut Clients) -> Result<(), String> {
    for _ in 0..PATIENCE_STEPS {
        clients.step(cluster, false)?;
        if clients.is_idle() {
            break;
        }
    }
    if !clients.is_idle() {
        return Err("a request is never answered".into());
    }
    // A move does not wait for the copies to agree, and must still get everything.
    let moved = cluster.config.sealed.then(|| export(cluster)).transpose()?;
    converge(cluster, &clients.oracle)?;
    check_content(cluster, &clients.oracle)?;
    moved.map_or(Ok(()), |keys| check_move(cluster, &keys))
}

fn converge(cluster: &mut Cluster, oracle: &Oracle) -> Result<(), String> {
    let obstacle = |cluster: &Cluster| {
        if cluster.now_ms < cluster.delayed_until_ms + 100 || !cluster.is_settled() {
            Some("the nodes never settle".to_owned())
        } else if let Some(key) = oracle.keys.keys().find(|key| !copies_agree(cluster, key)) {
            Some(format!("the copies of {key} never agree"))
        } else {
            cluster
                .engines()
                .any(|it| it.status().tombstones > 0)
                .then(|| "a tombstone is never forgotten".to_owned())
        }
    };
    cluster.run_until(|it| it.now_ms.is_multiple_of(100) && obstacle(it).is_none());
    obstacle(cluster).map_or(Ok(()), Err)
}

/// Whether all owners have the same state, and no other node has any. Expired keys must be gone.
fn copies_agree(cluster: &Cluster, key: &str) -> bool {
    let digests: Vec<u64> = cluster
        .engines()
        .map(|it| it.digest(0, key.as_bytes()))
        .collect();
    cluster.engines().zip(0..).all(|(engine, node)| {
        let owners = engine.owners(key.as_bytes());
        let has_copy = owners.contains(&node) && !key.starts_with('t');
        digests[node as usize]
            == if has_copy {
                digests[owners[0] as usize]
            } else {
                0
            }
    })
}

fn check_content(cluster: &mut Cluster, oracle: &Oracle) -> Result<(), String> {
    let node = cluster.rng.usize(..cluster.nodes.len());
    let read = |key| cluster.submit(node, &format!("VERSIONS {key}"), Protocol::Resp2);
    let tickets: Vec<u64> = oracle.keys.keys().map(read).collect();
    let mut existing = 0;
    for ((key, items), ticket) in oracle.keys.iter().zip(tickets) {
        let reply = cluster.reply(ticket);
        oracle.check(
            key,
            items,
            &parse_versions(key, &String::from_utf8_lossy(&reply))?.0,
        )?;
        existing += i64::from(!reply.starts_with(b"*2\r\n*0"));
    }
    let count = cluster.call(node, |engine, ticket| {
        engine.list(ticket, Listing::Count { db: 0 })
    });
    if ReplyRef::integer(&count) != Some(existing) {
        return Err(format!(
            "{existing} keys are counted as {}",
            count.escape_ascii()
        ));
    }
    Ok(())
}

fn check_move(cluster: &mut Cluster, keys: &[ResolvedKey]) -> Result<(), String> {
    if export(cluster)? != keys {
        return Err("the export differs from what the copies came to agree on".into());
    }
    let tickets: Vec<u64> = keys.iter().map(|_| cluster.ticket()).collect();
    for (ticket, key) in tickets.iter().zip(keys) {
        cluster.engine(1).import(*ticket, key);
    }
    if tickets.iter().any(|it| cluster.reply(*it) != b"+OK\r\n") || export(cluster)? != keys {
        return Err("the import differs from the export".into());
    }
    Ok(())
}

/// All keys without an expiry. They are so few that they come in one page.
fn export(cluster: &mut Cluster) -> Result<Vec<ResolvedKey>, String> {
    // A node of level 6 gets no answer from one that has lost copies.
    let is_mixed = cluster.nodes.iter().any(|it| it.is_level_6());
    let is_ready = |it: Status| it.drained && !(is_mixed && it.has_lost_copies);
    if !cluster.run_until(|it| it.engines().all(|engine| is_ready(engine.status()))) {
        return Err("the prefix is never drained".into());
    }
    let node = cluster.rng.usize(..cluster.nodes.len());
    let listing = Listing::Export {
        ranges: 0..usize::MAX,
        rule: Conflicts::Newest,
        known: Arc::default(),
    };
    let reply = cluster.call(node, |engine, ticket| engine.list(ticket, listing));
    let elements = reply
        .strip_prefix(b"*2\r\n$1\r\n0\r\n")
        .and_then(ReplyRef::elements);
    let decode = |element: &&[u8]| ResolvedKey::decode(ReplyRef::bulk(element)?);
    let keys: Option<Vec<ResolvedKey>> = elements.and_then(|all| all.iter().map(decode).collect());
    let mut keys = keys.ok_or_else(|| format!("the export fails: {}", reply.escape_ascii()))?;
    keys.retain(|it| it.expires_at_ms.is_none());
    keys.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(keys)
}
