//! Pipelines, which share the batches of their node.
//!
//! What does not fit into a batch, or is returned by it, runs alone afterwards. So a returned item
//! that has had an effect is executed twice, which the workload notices.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use bailiwick_frame::reply::extent_at_any_depth;
use bailiwick_group::proposal::Proposal;
use bailiwick_harness::client::{Value, decode};
use bailiwick_transaction::{Terms, fit, submit};
use bailiwick_workloads::transacting::{Job, Request, Workload};

use super::connection::{Connection, words};
use super::gateway::Gateway;
use crate::cluster::requests;

struct PendingJobs {
    jobs: VecDeque<Job>,
    /// True once a job of this pipeline was answered with an error. The rest is then given up.
    has_failed: bool,
}

/// Submits as much of a pipeline as fits a batch, and then runs the jobs that are left.
pub(super) async fn work(
    gateway: Gateway,
    workload: Rc<RefCell<Workload>>,
    jobs: Vec<Job>,
) -> Result<(), String> {
    let mut pipeline = PendingJobs {
        jobs: jobs.into(),
        has_failed: false,
    };
    let mut proposal = pipeline.proposal();
    proposal.request.protocol = gateway.node.protocol;
    let fit = fit(&gateway, &proposal.request);
    if fit.items > 1 {
        proposal.request.items.truncate(fit.items);
        proposal.request.note_scripts();
        let terms = Terms {
            fit: Some(fit),
            ..Terms::default()
        };
        submit(&gateway, &mut proposal, terms).await;
        pipeline.take_replies(
            &proposal,
            &mut workload.borrow_mut(),
            gateway.node.now.get(),
        )?;
    }
    let mut connection = Connection::new(&gateway);
    let given_up = Value::Error("TRYAGAIN An earlier request has failed".to_owned());
    for job in pipeline.jobs {
        if pipeline.has_failed {
            let now = gateway.node.now.get();
            workload.borrow_mut().conclude(job, &given_up, now)?;
        } else {
            let reply = connection.run_job(job, &workload).await?;
            pipeline.has_failed = matches!(reply, Value::Error(_));
        }
    }
    Ok(())
}

impl PendingJobs {
    /// A proposal with one item for each job before the first WATCH.
    fn proposal(&self) -> Box<Proposal> {
        let commands = self.jobs.iter().filter_map(|job| match &job.request {
            Request::Command(line) => Some(words(line)),
            _ => None,
        });
        let mut proposal = requests::pipeline(&Vec::from_iter(commands), 0);
        let request = &mut proposal.request;
        let mut commands = std::mem::take(&mut request.items).into_iter();
        let items = self.jobs.iter().map_while(|job| match &job.request {
            Request::Command(_) => commands.next(),
            Request::Exec(lines) => {
                let lines = Vec::from_iter(lines.iter().map(|line| words(line)));
                let mut alone = requests::transaction(&lines, Vec::new(), 0);
                alone.request.items.pop()
            }
            Request::Watch(..) => None,
        });
        request.items = items.collect();
        (request.is_atomic, request.keeps_order) = (true, true);
        proposal
    }

    /// Concludes the jobs that a batch has answered.
    fn take_replies(
        &mut self,
        answered: &Proposal,
        workload: &mut Workload,
        now: u64,
    ) -> Result<(), String> {
        let (outcome, protocol) = (&answered.outcome, answered.request.protocol);
        let mut rest = &outcome.replies[..];
        for job in self.jobs.drain(..outcome.answered) {
            let Some(length) = extent_at_any_depth(rest, protocol) else {
                return Err(format!("a batch has no reply to {job:?}"));
            };
            let reply = decode(rest, protocol).map_err(|it| it.to_string())?;
            rest = &rest[length..];
            self.has_failed |= matches!(reply, Value::Error(_));
            workload.conclude(job, &reply, now)?;
        }
        match rest {
            [] => Ok(()),
            _ => Err(format!("a batch also replies {}", rest.escape_ascii())),
        }
    }
}
