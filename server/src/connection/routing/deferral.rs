//! Lets commands that nobody waits for share the log entry of the next write that their thread sends to
//! the same group for a transaction.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bailiwick_frame::RequestBuf;
use bailiwick_group::proposal::{ProposalOutcome, ProposalRequest};
use bailiwick_replication::GroupId;
use bailiwick_runtime::rare;
use bailiwick_transaction::{GroupAccess, Release};
use tokio::sync::oneshot;

use super::node_groups::{NodeGroups, SentCommand};
use crate::node::shared_turns::SharedTurn;

/// Maximum time for which a command waits for another one with which it can share a log entry.
const LONGEST_DEFERRAL: Duration = Duration::from_millis(20);

thread_local! {
    /// The commands that wait so. A group is listed as long as its timer runs.
    static DEFERRED: RefCell<BTreeMap<GroupId, Vec<DeferredCommand>>> = RefCell::default();
}

struct DeferredCommand {
    words: RequestBuf,
    due: Instant,
    /// Gets the request when it is under way.
    sent: Option<oneshot::Sender<SentCommand>>,
}

impl NodeGroups {
    /// Sends a command of another transaction, whose changes must not count as those of this client.
    pub(super) fn send_for_others(&self, group: GroupId, words: &RequestBuf) -> SentCommand {
        match self.author {
            0 => self.send(group, words),
            _ => Self::new(&self.worker, &ProposalRequest::default()).send(group, words),
        }
    }

    /// Sends the commands that wait for a write to this group.
    pub(super) fn send_deferred(&self, group: GroupId) {
        let deferred = DEFERRED.with_borrow_mut(|it| it.get_mut(&group).map(std::mem::take));
        for command in deferred.unwrap_or_default() {
            let sent = self.send_for_others(group, &command.words);
            drop(command.sent.map(|it| it.send(sent)));
        }
    }

    /// Lets a command wait for this thread's next write to its group.
    pub(super) fn defer(
        &self,
        group: GroupId,
        words: RequestBuf,
        sent: Option<oneshot::Sender<SentCommand>>,
    ) {
        if !DEFERRED.with_borrow(|it| it.contains_key(&group)) {
            let groups = Self::new(&self.worker, &ProposalRequest::default());
            let delay = self.worker.delay_shutdown();
            tokio::task::spawn_local(async move {
                let next_due = || DEFERRED.with_borrow(|it| Some(it.get(&group)?.first()?.due));
                while let Some(due) = next_due().filter(|it| *it > Instant::now()) {
                    tokio::time::sleep_until(due.into()).await;
                }
                groups.send_deferred(group);
                DEFERRED.with_borrow_mut(|it| it.remove(&group));
                drop(delay);
            });
        }
        let command = DeferredCommand {
            words,
            due: Instant::now() + LONGEST_DEFERRAL,
            sent,
        };
        DEFERRED.with_borrow_mut(|it| it.entry(group).or_default().push(command));
    }

    /// Lets each release wait for the next write to its group.
    pub(super) fn defer_releases(&self, releases: &[Release]) -> Vec<SentCommand> {
        let deferred = releases.iter().map(|release| -> SentCommand {
            let (sender, sent) = oneshot::channel();
            self.defer(release.group, release.command(), Some(sender));
            Box::pin(async move {
                match sent.await {
                    Ok(sent) => sent.await,
                    Err(_) => ProposalOutcome::default(),
                }
            })
        });
        deferred.collect()
    }

    /// Ends the wait in all groups for which a release waits.
    pub(super) fn send_deferred_releases(&self) {
        let groups = DEFERRED.with_borrow(|all| {
            let with_release = all
                .iter()
                .filter(|it| it.1.iter().any(|it| it.sent.is_some()));
            Vec::from_iter(with_release.map(|it| *it.0))
        });
        groups.into_iter().for_each(|it| self.send_deferred(it));
    }

    /// Leaves releases to the next turn. Their copies from here wait for other writes, unless no turn follows.
    pub(super) fn pass_on(&self, mut turn: SharedTurn, releases: Vec<Release>) -> Vec<SentCommand> {
        let deferred = self.defer_releases(&releases);
        rare::mark("releases-passed-on");
        turn.end(releases);
        let groups = Self::new(&self.worker, &ProposalRequest::default());
        tokio::task::spawn_local(async move {
            if tokio::time::timeout(LONGEST_DEFERRAL, turn.unclaimed())
                .await
                .is_ok()
            {
                groups.send_deferred_releases();
            }
        });
        deferred
    }
}
