use super::*;

const PERIOD_NS: u64 = 125_000_000;
const TICK_NS: u64 = PERIOD_NS / 5;
const PREFERRED: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// A member's records, with the ballots and the time of its group.
struct Witness {
    probations: Probations,
    ballot: u32,
    released: u32,
    now: u64,
}

impl Witness {
    fn of_preferred_leader() -> Self {
        let mut witness = Self {
            probations: Probations::default(),
            ballot: 0,
            released: 0,
            now: 1000 * SECOND_NS,
        };
        witness.elect(PREFERRED);
        witness
    }

    fn elect(&mut self, leader: NodeId) {
        self.ballot += 1;
        let term = Term {
            configuration: ConfigurationId(1),
            ballot: self.ballot,
            leader,
        };
        self.probations.note_term(term, self.released, self.now);
    }

    fn hand_over(&mut self, leader: NodeId) {
        self.released = self.ballot;
        self.elect(leader);
    }

    /// Lets time pass in which the preferred member answers, or is silent.
    fn pass(&mut self, length_ns: u64, answers: bool) {
        let start = self.now;
        while self.now < start + length_ns {
            self.now += TICK_NS;
            let heard_at = if answers { self.now } else { start };
            self.probations
                .watch(|_| Some(heard_at), PERIOD_NS, self.now);
        }
    }

    fn seconds_until_trusted(&mut self) -> u64 {
        let start = self.now;
        while self.trust() < LeaderTrust::Full {
            self.pass(SECOND_NS, true);
        }
        (self.now - start) / SECOND_NS
    }

    fn is_unreliable(&self) -> bool {
        self.trust() == LeaderTrust::Unreliable
    }

    fn trust(&self) -> LeaderTrust {
        self.probations.trust_in(PREFERRED, self.now)
    }
}

#[test]
fn a_probation_grows_with_each_lead_that_is_handed_over_and_lost() {
    let mut witness = Witness::of_preferred_leader();
    for seconds in [5, 20, 80, 320, 320] {
        witness.elect(OTHER);
        assert_eq!(witness.is_unreliable(), seconds > 5);
        assert_eq!(witness.seconds_until_trusted(), seconds);
        assert!(!witness.is_unreliable());
        witness.hand_over(PREFERRED);
    }
    witness.now += MEMORY_NS;
    witness.elect(OTHER);
    assert_eq!(witness.seconds_until_trusted(), 5);
}

#[test]
fn leads_that_were_won_in_elections_do_not_lengthen_it() {
    let mut witness = Witness::of_preferred_leader();
    for leader in [OTHER, PREFERRED, OTHER, PREFERRED, OTHER] {
        witness.elect(leader);
    }
    assert_eq!(witness.seconds_until_trusted(), 5);
}

#[test]
fn handovers_new_ballots_and_new_members_are_no_losses() {
    let mut witness = Witness::of_preferred_leader();
    witness.elect(PREFERRED);
    witness.hand_over(OTHER);
    let term = Term {
        configuration: ConfigurationId(2),
        ballot: 1,
        leader: PREFERRED,
    };
    witness.probations.note_term(term, 0, witness.now);
    assert!(witness.probations.of.is_empty());
}

#[test]
fn a_member_that_fails_to_take_over_is_on_probation() {
    let mut witness = Witness::of_preferred_leader();
    witness.hand_over(OTHER);
    for seconds in [5, 20] {
        witness.probations.successor = Some(PREFERRED);
        witness.hand_over(OTHER);
        assert_eq!(witness.seconds_until_trusted(), seconds);
    }
}

#[test]
fn a_probation_lasts_as_long_as_the_lapses() {
    let mut witness = Witness::of_preferred_leader();
    witness.elect(OTHER);
    while witness.now < 1000 * SECOND_NS + 2 * MEMORY_NS {
        witness.pass(4 * SECOND_NS, true);
        assert!(witness.trust() < LeaderTrust::Full);
        witness.pass(2 * PERIOD_NS, false);
    }
    assert!(witness.is_unreliable());
    assert_eq!(witness.seconds_until_trusted(), 20);
}

#[test]
fn rare_lapses_do_not_add_up() {
    let mut witness = Witness::of_preferred_leader();
    witness.elect(OTHER);
    for _ in 0..2 * MANY_LAPSES {
        witness.pass(2 * PERIOD_NS, false);
        assert_eq!(witness.seconds_until_trusted(), 5);
        witness.pass(SECOND_NS, true);
    }
}

#[test]
fn a_pause_of_the_leader_is_no_lapse_of_a_member() {
    let mut witness = Witness::of_preferred_leader();
    witness.elect(OTHER);
    let heard_at = witness.now;
    witness.now += 4 * SECOND_NS;
    (witness.probations).watch(|_| Some(heard_at), PERIOD_NS, witness.now);
    assert_eq!(witness.seconds_until_trusted(), 1);
}
