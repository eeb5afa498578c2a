//! `XCLAIM` and `XAUTOCLAIM`, which give pending entries to another consumer.

use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;

use super::entry_reply;
use super::groups::{Member, open_group, shown};
use super::ids::{id_reply, parse_id, parse_interval};
use super::read::first;
use crate::command::handlers::arguments::{argument, at_least, integer, keyword};
use crate::evaluation::{EvalResult, Evaluation, rejected, value_size};
use crate::types::collection::stream::Id;
use crate::types::collection::{Result, each};

const COUNT_DEFAULT: usize = 100;
/// `XAUTOCLAIM` examines this many pending entries for each that it may return.
const EXAMINED_PER_RESULT: usize = 10;
const EXAMINED_COUNT_MAX: usize = 10_000;
/// `XAUTOCLAIM` takes no further entry beyond this size in bytes, and returns its cursor.
const CLAIMED_SIZE_MAX: usize = 512 * 1024;

#[derive(Default)]
struct Claim {
    now_ms: u64,
    idle_ms_min: u64,
    delivered_ms: Option<u64>,
    delivery_count: Option<u64>,
    /// An entry need not be pending.
    is_forced: bool,
    returns_ids: bool,
}

/// What a claim does with an id.
enum Verdict {
    Ignore,
    /// The entry was deleted, so it stops being pending.
    Forget,
    Take {
        reply: Reply,
        delivery_count: u64,
    },
}

impl Claim {
    fn new(arguments: List<'_>, command: &str, now_ms: u64) -> Result<Claim> {
        let idle_ms = integer(arguments, 3)
            .map_err(|_| rejected(format!("ERR Invalid min-idle-time argument for {command}")))?;
        Ok(Claim { now_ms, idle_ms_min: idle_ms.max(0) as u64, ..Claim::default() })
    }

    /// Reads the options of `XCLAIM`, and returns its `LASTID`.
    fn parse_options(&mut self, arguments: List<'_>, mut at: usize) -> Result<Id> {
        let mut last_id = Id::MIN;

        while at < arguments.count() {
            match keyword(
                arguments,
                at,
                &["FORCE", "JUSTID", "IDLE", "TIME", "RETRYCOUNT", "LASTID"],
            ) {
                Ok("FORCE") => self.is_forced = true,
                Ok("JUSTID") => self.returns_ids = true,
                Ok(name) if at + 1 < arguments.count() => {
                    at += 1;
                    let number = integer(arguments, at).map(|it| u64::try_from(it).ok());
                    let number = number.map_err(|_| {
                        rejected(format!("ERR Invalid {name} option argument for XCLAIM"))
                    });
                    match name {
                        "IDLE" => {
                            self.delivered_ms = number?.and_then(|it| self.now_ms.checked_sub(it))
                        }
                        "TIME" => self.delivered_ms = number?.filter(|it| *it <= self.now_ms),
                        "RETRYCOUNT" => self.delivery_count = number?,
                        _ => last_id = parse_id(argument(arguments, at)?)?,
                    }
                }
                _ => {
                    return Err(rejected(format!(
                        "ERR Unrecognized XCLAIM option '{}'",
                        shown(argument(arguments, at)?)
                    )));
                }
            }
            at += 1;
        }

        Ok(last_id)
    }

    fn judge(&self, Member { stream, group, .. }: &mut Member<'_, '_>, id: Id) -> Result<Verdict> {
        let count = match (stream.ranks_of(id..=id)?.is_empty(), stream.pending(group, id)?) {
            (true, _) => return Ok(Verdict::Forget),
            (_, Some(it)) if self.idle_ms_min <= self.now_ms.saturating_sub(it.delivered_ms) => {
                it.delivery_count
            }
            (_, None) if self.is_forced => 1,
            _ => return Ok(Verdict::Ignore),
        };
        let reply = if self.returns_ids {
            id_reply(id)
        } else {
            stream.entry(id)?.map_or(Reply::Null, entry_reply)
        };
        let delivery_count =
            self.delivery_count.unwrap_or(count.saturating_add((!self.returns_ids).into()));
        Ok(Verdict::Take { reply, delivery_count })
    }

    fn apply(
        &self,
        member: &mut Member<'_, '_>,
        id: Id,
        verdict: Verdict,
    ) -> Result<Option<Reply>> {
        let Member { stream, group, consumer, .. } = member;
        match verdict {
            Verdict::Ignore => Ok(None),
            Verdict::Forget => stream.remove_pending(group, id).map(|_| None),
            Verdict::Take { reply, delivery_count } => {
                let pending =
                    consumer.delivery(id, self.delivered_ms.unwrap_or(self.now_ms), delivery_count);
                stream.put_pending(group, &pending).map(|()| Some(reply))
            }
        }
    }
}

pub(super) fn claim<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let (mut stream, mut group) =
        open_group(evaluation, argument(arguments, 0)?, argument(arguments, 1)?, "")?;
    let mut claim = Claim::new(arguments, "XCLAIM", evaluation.now_ms)?;
    let ids = Vec::from_iter(arguments.iter().skip(4).map_while(|it| parse_id(it).ok()));
    let last_id = claim.parse_options(arguments, 4 + ids.len())?;
    if group.last_id < last_id {
        group.last_id = last_id;
        stream.extend(&[group.export()])?;
    }
    let mut member = Member::join(stream, group, argument(arguments, 2)?)?;
    let replies = each(ids, |id| {
        let verdict = claim.judge(&mut member, id)?;
        let reply = claim.apply(&mut member, id, verdict)?;
        // An id may be named many times.
        member.stream.charge(reply.as_ref().map_or(0, value_size)).map(|()| reply)
    })?;
    let replies = Vec::from_iter(replies.into_iter().flatten());
    member.save(evaluation, !replies.is_empty()).map(|()| Reply::Array(replies))
}

pub(super) fn claim_idle<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let mut claim = Claim::new(arguments, "XAUTOCLAIM", evaluation.now_ms)?;
    let ids = parse_interval(argument(arguments, 4)?, b"+")?;

    let mut count = COUNT_DEFAULT;
    let mut at = 5;
    while at < arguments.count() {
        match keyword(arguments, at, &["count", "justid"])? {
            "count" => {
                (count, at) = (at_least(arguments, at + 1, 1, "ERR COUNT must be > 0")?, at + 2)
            }
            _ => (claim.returns_ids, at) = (true, at + 1),
        }
        if i64::MAX as usize / size_of::<Id>() < count {
            return Err(rejected("ERR COUNT must be > 0"));
        }
    }

    let (mut stream, group) =
        open_group(evaluation, argument(arguments, 0)?, argument(arguments, 1)?, "")?;
    let examined_max = EXAMINED_COUNT_MAX.min(count * EXAMINED_PER_RESULT);
    let ranks = first(stream.pending_ranks(&group, None, ids)?, examined_max + 1);
    let candidates = stream.pending_at(&group, ranks)?;
    let mut member = Member::join(stream, group, argument(arguments, 2)?)?;

    let mut claimed = Vec::new();
    let mut deleted = Vec::new();
    let mut size = 0;
    let mut cursor = None;
    each(candidates.iter().map(|it| it.id).enumerate(), |(index, id)| {
        let result_count = claimed.len() + deleted.len();
        if cursor.is_some()
            || index == examined_max
            || result_count == count
            || index != 0 && member.stream.has_read_much()
        {
            cursor.get_or_insert(id);
            return Ok(());
        }

        let verdict = claim.judge(&mut member, id)?;
        if let Verdict::Take { reply, .. } = &verdict {
            size += value_size(reply) + member.consumer.name.len();
        }
        if CLAIMED_SIZE_MAX < size && result_count != 0 {
            cursor = Some(id);
            return Ok(());
        }
        deleted.extend(matches!(verdict, Verdict::Forget).then(|| id_reply(id)));
        claim.apply(&mut member, id, verdict).map(|reply| claimed.extend(reply))
    })?;

    member.save(evaluation, !claimed.is_empty())?;
    Ok(Reply::Array(vec![
        id_reply(cursor.unwrap_or_default()),
        Reply::Array(claimed),
        Reply::Array(deleted),
    ]))
}
