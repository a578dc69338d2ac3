//! An operator, who repeats each order until it is accepted, and then checks that it was done.

use anyhow::{Context as _, Result, bail};
use fastrand::Rng;

use super::groups::ask;
use super::record::Record;
use super::{Effect, Fault, Target, persist};
use crate::chaos::context::Context;
use crate::chaos::excuses::Impact;

pub(crate) struct Operator<'c> {
    pub context: &'c Context,
    pub target: Target,
    pub rng: Rng,
    /// The harm that is done meanwhile.
    pub fault: Option<Impact>,
    pub is_upgrading: bool,
}

impl Operator<'_> {
    pub(crate) fn act(&mut self, fault: &Fault) -> Result<()> {
        let Effect::Action(action) = fault.effect else {
            bail!("{} is no action", fault.name)
        };
        let record = Record::begin(
            self.context,
            fault.name,
            self.target.group,
            Impact::default(),
        );
        action(self)?;
        record.note_effect();
        record.end();
        Ok(())
    }

    pub(crate) fn any_node(&mut self) -> u32 {
        self.rng.u32(1..=self.context.addresses.len() as u32)
    }

    /// Gives an order to random nodes, and returns the one that accepts it.
    pub(crate) fn order(&mut self, line: &str) -> Result<u32> {
        self.order_unless(line, |_| false)
    }

    /// The same for an order that is refused if an earlier attempt has taken effect.
    pub(crate) fn order_unless(&mut self, line: &str, was_done: fn(&str) -> bool) -> Result<u32> {
        let mut is_repeated = false;
        persist(self.context, line, || {
            let node = self.any_node();
            match ask(self.context, node, line) {
                Err(failure) if !(is_repeated && was_done(&failure.text)) => {
                    is_repeated = true;
                    bail!(failure)
                }
                _ => Ok(node),
            }
        })
    }

    /// Checks that an accepted order was done. Without a fault, the first answer has to show it.
    pub(crate) fn confirm(&self, line: &str, is_done: impl Fn() -> Result<bool>) -> Result<()> {
        if self.fault.is_some() && self.context.scenario.may_lose_writes() {
            return Ok(());
        }
        let complaint = || format!("{line} was accepted, but is not done");
        let is_done = persist(self.context, line, || match is_done()? {
            // A node that has just restarted shows an older state.
            false if self.fault.is_some() => bail!(complaint()),
            is_done => Ok(is_done),
        })?;
        is_done.then_some(()).with_context(complaint)
    }

    /// Whether no node has a reason to take another one for lost.
    pub(crate) fn is_calm(&self) -> bool {
        let (now, episodes) = (self.context.now(), self.context.episodes.lock());
        let mut recent = episodes.iter().filter(|it| it.overlaps(now, now));
        self.fault.is_none()
            && !self.context.scenario.has("impatient")
            && recent.all(|it| it.impact.nodes().count() == 0)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use bailiwick_harness::client::Value;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn an_order_that_is_never_accepted_fails() {
        let [willing, refusing] = [Value::ok(), Value::Error("TRYAGAIN".into())].map(Mock::always);
        assert_eq!(willing.operator().order("SAVE").unwrap(), 1);
        assert_fails(refusing.operator().order("SAVE"), "SAVE: TRYAGAIN");
    }

    #[test]
    fn without_a_fault_the_first_answer_has_to_confirm_an_order() {
        let (mock, was_asked) = (Mock::always(Value::Null), Cell::new(false));
        let confirm = || {
            mock.operator()
                .confirm("SAVE", || Ok(was_asked.replace(true)))
        };
        assert_fails(confirm(), "SAVE was accepted, but is not done");
        confirm().unwrap();
    }

    #[test]
    fn a_fault_does_not_excuse_an_order_that_is_never_done() {
        let mock = Mock::always(Value::Null);
        let mut operator = mock.operator();
        operator.fault = Some(Impact::default());
        operator.confirm("SAVE", || Ok(true)).unwrap();
        assert_fails(operator.confirm("SAVE", || Ok(false)), "is not done");
    }
}
