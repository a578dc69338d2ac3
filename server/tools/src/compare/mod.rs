//! `bailiwick compare`: compares all keys and functions of Redis with those of a node.
//!
//! The tool is a client of both sides, so it works after any kind of migration. It scans the masters
//! for keys that are missing or different, and then the node for keys that Redis lacks. Differences
//! are read again at the end, because a node that follows is slightly behind.

mod content;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_frame::{ErrorCode, KnownError, put_request};
use bailiwick_keyspace::rdb;
use bailiwick_keyspace::rdb::file::{Item, take_item};
use bailiwick_runtime::wait;
use bailiwick_services::follow::stale_keys::DatabaseKey;
use bailiwick_services::follow::values::{DumpedValue, PIPELINE_KEYS, ValueReader};
use bailiwick_services::follow::{Master, UNIT_MAX_BYTES, masters_of};
use bailiwick_services::node_client::{NodeClient, Requests};
use bailiwick_services::rdb_input::shown_key;
use bailiwick_settings::clock::now_ms;
use bailiwick_settings::config::CompareArgs;

use super::Completion;
use super::progress::Progress;
use super::scanning::{page_of, scan_page, select};

/// Number of differences at which the comparison stops.
const DIFFERENCES_MAX: usize = 100_000;
/// Number of differences that are named.
const NAMED_MAX: usize = 20;
const RETRIES: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// Before version 7, Redis replicates and reports expiry times relative to the present.
const EXPIRY_TOLERANCE_MS: u64 = 1000;
const ONLY_ON_NODE: &str = "exists only on the node";

struct ComparedMaster {
    master: Master,
    reader: ValueReader<'static>,
}

struct Comparison {
    node: NodeClient,
    progress: Progress,
    differences: BTreeMap<DatabaseKey, &'static str>,
    keys: u64,
    bytes: u64,
}

/// Compares both sides, and reports on standard error.
///
/// # Errors
/// A server cannot be reached, or refuses a command.
pub fn compare(args: &CompareArgs) -> Result<Completion> {
    let mut masters = connect(args).map_err(|it| anyhow!("{}: {it}", args.redis))?;
    let mut comparison = Comparison {
        node: NodeClient::log_in(&args.node)?,
        progress: Progress::start("compared"),
        differences: BTreeMap::new(),
        keys: 0,
        bytes: 0,
    };
    for database in 0.. {
        let mut is_in_redis = false;
        for master in &mut masters {
            if master.select(database)? {
                is_in_redis = true;
                comparison.scan_master(master, database)?;
            }
        }
        match select(&mut comparison.node, database as u64)? {
            true if is_in_redis => comparison.scan_node(&mut masters, database)?,
            true => comparison.scan_node(&mut [], database)?,
            false if is_in_redis => {}
            false => break,
        }
    }
    let keys = comparison.keys;
    for _ in 0..RETRIES {
        if (1..DIFFERENCES_MAX).contains(&comparison.differences.len()) {
            wait::pause(RETRY_PAUSE);
            masters.iter_mut().try_for_each(|it| comparison.retry(it))?;
        }
    }
    let request: [&[u8]; 2] = [b"FUNCTION", b"DUMP"];
    let has_same_functions = libraries(masters[0].reader.link.call(&request)?)?
        == libraries(comparison.node.call(&request)?)?;
    Ok(comparison.conclude(keys, has_same_functions))
}

fn connect(args: &CompareArgs) -> Result<Vec<ComparedMaster>> {
    let open = |master: Master| -> Result<ComparedMaster> {
        let reader = ValueReader::open(&master.addresses[0], &args.settings, &|| false)?;
        Ok(ComparedMaster { master, reader })
    };
    masters_of(&args.redis, &args.settings)?
        .into_iter()
        .map(open)
        .collect()
}

impl ComparedMaster {
    /// False if the master has no such database.
    fn select(&mut self, database: usize) -> Result<bool> {
        match self
            .reader
            .link
            .call(&[b"SELECT", database.to_string().as_bytes()])?
        {
            Resp2Frame::Error(text)
                if database > 0 && ErrorCode::of(&text) == ErrorCode::Generic =>
            {
                Ok(false)
            }
            Resp2Frame::Error(text) => bail!("Redis answered SELECT with: {text}"),
            _ => Ok(true),
        }
    }

    /// Removes the keys that exist in the selected database from the list.
    fn remove_existing(&mut self, keys: &mut Vec<Vec<u8>>) -> Result<()> {
        let own = Vec::from_iter(keys.extract_if(.., |it| self.master.serves(it)));
        let mut requests = Vec::new();
        for key in &own {
            put_request(&mut requests, [&b"EXISTS"[..], key].into_iter());
        }
        self.reader.link.write(&requests)?;
        for key in own {
            match self.reader.link.reply(UNIT_MAX_BYTES)? {
                Resp2Frame::Integer(1) => {}
                Resp2Frame::Error(text) => {
                    bail!("Redis answered EXISTS with: {text}");
                }
                _ => keys.push(key),
            }
        }
        Ok(())
    }
}

impl Comparison {
    fn scan_master(&mut self, master: &mut ComparedMaster, database: usize) -> Result<()> {
        let mut cursor = b"0".to_vec();
        while self.differences.len() < DIFFERENCES_MAX {
            let page = match master
                .reader
                .link
                .call(&[b"SCAN", &cursor, b"COUNT", b"256"])?
            {
                Resp2Frame::Error(text) => {
                    bail!("Redis answered SCAN with: {text}");
                }
                reply => page_of(reply),
            };
            let Some((next, names)) = page else {
                bail!("Redis's reply to SCAN is malformed");
            };
            let keys = names.into_iter().map(|name| DatabaseKey { database, name });
            self.compare_keys(master, database, &Vec::from_iter(keys))?;
            if next == b"0" {
                break;
            }
            cursor = next;
        }
        Ok(())
    }

    fn scan_node(&mut self, masters: &mut [ComparedMaster], database: usize) -> Result<()> {
        let mut cursor = b"0".to_vec();
        while self.differences.len() < DIFFERENCES_MAX {
            let (next, mut names) = scan_page(&mut self.node, &cursor, None)?;
            masters
                .iter_mut()
                .try_for_each(|it| it.remove_existing(&mut names))?;
            for name in names {
                self.differences
                    .insert(DatabaseKey { database, name }, ONLY_ON_NODE);
            }
            if next == b"0" {
                break;
            }
            cursor = next;
        }
        Ok(())
    }

    fn retry(&mut self, master: &mut ComparedMaster) -> Result<()> {
        let own = self
            .differences
            .keys()
            .filter(|it| master.master.serves(&it.name));
        for keys in Vec::from_iter(own.cloned()).chunk_by(|a, b| a.database == b.database) {
            if master.select(keys[0].database)? {
                self.compare_keys(master, keys[0].database, keys)?;
            }
        }
        Ok(())
    }

    fn compare_keys(
        &mut self,
        master: &mut ComparedMaster,
        database: usize,
        keys: &[DatabaseKey],
    ) -> Result<()> {
        let has_database = select(&mut self.node, database as u64)?;
        for keys in keys.chunks(PIPELINE_KEYS) {
            master.reader.request(keys, &[b"PING"])?;
            let mut requests = Requests::default();
            for key in keys.iter().filter(|_| has_database) {
                requests.push(&[b"DUMP", &key.name]);
                requests.push(&[b"PEXPIRETIME", &key.name]);
            }
            self.node.send(&mut requests)?;
            for key in keys {
                let refused = |side: &str, why: String| {
                    anyhow!("{side} cannot dump {}: {why}", shown_key(&key.name))
                };
                let theirs = master
                    .reader
                    .reply()?
                    .map_err(|it| refused("Redis", it))?
                    .value;
                let ours = match has_database {
                    true => DumpedValue::parse(self.node.reply()?, &self.node.reply()?, 0)
                        .map_err(|it| refused("the node", it.to_string()))?,
                    false => None,
                };
                self.keys += 1;
                self.bytes += theirs.as_ref().map_or(0, |it| it.dump.len() as u64);
                match difference(theirs, ours) {
                    Some(what) => self.differences.insert(key.clone(), what),
                    None => self.differences.remove(key),
                };
            }
            self.progress.show(self.keys, self.bytes, None);
        }
        Ok(())
    }

    fn conclude(mut self, keys: u64, has_same_functions: bool) -> Completion {
        for (DatabaseKey { database, name }, what) in self.differences.iter().take(NAMED_MAX) {
            self.progress.say(&format!(
                "{} in database {database} {what}",
                shown_key(name)
            ));
        }
        if !has_same_functions {
            self.progress.say("the function libraries differ");
        }
        if self.differences.len() >= DIFFERENCES_MAX {
            self.progress
                .say("the comparison stopped early, because so many keys differ");
        }
        let count = self.differences.len() + usize::from(!has_same_functions);
        self.progress
            .say(&format!("{keys} keys compared, {count} differences"));
        match count {
            0 => Completion::Whole,
            _ => Completion::Partial,
        }
    }
}

fn difference(theirs: Option<DumpedValue>, ours: Option<DumpedValue>) -> Option<&'static str> {
    let (theirs, ours) = match (theirs, ours) {
        (None, None) => return None,
        (None, Some(_)) => return Some(ONLY_ON_NODE),
        (Some(_), None) => return Some("is missing on the node"),
        (Some(theirs), Some(ours)) => (theirs, ours),
    };
    let now_ms = now_ms();
    let expected = content::digest(&theirs.dump, now_ms);
    if expected.is_none() || expected != content::digest(&ours.dump, now_ms) {
        return Some("has a different value");
    }
    if let Some(loss) = theirs.loss() {
        return Some(loss);
    }
    match (theirs.expires_at_ms, ours.expires_at_ms) {
        (None, None) => None,
        (Some(theirs), Some(ours)) if theirs.abs_diff(ours) <= EXPIRY_TOLERANCE_MS => None,
        _ => Some("has a different expiry time"),
    }
}

/// The source code of each library in a reply to FUNCTION DUMP.
fn libraries(reply: Resp2Frame) -> Result<BTreeSet<Vec<u8>>> {
    const MALFORMED: &str = "the reply to FUNCTION DUMP is malformed";
    let mut all = BTreeSet::new();
    let dump = match reply {
        Resp2Frame::BulkString(dump) => dump,
        Resp2Frame::Error(text) if KnownError::UnknownCommand.matches(&text) => return Ok(all),
        Resp2Frame::Error(text) => bail!("FUNCTION DUMP: {text}"),
        _ => bail!(MALFORMED),
    };
    let mut rest = rdb::without_footer(&dump).map_err(|_| anyhow!(MALFORMED))?;
    while !rest.is_empty() {
        let Ok(Some((Item::Function(code), used))) = take_item(rest, rdb::WRITE_VERSION) else {
            bail!(MALFORMED);
        };
        all.insert(code.into_owned());
        rest = &rest[used..];
    }
    Ok(all)
}
