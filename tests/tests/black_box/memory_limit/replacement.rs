//! Replaces each node of a full cache on disk in turn, while a client writes. The cache is database 1, which has a
//! single shard.

use std::fs;
use std::time::{Duration, Instant};

use super::container::Container;
use super::{Purpose, Trial};
use crate::binary::{incompressible, run};
use crate::resp::{Reply, Resp, check, words};

const LIMIT_MIB: u64 = 256;
/// The keys that every round reads.
const SESSION_COUNT: u64 = 200;
const ROUND_KEY_COUNT: u64 = 400;
const ROUNDS_PER_CHECK: u64 = 25;
const STRING_SIZE: usize = 2000;
const FIELD_SIZE: usize = 48;

struct Application {
    client: Resp,
    /// The number of keys written. Those with an odd number are hashes.
    key_count: u64,
    slowest_round: Duration,
}

impl Application {
    fn connect(port: u16) -> Resp {
        let mut client = Resp::connect(port).unwrap();
        client.set_timeout(Duration::from_secs(60));
        check(&mut client, "SELECT default-1", "OK");
        client
    }

    fn run_round(&mut self) {
        let start = Instant::now();
        let numbers = self.key_count..self.key_count + ROUND_KEY_COUNT;
        self.key_count = numbers.end;
        for reply in self.client.call_all(numbers.map(write_command)) {
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        }

        self.expect_keys(0..SESSION_COUNT);
        self.slowest_round = self.slowest_round.max(start.elapsed());
    }

    fn expect_keys(&mut self, numbers: impl Iterator<Item = u64> + Clone) {
        let read = |number: u64| match number % 2 {
            0 => format!("GET key:{number}"),
            _ => format!("HGET key:{number} field"),
        };
        let replies = self.client.ask_all(numbers.clone().map(read));
        for (number, reply) in numbers.zip(replies) {
            assert_eq!(reply, Reply::Bulk(value_of(number)), "key {number} of {}", self.key_count);
        }
    }

    /// Reads a sample. Its keys are others each time, because a read would spare them.
    fn expect_newest_keys(&mut self, count: u64) {
        self.expect_keys((self.key_count - count..self.key_count).step_by(101));
    }

    fn write_until(&mut self, time_max: Duration, mut is_done: impl FnMut(&mut Resp) -> bool) {
        let start = Instant::now();
        while !is_done(&mut self.client) {
            assert!(start.elapsed() < time_max, "not done after {} keys", self.key_count);
            (0..ROUNDS_PER_CHECK).for_each(|_| self.run_round());
        }
    }
}

fn value_of(number: u64) -> Vec<u8> {
    incompressible(number, if number.is_multiple_of(2) { STRING_SIZE } else { FIELD_SIZE })
}

fn write_command(number: u64) -> Vec<Vec<u8>> {
    let key = format!("key:{number}").into_bytes();
    match number % 2 {
        0 => vec![b"SET".to_vec(), key, value_of(number)],
        _ => vec![b"HSET".to_vec(), key, b"field".to_vec(), value_of(number)],
    }
}

fn key_count(client: &mut Resp) -> u64 {
    let Reply::Integer(count) = client.ask("DBSIZE") else { panic!("`DBSIZE` has failed") };
    count as u64
}

fn is_ready(port: u16) -> bool {
    run(&["cluster", "ready", &format!("--address=127.0.0.1:{port}")]).code == Some(0)
}

fn has_evicted(client: &mut Resp) -> bool {
    !words(client.ask("INFO stats")).contains("evicted_keys:0")
}

fn replace_nodes(disk_mib: u64, replaced_count: usize, time_max: Duration) {
    let (trial, mut nodes) = Trial::start(Purpose::DiskCache { disk_mib }, LIMIT_MIB, time_max);
    let client = Application::connect(trial.ports[0]);
    let mut application = Application { client, key_count: 0, slowest_round: Duration::ZERO };
    application.write_until(time_max, has_evicted);
    let full_count = key_count(&mut application.client);
    // The order of eviction is exact only to a few segments, of which a small disk has few.
    let newest_count = full_count / if disk_mib < 256 { 4 } else { 2 };

    for index in 0..replaced_count {
        let other_port = trial.ports[(index + 1) % nodes.len()];
        application.client = Application::connect(other_port);

        let start = Instant::now();
        let config = &trial.configs[index];
        nodes.remove(index);
        fs::remove_dir_all(config.with_file_name("data")).unwrap();
        nodes.insert(index, Container::start(config, LIMIT_MIB));
        application.write_until(time_max, |_| is_ready(trial.ports[index]) && is_ready(other_port));

        let held_count = key_count(&mut application.client);
        println!(
            "node {} after {:?}: {held_count} of {full_count} keys, {} written, slowest round {:?}",
            index + 1,
            start.elapsed(),
            application.key_count,
            application.slowest_round,
        );
        assert!(full_count / 10 * 9 < held_count);
        application.expect_newest_keys(newest_count);
    }

    // The copied keys leave in the order of their age, and so do those after them.
    for _ in 0..5 {
        let end = application.key_count + full_count / 4;
        while application.key_count < end {
            application.run_round();
        }
        application.expect_newest_keys(newest_count);
    }

    for node in &mut nodes {
        assert!(node.anonymous_mib().unwrap() <= LIMIT_MIB);
    }
}

#[test]
#[ignore = "ci"]
fn a_full_database_survives_a_new_node() {
    replace_nodes(64, 1, Duration::from_secs(120));
}

#[test]
#[ignore = "takes several minutes"]
fn manual_a_full_database_of_2_gib_survives_three_new_nodes() {
    replace_nodes(2048, 3, Duration::from_secs(600));
}
