//! Tests of the production backend. Those with sockets are in `streams`, because a child process that
//! is starting would keep a closed socket open.
#![cfg(not(madsim))]
#![expect(clippy::unwrap_used, reason = "tests and their helper functions fail by panicking")]

use std::cell::Cell;
use std::future::pending;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime::{
    Either, Elapsed, block_on, clock, either, process, random_u64, sleep, spawn, timeout, yield_now,
};

#[test]
fn timeout_expires_only_for_pending_future() {
    block_on(async {
        let before_us = clock::monotonic_us();
        assert_eq!(timeout(Duration::from_millis(20), pending::<()>()).await, Err(Elapsed));
        assert!(20_000 <= clock::monotonic_us() - before_us);
        assert_eq!(timeout(Duration::from_secs(60), async { 1 }).await, Ok(1));
        assert_eq!(timeout(Duration::ZERO, async { 1 }).await, Ok(1), "a tie goes to the future");
    });
}

#[test]
fn either_prefers_the_first() {
    block_on(async {
        for _ in 0..100 {
            assert_eq!(either(async { 1 }, async { 2 }).await, Either::Left(1));
        }
        assert_eq!(either(pending::<u8>(), async { 2 }).await, Either::Right(2));
    });
}

#[test]
fn abort_cancels_task_and_drop_detaches_it() {
    block_on(async {
        let witness = Rc::new(());
        let held = Rc::clone(&witness);
        let task = spawn(async move {
            let _held = held;
            pending::<()>().await;
        });
        yield_now().await;
        task.abort();
        assert_eq!(task.await, None);
        assert_eq!(Rc::strong_count(&witness), 1);

        let done = Rc::new(Cell::new(false));
        let flag = Rc::clone(&done);
        drop(spawn(async move {
            sleep(Duration::from_millis(1)).await;
            flag.set(true);
        }));
        while !done.get() {
            yield_now().await;
        }
    });
}

#[test]
fn task_panic_propagates_to_awaiter() {
    let result = std::panic::catch_unwind(|| {
        block_on(async { spawn(async { panic!("on purpose") }).await });
    });
    assert!(result.is_err());
}

#[test]
fn clocks_and_randomness_come_from_host() {
    assert!(1_700_000_000_000 < clock::wall_ms());
    assert!(clock::monotonic_us() <= clock::monotonic_us());
    assert_ne!(random_u64(), random_u64());
}

/// Set in the environment of a child process that is expected to exit.
const CHILD: &str = "EVENKEEL_RUNTIME_TEST_CHILD";

fn is_child() -> bool {
    std::env::var_os(CHILD).is_some()
}

/// Runs the named test again in a child process.
fn start_child(test: &str) -> Child {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]).env(CHILD, "1");
    command.stdout(Stdio::piped()).spawn().unwrap()
}

#[test]
fn failed_process_exits_with_code_70() {
    if is_child() {
        process::fail_now("the disk is gone".into());
    }
    let status = start_child("failed_process_exits_with_code_70").wait().unwrap();
    assert_eq!(status.code(), Some(70));
}

#[test]
fn sigterm_and_sigint_are_handled() {
    if is_child() {
        block_on(async {
            // The signal handlers are installed by the first poll.
            either(process::terminated(), async {
                println!("ready");
                pending::<()>().await;
            })
            .await;
        });
        std::process::exit(42);
    }
    for signal in ["-TERM", "-INT"] {
        let mut child = start_child("sigterm_and_sigint_are_handled");
        let output = BufReader::new(child.stdout.take().unwrap());
        assert!(output.lines().any(|line| line.unwrap().contains("ready")));
        let sent = Command::new("kill").args([signal, &child.id().to_string()]).status();
        assert!(sent.unwrap().success());
        assert_eq!(child.wait().unwrap().code(), Some(42));
    }
}
