//! Strings in chunks, whose every change touches several of them.
//!
//! **Invariant.** A string has the same mark at the start of each block, and no other digits.

use evenkeel_wire::reply::Reply;

use super::{Client, NamedClient, PREFIX, PushSession, World, ask};
use crate::reports::text::describe;

/// The second mark crosses the end of a chunk.
const BLOCK_SIZE: usize = 16_383;
const BLOCK_COUNT: usize = 3;

pub(super) async fn act(world: &World, session: &mut PushSession, operand: u64) -> Option<()> {
    let keys = ["{text}a", "{text}b", "page"].map(|name| format!("{PREFIX}{name}"));
    let [key, other] = [operand, operand + 1].map(|it| &keys[it as usize % 3]);
    let marks = (0..BLOCK_COUNT)
        .rev()
        .map(|it| format!("SETRANGE {key} {} {operand:03}\n", it * BLOCK_SIZE));
    let change = match operand / 3 % 8 {
        0 => format!("RENAME {key} {other}\n"),
        1 => format!("COPY {key} {other} REPLACE\n"),
        2 => format!("PEXPIRE {key} 200\n"),
        _ => format!("{}APPEND {key} x\n", String::from_iter(marks)),
    };
    let Reply::Array(replies) = ask(world, session, &format!("MULTI\nGET {key}\nEXEC")).await??
    else {
        return None;
    };
    if replies[0] != Reply::Null && !matches!(&replies[0], Reply::Bulk(it) if is_whole(it)) {
        Client::fail(world, format!("{key} is partial: {}", describe(&replies[0])));
    }
    ask(world, session, &format!("MULTI\n{change}EXEC")).await.map(drop)
}

fn is_whole(value: &[u8]) -> bool {
    value.iter().filter(|it| it.is_ascii_digit()).count() == 3 * BLOCK_COUNT
        && value.chunks(BLOCK_SIZE).all(|it| it.starts_with(&value[..3]))
}
