//! Which clients the requests in this node's batches came from.
//!
//! Neither the log nor the messages name clients, since every request would pay for that. A member
//! that has found a command slow asks the command's node instead, which looks it up here.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bailiwick_replication::GroupId;
use parking_lot::Mutex;

/// Number of proposals in finished batches that are remembered. Members that apply a batch later
/// than its own node ask after it has finished.
const REMEMBERED_PROPOSALS: usize = 16_384;

/// Identifies a batch among those of all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchName {
    pub group: GroupId,
    /// True if it only reads, and so is not logged.
    pub reads: bool,
    /// Node and incarnation of its origin. The latter is 0 for reads, whose sequences contain it.
    pub origin: (u32, u64),
    pub sequence: u64,
}

/// The client of each proposal in a batch, with its number of requests.
type Shares = Vec<(u64, usize)>;

/// The clients of pending and recent batches.
#[derive(Default)]
pub struct BatchClients(Mutex<KnownBatches>);

#[derive(Default)]
struct KnownBatches {
    pending: BTreeMap<BatchName, Shares>,
    finished: VecDeque<(BatchName, Shares)>,
    /// Number of proposals in `finished`.
    proposals: usize,
}

/// A batch counts as pending until this is dropped.
pub struct NotedBatch {
    clients: Arc<BatchClients>,
    name: BatchName,
}

impl BatchClients {
    /// Notes a batch that is about to be sent.
    pub fn note(self: &Arc<Self>, name: BatchName, shares: Shares) -> NotedBatch {
        self.0.lock().pending.insert(name, shares);
        NotedBatch {
            clients: self.clone(),
            name,
        }
    }

    /// Returns the client of a request, by its place in the batch.
    #[must_use]
    pub fn client_of(&self, name: BatchName, mut request: usize) -> Option<u64> {
        let known = self.0.lock();
        let finished = || {
            known
                .finished
                .iter()
                .rfind(|it| it.0 == name)
                .map(|it| &it.1)
        };
        for &(client, requests) in known.pending.get(&name).or_else(finished)? {
            match request.checked_sub(requests) {
                Some(later) => request = later,
                None => return Some(client).filter(|client| *client > 0),
            }
        }
        None
    }
}

impl Drop for NotedBatch {
    fn drop(&mut self) {
        let known = &mut *self.clients.0.lock();
        let Some(shares) = known.pending.remove(&self.name) else {
            return;
        };
        known.proposals += shares.len();
        known.finished.push_back((self.name, shares));
        while known.proposals > REMEMBERED_PROPOSALS
            && let Some((_, oldest)) = known.finished.pop_front()
        {
            known.proposals -= oldest.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_batch_outlasts_any_number_of_finished_ones() {
        let name = |sequence| BatchName {
            group: GroupId(1),
            reads: false,
            origin: (2, 3),
            sequence,
        };
        let clients = Arc::<BatchClients>::default();
        let _slow = clients.note(name(0), vec![(7, 2), (8, 0), (0, 1), (9, 1)]);
        for sequence in 1..=REMEMBERED_PROPOSALS as u64 + 1 {
            drop(clients.note(name(sequence), vec![(5, 1)]));
        }
        let found = [0, 1, 2, 3, 4].map(|request| clients.client_of(name(0), request));
        assert_eq!(found, [Some(7), Some(7), None, Some(9), None]);
        assert_eq!(clients.client_of(name(1), 0), None);
        assert_eq!(clients.client_of(name(2), 0), Some(5));
    }
}
