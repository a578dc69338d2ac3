//! Removes what is older than `backup-keep`.
//!
//! *Invariant: every moment from the limit on that could be restored before still can, and so can
//! the last moment that the live groups have in common.* A backup that has stopped does not age away.

pub(crate) mod hold;

use std::collections::BTreeMap;

use crate::catalog::Catalog;
use crate::error::Error;
use crate::generation::Generation;
use crate::layout::{
    FORKS, Head, OWNER, REFERENCE_SUFFIX, SnapshotName, StreamId, USERS, UsersName,
};
use crate::moment::Moment;
use crate::repository::Repository;
use crate::writer::GenerationWriter;
pub use hold::{RetentionHold, has_overtaken};

/// Whether a target can be read, and has the backup of this database.
#[must_use]
pub fn is_owner(repository: &Repository, database: u64) -> bool {
    repository.find_json(OWNER) == Ok(Some(database))
}

/// Removes what only moments before `limit` need, unless a reader holds it. `live` are the groups that exist.
///
/// # Errors
/// A target fails. Another call goes on.
pub fn prune(catalog: &Catalog, live: &[StreamId], limit: Moment) -> Result<(), Error> {
    let spans = catalog.spans();
    let ends = live
        .iter()
        .filter_map(|id| Some(*spans.get(id)?.last()?.end()));
    let limit = ends.fold(hold::lower_limit(catalog, limit)?, Moment::min);
    // The lowest entry of each generation that a later one refers to.
    let mut referenced = BTreeMap::new();
    for generation in catalog.streams.values().flatten().rev() {
        let needed: Option<u64> = referenced.get(&generation.folder).copied();
        if needed.is_none() && generation.head.sealed.max(generation.began()) < limit {
            remove(generation)?;
            continue;
        }
        let suffices = |it: &&SnapshotName| {
            !it.is_reference && it.moment <= limit && needed.is_none_or(|index| it.index <= index)
        };
        if let Some(base) = generation.snapshots.iter().rfind(suffices) {
            trim(generation, base.index)?;
        } else if let Some(name) = generation.snapshots.iter().find(|it| it.is_reference) {
            match generation.referenced_folder(*name) {
                Err(error) if error.is_damage() => {}
                folder => {
                    let lowest = referenced.entry(folder?).or_insert(name.index);
                    *lowest = name.index.min(*lowest);
                }
            }
        }
    }
    remove_node_heads(catalog, limit)?;
    // Between two forks, a stream may be that of a copy while the others are not.
    let last_fork = catalog.forks.iter().map(|it| it.until).max();
    if last_fork.is_some_and(|it| it < limit) {
        let first_kept = format!("{:020}", limit.0);
        for repository in &catalog.repositories {
            repository.delete_if(FORKS, |name| *name < *first_kept)?;
        }
    }
    // A snapshot from before the limit needs its users.
    let limit = catalog.earliest().unwrap_or(Moment(0)).min(limit);
    for repository in &catalog.repositories {
        let is_old = |name: &&String| UsersName::parse(name).is_some_and(|it| it.moment <= limit);
        if let Some(in_force) = repository.list(USERS)?.iter().rfind(is_old) {
            repository.delete_if(USERS, |name| *name < **in_force)?;
        }
    }
    Ok(())
}

/// Removes the heads of nodes that have left or rebooted.
fn remove_node_heads(catalog: &Catalog, limit: Moment) -> Result<(), Error> {
    for (repository, all) in catalog.repositories.iter().zip(&catalog.node_heads) {
        for (name, heads) in all.iter() {
            let is_needed = match heads {
                Ok(heads) => heads
                    .iter()
                    .any(|(folder, it)| it.sealed >= limit || catalog.needs(folder, it)),
                Err(_) => catalog.streams.values().flatten().any(|it| it.head.is_stub),
            };
            if !is_needed {
                repository.delete_named(std::slice::from_ref(name))?;
            }
        }
    }
    Ok(())
}

/// At no step does the rest look damaged.
fn remove(generation: &Generation) -> Result<(), Error> {
    let (repository, folder) = (generation.repository.clone(), generation.folder.clone());
    let writer = GenerationWriter { repository, folder };
    if generation.head.has_snapshot {
        writer.put_head(&Head {
            has_snapshot: false,
            is_stub: false,
            ..generation.head.clone()
        })?;
    }
    for folder in ["snapshots", "parts", "log"] {
        writer
            .repository
            .delete_if(&generation.name(folder), |_| true)?;
    }
    writer
        .repository
        .delete_if(&writer.folder, |name| name.starts_with("head"))
}

/// Removes what precedes the snapshot with this index.
fn trim(generation: &Generation, index: u64) -> Result<(), Error> {
    if index == 0 {
        return Ok(());
    }
    let (repository, first_kept) = (&generation.repository, format!("{index:020}"));
    let is_old = |name: &str| *name < *first_kept || name.ends_with(REFERENCE_SUFFIX);
    repository.delete_if(&generation.name("snapshots"), is_old)?;
    repository.delete_before(&generation.name("parts"), &first_kept)?;
    repository.delete_before(&generation.name("log"), &format!("{:020}", index + 1))
}
