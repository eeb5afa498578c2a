//! The commands that list, acknowledge and claim pending entries.

use super::{
    Words, array, entries_reply, id_reply, idle_reply, ids, is, load, load_group, register,
    require, store_group,
};
use crate::commands::{Failure, Options, Outcome, Rejected, integer};
use crate::reply::Expected;
use crate::state::Evaluation;
use crate::value::stream::{Group, Id, Stream};

pub(super) const AUTO_CLAIM_OPTIONS: &[&str] = &["COUNT count", "JUSTID"];
pub(super) const CLAIM_OPTIONS: &[&str] =
    &["IDLE idle", "TIME delivery-time", "RETRYCOUNT entry-count", "FORCE", "JUSTID", "LASTID id"];

const AUTO_CLAIM_COUNT_DEFAULT: i64 = 100;
/// `XAUTOCLAIM` examines at most this multiple of `COUNT` pending entries.
const AUTO_CLAIM_SCAN_FACTOR: usize = 10;

pub(super) fn acknowledge(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let group = load(it, &words[0])?.and_then(|mut stream| stream.groups.remove(&words[1]));
    let Some(mut group) = group else { return Ok(Expected::count(0)) };
    let count = ids::all(&words[2..])?.iter().filter_map(|id| group.pending.remove(id)).count();
    store_group(it, &words[0], &words[1], group);
    Ok(Expected::count(count))
}

pub(super) fn list(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let (idle_min, rest) = match &words[2..] {
        [] => return Ok(summary(&load_group(it, &words[0], &words[1])?.1)),
        [word, idle, rest @ ..] if is(word, "IDLE") => (integer(idle)?, rest),
        rest => (0, rest),
    };
    // Words after the consumer are ignored, up to the length of the longest form.
    require(words.len() <= 8)?;
    let [start, end, count, rest @ ..] = rest else { return Err(Rejected) };
    let range = ids::start(start)?..=ids::end(end)?;
    let count = integer(count)?.max(0);
    let (_, group) = load_group(it, &words[0], &words[1])?;
    let found = group.pending.into_iter().filter(|(id, pending)| {
        range.contains(id)
            && idle_min <= pending.idle_ms
            && rest.first().is_none_or(|consumer| *consumer == pending.consumer)
    });
    Ok(array(found.take(count as usize).map(|(id, pending)| {
        let idle = idle_reply(pending.idle_ms);
        let count = Expected::integer(pending.delivery_count);
        array([id_reply(id), Expected::bulk(pending.consumer), idle, count])
    })))
}

pub(super) fn claim(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let (stream, mut group) = load_group(it, &words[0], &words[1])?;
    let named: Vec<Id> = words[4..].iter().map_while(|word| ids::exact(word).ok()).collect();
    let options = Options::parse(&words[4 + named.len()..], CLAIM_OPTIONS)?;
    let idle_min = integer(&words[3])?;
    let idle_ms = idle_ms(&options, it.time.now.latest_ms)?;
    let retry_count = options.integers("RETRYCOUNT")?.pop().filter(|count| 0 <= *count);
    group.last_id =
        ids::of_option(&options, "LASTID")?.pop().unwrap_or_default().max(group.last_id);
    let mut claimed = Vec::new();
    for id in named {
        if !stream.entries.contains_key(&id) {
            group.pending.remove(&id);
            continue;
        }
        let count = match group.pending.get(&id) {
            Some(pending) if idle_min <= pending.idle_ms => pending.delivery_count,
            None if options.has("FORCE") => 1,
            _ => continue,
        };
        let count = retry_count.unwrap_or(count + i64::from(!options.has("JUSTID")));
        group.assign(id, &words[2], count, idle_ms);
        claimed.push(id);
    }
    register(it, &mut group, &words[2]);
    store_group(it, &words[0], &words[1], group);
    Ok(claimed_reply(&stream, claimed, &options))
}

pub(super) fn auto_claim(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let idle_min = integer(&words[3])?;
    let start = ids::start(&words[4])?;
    let options = Options::parse(&words[5..], AUTO_CLAIM_OPTIONS)?;
    let mut counts = options.integers("COUNT")?;
    require(counts.iter().all(|count| 0 < *count))?;
    let count = counts.pop().unwrap_or(AUTO_CLAIM_COUNT_DEFAULT) as usize;
    let (stream, mut group) = load_group(it, &words[0], &words[1])?;
    let mut candidates = group.pending.clone().split_off(&start).into_iter();
    let mut claimed = Vec::new();
    let mut deleted = Vec::new();
    for (id, pending) in candidates.by_ref().take(count.saturating_mul(AUTO_CLAIM_SCAN_FACTOR)) {
        if !stream.entries.contains_key(&id) {
            group.pending.remove(&id);
            deleted.push(id_reply(id));
        } else if idle_min <= pending.idle_ms {
            let delivery_count = pending.delivery_count + i64::from(!options.has("JUSTID"));
            group.assign(id, &words[2], delivery_count, 0);
            claimed.push(id);
        }
        if claimed.len() + deleted.len() == count {
            break;
        }
    }
    register(it, &mut group, &words[2]);
    store_group(it, &words[0], &words[1], group);
    let cursor = candidates.next().map_or(Id::MIN, |(id, _)| id);
    Ok(array([id_reply(cursor), claimed_reply(&stream, claimed, &options), array(deleted)]))
}

fn summary(group: &Group) -> Expected {
    let ids = || group.pending.keys().copied().map(id_reply);
    let (Some(first), Some(last)) = (ids().next(), ids().next_back()) else {
        return array([Expected::count(0), Expected::NULL, Expected::NULL, Expected::NULL]);
    };
    let consumers = group.consumers.keys().filter_map(|name| {
        let count = group.pending_of(name).count();
        (count != 0).then(|| Expected::bulks([name.clone(), count.to_string().into_bytes()]))
    });
    array([Expected::count(group.pending.len()), first, last, array(consumers)])
}

/// Returns the idle time that `XCLAIM` sets. A delivery before 1970 or in the future counts as now.
fn idle_ms(options: &Options<'_>, now_ms: i64) -> Result<i64, Failure> {
    let mut idle_ms = 0;
    for (keyword, value) in &options.0 {
        match *keyword {
            "IDLE" => idle_ms = integer(value)?,
            "TIME" => idle_ms = now_ms.saturating_sub(integer(value)?),
            _ => (),
        }
    }
    Ok(if (0..=now_ms).contains(&idle_ms) { idle_ms } else { 0 })
}

fn claimed_reply(stream: &Stream, ids: Vec<Id>, options: &Options<'_>) -> Expected {
    if options.has("JUSTID") {
        array(ids.into_iter().map(id_reply))
    } else {
        entries_reply(stream, ids)
    }
}
