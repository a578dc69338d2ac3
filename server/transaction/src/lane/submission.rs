//! What a connection hands to a commit, and what it gets back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use bailiwick_authority::transactions::Key;
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;
use tokio::sync::{oneshot, watch};

use crate::fit::BatchFit;
use crate::two_phase::Effort;

/// A client.
pub trait Submitter: Send + Sync {
    /// The number of its commits whose participants may still hold locks.
    fn unreleased(&self) -> &AtomicU32;
}

/// A proposal on its way to a commit.
pub(crate) struct Submission {
    pub(crate) proposal: Box<Proposal>,
    pub(crate) fit: BatchFit,
    pub(crate) joint: JointWork,
    pub(crate) client: Option<Arc<dyn Submitter>>,
    pub(crate) sender: oneshot::Sender<Returned>,
}

/// What a round may do for a proposal.
#[derive(Default)]
pub(crate) enum JointWork {
    #[default]
    None,
    /// Its parts, one for each shard.
    Shares(Vec<Box<Proposal>>),
    Steps,
}

/// A proposal on its way back. Its first items are answered, possibly none; the others have had no effect.
pub(crate) struct Returned {
    pub(crate) proposal: Box<Proposal>,
    pub(crate) report: Report,
    /// Its answered shares, if a round has committed these. Their replies are yet to be merged, which
    /// each connection does for itself, on its own thread.
    pub(crate) parts: Vec<Box<Proposal>>,
}

/// What a proposal has come to, apart from its replies.
#[derive(Clone, Default)]
pub struct Report {
    /// Of a shared commit, only the detours; the rest is counted once for all.
    pub effort: Effort,
    /// The keys that the commit has used without naming them, if it has taken two phases.
    pub found: Arc<BTreeSet<Key>>,
    /// True if its only item has had to leave a batch.
    pub was_returned: bool,
    /// Set if it has committed in two phases.
    pub released: Option<ReleaseWatch>,
}

/// The verdicts of a commit, for its clients.
#[derive(Clone)]
pub struct ReleaseWatch {
    /// The participants that have not applied the commit; closed when no more are going to say so.
    pub(super) pending: watch::Receiver<Vec<GroupId>>,
    /// Those for which any client with keys in them has to wait.
    pub(super) awaited: Vec<GroupId>,
}

impl ReleaseWatch {
    /// Waits until those of these groups have applied the commit for which any client has to wait.
    pub async fn await_required(&mut self, groups: &[GroupId]) {
        let mut sources = std::mem::take(&mut self.awaited);
        sources.retain(|it| groups.contains(it));
        self.await_groups(&sources).await;
    }

    /// Waits until these groups have applied the commit; false if one has not said so.
    pub async fn await_groups(&mut self, groups: &[GroupId]) -> bool {
        let have_applied = |pending: &Vec<GroupId>| !groups.iter().any(|it| pending.contains(it));
        groups.is_empty() || self.pending.wait_for(have_applied).await.is_ok()
    }
}

impl Submission {
    /// Whether its client is still there.
    pub(super) fn is_awaited(&self) -> bool {
        !self.sender.is_closed()
    }

    pub(super) fn give_back(self, report: Report, parts: Vec<Box<Proposal>>) {
        let proposal = self.proposal;
        drop(self.sender.send(Returned {
            proposal,
            report,
            parts,
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_client_waits_only_for_the_groups_of_its_keys() {
        let [idle, healthy, lost] = [1, 2, 3].map(GroupId);
        let (sender, pending) = watch::channel(vec![idle, healthy, lost]);
        let released = ReleaseWatch {
            pending,
            awaited: vec![healthy, lost],
        };
        let waits = |group| poll_once(released.clone().await_required(&[group])).is_pending();
        assert_eq!([idle, healthy, lost].map(waits), [false, true, true]);
        sender.send_replace(vec![idle, lost]);
        assert_eq!([idle, healthy, lost].map(waits), [false, false, true]);
        drop(sender);
        let has_applied = |group| poll_once(released.clone().await_groups(&[group]));
        assert_eq!(
            [healthy, lost].map(has_applied),
            [true, false].map(Poll::Ready)
        );
    }
}
