//! Drops a group, while other groups go on deciding about prefixes.
//!
//! 1. All groups are asked for a use of it. Most refusals end here, without an entry in any log.
//! 2. They cordon it off, the root group first, and are asked again. No use can arise any more.
//! 3. The root group drops it, unless a group was created or the cordon was lifted meanwhile.
//!
//! If a step fails, the cordons are lifted. The root group does so first, which keeps any other
//! order with the same stamp from taking the last step. Cordons that an interrupted order has left
//! go with the next one.
//!
//! Transactions that wait for its verdicts are a use, too. Without a prefix it commits no new ones, so
//! leaders abort those that still name it as their decider, and drop the verdicts for it.
//!
//! *Invariant: no prefix has a dropped group as its owner or destination.* A group that does not
//! answer is passed over if no other one has a use of it: then it owns no prefix, and so decides
//! about none. Should it get one later, it is only given orders for a group that has just said that
//! it is not cordoned off (`order::decide`).

use bailiwick_authority::authority::{GroupUse, UseKind};
use bailiwick_cluster::routing::group_state::GroupState;
use bailiwick_cluster::routing::internal_request::{Failure, Reply};
use bailiwick_frame::ErrorCode;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::GroupId;

use super::step::{Answer, Order};

/// Executes an internal command in some groups, and returns their answers in the same order.
pub type AskGroups<'a> = dyn FnMut(&[GroupId], &[Vec<u8>]) -> Vec<Answer> + 'a;

/// Orders some more children out of a group.
pub type Evacuate<'a> = dyn FnMut(GroupId) -> Result<(), DropError> + 'a;

/// The reason why a group was not dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DropError {
    /// No group has ever had the name.
    Unknown,
    /// It is the root group.
    Root,
    InUse(GroupUse),
    /// This group has to do with a prefix, and does not answer.
    Silent(GroupId),
    /// This group has refused a step. If that is the root group, the outcome may be unknown.
    Failed(GroupId, Failure),
}

impl DropError {
    fn is_about_children(&self) -> bool {
        matches!(self, Self::InUse(found) if found.kind == UseKind::HasChild)
    }
}

/// Drops the group with this name, unless that was done before, and returns its number.
///
/// # Errors
/// The group is needed, or that cannot be ruled out.
pub fn drop_group(ask: &mut AskGroups<'_>, name: &[u8]) -> Result<GroupId, DropError> {
    drop_evacuated(ask, name, None)
}

/// Like [`drop_group`]. If only children are in the way, `evacuate` is called until they are gone.
///
/// # Errors
/// As for [`drop_group`], or `evacuate` has failed.
pub fn drop_evacuated(
    ask: &mut AskGroups<'_>,
    name: &[u8],
    evacuate: Option<&mut Evacuate<'_>>,
) -> Result<GroupId, DropError> {
    let GroupState {
        group,
        stamp,
        all: mut others,
    } = match ask_root(ask, Order::new("_GROUPSTATE", name))? {
        Reply::Bulk(None) => return Err(DropError::Unknown),
        reply => GroupState::read(&reply).ok_or_else(|| unexpected(ROOT_GROUP))?,
    };
    if group == ROOT_GROUP {
        return Err(DropError::Root);
    }
    if !others.contains(&group) {
        return Ok(group);
    }
    let last = others.iter().copied().max().unwrap_or(group);
    others.retain(|other| *other != ROOT_GROUP);
    // The group itself gives the most exact reason.
    others.sort_by_key(|other| *other != group);
    let mut dropping = Dropping {
        ask,
        group,
        answering: others,
        silent: Vec::new(),
    };
    let outcome = match (dropping.find_use(), evacuate) {
        (Err(error), Some(evacuate)) if error.is_about_children() => (dropping
            .evacuate(stamp | 1, evacuate))
        .and_then(|()| dropping.carry_out(stamp | 1, last)),
        (Err(error), _) if stamp == 0 => return Err(error),
        (checked, _) => checked.and_then(|()| dropping.carry_out(stamp | 1, last)),
    };
    match outcome {
        // Another order may have dropped it, or only the last answer was lost.
        Err(error) if dropping.cordon((stamp | 1) + 1) != Ok(Cordon::Dropped) => Err(error),
        _ => Ok(group),
    }
}

/// A running order.
struct Dropping<'a, 'b> {
    ask: &'a mut AskGroups<'b>,
    group: GroupId,
    /// The groups other than the root group that have answered so far.
    answering: Vec<GroupId>,
    silent: Vec<GroupId>,
}

/// The effect of a stamp.
#[derive(PartialEq, Eq)]
enum Cordon {
    Stamped,
    /// None, since the group is gone.
    Dropped,
}

impl Dropping<'_, '_> {
    /// The cordon comes first, so that no child begins in the group or follows its users there.
    fn evacuate(&mut self, stamp: u64, evacuate: &mut Evacuate<'_>) -> Result<(), DropError> {
        self.cordon(stamp)?;
        loop {
            match self.find_use() {
                Err(error) if error.is_about_children() => evacuate(self.group)?,
                checked => return checked,
            }
        }
    }

    fn carry_out(&mut self, stamp: u64, last: GroupId) -> Result<(), DropError> {
        if self.cordon(stamp)? == Cordon::Dropped {
            return Ok(());
        }
        self.find_use()?;
        let order = self.order("_DROPGROUP").number(stamp).group(last);
        ask_root(self.ask, order).map(drop)
    }

    fn cordon(&mut self, stamp: u64) -> Result<Cordon, DropError> {
        let order = self.order("_CORDON").number(stamp);
        if ask_root(self.ask, order.clone())? == Reply::Integer(1) {
            return Ok(Cordon::Dropped);
        }
        // A group that has fallen silent may have logged the cordon that is lifted.
        if stamp.is_multiple_of(2) {
            self.answering.append(&mut self.silent);
        }
        self.ask_each(&self.answering.clone(), order)?;
        Ok(Cordon::Stamped)
    }

    /// Fails if a prefix needs the group, or one that does not answer.
    fn find_use(&mut self) -> Result<(), DropError> {
        loop {
            let silent = self.silent.len();
            let order = (self.silent.iter()).fold(self.order("_USES"), |it, of| it.group(*of));
            let groups = [&self.answering[..], &[ROOT_GROUP]].concat();
            for (from, reply) in self.ask_each(&groups, order)? {
                let found = match reply {
                    Reply::Bulk(None) => continue,
                    Reply::Bulk(Some(bytes)) => GroupUse::decode(&bytes),
                    _ => None,
                };
                return Err(match found {
                    Some(found) if found.group == self.group => DropError::InUse(found),
                    Some(found) => DropError::Silent(found.group),
                    None => unexpected(from),
                });
            }
            if self.silent.len() == silent {
                return Ok(());
            }
        }
    }

    /// The replies of the groups that answer; the others are not asked again.
    fn ask_each(
        &mut self,
        groups: &[GroupId],
        order: Order,
    ) -> Result<Vec<(GroupId, Reply)>, DropError> {
        let mut replies = Vec::new();
        for (&group, answer) in groups.iter().zip((self.ask)(groups, &order.into_command())) {
            match answer {
                Ok(reply) => replies.push((group, reply)),
                Err(failure) if group != ROOT_GROUP && is_silence(&failure) => {
                    self.answering.retain(|other| *other != group);
                    self.silent.push(group);
                }
                Err(failure) => return Err(DropError::Failed(group, failure)),
            }
        }
        Ok(replies)
    }

    fn order(&self, name: &str) -> Order {
        Order::new(name, self.group.0.to_string().as_bytes())
    }
}

fn ask_root(ask: &mut AskGroups<'_>, order: Order) -> Result<Reply, DropError> {
    let answer = ask(&[ROOT_GROUP], &order.into_command()).pop();
    let answer = answer.ok_or_else(|| unexpected(ROOT_GROUP))?;
    answer.map_err(|failure| DropError::Failed(ROOT_GROUP, failure))
}

fn is_silence(failure: &Failure) -> bool {
    matches!(
        failure.code(),
        ErrorCode::ClusterDown | ErrorCode::Uncertain
    )
}

fn unexpected(group: GroupId) -> DropError {
    let text = "ERR unexpected reply from a group".to_owned();
    DropError::Failed(group, Failure::Refused(text))
}
