//! [`Placement`]: what operators want of the planner. Only the root group has it, from level 7 on.
//!
//! ```text
//! placement = paused u8 | count | node* | count | spread* | (group | rule)*
//! spread    = prefix | rule | count | steered range u8*
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_ids::Member;
use bailiwick_ids::{GroupId, NodeId};
use bailiwick_keyspace::SlotRange;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::{Authority, Refusal};

/// Rules, drained nodes, and whether the planner is paused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The rule of each group that has one. The state machine does not look inside, so replicas
    /// agree even if their builds know different rules.
    pub rules: BTreeMap<GroupId, String>,
    /// The rule of each prefix that an operator has spread.
    pub spreads: BTreeMap<Vec<u8>, SpreadOrder>,
    pub draining: BTreeSet<NodeId>,
    pub is_paused: bool,
}

/// What an operator wants of a spread prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpreadOrder {
    /// The groups that are to share it, in words that the state machine does not look at.
    pub rule: String,
    /// The ranges that were moved by hand since, and stay where they are.
    pub steered: BTreeSet<SlotRange>,
}

impl Placement {
    /// Encodes it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![self.is_paused.into()];
        put_varint(&mut out, self.draining.len() as u64);
        for node in &self.draining {
            put_varint(&mut out, node.0);
        }
        put_varint(&mut out, self.spreads.len() as u64);
        for (prefix, order) in &self.spreads {
            put_bytes(&mut out, prefix);
            put_bytes(&mut out, order.rule.as_bytes());
            put_bytes(
                &mut out,
                &Vec::from_iter(order.steered.iter().map(|it| it.0)),
            );
        }
        for (group, rule) in &self.rules {
            put_varint(&mut out, group.0.into());
            put_bytes(&mut out, rule.as_bytes());
        }
        out
    }

    /// Decodes the output of [`Placement::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut reader, mut placement) = (Reader::new(bytes), Self::default());
        placement.is_paused = reader.array()? != [0];
        for _ in 0..reader.length()? {
            placement.draining.insert(NodeId(reader.varint()?));
        }
        for _ in 0..reader.length()? {
            let prefix = reader.string()?.to_vec();
            let order = SpreadOrder {
                rule: String::from_utf8_lossy(reader.string()?).into_owned(),
                steered: reader.string()?.iter().copied().map(SlotRange).collect(),
            };
            placement.spreads.insert(prefix, order);
        }
        while !reader.is_done() {
            let group = super::codec::take_group(&mut reader)?;
            let rule = String::from_utf8_lossy(reader.string()?).into_owned();
            placement.rules.insert(group, rule);
        }
        Ok(placement)
    }
}

impl Authority {
    /// Returns what operators want of the planner.
    #[must_use]
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Creates a group with a rule, or returns an existing one with the same name and rule.
    pub fn create_ruled_group(
        &mut self,
        name: &[u8],
        rule: &str,
        members: &[Member],
    ) -> Result<GroupId, Refusal> {
        let known = self.groups().find(|(_, group)| *group.name == *name);
        match known.map(|(id, _)| id) {
            Some(id) if self.placement.rules.get(&id).is_some_and(|it| it == rule) => Ok(id),
            Some(id) => Err(Refusal::GroupExists(name.to_vec(), id)),
            None => {
                let id = self.create_group(name, members)?;
                self.set_rule(id, rule).map(|()| id)
            }
        }
    }

    /// Sets the rule of a group; an empty one removes it.
    pub fn set_rule(&mut self, group: GroupId, rule: &str) -> Result<(), Refusal> {
        if !self.groups().any(|(id, _)| id == group) {
            return Err(Refusal::Invalid("there is no such group"));
        }
        self.change_placement(|placement| match rule {
            "" => drop(placement.rules.remove(&group)),
            _ => drop(placement.rules.insert(group, rule.to_owned())),
        });
        Ok(())
    }

    /// Sets the rule of a spread prefix, for all its ranges; an empty one removes it.
    pub fn set_spread_rule(&mut self, prefix: &[u8], rule: &str) {
        let order = SpreadOrder {
            rule: rule.to_owned(),
            steered: BTreeSet::new(),
        };
        self.change_placement(|placement| match rule {
            "" => drop(placement.spreads.remove(prefix)),
            _ => drop(placement.spreads.insert(prefix.to_vec(), order)),
        });
    }

    /// Takes ranges of a spread prefix out of the planner's hands.
    pub fn steer(&mut self, prefix: &[u8], ranges: impl Iterator<Item = SlotRange>) {
        self.change_placement(|placement| {
            if let Some(order) = placement.spreads.get_mut(prefix) {
                order.steered.extend(ranges);
            }
        });
    }

    /// Begins or ends the draining of a node.
    pub fn set_draining(&mut self, node: NodeId, is_on: bool) {
        self.change_placement(|placement| {
            placement.draining.remove(&node);
            placement.draining.extend(is_on.then_some(node));
        });
    }

    /// Pauses or resumes the planner.
    pub fn set_paused(&mut self, is_on: bool) {
        self.change_placement(|placement| placement.is_paused = is_on);
    }
}
