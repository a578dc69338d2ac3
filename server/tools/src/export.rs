//! Export from a running server into an RDB file, key by key unless `instant` can do it.
//!
//! SCAN lists the keys, a page at a time, and their values and expiries are then requested in
//! batches. So each value is one that its key had, but values of different keys may be from
//! different moments. The file is written under a temporary name, and renamed when it is completely
//! on disk. Libraries of functions precede the keys, as in Redis's files; the output of FUNCTION
//! DUMP consists of the same items.
//!
//! `from_data` exports the data of a stopped node.

use std::collections::HashSet;

use anyhow::Result;
use bailiwick_frame::KnownError;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_keyspace::rdb::file::put;
use bailiwick_keyspace::rdb::{self, Value, portable, stream};
use bailiwick_keyspace::{Entry, Layout, NewValue, Stamp};
use bailiwick_services::node_client::{NodeClient, Requests};
use bailiwick_services::rdb_input::shown_key;
use xxhash_rust::xxh3::xxh3_128;

use super::export_file::{ExportFile, put_head};
use super::progress::{Progress, size};
use super::scanning::{scan_page, select};
use super::{Completion, ExportArgs, from_data, instant};

/// Number of keys whose values are requested together, so that few values are in memory at a time.
const BATCH_KEYS: usize = 64;

/// Maximum number of refused keys that are reported individually.
const SHOWN_REFUSALS: u64 = 20;

/// Exports to a file.
pub(super) fn run(args: &ExportArgs) -> Result<Completion> {
    if let Some(data) = &args.from_data {
        return from_data::run(args, data);
    }
    let node = NodeClient::log_in(&args.node)?;
    let mut export = Export {
        args,
        node,
        out: ExportFile::create(&args.file, args.rdb_version)?,
        progress: Progress::start("exported"),
        keys: 0,
        refused: 0,
        functions_refused: false,
    };
    let opening = format!(
        "exporting from {} to {}",
        args.node.address,
        args.file.display()
    );
    export.progress.say(&opening);
    if !args.scans {
        let Err(reason) = instant::export(args, &mut export.node, &mut export.out)? else {
            return Ok(Completion::Whole);
        };
        export.progress.say(&format!(
            "warning: the keys are read one by one, and are not of one instant: {reason}"
        ));
    }
    put_head(&mut export.out)?;
    // An export with a pattern is for certain keys, and leaves out the functions.
    if args.pattern.is_none() {
        export.write_functions()?;
    }
    let mut database = 0;
    while select(&mut export.node, database)? {
        if args.databases.is_empty() || args.databases.contains(&database) {
            export.write_database(database)?;
        }
        database += 1;
    }
    export.finish()
}

struct Export<'a> {
    args: &'a ExportArgs,
    node: NodeClient,
    out: ExportFile,
    progress: Progress,
    keys: u64,
    refused: u64,
    /// True if the node may have functions, but refuses to return them.
    functions_refused: bool,
}

impl Export<'_> {
    /// Writes the libraries of functions; servers older than Redis 7.0 have none.
    fn write_functions(&mut self) -> Result<()> {
        match self.node.call(&[b"FUNCTION", b"DUMP"])? {
            Resp2Frame::BulkString(dump) => match rdb::without_footer(&dump) {
                Ok(libraries) => self.out.write(libraries),
                Err(_) => Err(self
                    .node
                    .refused("FUNCTION DUMP", "something damaged")
                    .into()),
            },
            Resp2Frame::Error(reply) if KnownError::UnknownCommand.matches(&reply) => Ok(()),
            Resp2Frame::Error(reply) => {
                self.functions_refused = true;
                let line = format!("warning: libraries of functions are left out: {reply}");
                self.progress.say(&line);
                Ok(())
            }
            _ => Err(self
                .node
                .refused("FUNCTION DUMP", "something other than a dump")
                .into()),
        }
    }

    fn write_database(&mut self, database: u64) -> Result<()> {
        // Redis may list a key twice, and a file with a repeated key does not load.
        let mut seen = HashSet::new();
        let mut cursor = b"0".to_vec();
        let mut has_keys = false;
        loop {
            let pattern = self.args.pattern.as_deref().map(str::as_bytes);
            let (next, mut keys) = scan_page(&mut self.node, &cursor, pattern)?;
            keys.retain(|key| seen.insert(xxh3_128(key)));
            if !keys.is_empty() && !has_keys {
                has_keys = true;
                let mut selection = Vec::new();
                put::select(database, &mut selection);
                self.out.write(&selection)?;
            }
            for keys in keys.chunks(BATCH_KEYS) {
                self.write_keys(keys)?;
            }
            if next == b"0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Requests the values of keys, and writes those that still exist.
    fn write_keys(&mut self, keys: &[Vec<u8>]) -> Result<()> {
        let mut requests = Requests::default();
        for key in keys {
            requests.push(&[b"DUMP", key]);
            requests.push(&[b"PEXPIRETIME", key]);
        }
        self.node.send(&mut requests)?;
        for key in keys {
            let (dump, expiry) = (self.node.reply()?, self.node.reply()?);
            self.write_key(key, dump, expiry)?;
        }
        self.progress.show(self.keys, self.out.len, None);
        Ok(())
    }

    fn write_key(&mut self, key: &[u8], dump: Resp2Frame, expiry: Resp2Frame) -> Result<()> {
        let (dump, expires_at_ms) = match (dump, expiry) {
            // The key was removed after it was listed, before or between the two requests.
            (Resp2Frame::Null, _) | (_, Resp2Frame::Integer(-2)) => return Ok(()),
            (Resp2Frame::BulkString(dump), Resp2Frame::Integer(at_ms)) => {
                (dump, Some(at_ms).filter(|&at_ms| at_ms >= 0))
            }
            (Resp2Frame::Error(reply), _) | (_, Resp2Frame::Error(reply)) => {
                let doing = format!("DUMP {}", shown_key(key));
                return Err(self.node.refused(&doing, reply).into());
            }
            _ => {
                let doing = format!("DUMP {}", shown_key(key));
                return Err(self
                    .node
                    .refused(&doing, "something other than a dump")
                    .into());
            }
        };
        let Some(value) = writable(key, &dump, &mut self.out, &mut self.progress) else {
            self.refused += 1;
            if self.refused <= SHOWN_REFUSALS {
                let line = format!(
                    "{}: left out, its value is of no type that can be written",
                    shown_key(key)
                );
                self.progress.say(&line);
            }
            return Ok(());
        };
        if value.is_empty() {
            return Ok(());
        }
        self.out
            .check_form(key, portable::form_in(&value), &mut self.progress);
        let mut entry = Vec::with_capacity(key.len() + value.len() + 32);
        put::entry(key, &value, expires_at_ms, &mut entry);
        self.keys += 1;
        self.out.write(&entry)
    }

    fn finish(mut self) -> Result<Completion> {
        let len = self.out.finish()?;
        let mut summary = format!(
            "{} keys exported to {} ({}) in {:.1} s",
            self.keys,
            self.args.file.display(),
            size(len as f64),
            self.progress.elapsed().as_secs_f64()
        );
        if self.refused > 0 {
            summary += &format!(", {} left out", self.refused);
        }
        self.progress.say(&summary);
        Ok(if self.refused == 0 && !self.functions_refused {
            Completion::Whole
        } else {
            Completion::Partial
        })
    }
}

/// Converts a dump to type and value in the version of the file; `None` if that lacks the type.
/// Dumps of a later Redis are decoded and encoded again. Empty if all fields have expired.
fn writable(
    key: &[u8],
    dump: &[u8],
    out: &mut ExportFile,
    progress: &mut Progress,
) -> Option<Vec<u8>> {
    let value = rdb::without_footer(dump).ok()?;
    let form = portable::form_in(value);
    if rdb::is_written(*value.first()?) && form.is_none() {
        return Some(value.to_vec());
    }
    match rdb::restore(dump, &Layout::new(0)).ok()? {
        Value::Stream(_) if out.recipient().keeps_producers() => Some(value.to_vec()),
        Value::Stream(held) => {
            if held.needs_newest_format() {
                out.warn_of_stream_loss(key, progress);
            }
            let mut value = vec![rdb::STREAM_TYPE];
            stream::put(&held, form.unwrap_or_default(), &mut value);
            Some(value)
        }
        Value::Object(object) => {
            let entry = Entry::new(b"", NewValue::Object(object), None, Stamp::default());
            Some(out.value_of(&entry, bailiwick_settings::clock::now_ms()))
        }
        Value::String(_) => None,
    }
}
