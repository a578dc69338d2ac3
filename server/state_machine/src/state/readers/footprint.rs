//! [`Footprint`]: the keys that a proposal may change, as far as readers have to be told before it is
//! logged.
//!
//! Invariant: an entry changes a key of a `FRESH` prefix only if the footprint of one of its proposals
//! has the key, or the key was locked or in `State::waiter_writes` before. So these keys are not
//! evicted, and a script writes only those that it has declared. An expired key is absent already.

use bailiwick_authority::authority::{Authority, KeySet};
use bailiwick_authority::transactions::TransactionPart;
use bailiwick_frame::Args;
use bailiwick_keyspace::slot_range::prefix_of;

use crate::commands::{self, Command, Keys};
use crate::state::ItemReader;

/// Internal commands without keys that change none that a reader may show. Those of transactions
/// write locked keys only; an arriving prefix is not covered yet, and a departing one no longer. Any
/// command that is not listed counts as a change of all keys.
static HARMLESS: &[&str] = &[
    "_abort",
    "_arrivals",
    "_arrive",
    "_commit",
    "_conclude",
    "_cordon",
    "_delegate",
    "_depart",
    "_disown",
    "_divide",
    "_drain",
    "_drop",
    "_dropgroup",
    "_each",
    "_fingerprint",
    "_floor",
    "_forget",
    "_forsake",
    "_founded",
    "_group",
    "_import",
    "_leave",
    "_level",
    "_level8",
    "_level9",
    "_loadscript",
    "_look",
    "_members",
    "_move",
    "_nodedrain",
    "_nodeforget",
    "_nodejoin",
    "_planpause",
    "_purged",
    "_release",
    "_resolve",
    "_rule",
    "_ruledgroup",
    "_setconfig",
    "_setthresholds",
    "_settle",
    "_setusers",
    "_sort",
    "_spreadrule",
    "_steer",
    "_thaw",
    "_unblock",
    "_upstream",
    "_writeoff",
];

/// Internal commands that end the serving of the prefix in their first argument.
static SURRENDERS: &[&str] = &["_freeze", "_open"];

/// What a proposal may change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    pub keys: KeySet,
    /// True if keys with readers may leave the group.
    pub has_move: bool,
}

impl Footprint {
    /// Returns that of an encoded proposal; `None` if it does not concern the readers of this group.
    #[must_use]
    pub fn of_proposal(authority: &Authority, proposal: &[u8]) -> Option<Self> {
        let mut survey = FootprintBuilder::new(authority);
        let mut read = || {
            let (_, mut reader) = ItemReader::of_proposal(proposal).ok()?;
            while let Some(item) = reader.next_item().ok()? {
                for args in item.calls().map(|call| reader.args(call)) {
                    survey.add(&*commands::lookup_logged(args).ok()?, args);
                }
                reader.forget_args();
            }
            Some(())
        };
        if read().is_none() {
            survey.add_all_keys();
        }
        survey.is_of_concern.then_some(survey.footprint)
    }

    /// Whether a request has a footprint.
    #[must_use]
    pub fn concerns_readers(authority: &Authority, command: &Command, args: Args<'_>) -> bool {
        let mut survey = FootprintBuilder::new(authority);
        survey.add(command, args);
        survey.is_of_concern
    }
}

/// A footprint in the making.
struct FootprintBuilder<'a> {
    authority: &'a Authority,
    footprint: Footprint,
    is_of_concern: bool,
}

impl<'a> FootprintBuilder<'a> {
    fn new(authority: &'a Authority) -> Self {
        Self {
            authority,
            footprint: Footprint::default(),
            is_of_concern: false,
        }
    }

    fn add(&mut self, command: &Command, args: Args<'_>) {
        let is_whole =
            || TransactionPart::decode(args.arg(1)).is_none_or(|it| it.whole_group.is_some());
        match (command.keys, command.name) {
            _ if !command.is_write() => {}
            (_, "_reserve" | "_hold" | "stagekey") => {}
            (Keys::Inner { at }, _) => {
                let inner = args.from(at.into());
                if let Some(Ok(command)) = inner.get(0).map(|_| commands::lookup_logged(inner)) {
                    self.add(&command, inner);
                }
            }
            (Keys::None, name) if SURRENDERS.contains(&name) => {
                self.add_move(prefix_of(args.arg(1)))
            }
            // Children have no readers, except while they return to a parent that has lost its rule.
            (Keys::None, "_steps") => {
                let ends = |at: &usize| matches!(args.arg(*at), b"_FREEZE" | b"_RELEASECHILD");
                let steps = (2..args.len() - 1).filter(ends);
                steps.for_each(|at| self.add_move(prefix_of(args.arg(at + 1))));
            }
            (Keys::None, name) if HARMLESS.contains(&name) => {}
            // A reader that lacks a script leaves its calls to the group.
            (Keys::None, "load") if command.parent == "script" => {}
            (Keys::None, _) => self.add_all_keys(),
            (_, name)
                if (name.starts_with("_prepare") || name.starts_with("_decide")) && is_whole() =>
            {
                self.add_all_keys();
            }
            (keys, _) => keys.indexes(args).for_each(|at| self.add_key(args.arg(at))),
        }
    }

    /// All keys are noted, since the rules may change while the proposal waits.
    fn add_key(&mut self, key: &[u8]) {
        self.is_of_concern |= self.authority.policies().is_fresh(key);
        self.footprint.keys.insert(key);
    }

    fn add_all_keys(&mut self) {
        let mut rules = self.authority.policies().all_readers();
        self.is_of_concern |=
            rules.any(|(at, it)| it.is_fresh && self.authority.owns_keys_with(at));
        self.footprint.keys.insert_all();
    }

    fn add_move(&mut self, prefix: &[u8]) {
        let policies = self.authority.policies();
        let mut below = policies
            .all_readers()
            .filter(|(at, _)| at.starts_with(prefix));
        if policies.readers(prefix).is_some() || below.next().is_some() {
            self.is_of_concern = true;
            self.footprint.has_move = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_authority::policy::{Policies, PolicyChange};
    use bailiwick_frame::RequestBuf;
    use bailiwick_keyspace::SlotRange;

    use super::*;

    #[test]
    fn a_range_that_freezes_in_a_batch_concerns_readers_below_its_prefix() {
        let change = PolicyChange::parse(&[&b"READERS"[..], b"us"], &|_: &[u8]| true).unwrap();
        let mut authority = Authority::new(bailiwick_ids::GroupId(0));
        authority.set_policies(Policies::default().with(b"s:a:", &change).unwrap());
        let range = SlotRange(0).name(b"s:");
        let request = RequestBuf::of([&b"_STEPS"[..], b"4", b"_FREEZE", &range, b"2", b"1"]);
        let command = commands::lookup_logged(request.get(0)).unwrap();
        assert!(Footprint::concerns_readers(
            &authority,
            &command,
            request.get(0)
        ));
    }
}
