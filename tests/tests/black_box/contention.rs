//! Tests of many connections that write the same key.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::binary::TempDir;
use crate::cluster::Cluster;
use crate::resp::{Reply, Resp};

const CONNECTION_COUNT: i64 = 16;
const PIPELINE_COUNT: i64 = 120;
const PIPELINE_SIZE: i64 = 8;

/// Increments that were evaluated on top of an aborted transaction must be retried a bounded number
/// of times. Transactions abort here because another key in the watched hash slot is deleted
/// concurrently. Every increment must succeed and be counted, and few may be proposed twice.
#[test]
#[ignore = "ci"]
fn a_counter_makes_progress_alongside_aborted_transactions() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path.join("cluster"), 1);
    let port = cluster.port_of(1);
    let is_done = AtomicBool::new(false);
    let counted = thread::scope(|scope| {
        let transactions = scope.spawn(|| run_transactions(port, &is_done));
        let counting: Vec<_> = (0..CONNECTION_COUNT).map(|_| scope.spawn(|| count(port))).collect();
        let replies: Vec<Vec<Reply>> =
            counting.into_iter().map(|counting| counting.join().unwrap()).collect();
        is_done.store(true, Ordering::Relaxed);
        for reply in replies.iter().flatten() {
            assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
        }
        transactions.join().unwrap() + CONNECTION_COUNT * PIPELINE_COUNT * PIPELINE_SIZE
    });
    let last = cluster.connect(1).ask("GET {t}counter");
    assert_eq!(last, Reply::Bulk(counted.to_string().into_bytes()));
    let proposals = proposals(&mut cluster.connect(1));
    assert!(proposals < counted + counted / 5, "{proposals} proposals for {counted}");
}

/// Returns the number of proposals that the node has made.
fn proposals(connection: &mut Resp) -> i64 {
    let Reply::Bulk(info) = connection.ask("INFO") else { panic!("expected a bulk reply to INFO") };
    let info = String::from_utf8(info).unwrap();
    let line = info.lines().find_map(|line| line.strip_prefix("proposals:"));
    line.unwrap().parse().unwrap()
}

fn words(text: &str) -> Vec<Vec<u8>> {
    text.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

fn count(port: u16) -> Vec<Reply> {
    let mut connection = Resp::connect(port).unwrap();
    let pipeline = vec![words("INCR {t}counter"); PIPELINE_SIZE as usize];
    (0..PIPELINE_COUNT).flat_map(|_| connection.pipeline(&pipeline).unwrap()).collect()
}

/// Runs transactions that race with a delete, and returns how many committed.
fn run_transactions(port: u16, is_done: &AtomicBool) -> i64 {
    let mut one = Resp::connect(port).unwrap();
    let mut other = Resp::connect(port).unwrap();
    let mut count = 0;
    while !is_done.load(Ordering::Relaxed) {
        other.ask("SET {t}other 1");
        one.ask("WATCH {t}watched");
        let deleter = thread::spawn(move || {
            other.ask("DEL {t}other");
            other
        });
        let transaction = [words("MULTI"), words("INCR {t}counter"), words("EXEC")];
        let replies = one.pipeline(&transaction).unwrap();
        count += i64::from(matches!(replies.last(), Some(Reply::Array(_))));
        other = deleter.join().unwrap();
    }
    count
}
