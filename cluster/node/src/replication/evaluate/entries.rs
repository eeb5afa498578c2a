//! Encodes an evaluated write as log entries.
//!
//! If a write has many new chunks, they go into *leading* entries. Nothing refers to
//! those chunks until the last entry takes effect, so the write is still atomic.
//!
//! **Invariant.** All entries of a write have its conditions, and the last one also requires a key of each
//! leading entry. They are proposed together, or else by `leader::large_write`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_engine::store::Store;
use evenkeel_wire::reply::Reply;

use super::{Draft, Evaluated, operation_size};
use crate::diagnostics::thresholds;
use crate::encoding::entry::{
    Attachment, CONDITION_COUNT_MAX, Conditions, RequestId, WriteContext,
};
use crate::encoding::refusal::Limit;
use crate::encoding::reply;
use crate::evaluation::hidden_keys::{decode_owner, is_hidden};
use crate::evaluation::{STRING_SIZE_MAX, Write, write_too_large};
use crate::replication::group::Group;
use crate::replication::leader::Proposal;
use crate::state_machine::{ABSENT, SAVED_REPLY_SIZE_MAX};
use crate::task::{Request, Task};
use crate::types::collection::put_marker;

/// The size of the writes in a leading entry, unless it has only one.
const LEADING_ENTRY_SIZE: usize = 64 * 1024;
/// Maximum size of all leading entries. With the last one, they fit into the window of the consensus core.
const LEADING_SIZE_MAX: usize = STRING_SIZE_MAX + 768 * 1024;

/// Maximum size of the leading entries of a large write.
const LARGE_SIZE_MAX: usize = 72 * 1024 * 1024;

/// An entry has all of its conditions up to this number.
const KEPT_CONDITION_COUNT: usize = 256;

pub(crate) struct Entries<'a> {
    pub(crate) leading: Vec<Proposal<'a>>,
    pub(crate) last: Proposal<'a>,
    pub(crate) saves_long_reply: bool,
}

impl Draft<'_> {
    /// Moves the new chunks to the leading entries. A few stay, if they leave space for the largest reply.
    pub(super) fn move_chunks_ahead(&mut self, group: &Group) {
        let is_chunk =
            |it: &Write| matches!(it, Write::Put { value_type, .. } if value_type.is_chunk());
        if self.writes.iter().filter(|it| is_chunk(it)).map(operation_size).sum::<usize>()
            <= LEADING_ENTRY_SIZE / 4
        {
            return;
        }
        // A new collection's owner comes first, so that its chunks are swept if the write fails. The new owner of
        // a renamed one must not, because its chunks would then still be in use.
        let owners = self.writes.iter().filter_map(|it| Some((it, decode_owner(it.key())?.1)));
        let exists = |key: &[u8]| {
            group.proposals.overlay().newest(key).is_some()
                || self.store.peek_unspilled(slots::slot(key), key).is_some()
        };
        let renamed = BTreeSet::from_iter(
            owners.clone().filter(|(it, _)| exists(it.key())).map(|(_, id)| id),
        );
        let new = BTreeMap::from_iter(
            owners
                .filter(|(it, id)| it.value().is_some() && !renamed.contains(id))
                .map(|(it, id)| (id, it.clone())),
        );
        self.leading.extend(new.into_values());
        self.add_markers(group);
        self.leading.extend(self.writes.extract_if(.., |it| is_chunk(it)));
    }

    /// Gives each existing value with chunks a marker that remains only if the write fails.
    fn add_markers(&mut self, group: &Group) {
        let has_chunks = |key: &&Bytes| match group.proposals.overlay().newest(key) {
            Some(pending) => {
                pending.value.as_ref().is_some_and(|(.., value_type)| value_type.has_chunks())
            }
            None => {
                self.store.peek_unspilled(slots::slot(key), key).is_some()
                    && self.store.value_type(slots::slot(key), key).has_chunks()
            }
        };
        let roots =
            self.writes.iter().map(Write::key).filter(|key| !is_hidden(key)).filter(has_chunks);
        let markers =
            Vec::from_iter(roots.map(|key| Write::of(put_marker(key), Bytes::copy_from_slice)));
        self.writes
            .extend(markers.iter().map(|marker| Write::Delete { key: marker.key().clone() }));
        self.leading.extend(markers);
    }
}

impl Evaluated {
    /// Leaves out conditions that cannot fail, if there are many. A key without a pending write keeps its
    /// version until the entry is applied, and after a change of leader the entry has no effect.
    pub(crate) fn drop_certain_conditions(&mut self, group: &Group, store: &Store) {
        if self.conditions.len() <= thresholds::KEPT_CONDITIONS.or(KEPT_CONDITION_COUNT) {
            return;
        }
        // A key may expire between the entries of a large write.
        let may_expire = |key: &[u8]| {
            !self.leading.is_empty()
                && store
                    .peek_unspilled(slots::slot(key), key)
                    .is_some_and(|it| it.expires_at_ms != 0)
        };
        self.conditions.retain(|(key, version)| {
            version & ABSENT != 0
                || may_expire(key)
                || group.proposals.overlay().newest(key).is_some()
        });
    }

    /// Returns whether the entries are to be proposed in steps. Fails if the write is too large even so.
    pub(crate) fn is_large(&self, group: &Group, request: &Request) -> Result<bool, Reply> {
        // A record has no conditions, and a token predicts the index of the last entry.
        let is_possible = || match &request.task {
            Task::Transaction(transaction) => !transaction.has_tokens(),
            task => matches!(task, Task::Command(_)),
        };
        if self.leading.is_empty() || !is_possible() {
            return Ok(false);
        }
        let size = self.leading.iter().map(operation_size).sum::<usize>()
            + by_entry(&self.leading).count() * self.context(group, 0).encode().len();
        if size <= thresholds::ENTRY_SIZE.or(STRING_SIZE_MAX) {
            return Ok(false);
        } else if LARGE_SIZE_MAX < size {
            return Err(too_many_chunks(LARGE_SIZE_MAX));
        }
        self.with_last_entry(Vec::new(), group, request, 0).map(|_| true)
    }

    pub(crate) fn has_leading_entries(&self) -> bool {
        !self.leading.is_empty()
    }

    /// Returns the next entry of a large write. Its keys may have expired since the evaluation.
    pub(crate) fn next_entry(
        &self,
        group: &Group,
        request: &Request,
        now_ms: u64,
    ) -> Result<Proposal<'_>, Reply> {
        let Some(writes) = by_entry(&self.leading).next() else {
            return Ok(Proposal { is_final: false, ..self.entries(group, request, now_ms)?.last });
        };
        Ok(Proposal {
            writes,
            ..Proposal::from_payload(encode(&self.context(group, now_ms), writes)?)
        })
    }

    /// Records the index of the leading entry from `next_entry`.
    pub(crate) fn set_proposed(&mut self, index: LogIndex) {
        let count = by_entry(&self.leading).next().map_or(0, <[Write]>::len);
        self.proposed
            .extend(self.leading.drain(..count).next().map(|first| (first.key().clone(), index.0)));
    }

    /// Fails with an error reply if the write is too large.
    pub(crate) fn entries(
        &self,
        group: &Group,
        request: &Request,
        now_ms: u64,
    ) -> Result<Entries<'_>, Reply> {
        let leading =
            leading_entries(&self.context(group, now_ms), &self.leading, !request.is_retry)?;
        self.with_last_entry(leading, group, request, now_ms)
    }

    fn context(&self, group: &Group, now_ms: u64) -> WriteContext<'_> {
        WriteContext {
            term_of_evaluation: group.term,
            time_ms: now_ms,
            request_id: RequestId::default(),
            reply: reply::OK,
            conditions: Conditions::Borrowed(&self.conditions),
            attachment: None,
        }
    }

    fn with_last_entry<'a>(
        &'a self,
        leading: Vec<Proposal<'a>>,
        group: &Group,
        request: &Request,
        now_ms: u64,
    ) -> Result<Entries<'a>, Reply> {
        let is_final = !request.is_retry; // An earlier attempt may be applied first.
        let mut context = self.context(group, now_ms);
        let mut conditions = Vec::new();

        if !leading.is_empty() || !self.proposed.is_empty() {
            Probe::LeadingEntries.reach();
            let first_keys = leading.iter().map(|it| it.writes[0].key().clone());
            conditions.extend(
                self.conditions
                    .iter()
                    .chain(&self.proposed)
                    .cloned()
                    .chain(first_keys.zip(group.last_proposed().next().0..)),
            );
            context.conditions = Conditions::Borrowed(&conditions);
        }

        let encoded = reply::encode_shared(&self.reply);
        let record = self.record.as_ref().map(prost::Message::encode_to_vec);
        context.request_id = request.request_id.unwrap_or_default();
        context.attachment = self
            .new_bounds
            .as_deref()
            .map(Attachment::Bounds)
            .or(record.as_deref().map(Attachment::Record));

        let with_reply = |reply| encode(&WriteContext { reply, ..context.clone() }, &self.writes);
        let is_long = SAVED_REPLY_SIZE_MAX < encoded.len();
        let is_pop = || self.may_pop && !self.writes.is_empty() && request.task.has_pop();
        let is_left_out = || match is_pop() {
            true => PlantedBug::LongPopNotSaved.is_planted(),
            false => PlantedBug::LongReplyNotSaved.is_planted(),
        };
        let is_saved = !is_long || request.is_run || !is_left_out();

        let (payload, reply) = match is_saved.then(|| with_reply(&encoded)) {
            Some(Ok(payload)) => (payload, None),
            Some(Err(refusal)) if request.is_run || is_pop() => return Err(refusal),
            // The reply does not fit. The leader keeps it for the client, and a retry learns only that
            // the write was applied.
            _ => (with_reply(&[])?, Some(encoded.clone())),
        };

        let last =
            Proposal { payload, writes: &self.writes, changes: &self.changes, reply, is_final };
        Ok(Entries { leading, saves_long_reply: is_long && last.reply.is_none(), last })
    }
}

fn leading_entries<'a>(
    context: &WriteContext<'_>,
    all: &'a [Write],
    is_final: bool,
) -> Result<Vec<Proposal<'a>>, Reply> {
    let mut entries = Vec::new();
    let mut total = 0;
    for writes in by_entry(all) {
        let payload = encode(context, writes)?;
        total += payload.len();
        if LEADING_SIZE_MAX < total {
            return Err(too_many_chunks(LEADING_SIZE_MAX));
        }
        entries.push(Proposal { payload, writes, changes: &[], reply: None, is_final });
    }
    Ok(entries)
}

/// Divides the writes of the leading entries.
pub(super) fn by_entry(mut rest: &[Write]) -> impl Iterator<Item = &[Write]> {
    std::iter::from_fn(move || {
        let mut size = 0;
        let fitting = rest.iter().take_while(|write| {
            size += operation_size(write);
            size <= LEADING_ENTRY_SIZE
        });
        rest.split_off(..fitting.count().max(1))
    })
}

fn too_many_chunks(size_max: usize) -> Reply {
    Reply::error(format!(
        "ERR the request changes more than {size_max} bytes of collections and large strings in one shard: split it"
    ))
}

pub(crate) fn encode(context: &WriteContext<'_>, writes: &[Write]) -> Result<Bytes, Reply> {
    let count = context.conditions.clone().count();
    if CONDITION_COUNT_MAX < count {
        return Err(Limit::EntryConditions.reply(format_args!(
            "{count} keys of one shard, but the limit is {CONDITION_COUNT_MAX}"
        )));
    }
    let context = context.encode();
    let size = writes.iter().map(operation_size).sum::<usize>();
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
