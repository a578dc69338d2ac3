//! The groups of the cluster. They are created in the root group's log, so names are unique and ids
//! are never reused. A dropped group keeps its record, with [`ConfigurationId::DROPPED`], so that
//! members that were away can be told.

use bailiwick_ids::Member;
use bailiwick_ids::{ConfigurationId, GroupId};

use super::{Authority, GroupRecord, ROOT, Refusal};
use crate::configuration::MAX_MEMBERS;

/// The longest name of a group, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// Number of a group's first configuration, which the root group sets; later ones come with changes
/// of members.
const FIRST_CONFIGURATION: u32 = 1;

impl GroupRecord {
    /// Whether the group was dropped.
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        self.configuration == ConfigurationId::DROPPED.0
    }
}

impl Authority {
    /// Creates a group with these members, or returns an existing one that was created with the
    /// same name and members.
    pub fn create_group(&mut self, name: &[u8], members: &[Member]) -> Result<GroupId, Refusal> {
        self.check_root()?;
        if name.is_empty() || name.len() > MAX_NAME_BYTES {
            return Err(Refusal::Invalid("the name of a group has 1 to 128 bytes"));
        }
        let members = sorted(members)?;
        if let Some((id, group)) = self.groups().find(|(_, group)| *group.name == *name) {
            // Later changes of members do not make it another group.
            return if group.founders == members {
                Ok(id)
            } else {
                Err(Refusal::GroupExists(name.to_vec(), id))
            };
        }
        let last = self.groups.last_key_value().map_or(0, |(id, _)| id.0);
        let id = last.checked_add(1).map(GroupId);
        let id = id.ok_or(Refusal::Invalid("there are too many groups"))?;
        let record = GroupRecord {
            name: name.into(),
            configuration: FIRST_CONFIGURATION,
            founders: members.clone(),
            members,
        };
        self.set_group(id, record);
        Ok(id)
    }

    /// Records the members of a group, unless a later configuration is known.
    pub fn set_members(
        &mut self,
        group: GroupId,
        configuration: u32,
        members: &[Member],
    ) -> Result<(), Refusal> {
        self.check_root()?;
        let members = sorted(members)?;
        let record = self.groups.get(&group).cloned();
        let mut record = record.ok_or(Refusal::Invalid("there is no such group"))?;
        if configuration > record.configuration {
            record.configuration = configuration;
            record.members = members;
            self.set_group(group, record);
        }
        Ok(())
    }

    /// Drops a group, after the groups up to `last` have cordoned it off with this stamp, and have
    /// found no [use](Authority::use_of) of it.
    pub fn drop_group(&mut self, group: GroupId, stamp: u64, last: GroupId) -> Result<(), Refusal> {
        self.check_root()?;
        let record = self.groups.get(&group).filter(|_| group != ROOT).cloned();
        let mut record = record.ok_or(Refusal::Invalid("there is no such group"))?;
        if record.is_dropped() {
            return Ok(());
        }
        let is_cordoned = self.is_cordoned(group) && self.cordon_stamp(group) == stamp;
        if !is_cordoned || self.groups().any(|(id, _)| id > last) {
            return Err(Refusal::GroupsChanged);
        }
        record.configuration = ConfigurationId::DROPPED.0;
        record.founders.clear();
        self.set_group(group, record);
        self.change_placement(|placement| drop(placement.rules.remove(&group)));
        Ok(())
    }

    /// Whether the root group has dropped this group; false in any other group.
    #[must_use]
    pub fn has_dropped(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(GroupRecord::is_dropped)
    }

    /// Records that the groups and prefixes in the cluster file have been created.
    pub fn found(&mut self) -> Result<(), Refusal> {
        self.check_root()?;
        self.set_founded();
        Ok(())
    }

    fn check_root(&self) -> Result<(), Refusal> {
        if self.group == ROOT {
            Ok(())
        } else {
            Err(Refusal::Invalid("only the root group knows the groups"))
        }
    }
}

fn sorted(members: &[Member]) -> Result<Vec<Member>, Refusal> {
    let mut sorted = members.to_vec();
    sorted.sort_unstable();
    let is_double = sorted.windows(2).any(|pair| pair[0].node == pair[1].node);
    if sorted.is_empty() || sorted.len() > MAX_MEMBERS || is_double {
        return Err(Refusal::Invalid(
            "a group has 1 to 16 members, each of them another node",
        ));
    }
    Ok(sorted)
}
