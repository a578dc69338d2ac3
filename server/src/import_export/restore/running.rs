//! Restores into a running node or cluster, as a client of it.

use bailiwick_backup::layout::database_id;
use bailiwick_backup::moment::Moment;
use bailiwick_backup::restore::Image;
use bailiwick_keyspace::slot_range::quoted;

use super::definitions::{self, RuleTime, shell_word};
use super::staging::{Staging, undo_moment};
use super::{Restored, open_keys};
use crate::backup::capture::CapturePlan;
use crate::clock::now_ms;
use crate::config::{NodeLogin, RestoreArgs};
use crate::import_export::Error;
use crate::import_export::capture::plan_of;
use crate::import_export::progress::size;
use crate::import_export::reading::Reading;
use crate::node_client::NodeClient;
use crate::status::snapshot::ClusterStatus;
use crate::status_command;

/// Tables take about one part in this many beside their entries, and clients go on writing.
const MEMORY_MARGIN: u64 = 4;

pub(super) fn restore(
    args: &RestoreArgs,
    login: &NodeLogin,
    restored: &Restored,
    reading: &mut Reading,
) -> Result<(), Error> {
    let (client, image) = (&mut NodeClient::log_in(login)?, &restored.image);
    // Going back within one database must not bring back a password that was changed since.
    let is_other = plan_of(client)?.database != database_id(image.root().keyspace.seed());
    let wants = |what: &str| match &args.only {
        Some(only) => only.iter().any(|it| it == what),
        None => what == "keys" || is_other && args.prefix.is_empty(),
    };
    if wants("prefixes") {
        definitions::restore_prefixes(client, image, reading)?;
    } else if is_other && args.only.is_none() {
        definitions::check_residency(client, image)?;
    }
    if wants("keys") {
        restore_keys(client, login, image, reading)?;
    }
    if wants("prefixes") {
        definitions::restore_rules(client, image, RuleTime::AfterKeys, reading)?;
    }
    if wants("functions") {
        definitions::restore_functions(client, image, reading)?;
    }
    // Last, since they may end the rights of this connection.
    if wants("users") {
        definitions::restore_users(client, &restored.users, login.user.as_deref(), reading)?;
    }
    Ok(())
}

fn restore_keys(
    client: &mut NodeClient,
    login: &NodeLogin,
    image: &Image,
    reading: &mut Reading,
) -> Result<(), Error> {
    let (mut plan, now) = (plan_of(client)?, Moment(now_ms()));
    let (_, status) = status_command::read(client, &login.address)?;
    check_room(&status, image)?;
    let backups = status
        .nodes
        .iter()
        .filter_map(|it| it.report.as_ref()?.backup.as_ref());
    let mut streams = backups.flat_map(|it| &it.streams);
    if streams.any(|it| it.error.is_some()) {
        // The target may even have the backup of another database.
        plan.targets.clear();
        plan.key_file.clear();
        reading.progress.say("note: a backup fails, so only the nodes' own files may undo this; see bailiwick status");
    }
    let is_open = |key: &[u8]| plan.open_prefixes.iter().any(|it| key.starts_with(it));
    let (open, strong): (Vec<_>, Vec<_>) = image.keys().partition(|it| is_open(it.1.key()));
    if strong.is_empty() && open.is_empty() {
        reading.warn(format_args!(
            "there was no key with prefix {} at that moment, so the present ones are only removed",
            quoted(&image.prefix)
        ));
    }
    let before = if is_open(&image.prefix) {
        undo_moment(client)?
    } else {
        let mut staging = Staging::begin(client, image, &strong, &mut reading.progress)?;
        staging.send(&mut reading.progress)?;
        staging.commit(&mut reading.progress)?
    };
    reading
        .progress
        .say(&undo_advice(&plan, login, &image.prefix, &before));
    for prefix in &plan.open_prefixes {
        if prefix.starts_with(&image.prefix) || image.prefix.starts_with(prefix) {
            reading.progress.say(&format!(
                "note: open prefix {} is restored key by key",
                quoted(prefix)
            ));
            open_keys::replace(client, image, prefix.max(&image.prefix), &open, reading)?;
        }
    }
    let conflicts = strong
        .iter()
        .filter(|it| image.conflicts() > 0 && image.siblings(it.0, it.1.key()).is_some());
    if let count @ 1.. = conflicts.count() {
        reading.warn(format_args!("{count} keys were in conflict, and have got their newest value, as their prefix is not open here"));
    }
    if let count @ 1.. = image.keys().filter(|it| it.1.is_expired(now.0)).count() {
        reading
            .progress
            .say(&format!("note: {count} of the keys have expired since"));
    }
    reading.conclude(&format!(
        "{} keys of {} restored to {}",
        strong.len() + open.len(),
        image.at,
        login.address
    ));
    Ok(())
}

/// Refuses if a node could evict present keys to make room, which a failed restore would not bring
/// back. Any node is taken to get all keys.
fn check_room(status: &ClusterStatus, image: &Image) -> Result<(), Error> {
    let bytes: u64 = image.keys().map(|it| it.1.memory_bytes() as u64).sum();
    for node in &status.nodes {
        if let Some(memory) = node.report.as_ref().and_then(|it| it.memory.as_ref())
            && let needed = memory.used_bytes + bytes + bytes / MEMORY_MARGIN
            && memory.evicts
            && (1..needed).contains(&memory.max_bytes)
        {
            return Err(Error::Refused(format!(
                "present keys could be evicted, since node {} may need {} for them and the restored \
                 ones. No key was replaced; raise maxmemory, or set maxmemory-policy to noeviction \
                 until it is done",
                node.id,
                size(needed as f64)
            )));
        }
    }
    Ok(())
}

fn undo_advice(plan: &CapturePlan, login: &NodeLogin, prefix: &[u8], before: &str) -> String {
    let source = match &*plan.targets {
        "" => "--from-data COPY-OF-DATA-DIRECTORY".to_owned(),
        targets => shell_word(targets),
    };
    let mut line = format!("to undo this: bailiwick restore {source} --at \"{before}\"");
    for (flag, value) in [
        ("prefix", &*String::from_utf8_lossy(prefix)),
        ("backup-key-file", &plan.key_file),
        ("to", &login.address),
        ("user", login.user.as_deref().unwrap_or_default()),
    ] {
        line.extend((!value.is_empty()).then(|| format!(" --{flag} {}", shell_word(value))));
    }
    line + if login.tls.is_some() {
        "  # and the flags for TLS"
    } else {
        ""
    }
}
