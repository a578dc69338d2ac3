//! The part of a group whose prefix was reclaimed while the group could not be reached: it releases
//! the prefix, with its keys.
//!
//! A prefix changes hands without its source only by an operator's order (`reclaim`). Such a source
//! may come back, believing that it still serves. It learns the truth from the directory: a record
//! whose epoch is a [leap](bailiwick_authority::authority::LEAP) above its own, signed by
//! members of the group that owns the parent prefix. Until that record arrives, a moment after the
//! links are up, clients that ask this group get outdated answers. No order of starting nodes can
//! prevent that, so lost nodes must not be started again with their data.
//!
//! The prefixes below it that the group had handed out to itself go first: no other group may ever
//! have heard of them. A copy that had been started, of a prefix that was reclaimed then, is
//! dropped as well.
//!
//! **No yield outlives its reason.** The prefix may have returned to this group while a driver that
//! was believed dead was paused. So each [`Yield`] knows the epoch of the claim that it answers,
//! and ends when the group has the prefix at that epoch or later. It makes no request about any
//! epoch but the one at which it found the prefix.

use bailiwick_authority::authority::{Authority, Domain, Phase, is_reclaimed};
use bailiwick_directory::directory::OwnerClaim;
use bailiwick_frame::ErrorCode;
use bailiwick_replication::GroupId;

use super::step::{Answer, End, Order, Step, code, failed};

/// A prefix that the group has to release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reclaimed {
    pub prefix: Vec<u8>,
    /// The epoch at which another group has it.
    pub epoch: u64,
    /// The group that has it.
    pub group: GroupId,
}

/// The prefixes of which a group with this authority has keys, and which others have taken over.
/// `claims` are the directory's, and `owner` looks up the group that serves a key.
pub fn reclaimed<'a>(
    authority: &Authority,
    claims: impl Iterator<Item = (&'a [u8], OwnerClaim)>,
    owner: impl Fn(&[u8]) -> GroupId,
) -> Vec<Reclaimed> {
    let found = claims.filter_map(|(prefix, (epoch, group))| {
        let present = epoch_of(authority.published_domain(prefix)?)?;
        if !is_reclaimed(present, epoch) || group == Some(authority.group()) {
            return None;
        }
        Some(Reclaimed {
            prefix: prefix.to_vec(),
            epoch,
            group: group.unwrap_or_else(|| owner(prefix)),
        })
    });
    found.collect()
}

/// The epoch at which the group has keys of a prefix, or is to receive them; `None` if it has none.
fn epoch_of(domain: &Domain) -> Option<u64> {
    let staged = domain.arriving.filter(|arriving| arriving.staged.is_some());
    let owned = domain.owned.map(|owned| owned.epoch);
    owned.or(staged.map(|arriving| arriving.epoch))
}

/// Releases one prefix. Each step can be repeated, so the next leader simply starts over.
#[derive(Debug)]
pub struct Yield {
    own: GroupId,
    reclaimed: Reclaimed,
    /// The prefix being released at present, and the epoch at which it was found: the reclaimed
    /// one, or one below it.
    part: (Vec<u8>, u64),
    stage: YieldStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum YieldStage {
    Look,
    Leave,
    Freeze,
    /// The last step for a part that was served.
    Depart,
    /// The only step for a part that was on its way to this group.
    Abort,
}

impl Yield {
    /// Creates the release of a prefix that another group has taken over.
    #[must_use]
    pub fn new(own: GroupId, reclaimed: Reclaimed) -> Self {
        Self {
            own,
            reclaimed,
            part: (Vec::new(), 0),
            stage: YieldStage::Look,
        }
    }

    /// The next step, given the answer to the last request.
    pub fn next(&mut self, authority: &Authority, answer: Option<Answer>) -> Step {
        match (self.stage, answer) {
            (YieldStage::Look, _) => self.look(authority),
            (_, None) => Step::End(End::Later),
            (YieldStage::Leave, Some(Ok(_))) => self.go_on(authority, YieldStage::Freeze),
            (YieldStage::Freeze, Some(Ok(_))) => self.go_on(authority, YieldStage::Depart),
            (YieldStage::Depart | YieldStage::Abort, Some(Ok(_))) => self.look(authority),
            (_, Some(answer)) if code(&answer) == Some(ErrorCode::Stray) => Step::End(End::Later),
            (_, Some(answer)) => failed(&answer),
        }
    }

    /// Finds the next part to release.
    fn look(&mut self, authority: &Authority) -> Step {
        let Reclaimed { prefix, epoch, .. } = &self.reclaimed;
        let present = authority.domain(prefix).and_then(epoch_of);
        if present.is_none_or(|present| !is_reclaimed(present, *epoch)) {
            return Step::End(End::Done);
        }
        let part = authority.handed_to_itself(prefix).unwrap_or(prefix);
        let domain = authority.domain(part).copied().unwrap_or_default();
        self.part = (part.to_vec(), epoch_of(&domain).unwrap_or_default());
        self.go_on(authority, YieldStage::Leave)
    }

    fn go_on(&mut self, authority: &Authority, stage: YieldStage) -> Step {
        let (part, epoch) = &self.part;
        let domain = authority.domain(part).copied().unwrap_or_default();
        if epoch_of(&domain) != Some(*epoch) {
            return Step::End(End::Later);
        }
        let Some(owned) = domain.owned else {
            let attempt = domain.arriving.map_or(0, |arriving| arriving.attempt);
            self.stage = YieldStage::Abort;
            let order = Order::new("_ABORT", part).number(*epoch);
            return order.number(attempt).ask(self.own);
        };
        // It may have been about to move elsewhere when the group was lost.
        let to = match owned.phase {
            Phase::Serving => self.reclaimed.group,
            Phase::Leaving { to } | Phase::Frozen { to, .. } => to,
        };
        self.stage = stage;
        let order = |name| Order::new(name, part).number(epoch + 1);
        let order = match stage {
            YieldStage::Freeze => order("_FREEZE"),
            YieldStage::Depart => order("_DEPART").group(to),
            _ => order("_LEAVE").group(to),
        };
        order.ask(self.own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bailiwick_authority::authority::{Delegations, LEAP};
    use bailiwick_cluster::routing::internal_request::Reply;

    const OWN: GroupId = GroupId(1);
    const HEIR: GroupId = GroupId(0);
    const OTHER: GroupId = GroupId(2);

    /// Gives the group the prefix at this epoch.
    fn receive(authority: &mut Authority, epoch: u64) {
        let _ = authority.arrive(b"a:", epoch, HEIR, 1).expect("staged");
        let none = Delegations::default();
        let done = authority.commit(b"a:", epoch, 1, (0, 0), none);
        let _ = done.expect("served");
    }

    fn told(epoch: u64) -> Reclaimed {
        Reclaimed {
            prefix: b"a:".to_vec(),
            epoch,
            group: HEIR,
        }
    }

    fn name(step: &Step) -> &str {
        match step {
            Step::Ask { command, .. } => std::str::from_utf8(&command[0]).expect("a name"),
            _ => "",
        }
    }

    fn ok() -> Option<Answer> {
        Some(Ok(Reply::Simple("OK".to_owned())))
    }

    #[test]
    fn an_old_yield_does_not_touch_a_prefix_that_has_come_back() {
        let mut authority = Authority::new(OWN);
        receive(&mut authority, 2);
        let claimed = 2 + LEAP;
        let mut old = Yield::new(OWN, told(claimed));
        assert_eq!(name(&old.next(&authority, None)), "_LEAVE");
        // Another driver does all of it while this one is paused.
        let _ = authority.leave(b"a:", 3, HEIR).expect("leaving");
        let _ = authority.freeze(b"a:", 3, 0).expect("frozen");
        let _ = authority.depart(b"a:", 3, HEIR).expect("departed");
        receive(&mut authority, claimed + 1);
        // The prefix is on its way to a group that has none of its keys yet.
        let _ = authority.leave(b"a:", claimed + 2, OTHER).expect("leaving");
        assert_eq!(old.next(&authority, ok()), Step::End(End::Later));
        let mut late = Yield::new(OWN, told(claimed));
        assert_eq!(late.next(&authority, None), Step::End(End::Done));
    }

    #[test]
    fn what_nobody_heard_of_goes_first() {
        let mut authority = Authority::new(OWN);
        receive(&mut authority, 2);
        let _ = authority.delegate(b"a:b:", OWN).expect("created");
        let _ = authority.delegate(b"a:b:c:", OWN).expect("created");
        let mut letting_go = Yield::new(OWN, told(2 + LEAP));
        let mut step = letting_go.next(&authority, None);
        let mut departed = Vec::new();
        while let Step::Ask { command, .. } = &step {
            let number = |at: usize| {
                let text = std::str::from_utf8(&command[at]).expect("a number");
                text.parse().expect("a number")
            };
            let (prefix, epoch) = (&command[1], number(2));
            let done = match name(&step) {
                "_LEAVE" => authority.leave(prefix, epoch, GroupId(number(3) as u32)),
                "_FREEZE" => authority.freeze(prefix, epoch, 0),
                "_DEPART" => {
                    departed.push(prefix.clone());
                    authority.depart(prefix, epoch, GroupId(number(3) as u32))
                }
                other => panic!("{other}"),
            };
            let _ = done.expect("it follows on the step before");
            step = letting_go.next(&authority, ok());
        }
        assert_eq!(step, Step::End(End::Done));
        assert_eq!(departed, [&b"a:b:c:"[..], b"a:b:", b"a:"]);
        assert_eq!(authority.owned().count(), 0);
    }
}
