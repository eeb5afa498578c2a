//! Encodes an evaluated write as log entries.
//!
//! If a write has many new chunks, they go into *leading* entries. Nothing refers to
//! those chunks until the last entry takes effect, so the write is still atomic.
//!
//! **Invariant.** All entries of a write have its conditions, and the last one also requires a key of each
//! leading entry. They are proposed together.

use std::collections::BTreeSet;

use bytes::Bytes;
use evenkeel_engine::ValueType;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_wire::reply::Reply;

use super::{Evaluated, operation_size, write_too_large};
use crate::command::hidden_keys::decode_owner;
use crate::command::{Request, Task};
use crate::diagnostics::collection_bugs::CollectionBug;
use crate::encoding::entry::{
    Attachment, CONDITION_COUNT_MAX, Conditions, RequestId, WriteContext,
};
use crate::encoding::reply;
use crate::replication::group::Group;
use crate::replication::leader::Proposal;
use crate::state_machine::{SAVED_REPLY_SIZE_MAX, Write};

/// The size of the writes in a leading entry, unless it has only one.
const LEADING_ENTRY_SIZE: usize = 64 * 1024;
/// Maximum size of all leading entries. With the last one, they fit into the window of the consensus core.
const LEADING_SIZE_MAX: usize = 6 * 1024 * 1024;

pub(crate) struct Entries<'a> {
    pub(crate) leading: Vec<Proposal<'a>>,
    pub(crate) last: Proposal<'a>,
    pub(crate) saves_long_reply: bool,
}

impl Evaluated {
    /// Removes and returns the writes for the leading entries.
    pub(crate) fn take_leading(&mut self) -> Vec<Write> {
        let is_hidden =
            |it: &&Write| matches!(it, Write::Put { value_type, .. } if value_type.is_hidden());
        let size: usize = self.writes.iter().filter(is_hidden).map(operation_size).sum();
        // The rest of a small write leaves space for a reply with the largest element.
        if size <= LEADING_ENTRY_SIZE / 4 || self.record.is_some() {
            return Vec::new();
        }
        // The new owner of a renamed collection would make the sweeper delete chunks that are in use.
        let id_of = |write: &Write| decode_owner(write.key()).map(|(_, id)| id);
        let renamed: BTreeSet<u64> = self
            .writes
            .iter()
            .filter(|it| matches!(it, Write::Delete { .. }))
            .filter_map(id_of)
            .collect();
        let leads =
            |it: &mut Write| is_hidden(&&*it) && id_of(it).is_none_or(|id| !renamed.contains(&id));
        let mut leading = Vec::from_iter(self.writes.extract_if(.., leads));
        leading.sort_by_key(|it| !matches!(it, Write::Put { value_type: ValueType::OWNER, .. }));
        leading
    }

    /// Fails with an error reply if the write is too large.
    pub(crate) fn entries<'a>(
        &'a self,
        group: &Group,
        request: &Request,
        leading: &'a [Write],
        now_ms: u64,
    ) -> Result<Entries<'a>, Reply> {
        let mut context = WriteContext {
            term_of_evaluation: group.term,
            time_ms: now_ms,
            request_id: RequestId::default(),
            reply: reply::OK,
            conditions: Conditions::Borrowed(&self.conditions),
            attachment: None,
        };
        let is_final = !request.is_retry; // An earlier attempt may be applied first.
        let (leading, mut conditions) = (leading_entries(&context, leading, is_final)?, Vec::new());
        if !leading.is_empty() {
            let first_keys = leading.iter().map(|it| it.writes[0].key().clone());
            conditions.extend(
                self.conditions
                    .iter()
                    .cloned()
                    .chain(first_keys.zip(group.last_proposed().next().0..)),
            );
            context.conditions = Conditions::Borrowed(&conditions);
        }
        let (encoded, record) = (
            reply::encode_shared(&self.reply),
            self.record.as_ref().map(prost::Message::encode_to_vec),
        );
        context.request_id = request.request_id.unwrap_or_default();
        context.attachment = self
            .new_bounds
            .as_deref()
            .map(Attachment::Bounds)
            .or(record.as_deref().map(Attachment::Record));
        let with_reply = |reply| encode(&WriteContext { reply, ..context.clone() }, &self.writes);
        let is_long = SAVED_REPLY_SIZE_MAX < encoded.len();
        let may_pop =
            self.may_pop && !self.writes.is_empty() && !CollectionBug::LongPopNotSaved.is_planted();
        let (payload, reply) = match (!is_long || may_pop).then(|| with_reply(&encoded)) {
            Some(Ok(payload)) => (payload, None),
            Some(Err(refusal)) if matches!(request.task, Task::Command(_)) => return Err(refusal),
            // The leader keeps the reply for the client, and a retry learns only that the write was applied.
            _ => (with_reply(&[])?, Some(encoded.clone())),
        };
        let last =
            Proposal { payload, writes: &self.writes, changes: &self.changes, reply, is_final };
        Ok(Entries { leading, saves_long_reply: is_long && last.reply.is_none(), last })
    }
}

fn leading_entries<'a>(
    context: &WriteContext<'_>,
    mut rest: &'a [Write],
    is_final: bool,
) -> Result<Vec<Proposal<'a>>, Reply> {
    let (mut entries, mut total) = (Vec::new(), 0);
    while !rest.is_empty() {
        let mut size = 0;
        let fitting = rest.iter().take_while(|write| {
            size += operation_size(write);
            size <= LEADING_ENTRY_SIZE
        });
        let writes;
        (writes, rest) = rest.split_at(fitting.count().max(1));
        let payload = encode(context, writes)?;
        total += payload.len();
        if LEADING_SIZE_MAX < total {
            return Err(Reply::error(format!(
                "ERR the request changes more than {LEADING_SIZE_MAX} bytes of collections in one shard: split it"
            )));
        }
        entries.push(Proposal { payload, writes, changes: &[], reply: None, is_final });
    }
    Ok(entries)
}

fn encode(context: &WriteContext<'_>, writes: &[Write]) -> Result<Bytes, Reply> {
    let count = context.conditions.clone().count();
    if CONDITION_COUNT_MAX < count {
        return Err(Reply::error(format!(
            "ERR the request depends on {count} keys of one shard, but the limit is {CONDITION_COUNT_MAX}: split it"
        )));
    }
    let (context, size) = (context.encode(), writes.iter().map(operation_size).sum::<usize>());
    if RECORD_PAYLOAD_SIZE_MAX < context.len() + size + 16 {
        return Err(write_too_large(context.len() + size));
    }
    let mut batch = BatchBuilder::with_capacity(&context, size);
    for write in writes {
        match write {
            Write::Put { key, value, value_type, expires_at_ms } => {
                batch.put_typed(key, (value, *value_type), *expires_at_ms)
            }
            Write::Delete { key } => batch.delete(key),
        }
    }
    Ok(batch.finish())
}
