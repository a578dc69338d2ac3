//! The laws of merging, on random histories.

use super::*;
use crate::codec::Input;

/// Three copies that write, remove and exchange at random.
struct History {
    seed: u64,
    steps: u64,
    copies: [State; 3],
    counters: [u64; 3],
    /// The deltas of single writes, and whole states.
    deltas: Vec<Vec<u8>>,
}

impl History {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            steps: 0,
            copies: Default::default(),
            counters: [0; 3],
            deltas: Vec::new(),
        }
    }

    fn draw(&mut self, bound: usize) -> usize {
        self.steps += 1;
        mix(self.seed, self.steps) as usize % bound
    }

    fn step(&mut self) {
        let (node, name, choice) = (self.draw(3), [self.draw(12) as u8], self.draw(8));
        let earlier = self.draw(self.deltas.len().max(1));
        let slot = [WHOLE, (Kind::Hash, &name), (Kind::Set, &name)][self.draw(3)];
        let (state, mut delta) = (&mut self.copies[node], Vec::new());
        if choice < 3 {
            self.deltas.get(earlier).inspect(|it| merge(state, it));
            state.encode(&mut delta);
        } else {
            let mut covered = Context::default();
            for dot in state.dots_where(&|it, _| it == slot) {
                covered.insert(dot);
                state.remove(dot);
            }
            if choice > 4 {
                let (actor, counter) = (node as u64, self.counters[node]);
                self.counters[node] += 1;
                let version = Version {
                    dot: Dot { actor, counter },
                    time_us: self.steps,
                    node: actor,
                    value: Value::of(&self.steps.to_le_bytes()),
                };
                covered.insert(version.dot);
                state.insert(slot, version);
            }
            state.encode_part(&covered, &mut delta);
        }
        self.deltas.push(delta);
    }
}

fn merge(state: &mut State, delta: &[u8]) {
    state.merge(Delta::decode(&mut Input(delta)).unwrap());
}

fn encoded(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.encode(&mut bytes);
    bytes
}

fn joined(deltas: &[&[u8]]) -> Vec<u8> {
    let mut state = State::default();
    deltas.iter().for_each(|it| merge(&mut state, it));
    encoded(&state)
}

#[test]
fn merging_is_commutative_associative_and_idempotent() {
    for seed in 0..100 {
        let mut history = History::new(seed);
        (0..60).for_each(|_| history.step());
        for _ in 0..20 {
            let [a, b, c] = [(); 3].map(|()| history.draw(60));
            let [a, b, c] = [a, b, c].map(|it| &*history.deltas[it]);
            assert_eq!(joined(&[a, b]), joined(&[b, a]), "seed {seed}");
            assert_eq!(joined(&[a, b, a]), joined(&[a, b]), "seed {seed}");
            let (left, right) = (joined(&[a, b]), joined(&[b, c]));
            assert_eq!(joined(&[&left, c]), joined(&[a, &right]), "seed {seed}");
        }
    }
}

#[test]
fn a_difference_since_a_mark_has_the_effect_of_the_whole_state() {
    let mut from_logs = 0;
    for seed in 0..50 {
        let (mut history, mut mark) = (History::new(seed), None);
        for round in 0..30 {
            (0..history.draw(30)).for_each(|_| history.step());
            let [to, from, _] = &mut history.copies;
            let (expected, mut delta) = (joined(&[&encoded(to), &encoded(from)]), Vec::new());
            from.encode_part(&from.dots_beyond(&to.context, mark), &mut delta);
            merge(to, &delta);
            assert_eq!(encoded(to), expected, "seed {seed}");
            from_logs += mark.and_then(|it| from.log_mut()?.since(it)).iter().count();
            from.begin_log(round);
            mark = from.log_mut().map(|it| it.end());
        }
    }
    assert!(from_logs > 1000, "{from_logs}");
}
