//! [`OpenJob`]: the work of a home group's leader for one open prefix, on a thread of its own.
//!
//! A job keeps nothing that matters. Each of its steps replaces the version of the record that it
//! knows, so the first step of a later job makes all further ones of this one fail.

use std::sync::Arc;
use std::time::Duration;

use bailiwick_authority::authority::{OpenRecord, OpenStage};
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::open_replicas::{OpenReplica, OpenReport, OpenService, now};
use bailiwick_group::attention::Condition;
use bailiwick_group::group::Group;
use bailiwick_keyspace::{ClockOffset, TimeShift};
use bailiwick_runtime::{Wait, rare};
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::order;
use super::settings::OpenSettings;

/// Maximum wait for the nodes of the prefix, the same while writers wait too, and the interval
/// between questions.
const PATIENCE: Duration = Duration::from_secs(60);
const SEALED_PATIENCE: Duration = Duration::from_secs(20);
const ASK_AGAIN: Duration = Duration::from_millis(25);
/// A comparison of two clocks is repeated if it takes longer.
const MEASUREMENT_MAX_MS: i64 = 50;
/// Maximum length of the error that a record keeps, in characters.
const FAILURE_MAX_CHARS: usize = 1024;

/// The error when another node has to continue.
pub(super) const SUPERSEDED: CommandError =
    CommandError::text("TRYAGAIN The leader of the prefix's group has changed");

pub(super) struct OpenJob {
    pub(super) service: Arc<OpenService>,
    pub(super) node: Arc<NodeCore>,
    pub(super) group: Arc<Group>,
    /// The last record that the job knows to be decided.
    pub(super) record: OpenRecord,
}

impl OpenJob {
    /// Has the group decide on the next record.
    pub(super) fn log(&mut self, next: OpenRecord) -> Outcome {
        self.check_leads()?;
        rare::delay("open-stage");
        order::log(&self.node, self.group.id(), &next)?;
        if rare::fails("open-stage-answer-lost") {
            return Err(CommandError::UNCERTAIN);
        }
        self.record = next;
        Ok(())
    }

    /// Ends a move with this record, and keeps the reason for the operator.
    pub(super) fn give_up(&mut self, mut next: OpenRecord, error: &CommandError) -> Outcome {
        next.failure = error.to_string().chars().take(FAILURE_MAX_CHARS).collect();
        self.log(next)?;
        tracing::warn!(prefix = %self.record.prefix.escape_ascii(), %error, "a prefix is unchanged");
        Ok(())
    }

    pub(super) fn check_leads(&self) -> Outcome {
        let leads = self.group.standing().leads() && !self.node.attention.has(Condition::Ended);
        leads.then_some(()).ok_or(SUPERSEDED)
    }

    /// Measures the shift from the group's steady time to that of the open prefix.
    pub(super) fn shift_to(&self, replica: &OpenReplica) -> Result<TimeShift, CommandError> {
        let group_clock = || {
            let state = self.group.state();
            (self.group.time_ms(&state), state.keyspace.clock_offset)
        };
        let wait = Wait::at_most(PATIENCE).every(ASK_AGAIN);
        loop {
            let (before_ms, _) = group_clock();
            let mut state = replica.state.lock();
            state.engine.set_time(now());
            let open_ms = state.engine.unix_ms().cast_signed();
            let open_offset = ClockOffset(state.engine.clock_offset_ms());
            let is_known = !state.engine.awaits_clocks();
            drop(state);
            let (after_ms, offset) = group_clock();
            if is_known && after_ms - before_ms <= MEASUREMENT_MAX_MS {
                return Ok(TimeShift::measured(
                    before_ms..=after_ms,
                    offset,
                    open_ms,
                    open_offset,
                ));
            }
            if !wait.again() {
                return Err(CommandError::text(
                    "TRYAGAIN The time of the open prefix could not be read",
                ));
            }
        }
    }

    /// Waits until all nodes of the prefix follow the job's record and are ready. Returns this
    /// node's replica, which follows it too.
    pub(super) fn wait_for_nodes(
        &self,
        is_ready: fn(&OpenReport) -> bool,
    ) -> Result<Arc<OpenReplica>, CommandError> {
        let patience = match self.record.stage {
            OpenStage::Sealed => SEALED_PATIENCE,
            _ => PATIENCE,
        };
        let version = self.record.version;
        let wait = Wait::at_most(patience).every(ASK_AGAIN);
        let nodes = OpenSettings::of(&self.record).unwrap_or_default().nodes;
        loop {
            self.check_leads()?;
            let replica = self.service.replica(&self.record.prefix);
            let replica = replica.filter(|it| it.state.lock().record.version >= version);
            let reports = replica.as_ref().map(|it| it.reports()).unwrap_or_default();
            if reports.values().any(|report| report.version > version) {
                return Err(SUPERSEDED);
            }
            let silent = nodes.iter().find(|node| !reports.contains_key(&node.id));
            let late = silent.or_else(|| {
                nodes.iter().find(|node| {
                    reports[&node.id].version < version || !is_ready(&reports[&node.id])
                })
            });
            match late {
                None => return replica.ok_or(SUPERSEDED),
                Some(node) if !wait.again() => return Err(order::absent(node.id)),
                Some(_) => {}
            }
        }
    }
}
