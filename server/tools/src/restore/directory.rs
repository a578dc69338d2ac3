//! Restores into the data directory of a new node: one checkpoint with all keys.
//!
//! *Invariant: no node starts on a restore that is not complete.* The work is done in a folder inside
//! the directory, which a node refuses, and which is removed last.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;

use anyhow::{Context, Result, anyhow, bail};
use bailiwick_authority::record::ChunkCursor;
use bailiwick_backup::moment::Moment;
use bailiwick_backup::restore::Image;
use bailiwick_group::group::{FIRST_CONFIGURATION, ROOT_GROUP};
use bailiwick_replication::{CheckpointHeader, CheckpointWriter, DataDir};
use bailiwick_runtime::threads;
use bailiwick_services::backup::RESTORE_FOLDER;
use bailiwick_settings::clock::now_ms;
use bailiwick_state_machine::state::{FrozenState, State, put_restored_head};

use super::{Restored, definitions, reordering};
use crate::progress::Progress;
use crate::reading::Reading;

const USERS_FILE: &str = "users.acl";
const LOG_FOLDER: &str = "log";
/// Entries that file systems create by themselves.
const OF_VOLUMES: [&str; 4] = ["lost+found", ".snapshot", ".snapshots", ".zfs"];
const BLOCK_BYTES: usize = 1 << 20;

/// A directory into which a restore is under way.
pub(super) struct RestoreDirectory {
    path: PathBuf,
    /// Keeps a second restore away.
    lock: File,
}

/// Takes a directory that is empty, or has an unfinished restore.
pub(super) fn prepare(path: &Path) -> Result<RestoreDirectory> {
    let work = path.join(RESTORE_FOLDER);
    if !work.exists() && !is_unused(path) {
        bail!(
            "{} is not empty; name a new directory, or replace the keys of a running node with --to",
            path.display()
        );
    }
    let lock = fs::create_dir_all(&work)
        .and_then(|()| File::open(&work))
        .with_context(|| path.display().to_string())?;
    lock.try_lock()
        .map_err(|_| anyhow!("another restore into {} is running", path.display()))?;
    Ok(RestoreDirectory {
        path: path.to_owned(),
        lock,
    })
}

impl RestoreDirectory {
    /// The folder for downloads, which a later run uses again.
    pub(super) fn cache(&self) -> PathBuf {
        self.path.join(RESTORE_FOLDER).join("objects")
    }

    pub(super) fn finish(self, restored: &Restored, reading: &mut Reading) -> Result<()> {
        let (path, image) = (&self.path, &restored.image);
        let keys = self
            .write(restored, &mut reading.progress)
            .with_context(|| path.display().to_string())?;
        reading.conclude(&format!(
            "{keys} keys of {} restored to {}",
            image.at,
            path.display()
        ));
        if definitions::needs_cluster(image) {
            reading.progress.say("note: a node that runs alone has no prefixes or regions; a restore --to a new cluster brings them back");
        }
        // Setting the rule again adds the mark that makes consumers begin anew, as they have to.
        for (prefix, policy) in image.root().authority.policies().iter() {
            if policy.limits.memory_bytes.or(policy.limits.ops).is_some() {
                let each = policy
                    .each
                    .map(|it| format!("EACH \"{}\" ", it.delimiter.escape_ascii()))
                    .unwrap_or_default();
                reading.progress.say(&format!(
                    "note: limits are off until you send: PREFIX SET \"{}\" {each}{}",
                    prefix.escape_ascii(),
                    policy.limits
                ));
            }
            if let Some(feed) = &policy.feed {
                reading.progress.say(&format!(
                    "note: a feed is off until you send: PREFIX SET \"{}\" {feed}",
                    prefix.escape_ascii()
                ));
            }
        }
        let tier = if image.root().authority.policies().has_disk_rules() {
            " --maxmemory SIZE"
        } else {
            ""
        };
        let users = Some(path.join(USERS_FILE)).filter(|it| it.exists());
        let users = users.map(|it| {
            format!(
                " --aclfile {}",
                crate::shell_word(it.as_os_str().as_encoded_bytes())
            )
        });
        reading.progress.say(&format!(
            "start it with: bailiwick --data {}{}{tier}\nits backup needs a new path in --backup-to",
            crate::shell_word(path.as_os_str().as_encoded_bytes()),
            users.unwrap_or_default()
        ));
        Ok(())
    }

    fn write(&self, restored: &Restored, progress: &mut Progress) -> io::Result<u64> {
        let (image, work) = (&restored.image, self.path.join(RESTORE_FOLDER));
        let new = work.join("data");
        remove(&new)?;
        remove(&self.path.join(USERS_FILE))?;
        let data = DataDir::open(&new).map_err(io::Error::other)?;
        let state = image
            .root()
            .successor(data.identity().hash_seed, image.fence(Moment(now_ms())));
        let keys = write_checkpoint(&data, &work, &state, image, progress)?;
        drop(data);
        if let Some(text) = definitions::acl_file(&restored.users) {
            let mut file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(new.join(USERS_FILE))?;
            file.write_all(text.as_bytes())
                .and_then(|()| file.sync_all())?;
        }
        for entry in fs::read_dir(&new)?.collect::<io::Result<Vec<_>>>()? {
            let to = self.path.join(entry.file_name());
            // The new log is empty, and its directory may be a volume.
            if entry.file_name() == LOG_FOLDER && to.exists() {
                continue;
            }
            remove(&to).and_then(|()| fs::rename(entry.path(), to))?;
        }
        let directory = File::open(&self.path)?;
        directory.sync_all()?;
        remove(&work)?;
        directory.sync_all().and(self.lock.unlock()).map(|()| keys)
    }
}

/// Whether a directory has nothing but what new volumes have, including one for the log.
fn is_unused(path: &Path) -> bool {
    fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .all(|entry| {
            let (name, path) = (entry.file_name(), entry.path());
            OF_VOLUMES.iter().any(|own| name == *own)
                || name == LOG_FOLDER && path.is_dir() && is_unused(&path)
        })
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(it) if it.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

/// Encodes the keys while another thread writes them. Returns their number.
fn write_checkpoint(
    data: &DataDir,
    work: &Path,
    state: &State,
    image: &Image,
    progress: &mut Progress,
) -> io::Result<u64> {
    let frozen = FrozenState::of(state);
    let header = CheckpointHeader {
        index: state.applied,
        log_time_ms: image.unix_ms().unsigned_abs(),
        group: ROOT_GROUP,
        configuration: FIRST_CONFIGURATION,
        content_version: frozen.content_version(),
        created_at_ms: now_ms().unsigned_abs(),
    };
    let mut file = CheckpointWriter::create(&data.group_checkpoint_path(ROOT_GROUP), header)?;
    let mut head = frozen.into_writer();
    while head.step(1, |block| file.block(block))? {}
    progress.begin("written");
    thread::scope(|scope| {
        let (sender, blocks) = mpsc::sync_channel::<Vec<u8>>(4);
        let writer = threads::spawn_scoped(scope, "checkpoint", move || {
            blocks
                .iter()
                .try_for_each(|it| it.chunks(BLOCK_BYTES).try_for_each(|it| file.block(it)))?;
            file.finish()
        })?;
        let mut bytes = 0;
        let encoded = encode_keys(image, state.keyspace.seed(), work, &mut |block, count| {
            bytes += block.len() as u64;
            progress.show(count, bytes, None);
            sender.send(block).map_err(io::Error::other)
        });
        drop(sender);
        writer
            .join()
            .expect("a panic ends the process")
            .and(encoded)
    })
}

/// Passes blocks of records to `send`, with the number of keys so far, which it also returns.
fn encode_keys(
    image: &Image,
    seed: u64,
    work: &Path,
    send: &mut dyn FnMut(Vec<u8>, u64) -> io::Result<()>,
) -> io::Result<u64> {
    let (mut block, mut scratch, mut count) = (Vec::new(), Vec::new(), 0);
    for (database, entry) in image.keys() {
        count += 1;
        let mut flush = |block: &mut Vec<u8>| match block.len() < BLOCK_BYTES / 4 {
            true => Ok(()),
            false => send(
                std::mem::replace(block, Vec::with_capacity(BLOCK_BYTES / 2)),
                count,
            ),
        };
        entry.load().map_err(io::Error::other)?;
        put_restored_head(database, &entry, &mut block);
        if let Some(order) = reordering::NewOrder::of(&entry, seed) {
            order.put_chunks(
                &entry,
                &tempfile::tempfile_in(work)?,
                &mut block,
                &mut flush,
            )?;
        } else {
            let mut chunks = ChunkCursor::default();
            while chunks
                .put_next(&entry, &mut scratch, &mut block)
                .map_err(io::Error::other)?
            {
                flush(&mut block)?;
            }
        }
        flush(&mut block)?;
    }
    send(block, count).map(|()| count)
}
