//! The commands that add, list and remove entries, and `XSETID`.

use super::{NO_KEY, Words, array, entries_reply, id_reply, ids, is, load, require, store};
use crate::Difference;
use crate::commands::collections::at_least;
use crate::commands::strings::pairs;
use crate::commands::{Failure, Options, Outcome, Rejected};
use crate::reply::{Expected, Reply};
use crate::state::{Evaluation, OldBehaviour};
use crate::value::stream::{Id, Stream};

pub(super) const RANGE_OPTIONS: &[&str] = &["COUNT count"];
pub(super) const SET_ID_OPTIONS: &[&str] = &["ENTRIESADDED entry-count", "MAXDELETEDID id"];

/// Approximate trimming removes a multiple of this many entries, or all of them.
const TRIM_STEP: usize = 100;
/// The step is smaller once a stream has had an entry of about this size, in bytes.
const LARGE_ENTRY_SIZE: usize = 2_500;
const TRIM_LIMIT_DEFAULT: usize = 10_000;

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct WriteOptions {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    needs_stream: bool,
}

enum Threshold {
    MaxLength(usize),
    MinId(Id),
}

pub(super) fn add(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let (options, rest) = WriteOptions::parse(&words[1..])?;
    let (id, fields) = rest.split_first().ok_or(Rejected)?;
    let (least, most) = allowed_ids(id, it.observed)?;
    require(!pairs(fields)?.is_empty() && most != Id::MIN)?;
    let mut stream = match load(it, &words[0])? {
        None if options.needs_stream => return Ok(Expected::NULL),
        found => found.unwrap_or_default(),
    };
    let id = stream.last_id.next().ok_or(Rejected)?.max(least);
    require(id <= most)?;
    stream.entries.insert(id, fields.into());
    (stream.last_id, stream.added_count) = (id, stream.added_count + 1);
    stream.has_had_large_entry |=
        LARGE_ENTRY_SIZE <= fields.iter().map(|word| word.len() + 4).sum();
    it.is_unspecified |= options.has_unknown_step(&stream);
    remove_first(options.trim_count(&stream), &mut stream);
    store(it, &words[0], stream);
    Ok(id_reply(id))
}

pub(super) fn trim(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let (options, rest) = WriteOptions::parse(&words[1..])?;
    require(rest.is_empty() && options.threshold.is_some() && !options.needs_stream)?;
    let mut stream = load(it, &words[0])?.unwrap_or_default();
    let count = match it.observed {
        Reply::Integer(count)
            if options.is_approximate && !it.has(Difference::TrimsByCount)
                || options.has_unknown_step(&stream) =>
        {
            options.trim_count_max(&stream).min(*count as usize)
        }
        _ => options.trim_count(&stream),
    };
    if count != 0 {
        remove_first(count, &mut stream);
        store(it, &words[0], stream);
    }
    Ok(Expected::count(count))
}

pub(super) fn delete(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let Some(mut stream) = load(it, &words[0])? else { return Ok(Expected::count(0)) };
    let mut deleted = ids::all(&words[1..])?;
    deleted.retain(|id| stream.entries.remove(id).is_some());
    if let Some(highest) = deleted.iter().max() {
        stream.max_deleted_id = stream.max_deleted_id.max(*highest);
        store(it, &words[0], stream);
    }
    Ok(Expected::count(deleted.len()))
}

pub(super) fn range(it: &mut Evaluation<'_>, words: &Words, is_reversed: bool) -> Outcome {
    let (start, end) = if is_reversed { (2, 1) } else { (1, 2) };
    let range = ids::start(&words[start])?..=ids::end(&words[end])?;
    let count = Options::parse(&words[3..], RANGE_OPTIONS)?.integers("COUNT")?.pop();
    let Some(stream) = load(it, &words[0])? else { return Ok(array([])) };
    let count @ 1.. = count.unwrap_or(i64::MAX) else { return Ok(Expected::NULL) };
    let mut found: Vec<Id> = stream.ids().filter(|id| range.contains(id)).collect();
    if is_reversed {
        found.reverse();
    }
    found.truncate(count as usize);
    Ok(entries_reply(&stream, found))
}

pub(super) fn set_id(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let id = ids::exact(&words[1])?;
    let options = Options::parse(&words[2..], SET_ID_OPTIONS)?;
    let mut counts = options.integers("ENTRIESADDED")?;
    let mut deleted = ids::of_option(&options, "MAXDELETEDID")?;
    require(counts.iter().all(|count| 0 <= *count) && deleted.iter().all(|one| *one <= id))?;
    let mut stream = load(it, &words[0])?.ok_or(NO_KEY)?;
    stream.added_count = counts.pop().unwrap_or(stream.added_count);
    require(
        stream.ids().all(|one| one <= id) && stream.entries.len() as i64 <= stream.added_count,
    )?;
    require(stream.max_deleted_id <= id || it.has_old(OldBehaviour::LastIdBelowDeleted))?;
    stream.last_id = id;
    if let Some(deleted) = deleted.pop().filter(|deleted| *deleted != Id::MIN) {
        stream.max_deleted_id = deleted;
    }
    *it.metadata_mut(&words[0]).ok_or(NO_KEY)? = stream.into();
    Ok(Expected::ok())
}

/// Returns the lowest and the highest id that the argument of `XADD` permits. For `*`, the server's
/// time is taken from its reply.
fn allowed_ids(word: &[u8], observed: &Reply) -> Result<(Id, Id), Failure> {
    match word {
        b"*" => {
            let id = observed.as_bulk().and_then(|id| ids::exact(id).ok()).unwrap_or_default();
            Ok((Id::new(id.ms(), 0), Id::MAX))
        }
        [ms @ .., b'-', b'*'] => ids::number(ms).map(|ms| (Id::new(ms, 0), Id::new(ms, u64::MAX))),
        _ => ids::exact(word).map(|id| (id, id)),
    }
}

fn remove_first(count: usize, stream: &mut Stream) {
    for _ in 0..count {
        stream.entries.pop_first();
    }
}

impl WriteOptions {
    /// Returns the options and the words after them.
    fn parse(mut words: &Words) -> Result<(WriteOptions, &Words), Failure> {
        let mut options = WriteOptions::default();
        loop {
            words = match words {
                [word, rest @ ..] if is(word, "NOMKSTREAM") => {
                    options.needs_stream = true;
                    rest
                }
                [word, limit, rest @ ..] if is(word, "LIMIT") => {
                    options.limit = Some(at_least(0, limit)?);
                    rest
                }
                [word, next, ..] if is(word, "MAXLEN") || is(word, "MINID") => {
                    options.is_approximate = next == b"~";
                    let position = if options.is_approximate || next == b"=" { 2 } else { 1 };
                    let (value, rest) = words[position..].split_first().ok_or(Rejected)?;
                    let threshold = if is(word, "MAXLEN") {
                        Threshold::MaxLength(at_least(0, value)?)
                    } else {
                        Threshold::MinId(ids::exact(value)?)
                    };
                    require(options.threshold.replace(threshold).is_none())?;
                    rest
                }
                _ => break,
            };
        }
        require(options.limit.is_none() || options.is_approximate)?;
        Ok((options, words))
    }

    fn trim_count(&self, stream: &Stream) -> usize {
        let count = self.trim_count_max(stream);
        let is_rounded = self.is_approximate && count < stream.entries.len();
        if is_rounded { count - count % TRIM_STEP } else { count }
    }

    fn has_unknown_step(&self, stream: &Stream) -> bool {
        let is_partial = (1..stream.entries.len()).contains(&self.trim_count_max(stream));
        self.is_approximate && is_partial && stream.has_had_large_entry
    }

    fn trim_count_max(&self, stream: &Stream) -> usize {
        let excess = match self.threshold {
            None => 0,
            Some(Threshold::MaxLength(length)) => stream.entries.len().saturating_sub(length),
            Some(Threshold::MinId(id)) => stream.entries.range(..id).count(),
        };
        let limit = self.limit.unwrap_or(TRIM_LIMIT_DEFAULT);
        if self.is_approximate && limit != 0 { excess.min(limit) } else { excess }
    }
}
