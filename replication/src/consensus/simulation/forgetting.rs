//! Disks that come back in an older state, and the guarantees that remain.
//!
//! * [`Mode::Copies`]: an older copy replaces a member's directory, promises included, one member
//!   at a time and while all others are there. Nothing may be lost, and no member may contradict
//!   another. The node notices the copy, as [`crate::DataDir::is_copied`] does.
//! * [`Mode::PowerCuts`]: any number of machines lose power, in one of three classes: every write
//!   is synced, or one now and then, or only those that others rely on. Entries that remain on a
//!   majority of the disks must stay. Some of the decided entries behind them may be lost, but then
//!   for all members: one that still has them discards them when it joins the others. If every
//!   write is synced, nothing is lost or discarded.
//! * [`Mode::AnyCopies`]: older copies replace the directories of any number of members at any
//!   time, every other one unnoticed. All members agree in the end.
//!
//! The reference for these checks is the state that a leader serves under its lease, once no lease
//! from before a fault is left.

use super::*;

/// Rate of replaced directories: one in this many steps.
const COPY: u64 = 150;
const RESTORE: u64 = 250;
const POWER_CUT: u64 = 1200;

/// Maximum number of unsynced writes, in the three classes.
const UNSYNCED: [usize; 3] = [0, 20, 400];

/// Statistics of the forgetting disks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Forgotten {
    /// Number of directories that were replaced by copies.
    pub(super) restored: u64,
    pub(super) power_cuts: u64,
    /// Number of entries that had been served and are no longer on most disks.
    pub(super) lost: u64,
    /// Number of members that contradicted the group.
    pub(super) thrown_away: u64,
    pub(super) unsynced_limit: usize,
    pub(super) healing_timeout_ns: u64,
    /// A member that was given a copy and takes no part yet.
    healing: Option<u64>,
    /// Time from which on no lease from before the last fault is left.
    certain_from: u64,
}

impl Forgotten {
    pub(super) fn new(mode: Mode, class: u64) -> Forgotten {
        let unsynced_limit = match mode {
            Mode::PowerCuts => UNSYNCED[class as usize],
            _ => 0,
        };
        Forgotten {
            unsynced_limit,
            healing_timeout_ns: match unsynced_limit {
                0 => u64::MAX,
                _ => 600 * MS,
            },
            certain_from: if mode == Mode::AnyCopies { u64::MAX } else { 0 },
            ..Forgotten::default()
        }
    }
}

impl Sim {
    /// Makes disks forget. Returns true if no other fault may happen now.
    pub(super) fn forget(&mut self) -> bool {
        let node = 1 + self.rng.below(NODES);
        if matches!(self.mode, Mode::Copies | Mode::AnyCopies) && self.rng.one_in(COPY) {
            let files = self.disks[&node].0.lock().clone();
            self.copies.insert(node, files);
        }
        match self.mode {
            Mode::Copies => {
                if self.rng.one_in(RESTORE) && self.is_everybody_there() {
                    self.restore(node);
                }
                let healing = self.forgotten.healing;
                self.forgotten.healing = healing.filter(|node| !self.takes_part(*node));
                !self.may_fail()
            }
            Mode::AnyCopies => {
                if self.rng.one_in(RESTORE) {
                    self.restore(node);
                }
                false
            }
            Mode::PowerCuts => {
                if self.rng.one_in(POWER_CUT) {
                    self.cut_power();
                }
                false
            }
            _ => false,
        }
    }

    /// Whether a fault may happen: while one member lacks entries that it had, any other missing
    /// member would be a second one.
    pub(super) fn may_fail(&self) -> bool {
        self.faults && self.forgotten.healing.is_none()
    }

    /// Whether the state that leaders serve is reliable.
    pub(super) fn is_certain(&self) -> bool {
        self.now >= self.forgotten.certain_from
    }

    /// Ends the faults: shortly afterwards, everything that is served must stay.
    pub(super) fn begin_peace(&mut self) {
        if self.mode == Mode::AnyCopies {
            self.forgotten.certain_from = self.now + 3000 * MS;
        }
    }

    /// Whether a member leads, or accepts a leader's proposals.
    fn takes_part(&self, id: u64) -> bool {
        let node = self.nodes[&id].as_ref();
        node.is_some_and(|node| node.replica.takes_part())
    }

    /// Whether all nodes are up, one leads, and the members accept its proposals.
    fn is_everybody_there(&self) -> bool {
        let leads = |node: &Node| {
            let id = node.replica.member().node.0;
            node.replica.lease_until() > self.clock(id)
        };
        let Some(leader) = self.nodes.values().flatten().find(|node| leads(node)) else {
            return false;
        };
        let members = leader.replica.configuration().members;
        self.nodes.values().flatten().count() as u64 == NODES
            && members.iter().all(|member| self.takes_part(member.node.0))
    }

    /// Replaces a node's directory by an older copy, in which it is a member of a group of some
    /// size, as it is now.
    fn restore(&mut self, node: u64) {
        let is_large = |files: &disk::Files| {
            let meta = Meta::decode(files.meta.as_ref().unwrap()).unwrap();
            let members = &meta.configuration().members;
            members.len() > 2 && members.contains(&member(node))
        };
        let is_large_now = is_large(&self.disks[&node].0.lock());
        let Some(mut copy) = self.copies.remove(&node) else {
            return;
        };
        if !is_large_now || !is_large(&copy) {
            return;
        }
        self.tell(&format!("node {node} gets an older copy"));
        self.crash(node);
        let is_noticed = self.mode == Mode::Copies || self.rng.one_in(2);
        if is_noticed && !injected_bug::is_on(InjectedBug::TrustsItsDisk) {
            copy.suspect(node);
        }
        *self.disks[&node].0.lock() = copy;
        self.forgotten.restored += 1;
        if self.mode == Mode::Copies {
            self.copies.clear();
            self.forgotten.healing = Some(node);
            self.start(node);
            self.link_all();
        }
    }

    fn tell_disks(&self) {
        if std::env::var_os("SIMULATION_TELL").is_none() {
            return;
        }
        for (node, disk) in &self.disks {
            let files = disk.0.lock();
            let meta = Meta::decode(files.meta.as_ref().unwrap()).unwrap();
            let rounds = [meta.promise, meta.accepted_round].map(|it| it.map(|it| it.n));
            println!("disk {node}: {rounds:?} {:?} {:?}", meta.owes, files.ids());
        }
    }

    /// Cuts the power of some machines, or of all.
    fn cut_power(&mut self) {
        self.forgotten.power_cuts += 1;
        let cut: Vec<u64> = match self.rng.below(3) {
            0 => (1..=NODES).collect(),
            1 => {
                let spared = 1 + self.rng.below(NODES);
                (1..=NODES).filter(|node| *node != spared).collect()
            }
            _ => (1..=NODES).filter(|_| self.rng.one_in(2)).collect(),
        };
        for &node in &cut {
            self.crash(node);
            self.disks[&node].0.lock().lose_power(&mut self.rng);
        }
        let configurations = self.disks.values().map(|disk| {
            let meta = Meta::decode(disk.0.lock().meta.as_ref().unwrap()).unwrap();
            meta.configuration().clone()
        });
        let last = configurations.max_by_key(|configuration| configuration.id);
        let members = last.unwrap().members;
        self.tell_disks();
        let mut known: Vec<usize> = members
            .iter()
            .map(|member| {
                let ids = self.disks[&member.node.0].0.lock().ids();
                let both = ids.iter().zip(&self.global);
                both.take_while(|(held, served)| held == served).count()
            })
            .collect();
        known.sort_unstable();
        let all = self.global.len();
        let kept = match self.forgotten.unsynced_limit {
            0 => all,
            _ => known[(members.len() - 1) / 2],
        };
        self.tell(&format!("power cut of {cut:?}, {known:?} of {all} left"));
        self.forgotten.lost += (all - kept) as u64;
        self.global.truncate(kept);
        self.forgotten.certain_from = self.now + self.rates.lease_ms * MS * 5 / 4;
        for node in self.nodes.values_mut().flatten() {
            for needed in node.reads.values_mut() {
                *needed = (*needed).min(kept as u64);
            }
        }
    }

    /// Handles a member that contradicts its group, as the server does.
    pub(super) fn throw_away(&mut self, id: u64) {
        let may_differ = match self.mode {
            Mode::AnyCopies => true,
            Mode::PowerCuts => self.forgotten.unsynced_limit > 0,
            _ => false,
        };
        let contradiction = self.node(id).replica.contradiction();
        if !may_differ {
            self.show();
        }
        assert!(
            may_differ,
            "node {id} contradicts others though nothing was forgotten: {contradiction:?}"
        );
        self.tell(&format!("node {id} begins anew, {contradiction:?}"));
        let record = self.node(id).replica.record_anew();
        self.crash(id);
        self.disks[&id].0.lock().begin_anew(record);
        self.forgotten.thrown_away += 1;
        self.restart(id);
    }
}

fn check(mode: Mode, seed: u64) -> Forgotten {
    let mut rng = Rng(seed);
    let members = [3, 3, 5][rng.below(3) as usize];
    let mut sim = Sim::with(rng, mode, members);
    sim.run();
    sim.forgotten
}

const ALL: [Mode; 3] = [Mode::Copies, Mode::PowerCuts, Mode::AnyCopies];

/// Runs the seeds in one mode and expects no violation.
fn check_all(mode: Mode) -> Forgotten {
    let (mut total, mut violations) = (Forgotten::default(), Vec::new());
    for seed in seeds(30, 600) {
        println!("{mode:?}, seed {seed}");
        match catch_unwind(AssertUnwindSafe(|| check(mode, seed))) {
            Ok(forgotten) => {
                total.restored += forgotten.restored;
                total.power_cuts += forgotten.power_cuts;
                total.lost += forgotten.lost;
                total.thrown_away += forgotten.thrown_away;
            }
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                violations.push(format!("seed {seed}: {text:?}"));
            }
        }
    }
    println!("{mode:?}: {total:?}");
    let count = violations.len();
    violations.truncate(20);
    assert!(count == 0, "{count} violations: {violations:#?}");
    total
}

#[test]
fn an_older_copy_of_one_directory_at_a_time_costs_nothing() {
    assert!(check_all(Mode::Copies).restored > 0);
}

#[test]
fn power_cuts_cost_no_more_than_what_was_not_synced() {
    let total = check_all(Mode::PowerCuts);
    assert!(total.lost > 0 && total.thrown_away > 0);
}

#[test]
fn older_copies_of_many_directories_cost_no_agreement() {
    let total = check_all(Mode::AnyCopies);
    assert!(total.restored > 0 && total.thrown_away > 0);
}

#[test]
fn disks_that_forget_break_agreement_if_nobody_looks() {
    for bug in [InjectedBug::TrustsItsDisk, InjectedBug::NoLineage] {
        inject(Some(bug));
        let fails = |(mode, seed): &(Mode, u64)| {
            catch_unwind(AssertUnwindSafe(|| check(*mode, *seed))).is_err()
        };
        let mut cases = (1..=3000).flat_map(|seed| ALL.map(|mode| (mode, seed)));
        let found = cases.find(fails);
        inject(None);
        println!("{bug:?}: {:?}", found.expect("it goes unnoticed"));
    }
}
