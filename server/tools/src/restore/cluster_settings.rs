//! Restores the settings that hold for a whole cluster. Values that the destination has set stay.

use std::collections::BTreeMap;

use bailiwick_authority::policy::parse_bytes;
use bailiwick_backup::restore::Image;
use bailiwick_frame::RequestBuf;
use bailiwick_keyspace::Thresholds;
use bailiwick_services::node_client::{NodeClient, NodeError};
use bailiwick_settings::config::ClusterValues;

use super::destination::DestinationStatus;
use super::groups::HAS_KEYS;
use super::orders::{ShapeOrder, query, text_field};
use crate::progress::Progress;

/// Sizes that keys have to fit into; 0 is no limit.
const LIMITS: [&str; 3] = [
    "maxmemory",
    "proto-max-bulk-len",
    "client-query-buffer-limit",
];
const IS_SET: &str = "it has another value here";

/// Sets what the keys need, and returns the rest, which could get in their way. A cluster that is not
/// new only gets a list of the differences.
pub(super) fn restore(
    client: &mut NodeClient,
    image: &Image,
    shape: &DestinationStatus,
    is_new: bool,
    progress: &mut Progress,
) -> Result<Vec<(String, String)>, NodeError> {
    let shared = query(client, &[b"CONFIG", b"CLUSTER", b"GET", b"*"])?;
    let mut later = Vec::new();
    for (name, value) in values(image) {
        let order = order_of(&name, &value);
        match (name.as_str(), text_field(&shared, &name)) {
            (_, Some(present)) if present == value => {}
            (_, Some(_)) => order.leave_out(IS_SET, progress),
            ("backup-to" | "backup-key-file", _) => {
                order.leave_out("a new cluster needs a backup of its own", progress)
            }
            ("protected-mode", _) if value == "no" => {
                order.leave_out("the default user may have no password here", progress)
            }
            _ if !is_new => order.leave_out(HAS_KEYS, progress),
            _ if is_needed_by_keys(client, image, &name, &value)? => {
                order.offer(client, progress)?;
            }
            _ => later.push((name, value)),
        }
    }
    if shape.is_cluster() {
        restore_thresholds(client, image, is_new, progress)?;
    }
    Ok(later)
}

/// Sets what [`restore`] has returned, unless it would evict restored keys or stop writes. In a cluster
/// of another shape, a node may have more keys than any had before.
pub(super) fn finish(
    client: &mut NodeClient,
    settings: &[(String, String)],
    progress: &mut Progress,
) -> Result<(), NodeError> {
    for (name, value) in settings {
        let full = match name.as_str() {
            "maxmemory" => DestinationStatus::ask(client)?.full_node(Some(limit(value))),
            "maxmemory-policy" if value != "noeviction" => {
                DestinationStatus::ask(client)?.full_node(None)
            }
            _ => None,
        };
        let order = order_of(name, value);
        if let Some(node) = full {
            order.leave_out(
                format_args!("the keys of node {node} reach maxmemory"),
                progress,
            );
        } else {
            order.offer(client, progress)?;
        }
    }
    Ok(())
}

fn order_of(name: &str, value: &str) -> ShapeOrder {
    ShapeOrder::of_line(&format!("CONFIG CLUSTER SET {name}")).with_value(value)
}

fn is_needed_by_keys(
    client: &mut NodeClient,
    image: &Image,
    name: &str,
    value: &str,
) -> Result<bool, NodeError> {
    // These make values go to the disk.
    let spills = name == "spill-above"
        || name == "maxmemory"
            && (image.root().authority.policies().has_disk_rules()
                || own_value(client, "storage")? == "tiered");
    Ok(spills || LIMITS.contains(&name) && limit(value) > limit(&own_value(client, name)?))
}

fn restore_thresholds(
    client: &mut NodeClient,
    image: &Image,
    is_new: bool,
    progress: &mut Progress,
) -> Result<(), NodeError> {
    let defaults = Thresholds::DEFAULT;
    let pairs = image.root().keyspace.thresholds.iter().zip(defaults.iter());
    for ((name, value), (_, usual)) in pairs.filter(|it| it.0 != it.1) {
        if matches!(name, "rdb-listpack-form" | "stream-info-fields") {
            progress.say(&format!("note: left out the setting {name}"));
            continue;
        }
        let [value, usual] = [value, usual].map(|it| match name {
            "bf-error-rate" => f64::from_bits(it.cast_unsigned()).to_string(),
            _ => it.to_string(),
        });
        let order = ShapeOrder::of_line(&format!("CONFIG SET {name} {value}"));
        match own_value(client, name)? {
            present if present == value => {}
            present if present != usual => order.leave_out(IS_SET, progress),
            _ if !is_new => order.leave_out(HAS_KEYS, progress),
            _ => {
                order.offer(client, progress)?;
            }
        }
    }
    Ok(())
}

fn values(image: &Image) -> BTreeMap<String, String> {
    let values = ClusterValues::decode(&image.root().settings.content).unwrap_or_default();
    values.matching(RequestBuf::of([&b"*"[..]]).get(0))
}

fn own_value(client: &mut NodeClient, name: &str) -> Result<String, NodeError> {
    let reply = query(client, &[b"CONFIG", b"GET", name.as_bytes()])?;
    Ok(text_field(&reply, name).unwrap_or_default().to_owned())
}

fn limit(value: &str) -> u64 {
    parse_bytes(value).filter(|it| *it > 0).unwrap_or(u64::MAX)
}
