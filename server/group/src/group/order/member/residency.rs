//! A member's part in the rule `WITHIN`. Orders are checked elsewhere, by hints; these checks go by
//! the group's own log and members, and so hold whatever the order of events.
//!
//! *Invariants:*
//! * A group with a member outside a rule logs no write and no chunk of its keys.
//! * A node outside a rule that binds the group does not become a member, and fetches nothing.

use std::cell::{OnceCell, RefCell};

use bailiwick_authority::authority::{Authority, NotServed, Place};
use bailiwick_authority::policy::Within;
use bailiwick_frame::Args;
use bailiwick_replication::consensus::{Member as MemberId, Replica};
use bailiwick_replication::{LogIndex, NodeId};
use bailiwick_state_machine::commands::{Command, CommandError};
use bailiwick_state_machine::state::Watched;

use super::Member;
use crate::group::{NodeRegions, Outsider, Shared};
use crate::proposal::{Item, Proposal};
use bailiwick_state_machine::commands::{CrossGroupStep, arriving_prefixes, follows_master};

/// Decides which requests the rules keep out of a group's log.
pub(super) struct LogGuard<'a> {
    authority: &'a Authority,
    regions: &'a NodeRegions,
    replica: &'a Replica,
    members: OnceCell<Vec<MemberId>>,
    /// The regions of the last rule, and a member outside them. Most requests have the same.
    last: RefCell<Option<(Vec<String>, Option<Outsider>)>>,
}

impl<'a> LogGuard<'a> {
    pub(super) fn new(shared: &'a Shared, authority: &'a Authority, replica: &'a Replica) -> Self {
        Self {
            authority,
            regions: &shared.hooks.regions,
            replica,
            members: OnceCell::new(),
            last: RefCell::default(),
        }
    }

    /// Returns the first objection to an item of a proposal of this node's clients.
    pub(super) fn judge_proposal(&self, proposal: &Proposal) -> Option<CommandError> {
        proposal.request.items.iter().find_map(|item| match item {
            Item::Command {
                request, command, ..
            } => self.judge(&[], Some((command, proposal.request.args(*request)))),
            Item::Transaction(it) => self.judge(&it.watched, None).or_else(|| {
                (it.commands())
                    .find_map(|(command, _, args)| self.judge(&[], Some((&command, args))))
            }),
            Item::Expire(_) => None,
        })
    }

    /// Returns the error for watched keys, or for a command, that must not be logged.
    pub(super) fn judge(
        &self,
        watched: &[Watched],
        call: Option<(&Command, Args<'_>)>,
    ) -> Option<CommandError> {
        let Some((command, args)) = call else {
            return watched.iter().find_map(|it| self.judge_key(&it.key, false));
        };
        if let Some(prefixes) = arriving_prefixes(command, args) {
            let policies = self.authority.policies();
            let mut rules = prefixes
                .into_iter()
                .filter_map(|it| Within::of(policies, it));
            let (rule, outsider) = rules.find_map(|rule| Some((rule, self.outsider(rule)?)))?;
            return Some(CommandError::composed(format!(
                "ERR the destination has {outsider}, which is outside {rule}; see GROUP REMOVE"
            )));
        }
        // The root group logs all of a master's commands, and others what they may not serve.
        if follows_master(command, args) {
            let mut rules = Within::all(self.authority.policies());
            let rule = rules.find(|rule| self.outsider(*rule).is_some())?;
            return Some(CommandError::composed(format!(
                "ERR following Redis would break {rule}; remove that rule until the switch"
            )));
        }
        // What is on these disks already may be read and removed. A decider also borrows.
        let borrows = CrossGroupStep::of(command) == Some(CrossGroupStep::Decide);
        let adds = command.may_add(args) || command.is_write() && borrows;
        (command.keys.indexes(args)).find_map(|at| self.judge_key(args.arg(at), adds))
    }

    /// Whether any rule keeps keys out of this log.
    pub(super) fn has_outsider(&self) -> bool {
        Within::all(self.authority.policies()).any(|rule| self.outsider(rule).is_some())
    }

    fn judge_key(&self, key: &[u8], adds: bool) -> Option<CommandError> {
        let rule = Within::of(self.authority.policies(), key)?;
        let outsider = self.outsider(rule)?;
        let not_served = match NotServed::of(self.authority.place(key)) {
            Some(not_served) => not_served,
            None if !adds => return None,
            None if self.is_passing(rule, key) => NotServed::Held {
                prefix: rule.prefix.to_vec(),
            },
            None => {
                return Some(CommandError::composed(format!(
                    "CLUSTERDOWN The group of the key has {outsider}, which is outside {rule}; see \
                     PREFIX MOVE and GROUP REMOVE. Nothing was done"
                )));
            }
        };
        Some(CommandError::NotServed(Box::new(not_served)))
    }

    /// Whether a key is about to leave. The prefixes of a cluster's file begin in the root group,
    /// after their rules.
    fn is_passing(&self, rule: Within<'_>, key: &[u8]) -> bool {
        self.authority.is_moving_under(key)
            || self.authority.domain(rule.prefix).is_none()
                && self.authority.place_of_prefix(rule.prefix) == Place::Here
    }

    fn outsider(&self, rule: Within<'_>) -> Option<Outsider> {
        let mut last = self.last.borrow_mut();
        last.take_if(|(regions, _)| regions != rule.regions);
        let (_, outsider) = last.get_or_insert_with(|| {
            let members = self
                .members
                .get_or_init(|| self.replica.configuration().members);
            (
                rule.regions.to_vec(),
                self.regions.outsider(rule, members.iter().copied()),
            )
        });
        outsider.clone()
    }

    /// Returns the reason why a node must not get the group's files.
    fn bar(&self, node: MemberId) -> Option<String> {
        let policies = self.authority.policies();
        let held = Within::all(policies).find_map(|rule| {
            let outsider = self.regions.outsider(rule, [node])?;
            (self.authority.has_keys_under(rule.prefix))
                .then(|| format!("{outsider} is outside {rule}, whose keys the group has"))
        });
        held.or_else(|| {
            self.authority.residues().find_map(|(prefix, _)| {
                // With a member outside the rule, the group has never logged such keys under it.
                let rule =
                    Within::of(policies, prefix).filter(|it| self.outsider(*it).is_none())?;
                Some(format!(
                    "{} is outside {rule}, whose keys are in the group's old files; run PREFIX \
                     PURGE {} first",
                    self.regions.outsider(rule, [node])?,
                    prefix.escape_ascii()
                ))
            })
        })
    }
}

impl Member {
    /// Whether the rules let a linked node be sent the group's files; false until it has said where
    /// it is.
    ///
    /// # Errors
    /// The rule that forbids it.
    pub(super) fn may_copy_to(&self, node: NodeId) -> Result<bool, String> {
        if !self.shared.has_policies() {
            return Ok(true);
        }
        let disk = self.peers.get(&node).map_or(0, |peer| peer.disk);
        let node = MemberId { node, disk };
        if self.replica.has_member(node) {
            return Ok(true);
        }
        let state = self.shared.state.read();
        let guard = LogGuard::new(&self.shared, &state.authority, &self.replica);
        let has_rules = Within::all(state.authority.policies()).next().is_some();
        guard
            .bar(node)
            .map_or(Ok(!has_rules || guard.regions.has_claimed(node)), Err)
    }

    /// Limits what a node may fetch, before its message is handled. Entries that are not applied yet
    /// may bring keys of which the state does not know.
    pub(super) fn limit_fetches(&mut self, node: NodeId) {
        let is_member = || {
            let disk = self.peers.get(&node).map_or(0, |peer| peer.disk);
            self.replica.has_member(MemberId { node, disk })
        };
        let last =
            (self.shared.has_policies() && !is_member()).then(|| match self.may_copy_to(node) {
                Ok(true) => self.replica.applied(),
                _ => LogIndex::ZERO,
            });
        self.replica.limit_fetches(node, last);
    }
}
