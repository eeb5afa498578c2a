use std::collections::VecDeque;

use super::*;

struct Network {
    detectors: Vec<Detector>,
}

impl Network {
    fn new(count: u64, seed: u64) -> Network {
        Network {
            detectors: (0..count).map(|it| Detector::new(ReplicaId(it), seed * 100 + it)).collect(),
        }
    }

    fn run(&mut self, ticks: usize, is_cut: impl Fn(u64, u64) -> bool) {
        let ids = (0..self.detectors.len() as u64).map(ReplicaId);
        for own in (0..ticks).flat_map(|_| ids.clone()) {
            let sent =
                self.detectors[own.0 as usize].tick(ids.clone().filter(|it| *it != own).collect());
            let mut queue = VecDeque::from([(own, sent)]);
            while let Some((from, outbox)) = queue.pop_front() {
                for (to, packet) in outbox.into_iter().filter(|it| !is_cut(from.0, it.0.0)) {
                    queue.push_back((to, self.detectors[to.0 as usize].receive(from, &packet)));
                }
            }
        }
    }

    fn agrees(&self, node: u64, state: State) -> bool {
        (0..)
            .zip(&self.detectors)
            .all(|(own, it)| own == node || it.state_of(ReplicaId(node)) == Some(state))
    }

    fn is_all_alive(&self) -> bool {
        (0..self.detectors.len() as u64).all(|node| self.agrees(node, State::Alive))
    }
}

#[test]
fn a_death_is_known_within_five_seconds_and_a_restart_undoes_it() {
    for (seed, count) in (0..).zip([2, 3, 3, 5, 5, 12, 32]) {
        let mut network = Network::new(count, seed);
        for _ in 0..2 {
            network.run(50, |from, to| from == 0 || to == 0);
            assert!(network.agrees(0, State::Down), "seed {seed}");
            network.detectors[0] = Detector::new(ReplicaId(0), seed);
            network.run(15, |_, _| false);
            assert!(network.is_all_alive(), "seed {seed}");
        }
    }
}

#[test]
fn one_broken_link_raises_no_suspicion() {
    let mut network = Network::new(3, 1);
    network.run(1, |_, _| false);
    for _ in 0..100 {
        network.run(1, |from, to| from + to == 1);
        assert!(network.is_all_alive());
    }
}

#[test]
fn a_partition_heals_even_if_one_link_stays_broken() {
    for seed in 0..30 {
        let mut network = Network::new(6, seed);
        let first = 1 + seed % 3;
        network.run(10 + 3 * seed as usize, |from, to| (from < first) != (to < first));
        network.run(40, |from, to| from.abs_diff(to) == 5);
        assert!(network.is_all_alive(), "seed {seed}");
    }
}
