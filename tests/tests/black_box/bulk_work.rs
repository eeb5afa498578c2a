//! Trims, removals, copies and writes that are larger than the log takes at once.

use std::ops::Range;

use crate::cluster::wait_until;
use crate::replicas::info;
use crate::resp::{Resp, check};
use crate::standalone::Standalone;
use crate::transactions::exec;

pub(crate) fn member(number: usize) -> String {
    format!("{number:x<1000}")
}

pub(crate) fn members(numbers: impl Iterator<Item = usize>) -> String {
    numbers.map(|number| format!(" {}", member(number))).collect()
}

pub(crate) fn scored(numbers: Range<usize>) -> String {
    numbers.map(|number| format!(" {number} {}", member(number))).collect()
}

fn wait_for_live_bytes(client: &mut Resp, max: u64) {
    wait_until("the garbage is swept", || info(client, "log_live_bytes") <= max);
}

#[test]
#[ignore = "ci"]
fn a_large_list_is_renamed_and_trimmed() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    for numbers in [0..12_000, 12_000..24_000] {
        check(client, &format!("RPUSH a{}", members(numbers)), "000)");
    }
    let full = info(client, "log_live_bytes");
    // `a` and `e` share a shard.
    check(client, "RENAME a e", "OK");
    exec(client, "EXPIRE e 900; RENAME e b; LINDEX b 23456", "Bulk([50, 51, 52, 53, 54, 120");
    check(client, "PERSIST b", "Integer(1)");
    check(client, "LTRIM b -6000 -1", "OK");
    check(client, "RENAME b {b}2", "OK");
    wait_for_live_bytes(client, full / 3);
    check(client, &format!("LPOS {{b}}2 {}", member(23_999)), "Integer(5999)");
    check(client, "DBSIZE", "Integer(1)");
}

#[test]
#[ignore = "ci"]
fn a_large_removal_frees_both_trees_of_a_sorted_set() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    check(client, &format!("ZADD a{}", scored(0..12_000)), "Integer(12000)");
    let full = info(client, "log_live_bytes");
    check(client, &format!("ZREM a{}", members((0..12_000).step_by(2))), "Integer(6000)");
    check(client, "ZREMRANGEBYSCORE a -inf 8000", "Integer(4000)");
    check(client, "RENAME a b", "OK");
    check(client, &format!("ZMSCORE b{}", members(7999..8001)), "[Null, Null]");
    wait_for_live_bytes(client, full / 4);
    exec(client, "ZUNIONSTORE a 1 b; RENAME a b", "Integer(2000)");
    check(client, "ZINTERCARD 2 b b", "Integer(2000)");
}

#[test]
#[ignore = "ci"]
fn a_refused_transaction_leaves_no_chunks() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    check(client, &format!("RPUSH a{}", members(0..500)), "Integer(500)");
    let before = info(client, "log_live_bytes");
    let commands = format!(
        "RPUSH a{}; SETRANGE {{b}}1 5000000 x; SETRANGE {{b}}2 5000000 x",
        members(0..2000)
    );
    exec(client, &commands, "split it");
    wait_for_live_bytes(client, 2 * before);
    check(client, "LLEN a", "Integer(500)");
}
