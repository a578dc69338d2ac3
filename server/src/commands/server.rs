//! Commands about the node's life and data: TIME, the saves, SHUTDOWN, LOLWUT, and two variants of
//! FLUSH for features that do not exist here.

use bailiwick_frame::Args;
use bailiwick_group::group::{Group, Kill};
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_runtime::ThreadPool;
use bailiwick_services::backup::{Saving, check_open_keys, own_groups};
use bailiwick_settings::clock;
use bailiwick_settings::config::{Storage, is_writable};
use bailiwick_state_machine::commands::{CommandError, is_option};

use super::basic::REDIS_VERSION;
use super::info::state::last_save_ms;
use super::{Flow, NodeContext, NodeOutcome, Pending};
use crate::node::{Node, Shutdown};

const NOT_BUSY: CommandError = CommandError::text("NOTBUSY No scripts in execution right now.");
const UNKILLABLE: CommandError = CommandError::text(
    "UNKILLABLE The script runs in the group's log, so all replicas have to end it at the same \
     step. It ends by itself, at the latest when its steps are used up.",
);
const SAVE_IN_PROGRESS: CommandError =
    CommandError::text("ERR Background save already in progress");

pub(super) fn time(context: &mut NodeContext<'_>) -> NodeOutcome {
    let now_us = clock::now_us();
    let mut encoder = context.encoder();
    encoder.array(2);
    encoder.bulk_display(now_us / 1_000_000);
    encoder.bulk_display(now_us % 1_000_000);
    Ok(Flow::Continue)
}

pub(super) fn last_save(context: &mut NodeContext<'_>) -> NodeOutcome {
    let node = context.node;
    // Before the data is loaded, all that is known of checkpoints is that there is no new one.
    let at_ms = node
        .core
        .group()
        .map_or_else(clock::now_ms, |group| last_save_ms(node, group));
    context.encoder().integer(at_ms / 1000);
    Ok(Flow::Continue)
}

/// A backup job must not get `OK` for a file that no node's file can complete.
fn check_file(context: &NodeContext<'_>) -> Result<(), CommandError> {
    let settings = context.node.settings.load();
    match settings.rdb {
        true => check_open_keys(&context.node.core, &settings),
        false if settings.storage != Storage::Memory => Ok(()),
        false => Err(CommandError::text(
            "ERR with storage memory and rdb no, nothing would be saved",
        )),
    }
}

/// Has the node's other groups write checkpoints, one at a time to bound the memory. Returns the
/// first error.
fn checkpoint_others(
    node: &Node,
    done: &Group,
    wait: impl Fn(&Group, u64) -> Result<(), String>,
) -> Result<(), String> {
    let mut outcome = Ok(());
    for group in own_groups(&node.core)
        .iter()
        .filter(|it| it.id() != done.id())
    {
        let written = wait(group, group.checkpoints().request().0);
        // The node may have left the group meanwhile.
        if group.standing().takes_part() {
            outcome = outcome.and(written);
        }
    }
    outcome
}

pub(super) fn save(context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, group) = (context.node.clone(), context.group()?);
    check_file(context)?;
    if node.saves.are_running() {
        return Err(SAVE_IN_PROGRESS);
    }
    let last_ms = last_save_ms(&node, &group);
    let ticket = group
        .checkpoints()
        .request_if_idle()
        .ok_or(SAVE_IN_PROGRESS)?;
    let saving = Saving::begin(&node.core, &node.saves, last_ms);
    context.blocking(move |out| {
        let done = group.checkpoints().wait(ticket);
        let done = done.and(checkpoint_others(&node, &group, |it, ticket| {
            it.checkpoints().wait(ticket)
        }));
        let saved = saving.write(&node.settings.load_full());
        done.map_err(|error| CommandError::composed(format!("ERR {error}")))?;
        saved?;
        out.ok();
        Ok(())
    })
}

pub(super) fn background_save(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let may_wait = match args.len() {
        1 => false,
        2 if is_option(args, 1, "schedule") => true,
        _ => return Err(CommandError::Syntax),
    };
    let group = context.group()?;
    check_file(context)?;
    let is_idle = !context.node.saves.are_running();
    let last_ms = last_save_ms(context.node, &group);
    let ticket = is_idle.then(|| group.checkpoints().request_if_idle());
    let (ticket, answer) = match ticket.flatten() {
        Some(ticket) => (ticket, "Background saving started"),
        None if may_wait => (
            group.checkpoints().request().0,
            "Background saving scheduled",
        ),
        None => return Err(SAVE_IN_PROGRESS),
    };
    let node = context.node.clone();
    let saving = Saving::begin(&node.core, &node.saves, last_ms);
    let save = move || {
        // A failed checkpoint has been logged, and does not affect the file.
        let _ = group.checkpoints().wait_in_background(ticket);
        let _ = checkpoint_others(&node, &group, |it, ticket| {
            it.checkpoints().wait_in_background(ticket)
        });
        let _ = saving.write(&node.settings.load_full());
    };
    ThreadPool::named("save").run(save);
    context.encoder().simple(answer);
    Ok(Flow::Continue)
}

/// `REPLCONF`: replicas and backup tools announce what they are and want.
pub(super) fn replica_options(context: &mut NodeContext<'_>) -> NodeOutcome {
    let options = context.session.replica.get_or_insert_default();
    options.update(context.args)?;
    context.ok()
}

/// `PSYNC replicationid offset`.
pub(super) fn partial_sync(context: &mut NodeContext<'_>) -> NodeOutcome {
    if context.args.len() > 3 {
        return Err(CommandError::text(
            "ERR PSYNC FAILOVER is not supported: send REPLICAOF NO ONE to this node instead",
        ));
    }
    let next = parse_canonical_int(context.args.arg(2)).ok_or(CommandError::NotInteger)?;
    Ok(Flow::Pending(Pending::Sync { next: Some(next) }))
}

/// Rewrites the log, which here means a checkpoint, behind which the log is trimmed.
pub(super) fn rewrite_log(context: &mut NodeContext<'_>) -> NodeOutcome {
    let group = context.group()?;
    if !group.has_files() || context.node.settings.load().has_memory_shards() {
        return Err(CommandError::text(
            "ERR with storage memory there is no log to rewrite; BGSAVE writes the RDB file",
        ));
    }
    let (_, idle) = group.checkpoints().request();
    // The groups share the log's files, so each of them can keep these from being removed.
    for other in own_groups(&context.node.core)
        .iter()
        .filter(|it| it.id() != group.id())
    {
        other.checkpoints().request();
    }
    context.encoder().simple(if idle {
        "Background append only file rewriting started"
    } else {
        "Background append only file rewriting scheduled"
    });
    Ok(Flow::Continue)
}

pub(super) fn shutdown(context: &mut NodeContext<'_>) -> NodeOutcome {
    let order = shutdown_order(context.args)?;
    let Some(order) = order else {
        return Err(CommandError::text("ERR No shutdown in progress."));
    };
    let args = context.args;
    let has = |option| (1..args.len()).any(|at| is_option(args, at, option));
    let settings = context.node.settings.load();
    let is_saved = order == Shutdown::Save && (has("save") || !settings.save.is_empty());
    if is_saved && settings.storage == Storage::Memory && !has("force") {
        // The file is all that will be left.
        check_file(context)?;
        if !is_writable(&settings.data) {
            return Err(CommandError::composed(format!(
                "ERR Errors trying to SHUTDOWN: {} cannot be written, so the data would be lost; \
                 SHUTDOWN NOSAVE accepts that",
                settings.data.display()
            )));
        }
    }
    let client = &context.session.client.address;
    tracing::info!(
        client,
        saves = order == Shutdown::Save,
        "SHUTDOWN received; finishing accepted commands"
    );
    if context.node.core.group().is_none() {
        // Nothing has been accepted yet, and a load may take long.
        std::process::exit(0);
    }
    if has("save") {
        context.node.saves.order_last();
    }
    context.node.order_shutdown(order);
    Ok(Flow::Close)
}

/// Parses the arguments of SHUTDOWN; `None` for ABORT.
fn shutdown_order(args: Args<'_>) -> Result<Option<Shutdown>, CommandError> {
    let (mut save, mut no_save, mut abort, mut other) = (false, false, false, false);
    for index in 1..args.len() {
        let is = |option| is_option(args, index, option);
        let flag = if is("save") {
            &mut save
        } else if is("nosave") {
            &mut no_save
        } else if is("abort") {
            &mut abort
        } else if is("now") || is("force") {
            // The wait for replicas is short, and a failed checkpoint does not stop the
            // shutdown.
            &mut other
        } else {
            return Err(CommandError::Syntax);
        };
        *flag = true;
    }
    if save && no_save || abort && (save || no_save || other) {
        return Err(CommandError::Syntax);
    }
    if abort {
        return Ok(None);
    }
    Ok(Some(if no_save {
        Shutdown::NoSave
    } else {
        Shutdown::Save
    }))
}

pub(super) fn lolwut(context: &mut NodeContext<'_>) -> NodeOutcome {
    const PICTURE: &str = "\
    .--------.------------.-------.\n\
    |  eu:   |            |  us:  |\n\
    |    .---'--.   .-----'---.   |\n\
    |    | /ops |   | /orders |   |\n\
    '----'------'---'---------'---'\n\
    Every prefix has a home.\n";
    let args = context.args;
    if args.len() >= 3 && is_option(args, 1, "version") {
        parse_canonical_int(args.arg(2)).ok_or(CommandError::NotInteger)?;
    }
    let version = env!("CARGO_PKG_VERSION");
    let text = format!("{PICTURE}Redis ver. {REDIS_VERSION} (Bailiwick {version})\n");
    context.encoder().verbatim("txt", text.as_bytes());
    Ok(Flow::Continue)
}

/// SCRIPT KILL and FUNCTION KILL: ends the running scripts of this node that may be ended, in any
/// group.
pub(super) fn script_kill(context: &mut NodeContext<'_>, functions: bool) -> NodeOutcome {
    let group_replicas = context.node.core.group_replicas.all();
    let kills: Vec<Kill> = group_replicas
        .values()
        .map(|group| group.kill_script(functions))
        .collect();
    drop(group_replicas);
    if kills.contains(&Kill::Done) {
        return context.ok();
    }
    let of_other_kind = kills.iter().find_map(|kill| match kill {
        Kill::Other(error) => Some(error.clone()),
        Kill::Idle | Kill::Done | Kill::Logged => None,
    });
    let is_logged = kills.contains(&Kill::Logged);
    Err(of_other_kind.unwrap_or(if is_logged { UNKILLABLE } else { NOT_BUSY }))
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::ArgRange;

    use super::*;

    fn order(line: &str) -> Result<Option<Shutdown>, CommandError> {
        let mut ranges = Vec::new();
        let mut start = 0;
        for word in line.split(' ') {
            let end = start + word.len() as u32;
            ranges.push(ArgRange { start, end });
            start = end + 1;
        }
        shutdown_order(Args::new(line.as_bytes(), &ranges))
    }

    #[test]
    fn shutdown_saves_unless_told_otherwise() {
        assert_eq!(order("SHUTDOWN"), Ok(Some(Shutdown::Save)));
        assert_eq!(order("SHUTDOWN now FORCE"), Ok(Some(Shutdown::Save)));
        assert_eq!(order("SHUTDOWN nosave now"), Ok(Some(Shutdown::NoSave)));
        assert_eq!(order("SHUTDOWN abort"), Ok(None));
    }

    #[test]
    fn shutdown_refuses_what_contradicts_itself() {
        for line in [
            "SHUTDOWN save nosave",
            "SHUTDOWN abort now",
            "SHUTDOWN later",
        ] {
            assert_eq!(order(line), Err(CommandError::Syntax), "{line}");
        }
    }
}
