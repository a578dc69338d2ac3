//! [`Following`]: carries out orders to follow masters or to stop, and resumes after a restart.
//!
//! The root group's log says whether there are masters, and which node talks to them. A file in the
//! data directory tells a starting node that it is worth asking.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_directory::cluster_file::Address;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_runtime::{Task, Wait, threads};
use bailiwick_settings::config::{Storage, replace_file};
use parking_lot::{Mutex, RwLock};

use super::feeder::Feeder;
use super::groups::GroupClient;
use super::progress::FollowProgress;
use super::session::{OWN_ADDRESS, SPOOL_PREFIX};
use super::task::{FollowTask, RESUME_PAUSE};
use super::{Consent, FollowError, FollowHost, LinkPhase, Master, MasterStatus, fail, switch};

const MARKER: &str = "FOLLOWING";

/// Longest wait for keys that are being fetched, before a switch is refused.
const FETCH_PATIENCE: Duration = Duration::from_secs(3);
const FETCH_POLL: Duration = Duration::from_millis(50);

/// A node's part in following.
#[derive(Default)]
pub struct Following {
    task: Mutex<Arc<FollowTask>>,
    /// Held from a claim until its purpose is logged.
    ordering: Mutex<()>,
    /// Held for reading while a request is submitted, so that none reaches a closed log.
    pub(super) log_gate: RwLock<()>,
    /// Number of snapshots that are being loaded.
    loads: Mutex<usize>,
}

/// Clients get `-LOADING` while this exists.
pub(super) struct LoadingGuard<'a>(&'a Following, &'a NodeCore);

impl Following {
    /// Resumes what the node did before its start, and obeys the setting `replicaof`. Without a
    /// cluster, the node refuses writes by the time this returns.
    pub fn start(
        &self,
        host: &Arc<dyn FollowHost>,
        mut wanted: Option<Address>,
    ) -> Result<(), FollowError> {
        let data = &host.settings().data;
        // With `storage memory` there need not be a directory.
        for file in fs::read_dir(data).into_iter().flatten().flatten() {
            let name = file.file_name().to_string_lossy().into_owned();
            if name.starts_with(SPOOL_PREFIX) && name.ends_with(".tmp") {
                fs::remove_file(file.path())?;
            }
        }
        // A restored backup may lack the file.
        let alone = host.core().group().filter(|_| host.core().host().is_none());
        let is_logged = alone.is_some_and(|group| group.state().upstream.is_following());
        if wanted.is_none() && !is_logged && !data.join(MARKER).exists() {
            return Ok(());
        }
        let (_ordering, task) = (self.ordering.lock(), Arc::<FollowTask>::default());
        if host.core().host().is_none() {
            // If the disk is full, the task goes on trying.
            let _ = resume(&task, &|| client_for(host, Duration::ZERO), &mut wanted);
        }
        self.spawn(host, task, wanted)
    }

    /// Follows these masters from now on, or none. Blocks until all groups know.
    ///
    /// # Errors
    /// A group cannot be reached, or the order would lose data without `consent`.
    pub fn order(
        &self,
        host: &Arc<dyn FollowHost>,
        masters: Vec<Master>,
        consent: Consent,
    ) -> Result<(), FollowError> {
        let patience = Duration::from_millis(host.settings().request_timeout_ms);
        let is_end = masters.is_empty();
        let has_master = !self.masters().iter().any(|it| it.error == OWN_ADDRESS);
        if is_end && has_master && consent != Consent::Forced {
            // While the sessions run, so that a refusal does not interrupt a snapshot.
            let logged = settled_progress(&client_for(host, patience))?;
            switch::check_complete(&logged.masters, &host.settings())?;
        }
        let masters_now = self.masters();
        // This is also how a master that is lost gets replaced, so it is no reason to refuse.
        for lost in masters_now
            .iter()
            .filter(|it| is_end && it.phase != LinkPhase::Connected)
        {
            tracing::warn!(master = %lost.address, error = lost.error, offset = lost.offset, "following ends while the link is down; later writes of this master are not here");
        }
        // The task may hold the lock while it waits for a group.
        let is_drained = self.task().stop();
        let _ordering = self.ordering.lock();
        self.task().stop();
        let task = Arc::<FollowTask>::default();
        let outcome = claim(client_for(host, patience)).and_then(|mut feeder| {
            // The last commands may have failed since the check above.
            let old = &feeder.progress.masters;
            let missing = match has_master {
                true => switch::missing_data(old),
                false => old.iter().find_map(Master::defect),
            };
            let missing = missing.or((!is_drained).then(|| "the master is still ahead".to_owned()));
            if let Some(missing) = missing.filter(|_| is_end) {
                if consent != Consent::Forced {
                    return fail(format!("{missing}. {}", switch::WAY_OUT));
                }
                tracing::warn!(missing, "following ends by FORCE, and data is missing");
            }
            if !assign(&**host, &mut feeder, masters, consent)? {
                return fail(switch::WOULD_ERASE);
            }
            task.show(&**host, &feeder.progress.masters);
            Ok(())
        });
        if outcome.is_err() {
            let mut masters = self.masters();
            // The new task has no session yet for which the next order would have to wait.
            masters
                .iter_mut()
                .for_each(|it| it.phase = LinkPhase::Connecting);
            *task.masters.lock() = masters;
        }
        // Whatever is in the log now is carried on.
        self.spawn(host, task, None)?;
        outcome
    }

    /// Whether any node follows a master, as far as can be found out. May ask the root group.
    pub fn is_active(&self, host: &Arc<dyn FollowHost>) -> bool {
        let groups = &host.core().group_replicas;
        if !self.masters().is_empty()
            || groups
                .all()
                .values()
                .any(|it| it.state().upstream.is_following())
        {
            return true;
        }
        let ask = || client_for(host, Duration::ZERO).upstream(b"SHOW");
        let knows = groups
            .get(ROOT_GROUP)
            .is_some_and(|root| root.standing().serves());
        !knows && ask().is_ok_and(|(upstream, _)| upstream.is_following())
    }

    /// Returns the masters that this node talks to.
    #[must_use]
    pub fn masters(&self) -> Vec<MasterStatus> {
        self.task().masters.lock().clone()
    }

    /// Ends following for this run of the node, which must be shutting down.
    pub fn close(&self) {
        self.task().cancel();
        drop(self.log_gate.write());
    }

    /// Hides half-loaded data from clients and from the RDB file. In a cluster, other nodes would
    /// show it all the same.
    pub(super) fn refuse_clients<'a>(
        &'a self,
        host: &'a dyn FollowHost,
    ) -> Option<LoadingGuard<'a>> {
        let core = host.core();
        (core.host().is_none() || host.settings().has_memory_shards()).then(|| {
            let mut loads = self.loads.lock();
            *loads += 1;
            core.attention.set(Condition::Loading, true);
            LoadingGuard(self, core)
        })
    }

    fn task(&self) -> Arc<FollowTask> {
        self.task.lock().clone()
    }

    fn spawn(
        &self,
        host: &Arc<dyn FollowHost>,
        task: Arc<FollowTask>,
        wanted: Option<Address>,
    ) -> Result<(), FollowError> {
        std::mem::replace(&mut *self.task.lock(), task.clone()).cancel();
        let host = host.clone();
        threads::spawn("follower", move || supervise(&host, &task, wanted))?;
        Ok(())
    }
}

impl Drop for LoadingGuard<'_> {
    fn drop(&mut self) {
        let mut loads = self.0.loads.lock();
        *loads -= 1;
        // A load that a shutdown has cut short must not be saved as an RDB file.
        let attention = &self.1.attention;
        attention.set(
            Condition::Loading,
            *loads > 0 || attention.has(Condition::Closing),
        );
    }
}

fn supervise(host: &Arc<dyn FollowHost>, task: &Arc<FollowTask>, mut wanted: Option<Address>) {
    let attempts = Task::new("follower");
    loop {
        let ordering = host.following().ordering.lock();
        if task.is_stopping() {
            return;
        }
        let resumed = resume(task, &|| task.client(host), &mut wanted);
        drop(ordering);
        let outcome = match resumed {
            Ok(Some(feeder)) => {
                attempts.succeed();
                task.run_sessions(&**host, feeder);
                Ok(())
            }
            Ok(None) => return,
            Err(error) => Err(error),
        };
        if task.sleep(RESUME_PAUSE)
            && let Err(error) = outcome
        {
            attempts.fail(&error);
            tracing::warn!(%error, "following is stalled; retrying");
        }
    }
}

/// Returns a feeder if this node has masters to follow. `wanted` is the setting `replicaof`, until
/// it has been dealt with.
fn resume(
    task: &FollowTask,
    client: &dyn Fn() -> GroupClient,
    wanted: &mut Option<Address>,
) -> Result<Option<Feeder>, FollowError> {
    let host = &*client().host;
    let logged = logged_progress(&client())?;
    if let Some(master) = wanted.take_if(|it| logged.knows(it))
        && logged.masters.is_empty()
    {
        tracing::warn!(%master, "the setting replicaof is ignored, because REPLICAOF NO ONE has ended following this master; remove it");
    }
    // A node that followed before it had a cluster is logged without a number.
    let marker = host.settings().data.join(MARKER);
    let is_me = |node| node == node_id(host) || node == 0 && marker.exists();
    let is_own = |progress: &FollowProgress| is_me(progress.node) && !progress.masters.is_empty();
    if wanted.is_some() || is_own(&logged) || is_me(logged.node) && !logged.parts.is_empty() {
        let mut feeder = claim(client())?;
        if let Some(master) = wanted {
            let masters = vec![Master::at(master.clone())];
            if !assign(host, &mut feeder, masters, Consent::Usual)? {
                tracing::warn!(%master, "the setting replicaof is ignored, because following would erase what was written since the switch from Redis; remove it, or send REPLICAOF with FORCE");
            }
        }
        *wanted = None;
        if is_own(&feeder.progress) {
            task.show(host, &feeder.progress.masters);
            return Ok(Some(feeder));
        }
    }
    task.show(host, &[]);
    // One that stays only costs a question at the next start.
    let _ = fs::remove_file(&marker);
    Ok(None)
}

fn logged_progress(client: &GroupClient) -> Result<FollowProgress, FollowError> {
    let (upstream, _) = client.upstream(b"SHOW")?;
    Ok(FollowProgress::decode(&upstream.progress)?)
}

/// Returns the progress once no data is on its way, or after [`FETCH_PATIENCE`].
fn settled_progress(client: &GroupClient) -> Result<FollowProgress, FollowError> {
    let wait = Wait::at_most(FETCH_PATIENCE).every(FETCH_POLL);
    let is_pending = |master: &Master| master.is_partial || !master.stale.is_empty();
    loop {
        let logged = logged_progress(client)?;
        if !logged.masters.iter().any(is_pending) || !wait.again() {
            return Ok(logged);
        }
    }
}

/// Takes over from the last feeder, which may have ended in the middle of an order.
fn claim(client: GroupClient) -> Result<Feeder, FollowError> {
    let mut feeder = Feeder::claim(client)?;
    if !switch::confirm(&mut feeder)? {
        tracing::warn!(reason = switch::WOULD_ERASE, "following cannot start");
    }
    Ok(feeder)
}

/// Makes this node the one that follows these masters, or none. False if that is refused.
fn assign(
    host: &dyn FollowHost,
    feeder: &mut Feeder,
    masters: Vec<Master>,
    consent: Consent,
) -> Result<bool, FollowError> {
    if host.settings().storage != Storage::Memory {
        replace_file(&host.settings().data.join(MARKER), b"")?;
    }
    feeder.progress.node = node_id(host);
    match masters.is_empty() {
        true => switch::end(feeder).map(|()| true),
        false => switch::begin(feeder, masters, consent),
    }
}

fn node_id(host: &dyn FollowHost) -> u64 {
    host.core().place().map_or(0, |place| place.node.0)
}

/// Returns a client that tries again for this long.
pub(super) fn client_for(host: &Arc<dyn FollowHost>, patience: Duration) -> GroupClient {
    let deadline = Instant::now() + patience;
    GroupClient {
        host: host.clone(),
        retries: Box::new(move |_| Instant::now() < deadline),
    }
}
