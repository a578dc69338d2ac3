//! Import from an RDB file into a running node.
//!
//! Requests are sent in batches. Each batch is sent before the replies to the previous one are
//! read, so that the node always has work. Requests in flight are kept with their place in the
//! file, for error reports.
//!
//! A file of a later Redis, or with data of modules, is imported as far as it is understood; what
//! is lost is named and counted.

use std::collections::VecDeque;

use anyhow::Result;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_frame::{ErrorCode, KnownError};
use bailiwick_keyspace::rdb::file::{FileError, Item};
use bailiwick_keyspace::rdb::newer::{Converted, keep};
use bailiwick_keyspace::rdb::{self, Malformed};
use bailiwick_replication::{Feature, Level};
use bailiwick_services::node_client::{NodeClient, Requests};
use bailiwick_services::rdb_input::{Source, SourceError};
use bailiwick_services::rdb_input::{loss_of, shown_key};
use bailiwick_settings::clock::now_ms;

use super::progress::{Progress, size};
use super::{Completion, ImportArgs};

/// Maximum number of requests, and of bytes, in a batch.
const BATCH_REQUESTS: usize = 256;
const BATCH_BYTES: usize = 1024 * 1024;

/// Maximum number of refusals that are reported individually.
const SHOWN_REFUSALS: u64 = 20;

/// Codes of errors that concern a single key, not the node.
const ABOUT_THE_KEY: [ErrorCode; 2] = [ErrorCode::BusyKey, ErrorCode::Generic];

/// Imports a file.
pub(super) fn run(args: &ImportArgs) -> Result<Completion> {
    let mut source = Source::open(&args.file)?;
    let node = NodeClient::log_in(&args.node)?;
    let mut import = Import {
        args,
        node,
        progress: Progress::start("imported"),
        skips_producers: None,
        selected: None,
        database: 0,
        next: Attributes::default(),
        batch: Requests::default(),
        in_batch: Vec::new(),
        in_flight: VecDeque::new(),
        tally: Tally::default(),
    };
    let opening = format!(
        "importing {} (RDB version {}, {}) into {}",
        args.file.display(),
        source.version(),
        size(source.position().1 as f64),
        args.node.address
    );
    import.progress.say(&opening);
    let ended = loop {
        match source.next(|item, offset| import.take(item, offset)) {
            Ok(Some(taken)) => taken?,
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        }
        let (offset, len) = source.position();
        let part = offset as f64 / len.max(1) as f64;
        import
            .progress
            .show(import.tally.imported, offset, Some(part));
    };
    // This includes the items before a place that cannot be read.
    import.send_batch()?;
    import.settle(0)?;
    match ended {
        Err(error) if is_about_news(&error) => {
            import.progress.say(&error.to_string());
            import.tally.unread_bytes = source.position().1 - source.position().0;
            Ok(import.finish())
        }
        ended => {
            let completion = import.finish();
            ended?;
            Ok(completion)
        }
    }
}

/// Whether a file appears to be intact, and is only newer than this program.
fn is_about_news(error: &SourceError) -> bool {
    use FileError::{FunctionOfPreview, ModuleOfPreview, Unknown, UnknownType};
    let SourceError::Content { what, .. } = error else {
        return false;
    };
    matches!(
        what,
        FunctionOfPreview | ModuleOfPreview | Unknown(_) | UnknownType { .. }
    )
}

/// Attributes that precede a key in the file.
#[derive(Clone, Copy, Default)]
struct Attributes {
    expires_at_ms: Option<i64>,
    idle_s: Option<u64>,
    frequency: Option<u8>,
}

/// A request whose reply is outstanding.
enum Sent {
    Select(u64),
    Restore { key: Box<[u8]>, offset: u64 },
}

#[derive(Default)]
struct Tally {
    imported: u64,
    expired: u64,
    busy: u64,
    refused: u64,
    skipped: u64,
    functions: u64,
    functions_skipped: u64,
    /// Documents with numbers that have lost digits.
    incomplete: u64,
    /// Values of modules.
    of_modules: u64,
    /// Data of modules other than values.
    module_data: u64,
    /// Bytes from an unreadable place to the end of the file.
    unread_bytes: u64,
}

struct Import<'a> {
    args: &'a ImportArgs,
    node: NodeClient,
    progress: Progress,
    /// Whether the target may drop the idempotent producers of streams; `None` until that matters.
    skips_producers: Option<bool>,
    /// The database selected on the connection.
    selected: Option<u64>,
    /// The database of the current place in the file.
    database: u64,
    next: Attributes,
    batch: Requests,
    in_batch: Vec<Sent>,
    in_flight: VecDeque<Sent>,
    tally: Tally,
}

impl Import<'_> {
    /// Imports an item of the file.
    fn take(&mut self, item: Item<'_>, offset: u64) -> Result<()> {
        match item {
            Item::Select(database) => self.database = database,
            Item::ExpireAt(at_ms) => self.next.expires_at_ms = Some(at_ms),
            Item::Idle(idle_s) => self.next.idle_s = Some(idle_s),
            Item::Frequency(frequency) => self.next.frequency = Some(frequency),
            Item::Function(code) => self.load_function(&code)?,
            Item::Entry { key, kind, value } => {
                let attributes = std::mem::take(&mut self.next);
                self.restore(&key, kind, value, attributes, offset)?;
            }
            Item::ModuleData(name) => {
                let what = match name.as_str() {
                    "" => "of the next key".to_owned(),
                    name => format!("({name})"),
                };
                let count = &mut self.tally.module_data;
                let line = format!("data of a module {what} at byte {offset} is left out");
                complain(&mut self.progress, count, &line);
            }
            Item::Aux(..) | Item::Resize(..) | Item::Hint | Item::End => {}
        }
        Ok(())
    }

    fn restore(
        &mut self,
        key: &[u8],
        kind: u8,
        value: &[u8],
        attributes: Attributes,
        offset: u64,
    ) -> Result<()> {
        if !self.is_wanted() {
            self.tally.skipped += 1;
            return Ok(());
        }
        let expires_at_ms = attributes.expires_at_ms;
        if expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms()) {
            self.tally.expired += 1;
            return Ok(());
        }
        if self.skips_producers.is_none() && rdb::has_producers(kind, value) {
            let level = self.target_level()?.map_or(Level::FIRST, Level);
            self.skips_producers = Some(level.lacks(Feature::STREAM_PRODUCERS));
        }
        let Some(mut dump) = self.kept(key, kind, value, offset) else {
            return Ok(());
        };
        self.select()?;
        rdb::put_footer(&mut dump);
        let ttl = expires_at_ms.unwrap_or(0).to_string();
        let mut words: Vec<&[u8]> = vec![b"RESTORE", key, ttl.as_bytes(), &dump, b"ABSTTL"];
        let number = match (attributes.idle_s, attributes.frequency) {
            (Some(idle_s), _) => Some((&b"IDLETIME"[..], idle_s)),
            (None, frequency) => frequency.map(|count| (&b"FREQ"[..], count.into())),
        };
        let number = number.map(|(option, number)| (option, number.to_string()));
        if let Some((option, number)) = &number {
            words.extend([option, number.as_bytes()]);
        }
        if self.args.replace {
            words.push(b"REPLACE");
        }
        self.batch.push(&words);
        let key = key.into();
        self.in_batch.push(Sent::Restore { key, offset });
        if self.batch.len() >= BATCH_REQUESTS || self.batch.bytes() >= BATCH_BYTES {
            self.send_batch()?;
        }
        Ok(())
    }

    /// Returns the level of the target's cluster, if it tells.
    fn target_level(&mut self) -> Result<Option<u8>> {
        self.settle(0)?;
        let Resp2Frame::BulkString(info) = self.node.call(&[b"INFO", b"server"])? else {
            return Ok(None);
        };
        let info = String::from_utf8_lossy(&info);
        Ok(info
            .lines()
            .find_map(|line| line.strip_prefix("upgrade_level:")?.parse().ok()))
    }

    /// Returns type and value in the form to send, if there is anything to send.
    fn kept(&mut self, key: &[u8], kind: u8, value: &[u8], offset: u64) -> Option<Vec<u8>> {
        let what = || format!("{} (at byte {offset})", shown_key(key));
        let tally = &mut self.tally;
        let (kind, value) = match keep(kind, value, now_ms()) {
            Ok(Converted::Whole(kind, value)) => (kind, value),
            Ok(Converted::Expired) => {
                tally.expired += 1;
                return None;
            }
            Ok(Converted::OfModule(name)) => {
                let count = &mut tally.of_modules;
                let line = format!("{}: a value of a module ({name}) is left out", what());
                complain(&mut self.progress, count, &line);
                return None;
            }
            Err(Malformed) => {
                let line = format!("{}: {Malformed}", what());
                complain(&mut self.progress, &mut tally.refused, &line);
                return None;
            }
        };
        if let Some(loss) = loss_of(kind, &value, self.skips_producers == Some(true)) {
            let line = format!("{} {loss}", what());
            complain(&mut self.progress, &mut tally.incomplete, &line);
        }
        let mut dump = Vec::with_capacity(value.len() + 16);
        dump.push(kind);
        dump.extend_from_slice(&value);
        Some(dump)
    }

    fn is_wanted(&self) -> bool {
        let wanted = &self.args.databases;
        wanted.is_empty() || wanted.contains(&self.database)
    }

    /// Sends a SELECT if the next key belongs to another database.
    fn select(&mut self) -> Result<()> {
        if self.selected.unwrap_or(0) != self.database {
            let number = self.database.to_string();
            self.batch.push(&[b"SELECT", number.as_bytes()]);
            self.in_batch.push(Sent::Select(self.database));
            // If it is refused, keys that were sent behind it would land in the previous database.
            self.send_batch()?;
            self.settle(0)?;
        }
        self.selected = Some(self.database);
        Ok(())
    }

    /// Sends the batch, and reads the replies to the previous one.
    fn send_batch(&mut self) -> Result<()> {
        self.node.send(&mut self.batch)?;
        let sent = self.in_batch.len();
        self.in_flight.extend(self.in_batch.drain(..));
        self.settle(sent)
    }

    /// Reads replies until at most `outstanding` are left.
    fn settle(&mut self, outstanding: usize) -> Result<()> {
        while self.in_flight.len() > outstanding {
            let reply = self.node.reply()?;
            let sent = self
                .in_flight
                .pop_front()
                .expect("there are more than none");
            match (sent, reply) {
                (Sent::Select(database), Resp2Frame::Error(reply)) => {
                    return Err(self
                        .node
                        .refused(&format!("SELECT {database}"), reply)
                        .into());
                }
                (Sent::Restore { key, offset }, Resp2Frame::Error(reply)) => {
                    self.refusal(&key, offset, reply)?;
                }
                (Sent::Restore { .. }, _) => self.tally.imported += 1,
                (Sent::Select(_), _) => {}
            }
        }
        Ok(())
    }

    /// Records that a key was refused; an error if the node would refuse all others as well.
    fn refusal(&mut self, key: &[u8], offset: u64, reply: String) -> Result<()> {
        let code = ErrorCode::of(&reply);
        let what = format!("RESTORE {} (at byte {offset})", shown_key(key));
        if !ABOUT_THE_KEY.contains(&code) {
            return Err(self.node.refused(&what, reply).into());
        }
        let is_busy = code == ErrorCode::BusyKey;
        let count = if is_busy {
            &mut self.tally.busy
        } else {
            &mut self.tally.refused
        };
        let hint = match KnownError::BadDataFormat.matches(&reply) {
            true => " (JSON documents and sketches get this until CLUSTER UPGRADE FINISH)",
            false => "",
        };
        complain(&mut self.progress, count, &format!("{what}: {reply}{hint}"));
        Ok(())
    }

    /// Loads a library of functions. If it is refused, because it already exists or is not
    /// understood, that is reported, and the import continues.
    fn load_function(&mut self, code: &[u8]) -> Result<()> {
        self.send_batch()?;
        self.settle(0)?;
        let mut words: Vec<&[u8]> = vec![b"FUNCTION", b"LOAD"];
        if self.args.replace {
            words.push(b"REPLACE");
        }
        words.push(code);
        match self.node.call(&words)? {
            Resp2Frame::Error(reply) => {
                self.tally.functions_skipped += 1;
                let line = format!("warning: a library of functions is left out: {reply}");
                self.progress.say(&line);
            }
            _ => self.tally.functions += 1,
        }
        Ok(())
    }

    fn finish(mut self) -> Completion {
        let tally = &self.tally;
        let mut summary = format!(
            "{} keys imported in {:.1} s",
            tally.imported,
            self.progress.elapsed().as_secs_f64()
        );
        for (count, what) in [
            (tally.expired, "had expired"),
            (tally.busy, "there already and kept (see --replace)"),
            (tally.refused, "refused"),
            (tally.incomplete, "imported with losses"),
            (tally.of_modules, "of modules left out"),
            (
                tally.module_data,
                "pieces of other data of modules left out",
            ),
            (tally.skipped, "of other databases"),
            (tally.functions, "libraries of functions loaded"),
            (tally.functions_skipped, "libraries of functions left out"),
            (tally.unread_bytes, "bytes not read"),
        ] {
            if count > 0 {
                summary += &format!(", {count} {what}");
            }
        }
        let lost = [
            tally.busy,
            tally.refused,
            tally.incomplete,
            tally.functions_skipped,
            tally.of_modules,
            tally.module_data,
            tally.unread_bytes,
        ];
        let is_whole = lost.iter().all(|count| *count == 0);
        self.progress.say(&summary);
        if is_whole {
            Completion::Whole
        } else {
            Completion::Partial
        }
    }
}

/// Counts a loss, and reports the first ones of its kind.
fn complain(progress: &mut Progress, count: &mut u64, line: &str) {
    *count += 1;
    if *count <= SHOWN_REFUSALS {
        progress.say(line);
    } else if *count == SHOWN_REFUSALS + 1 {
        progress.say("further warnings of this kind are only counted");
    }
}
