//! The groups that a listing covers on the cluster port.
//!
//! A node's share changes with the leaders, also while a SCAN runs. So the lowest bits of a cursor
//! are a mark of the share. If it does not fit any more, the SCAN goes on over all groups: it may
//! repeat keys of other masters, which Redis allows, but it misses none.

use std::collections::BTreeSet;

use bailiwick_cluster::routing::topology::Role;
use bailiwick_frame::Args;
use bailiwick_replication::GroupId;
use bailiwick_settings::config::ClusterRedirects;
use bailiwick_state_machine::commands::{CommandError, CommandRef, FanOut, Outcome, scan_request};
use xxhash_rust::xxh3::xxh3_64;

use super::fan_out::FanOutRequest;
use crate::clients::Client;

/// The bits of a cursor that hold the mark. Higher ones would exceed the numbers of Lua and
/// JavaScript.
pub(super) const MARK_BITS: u64 = (1 << 16) - 1;
/// The mark of a SCAN that has lost its share.
const ALL_GROUPS: u64 = 0;

const REPLICA: CommandError =
    CommandError::text("READONLY You can't write against a read only replica.");

/// Libraries reload the slot map after this code, or at least report it.
const NEW_MASTER: CommandError = CommandError::text(
    "CLUSTERDOWN a new master has taken over slots of this node; reload the slot map and retry",
);

impl FanOutRequest {
    /// Limits a request of the cluster port to this node's share, if it is a listing.
    pub(super) fn limit_to_share(
        &mut self,
        client: &Client,
        command: CommandRef,
        args: Args<'_>,
    ) -> Outcome {
        use FanOut::{Count, Flush, Keys, Random, Scan};
        let is_listing = matches!(command.fan_out, Count | Flush | Keys | Random | Scan);
        let Some(topology) = is_listing.then(|| self.worker.node.topology()).flatten() else {
            return Ok(());
        };
        let is_master = topology.role(topology.me) == Role::Master;
        if command.fan_out == Flush && !is_master {
            return Err(REPLICA);
        }
        // Without redirects, a client may never learn of a new master. Repeating its keys beats missing them.
        let node = &self.worker.node;
        if matches!(command.fan_out, Flush | Keys | Scan)
            && node.settings.load().cluster_redirects == ClusterRedirects::None
        {
            self.cursor_mark = Some(ALL_GROUPS);
            return Ok(());
        }
        let begins = command.fan_out != Scan || scan_request(args)?.cursor == 0;
        if is_master && begins && node.introduce_masters(client) {
            return Err(NEW_MASTER);
        }
        let share = topology.share();
        if command.fan_out == Scan {
            let (cursor, mark) = (scan_request(args)?.cursor, mark_of(&share));
            if cursor != 0 && cursor & MARK_BITS != mark {
                self.cursor_mark = Some(ALL_GROUPS);
                return Ok(());
            }
            self.cursor_mark = Some(mark);
        }
        self.only = Some(share);
        Ok(())
    }
}

fn mark_of(share: &BTreeSet<GroupId>) -> u64 {
    let bytes = Vec::from_iter(share.iter().flat_map(|group| group.0.to_le_bytes()));
    1 + xxh3_64(&bytes) % MARK_BITS
}
