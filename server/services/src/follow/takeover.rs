//! [`Takeover`]: the first start in a directory that has Redis's files. They are only read.
//!
//! Invariant: a marker file exists from before the first log entry until all data is on disk, and
//! no client is served meanwhile. So a start that finds it can discard the log and begin again.
//!
//! Invariant: without `takeover-force`, the node starts only with everything that the files hold.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::DataDir;
use bailiwick_runtime::threads;
use bailiwick_settings::config::{Settings, Storage, replace_file};

use super::decoder::Shard;
use super::dialect::Dialect;
use super::feeder::Feeder;
use super::following::client_for;
use super::redis_files::{RedisFiles, in_file, modified_at};
use super::snapshot::SnapshotSummary;
use super::{FollowError, FollowHost, Master, aof, fail, snapshot, switch};
use crate::backup::is_foreign;

const MARKER: &str = "TAKEOVER";
const REWRITE_ADVICE: &str = "If Redis has renamed the command, start with its redis.conf. If it \
    does not exist here, have Redis run BGREWRITEAOF with aof-use-rdb-preamble yes before it \
    stops";
const FORCE_ADVICE: &str = "To accept the loss, start with --takeover-force yes";
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Files of Redis that are to be loaded.
pub struct Takeover {
    found: RedisFiles,
}

impl Takeover {
    /// Looks for Redis's files if the node has no data yet. To be called before the log is opened.
    pub fn prepare(data: &DataDir, settings: &Settings) -> Result<Option<Self>, FollowError> {
        let checkpoints = data.group_checkpoint_path(ROOT_GROUP);
        let mut own_files = data.log_files().map_err(io::Error::other)?;
        for file in fs::read_dir(&checkpoints).into_iter().flatten() {
            own_files.push(file?.path());
        }
        let marker = data.path().join(MARKER);
        let is_repeated = marker.exists();
        if is_repeated {
            tracing::warn!(
                "the last start did not finish taking over Redis's files; beginning again"
            );
            data.discard_log().map_err(io::Error::other)?;
            if checkpoints.exists() {
                fs::remove_dir_all(&checkpoints)?;
            }
        } else if data.has_had_log() || !own_files.is_empty() {
            let written_at = own_files.iter().filter_map(|file| modified_at(file)).max();
            Self::warn_of_newer_files(data.path(), settings, written_at);
            return Ok(None);
        }
        let found = RedisFiles::find(data.path(), settings)?;
        if data.identity().membership().is_none() {
            found.log_choice();
        }
        if found.files.is_empty() && !is_repeated {
            return Ok(None);
        }
        if data.identity().membership().is_some() {
            // The group may have newer data, and every member may have such files.
            tracing::warn!(files = ?found.files, "a node of a cluster does not load Redis's files; use 'bailiwick import' or REPLICAOF");
            return Ok(None);
        }
        replace_file(&marker, b"")?;
        Ok(Some(Self { found }))
    }

    /// Looks for files at any start of a node with `storage memory`, as Redis does.
    pub fn without_log(settings: &Settings) -> Result<Option<Self>, FollowError> {
        let found = RedisFiles::find(&settings.data, settings)?;
        found.log_choice();
        Ok((!found.files.is_empty()).then_some(Self { found }))
    }

    /// Loads the files into the node's group, and makes that durable.
    pub fn run(&self, host: &Arc<dyn FollowHost>) -> Result<(), FollowError> {
        // An old file may have scripts, which need a large stack.
        let skipped = thread::scope(|scope| {
            let loading = threads::spawn_scoped(scope, "takeover", || self.load(host))?;
            loading.join().expect("a panic ends the process")
        })?;
        let group = host.core().group().expect("the group has taken batches");
        let keys = group.state().keyspace.len();
        if host.settings().storage == Storage::Memory {
            tracing::info!(keys, skipped, files = ?self.found.files, "loaded");
            return Ok(());
        }
        let checkpoints = group.checkpoints();
        checkpoints
            .wait(checkpoints.request().0)
            .map_err(FollowError)?;
        let data = &host.settings().data;
        fs::remove_file(data.join(MARKER))?;
        File::open(data)?.sync_all()?;
        tracing::info!(
            keys,
            skipped,
            "took over Redis's files; they are unchanged, and will not be read again"
        );
        if self.found.is_aof || self.found.other.is_some() {
            tracing::warn!(
                "the append-only files get no further writes; to return to Redis, run SAVE, move them away and start it with appendonly no"
            );
        }
        Ok(())
    }

    /// Notices that Redis has run here since the node did. Copying changes the times of files, so
    /// they are no reason to refuse the start.
    fn warn_of_newer_files(directory: &Path, settings: &Settings, written_at: Option<SystemTime>) {
        let mut files =
            RedisFiles::find(directory, settings).map_or(Vec::new(), |found| found.files);
        files.retain(|file| modified_at(file) > written_at && is_foreign(file).unwrap_or(false));
        if !files.is_empty() {
            tracing::warn!(
                ?files,
                "files of Redis are newer than this node's data, and are not loaded; to use them, start in a directory that has only Redis's files"
            );
        }
    }

    /// Returns the number of skipped values.
    fn load(&self, host: &Arc<dyn FollowHost>) -> Result<u64, FollowError> {
        let mut feeder = Feeder::claim(client_for(host, Duration::ZERO))?;
        feeder.set_masters(vec![Master::default()])?;
        let (mut skipped, mut dialect) = (0, Dialect::default());
        for file in &self.found.files {
            let summary = self
                .load_file(file, dialect, &**host, &mut feeder)
                .map_err(in_file(file))?;
            skipped += summary.skipped;
            dialect = summary.dialect;
            if skipped > 0 && !host.settings().follow.forces_takeover {
                return Err(in_file(file)(format!(
                    "{skipped} values would be skipped or changed ({}). {FORCE_ADVICE}",
                    summary.first_skipped
                )));
            }
        }
        match host.settings().follow.master {
            // These are the files of a replica, and the node goes on as one.
            Some(_) => feeder.set_masters(Vec::new())?,
            None => switch::end(&mut feeder)?,
        }
        Ok(skipped)
    }

    fn load_file(
        &self,
        path: &PathBuf,
        dialect: Dialect,
        host: &dyn FollowHost,
        feeder: &mut Feeder,
    ) -> Result<SnapshotSummary, FollowError> {
        let (file, bytes) = (path.display(), fs::metadata(path)?.len());
        tracing::info!(%file, bytes, "taking over a file of Redis");
        let shown = &host.core().group_replicas.loading;
        shown.total_bytes.store(bytes, Ordering::Relaxed);
        let mut reported_at = Instant::now();
        let sink = &mut |batch, offset| {
            feeder.apply(0, batch, &|_| {})?;
            shown.loaded_bytes.store(offset, Ordering::Relaxed);
            if reported_at.elapsed() >= REPORT_INTERVAL {
                reported_at = Instant::now();
                tracing::info!(%file, percent = offset * 100 / bytes.max(1), "taking over");
            }
            match feeder.progress.masters[0].defect() {
                None => Ok(()),
                Some(_) if host.settings().follow.forces_takeover => Ok(()),
                Some(defect) if self.found.is_aof => {
                    fail(format!("{defect}. {REWRITE_ADVICE}. {FORCE_ADVICE}"))
                }
                Some(defect) => fail(format!("{defect}. {FORCE_ADVICE}")),
            }
        };
        if !self.found.is_aof {
            return snapshot::load(path, &Shard::default(), sink);
        }
        let is_last = self.found.files.last() == Some(path);
        let settings = host.settings();
        let may_be_torn = is_last && settings.follow.loads_truncated;
        aof::load(
            path,
            may_be_torn,
            &settings.directives.renames,
            dialect,
            sink,
        )
    }
}
