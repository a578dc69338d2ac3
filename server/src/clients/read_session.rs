//! [`ReadSession`]: what a connection asks of the copies that answer its reads.
//!
//! Invariant: the connection has seen and written nothing of a group behind the highest of three
//! positions: its own, the last entry that this node has applied, and, while it is *vague*, the last
//! that any proxied reply to this node has named.

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::near::Positions;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Freshness, ReadBound};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const NO_TOKEN: CommandError = CommandError::text(
    "ERR this is no sync token; pass one on exactly as ROUTE TOKEN or upstash-sync-token gave it",
);
const BAD_MAX_AGE: CommandError =
    CommandError::text("ERR the maximum age is a number of milliseconds from 0 to 4294967295");

/// Part of a client, so that HTTP can reach it.
#[derive(Clone, Debug, Default)]
pub struct ReadSession {
    /// `READONLY MAXAGE`.
    pub max_age_ms: Option<u32>,
    pub positions: Positions,
    /// True after requests whose positions were not noted, since they took another way than a proposal
    /// of the connection.
    pub is_vague: bool,
    /// Time at which it was last given a token of another node, or 0.
    token_ns: u64,
}

impl ReadSession {
    /// Parses the argument of `MAXAGE`.
    ///
    /// # Errors
    /// It is no such number.
    pub fn parse_max_age(text: &[u8]) -> Result<u32, CommandError> {
        let number = std::str::from_utf8(text)
            .ok()
            .and_then(|it| it.parse().ok());
        number.ok_or(BAD_MAX_AGE)
    }

    /// Takes over what another connection has seen and written.
    ///
    /// # Errors
    /// This is no token.
    pub fn adopt(&mut self, core: &NodeCore, token: &[u8]) -> Result<(), CommandError> {
        let mut parts = token.splitn(2, |it| *it == b'~');
        let positions = parts.next().unwrap_or_default();
        self.positions
            .adopt(positions)
            .then_some(())
            .ok_or(NO_TOKEN)?;
        // A token of this node continues a connection that has routed keys as this one does.
        let own = parts.next().and_then(|it| {
            let time = str::from_utf8(it)
                .ok()?
                .strip_prefix(&format!("{:x}", issuer(core)))?
                .strip_prefix('-')?;
            u64::from_str_radix(time, 16)
                .ok()
                .filter(|it| *it <= boot_ns())
        });
        self.token_ns = self.token_ns.max(own.unwrap_or_else(boot_ns));
        Ok(())
    }

    /// Returns the token of all that the connection has seen and written.
    pub fn token(&mut self, core: &NodeCore) -> String {
        self.settle(core, None);
        format!(
            "{}~{:x}-{:x}",
            self.positions.token(),
            issuer(core),
            self.token_ns
        )
    }

    /// Returns the terms for a copy of a group.
    pub fn bound(&mut self, core: &NodeCore, group: GroupId, freshness: Freshness) -> ReadBound {
        self.settle(core, Some(group));
        ReadBound {
            freshness,
            position: self.positions.get(group),
            since_token_ns: match self.token_ns {
                0 => u64::MAX,
                token_ns => boot_ns() - token_ns,
            },
        }
    }

    fn settle(&mut self, core: &NodeCore, only: Option<GroupId>) {
        if std::mem::take(&mut self.is_vague) {
            core.near.add_proxied_positions(&mut self.positions);
        }
        core.near.add_own_positions(&mut self.positions, only);
    }
}

/// Marks the tokens of this run of this node, which end with `~issuer-time`.
fn issuer(core: &NodeCore) -> u64 {
    core.host().map_or(0, |host| {
        xxh3_64_with_seed(&host.incarnation().to_le_bytes(), host.me().node.0) >> 16
    })
}
