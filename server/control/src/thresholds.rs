//! The encoding thresholds, which are the same in all groups.
//!
//! Each group keeps them in its state (`commands/internal/thresholds.rs`): a change is an entry of its log.
//! A new group gets those of the root group. A group that cannot be reached, or has members that do
//! not know the command yet, keeps its old ones, and the caller who set them is told so.

use std::time::{Duration, Instant};

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::fan_out::UNEXPECTED_REPLY;
use bailiwick_cluster::routing::internal_request::{self, Failure, Reply};
use bailiwick_frame::KnownError;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_keyspace::Thresholds;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::{CommandError, FINISH_UPGRADE, parse_thresholds};

/// Maximum wait of [`fetch`]. A node must be able to show its settings while groups are lost.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

const UNLISTED: CommandError = CommandError::text(
    "UNCERTAIN Only the root group has the new thresholds, because this node has not received the \
     directory; set them again",
);

/// Sets thresholds in all groups. Blocks until all groups have them.
///
/// # Errors
/// The error of the first group that does not take them; others may have.
pub fn set(node: &NodeCore, pairs: &[(&'static str, i64)]) -> Result<(), CommandError> {
    let mut pairs = pairs.to_vec();
    if !node.has(Feature::EXTENDED_THRESHOLDS) {
        // Until then the extended settings have their defaults in all groups.
        for pair in pairs.extract_if(.., |(name, _)| Thresholds::is_extended(name)) {
            if !Thresholds::DEFAULT.iter().any(|default| default == pair) {
                return Err(CommandError::composed(format!(
                    "ERR {} needs level 8: {FINISH_UPGRADE}",
                    pair.0
                )));
            }
        }
    }
    if pairs.is_empty() {
        return Ok(());
    }
    let words = request(pairs.iter().copied());
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    // New groups copy the root group's values, so no group changes unless that one has.
    internal_request::run(node, ROOT_GROUP, &words)
        .map_err(|failure| refused(node, ROOT_GROUP, &failure))?;
    let mut groups = node.confirm_groups(|| false).map_err(|_| UNLISTED)?;
    groups.remove(&ROOT_GROUP);
    let sent: Vec<_> = groups
        .into_iter()
        .map(|group| (group, internal_request::send(node, group, &words)))
        .collect();
    let answers: Vec<_> = sent
        .into_iter()
        .map(|(group, sent)| (group, sent.wait()))
        .collect();
    for (group, answer) in answers {
        answer.map_err(|failure| refused(node, group, &failure))?;
    }
    Ok(())
}

/// Asks a near group for its thresholds, which may have missed a change; `None` if it does not answer
/// within a second. Blocks.
#[must_use]
pub fn fetch(node: &NodeCore) -> Option<Thresholds> {
    let group = node.nearby_group(ROOT_GROUP);
    if node.seems_lost(group) {
        return None;
    }
    let began = Instant::now();
    ask(node, group, || began.elapsed() > FETCH_TIMEOUT)
}

/// Asks the root group, which is the first to get every change; `None` if it is lost, or does not
/// answer within `request-timeout`. Blocks.
#[must_use]
pub fn fetch_newest(node: &NodeCore) -> Option<Thresholds> {
    if node.seems_lost(ROOT_GROUP) || node.is_reported_lost(ROOT_GROUP) {
        return None;
    }
    ask(node, ROOT_GROUP, || false)
}

fn ask(node: &NodeCore, group: GroupId, gives_up: impl Fn() -> bool) -> Option<Thresholds> {
    let sent = internal_request::send(node, group, &[b"_THRESHOLDS"]);
    match sent.wait_unless(gives_up) {
        Ok(Reply::Bulk(Some(text))) => parse_thresholds(&text),
        _ => None,
    }
}

/// Gives a new group the thresholds of the root group.
///
/// # Errors
/// The root group does not report them, or the group does not take them.
pub fn hand_down(node: &NodeCore, group: GroupId) -> Result<(), CommandError> {
    let thresholds = match internal_request::run(node, ROOT_GROUP, &[b"_THRESHOLDS"]) {
        Ok(Reply::Bulk(Some(text))) => parse_thresholds(&text).ok_or(UNEXPECTED_REPLY)?,
        Ok(_) => return Err(UNEXPECTED_REPLY),
        // A root group that does not know the command has never had anything but the defaults.
        Err(failure) if failure.is_unsupported() => return Ok(()),
        Err(failure) => return Err(refused(node, group, &failure)),
    };
    if thresholds == Thresholds::DEFAULT {
        return Ok(());
    }
    let words = request(thresholds.in_use());
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let done = internal_request::run(node, group, &words);
    done.map(drop)
        .map_err(|failure| refused(node, group, &failure))
}

fn request(pairs: impl Iterator<Item = (&'static str, i64)>) -> Vec<Vec<u8>> {
    let mut words = vec![b"_SETTHRESHOLDS".to_vec()];
    for (name, value) in pairs {
        words.extend([name.as_bytes().to_vec(), value.to_string().into_bytes()]);
    }
    words
}

fn refused(node: &NodeCore, group: GroupId, failure: &Failure) -> CommandError {
    let name = node.group_name(group);
    let mut failure = failure.to_string();
    if KnownError::UnknownCommand.matches(&failure) {
        failure = "ERR Members of an earlier version do not know thresholds".to_owned();
    }
    // That is true only of this group.
    let failure = failure.trim_end_matches(". Nothing was done");
    CommandError::composed(format!(
        "{failure} (group '{name}' keeps its thresholds, others may have changed; set them again \
         when all nodes of this version can be reached)"
    ))
}
