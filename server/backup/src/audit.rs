//! [`StreamAudit`]: finds out by listings how far back a stream can be restored.
//!
//! A week of log has too many objects for an inventory, and a restart would forget it. So an audit
//! goes by the names, which show whether a log has a gap.
//!
//! *Invariant: pruning is no loss.* What it removes during or between audits looks like damage, but
//! only to moments that are no longer kept.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::catalog::{Spans, union};
use crate::error::Error;
use crate::fork::Fork;
use crate::generation::Generation;
use crate::layout::{Manifest, SegmentName, SnapshotName, StreamId, USERS, UsersName};
use crate::moment::Moment;
use crate::repository::Repository;
use crate::store::PAGE_NAMES;

/// What a target has of one stream.
#[derive(Clone, Debug, Default)]
pub struct StreamAudit {
    /// The last range of moments without a gap or a loss.
    intact: Option<RangeInclusive<Moment>>,
    /// The last moment that damage may affect, and that damage.
    loss: Option<(Moment, Error)>,
}

impl StreamAudit {
    /// Makes the audit after this one. The first comes after the default.
    ///
    /// # Errors
    /// The target fails.
    pub fn repeat(&self, repository: &Repository, stream: StreamId) -> Result<Self, Error> {
        let mut next = AuditRun::default().stream(repository, stream)?;
        let since = next.intact_since().unwrap_or(Moment::END);
        let before = Moment(since.0 - 1);
        // The oldest objects leave no trace, and a lifecycle rule takes just those.
        let has_shrunk = self.intact.as_ref().is_some_and(|it| it.contains(&before));
        let shrinkage = has_shrunk.then(|| {
            let what = "is missing objects of earlier moments";
            (before, repository.damage(&stream.to_string(), what))
        });
        let lasting = self.loss.clone().filter(|it| it.0 < since);
        let losses = [shrinkage, lasting, next.loss.take()];
        next.loss = losses.into_iter().flatten().max_by_key(|it| it.0);
        Ok(next)
    }

    /// The moment from which the target has all objects.
    #[must_use]
    pub fn intact_since(&self) -> Option<Moment> {
        self.intact.as_ref().map(|it| *it.start())
    }

    /// Damage that may affect a moment from the limit of pruning on.
    #[must_use]
    pub fn loss(&self, limit: Moment) -> Option<&Error> {
        let (until, loss) = self.loss.as_ref()?;
        (*until >= limit).then_some(loss)
    }
}

#[derive(Default)]
struct AuditRun {
    spans: Spans,
    losses: Vec<(Moment, Error)>,
    /// The entries of each generation to which a later one can refer.
    reachable: BTreeMap<String, RangeInclusive<u64>>,
}

impl AuditRun {
    fn stream(mut self, repository: &Repository, stream: StreamId) -> Result<StreamAudit, Error> {
        let folders = Generation::folders(repository, stream)?;
        let (node_heads, forks) = (repository.node_heads()?, Fork::read_all(repository)?);
        let (mut users, mut end) = (BTreeSet::new(), Moment(0));
        for folder in folders {
            let mut generation = Generation::read_latest(repository, folder, &node_heads)?;
            let began = generation.began();
            let forked = forks.iter().map(|it| it.until).filter(|it| *it < began);
            generation.forked_until = forked.max().unwrap_or_default();
            let mut until = generation.head.sealed;
            users.insert(generation.head.users);
            end = end.max(until);
            match self.generation(&generation, &mut until) {
                Err(error) if error.is_damage() => self.losses.push((until, error)),
                outcome => outcome?,
            }
        }
        let first = match stream == StreamId::ROOT {
            true => self.users(repository, users, end)?,
            false => Moment(0),
        };
        let loss = self.losses.into_iter().max_by_key(|it| it.0);
        let first = first.max(loss.as_ref().map_or(first, |it| Moment(it.0.0 + 1)));
        let last_span = union(self.spans.into_iter()).pop();
        let intact = last_span.map(|it| first.max(*it.start())..=*it.end());
        Ok(StreamAudit { intact, loss })
    }

    /// Goes back from the head, and lowers `until` to the last moment that is not known to be good.
    /// An older snapshot does not excuse a damaged one, since pruning will remove it first.
    fn generation(&mut self, generation: &Generation, until: &mut Moment) -> Result<(), Error> {
        generation.damage.clone().map_or(Ok(()), Err)?;
        let (head, log) = (&generation.head, complete_log(generation)?);
        let mut parts = BTreeSet::new();
        each_object(&generation.repository, &generation.name("parts"), |it| {
            parts.insert(format!("parts/{it}"));
        })?;
        for &name in generation.snapshots.iter().rev() {
            if name.index < *log.start() {
                return Err(generation.missing_entry(*log.start()));
            }
            self.snapshot(generation, name, &parts)?;
            let from = generation.first_moment(name);
            *until = Moment(from.0 - 1).min(*until);
            self.spans.push(from..=head.sealed);
            let entries = name.index..=*log.end();
            self.reachable.insert(generation.folder.clone(), entries);
        }
        Ok(())
    }

    fn snapshot(
        &self,
        generation: &Generation,
        name: SnapshotName,
        parts: &BTreeSet<String>,
    ) -> Result<(), Error> {
        let repository = &generation.repository;
        if name.is_reference {
            let folder = generation.referenced_folder(name)?;
            return match self.reachable.get(&folder) {
                Some(entries) if entries.contains(&name.index) => Ok(()),
                _ => Err(repository.damage(&folder, "is incomplete")),
            };
        }
        let manifest: Manifest = repository.get_json(&generation.name(name))?;
        let mut needed = (0..manifest.parts).map(|it| name.part(it));
        match needed.find(|it| !parts.contains(it)) {
            Some(part) => Err(repository.damage(&generation.name(part), "is missing")),
            None => Ok(()),
        }
    }

    /// Looks for the users that heads and later users name. Returns the first moment that has any.
    fn users(
        &mut self,
        repository: &Repository,
        mut named: BTreeSet<Moment>,
        end: Moment,
    ) -> Result<Moment, Error> {
        let (listed, mut found) = (repository.list(USERS)?, BTreeSet::new());
        let listed = listed.iter().filter_map(|it| UsersName::parse(it));
        named.extend(listed.flat_map(|it| [it.moment, it.previous]));
        named.remove(&Moment(0));
        each_object(repository, USERS, |name| {
            found.extend(UsersName::parse(name).map(|it| it.moment));
        })?;
        if let Some(&lost) = named.difference(&found).max() {
            let next = found.range(lost..).next();
            let error = repository.damage(&format!("{USERS}/{:020}", lost.0), "is missing");
            self.losses
                .push((next.map_or(end, |it| Moment(it.0 - 1)), error));
        }
        Ok(found.first().copied().unwrap_or_default())
    }
}

/// The indexes around the head between which no entry is missing.
fn complete_log(generation: &Generation) -> Result<RangeInclusive<u64>, Error> {
    let mut runs = Vec::<RangeInclusive<u64>>::new();
    each_object(&generation.repository, &generation.name("log"), |name| {
        if let Some(segment) = SegmentName::parse(name) {
            let mut base = segment.first.saturating_sub(1);
            while let Some(run) = runs.pop_if(|it| *it.end() >= base) {
                base = base.min(*run.start());
            }
            runs.push(base..=segment.last);
        }
    })?;
    let index = generation.head.index;
    let around = runs.into_iter().find(|it| it.contains(&index));
    Ok(around.unwrap_or(index..=index))
}

/// Passes on the names in a folder in order, a page at a time. An empty object counts as missing.
fn each_object(
    repository: &Repository,
    folder: &str,
    mut take: impl FnMut(&str),
) -> Result<(), Error> {
    let (prefix, is_remote) = (format!("{folder}/"), repository.is_remote());
    let files = match is_remote {
        true => Vec::new(),
        false => repository.list(folder)?,
    };
    let mut files = files.into_iter().map(|it| format!("{prefix}{it}"));
    let mut cursor = folder.to_owned();
    loop {
        let wanted = Vec::from_iter(files.by_ref().take(PAGE_NAMES));
        let page = repository.list_sizes(&cursor, &wanted)?;
        let filled = page.iter().filter(|it| *it.1 > 0);
        filled
            .filter_map(|it| it.0.strip_prefix(&prefix))
            .for_each(&mut take);
        let page_end = match is_remote {
            true => page.keys().nth(PAGE_NAMES - 1),
            false => wanted.get(PAGE_NAMES - 1),
        };
        match page_end.filter(|it| it.starts_with(&prefix)) {
            Some(name) => cursor.clone_from(name),
            None => return Ok(()),
        }
    }
}
