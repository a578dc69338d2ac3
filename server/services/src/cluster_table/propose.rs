//! Changing a table: a compare-and-set of all of it in the root group.
//!
//! Everything here waits for other nodes.

use std::time::{Duration, Instant};

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_keyspace::codec::Reader;
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::CommandError;
use bytes::Bytes;
use parking_lot::MutexGuard;

use super::{TableCopy, TableKeeper, TableKind};

/// Maximum time that a reply waits for linked nodes to confirm a change.
pub const SPREAD_TIMEOUT: Duration = Duration::from_secs(1);

const MALFORMED: CommandError = CommandError::text("ERR malformed reply from the root group");

/// Result of one compare-and-set.
enum CasOutcome {
    Stored(ClusterTable),
    /// Another change came first, with this result.
    Conflict(ClusterTable),
    /// Nodes run a version that has no such table.
    Unsupported,
}

/// Returns the error for a change that others have kept from being made.
pub fn contended(kind: &TableKind) -> CommandError {
    CommandError::composed(format!(
        "TRYAGAIN Other changes of {} are in progress; nothing was changed",
        kind.noun
    ))
}

/// Stores an edited table and distributes it; false if the cluster cannot have one yet. `edit` is
/// called for each attempt, and returns the version that it builds on and the new content.
pub fn update(
    keeper: &impl TableKeeper,
    deadline: Instant,
    mut edit: impl FnMut() -> Result<(u64, Bytes), CommandError>,
) -> Result<bool, CommandError> {
    let copy = keeper.copy();
    let proposing = copy.proposing.try_lock_until(deadline);
    let proposing = proposing.ok_or_else(|| contended(copy.kind))?;
    let table = loop {
        let (base, content) = edit()?;
        match copy.compare_and_set(base, content)? {
            CasOutcome::Stored(table) => break table,
            CasOutcome::Conflict(table) => {
                let mut state = copy.state.lock();
                state.exchange.note_conflict(table.version);
                keeper.install(&mut state, table);
            }
            CasOutcome::Unsupported => return Ok(false),
        }
        if Instant::now() >= deadline {
            return Err(contended(copy.kind));
        }
    };
    rare::delay("cluster-table-stored");
    let (version, mut state) = (table.version, copy.state.lock());
    keeper.install(&mut state, table.clone());
    copy.send(&mut state, true);
    drop(proposing);
    MutexGuard::unlocked(&mut state, || copy.tell_unlinked(&table));
    copy.state_changed.wait_while_for(
        &mut state,
        |state| !state.exchange.has_spread(version),
        SPREAD_TIMEOUT,
    );
    Ok(true)
}

impl<L> TableCopy<L> {
    /// Sends a table over the ring, and waits until it is in force. Nodes that miss it get it from
    /// their peers.
    fn tell_unlinked(&self, table: &ClusterTable) {
        if let Some(node) = self
            .core
            .cluster_node()
            .filter(|it| !it.host().links().is_mesh())
        {
            let mut message = Vec::new();
            table.put(&mut message);
            node.overlay
                .tell_all(self.kind.service, message, SPREAD_TIMEOUT);
        }
    }

    fn compare_and_set(&self, base: u64, content: Bytes) -> Result<CasOutcome, CommandError> {
        let host = self.core.host().ok_or(CommandError::Loading)?;
        if base == 0 && !host.all_know(self.kind.feature) {
            return Ok(CasOutcome::Unsupported);
        }
        rare::delay("cluster-table-change");
        let base_text = base.to_string();
        let request = [self.kind.command, base_text.as_bytes(), &content];
        match internal_request::run(&self.core, ROOT_GROUP, &request) {
            Ok(Reply::Integer(version)) => Ok(CasOutcome::Stored(ClusterTable {
                version: version.unsigned_abs(),
                content,
            })),
            Ok(Reply::Bulk(Some(table))) => {
                let table = ClusterTable::take(&mut Reader::new(&table));
                table.map(CasOutcome::Conflict).map_err(|_| MALFORMED)
            }
            Ok(_) => Err(MALFORMED),
            Err(failure) if base == 0 && failure.is_unsupported() => Ok(CasOutcome::Unsupported),
            Err(failure) => Err(CommandError::composed(format!(
                "{failure} ({} are kept by group '{}')",
                self.kind.noun,
                self.core.root_name()
            ))),
        }
    }
}
