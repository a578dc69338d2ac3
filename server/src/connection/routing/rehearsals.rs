//! Runs rehearsals on this node's replicas.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_frame::RequestBuf;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{GroupView, LocalGroups, Progress, Rehearsal};
use bailiwick_transaction::GroupAccess;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::node_groups::NodeGroups;
use crate::node::Node;

/// Time for which a slow rehearsal waits for a group.
const LONGEST_ANSWER: Duration = Duration::from_millis(50);

/// The node as the thread of a slow rehearsal sees it. The connection's thread sends its reads.
struct WaitingGroups {
    node: Arc<Node>,
    questions: mpsc::UnboundedSender<RehearsalQuestion>,
}

struct RehearsalQuestion {
    group: GroupId,
    words: RequestBuf,
    reply: oneshot::Sender<Vec<u8>>,
}

/// Runs a rehearsal on a thread for slow ones, unless these are busy until the deadline.
pub(super) async fn run_slow(
    (node, groups): (&Arc<Node>, &NodeGroups),
    mut rehearsal: Rehearsal,
    deadline: Instant,
) -> (Rehearsal, Progress) {
    let turn = tokio::time::timeout_at(deadline.into(), node.slow_rehearsals.turn(&rehearsal));
    let Ok(_turn) = turn.await else {
        return (rehearsal, Progress::GiveUp);
    };
    let ((questions, asked), (sender, ended)) = (mpsc::unbounded_channel(), oneshot::channel());
    let (threads, node) = (&node.slow_rehearsals.threads, node.clone());
    threads.run(move || {
        let progress = rehearsal.run(&WaitingGroups { node, questions }, false);
        drop(sender.send((rehearsal, progress)));
    });
    answer(groups, asked).await;
    ended.await.expect("the pool runs every job")
}

/// Answers a run's questions until one fails. The run then leaves the others to its next round.
async fn answer(groups: &NodeGroups, mut asked: mpsc::UnboundedReceiver<RehearsalQuestion>) {
    while let Some(question) = asked.recv().await
        && !groups.is_late()
        && !groups.seems_lost(question.group)
        && let Ok(outcome) =
            timeout(LONGEST_ANSWER, groups.send(question.group, &question.words)).await
    {
        drop(question.reply.send(outcome.replies));
    }
}

impl LocalGroups for WaitingGroups {
    fn home(&self, key: &[u8]) -> Option<GroupId> {
        self.node.home(key)
    }

    fn visit(&self, group: GroupId, look: &mut dyn FnMut(GroupView<'_>)) -> bool {
        self.node.visit(group, look)
    }

    fn ask(&self, group: GroupId, words: &RequestBuf) -> Option<Vec<u8>> {
        let (words, (reply, answered)) = (RequestBuf::of(words.get(0).iter()), oneshot::channel());
        self.questions
            .send(RehearsalQuestion {
                group,
                words,
                reply,
            })
            .ok()?;
        answered.blocking_recv().ok()
    }
}

impl LocalGroups for Node {
    fn home(&self, key: &[u8]) -> Option<GroupId> {
        let routes = self.core.routes();
        routes.map_or(Some(ROOT_GROUP), |it| it.target_of(key).group())
    }

    fn visit(&self, group: GroupId, look: &mut dyn FnMut(GroupView<'_>)) -> bool {
        if let Some(replica) = self.core.group_replicas.get(group)
            && replica.standing().serves()
            && let Some(state) = replica.state_unless_held()
        {
            look(state.view(replica.time_ms(&state)));
            return true;
        }
        false
    }
}
