//! Checks that every planted bug is detected by the random simulation or by a data-driven test.
//!
//! To see which tests detect each bug, run `cargo test -p evenkeel-core --features planted-bugs
//! --test planted -- --nocapture`.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod common;

use std::any::Any;
use std::panic::catch_unwind;

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::replica::Algorithm;

use crate::common::{harness, simulation};

/// The number of seeds to try before a bug counts as undetected.
const SEEDS: u64 = 3_000;

/// Plants each bug in turn. The data-driven tests run first because they are faster. This is a
/// single test because the planted bug is process-wide state.
#[test]
fn every_planted_bug_is_detected() {
    std::panic::set_hook(Box::new(|_| ())); // Hundreds of panics are expected.
    let mut detected = Vec::new();
    for (algorithm, bugs) in bugs_by_algorithm() {
        for &(bug, name) in bugs {
            bug.set_planted(true);
            detected.push((name, detect(algorithm)));
            bug.set_planted(false);
        }
    }
    drop(std::panic::take_hook());
    for (bug, how) in &detected {
        println!("{bug}: {}", how.as_deref().unwrap_or("NOT DETECTED"));
    }
    assert!(failing_test_files().is_empty(), "data-driven tests fail without a planted bug");
    let undetected: Vec<&str> =
        detected.iter().filter(|(_, how)| how.is_none()).map(|(bug, _)| *bug).collect();
    assert!(undetected.is_empty(), "undetected bugs: {undetected:?}");
}

fn bugs_by_algorithm() -> [(Algorithm, &'static [(PlantedBug, &'static str)]); 2] {
    use PlantedBug::{
        ChangeBeforeOwnCommit, EarlierTermCounted, PromiseBeforeFlush, TruncatedSuffixReturns,
    };
    let between =
        |first: PlantedBug, last: PlantedBug| &PlantedBug::ALL[first as usize..=last as usize];
    [
        (Algorithm::Paxos, between(PromiseBeforeFlush, ChangeBeforeOwnCommit)),
        (Algorithm::Raft, between(EarlierTermCounted, TruncatedSuffixReturns)),
    ]
}

fn detect(algorithm: Algorithm) -> Option<String> {
    let failing = failing_test_files();
    if !failing.is_empty() {
        return Some(failing.join("; "));
    }
    (0..SEEDS).find_map(|seed| {
        let panic = catch_unwind(|| simulation::run_seed(algorithm, seed)).err()?;
        Some(format!("simulation: {}", first_line(panic.as_ref())))
    })
}

/// Returns the names of the data-driven tests that produce different output or panic.
fn failing_test_files() -> Vec<String> {
    let mut paths: Vec<_> =
        std::fs::read_dir("tests/testdata").unwrap().map(|file| file.unwrap().path()).collect();
    paths.sort();
    let differs = |path: &std::path::PathBuf| catch_unwind(|| run_test_file(path)).is_err();
    let name = |path: std::path::PathBuf| path.file_stem().unwrap().to_string_lossy().into_owned();
    paths.into_iter().filter(differs).map(name).collect()
}

fn run_test_file(path: &std::path::Path) {
    datadriven::walk(path.to_str().unwrap(), |file| {
        let mut world = harness::World::default();
        file.run(|case| world.run(&format!("{} {}", case.directive, case.input.trim())));
    });
}

fn first_line(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_string()));
    text.unwrap_or_default().lines().next().unwrap_or_default().to_string()
}
