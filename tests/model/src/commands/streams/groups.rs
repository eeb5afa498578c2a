//! The subcommands of `XGROUP`.

use super::{NO_GROUP, NO_KEY, Words, ids, load, require, store, store_group};
use crate::commands::{Failure, Options, Outcome};
use crate::reply::Expected;
use crate::state::Evaluation;
use crate::value::stream::{Group, Id, Stream};

pub(super) const CREATE_OPTIONS: &[&str] = &["MKSTREAM", "ENTRIESREAD entry-count"];
pub(super) const SET_ID_OPTIONS: &[&str] = &["ENTRIESREAD entry-count"];

pub(super) fn create(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let options = Options::parse(&words[3..], CREATE_OPTIONS)?;
    let read_count = read_count(&options)?;
    require(words[3..].len() <= 3)?;
    let id = (words[2] != b"$").then(|| ids::exact(&words[2])).transpose()?;
    let stream = match load(it, &words[0])? {
        Some(stream) => stream,
        None if options.has("MKSTREAM") => {
            store(it, &words[0], Stream::default());
            Stream::default()
        }
        None => return Err(NO_KEY),
    };
    if stream.groups.contains_key(&words[1]) {
        return Ok(Expected::Error("BUSYGROUP"));
    }
    let group = Group { last_id: id.unwrap_or(stream.last_id), read_count, ..Group::default() };
    store_group(it, &words[0], &words[1], group);
    Ok(Expected::ok())
}

pub(super) fn set_id(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let options = Options::parse(&words[3..], SET_ID_OPTIONS)?;
    let read_count = read_count(&options)?;
    let (stream, group) = existing(it, words)?;
    require(options.0.len() <= 1)?;
    let last_id = match &words[2][..] {
        b"$" => stream.last_id,
        b"-" => Id::MIN,
        b"+" => Id::MAX,
        word => ids::exact(word)?,
    };
    store_group(it, &words[0], &words[1], Group { last_id, read_count, ..group });
    Ok(Expected::ok())
}

pub(super) fn destroy(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let mut stream = load(it, &words[0])?.ok_or(NO_KEY)?;
    let existed = stream.groups.remove(&words[1]).is_some();
    *it.metadata_mut(&words[0]).ok_or(NO_KEY)? = stream.into();
    Ok(Expected::integer(existed))
}

pub(super) fn create_consumer(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let (_, mut group) = existing(it, words)?;
    let is_new = group.add_consumer(&words[2]);
    store_group(it, &words[0], &words[1], group);
    Ok(Expected::integer(is_new))
}

pub(super) fn delete_consumer(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let (_, mut group) = existing(it, words)?;
    let count = group.pending_of(&words[2]).count();
    group.pending.retain(|_, pending| pending.consumer != words[2]);
    group.consumers.remove(&words[2]);
    store_group(it, &words[0], &words[1], group);
    Ok(Expected::count(count))
}

/// Like `load_group`, but an absent key is an `ERR`. `words` starts with the key and the group.
pub(super) fn existing(it: &mut Evaluation<'_>, words: &Words) -> Result<(Stream, Group), Failure> {
    let stream = load(it, &words[0])?.ok_or(NO_KEY)?;
    let group = stream.groups.get(&words[1]).ok_or(NO_GROUP)?.clone();
    Ok((stream, group))
}

fn read_count(options: &Options<'_>) -> Result<Option<i64>, Failure> {
    let mut counts = options.integers("ENTRIESREAD")?;
    require(counts.iter().all(|count| -1 <= *count))?;
    Ok(counts.pop().filter(|count| *count != -1))
}
