//! Tests of simulated sleeps, clock drift and wall clock jumps.

use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use evenkeel_runtime::simulated::{self, Kill, clocks, create_node, now_ns, sleep_true};
use evenkeel_runtime::{clock, next_tick, sleep, spawn, timeout};

use super::{finish, ip, with_echo};

#[test]
fn sleeps_are_precise_and_cancelled_timeouts_add_no_delay() {
    with_echo(|_| async {
        for wait_us in [1, 10, 80, 500, 1_500, 1_000_000] {
            let before_ns = now_ns();
            sleep(Duration::from_micros(wait_us)).await;
            let late_ns = now_ns() - before_ns - wait_us * 1000;
            assert!(late_ns < 1_000, "a sleep of {wait_us} us was {late_ns} ns late");
        }
        let before = clock::monotonic_us();
        for _ in 0..1_000 {
            timeout(Duration::MAX, sleep(Duration::from_micros(50))).await.unwrap();
        }
        assert!(clock::monotonic_us() - before < 52_000);
    });
}

/// Ticks stay aligned regardless of when the wait starts or how long the work between them takes.
#[test]
fn ticks_are_multiples_of_their_period() {
    with_echo(|_| async {
        for (work_ms, period_ms) in [(7, 50), (0, 50), (130, 100), (1, 250)] {
            sleep(Duration::from_millis(work_ms)).await;
            let before_us = clock::monotonic_us();
            let period_us = period_ms * 1_000;
            next_tick(Duration::from_millis(period_ms)).await;
            let late_us = clock::monotonic_us() - (before_us / period_us + 1) * period_us;
            assert!(late_us <= 1, "{late_us} us");
        }
    });
}

#[test]
fn sleeps_follow_clock_drift() {
    static TRUE_NS: AtomicU64 = AtomicU64::new(0);
    finish(simulated::run(1, || async {
        let node = create_node("fast", ip(3), || async {
            let true_ns = now_ns();
            let local_us = clock::monotonic_us();
            sleep(Duration::from_secs(10)).await;
            assert_eq!((clock::monotonic_us() - local_us) / 10, 1_000_000);
            TRUE_NS.store(now_ns() - true_ns, Ordering::Relaxed);
            pending::<()>().await;
        });
        clocks::set_drift_ppm(node, 100_000);
        sleep_true(Duration::from_secs(60)).await;
        assert_eq!(TRUE_NS.load(Ordering::Relaxed) / 1_000, 10_000_000 * 10 / 11);

        // Halfway through the next sleep the clock slows down: 5 s remain, at half speed.
        clocks::set_drift_ppm(node, 0);
        simulated::kill(node, Kill::Process);
        simulated::restart(node);
        sleep_true(Duration::from_secs(5)).await;
        clocks::set_drift_ppm(node, -500_000);
        sleep_true(Duration::from_secs(60)).await;
        assert_eq!(TRUE_NS.load(Ordering::Relaxed) / 1_000_000, 15_000);
    }));
}

#[test]
fn wall_clock_faults_do_not_affect_monotonic_clock() {
    with_echo(|echo| async move {
        let start = clocks::reading(echo);
        assert!(start.wall_ms.abs_diff(clocks::true_wall_ms()) <= 1);
        clocks::jump_ms(echo, -5_000);
        assert_eq!(clocks::reading(echo).wall_ms, start.wall_ms - 5_000);
        clocks::set_offset_ms(echo, 60_000);
        assert_eq!(clocks::reading(echo).wall_ms, start.wall_ms + 60_000);
        clocks::freeze(echo);
        sleep_true(Duration::from_secs(1)).await;
        let frozen = clocks::reading(echo);
        assert_eq!(frozen.wall_ms, start.wall_ms + 60_000);
        assert_eq!((frozen.monotonic_us - start.monotonic_us) / 1000, 1_000);
        clocks::thaw(echo);
        assert_eq!(clocks::reading(echo).wall_ms, start.wall_ms + 61_000);
    });
}

/// Suspends the machine for an hour during a ten-second sleep. The monotonic clock counts the hour
/// and the sleep does not.
#[test]
fn suspend_stops_sleeps_but_not_monotonic_clock() {
    static TRUE_S: AtomicU64 = AtomicU64::new(0);
    static LOCAL_S: AtomicU64 = AtomicU64::new(0);
    const HOUR_S: u64 = 3_600;
    finish(simulated::run(1, || async {
        let node = create_node("laptop", ip(3), || async {
            let true_ns = now_ns();
            let local_us = clock::monotonic_us();
            sleep(Duration::from_secs(10)).await;
            LOCAL_S.store((clock::monotonic_us() - local_us) / 1_000_000, Ordering::Relaxed);
            TRUE_S.store((now_ns() - true_ns) / 1_000_000_000, Ordering::Relaxed);
            pending::<()>().await;
        });
        sleep_true(Duration::from_secs(4)).await;
        simulated::suspend(node);
        sleep_true(Duration::from_secs(HOUR_S)).await;
        simulated::resume(node);
        sleep_true(Duration::from_secs(5)).await;
        assert_eq!(TRUE_S.load(Ordering::Relaxed), 0, "a second is left");
        sleep_true(Duration::from_secs(2)).await;
        assert_eq!(TRUE_S.load(Ordering::Relaxed), HOUR_S + 10);
        assert_eq!(LOCAL_S.load(Ordering::Relaxed), HOUR_S + 10);
    }));
}

/// Runs 100 single-poll tasks on a slow node and on a normal one. Only the slow node is delayed.
#[test]
fn slow_cpu_delays_only_its_own_tasks() {
    static DONE_MS: [AtomicU64; 2] = [AtomicU64::new(0), AtomicU64::new(0)];
    finish(simulated::run(1, || async {
        let [slow, _] = [0, 1].map(|index| {
            create_node(&format!("node-{index}"), ip(3 + index as u8), move || async move {
                sleep(Duration::from_secs(1)).await;
                let tasks: Vec<_> = (0..100).map(|_| spawn(async {})).collect();
                for task in tasks {
                    task.await;
                }
                DONE_MS[index].store(now_ns() / 1_000_000, Ordering::Relaxed);
                pending::<()>().await;
            })
        });
        simulated::slow_down(slow, Duration::from_millis(1));
        sleep_true(Duration::from_secs(2)).await;
        let [slow_ms, quick_ms] = [0, 1].map(|index| DONE_MS[index].load(Ordering::Relaxed));
        assert_eq!(quick_ms, 1_000);
        assert!((1_100..1_300).contains(&slow_ms), "done after {slow_ms} ms");
        assert!(simulated::delays(slow) > 50);
    }));
}
