//! What follows the execution of entries, whoever has ordered them.

use bailiwick_keyspace::Garbage;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{Counters, ScriptInput};
use bailiwick_state_machine::state::{Environment, State};
use bailiwick_state_machine::waiters::{WaiterId, Woken};

use crate::group::Shared;

/// What is left to do after entries, once the state is released.
pub(crate) struct Applied {
    /// Values that take too long to free on this thread.
    pub(crate) garbage: Vec<Garbage>,
    /// Blocked clients that have a reply to fetch.
    pub(crate) served: Vec<WaiterId>,
}

impl Shared {
    /// The inputs of scripts on a thread of the group.
    pub(crate) fn script_input(&self) -> ScriptInput<'_> {
        ScriptInput {
            observer: Some(self),
            memory_bytes: self.tuning().script_bytes(),
            ..ScriptInput::NONE
        }
    }

    /// The environment of entries on a thread of the group.
    pub(crate) fn environment<'a>(&'a self, counters: &'a Counters) -> Environment<'a> {
        Environment {
            script: self.script_input(),
            ..Environment::new(self.tuning().access, counters)
        }
    }

    /// Counts what the central steps of a joint commit did, and publishes the messages of their scripts.
    pub(crate) fn note_joint_steps(&self, group: GroupId, counters: &Counters) {
        self.totals.add(counters);
        self.publish_events(group, counters);
    }

    /// Counts what entries did, publishes their key events, and wakes this node's blocked clients.
    /// Call it while holding the lock of the state, so that no reply can show a write before that.
    pub(crate) fn note_applied(
        &self,
        group: GroupId,
        state: &mut State,
        counters: &Counters,
    ) -> Applied {
        self.totals.add(counters);
        self.hooks.cluster_level.raise(state.level);
        self.memory.note(state.memory_bytes());
        self.promised_space
            .set(state.authority.transactions.promised_bytes());
        self.note_tier_rules(state);
        self.publish_events(group, counters);
        let mut served = Vec::new();
        for (id, woken) in state.waiters.take_woken() {
            if woken == Woken::Look {
                served.push(id);
            }
            if let Some(wakeups) = &self.hooks.wakeups {
                wakeups.wake(id, woken.into());
            }
        }
        self.standby.note_applied(state);
        self.locks.note_applied(state);
        self.readers.note_applied(state.applied);
        let garbage = state.keyspace.take_garbage();
        Applied { garbage, served }
    }
}
