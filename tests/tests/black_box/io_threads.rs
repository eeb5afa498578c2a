//! `listen.io_threads`. With `EVENKEEL_TEST_IO_THREADS=N`, the nodes of all other tests have threads too.

use crate::binary::run;
use crate::cluster::wait_until;
use crate::http::get;
use crate::resp::{Reply, check, words};
use crate::standalone::Standalone;

#[test]
#[ignore = "ci"]
fn operators_see_the_threads() {
    let node = Standalone::start(&["listen.io_threads=2"]);
    let expected = ["io-threads", "3"].map(|it| Reply::Bulk(it.into()));
    assert_eq!(node.connect().ask("CONFIG GET io-threads"), Reply::Array(expected.into()));
    wait_until("each thread has a sample", || {
        let text = get(node.http_port, "/metrics").text();
        ["node", "client-io-0", "client-io-1"].iter().all(|it| {
            text.contains(&format!("evenkeel_thread_cpu_seconds_total{{thread=\"{it}\"}}"))
        })
    });
    assert!(run(&["config", "show", "--set=listen.io_threads=33"]).err.contains("at most 32"));
}

#[test]
#[ignore = "ci"]
fn a_stalled_client_is_killed_and_a_blocked_one_disconnects() {
    let node = Standalone::start(&["listen.io_threads=1", "listen.resp_keyspace=cache"]);
    let [mut admin, mut stalled, mut blocked] = [(); 3].map(|()| node.connect());
    check(&mut admin, "SETRANGE large 1000000 x", "Integer");
    let Reply::Integer(id) = stalled.ask("CLIENT ID") else { panic!() };
    (0..200).for_each(|_| stalled.send("GET large"));
    blocked.send("BLPOP queue 0");
    wait_until("it blocks", || words(admin.ask("INFO clients")).contains("blocked_clients:1"));
    drop(blocked);
    check(&mut admin, &format!("CLIENT KILL ID {id}"), "Integer(1)");
    wait_until("both are gone", || words(admin.ask("CLIENT LIST")).matches("laddr=").count() == 1);
    assert!((0..200).any(|_| stalled.reply().is_err()));
    check(&mut admin, "RPUSH queue kept", "Integer(1)");
    check(&mut admin, "LLEN queue", "Integer(1)");
}
