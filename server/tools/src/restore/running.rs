//! Restores into a running node or cluster, as a client of it.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bailiwick_backup::layout::database_id;
use bailiwick_backup::restore::Image;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::slot_range::quoted;
use bailiwick_services::backup::capture::CapturePlan;
use bailiwick_services::node_client::NodeClient;
use bailiwick_services::rdb_input::shown_key;
use bailiwick_settings::config::{NodeLogin, PASSWORD_VARIABLE, RestoreArgs, TlsArgs};

use super::children::ChildHomes;
use super::definitions::{self, RuleTime};
use super::destination::DestinationStatus;
use super::orders::query;
use super::staging::{self, Staging, patiently, undo_moment};
use super::{Restored, clocks, cluster_settings, groups, open_keys, spreads};
use crate::capture::plan_of;
use crate::reading::Reading;
use crate::scanning::{pattern_of, scan_page, select};
use crate::shell_word;

/// If sending takes longer, the clocks are checked again, which waits for a round of reports.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// What the destination is to a restore.
#[derive(Clone, Copy)]
struct DestinationKind {
    is_other: bool,
    is_new: bool,
    /// True if it was new to an earlier run, which has ended between its commit and its last step.
    is_unfinished: bool,
}

pub(super) fn restore(
    args: &RestoreArgs,
    login: &NodeLogin,
    restored: &Restored,
    reading: &mut Reading,
) -> Result<()> {
    let (client, image) = (&mut NodeClient::log_in(login)?, &restored.image);
    // Going back within one database must not bring back a password that was changed since.
    let is_other = is_other_database(client, image)?;
    let wants = |what: &str| args.includes(what, is_other);
    if wants("keys") && !image.gaps.is_empty() {
        refuse_uncovered_keys(&mut NodeClient::log_in(login)?, image)?;
    }
    let is_whole = brings_shape(args, is_other);
    let is_empty = is_whole && count_keys(&mut NodeClient::log_in(login)?)? == Some(0);
    let is_unfinished =
        is_whole && !is_empty && wants("keys") && staging::is_unfinished(client, image)?;
    let is_new = is_empty || is_unfinished;
    let kind = DestinationKind {
        is_other,
        is_new,
        is_unfinished,
    };
    let shape = match is_whole {
        true => DestinationStatus::ask(client)?,
        false => DestinationStatus::default(),
    };
    if is_whole {
        groups::restore(client, restored, &shape, is_new, &mut reading.progress)?;
    }
    let settings = match is_whole && args.only.is_none() {
        true => cluster_settings::restore(client, image, &shape, is_new, &mut reading.progress)?,
        false => Vec::new(),
    };
    if wants("prefixes") {
        definitions::restore_prefixes(client, image, &shape, is_new, reading)?;
    } else if is_other && args.only.is_none() {
        definitions::check_residency(client, image)?;
    }
    let releases = match is_new {
        true => spreads::steer(client, image, &mut reading.progress)?,
        false => Vec::new(),
    };
    let outcome = match wants("keys") {
        true => restore_keys(client, login, image, kind, &args.backup.key_file, reading),
        false => Ok(()),
    };
    // The planner gets its slots back after a failure too.
    let released = releases
        .iter()
        .try_for_each(|it| it.offer(client, &mut reading.progress).map(drop));
    outcome?;
    released?;
    if wants("prefixes") {
        definitions::restore_rules(client, image, RuleTime::AfterKeys, reading)?;
    }
    if wants("functions") {
        definitions::restore_functions(client, image, reading)?;
    }
    cluster_settings::finish(client, &settings, &mut reading.progress)?;
    // Last, since they may end the rights of this connection.
    if wants("users") {
        definitions::restore_users(client, &restored.users, login.user.as_deref(), reading)?;
    }
    if is_new
        && wants("keys")
        && let Err(error) = staging::finish(client, image)
    {
        reading.progress.say(&format!(
            "note: {error}; a second run would take this one for unfinished"
        ));
    }
    Ok(())
}

pub(super) fn is_other_database(client: &mut NodeClient, image: &Image) -> Result<bool> {
    Ok(patiently(|| plan_of(client))?.database != database_id(image.root().keyspace.seed()))
}

/// Whether a destination without keys counts as a new cluster.
pub(super) fn brings_shape(args: &RestoreArgs, is_other: bool) -> bool {
    is_other && args.prefix.is_empty() && args.includes("prefixes", is_other)
}

/// `None` if the node refuses to count. Staged keys are not included, so an interrupted restore
/// continues as it began.
pub(super) fn count_keys(client: &mut NodeClient) -> Result<Option<i64>> {
    let (mut database, mut keys) = (0, 0);
    while select(client, database)? {
        let Resp2Frame::Integer(count) = query(client, &[b"DBSIZE"])? else {
            return Ok(None);
        };
        keys += count;
        database += 1;
    }
    Ok((database > 0).then_some(keys))
}

/// A restore deletes the keys that its image lacks, which is wrong where the source has a gap.
pub(super) fn refuse_uncovered_keys(client: &mut NodeClient, image: &Image) -> Result<()> {
    let restored: HashSet<Vec<u8>> = image
        .stored_keys()
        .filter(|it| !image.covers(it.1.key()))
        .map(|it| it.1.key().to_vec())
        .collect();
    let (pattern, mut database, mut cursor) = (pattern_of(&image.prefix), 0, b"0".to_vec());
    while select(client, database)? {
        let (next, keys) = patiently(|| scan_page(client, &cursor, Some(&pattern)))?;
        if let Some(key) = keys
            .iter()
            .find(|it| !image.covers(it) && !restored.contains(*it))
        {
            bail!(
                "this would delete keys such as {}, because the source lacks their group or open \
                 prefix. Nothing was restored. Choose other keys with --prefix, or restore to an \
                 empty database",
                shown_key(key)
            );
        }
        database += u64::from(next == b"0");
        cursor = next;
    }
    Ok(())
}

fn restore_keys(
    client: &mut NodeClient,
    login: &NodeLogin,
    image: &Image,
    kind: DestinationKind,
    key_file: &str,
    reading: &mut Reading,
) -> Result<()> {
    let mut plan = plan_for_undoing(client, kind.is_other, key_file)?;
    let (nodes, checked) = (clocks::check(client, image, kind.is_other)?, Instant::now());
    // A new cluster has no keys to lose, and its nodes may share the restored ones.
    let may_evict = match nodes.check_room(image) {
        Err(error) if !kind.is_new => return Err(error),
        room => room.is_err(),
    };
    if nodes.has_failing_backup() {
        // The target may even have the backup of another database.
        plan.targets.clear();
        plan.key_file.clear();
        reading.progress.say("note: a backup fails, so only the nodes' own files may undo this; see bailiwick status");
    }
    let is_open = |key: &[u8]| plan.open_prefixes.iter().any(|it| key.starts_with(it));
    let (open, strong): (Vec<_>, Vec<_>) = image.stored_keys().partition(|it| is_open(it.1.key()));
    let (strong, shifts): (Vec<_>, Vec<_>) =
        strong.into_iter().map(|it| ((it.0, it.1), it.2)).unzip();
    let open = Vec::from_iter(open.iter().map(|it| (it.0, it.2.entry(&it.1))));
    let open = Vec::from_iter(open.iter().map(|it| (it.0, &*it.1)));
    if strong.is_empty() && open.is_empty() {
        reading.warn(format_args!(
            "there was no key with prefix {} at that moment, so the present ones are only removed",
            quoted(&image.prefix)
        ));
    }
    // Only a backup tells a node that the clocks of other groups differ from its own.
    let is_exact = plan.targets.is_empty() && nodes.is_cluster();
    let before = if kind.is_unfinished {
        // There may be no room for a second copy.
        reading.progress.say(
            "note: finishing an earlier run, which has replaced the keys; writes since then stay",
        );
        None
    } else if is_open(&image.prefix) {
        Some(undo_moment(client, is_exact)?)
    } else {
        let mut homes = ChildHomes::of(client, image, kind.is_new)?;
        let mut staging = Staging::begin(
            client,
            image,
            &strong,
            &shifts,
            kind.is_new,
            &mut reading.progress,
        )?;
        staging.send(&mut reading.progress, |client, keys, progress| {
            homes.place(client, keys, progress)
        })?;
        homes.finish(staging.client(), &mut reading.progress)?;
        if checked.elapsed() > RECHECK_AFTER
            && let Err(error) = clocks::check(staging.client(), image, kind.is_other)
        {
            staging.discard();
            return Err(error);
        }
        Some(staging.commit(is_exact, &mut reading.progress)?)
    };
    if let Some(before) = before {
        let prefix = Some(("prefix", &*image.prefix)).filter(|it| !it.1.is_empty());
        reading
            .progress
            .say(&undo_advice(&plan, login, prefix.as_slice(), &before));
    }
    for prefix in &plan.open_prefixes {
        if prefix.starts_with(&image.prefix) || image.prefix.starts_with(prefix) {
            reading.progress.say(&format!(
                "note: open prefix {} is restored key by key",
                quoted(prefix)
            ));
            open_keys::replace(client, image, prefix.max(&image.prefix), &open, reading)?;
        }
    }
    if may_evict || kind.is_unfinished {
        warn_of_evictions(&mut NodeClient::log_in(login)?, image, reading)?;
    }
    let conflicts = strong
        .iter()
        .filter(|it| image.conflicts() > 0 && image.siblings(it.0, it.1.key()).is_some());
    if let count @ 1.. = conflicts.count() {
        reading.warn(format_args!("{count} keys were in conflict, and have got their newest value, as their prefix is not open here"));
    }
    reading.conclude(&format!(
        "{} keys of {} restored to {}",
        strong.len() + open.len(),
        image.at,
        login.address
    ));
    Ok(())
}

/// Asks the node for its backup. `key_file` is that of the backup which is restored.
pub(super) fn plan_for_undoing(
    client: &mut NodeClient,
    is_other: bool,
    key_file: &str,
) -> Result<CapturePlan> {
    let mut plan = plan_of(client)?;
    if !is_other && !plan.key_file.is_empty() && !key_file.is_empty() {
        // The node's own path need not exist on this machine.
        key_file.clone_into(&mut plan.key_file);
    }
    Ok(plan)
}

/// Only staged keys are safe from eviction, and those of open prefixes are never staged.
fn warn_of_evictions(client: &mut NodeClient, image: &Image, reading: &mut Reading) -> Result<()> {
    // In this order, since a node that is no longer full has done its evicting.
    let full = DestinationStatus::ask(client)?.full_node(None);
    let present = count_keys(client)?.unwrap_or(0);
    let now = reading.now().0;
    let restored = image
        .stored_keys()
        .filter(|it| !it.1.is_expired(it.2.reversed().time(now)))
        .count();
    if full.is_some() || (present as usize) < restored {
        reading.warn(format_args!(
            "restored keys could be evicted or deleted: {present} of {restored} are there now. Check \
             maxmemory, and repeat the command"
        ));
    }
    Ok(())
}

/// `selection` has the flags that choose the keys, with their values.
pub(super) fn undo_advice(
    plan: &CapturePlan,
    login: &NodeLogin,
    selection: &[(&str, &[u8])],
    before: &str,
) -> String {
    let source = match &*plan.targets {
        "" => "--from-data COPY-OF-DATA-DIRECTORY".to_owned(),
        targets => shell_word(targets),
    };
    let mut line = format!("to undo this: bailiwick restore {source} --at \"{before}\"");
    for (flag, value) in selection {
        line += &format!(" --{flag} {}", shell_word(value));
    }
    for (flag, value) in [
        ("backup-key-file", &*plan.key_file),
        ("to", &login.address),
        ("user", login.user.as_deref().unwrap_or_default()),
    ] {
        line.extend((!value.is_empty()).then(|| format!(" --{flag} {}", shell_word(value))));
    }
    line.extend((plan.is_protected == Some(true)).then_some(" --replace"));
    let tls = login.tls.iter().flat_map(TlsArgs::words);
    line.extend(tls.map(|it| format!(" {}", shell_word(&it))));
    if login.password.is_some() {
        line = format!("{line}  # with the password in {PASSWORD_VARIABLE}");
    }
    line
}
