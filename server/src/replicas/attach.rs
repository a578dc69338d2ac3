//! The start of a replica: from the backlog, or from a snapshot at a known offset.
//!
//! Whether this node has all keys is decided by the states of its groups, as for a listing. The
//! directory may be out of date.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_authority::authority::Share;
use bailiwick_authority::policy::{Policies, Within};
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::listing::ListingVerdict;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_runtime::Wait;
use bailiwick_services::backup::{
    Snapshot, UnreleasedWrites, at_one_instant, catch_up, check_open_keys, own_groups,
};
use bailiwick_settings::config::Settings;
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::State;

use super::feed::{Shares, verdict};
use super::{FeedReader, ReplicaOptions, ReplicaProgress, Replicas, ReplicationStream, Supplement};
use crate::random::random_id;

/// With this code, Redis tries again without falling back to SYNC.
const MOVING: CommandError =
    CommandError::text("NOMASTERLINK A prefix or a group is changing hands; try again in a moment");

/// How long, and how often, a snapshot looks for one of the gaps that moves leave for listings.
const MOVE_PATIENCE: Duration = Duration::from_secs(30);
const MOVE_RETRY: Duration = Duration::from_millis(2);

/// Replicas report 0 before they have anything.
const FIRST_OFFSET: u64 = 1;
/// More than the length of any supplement.
const HIGH_FIRST_OFFSET: u64 = 1 << 48;

/// The beginning of a full synchronisation.
pub struct SyncStart {
    pub snapshot: Snapshot,
    /// The commands that complete it.
    pub supplement: Supplement,
    /// The changes after it, if they are wanted.
    pub reader: Option<FeedReader>,
}

impl Replicas {
    /// Continues where the arguments of PSYNC say, if the backlog reaches that far.
    #[must_use]
    pub fn resume(
        &self,
        id: &[u8],
        next: i64,
        mut progress: ReplicaProgress,
    ) -> Option<FeedReader> {
        if id == b"?" {
            return None;
        }
        progress.is_online = true;
        let feed = self.feed().filter(|feed| feed.id.as_bytes() == id);
        // PSYNC counts bytes from 1.
        let offset = u64::try_from(next.saturating_sub(1)).unwrap_or(0);
        let reader = feed.and_then(|feed| feed.reader(Some(offset), progress));
        let counter = match reader {
            Some(_) => &self.partial_syncs,
            None => &self.refused_partial_syncs,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        reader
    }

    /// Takes a snapshot, and attaches the replica behind it. Blocks.
    ///
    /// # Errors
    /// The node lacks some keys or cannot read them, or a group has no leader.
    pub fn attach(
        &self,
        node: (&NodeCore, &Settings),
        options: &ReplicaOptions,
        progress: &ReplicaProgress,
    ) -> Result<SyncStart, CommandError> {
        let unreadable = |error| CommandError::composed(format!("IOERR {error}"));
        let wait = Wait::at_most(MOVE_PATIENCE).every(MOVE_RETRY);
        loop {
            let new_id = random_id().map_err(unreadable)?;
            let mut start = match self.take_snapshot(node, options, progress.clone(), new_id) {
                Err(error) if error == MOVING && wait.again() => continue,
                taken => taken?,
            };
            // A client of SYNC may be a backup job, which keeps only the snapshot.
            if let Some(reader) = start.reader.as_mut().filter(|_| progress.acknowledges) {
                // A search of many streams is not the replica's silence.
                start.supplement =
                    Supplement::split_off(&mut start.snapshot, || reader.note(|_| ()))
                        .map_err(unreadable)?;
                if start.supplement.bytes >= reader.start {
                    self.needs_high_offsets.store(true, Ordering::Relaxed);
                    reader
                        .feed
                        .end("the synchronisation starts again with higher offsets");
                    continue;
                }
                if start.supplement.bytes > 0 {
                    reader.reserve_earlier_offsets();
                }
            }
            self.full_syncs.fetch_add(1, Ordering::Relaxed);
            return Ok(start);
        }
    }

    /// A new feed gets `new_id`.
    fn take_snapshot(
        &self,
        (core, settings): (&NodeCore, &Settings),
        options: &ReplicaOptions,
        progress: ReplicaProgress,
        new_id: String,
    ) -> Result<SyncStart, CommandError> {
        check_open_keys(core, settings)?;
        check_residency(core, settings)?;
        let groups = own_groups(core);
        catch_up(core, &groups)?;
        let version = options.field_version.unwrap_or(settings.rdb_field_version);
        let unreleased = match options.snapshot_only {
            true => UnreleasedWrites::Included,
            false => UnreleasedWrites::Streamed,
        };
        let started = at_one_instant(&groups, unreleased, |states| {
            let shares = states.iter().map(|state| Share::of(&state.authority, b""));
            let shares: Shares = groups.iter().map(|group| group.id()).zip(shares).collect();
            match verdict(&shares) {
                ListingVerdict::Complete => {}
                _ if settings.repl_local_keys && !shares.is_empty() => {}
                ListingVerdict::Ask(missing) => return Err(missing.first().copied()),
                _ => return Err(Some(ROOT_GROUP).filter(|root| !shares.contains_key(root))),
            }
            // The keys may have arrived since the check above.
            if states
                .iter()
                .any(|it| forbidding(&core.policies(), it, settings).is_some())
            {
                return Err(None);
            }
            let mut reader = None;
            if !options.snapshot_only {
                let first_offset = match self.needs_high_offsets.load(Ordering::Relaxed) {
                    true => HIGH_FIRST_OFFSET,
                    false => FIRST_OFFSET,
                };
                let feed = self.feed_of(
                    states,
                    ReplicationStream::new(new_id, first_offset, shares, settings),
                );
                reader = Some(feed.reader(None, progress).ok_or(None)?);
            }
            Ok(SyncStart {
                snapshot: Snapshot::of(states, unreleased, version)
                    .without(options.without_keys, options.without_functions),
                supplement: Supplement::default(),
                reader,
            })
        })?;
        started.map_err(|missing| missing.map_or(MOVING, |group| lacks(&core.group_name(group))))
    }

    /// Returns the running feed of these states, or else starts `new`.
    fn feed_of(&self, states: &[&State], new: ReplicationStream) -> Arc<ReplicationStream> {
        let mut current = self.feed.lock();
        if let Some(feed) = &*current {
            if !feed.has_ended() && feed.matches(&new) {
                return feed.clone();
            }
            feed.end("the groups or prefixes of this node have changed");
        }
        let feed = Arc::new(new);
        for (number, state) in states.iter().enumerate() {
            state
                .outlet
                .attach(Arc::<ReplicationStream>::downgrade(&feed), number == 0);
        }
        current.insert(feed).clone()
    }
}

/// Returns why a feed no longer has what it promises, for reasons that no log entry shows.
pub(super) fn outdated(
    feed: &ReplicationStream,
    core: &NodeCore,
    settings: &Settings,
) -> Option<&'static str> {
    let own: Vec<_> = own_groups(core).iter().map(|group| group.id()).collect();
    let fed = feed.groups();
    if !fed.iter().all(|group| own.contains(group)) {
        return Some("this node has left a group");
    }
    if check_open_keys(core, settings).is_err() {
        return Some("the stream lacks the keys of an open prefix");
    }
    if check_residency(core, settings).is_err() {
        return Some("a rule WITHIN does not allow repl-region");
    }
    let is_enough = feed.has_all_keys || settings.repl_local_keys && own == fed;
    (!is_enough).then_some("the stream lacks the keys of a group")
}

/// Refuses replicas that may be outside the regions of keys that this node has.
fn check_residency(core: &NodeCore, settings: &Settings) -> Result<(), CommandError> {
    let policies = core.policies().clone();
    let groups = own_groups(core)
        .into_iter()
        .filter(|_| !policies.is_empty());
    let mut rules = groups.filter_map(|it| forbidding(&policies, &*it.glance()?, settings));
    rules.next().map_or(Ok(()), |rule| {
        Err(CommandError::composed(format!(
            "ERR This node has keys under {rule}. If all its replicas and backups are in one of \
             those regions, name it in the setting repl-region"
        )))
    })
}

fn forbidding<'p>(
    policies: &'p Policies,
    state: &State,
    settings: &Settings,
) -> Option<Within<'p>> {
    let mut rules = Within::all(policies).filter(|rule| !rule.allows(&settings.repl_region));
    rules.find(|rule| state.authority.has_keys_under(rule.prefix))
}

fn lacks(group: &str) -> CommandError {
    CommandError::composed(format!(
        "ERR This node has no copy of the keys of group '{group}', so its file would not be a full \
         backup. bailiwick export FILE --from HOST:PORT takes the keys of all groups. For a replica, \
         add this node to the group, or accept a part of the keys with repl-local-keys yes"
    ))
}
