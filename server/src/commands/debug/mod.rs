//! DEBUG: commands that test suites rely on, if the settings allow it.
//!
//! Subcommands about representations that do not exist here are accepted without effect if test
//! suites only switch them and go on ([`WITHOUT_EFFECT`]), and are unknown otherwise.

mod digest;
mod keys;
mod populate;
mod protocol;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bailiwick_control::databases;
use bailiwick_frame::Encoder;
use bailiwick_group::group::{Group, NodeTier};
use bailiwick_keyspace::rdb::WRITE_VERSION;
use bailiwick_keyspace::{
    AccessClock, Entry, Object, ObjectRef, SEGMENT_MAX_ENTRIES, Table, ValueRef,
    parse_canonical_int,
};
use bailiwick_runtime::wait;
use bailiwick_services::backup::{Snapshot, UnreleasedWrites, at_one_instant, own_groups};
use bailiwick_settings::config::DebugAccess;
use bailiwick_state_machine::commands::{CommandError, Outcome};
use bailiwick_state_machine::state::State;

use super::{Flow, NodeContext, NodeOutcome, config};
use crate::random::random_id;
use digest::{Digest, DigestStyle};
use keys::AllKeys;
pub(crate) use keys::RoutedBatch;
use populate::Populate;

const NOT_ALLOWED: CommandError = CommandError::text(
    "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you \
     can run it from a local connection, otherwise you need to set this option in the \
     configuration file, and then restart the server.",
);

/// Subcommands that are answered with OK and do nothing, with their number of arguments.
const WITHOUT_EFFECT: &[(&str, usize)] = &[
    ("quicklist-packed-threshold", 3),
    ("set-skip-checksum-validation", 3),
    ("pause-cron", 3),
    ("replybuffer", 4),
    ("dict-resizing", 3),
];

const HELP: &[&str] = &[
    "DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CHANGE-REPL-ID",
    "    Takes a new replication id.",
    "CONFIG-REWRITE-FORCE-ALL",
    "    As CONFIG REWRITE.",
    "DIGEST",
    "    Shows a fingerprint of all data.",
    "DIGEST-LIKE <redis-7.0|redis|valkey>",
    "    Selects the server whose fingerprints are shown; the first one by default.",
    "DIGEST-VALUE <key> [<key> ...]",
    "    Shows a fingerprint of each key's value.",
    "ERROR <message>",
    "    Answers with this error.",
    "HTSTATS <dbid>",
    "    Describes the hash table of a database.",
    "HTSTATS-KEY <key>",
    "    Describes the hash table that is a key's value.",
    "LOADAOF",
    "    Loads the last checkpoint and the log behind it, and compares with what is in memory.",
    "LOG <message>",
    "    Writes a line to the server's log.",
    "OBJECT <key>",
    "    Describes how a value is kept.",
    "PANIC",
    "    Ends the process at once, without any clean-up.",
    "POPULATE <count> [<prefix>] [<size>]",
    "    Creates the keys <prefix>:0, <prefix>:1 and so on that do not exist.",
    "PROTOCOL <type>",
    "    Answers with a value of this type of the protocol.",
    "RELOAD [option ...]",
    "    As LOADAOF, after writing a checkpoint unless an option is NOSAVE.",
    "SEGFAULT",
    "    As PANIC.",
    "SET-ACTIVE-EXPIRE <0|1>",
    "    Whether expired keys are removed in the background.",
    "SET-DISABLE-DENY-SCRIPTS <0|1>",
    "    Whether scripts of this node's clients may call DEBUG.",
    "SLEEP <seconds>",
    "    Answers after a time, which may be a fraction.",
    "STRUCTSIZE",
    "    Shows the sizes of some structures.",
    "HELP",
    "    Print this help.",
];

pub(super) fn debug(context: &mut NodeContext<'_>) -> NodeOutcome {
    check_access(context)?;
    let args = context.args;
    let name = String::from_utf8_lossy(args.arg(1)).to_ascii_lowercase();
    match (&*name, args.len()) {
        ("help", 2) => {
            let mut encoder = context.encoder();
            encoder.array(HELP.len());
            HELP.iter().for_each(|line| encoder.simple(line));
            Ok(Flow::Continue)
        }
        ("segfault" | "panic" | "assert", 2) => crash(context),
        ("sleep", 3) => sleep(context),
        ("object", 3) => object(context),
        ("digest", 2) => digest(context),
        ("digest-like", 3) => digest_like(context),
        ("digest-value", 3..) => digest_value(context),
        ("set-active-expire", 3) => switch(&context.node.active_expire, context),
        ("set-disable-deny-scripts", 3) => switch(&context.node.debug_in_scripts, context),
        ("reload", _) => reload(context),
        ("loadaof", 2) => load_back(context, false),
        ("populate", 3..=5) => {
            let populate = Populate::parse(args)?;
            with_keys(context, move |keys, out| populate.run(keys, out))
        }
        ("protocol", 3) => {
            protocol::write(args.arg(2), &mut context.encoder())?;
            Ok(Flow::Continue)
        }
        ("htstats", 3..=4) => table_stats(context),
        ("htstats-key", 3..=4) => {
            with_key(context, |_, _, _| Err(CommandError::text(NO_HASH_TABLE)))
        }
        ("listpack", 3) => with_key(context, |_, _, _| Err(CommandError::text(NO_LISTPACK))),
        ("quicklist", 3..=4) => with_key(context, |_, _, _| Err(CommandError::text(NO_QUICKLIST))),
        ("change-repl-id", 2) => change_replication_id(context),
        ("config-rewrite-force-all", 2) => config::rewrite(context),
        ("error", 3) => {
            let text = String::from_utf8_lossy(args.arg(2)).into_owned();
            Err(CommandError::composed(text))
        }
        ("log", 3) => {
            tracing::warn!("DEBUG LOG: {}", String::from_utf8_lossy(args.arg(2)));
            context.ok()
        }
        ("structsize", 2) => structure_sizes(context),
        (name, count) if WITHOUT_EFFECT.contains(&(name, count)) => context.ok(),
        _ => Err(context.subcommand_error()),
    }
}

const NO_HASH_TABLE: &str =
    "ERR The value stored at the specified key is not represented using an hash table";
const NO_LISTPACK: &str = "ERR Not a listpack encoded object.";
const NO_QUICKLIST: &str = "ERR Not a quicklist encoded object.";

fn check_access(context: &NodeContext<'_>) -> Outcome {
    let is_allowed = match context.node.settings.load().enable_debug_command {
        DebugAccess::No => false,
        DebugAccess::Yes => true,
        DebugAccess::Local => context.session.client.is_near(),
    };
    if is_allowed { Ok(()) } else { Err(NOT_ALLOWED) }
}

fn crash(context: &NodeContext<'_>) -> ! {
    let client = &context.session.client.address;
    tracing::error!(client, "exiting immediately because of a DEBUG command");
    bailiwick_settings::logging::flush();
    std::process::abort()
}

fn sleep(context: &mut NodeContext<'_>) -> NodeOutcome {
    let seconds: f64 = std::str::from_utf8(context.args.arg(2))
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(0.0);
    let time = Duration::try_from_secs_f64(seconds).unwrap_or_default();
    context.blocking(move |out| {
        wait::pause(time);
        out.ok();
        Ok(())
    })
}

/// Runs `work` on a thread that may wait for other groups.
fn with_keys(
    context: &NodeContext<'_>,
    work: impl FnOnce(&mut AllKeys, &mut Encoder<'_>) -> Outcome + Send + 'static,
) -> NodeOutcome {
    let (node, database) = (context.node.clone(), context.session.database);
    let router = (context.start_router)();
    context.blocking(move |out| {
        work(
            &mut AllKeys {
                node,
                database,
                router,
            },
            out,
        )
    })
}

/// Calls `tell` with the entry of the requested key, which may have expired, and its group's time.
fn with_key(
    context: &NodeContext<'_>,
    tell: impl FnOnce(&Entry, i64, &mut Encoder<'_>) -> Outcome + Send + 'static,
) -> NodeOutcome {
    let key = context.args.arg(2).to_vec();
    with_keys(context, move |keys, out| {
        let found = keys.find(&key)?;
        let entry = found.entry.ok_or(CommandError::NoSuchKey)?;
        tell(&entry, found.now_ms, out)
    })
}

fn verify(entry: &Entry) -> Outcome {
    entry
        .verify()
        .map_err(|error| NodeTier::refusal(Some(&error)))
}

fn object(context: &mut NodeContext<'_>) -> NodeOutcome {
    with_key(context, |entry, now_ms, out| {
        verify(entry)?;
        let clock = AccessClock::new(Default::default(), now_ms, 1);
        let (address, value) = (entry.key().as_ptr(), entry.value());
        let access = entry.access() & 0xff_ffff;
        out.simple(&format!(
            "Value at:{address:p} refcount:1 encoding:{} serializedlength:{} lru:{access} \
             lru_seconds_idle:{}",
            value.encoding(),
            serialized_len(value),
            clock.idle_s(entry)
        ));
        Ok(())
    })
}

/// Returns the length that the value would have in Redis's dump format, without compression, and
/// without packing for values of several elements.
fn serialized_len(value: ValueRef<'_>) -> usize {
    /// Maximum length of a string that is checked for being a number.
    const NUMBER_MAX_BYTES: usize = 11;
    let of_bytes = |bytes: &[u8]| match bytes.len() {
        len @ ..64 => len + 1,
        len @ ..16384 => len + 2,
        len => len + 5,
    };
    let of_number = |number: i64| {
        if i8::try_from(number).is_ok() {
            2
        } else if i16::try_from(number).is_ok() {
            3
        } else if i32::try_from(number).is_ok() {
            5
        } else {
            of_bytes(itoa::Buffer::new().format(number).as_bytes())
        }
    };
    let of_text = |bytes: &[u8]| {
        let number = Some(bytes).filter(|bytes| bytes.len() <= NUMBER_MAX_BYTES);
        number
            .and_then(parse_canonical_int)
            .map_or(of_bytes(bytes), of_number)
    };
    match value {
        ValueRef::Int(number) => of_number(number),
        ValueRef::String(bytes) => of_text(bytes),
        ValueRef::Object(ObjectRef::String(it)) => of_text(&it.window(0..it.len())),
        ValueRef::Object(ObjectRef::Fenced(fenced)) => of_text(&fenced.value),
        ValueRef::Object(object) => object.elements().map_or(0, |elements| {
            let mut len = 1;
            elements.visit(0, elements.len(), &mut |part| len += of_text(part));
            len
        }),
    }
}

fn digest(context: &mut NodeContext<'_>) -> NodeOutcome {
    let style = digest_style(context);
    let group = context.group()?;
    let core = &context.node.core;
    let is_alone = core.host().is_none_or(|it| it.cluster().nodes.len() == 1);
    let has_all_keys = || is_alone && core.open_prefixes.keys_by_database().is_empty();
    if context.node.shows_standalone(&context.session.client) && !has_all_keys() {
        return with_keys(context, move |keys, out| digest_cluster(keys, style, out));
    }
    // Members of the root group compare their digests, whatever other groups each of them has.
    let shards = Some(own_groups(core)).filter(|groups| is_alone && groups.len() > 1);
    context.blocking(move |out| {
        let freeze = |states: &[&State]| {
            let snapshot = Snapshot::of(states, UnreleasedWrites::Included, WRITE_VERSION);
            (group.time_ms(states[0]), snapshot)
        };
        let (now_ms, snapshot) = match shards {
            Some(groups) => at_one_instant(&groups, UnreleasedWrites::Included, freeze)?,
            None => freeze(&[&group.state()]),
        };
        let (mut digest, mut selected) = (Digest::default(), None);
        snapshot.visit_entries(|database, entry| {
            if entry.is_expired(now_ms) {
                return Ok(());
            }
            if selected.replace(database) != Some(database) {
                digest.begin_database(database as u32);
            }
            verify(entry).map(|()| digest.add_key(entry, style, now_ms))
        })?;
        out.simple(&digest.to_string());
        Ok(())
    })
}

fn digest_cluster(keys: &mut AllKeys, style: DigestStyle, out: &mut Encoder<'_>) -> Outcome {
    let mut digest = Digest::default();
    for database in 0..databases::in_force(&keys.node.core) {
        keys.database = database;
        let mut is_empty = true;
        keys.visit(|entry, now_ms| {
            if std::mem::take(&mut is_empty) {
                digest.begin_database(database as u32);
            }
            digest.add_key(entry, style, now_ms);
        })?;
    }
    out.simple(&digest.to_string());
    Ok(())
}

fn digest_value(context: &mut NodeContext<'_>) -> NodeOutcome {
    let style = digest_style(context);
    let names = Vec::from_iter(context.args.from(2).iter().map(<[u8]>::to_vec));
    with_keys(context, move |keys, out| {
        out.array(names.len());
        for name in names {
            // Digests that were recorded with earlier releases cover only the root group.
            let found = match keys.node.has_standalone_view() {
                true => keys.find(&name)?,
                false => keys.find_in(keys.node.core.group().map(|it| &**it), &name)?,
            };
            let entry = found.entry.filter(|it| !it.is_expired(found.now_ms));
            entry.iter().try_for_each(verify)?;
            out.simple(&Digest::of_value(entry.as_ref(), style, found.now_ms).to_string());
        }
        Ok(())
    })
}

fn digest_like(context: &mut NodeContext<'_>) -> NodeOutcome {
    let wanted = context.args.arg(2);
    let number = DigestStyle::ALL
        .iter()
        .position(|(name, _)| wanted.eq_ignore_ascii_case(name.as_bytes()));
    let number = number.ok_or(CommandError::text(
        "ERR expected redis-7.0, redis or valkey",
    ))?;
    context.node.digest_like.store(number, Ordering::Relaxed);
    context.ok()
}

fn digest_style(context: &NodeContext<'_>) -> DigestStyle {
    DigestStyle::ALL[context.node.digest_like.load(Ordering::Relaxed)].1
}

/// `<0|1>`
fn switch(what: &AtomicBool, context: &mut NodeContext<'_>) -> NodeOutcome {
    let on = parse_canonical_int(context.args.arg(2)).unwrap_or(0) != 0;
    what.store(on, Ordering::Relaxed);
    context.ok()
}

fn reload(context: &mut NodeContext<'_>) -> NodeOutcome {
    let mut save = true;
    for option in context.args.from(2).iter() {
        if option.eq_ignore_ascii_case(b"nosave") {
            save = false;
        } else if !option.eq_ignore_ascii_case(b"merge") && !option.eq_ignore_ascii_case(b"noflush")
        {
            return Err(CommandError::text(
                "ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.",
            ));
        }
    }
    load_back(context, save)
}

fn load_back(context: &mut NodeContext<'_>, save: bool) -> NodeOutcome {
    let group: Arc<Group> = context.group()?;
    context.blocking(move |out| {
        let loaded = group.reload(save);
        loaded.map_err(|error| CommandError::composed(format!("ERR {error}")))?;
        out.ok();
        Ok(())
    })
}

fn table_stats(context: &mut NodeContext<'_>) -> NodeOutcome {
    let group = context.group()?;
    let number = parse_canonical_int(context.args.arg(2)).ok_or(CommandError::NotInteger)?;
    let databases = group.databases().ok_or_else(|| group.busy_error())?;
    let table = usize::try_from(number).ok().filter(|&it| it < databases);
    let table = table.ok_or(CommandError::text("ERR Out of range database"))?;
    let (mut segments, mut keys, mut bytes, mut expiring) = (0, 0, 0, 0);
    for group in own_groups(&context.node.core) {
        let keyspace = &group.glance().ok_or_else(|| group.busy_error())?.keyspace;
        if table < keyspace.databases() {
            segments += keyspace
                .tables_of(table)
                .map(Table::segment_count)
                .sum::<usize>();
            keys += keyspace.len_of(table);
            bytes += keyspace.structure_bytes_of(table);
            expiring += keyspace.expiring_len_of(table);
        }
    }
    let text = format!(
        "[Dictionary HT]\nHash table 0 stats (main hash table):\n table size: {}\n \
         number of elements: {keys}\n segments: {segments}\n bytes without entries: {bytes}\n\
         [Expires HT]\nOrdered by time:\n number of elements: {expiring}\n",
        segments * SEGMENT_MAX_ENTRIES
    );
    context.encoder().verbatim("txt", text.as_bytes());
    Ok(Flow::Continue)
}

fn change_replication_id(context: &mut NodeContext<'_>) -> NodeOutcome {
    let id = random_id();
    let id = id.map_err(|error| CommandError::composed(format!("ERR {error}")))?;
    if let Some(feed) = context.node.replicas.feed() {
        feed.end("DEBUG CHANGE-REPL-ID");
    }
    *context.node.replication_id.lock() = id;
    context.ok()
}

fn structure_sizes(context: &mut NodeContext<'_>) -> NodeOutcome {
    let text = format!(
        "bits:{} entry:{} object:{} table:{}",
        usize::BITS,
        size_of::<Entry>(),
        size_of::<Object>(),
        size_of::<Table>()
    );
    context.encoder().simple(&text);
    Ok(Flow::Continue)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serialized_lengths_are_those_of_the_dump_format() {
        let lengths = [
            (ValueRef::Int(1), 2),
            (ValueRef::Int(300), 3),
            (ValueRef::Int(70_000), 5),
        ];
        for (value, len) in lengths {
            assert_eq!(serialized_len(value), len);
        }
        assert_eq!(serialized_len(ValueRef::Int(3_000_000_000)), 11);
        assert_eq!(serialized_len(ValueRef::String(b"value:1")), 8);
        assert_eq!(serialized_len(ValueRef::String(&[b'x'; 100])), 102);
    }
}
