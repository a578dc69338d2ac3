//! Decides where to send a request next that was not served.
//!
//! A group that does not serve a key does nothing and says so, adding what it knows about the key's
//! location. Its hint is followed if the directory has nothing newer, but only for a few hops in a
//! row: two groups with outdated knowledge would send a request back and forth. After that, and
//! while a prefix is being moved, there is a growing pause before the directory is asked again.
//!
//! The versions that WATCH saw belong to the group that it asked, and mean nothing to any other. So
//! a transaction that watches keys is never sent elsewhere: a key that has moved counts as changed.
//!
//! Not here: waiting, deadlines, submitting; the connection does that, and the simulator.

use std::collections::BTreeSet;
use std::time::Duration;

use bailiwick_authority::authority::NotServed;
use bailiwick_authority::authority::is_child_epoch;
use bailiwick_frame::Args;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_group::proposal::{Item, Proposal, Target};
use bailiwick_replication::GroupId;
use bailiwick_runtime::Backoff;
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::commands::CommandRef;

use super::locator::Locator;
use super::{Route, Routes, keyless_in_transaction};
use bailiwick_state_machine::commands::Flag;

/// The first and the longest wait before a request is tried again.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(20);
/// Number of groups that are asked on each other's hints before there is a pause.
const MAX_HOPS: u32 = 3;

/// Number of children of a pipeline that are found by following hints.
const FEW_COMPANIONS: usize = 2;

/// The error of a script that has met a key of an open prefix.
pub const SCRIPT_IN_OPEN: CommandError =
    CommandError::text("ERR a script cannot use the keys of an open prefix. Nothing was done");

/// One request on its way from group to group.
#[derive(Debug)]
pub struct RetryPolicy {
    backoff: Backoff,
    hops: u32,
    /// The group that issued the versions of the transaction's watched keys.
    watched_in: Option<Target>,
    /// Number of times that the owner of a parent was asked about children.
    searches: u32,
    /// Children that later requests will need.
    companions: BTreeSet<Vec<u8>>,
}

/// The next thing to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Ask a group or an open prefix.
    Ask {
        target: Target,
        /// Pause before the group is asked.
        pause: Duration,
    },
    /// Find the homes of children, and go on with [`RetryPolicy::located`].
    Locate {
        locator: Box<Locator>,
        /// Pause before the search.
        pause: Duration,
    },
    /// The transaction does not run, as if a watched key had changed.
    Changed,
    /// No single group can execute it any more, so it is handled like a new request that concerns
    /// several groups: it runs as a transaction, or is split, sent to all of them, or refused.
    FanOut,
    /// A transaction has a command about all keys, which are divided by now, or a script uses an open key.
    Refused(CommandError),
}

impl RetryPolicy {
    /// Creates the policy for a proposal with a single item, which its group does not serve.
    #[must_use]
    pub fn new(proposal: &Proposal) -> Self {
        let watches = match &proposal.request.items[0] {
            Item::Transaction(transaction) => !transaction.watched.is_empty(),
            Item::Command { .. } | Item::Expire(_) => false,
        };
        Self {
            backoff: Backoff::new(FIRST_PAUSE, LONGEST_PAUSE),
            hops: 0,
            watched_in: watches.then_some(proposal.request.target),
            searches: 0,
            companions: BTreeSet::new(),
        }
    }

    /// Has a search for homes include the children of later requests of the pipeline.
    #[must_use]
    pub fn with_companions(self, companions: BTreeSet<Vec<u8>>) -> Self {
        Self { companions, ..self }
    }

    /// Decides what to do after a search for the homes of the request's children.
    pub fn located(&mut self, routes: &Routes, proposal: &Proposal, locator: &Locator) -> Next {
        let keys = keys_of(&proposal.request, &proposal.request.items[0]);
        let children = routes.view().children();
        let found = |key| Some(Target::Group(*locator.homes.get(children.child_of(key)?)?));
        let mut targets = BTreeSet::from_iter(keys.iter().map(|key| {
            found(*key)
                .unwrap_or_else(|| routes.target_for(key, !needs_homes(&proposal.request.items[0])))
        }));
        if let Some(error) = locator.error().filter(|_| locator.homes.is_empty()) {
            return Next::Refused(CommandError::composed(error));
        }
        // A script that names no key has met the child.
        let met = locator.homes.values().next().map(|it| Target::Group(*it));
        let target = targets
            .pop_first()
            .or(met)
            .unwrap_or(proposal.request.target);
        match targets.is_empty() {
            true if self.watched_in.is_some_and(|it| it != target) => Next::Changed,
            true => Next::Ask {
                target,
                pause: Duration::ZERO,
            },
            false => Next::FanOut,
        }
    }

    /// Decides about a request with keys of children, unless the group has named the home of one.
    fn search(
        &mut self,
        routes: &Routes,
        proposal: &Proposal,
        not_served: &NotServed,
    ) -> Option<Next> {
        let (view, item) = (routes.view(), &proposal.request.items[0]);
        let NotServed::Gone {
            prefix,
            group,
            epoch,
        } = not_served
        else {
            return None;
        };
        if !view.children().has_rules() {
            return None;
        }
        if let Some(home) = group
            .filter(|it| is_child_epoch(*epoch) && !view.is_dropped(*it) && self.hops < MAX_HOPS)
        {
            view.children().learn(prefix, Some(home));
            // If many have moved, one search is quicker than a detour for each.
            if self.companions.len() <= FEW_COMPANIONS {
                return None;
            }
        }
        let keys = keys_of(&proposal.request, item);
        let is_bystander =
            prefix.is_empty() && group.map(Target::Group) == Some(proposal.request.target);
        let mut children = BTreeSet::from_iter(
            keys.iter()
                .chain([&&prefix[..]])
                .filter_map(|key| view.children().child_of(key)),
        );
        if children.is_empty() || is_bystander && self.hops < MAX_HOPS {
            return None;
        }
        let mut companions = std::mem::take(&mut self.companions);
        // One without a home would make this request wait for the lost owner of its parent.
        companions.retain(|it| !view.children().is_doubted(view.home(it).1.group));
        children.extend(companions.iter().map(Vec::as_slice));
        let creates = needs_homes(item);
        (self.hops, self.searches) = (0, self.searches + 1);
        if let (&[key], 1, 1, false) = (&keys[..], children.len(), self.searches, creates)
            && !view.children().is_doubted(view.home(key).1.group)
        {
            // The owner of the parent answers this read itself, or names the home.
            let target = view.home(key).1.group.into();
            view.children()
                .child_of(key)
                .into_iter()
                .for_each(|it| view.children().learn(it, None));
            return Some(Next::Ask {
                target,
                pause: Duration::ZERO,
            });
        }
        let pause = if self.searches == 1 {
            Duration::ZERO
        } else {
            self.backoff.next_delay()
        };
        let locator = Box::new(Locator::new(view, children, creates));
        Some(Next::Locate { locator, pause })
    }

    /// Decides what to do after the last group has said that it does not serve the request. Without
    /// routes there is only one group.
    pub fn next(
        &mut self,
        routes: Option<&Routes>,
        proposal: &Proposal,
        not_served: &NotServed,
    ) -> Next {
        if let Item::Command { command, .. } = &proposal.request.items[0]
            && command.concerns_all_keys()
        {
            // Whatever this node knows of other groups, the group that was asked does not have all
            // keys.
            return Next::FanOut;
        }
        if let Item::Transaction(transaction) = &proposal.request.items[0]
            && let Some((command, ..)) = transaction.commands().find(|it| it.0.concerns_all_keys())
        {
            return Next::Refused(keyless_in_transaction(&command));
        }
        let runs_script = || match &proposal.request.items[0] {
            Item::Command { command, .. } => command.runs_script(),
            Item::Transaction(transaction) => transaction.runs_script(),
            Item::Expire(_) => false,
        };
        if let NotServed::Held { prefix } = not_served
            && runs_script()
            && routes.is_some_and(|routes| matches!(routes.target_of(prefix), Target::Open(_)))
        {
            // The home group holds these keys for as long as they are open.
            return Next::Refused(SCRIPT_IN_OPEN);
        }
        if let NotServed::Scattered { .. } = not_served {
            return Next::FanOut;
        }
        if *not_served == NotServed::Postponed {
            let (target, pause) = (proposal.request.target, Duration::ZERO);
            return Next::Ask { target, pause };
        }
        if let Some(next) = routes.and_then(|routes| self.search(routes, proposal, not_served)) {
            return next;
        }
        let route = match routes.map(|routes| (route_of(routes, proposal), routes)) {
            Some((Ok(Route::To(target)), routes)) => {
                let is_better = knows_better(routes, not_served);
                match not_served {
                    // The route of such a script says nothing about the key that it has met. A group
                    // may know nothing of it either, but the root group's hints lead to every key.
                    NotServed::Gone { prefix, .. }
                        if runs_script() && proposal.request.first_key().is_none() =>
                    {
                        let owner = routes.view().owner_of_prefix(prefix).filter(|_| is_better);
                        Some((owner.map_or(ROOT_GROUP, |it| it.group).into(), is_better))
                    }
                    _ => Some((target, is_better)),
                }
            }
            Some((Ok(Route::Several), _)) => return Next::FanOut,
            Some((Err(error), _)) => return Next::Refused(error),
            Some((Ok(Route::Keyless), _)) | None => None,
        };
        let hint = hint(not_served)
            .map(Target::Group)
            .filter(|_| self.hops < MAX_HOPS);
        let (target, pause) = match (route, hint) {
            (Some((target, true)), _) => (target, Duration::ZERO),
            (_, Some(target)) => {
                self.hops += 1;
                (target, Duration::ZERO)
            }
            (route, None) => {
                let pause = self.backoff.next_delay();
                self.hops = 0;
                (
                    route.map_or(proposal.request.target, |(target, _)| target),
                    pause,
                )
            }
        };
        if self
            .watched_in
            .is_some_and(|watched_in| watched_in != target)
        {
            return Next::Changed;
        }
        Next::Ask { target, pause }
    }
}

/// The keys that an item names or watches.
#[must_use]
pub fn keys_of<'a>(request: &'a ProposalRequest, item: &'a Item) -> Vec<&'a [u8]> {
    let named = |command: CommandRef, args: Args<'a>| {
        command.keys.indexes(args).map(move |at| args.arg(at))
    };
    match item {
        Item::Command {
            request: at,
            command,
            ..
        } => named(*command, request.args(*at)).collect(),
        Item::Transaction(it) => {
            let keys = it
                .commands()
                .flat_map(|(command, _, args)| named(command, args));
            keys.chain(it.watched.iter().map(|it| &*it.key)).collect()
        }
        Item::Expire(_) => Vec::new(),
    }
}

/// Whether the children of an item have to have homes before it runs.
#[must_use]
pub fn needs_homes(item: &Item) -> bool {
    item.is_write() || matches!(item, Item::Command { command, .. } if command.has(Flag::NeedsHome))
}

/// The group that serves the key, according to the group that was asked.
fn hint(not_served: &NotServed) -> Option<GroupId> {
    match not_served {
        NotServed::Gone { group, .. } => *group,
        _ => None,
    }
}

/// Whether the directory has a newer record of the prefix than the group that was asked.
#[must_use]
pub fn knows_better(routes: &Routes, not_served: &NotServed) -> bool {
    let NotServed::Gone { prefix, epoch, .. } = not_served else {
        return false;
    };
    let known = routes.view().owner_of_prefix(prefix);
    known.is_some_and(|owner| owner.epoch > *epoch)
}

fn route_of(routes: &Routes, proposal: &Proposal) -> Result<Route, CommandError> {
    match &proposal.request.items[0] {
        Item::Command {
            request, command, ..
        } => {
            let args = proposal.request.args(*request);
            Ok(routes.of(command, args))
        }
        Item::Transaction(transaction) => {
            let commands = transaction.commands();
            let commands = commands.map(|(command, _, args)| (command, args));
            routes.of_transaction(&transaction.watched, commands)
        }
        Item::Expire(_) => Ok(Route::Keyless),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bailiwick_keyspace::WatchState;
    use bailiwick_state_machine::state::Watched;

    use super::*;
    use crate::routing::internal_request;
    use bailiwick_group::proposal::Transaction;

    fn exec(watched: Vec<Watched>) -> Box<Proposal> {
        let mut proposal = Proposal::new(Arc::default(), 0);
        proposal.request.target = GroupId(1).into();
        proposal
            .request
            .items
            .push(Item::Transaction(Box::new(Transaction {
                watched,
                ..Transaction::default()
            })));
        proposal
    }

    fn gone(group: u32) -> NotServed {
        NotServed::Gone {
            prefix: b"a:".to_vec(),
            group: Some(GroupId(group)),
            epoch: 3,
        }
    }

    #[test]
    fn what_concerns_all_keys_is_put_to_all_groups_whatever_the_directory_knows() {
        let words = [&b"DBSIZE"[..]];
        let proposal =
            internal_request::proposal(GroupId(0), &words, Arc::default(), 0).expect("known");
        let next = RetryPolicy::new(&proposal).next(None, &proposal, &gone(2));
        assert_eq!(next, Next::FanOut);
    }

    #[test]
    fn hints_are_followed_for_a_few_hops_before_there_is_a_pause() {
        let proposal = exec(Vec::new());
        let mut retry_policy = RetryPolicy::new(&proposal);
        for group in [2, 1, 2] {
            let next = retry_policy.next(None, &proposal, &gone(group));
            let (group, pause) = (GroupId(group), Duration::ZERO);
            assert_eq!(
                next,
                Next::Ask {
                    target: group.into(),
                    pause
                }
            );
        }
        let next = retry_policy.next(None, &proposal, &gone(2));
        let (group, pause) = (GroupId(1), FIRST_PAUSE);
        assert_eq!(
            next,
            Next::Ask {
                target: group.into(),
                pause
            }
        );
    }

    #[test]
    fn what_was_watched_in_one_group_is_not_compared_in_another() {
        let proposal = exec(vec![Watched {
            database: 0,
            key: b"a:1".to_vec(),
            state: WatchState(7),
        }]);
        let mut retry_policy = RetryPolicy::new(&proposal);
        let held = NotServed::Held {
            prefix: b"a:".to_vec(),
        };
        let waits = retry_policy.next(None, &proposal, &held);
        assert!(matches!(waits, Next::Ask { target, .. } if target == GroupId(1).into()));
        assert_eq!(retry_policy.next(None, &proposal, &gone(2)), Next::Changed);
    }
}
