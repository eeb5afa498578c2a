//! The ids of entries in arguments and replies.

use std::ops::RangeInclusive;

use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;

use crate::types::collection::stream::Id;

const INVALID: CommandError =
    CommandError::Other("ERR Invalid stream ID specified as stream command argument");

/// The id that `XADD` asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewId {
    Now,
    InMillisecond(u64),
    Exact(Id),
}

impl NewId {
    pub(super) fn parse(text: &[u8]) -> Result<NewId, CommandError> {
        match text {
            b"*" => Ok(NewId::Now),
            [ms @ .., b'-', b'*'] => number(ms).map(NewId::InMillisecond),
            _ => parse_id(text).map(NewId::Exact),
        }
    }

    /// Ids grow even if the clock of a new leader is behind.
    pub(super) fn resolve(self, last_id: Id, now_ms: u64) -> Result<Id, CommandError> {
        let next = last_id.next().ok_or(CommandError::Other(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        match self {
            NewId::Now if PlantedBug::StreamIdFromClock.is_planted() => Ok(Id::new(now_ms, 0)),
            NewId::Now => Ok(next.max(Id::new(now_ms, 0))),
            NewId::InMillisecond(ms) if next.ms() <= ms => Ok(next.max(Id::new(ms, 0))),
            NewId::Exact(id) if next <= id => Ok(id),
            _ => Err(CommandError::Other(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item",
            )),
        }
    }
}

pub(super) fn parse_id(text: &[u8]) -> Result<Id, CommandError> {
    if matches!(text, b"-" | b"+") { Err(INVALID) } else { parse_bound(text, 0) }
}

/// Also accepts `-` and `+`. `sequence` completes an id that has only milliseconds.
pub(super) fn parse_bound(text: &[u8], sequence: u64) -> Result<Id, CommandError> {
    Ok(match (text, text.iter().position(|it| *it == b'-')) {
        (b"-", _) => Id::MIN,
        (b"+", _) => Id::MAX,
        (_, Some(at)) => Id::new(number(&text[..at])?, number(&text[at + 1..])?),
        (_, None) => Id::new(number(text)?, sequence),
    })
}

/// A `(` excludes a bound.
pub(super) fn parse_interval(start: &[u8], end: &[u8]) -> Result<RangeInclusive<Id>, CommandError> {
    let parse = |text: &[u8], sequence, step, error| match text {
        b"(-" | b"(+" => Err(INVALID),
        [b'(', id @ ..] => parse_bound(id, sequence)?
            .0
            .checked_add_signed(step)
            .map(Id)
            .ok_or(CommandError::Other(error)),
        _ => parse_bound(text, sequence),
    };
    let start = parse(start, 0, 1, "ERR invalid start ID for the interval")?;
    Ok(start..=parse(end, u64::MAX, -1, "ERR invalid end ID for the interval")?)
}

pub(super) fn id_reply(id: Id) -> Reply {
    Reply::Bulk(id.to_string().into())
}

fn number(text: &[u8]) -> Result<u64, CommandError> {
    str::from_utf8(text).ok().and_then(|it| it.parse().ok()).ok_or(INVALID)
}
