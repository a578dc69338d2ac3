//! The way back: from the histories of all streams to the keys of one moment.
//!
//! `replay` brings one stream to a moment. `cut` finds the groups that matter, and settles the moves and
//! transactions that were under way. The result is an [`Image`], which has each key once.
//! `tears` checks that the groups fit together.

mod cut;
mod image;
mod lanes;
mod packed;
pub(crate) mod replay;
mod tears;

use std::ops::RangeInclusive;
use std::sync::Arc;

use bailiwick_authority::authority::OpenRecord;
pub use bailiwick_open::Archive;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::state::tier::Tier;

use crate::clocks::ClockHistory;
use crate::error::Error;
use crate::layout::StreamId;
use crate::moment::Moment;
pub use cut::{lacks_root, restore};
pub use image::Image;
pub use tears::CommitTrail;

/// What is to be restored.
pub struct Selection<'a> {
    pub at: Moment,
    /// The time by the clock that the restored keys will expire by.
    pub now: Moment,
    /// Only keys that begin with this.
    pub prefix: &'a [u8],
    /// True if a stream that does not reach the moment is taken as far as it goes, or left out.
    pub accepts_gaps: bool,
    /// Reads the nodes of an open prefix, and the number of its copies.
    pub open_nodes: fn(&OpenRecord) -> (Vec<u64>, usize),
}

/// The past of a database: a backup, or the files of stopped nodes.
pub trait History {
    /// The moments to which a stream can be brought, in order.
    fn spans_of(&self, stream: StreamId) -> Vec<RangeInclusive<Moment>>;

    /// The groups that it has, if it has nothing at all of the root group, which would lead to them.
    fn orphaned_groups(&self) -> Vec<GroupId> {
        Vec::new()
    }

    /// The groups that may lack the end of their logs, and so need not know of each other.
    fn truncated_groups(&self) -> Vec<GroupId> {
        Vec::new()
    }

    /// Its wall time.
    fn wall_clocks(&self) -> ClockHistory;

    /// The clocks of one stream and its last moment, if they were recorded.
    fn clocks_of(&self, _stream: StreamId) -> Option<(ClockHistory, Moment)> {
        None
    }

    /// Whether there are signs that effects have earlier moments than their causes.
    fn has_doubtful_moments(&self) -> bool {
        false
    }

    /// The trail of a group from its oldest snapshot on, if that is intact.
    ///
    /// # Errors
    /// It cannot be read.
    fn long_trail(
        &self,
        _id: GroupId,
        _at: Moment,
        _watcher: &mut dyn Watcher,
    ) -> Result<Option<CommitTrail>, Error> {
        Ok(None)
    }

    /// The state of a group at one of those moments.
    ///
    /// # Errors
    /// It cannot be read.
    fn group(
        &self,
        id: GroupId,
        at: Moment,
        watcher: &mut dyn Watcher,
    ) -> Result<(State, Option<CommitTrail>), Error>;

    /// The same for several groups, in their order.
    ///
    /// # Errors
    /// One cannot be read.
    fn groups_at(
        &self,
        wanted: &[(GroupId, Moment)],
        watcher: &mut dyn Watcher,
    ) -> Result<Vec<(State, Option<CommitTrail>)>, Error> {
        wanted
            .iter()
            .map(|it| self.group(it.0, it.1, watcher))
            .collect()
    }

    /// A node's copies of an open prefix at one of those.
    ///
    /// # Errors
    /// They cannot be read.
    fn copies(&self, id: StreamId, at: Moment, watcher: &mut dyn Watcher)
    -> Result<Archive, Error>;
}

/// Is told how a restore goes.
pub trait Watcher: Send {
    /// More bytes were read. The stream has this many keys so far, and this part of its snapshot.
    fn read(&mut self, bytes: usize, keys: usize, part: Option<f64>);

    /// Damage was found, for which other objects have made up.
    fn avoided(&mut self, damage: &Error);

    /// The memory that the states which are being loaded may take together.
    fn spare_bytes(&self) -> u64 {
        0
    }

    /// A place for the values of the next state that do not fit into memory.
    fn tier(&mut self) -> Option<Arc<Tier>> {
        None
    }
}
