//! A busy and two quiet groups write, take checkpoints and trim, while files are rewritten and purged.

use std::path::Path;

use bailiwick_replication::consensus::LogWrite;
use bailiwick_replication::{
    CheckpointHeader, CheckpointWriter, ConfigurationId, DataDir, GroupId, LogIndex, Wal, WalError,
    WalOptions, checkpoint,
};
use bytes::Bytes;
use fastrand::Rng;

use super::Workload;

const GROUPS: usize = 3;
const CONFIGURATION: ConfigurationId = ConfigurationId(0);
const OPTIONS: WalOptions = WalOptions {
    reserve_bytes: 0,
    file_bytes: 4 << 10,
    purge_bytes: 4 << 10,
};

#[derive(Clone, Default)]
struct GroupLog {
    /// Differs with each write.
    record: Option<Vec<u8>>,
    trimmed: u64,
    entries: Vec<Bytes>,
    checkpoint: u64,
}

impl GroupLog {
    fn end(&self) -> u64 {
        self.trimmed + self.entries.len() as u64
    }
}

pub struct LogWorkload {
    /// The share of writes that are synced, as with `fsync` always, interval and never.
    sync_percent: u8,
    /// The last synced state, and the one after each later step.
    history: Vec<[GroupLog; GROUPS]>,
}

pub struct LogFiles {
    data: DataDir,
    wal: Wal,
}

impl Workload for LogWorkload {
    type Files = LogFiles;
    const MAX_SYNCS: u32 = 250;

    fn new(seed: u64) -> Self {
        Self {
            sync_percent: [100, 10, 0][seed as usize % 3],
            history: vec![Default::default()],
        }
    }

    fn recover(&mut self, path: &Path) -> LogFiles {
        let data = DataDir::open(path).unwrap();
        let wal = Wal::open(&data, OPTIONS).unwrap().0;
        data.next_incarnation(0).unwrap();
        let ids = || (0..).map(GroupId);
        let is_found = |logs: &[GroupLog; GROUPS]| {
            ids()
                .zip(logs)
                .all(|(id, log)| wal.group_meta(id) == log.record)
        };
        let found = self.history.drain(..).find(is_found);
        let mut logs = found.expect("the records are those of one moment since the last sync");
        for (id, log) in ids().zip(&mut logs) {
            let mut entries = Vec::new();
            let mut keep = |_, entry: &[u8]| {
                entries.push(Bytes::copy_from_slice(entry));
                Ok::<_, WalError>(())
            };
            wal.read(
                id,
                CONFIGURATION,
                LogIndex(log.trimmed + 1),
                usize::MAX,
                &mut keep,
            )
            .unwrap();
            // The record says where a log ends; replaced entries may follow.
            assert!(
                entries.starts_with(&log.entries),
                "group {id} has {} entries behind {}, and should have {}",
                entries.len(),
                log.trimmed,
                log.entries.len()
            );
            let newest = checkpoint::newest(&data.group_checkpoint_path(id)).unwrap();
            assert!(newest.refused.is_empty(), "{:?}", newest.refused);
            let index = newest.valid.map_or(0, |(header, _)| header.index.0);
            let expected = log.checkpoint..=log.end();
            assert!(
                expected.contains(&index),
                "checkpoint {index} is not in {expected:?}"
            );
            log.checkpoint = index;
        }
        self.history = vec![logs];
        LogFiles { data, wal }
    }

    fn step(&mut self, files: &LogFiles, rng: &mut Rng) -> bool {
        let mut logs = self.history.last().unwrap().clone();
        let group = if rng.bool() { 0 } else { rng.usize(..GROUPS) };
        let (id, log, wal) = (GroupId(group as u32), &mut logs[group], &files.wal);
        let is_synced = match rng.u8(..100) {
            0..8 => {
                log.checkpoint = rng.u64(log.checkpoint..=log.end());
                files.write_checkpoint(id, log.checkpoint);
                true
            }
            8..20 => {
                wal.purge().unwrap();
                false
            }
            20..22 => {
                wal.rewrite_files(wal.end_file().unwrap()).unwrap();
                true
            }
            22 => {
                (log.trimmed, log.entries) = (log.checkpoint, Vec::new());
                wal.begin_anew(id, log.record.insert(new_record(rng)))
                    .unwrap();
                true
            }
            _ => {
                let sync = rng.u8(..100) < self.sync_percent;
                wal.write_log(id, &random_write(log, rng), sync).unwrap();
                sync
            }
        };
        self.history.push(logs);
        is_synced
    }

    fn note_synced(&mut self) {
        self.history.drain(..self.history.len() - 1);
    }
}

impl LogFiles {
    fn write_checkpoint(&self, group: GroupId, index: u64) {
        let header = CheckpointHeader {
            index: LogIndex(index),
            log_time_ms: 0,
            group,
            configuration: CONFIGURATION,
            content_version: 1,
            created_at_ms: 0,
        };
        let mut writer =
            CheckpointWriter::create(&self.data.group_checkpoint_path(group), header).unwrap();
        writer.block(&[1; 2000]).unwrap();
        self.wal.sync().unwrap();
        writer.finish().unwrap();
    }
}

/// Changes the model by a write that may trim the log, replace its end, or only hold a record.
fn random_write(log: &mut GroupLog, rng: &mut Rng) -> LogWrite {
    let compact = (log.checkpoint > log.trimmed && rng.bool()).then_some(LogIndex(log.checkpoint));
    if compact.is_some() {
        log.entries.drain(..(log.checkpoint - log.trimmed) as usize);
        log.trimmed = log.checkpoint;
    }
    if rng.u8(..10) == 0 {
        let kept = rng.u64(log.checkpoint..=log.end()) - log.trimmed;
        log.entries.truncate(kept as usize);
    }
    let first = LogIndex(log.end() + 1);
    let entries: Vec<Bytes> = (0..rng.u8(..4))
        .map(|_| vec![rng.u8(..); rng.usize(1..600)].into())
        .collect();
    log.entries.extend(entries.clone());
    let meta = log.record.insert(new_record(rng)).clone();
    LogWrite {
        compact,
        first,
        entries,
        meta,
        ..LogWrite::default()
    }
}

fn new_record(rng: &mut Rng) -> Vec<u8> {
    rng.u64(..).to_le_bytes().to_vec()
}
