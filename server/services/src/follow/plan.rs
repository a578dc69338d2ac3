//! Divides a master's commands among the groups that serve their keys.
//!
//! Groups run their parts at the same time, which keeps the order for each key. A command for all
//! groups is a step of its own. One that needs keys of several groups is computed here, from
//! copies, when everything before it has been applied; its results take its place.

use std::collections::BTreeSet;

use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_frame::{Args, Protocol, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::Target;
use bailiwick_keyspace::{Entry, rdb};
use bailiwick_replication::{GroupId, Level};
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::ScriptInput;
use bailiwick_state_machine::commands::{FanOut, Keys, lookup_logged, put_restore};
use bailiwick_state_machine::state::{EntryHead, MAX_DATABASES, State, execute_single};
use bailiwick_state_machine::upstream::{BatchCommand, BatchReader, Receipt, put_command};

use super::Result;
use super::groups::GroupClient;
use super::master_clock::MasterClock;
use super::progress::FollowProgress;

enum Placement {
    In(GroupId),
    Everywhere,
    /// As this command for each key, with this many arguments.
    Split(&'static [u8], usize),
    Computed,
}

/// Moves as many commands as fit into one step from the queue to the parts.
pub(super) fn next_parts(
    progress: &mut FollowProgress,
    others: &BTreeSet<GroupId>,
    client: &GroupClient,
    master_clock: Option<MasterClock>,
) -> Result<()> {
    let mut queue = std::mem::take(&mut progress.queue);
    if others.is_empty() && !client.knows_other_groups() {
        progress.parts.insert(ROOT_GROUP, queue);
        return Ok(());
    }
    let routes = client.host.core().routes().map(Routes::groups_only);
    let group_of = |key: &[u8]| routes.as_ref().map_or(ROOT_GROUP, |it| it.group_of(key));
    let (mut commands, mut taken) = (BatchReader::new(&queue), 0);
    while let Some(next) = commands.read()? {
        let (bytes, parts) = (&queue[next.range.clone()], &mut progress.parts);
        match placement(routes.as_ref(), next.args) {
            Placement::In(group) => parts.entry(group).or_default().extend_from_slice(bytes),
            Placement::Split(name, width) => {
                for at in (1..next.args.len()).step_by(width) {
                    let words: Vec<_> = [name]
                        .into_iter()
                        .chain(next.args.from(at).iter().take(width))
                        .collect();
                    put_command(
                        parts.entry(group_of(words[1])).or_default(),
                        next.database,
                        words,
                    );
                }
            }
            Placement::Everywhere | Placement::Computed if taken > 0 => break,
            Placement::Everywhere => {
                // A group that the planner has made since the last step may have keys already.
                let (_, others) = client.upstream(b"SHOW")?;
                parts.extend(
                    others
                        .iter()
                        .chain([&ROOT_GROUP])
                        .map(|it| (*it, bytes.to_vec())),
                );
                taken = next.range.end;
                break;
            }
            Placement::Computed => {
                let results = compute(&next, bytes, client, master_clock, progress)?;
                let mut commands = BatchReader::new(&results);
                while let Some(result) = commands.read()? {
                    let part = progress.parts.entry(group_of(result.args.arg(1)));
                    part.or_default().extend_from_slice(&results[result.range]);
                }
            }
        }
        taken = next.range.end;
    }
    progress.queue = queue.split_off(taken);
    Ok(())
}

/// Whether a part has commands on particular keys.
pub(super) fn names_keys(part: &[u8]) -> Result<bool> {
    Ok(BatchReader::new(part)
        .read()?
        .is_some_and(|it| !keys_of(it.args).is_empty()))
}

fn placement(routes: Option<&Routes>, args: Args<'_>) -> Placement {
    let Ok(command) = lookup_logged(args) else {
        // The group reports it.
        return Placement::In(ROOT_GROUP);
    };
    if command.keys == Keys::None && command.fan_out != FanOut::Anywhere {
        return Placement::Everywhere;
    }
    match (routes.map(|it| it.of(&command, args)), command.name) {
        (Some(Route::To(Target::Group(group))), _) => Placement::In(group),
        (None | Some(Route::Keyless), _) => Placement::In(ROOT_GROUP),
        (_, "del" | "unlink") => Placement::Split(b"DEL", 1),
        // A master only sends an MSETNX that has succeeded.
        (_, "mset" | "msetnx") => Placement::Split(b"SET", 2),
        (_, "json.mset") => Placement::Split(b"JSON.MSET", 3),
        _ => Placement::Computed,
    }
}

fn keys_of(args: Args<'_>) -> BTreeSet<&[u8]> {
    let keys = lookup_logged(args).map_or(Keys::None, |command| command.keys);
    keys.indexes(args).map(|at| args.arg(at)).collect()
}

/// Runs a command on copies of its keys, and returns a batch that stores what has changed.
fn compute(
    command: &BatchCommand<'_>,
    bytes: &[u8],
    client: &GroupClient,
    master_clock: Option<MasterClock>,
    progress: &mut FollowProgress,
) -> Result<Vec<u8>> {
    let (keys, mut scratch) = (keys_of(command.args), State::empty());
    let mut versions = Vec::new();
    for key in &keys {
        let time = || master_clock.map(MasterClock::time);
        match client.fetch(command.database, key, time)? {
            Ok(batch) => run_on(&mut scratch, &batch, progress),
            Err(error) => {
                progress.note_receipt(&Receipt {
                    failed: 1,
                    error,
                    ..Receipt::default()
                });
                return Ok(Vec::new());
            }
        }
        versions.push(
            scratch
                .keyspace
                .entry(command.database, key)
                .map(Entry::version),
        );
    }
    run_on(&mut scratch, bytes, progress);
    let mut results = Vec::new();
    for (key, version) in keys.into_iter().zip(versions) {
        // COPY may write to any database.
        for database in 0..MAX_DATABASES {
            let before = version.filter(|_| database == command.database);
            match scratch.keyspace.entry(database, key) {
                after if after.map(Entry::version) == before => {}
                Some(entry) => put_restore(
                    &mut results,
                    database,
                    key,
                    entry.expires_at_ms(),
                    &rdb::dump(entry),
                ),
                None => put_command(&mut results, database, [b"DEL", key]),
            }
        }
    }
    Ok(results)
}

fn run_on(scratch: &mut State, batch: &[u8], progress: &mut FollowProgress) {
    let index = scratch.applied.0 + 1;
    let head = EntryHead {
        level: Level::CURRENT,
        time_ms: clock::now_ms().max(scratch.time_ms),
        seed: fastrand::u64(..),
    };
    let request = RequestBuf::of([
        &b"_FOLLOW"[..],
        b"0",
        index.to_string().as_bytes(),
        &[0],
        b"",
        batch,
    ]);
    let (ran, _) = execute_single(scratch, head, ScriptInput::NONE, Protocol::Resp2, |entry| {
        if index == 1 {
            entry.genesis(MAX_DATABASES, head.seed, ROOT_GROUP);
        }
        entry.command(0, request.get(0));
    });
    ran.expect("the request is well-formed, and this state has no token");
    progress.note_receipt(&scratch.upstream.receipt);
}
