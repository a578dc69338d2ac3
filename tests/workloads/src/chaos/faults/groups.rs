//! Asks nodes about their groups, to aim faults and to wait for the recovery.

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::field;
use bailiwick_harness::regions::in_map;
use fastrand::Rng;

use super::persist;
use crate::chaos::caller::{Answer, Caller};
use crate::chaos::context::Context;
use crate::chaos::features::FIXED_GROUPS;

/// The fixed group at which a fault is aimed.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub group: &'static str,
    pub members: &'static [u32],
    pub leader: u32,
    /// Another member, or the leader if there is none.
    pub follower: u32,
}

impl Target {
    pub(crate) fn draw(context: &Context, rng: &mut Rng) -> Result<Self> {
        let index = rng.usize(..FIXED_GROUPS.len());
        let (group, members) = (FIXED_GROUPS[index].0, context.scenario.shape.members[index]);
        let leader = persist(context, "a leader", || {
            View::of(context, members[0], group)?.leader()
        })?;
        let followers = Vec::from_iter(members.iter().copied().filter(|it| *it != leader));
        Ok(Self {
            group,
            members,
            leader,
            follower: rng.choice(followers).unwrap_or(leader),
        })
    }
}

/// An entry of `GROUP LIST`.
pub(crate) struct Group {
    pub name: String,
    pub members: Vec<u32>,
    pub rule: String,
}

/// A node's reply to `GROUP INFO`.
pub(crate) struct View(String);

impl View {
    pub(crate) fn of(context: &Context, node: u32, group: &str) -> Result<Self> {
        Ok(Self(
            ask(context, node, &format!("GROUP INFO {group}"))?.text(),
        ))
    }

    pub(crate) fn number(&self, name: &str) -> Result<u64> {
        Ok(field(&self.0, name)
            .with_context(|| format!("no {name} in {}", self.0))?
            .parse()?)
    }

    pub(crate) fn leader(&self) -> Result<u32> {
        let leader = self.number("leader")?;
        ensure!(leader > 0, "no leader in {}", self.0);
        Ok(leader as u32)
    }

    pub(crate) fn member(&self, node: u32) -> Option<&str> {
        field(&self.0, &format!("member{node}"))
    }

    /// Version 0.2.0 can keep the flag after `GROUP REPLACE`, although the node takes part.
    fn is_stranger(&self, node: u32) -> Result<bool> {
        let is_released = self
            .member(node)
            .is_some_and(|line| line.split(',').any(|it| it == "level=7"));
        Ok(self.number("is_stranger")? == 1 && !is_released)
    }

    fn shows_working(&self, node: u32) -> bool {
        let troubles = ["connected=0", "role=catching-up", "full=1"];
        self.member(node)
            .is_some_and(|line| !line.split(',').any(|it| troubles.contains(&it)))
    }
}

pub(crate) fn ask(context: &Context, node: u32, line: &str) -> Answer {
    Caller::new(context, "operator", node)
        .without_complaints()
        .run(line)
}

/// The text of a field in a reply; empty if there is none.
pub(crate) fn text_of(reply: &Value, name: &str) -> String {
    in_map(reply, name).map(Value::text).unwrap_or_default()
}

/// All groups, including those of homes and workloads.
pub(crate) fn list(context: &Context) -> Result<Vec<Group>> {
    let parse = |entry| {
        let members = in_map(entry, "members")
            .context("a group lacks members")?
            .list()
            .iter();
        let members = members
            .filter_map(Value::as_integer)
            .map(|it| it as u32)
            .collect();
        let rule = text_of(entry, "rule");
        ensure!(rule != "unknown", "the root group does not answer");
        Ok(Group {
            name: text_of(entry, "group"),
            members,
            rule,
        })
    };
    let reply = ask(context, 1, "GROUP LIST")?;
    reply.list().iter().map(parse).collect()
}

pub(crate) fn groups_of(context: &Context, node: u32) -> Result<Vec<Group>> {
    let mut groups = persist(context, "the list of groups", || list(context))?;
    groups.retain(|it| it.members.contains(&node));
    Ok(groups)
}

/// Waits until every group can lose a member again, by the signs that the manual gives operators.
pub(crate) fn await_members(context: &Context) -> Result<()> {
    persist(context, "all members work", || {
        for Group { name, members, .. } in list(context)? {
            for node in &members {
                let view = View::of(context, *node, &name)?;
                // Only the leader has to hear from all the others.
                let known = if view.leader()? == *node {
                    &members[..]
                } else {
                    &[*node]
                };
                let takes_part = view.number("is_member")? == 1 && !view.is_stranger(*node)?;
                ensure!(
                    takes_part && known.iter().all(|it| view.shows_working(*it)),
                    "{}",
                    view.0
                );
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, group_list};

    #[test]
    fn a_member_that_does_not_recover_is_found() {
        const WORKING: &str = "leader:1\nis_member:1\nis_stranger:0\nmember1:\nmember2:";
        let check = |line: &'static str| {
            let mock = Mock::new("three-nodes", move |node, words| match (node, words[1]) {
                (_, "LIST") => group_list("a", &[1, 2], ""),
                // The first line of a name counts.
                (1, _) => Value::bytes(format!("{line}\n{WORKING}")),
                _ => Value::bytes(WORKING),
            });
            await_members(&mock)
        };
        check("").unwrap();
        for line in [
            "leader:0",
            "is_member:0",
            "is_stranger:1",
            "member2:connected=0",
            "member2:role=catching-up",
            "member2:full=1",
        ] {
            assert_fails(check(line), line);
        }
    }

    #[test]
    fn a_list_without_the_root_group_fails() {
        let count =
            |rule: &str| list(&Mock::always(group_list("a", &[1], rule))).map(|it| it.len());
        assert_eq!(count("").unwrap(), 1);
        assert_fails(count("unknown"), "does not answer");
    }
}
