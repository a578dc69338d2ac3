//! Commands that cover one node or all, as `client-view` and `ROUTE SCOPE` say.
//!
//! Each is a [`Question`] for the nodes, and a function that writes the reply from their answers. So
//! it has the same code for one node as for many.

use std::sync::Arc;

use bailiwick_frame::Encoder;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::client::control::{KillClients, ListClients, PauseClients, UnblockClient};
use super::cluster::activity::{MeasureActivity, ReportTrends};
use super::cluster::credentials::ReloadCredentials;
use super::cluster::stop::StopNode;
use super::hotkeys::{ChangeTracking, GetFigures};
use super::key_patterns::SampleKeys;
use super::slowlog::{GetSlowlog, ResetSlowlog};
use super::{Flow, NodeContext, NodeOutcome};
use crate::node::Node;
use crate::node::all_nodes::{self, Answers, Question};
use crate::node::events::EventQuery;
use crate::node::key_counts::CountKeys;
use crate::node::monitor::FetchLines;
use crate::node::readiness::named;
use crate::session::Scope;
use crate::status::ReportQuestion;

/// Answers the question of another node. Blocks.
pub(super) fn answer(node: &Arc<Node>, message: &[u8], out: &mut Encoder<'_>) -> Outcome {
    let (name, json) = message.split_at(message.iter().take_while(|it| **it != b' ').count());
    let serve = match str::from_utf8(name).unwrap_or_default() {
        ChangeTracking::NAME => all_nodes::serve::<ChangeTracking>,
        CountKeys::NAME => all_nodes::serve::<CountKeys>,
        EventQuery::NAME => all_nodes::serve::<EventQuery>,
        FetchLines::NAME => all_nodes::serve::<FetchLines>,
        GetFigures::NAME => all_nodes::serve::<GetFigures>,
        GetSlowlog::NAME => all_nodes::serve::<GetSlowlog>,
        KillClients::NAME => all_nodes::serve::<KillClients>,
        ListClients::NAME => all_nodes::serve::<ListClients>,
        MeasureActivity::NAME => all_nodes::serve::<MeasureActivity>,
        PauseClients::NAME => all_nodes::serve::<PauseClients>,
        ReloadCredentials::NAME => all_nodes::serve::<ReloadCredentials>,
        ReportQuestion::NAME => all_nodes::serve::<ReportQuestion>,
        ReportTrends::NAME => all_nodes::serve::<ReportTrends>,
        ResetSlowlog::NAME => all_nodes::serve::<ResetSlowlog>,
        SampleKeys::NAME => all_nodes::serve::<SampleKeys>,
        StopNode::NAME => all_nodes::serve::<StopNode>,
        UnblockClient::NAME => all_nodes::serve::<UnblockClient>,
        _ => return Err(CommandError::text("ERR its version lacks this command")),
    };
    serve(node, json, out)
}

impl NodeContext<'_> {
    pub(super) fn covers_cluster(&self) -> bool {
        self.session.covers_cluster(self.node)
    }

    fn has_others_for(&self, question: &impl Question) -> bool {
        let others = || self.node.other_nodes().into_iter();
        self.covers_cluster() && others().any(|id| question.concerns(id))
    }

    /// Runs a listing, whose reply has to name the missing nodes. This node answers at once, so
    /// its answer must not block.
    pub(super) fn ask_nodes<Q: Question>(
        &mut self,
        question: Q,
        write: impl FnOnce(Answers<Q::Answer>, &mut Encoder<'_>) -> Outcome + Send + 'static,
    ) -> NodeOutcome {
        let (node, own) = (self.node.clone(), question.answer(self.node)?);
        let id = node.id();
        let write = move |mut answers: Answers<Q::Answer>, out: &mut Encoder<'_>| {
            answers.given.insert(id, own);
            write(answers, out)
        };
        if self.has_others_for(&question) {
            return self.blocking(move |out| write(all_nodes::ask_others(&node, &question), out));
        }
        write(Answers::default(), &mut self.encoder())?;
        Ok(Flow::Continue)
    }

    /// Runs a change: on this node, whose refusal ends it, and then on all others that can be reached.
    /// If any has not confirmed it, the reply is an error that names them.
    pub(super) fn change_nodes<Q: Question>(
        &mut self,
        question: Q,
        write: impl FnOnce(Vec<Q::Answer>, &mut Encoder<'_>) -> Outcome + Send + 'static,
    ) -> NodeOutcome {
        let node = self.node.clone();
        if !self.has_others_for(&question) {
            write(vec![question.answer(&node)?], &mut self.encoder())?;
            return Ok(Flow::Continue);
        }
        self.blocking(move |out| {
            let own = question.answer(&node)?;
            let mut answers = all_nodes::ask_others(&node, &question);
            answers.given.insert(node.id(), own);
            match answers.missing.describe(&node) {
                None => write(answers.given.into_values().collect(), out),
                Some(missing) => Err(CommandError::composed(format!(
                    "ERR Done on {}, but not confirmed by {missing}",
                    named(&Vec::from_iter(answers.given.into_keys()))
                ))),
            }
        })
    }

    /// Runs a command that covers all nodes in every view, unless `ROUTE SCOPE` says otherwise, and
    /// whose reply is JSON. `summarize` also gets a description of the missing nodes.
    pub(super) fn report_on_nodes<Q: Question, R: serde::Serialize>(
        &mut self,
        question: Q,
        summarize: impl FnOnce(Answers<Q::Answer>, Option<String>) -> R + Send + 'static,
    ) -> NodeOutcome {
        let (node, scope) = (self.node.clone(), self.session.scope);
        self.blocking(move |out| {
            let mut answers = Answers::default();
            match scope {
                Some(Scope::Node) => {
                    answers.given.insert(node.id(), question.answer(&node)?);
                }
                _ => answers = all_nodes::ask(&node, &question),
            }
            let missing = answers.missing.describe(&node);
            let json = serde_json::to_vec(&summarize(answers, missing));
            out.verbatim("txt", &json.expect("a report has only text and numbers"));
            Ok(())
        })
    }
}
