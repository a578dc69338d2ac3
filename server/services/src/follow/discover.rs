//! Questions to a server besides its stream: who it is, and which slots it has.

use bailiwick_directory::cluster_file::Address;
use bailiwick_frame::KnownError;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::hash_slot::SLOTS;
use bailiwick_settings::config::{Settings, master_address};

use super::link::MasterLink;
use super::{FollowError, Master, fail};

/// Longest silence of a master that is asked about its slots. It may be paused, or gone.
const SLOTS_TIMEOUT_S: u32 = 3;

/// Asks a server for all masters of its cluster. One without a cluster is its only master.
///
/// # Errors
/// The server does not answer, or some slots have no master.
pub fn masters_of(seed: &Address, settings: &Settings) -> Result<Vec<Master>, FollowError> {
    let mut link = MasterLink::open(seed, settings, &|| false)?;
    let ranges = match link.call(&[b"CLUSTER", b"SLOTS"])? {
        Resp2Frame::Array(ranges) => ranges,
        Resp2Frame::Error(text) if KnownError::ClusterDisabled.matches(&text) => {
            return Ok(vec![Master::at(seed.clone())]);
        }
        Resp2Frame::Error(text) => return fail(format!("CLUSTER SLOTS: {text}")),
        _ => Vec::new(),
    };
    let mut masters = Vec::new();
    if ranges
        .iter()
        .any(|range| add_range(&mut masters, range, seed).is_none())
    {
        return fail("the reply to CLUSTER SLOTS is malformed");
    }
    let covered: u32 = masters
        .iter()
        .flat_map(|it| &it.slots)
        .map(|bits| bits.count_ones())
        .sum();
    if covered != u32::from(SLOTS) {
        return fail(format!(
            "the masters have {covered} of {SLOTS} slots; see redis-cli --cluster check"
        ));
    }
    masters.sort_by(|a, b| b.slots.cmp(&a.slots));
    Ok(masters)
}

/// Checks that a server answers, and is no Bailiwick node, which could be one of this cluster
/// under another address.
pub fn check_reachable(address: &Address, settings: &Settings) -> Result<(), FollowError> {
    let mut link = MasterLink::open(address, settings, &|| false)?;
    match link.call(&[b"INFO", b"server"])? {
        Resp2Frame::BulkString(info)
            if String::from_utf8_lossy(&info).contains("bailiwick_version") =>
        {
            fail("it is a Bailiwick node; if it belongs to another cluster, use export and import")
        }
        _ => Ok(()),
    }
}

/// Whether a master of a Redis Cluster has other slots than those that are followed, or is moving
/// one. False if neither it nor any of its replicas answers.
pub(super) fn has_other_slots(master: &Master, settings: &Settings) -> bool {
    let mut settings = settings.clone();
    settings.repl_timeout_s = SLOTS_TIMEOUT_S;
    let ask = |address: &Address| {
        let mut link = MasterLink::open(address, &settings, &|| false).ok()?;
        match link.call(&[b"CLUSTER", b"NODES"]).ok()? {
            Resp2Frame::BulkString(nodes) => {
                differs_in_nodes(&String::from_utf8_lossy(&nodes), &master.slots)
            }
            // The user may lack the right. CLUSTER SLOTS shows a move only when it is complete.
            _ => {
                let all = masters_of(address, &settings).ok()?;
                Some(all.iter().all(|it| it.slots != master.slots))
            }
        }
    };
    master.addresses.iter().find_map(ask).unwrap_or(false)
}

/// Compares the slots of the server that has sent this reply to CLUSTER NODES, or those of its
/// master, with a bitmap. A line has id, address, flags, master and four more words before them.
fn differs_in_nodes(nodes: &str, followed: &[u8]) -> Option<bool> {
    let lines = nodes.lines().map(|it| it.split(' ').collect::<Vec<_>>());
    let mut lines = lines.filter(|words| words.len() >= 8);
    let own = lines.clone().find(|words| words[2].contains("myself"))?;
    let master = lines.find(|words| words[0] == own[3]).unwrap_or(own);
    let mut slots = vec![0; usize::from(SLOTS / 8)];
    for range in &master[8..] {
        if range.starts_with('[') {
            return Some(true);
        }
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        add_slots(&mut slots, first.parse().ok()?, last.parse().ok()?)?;
    }
    Some(slots != followed)
}

fn add_slots(bitmap: &mut [u8], first: i64, last: i64) -> Option<()> {
    for slot in usize::try_from(first).ok()?..=usize::try_from(last).ok()? {
        *bitmap.get_mut(slot / 8)? |= 1 << (slot % 8);
    }
    Some(())
}

fn add_range(masters: &mut Vec<Master>, range: &Resp2Frame, seed: &Address) -> Option<()> {
    let Resp2Frame::Array(range) = range else {
        return None;
    };
    let [
        Resp2Frame::Integer(first),
        Resp2Frame::Integer(last),
        master,
        replicas @ ..,
    ] = &range[..]
    else {
        return None;
    };
    let address = address_of(master, seed)?;
    let known = masters.iter().position(|it| it.addresses[0] == address);
    let at = known.unwrap_or(masters.len());
    if known.is_none() {
        let mut master = Master::at(address);
        master
            .addresses
            .extend(replicas.iter().filter_map(|it| address_of(it, seed)));
        master.slots = vec![0; usize::from(SLOTS / 8)];
        masters.push(master);
    }
    add_slots(&mut masters[at].slots, *first, *last)
}

fn address_of(node: &Resp2Frame, seed: &Address) -> Option<Address> {
    let Resp2Frame::Array(node) = node else {
        return None;
    };
    let [host, Resp2Frame::Integer(port), ..] = &node[..] else {
        return None;
    };
    let host = match host {
        Resp2Frame::BulkString(host) if !host.is_empty() => std::str::from_utf8(host).ok()?,
        _ => seed.host(),
    };
    master_address(host, &port.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_and_moving_slots_are_noticed_but_a_failover_is_no_move() {
        let mut followed = vec![0; usize::from(SLOTS / 8)];
        add_slots(&mut followed, 0, 9).unwrap();
        for (own, other, expected) in [
            ("master - 0 0 1 connected 0-8 9", " 10-16383", false),
            ("slave b 0 0 1 connected", " 0-9", false),
            ("master - 0 0 1 connected 0-8", " 9", true),
            ("master - 0 0 1 connected 0-9 [9->-b]", "", true),
            ("slave b 0 0 1 connected", " 0-16383", true),
        ] {
            let nodes = format!("b :2@3 master - 0 0 2 connected{other}\na :1@4 myself,{own}\n");
            assert_eq!(differs_in_nodes(&nodes, &followed), Some(expected), "{own}");
        }
    }
}
