//! Which commands on one key have a meaning without consensus, and what each reads and changes.

use crate::command::Invocation;
use crate::command::properties::{CHANGES_TTL, CONDITIONAL, MULTI_MASTER};
use crate::types::collection::Kind;

/// The index of the first argument after the key.
const AFTER_KEY: usize = 2;

#[derive(Debug, Clone, Copy)]
pub(in crate::multi_master) struct Plan {
    pub(in crate::multi_master) scope: Scope,
    pub(super) effect: Effect,
}

/// The elements of a collection that a command needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::multi_master) enum Scope {
    None,
    /// Only their number, which is the reply.
    Length,
    /// Those that every `step`th argument names.
    Named {
        first: usize,
        step: usize,
    },
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    /// Sets or deletes the whole key.
    Replace,
    Renew,
    /// Writes its elements even if they keep their values, so that it wins against a concurrent remove.
    Assign,
    Add,
    Remove,
    /// `RESTOREPART`.
    Restore,
}

impl Plan {
    /// Returns `None` if the command needs consensus, or does not have exactly one key.
    pub(in crate::multi_master) fn of(command: &Invocation<'_>) -> Option<Plan> {
        // The options of `EXPIRE` are judged by the versions that were read. Others would promise exclusion.
        let is_conditional = command.has(CONDITIONAL) && !command.has(CHANGES_TTL);
        if is_conditional || command.keys().count() != 1 {
            return None;
        }
        let each = Scope::Named { first: AFTER_KEY, step: 1 };
        let pairs = Scope::Named { first: AFTER_KEY, step: 2 };
        let reads_elements = !command.is_write()
            && !command.has_key_patterns()
            && matches!(command.row.kind, Some(Kind::Hash | Kind::Set | Kind::SortedSet));
        let (scope, effect) = match command.row.spec().name {
            "incr" | "incrby" | "incrbyfloat" | "decr" | "decrby" => (Scope::None, Effect::Add),
            "hincrby" | "hincrbyfloat" => (pairs, Effect::Add),
            "hset" | "hmset" => (pairs, Effect::Assign),
            "sadd" => (each, Effect::Assign),
            "zadd" => return Plan::of_scores(command, Effect::Assign),
            "zincrby" => return Plan::of_scores(command, Effect::Add),
            "hdel" | "srem" | "zrem" => (each, Effect::Remove),
            "spop" | "zpopmin" | "zpopmax" | "zmpop" | "zremrangebylex" | "zremrangebyrank"
            | "zremrangebyscore" => (Scope::All, Effect::Remove),
            "restorepart" => (Scope::All, Effect::Restore),
            "hlen" | "scard" | "zcard" => (Scope::Length, Effect::None),
            "hget" | "hmget" | "hexists" | "hstrlen" | "sismember" | "smismember" | "zscore"
            | "zmscore" => (each, Effect::None),
            "dump" | "memory|usage" | "object|encoding" => (Scope::All, Effect::None),
            _ if reads_elements => (Scope::All, Effect::None),
            _ if !command.has(MULTI_MASTER) => return None,
            _ if !command.is_write() => (Scope::None, Effect::None),
            _ if command.has(CHANGES_TTL) => (Scope::None, Effect::Renew),
            _ => (Scope::None, Effect::Replace),
        };
        Some(Plan { scope, effect })
    }

    /// Reads the options of `ZADD`.
    fn of_scores(command: &Invocation<'_>, mut effect: Effect) -> Option<Plan> {
        let mut first = AFTER_KEY + 1;
        for option in command.arguments.iter().skip(AFTER_KEY) {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if ["nx", "xx", "gt", "lt"].into_iter().any(is) {
                return None;
            } else if is("incr") {
                effect = Effect::Add;
            } else if !is("ch") {
                break;
            }
            first += 1;
        }
        Some(Plan { scope: Scope::Named { first, step: 2 }, effect })
    }
}
