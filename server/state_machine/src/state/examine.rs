//! Validation of proposals from other nodes before they are logged.
//!
//! Every replica runs what is in the log, and one that cannot must stop, since its state would
//! differ from then on. So the leader accepts nothing that it could not run itself: invalid
//! proposals, from newer or faulty nodes, are refused, and their clients get an error.

use bailiwick_frame::Args;
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use super::entry::{ItemReader, LoggedItem, with_refusals};
use super::{MAX_DATABASES, State, as_sent};
use crate::commands::block::has_arrived;
use crate::commands::{self, CommandRef, FINISH_UPGRADE, Flag, ReplyTally, returns_data};

/// Checks that a group with this number of databases, whose next entry has this level, can run this
/// encoded proposal.
///
/// # Errors
/// Fails if it cannot. The text is an error for the clients.
pub fn examine_proposal(proposal: &[u8], databases: usize, level: Level) -> Result<(), String> {
    examine(
        proposal,
        usable_databases(databases, level),
        level,
        |_, _| {},
    )
    .map_err(|fault| format!("ERR the leader of the group cannot run this: {fault}"))
}

/// Returns a proxied proposal in which the writes are refused whose replies are certain to exceed the
/// limit; `None` if there are none. Only for entries from level 9 on.
///
/// A node outside the group cannot foresee its replies, so the leader does it. If the proposal is
/// sent again and judged differently, the first one in the log counts.
#[must_use]
pub fn refusing_long_replies(
    proposal: &[u8],
    state: &State,
    limit_bytes: usize,
) -> Option<Vec<u8>> {
    let (_, mut reader) = ItemReader::of_proposal(proposal).ok()?;
    let (mut request, mut refused) = (0, Vec::new());
    while let Some(item) = reader.next_item().ok()? {
        if !matches!(item, LoggedItem::Command(..) | LoggedItem::Transaction(..)) {
            continue;
        }
        let steps = item.calls().filter_map(|call| {
            let args = reader.args(call);
            let logged = commands::lookup_logged(args).ok();
            // A waiter that is refused would leave its elements behind.
            let logged = logged.filter(|it| !has_arrived(&state.waiters, it, args))?;
            let (command, args) = as_sent(logged, args)?;
            Some((command, call.database, args))
        });
        let (mut tally, mut least_bytes, mut has_write) = (ReplyTally::default(), 0, false);
        for (command, database, args) in steps {
            has_write |= command.is_write();
            if !command.is_write() || returns_data(&command, args) {
                let keys = command.keys.indexes(args).filter_map(|at| args.get(at));
                let keys = keys.filter(|_| database < state.keyspace.databases());
                for entry in
                    keys.filter_map(|key| Some((key, state.keyspace.entry(database, key)?)))
                {
                    let size = tally.add(entry, &command, args, state.time_ms);
                    least_bytes += size.least_bytes;
                    if size.popped > 0 {
                        break;
                    }
                }
            }
            if matches!(item, LoggedItem::Transaction(..)) {
                tally.note_changes(&command, args);
            }
        }
        if has_write && least_bytes > limit_bytes {
            refused.push(request);
        }
        request += 1;
        reader.forget_args();
    }
    (!refused.is_empty()).then(|| with_refusals(proposal, &refused).ok())?
}

/// The number of databases that an entry may name. From level 8, the group adds those that it lacks.
pub(super) fn usable_databases(present: usize, level: Level) -> usize {
    match level.has(Feature::GROWING_DATABASES) && present > 0 {
        true => MAX_DATABASES,
        false => present,
    }
}

/// Whether this encoded proposal has no items that only nodes issue by themselves. False if it is
/// malformed.
#[must_use]
pub fn is_of_clients(proposal: &[u8]) -> bool {
    has_only(proposal, |command, _| !command.has(Flag::Internal))
}

/// Whether all writes in this encoded proposal are removals. False if it is malformed.
#[must_use]
pub fn only_removes(proposal: &[u8]) -> bool {
    has_only(proposal, |command, args| !command.may_add(args))
}

fn has_only(proposal: &[u8], is_meant: impl Fn(CommandRef, Args<'_>) -> bool) -> bool {
    let mut all = true;
    let examined = examine(proposal, usize::MAX, Level::CURRENT, |it, args| {
        all &= is_meant(it, args)
    });
    examined.is_ok() && all
}

/// Calls `found` with each command, and returns the first fault.
fn examine(
    proposal: &[u8],
    databases: usize,
    level: Level,
    mut found: impl FnMut(CommandRef, Args<'_>),
) -> Result<(), Box<dyn std::error::Error>> {
    let (head, mut reader) = ItemReader::of_proposal(proposal)?;
    while let Some(item) = reader.next_item()? {
        match item {
            LoggedItem::Command(_, Some(_)) | LoggedItem::Transaction(_, Some(_)) => {}
            LoggedItem::Author(_) | LoggedItem::Users(_) | LoggedItem::Pipeline(_) => {}
            LoggedItem::Command(..) | LoggedItem::Transaction(..) | LoggedItem::Expire(_) => {
                if head.origin.is_proxied() {
                    return Err("only members of the group may propose this".into());
                }
            }
            _ => return Err("only the leader itself proposes this".into()),
        }
        if item.watched().iter().any(|key| key.database >= databases) {
            return Err("it watches a database that does not exist".into());
        }
        for call in item.calls() {
            let args = reader.args(call);
            if call.database >= databases {
                return Err("it names a database that does not exist".into());
            }
            if args.is_empty() {
                return Err("it holds a command without a name".into());
            }
            let command = commands::lookup_logged(args)?;
            if level < command.since() && !injected_bug::is_on(InjectedBug::NewerCommandLogged) {
                return Err(format!(
                    "a member of the group runs a version that does not know it, or may return to \
                     one; {FINISH_UPGRADE}"
                )
                .into());
            }
            found(command, args);
        }
        reader.forget_args();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::Protocol;
    use bailiwick_ids::ConfigurationId;

    use super::*;
    use crate::state::testing::with_words;
    use crate::state::{Origin, PROXIED, ProposalWriter};

    fn examined(node: u32, fill: impl FnOnce(&mut ProposalWriter<'_>)) -> Result<(), String> {
        let origin = Origin {
            node,
            incarnation: 1,
        };
        let mut bytes = Vec::new();
        let mut writer = ProposalWriter::new(&mut bytes, origin, 1, 0);
        fill(&mut writer);
        writer.finish();
        examine_proposal(&bytes, 16, Level::CURRENT)
    }

    fn proxied(words: &str, database: usize) -> Result<(), String> {
        examined(PROXIED | 7, |writer| {
            with_words(words, |args| {
                writer.proxied(Protocol::Resp3, database, args);
            });
        })
    }

    #[test]
    fn what_every_replica_can_run_is_let_in() {
        assert_eq!(proxied("SET key value", 15), Ok(()));
        assert_eq!(proxied("GET key", 0), Ok(()));
        assert_eq!(examined(7, |writer| writer.expire(9)), Ok(()));
    }

    #[test]
    fn what_nodes_do_by_themselves_is_told_from_what_clients_want() {
        let is_of_clients = |words: &str| {
            let mut bytes = Vec::new();
            let origin = Origin {
                node: PROXIED | 7,
                incarnation: 1,
            };
            let mut writer = ProposalWriter::new(&mut bytes, origin, 1, 0);
            with_words(words, |args| writer.proxied(Protocol::Resp2, 0, args));
            writer.finish();
            is_of_clients(&bytes)
        };
        assert!(is_of_clients("SET key value"));
        assert!(!is_of_clients("_UNBLOCK 1 2 3"));
    }

    #[test]
    fn what_a_replica_could_not_run_is_refused_with_the_reason() {
        let refused = |result: Result<(), String>, reason: &str| {
            let text = result.expect_err("it is refused");
            assert!(text.contains(reason), "{text}");
        };
        refused(proxied("FROBNICATE key", 0), "unknown command 'FROBNICATE'");
        refused(proxied("SET key", 0), "wrong number of arguments");
        refused(proxied("SET key value", MAX_DATABASES), "database");
        assert_eq!(usable_databases(16, Level::V7), 16);
        refused(examined(PROXIED | 7, |writer| writer.expire(9)), "members");
        let seal = examined(7, |writer| writer.seal(ConfigurationId(2), &[]));
        refused(seal, "leader");
        refused(examined(7, |writer| writer.refuse_growth()), "leader");
        assert!(examine_proposal(b"nonsense", 16, Level::CURRENT).is_err());
    }
}
