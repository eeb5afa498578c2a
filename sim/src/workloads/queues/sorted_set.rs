//! Sorted sets with deep trees, which are filled, trimmed, copied and renamed in bulk.
//!
//! **Invariant.** A set has the same members by score, by name and in a scan.

use std::collections::BTreeSet;

use evenkeel_wire::reply::Reply;

use super::{Client, NamedClient, PREFIX, PushSession, World, ask, numbers_in};

const MEMBER_COUNT: u64 = 48;
/// A long common prefix makes long separators, and so a deep tree.
const MEMBER_SIZE: usize = 400;

pub(super) async fn act(world: &World, session: &mut PushSession, operand: u64) -> Option<()> {
    let keys = ["{ranks}a", "{ranks}b", "board"].map(|name| format!("{PREFIX}{name}"));
    let [key, other] = [operand, operand + 1].map(|index| &keys[index as usize % 3]);
    let members = |prefix: &str, step: usize| {
        let numbers = (1..=MEMBER_COUNT).step_by(step);
        String::from_iter(numbers.map(|number| format!(" {prefix}{number:0>MEMBER_SIZE$}")))
    };
    let add = |step: usize| format!("ZADD {key}{}", members(&format!("{}.5 ", operand % 4), step));
    let trim = format!("ZREMRANGEBYRANK {key} {} {}", operand % 5, 8 + operand % 23);
    for change in match operand / 3 % 7 {
        0 => [trim, format!("RENAME {key} {other}")],
        1 => [add(1), format!("COPY {key} {other} REPLACE")],
        2 => [add(1), format!("RENAME {key} {other}\nZPOPMIN {other}")],
        3 => [trim, add(7)],
        4 => [format!("DEL {other}"), format!("ZUNIONSTORE {other} 1 {key}\nRENAME {other} {key}")],
        _ => [add(1), trim],
    } {
        ask(world, session, &format!("MULTI\n{change}\nEXEC")).await?;
    }
    let lines = format!(
        "MULTI\nZRANGE {key} 0 -1\nZSCAN {key} 1 COUNT 999\nZMSCORE {key}{}\nEXEC",
        members("", 1)
    );
    let Reply::Array(replies) = ask(world, session, &lines).await?? else { return None };
    let [by_score, scanned] = [0, 1].map(|index| {
        BTreeSet::from_iter(numbers_in(&replies[index]).into_iter().filter(|number| *number != 0))
    });
    let by_name = match &replies[2] {
        Reply::Array(scores) => Some(BTreeSet::from_iter(
            (1..).zip(scores).filter(|(_, score)| **score != Reply::Null).map(|(number, _)| number),
        )),
        _ => None,
    };
    if by_score != scanned || by_name.as_ref() != Some(&by_score) {
        let claim =
            format!("{key} has {by_score:?} by score, {by_name:?} by name, {scanned:?} in a scan");
        Client::fail(world, claim);
    }
    Some(())
}
