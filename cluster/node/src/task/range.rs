//! The tasks that only a key range serves, and their replies. `cluster::splitter` describes how the
//! steps of a split fit together.

use bytes::Bytes;
use evenkeel_core::placement::catalog::Boundary;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::command::OwnedInvocation;
use crate::encoding::bounds::{Bounds, Interval, decode_boundary, encode_boundary};

#[derive(Debug, Clone)]
pub(crate) enum RangeTask {
    /// Run a read over all keys on the first part of the interval, or with `is_reverse` on the last.
    /// The reply is `covered`.
    Read { interval: Interval, is_reverse: bool, command: OwnedInvocation },
    /// Delete some keys from this position on. The reply is `covered`, with their number.
    Flush(Boundary),
    /// The reply is a `RangeState`.
    Describe,
    /// Make the last writable keys read-only, but none before this position.
    Freeze(Boundary),
    /// Read the last frozen keys. The reply is an array of the arguments of an `Ingest`.
    Export,
    /// Add the keys just before the held ones, read-only. `puts` is an engine batch.
    Ingest { interval: Interval, puts: Bytes, time_ms: u64 },
    /// Delete the frozen keys from this position on, which the new range holds.
    Release(Boundary),
    /// Make the keys from this position on writable, which the source has released.
    Activate { start: Boundary, time_ms: u64 },
}

/// A range as its leader describes it.
pub(crate) struct RangeState {
    pub(crate) bounds: Bounds,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    pub(crate) time_ms: u64,
}

impl RangeTask {
    pub(crate) fn is_write(&self) -> bool {
        !matches!(self, RangeTask::Read { .. } | RangeTask::Describe | RangeTask::Export)
    }

    pub(crate) fn encode(&self) -> Vec<Bytes> {
        let at = encode_boundary;
        let time = |ms: &u64| Bytes::copy_from_slice(&ms.to_le_bytes());
        match self {
            RangeTask::Read { interval, is_reverse, command } => {
                let name = if *is_reverse { "reverse" } else { "read" };
                [&[name.into(), at(&interval.start), at(&interval.end)], command.arguments()]
                    .concat()
            }
            RangeTask::Flush(start) => vec!["flush".into(), at(start)],
            RangeTask::Describe => vec!["describe".into()],
            RangeTask::Freeze(start) => vec!["freeze".into(), at(start)],
            RangeTask::Export => vec!["export".into()],
            RangeTask::Ingest { interval, puts, time_ms } => vec![
                "ingest".into(),
                at(&interval.start),
                at(&interval.end),
                puts.clone(),
                time(time_ms),
            ],
            RangeTask::Release(start) => vec!["release".into(), at(start)],
            RangeTask::Activate { start, time_ms } => {
                vec!["activate".into(), at(start), time(time_ms)]
            }
        }
    }

    pub(crate) fn decode(arguments: &[Bytes]) -> Option<RangeTask> {
        let at = decode_boundary;
        let time = |it: &[u8]| it.try_into().ok().map(u64::from_le_bytes);
        let (name, rest) = arguments.split_first()?;
        Some(match (&name[..], rest) {
            (b"read" | b"reverse", [start, end, command @ ..]) => RangeTask::Read {
                interval: at(start)?..at(end)?,
                is_reverse: name == "reverse",
                command: OwnedInvocation::parse(command.to_vec()).ok()?,
            },
            (b"flush", [start]) => RangeTask::Flush(at(start)?),
            (b"describe", []) => RangeTask::Describe,
            (b"freeze", [start]) => RangeTask::Freeze(at(start)?),
            (b"export", []) => RangeTask::Export,
            (b"ingest", [start, end, puts, ms]) => RangeTask::Ingest {
                interval: at(start)?..at(end)?,
                puts: puts.clone(),
                time_ms: time(ms)?,
            },
            (b"release", [start]) => RangeTask::Release(at(start)?),
            (b"activate", [start, ms]) => {
                RangeTask::Activate { start: at(start)?, time_ms: time(ms)? }
            }
            _ => return None,
        })
    }

    /// Decodes the reply to `Export`.
    pub(crate) fn from_reply(reply: Reply) -> Option<RangeTask> {
        let Reply::Array(parts) = reply else { return None };
        let bulk = |part| if let Reply::Bulk(bytes) = part { Some(bytes) } else { None };
        RangeTask::decode(&parts.into_iter().map(bulk).collect::<Option<Vec<_>>>()?)
    }
}

impl RangeState {
    pub(crate) fn encode(&self) -> Reply {
        let numbers = [self.keys, self.bytes, self.time_ms].map(|it| Reply::Integer(it as i64));
        Reply::Array(numbers.into_iter().chain([Reply::bulk(self.bounds.encode())]).collect())
    }

    pub(crate) fn decode(reply: &Reply) -> Option<RangeState> {
        use Reply::{Array, Bulk, Integer};
        let Array(parts) = reply else { return None };
        let [Integer(keys), Integer(bytes), Integer(time_ms), Bulk(bounds)] = &parts[..] else {
            return None;
        };
        let [keys, bytes, time_ms] = [keys, bytes, time_ms].map(|it| *it as u64);
        Some(RangeState { bounds: Bounds::decode(bounds)?, keys, bytes, time_ms })
    }
}

/// Builds the reply for part of an interval: where that part stops, and its result.
pub(crate) fn covered(stop: &Boundary, result: Reply) -> Reply {
    if result.is_error() {
        result
    } else {
        Reply::Array(vec![Reply::Bulk(encode_boundary(stop)), result])
    }
}

pub(crate) fn decode_covered(reply: Reply) -> Option<(Boundary, Reply)> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(stop), result] = <[Reply; 2]>::try_from(parts).ok()? else { return None };
    Some((decode_boundary(&stop)?, result))
}

/// Builds the reply that the keys from `end` on have left a range for good. No copy of a write that
/// gets it has been or will be applied there.
pub(crate) fn moved_on(end: &[u8]) -> Reply {
    ErrorKind::RangeMoved.reply(hex::encode(end))
}

pub(crate) fn decode_moved_on(reply: &Reply) -> Option<Bytes> {
    let Reply::Error(text) = reply else { return None };
    hex::decode(text.strip_prefix(ErrorKind::RangeMoved.prefix())?).ok().map(Bytes::from)
}
