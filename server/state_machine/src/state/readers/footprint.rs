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

use crate::commands::{self, Command, CrossGroupStep, Flag, Keys};
use crate::state::ItemReader;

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
        let step = CrossGroupStep::of(command);
        match command.keys {
            _ if !command.is_write() || command.has(Flag::KeepsKeys) => {}
            Keys::Inner { at } => {
                let inner = args.from(at.into());
                if let Some(Ok(command)) = inner.get(0).map(|_| commands::lookup_logged(inner)) {
                    self.add(&command, inner);
                }
            }
            Keys::None => match commands::surrendered_prefixes(command, args) {
                Some(prefixes) => prefixes.iter().for_each(|it| self.add_move(prefix_of(it))),
                None => self.add_all_keys(),
            },
            _ if matches!(step, Some(CrossGroupStep::Prepare | CrossGroupStep::Decide))
                && is_whole() =>
            {
                self.add_all_keys()
            }
            keys => keys.indexes(args).for_each(|at| self.add_key(args.arg(at))),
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
