//! `--single-key` and `--missing`: restores keys one by one with `RESTORE`, and leaves all others alone.
//!
//! *Invariant: with `--missing`, nothing that exists is changed,* even if it is written meanwhile.

use std::borrow::Cow;
use std::collections::BTreeSet;

use anyhow::{Result, bail};
use bailiwick_backup::restore::Image;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_frame::{ErrorCode, ErrorRetry};
use bailiwick_keyspace::slot_range::quoted;
use bailiwick_keyspace::{Entry, TimeShift, rdb};
use bailiwick_services::node_client::{NodeClient, NodeError, Requests};
use bailiwick_services::rdb_input::shown_key;
use bailiwick_settings::config::{NodeLogin, RestoreArgs};

use super::clocks;
use super::destination::DestinationStatus;
use super::running::{is_other_database, plan_for_undoing, undo_advice};
use super::staging::{patiently, undo_moment};
use crate::reading::Reading;
use crate::scanning::select;

/// Limits of one pipeline. It is answered before the next is sent.
const BATCH_KEYS: usize = 1024;
const BATCH_BYTES: usize = 2 << 20;
/// The lowest value of `proto-max-bulk-len`, and its default.
const LOWEST_BULK_LIMIT: usize = 1 << 20;
const DEFAULT_BULK_LIMIT: usize = 512 << 20;
/// Number of refused keys after which the rest is not tried.
const REFUSALS_MAX: usize = 20;
/// Number of keys that a description names.
const NAMED_KEYS: usize = 3;

/// The keys of one database on their way to a node.
struct KeySender<'a> {
    client: &'a mut NodeClient,
    only_missing: bool,
    batch: Vec<DumpedKey>,
    batch_bytes: usize,
    written: u64,
    written_bytes: u64,
    /// The keys that were there already.
    kept: u64,
    refusals: usize,
    /// The node's `proto-max-bulk-len`, once a value was large enough to ask.
    bulk_limit: Option<usize>,
}

struct DumpedKey {
    key: Vec<u8>,
    /// A Unix time in milliseconds, or 0.
    expiry: String,
    dump: Vec<u8>,
}

/// Says what the restore would do, as the end of a sentence.
pub(super) fn describe(args: &RestoreArgs, image: &Image) -> String {
    let mut named = Vec::from_iter(args.keys.iter().take(NAMED_KEYS).map(|it| shown_key(it)));
    named.extend((args.keys.len() > NAMED_KEYS).then(|| "...".to_owned()));
    let scope = match (&named[..], &args.prefix[..]) {
        ([], []) => "all keys".to_owned(),
        ([], prefix) => format!("the keys with prefix {}", quoted(prefix)),
        _ => named.join(", "),
    };
    let verb = if args.only_missing {
        "add the absent ones of"
    } else {
        "replace"
    };
    let count = chosen_keys(args, image).count();
    let deletions = match args.only_missing {
        true => "",
        false => ", and delete those that did not exist then",
    };
    format!(
        "{verb} {scope}, from {count} keys of {}{deletions}",
        image.at
    )
}

/// Makes the checks that change nothing.
pub(super) fn check(
    args: &RestoreArgs,
    client: &mut NodeClient,
    image: &Image,
) -> Result<DestinationStatus> {
    if let Some(key) = args
        .keys
        .iter()
        .find(|it| !image.gaps.is_empty() && !image.covers(it))
    {
        bail!(
            "the source lacks the group or open prefix of {}. Nothing was restored",
            shown_key(key)
        );
    }
    let is_other = is_other_database(client, image)?;
    clocks::check(client, image, is_other)
}

pub(super) fn restore(
    args: &RestoreArgs,
    login: &NodeLogin,
    image: &Image,
    reading: &mut Reading,
) -> Result<()> {
    let client = &mut NodeClient::log_in(login)?;
    let nodes = check(args, client, image)?;
    let is_other = is_other_database(client, image)?;
    let plan = plan_for_undoing(client, is_other, &args.backup.key_file)?;
    let before = undo_moment(client, plan.targets.is_empty() && nodes.is_cluster())?;
    let note = format!("a restore is about to {}", describe(args, image));
    // An earlier version has no events, and the user may lack the right to add one.
    let note = &note.as_bytes()[..note.floor_char_boundary(512)];
    client.call(&[b"CLUSTER", b"NOTE", note, b"RESTORE"])?;
    if !args.only_missing {
        let selection = Vec::from_iter(args.keys.iter().map(|it| ("single-key", &it[..])));
        (reading.progress).say(&undo_advice(&plan, login, &selection, &before));
    }

    let mut sender = KeySender::new(client, args.only_missing);
    let (mut keys, mut database, mut removed) = (chosen_keys(args, image).peekable(), 0, 0);
    let mut never_found = BTreeSet::from_iter(&args.keys);
    reading.progress.begin("sent");
    while select(sender.client, database as u64)? {
        let mut absent = BTreeSet::from_iter(&args.keys);
        while let Some((_, entry, shift)) = keys.next_if(|it| it.0 == database) {
            let key = entry.key().to_vec();
            absent.remove(&key);
            never_found.remove(&key);
            // RESTORE would only delete the present value.
            if entry.is_expired(image.now.0 - shift.0) {
                if !args.keys.is_empty() {
                    reading.warn(format_args!(
                        "the value that {} had then has expired since; the key is left as it is",
                        shown_key(&key)
                    ));
                }
                continue;
            }
            if image.siblings(database, &key).is_some() {
                reading.warn(format_args!(
                    "{} was in conflict, and gets its newest value",
                    shown_key(&key)
                ));
            }
            let entry = entry.read_once()?;
            sender.add(&shift.entry(&entry), reading)?;
        }
        sender.flush(reading)?;
        for key in absent.into_iter().filter(|_| !args.only_missing) {
            removed += patiently(|| remove(sender.client, key))?;
        }
        database += 1;
    }
    if keys.next().is_some() {
        reading.warn(format_args!(
            "the node has only {database} databases; keys of the others are left out"
        ));
    }
    for key in never_found {
        reading.warn(format_args!(
            "there was no key {} at that moment",
            shown_key(key)
        ));
    }
    let rest = match args.only_missing {
        true => format!("{} were there already", sender.kept),
        false => format!("{removed} removed"),
    };
    reading.conclude(&format!(
        "{} keys of {} restored to {} ({rest})",
        sender.written, image.at, login.address
    ));
    Ok(())
}

fn chosen_keys<'a>(
    args: &'a RestoreArgs,
    image: &'a Image,
) -> impl Iterator<Item = (usize, Cow<'a, Entry>, TimeShift)> {
    (image.stored_keys()).filter(|it| args.keys.is_empty() || args.keys.contains(it.1.key()))
}

fn remove(client: &mut NodeClient, key: &[u8]) -> Result<i64, NodeError> {
    match client.call(&[b"DEL", key])? {
        Resp2Frame::Error(reply) => Err(client.refused("DEL", reply)),
        Resp2Frame::Integer(count) => Ok(count),
        _ => Ok(0),
    }
}

impl<'a> KeySender<'a> {
    fn new(client: &'a mut NodeClient, only_missing: bool) -> Self {
        Self {
            client,
            only_missing,
            batch: Vec::new(),
            batch_bytes: 0,
            written: 0,
            written_bytes: 0,
            kept: 0,
            refusals: 0,
            bulk_limit: None,
        }
    }

    fn add(&mut self, entry: &Entry, reading: &mut Reading) -> Result<(), NodeError> {
        let dump = rdb::dump_with_active_times(entry);
        if dump.len() > LOWEST_BULK_LIMIT && dump.len() > self.bulk_limit()? {
            reading.warn(format_args!(
                "{} is left out; it needs a proto-max-bulk-len of {}",
                shown_key(entry.key()),
                dump.len()
            ));
            return Ok(());
        }
        self.batch_bytes += dump.len();
        self.batch.push(DumpedKey {
            key: entry.key().to_vec(),
            expiry: entry.expires_at_ms().unwrap_or(0).to_string(),
            dump,
        });
        match self.batch.len() < BATCH_KEYS && self.batch_bytes < BATCH_BYTES {
            true => Ok(()),
            false => self.flush(reading),
        }
    }

    /// A node disconnects a client that exceeds it. A user who may not ask for it gets the default.
    fn bulk_limit(&mut self) -> Result<usize, NodeError> {
        if let Some(known) = self.bulk_limit {
            return Ok(known);
        }
        let question: [&[u8]; 3] = [b"CONFIG", b"GET", b"proto-max-bulk-len"];
        let limit = match &self.client.call(&question)? {
            Resp2Frame::Array(pair) if let [_, Resp2Frame::BulkString(value)] = &pair[..] => {
                str::from_utf8(value).ok().and_then(|it| it.parse().ok())
            }
            _ => None,
        };
        Ok(*self.bulk_limit.insert(limit.unwrap_or(DEFAULT_BULK_LIMIT)))
    }

    fn flush(&mut self, reading: &mut Reading) -> Result<(), NodeError> {
        patiently(|| self.send(reading))?;
        self.batch_bytes = 0;
        reading
            .progress
            .show(self.written + self.kept, self.written_bytes, None);
        Ok(())
    }

    /// Leaves in the batch what has to be sent again.
    fn send(&mut self, reading: &mut Reading) -> Result<(), NodeError> {
        let (mut requests, mut outcome) = (Requests::default(), Ok(()));
        for it in &self.batch {
            let words = [
                b"RESTORE",
                &*it.key,
                it.expiry.as_bytes(),
                &it.dump,
                b"ABSTTL",
                b"REPLACE",
            ];
            requests.push(&words[..words.len() - usize::from(self.only_missing)]);
        }
        self.client.send(&mut requests)?;
        for sent in std::mem::take(&mut self.batch) {
            let Resp2Frame::Error(reply) = self.client.reply()? else {
                self.written += 1;
                self.written_bytes += sent.dump.len() as u64;
                continue;
            };
            let error = self
                .client
                .refused(&format!("key {}", shown_key(&sent.key)), &reply);
            if ErrorCode::of(&reply) == ErrorCode::BusyKey {
                self.kept += 1;
            } else if ErrorCode::of(&reply).retry() == ErrorRetry::Soon {
                self.batch.push(sent);
                outcome = Err(error);
            } else if self.refusals < REFUSALS_MAX {
                self.refusals += 1;
                reading.warn(error);
            } else {
                return Err(error);
            }
        }
        outcome
    }
}
