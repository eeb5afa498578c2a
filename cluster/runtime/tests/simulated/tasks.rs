//! Tests that tasks, nodes and time are madsim's, and of when tasks are dropped.

use std::future::pending;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use evenkeel_runtime::simulated::{self, Kill, NodeId, create_node, now_ns, sleep_true, this_node};
use evenkeel_runtime::{sleep, spawn};
use madsim::runtime::Handle;

use super::{finish, ip};

const MS: Duration = Duration::from_millis(1);

/// A task that is spawned and sleeps through madsim alone is paused, resumed and killed with its
/// node, and sees the same time.
#[test]
fn a_madsim_task_follows_its_node() {
    static TICKS: AtomicU64 = AtomicU64::new(0);
    finish(simulated::run(1, || async {
        let node = create_node("ticker", ip(1), || {
            madsim::task::spawn(async {
                loop {
                    madsim::time::sleep(10 * MS).await;
                    TICKS.fetch_add(1, Ordering::Relaxed);
                }
            })
        });
        let ticks = async || {
            sleep_true(105 * MS).await;
            TICKS.swap(0, Ordering::Relaxed)
        };
        assert_eq!(ticks().await, 10);
        simulated::pause(node);
        assert_eq!(ticks().await, 0);
        simulated::resume(node);
        assert_eq!(ticks().await, 11);
        simulated::kill(node, Kill::Process);
        assert!(Handle::current().is_exit("ticker"));
        assert_eq!(ticks().await, 0);
        simulated::restart(node);
        assert_eq!(ticks().await, 10);
        assert_eq!(madsim::time::TimeHandle::current().elapsed().as_nanos(), now_ns().into());
    }));
}

/// Records the node on which it is dropped.
struct DropWitness(&'static Mutex<Vec<NodeId>>);

impl Drop for DropWitness {
    fn drop(&mut self) {
        self.0.lock().unwrap().push(this_node());
    }
}

/// Creates a paused node with one task that is ready to run and one that is not.
async fn create_paused(dropped: &'static Mutex<Vec<NodeId>>) -> NodeId {
    let node = create_node("paused", ip(1), move || async move {
        spawn(async move {
            let _witness = DropWitness(dropped);
            pending::<()>().await;
        });
        let _witness = DropWitness(dropped);
        sleep(2 * MS).await;
    });
    sleep_true(MS).await;
    simulated::pause(node);
    sleep_true(10 * MS).await;
    node
}

#[test]
fn tasks_of_a_paused_node_are_dropped_on_that_node_when_it_is_killed() {
    static DROPPED: Mutex<Vec<NodeId>> = Mutex::new(Vec::new());
    let node = finish(simulated::run(1, || async {
        let node = create_paused(&DROPPED).await;
        simulated::kill(node, Kill::Power);
        sleep_true(MS).await;
        node
    }));
    assert_eq!(*DROPPED.lock().unwrap(), [node, node]);
}

#[test]
fn no_destructor_runs_after_the_run_has_ended() {
    static DROPPED: Mutex<Vec<NodeId>> = Mutex::new(Vec::new());
    finish(simulated::run(1, || create_paused(&DROPPED)));
    assert_eq!(*DROPPED.lock().unwrap(), []);
}

/// When the supervisor returns, one task is ready, one is aborted and one timer is due.
#[test]
fn nothing_runs_after_the_supervisor_has_returned() {
    static DROPPED: Mutex<Vec<NodeId>> = Mutex::new(Vec::new());
    finish(simulated::run(1, || async {
        let witness = DropWitness(&DROPPED);
        spawn(async move { drop(witness) }).abort();
        create_node("late", ip(1), || async { panic!("a task ran after the end") });
        simulated::schedule(Duration::ZERO, || panic!("a timer fired after the end"));
    }));
    assert_eq!(*DROPPED.lock().unwrap(), []);
}

#[test]
fn a_deadlock_ends_the_run() {
    assert!(simulated::run(1, pending::<()>).outcome.is_err());
}
