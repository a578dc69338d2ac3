//! The end of a run with transactions: they all end, leave nothing behind, and have the right result.

use super::connection;
use super::tasks::Employer;
use crate::cluster::MS;
use crate::cluster::end::RECOVERY_NS;
use crate::cluster::network::Links;
use crate::cluster::several::World;

impl World {
    /// Checks a cluster that has recovered, and in which no prefix moves.
    pub(in crate::cluster::several) fn check_transactions_end(&mut self) {
        self.wait_for_transactions();
        let (workload, until) = (
            self.case.transacting.workload.clone(),
            self.now + RECOVERY_NS,
        );
        let mut has_read = false;
        while self.violation.is_none() && self.now < until && !has_read {
            let jobs = workload.borrow_mut().begin_last(self.now);
            let expected = workload.borrow().tally.done + jobs.len() as u64;
            let (node, shared) = (self.any_node(), workload.clone());
            self.spawn(node, Employer::Client(0), |gateway| {
                connection::work(gateway, shared, jobs)
            });
            self.run_until(10 * MS, |_| false);
            self.wait_for_transactions();
            has_read = workload.borrow().tally.done == expected;
        }
        self.demand("the keys cannot be read at the end", |_| has_read);
        self.catch_up();
        self.run_until(RECOVERY_NS, Self::has_one_history);
        self.demand("members end with different entries", Self::has_one_history);
    }

    fn wait_for_transactions(&mut self) {
        self.run_until(RECOVERY_NS, |it| it.are_tasks_done() && it.is_clean());
        self.demand("a transaction does not end", Self::are_tasks_done);
        let left = "a lock, a firm reservation or the record of a commit is left";
        self.demand(left, Self::is_clean);
    }

    fn is_clean(&self) -> bool {
        let mut all = self
            .case
            .truth
            .values()
            .map(|it| &it.authority.transactions);
        all.all(|it| !it.has_locks() && it.committed().next().is_none())
    }

    /// Checks what the clients were told, whether or not the cluster has recovered.
    pub(in crate::cluster::several) fn check_workload(&mut self) {
        let workload = self.case.transacting.workload.borrow();
        let (checked, tally) = (workload.check(), workload.tally);
        drop(workload);
        self.counts.operations += tally.begun;
        self.counts.answered += tally.done;
        self.counts.bank_transfers += tally.transfers;
        self.counts.audits += tally.audits;
        self.counts.stock_scripts += tally.stock_scripts;
        self.counts.list_transactions += tally.list_transactions;
        self.counts.flushes += tally.flushes;
        self.counts.uncertain += tally.uncertain;
        if let Err(text) = checked {
            self.fail(text);
        }
    }
}
