//! [`Creation`]: removes what a refused command has created.
//!
//! A group, a prefix and its rules are decided in different logs, so one command takes several steps.
//! Most refusals come before the first step. After a later one, the earlier steps are reverted.
//!
//! Invariant: an error other than `UNCERTAIN` leaves nothing behind, or names what is left.

use std::sync::Arc;

use bailiwick_authority::authority::MAX_PREFIX_BYTES;
use bailiwick_authority::policy::PolicyChange;
use bailiwick_control::handoff::order;
use bailiwick_frame::{ErrorCode, KnownError};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::{children, drop_prefix, is_prefix, policy, report};
use crate::commands::group::drop::drop_named;
use crate::node::Node;

/// The steps that one command has taken. All methods block.
pub(super) struct Creation<'a> {
    pub(super) node: &'a Arc<Node>,
    pub(super) prefix: &'a [u8],
    new_group: Option<String>,
    is_new_prefix: bool,
    /// The change that reverts the rules that were set before the prefix was created.
    former_rules: Option<PolicyChange>,
}

impl<'a> Creation<'a> {
    /// Runs the steps of a command, and reverts them if it is refused.
    pub(super) fn attempt<T>(
        node: &'a Arc<Node>,
        prefix: &'a [u8],
        steps: impl FnOnce(&mut Self) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let mut creation = Self {
            node,
            prefix,
            new_group: None,
            is_new_prefix: false,
            former_rules: None,
        };
        steps(&mut creation).map_err(|error| {
            let text = error.to_string();
            if error.code().is_uncertain() {
                return match creation.is_new_prefix {
                    true => CommandError::composed(format!(
                        "{text} (the prefix may exist without its rules; see PREFIX INFO)"
                    )),
                    false => error,
                };
            }
            // Another client has created it first.
            creation.is_new_prefix &= error.code() != ErrorCode::Exists;
            match creation.revert() {
                Ok(()) => error,
                Err(left) => CommandError::composed(format!("{text} ({left})")),
            }
        })
    }

    /// Creates a group for the prefix, or finds the one that was created in the same way.
    pub(super) fn create_group(
        &mut self,
        name: &str,
        nodes: &[NodeId],
    ) -> Result<GroupId, CommandError> {
        if existing_group(self.node, name)?.is_some() {
            return order::create_group_of(&self.node.core, name, nodes);
        }
        self.check_vacant()?;
        let group = order::create_group(&self.node.core, name, nodes, None)?;
        self.new_group = Some(name.to_owned());
        Ok(group)
    }

    /// Notes that the next step creates the prefix, unless it exists.
    pub(super) fn begin_prefix(&mut self) -> Outcome {
        self.is_new_prefix |= !is_prefix(self.node, self.prefix) && self.owner()?.is_none();
        Ok(())
    }

    /// Notes that another command has created the prefix, so that a refusal leaves it.
    pub(super) fn disown_prefix(&mut self) {
        self.is_new_prefix = false;
    }

    /// Sets rules that the prefix needs before it can be created.
    pub(super) fn set_rules(&mut self, change: &PolicyChange) -> Outcome {
        let before = self
            .node
            .core
            .policies()
            .own(self.prefix)
            .cloned()
            .unwrap_or_default();
        policy::apply(self.node, self.prefix, change)?;
        self.former_rules = Some(change.inverse(&before));
        Ok(())
    }

    /// Anticipates the refusals of the parent's owner, because dropping a group needs all other groups.
    fn check_vacant(&self) -> Outcome {
        let (core, prefix) = (&self.node.core, self.prefix);
        let view = order::cluster_node(core)?.directory.snapshot();
        let reason = if prefix.is_empty() || prefix.len() > MAX_PREFIX_BYTES {
            format!("ERR a prefix has 1 to {MAX_PREFIX_BYTES} bytes")
        } else if let Some(owner) = self.owner()? {
            format!(
                "EXISTS Prefix '{}' belongs to group '{}'",
                prefix.escape_ascii(),
                core.group_name(owner)
            )
        } else if view.open().route(prefix).is_some() {
            "ERR an open prefix cannot have prefixes below it; see PREFIX LIST".to_owned()
        } else if core
            .policies()
            .each(prefix)
            .is_some_and(|it| it.0 != prefix)
        {
            "ERR a prefix with EACH cannot be open or spread, and only a write creates a prefix below \
             it; move a child with PREFIX MOVE, or set EACH NO first".to_owned()
        } else {
            return Ok(());
        };
        Err(CommandError::composed(reason))
    }

    /// The group that has or gets the prefix, according to the owner of its parent.
    fn owner(&self) -> Result<Option<GroupId>, CommandError> {
        match report::delegation(self.node, self.prefix) {
            Ok(status) => Ok(status
                .delegated
                .map(|it| it.moving.map_or(it.group, |moving| moving.to))),
            Err(error) if error == report::no_prefix(self.prefix) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reverts the steps, the last one first. The error says what is left.
    fn revert(&self) -> Result<(), String> {
        let (node, prefix) = (self.node, self.prefix);
        let is_gone = || !is_prefix(node, prefix) && self.owner() == Ok(None);
        // Each of these is refused while keys are still moving.
        if self.is_new_prefix && !is_gone() {
            if !children::wait(node, || drop_prefix(node, prefix, false).is_ok()) {
                return Err(
                    "the prefix was created; set its rules with PREFIX SET, or drop it".to_owned(),
                );
            }
            if !children::wait(node, is_gone) {
                return Err(
                    "the prefix was created, and is being dropped again; see PREFIX INFO"
                        .to_owned(),
                );
            }
        }
        if let Some(change) = &self.former_rules {
            policy::apply(node, prefix, change).map_err(|_| "FEED was set; see PREFIX POLICIES")?;
        }
        match &self.new_group {
            Some(name)
                if !children::wait(node, || {
                    drop_named(&node.core, name.as_bytes(), false).is_ok()
                }) =>
            {
                Err(format!(
                    "group '{name}' was created; remove it with GROUP DROP"
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the group with this name, if there is one. Blocks.
pub(super) fn existing_group(node: &Node, name: &str) -> Result<Option<GroupId>, CommandError> {
    match order::group_named(&node.core, name.as_bytes()) {
        Err(error) if error.is(KnownError::UnknownGroup) => Ok(None),
        found => found.map(Some),
    }
}
