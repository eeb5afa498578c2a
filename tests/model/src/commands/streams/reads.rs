//! `XREAD` and `XREADGROUP`. The keys have no other writer, so a read that blocks times out.

use std::collections::BTreeMap;

use super::{
    Words, array, entries_reply, ids, lag, load, load_group, register, require, store_group,
};
use crate::commands::collections::at_least;
use crate::commands::{Failure, Outcome, Rejected, integer};
use crate::reply::Expected;
use crate::state::{Evaluation, OldBehaviour};
use crate::value::stream::{Group, Id, Stream};

#[derive(Default)]
struct Request<'a> {
    group: Option<&'a [u8]>,
    consumer: &'a [u8],
    count: usize,
    blocks: bool,
    is_no_ack: bool,
    keys: &'a Words,
    ids: &'a Words,
}

pub(super) fn read(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let request = Request::parse(words)?;
    let mut replies = Vec::new();
    require(request.group.is_none() && !request.is_no_ack)?;
    for (key, id) in request.keys.iter().zip(request.ids) {
        let stream = load(it, key)?.unwrap_or_default();
        let after = match &id[..] {
            b"$" => stream.last_id,
            b"+" if !it.has_old(OldBehaviour::NoReadOfLastEntry) => {
                stream.last_id.previous().unwrap_or_default()
            }
            _ => ids::exact(id)?,
        };
        let found = request.entries_after(&stream, after);
        if !found.is_empty() {
            replies.push(array([Expected::bulk(&key[..]), entries_reply(&stream, found)]));
        }
    }
    Ok(if replies.is_empty() { Expected::NULL } else { array(replies) })
}

pub(super) fn read_group(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let request = Request::parse(words)?;
    let name = request.group.ok_or(Rejected)?;
    let mut loaded = BTreeMap::new();
    let mut reads = Vec::new();
    let mut replies = Vec::new();
    for (key, id) in request.keys.iter().zip(request.ids) {
        loaded.insert(key, load_group(it, key, name)?);
        reads.push((key, (id != b">").then(|| ids::exact(id)).transpose()?));
    }
    for (key, after) in reads {
        let (stream, group) = loaded.get_mut(key).expect("every key is loaded");
        let found = match after {
            Some(after) => request.redeliver(stream, group, after),
            None => request.deliver(it, stream, group),
        };
        if after.is_some() || !found.is_empty() {
            group.add_consumer(request.consumer);
            replies.push(array([Expected::bulk(&key[..]), entries_reply(stream, found)]));
        }
        register(it, group, request.consumer);
        store_group(it, key, name, group.clone());
    }
    if !replies.is_empty() {
        return Ok(array(replies));
    }
    // A key may expire while the client is blocked.
    if request.blocks && request.keys.iter().any(|key| it.get(key).is_none()) {
        return Ok(Expected::Error(if it.choose_for_redis() { "UNBLOCKED" } else { "NOGROUP" }));
    }
    Ok(Expected::NULL)
}

impl Request<'_> {
    fn parse(words: &Words) -> Result<Request<'_>, Failure> {
        let mut request = Request { count: usize::MAX, ..Request::default() };
        let mut words = words.iter();
        let mut next = || words.next().map(Vec::as_slice).ok_or(Rejected);
        loop {
            match &next()?.to_ascii_uppercase()[..] {
                b"GROUP" => (request.group, request.consumer) = (Some(next()?), next()?),
                b"COUNT" => {
                    let count = integer(next()?)?;
                    request.count = if count < 1 { usize::MAX } else { count as usize };
                }
                b"BLOCK" => request.blocks = at_least(0, next()?).map(|_| true)?,
                b"NOACK" => request.is_no_ack = true,
                b"STREAMS" => break,
                _ => return Err(Rejected),
            }
        }
        let (keys, ids) = words.as_slice().split_at(words.len() / 2);
        require(!keys.is_empty() && keys.len() == ids.len())?;
        Ok(Request { keys, ids, ..request })
    }

    fn entries_after(&self, stream: &Stream, after: Id) -> Vec<Id> {
        stream.ids().filter(|id| after < *id).take(self.count).collect()
    }

    fn deliver(&self, it: &mut Evaluation<'_>, stream: &Stream, group: &mut Group) -> Vec<Id> {
        let found = self.entries_after(stream, group.last_id);
        for id in &found {
            lag::advance(it, stream, group, *id);
            if !self.is_no_ack {
                group.assign(*id, self.consumer, 1, 0);
            }
        }
        found
    }

    fn redeliver(&self, stream: &Stream, group: &mut Group, after: Id) -> Vec<Id> {
        let own = group.pending_of(self.consumer).map(|(id, _)| *id);
        let found: Vec<Id> = own.filter(|id| after < *id).take(self.count).collect();
        for id in found.iter().filter(|id| stream.entries.contains_key(id)) {
            group.assign(*id, self.consumer, group.pending[id].delivery_count + 1, 0);
        }
        found
    }
}
