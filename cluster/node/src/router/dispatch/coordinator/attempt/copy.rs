//! Copies the chunks of a large value in steps, before the transaction that gives them a root. The result of a large
//! `BITOP` is stored in the same way.
//!
//! Until then they are those of an orphan. Reservations keep the sweeper and other writers away, but
//! may end at any time.
//!
//! **Invariant.** The sweeper deletes a copy's sentinel before its other chunks. Every step and the
//! commit require the sentinel, so a root never gets a copy that is partly swept.

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::ValueType;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::{Failure, OptimisticAttempt};
use crate::diagnostics::buggify::batch_limit;
use crate::encoding::transaction::KeyWrite;
use crate::evaluation::hidden_keys::{self, CombineRequest, CopyRequest};
use crate::evaluation::{Seen, View};
use crate::protocol_events::stall_at;
use crate::request::coordination::Reader as _;
use crate::router::group_client::call::timed_out;
use crate::task::step::{Action, KeyToken, Part, Read};
use crate::types::collection::links::{self, Link};
use crate::types::collection::sparse_string::SparseBuilder;
use crate::types::collection::{DAMAGED, ELEMENT_SIZE_MAX, Kind, id_of, type_of_node};

/// Maximum number and size of the chunks in one step. The largest chunk fits.
const STEP_COUNT_MAX: usize = 1024;
const STEP_SIZE_MAX: usize = 2 * ELEMENT_SIZE_MAX;

/// The chunks of a value that has no root yet.
struct Staged<'k> {
    to: &'k [u8],
    id: u64,
    group: u32,
    sentinel: Option<KeyToken>,
}

impl OptimisticAttempt<'_> {
    /// Returns the id of the copy.
    pub(super) async fn copy(&mut self, request: CopyRequest<'_>) -> Result<u64, Failure> {
        let CopyRequest { from, to, root } = request;
        let (_, root_type) = self.read_set.get_typed(from);
        let mut pending = links::of_root(root, root_type).ok_or_else(damaged)?;
        self.copy_count += 1;
        self.charge(STEP_SIZE_MAX)?;
        self.renew_reservations(|key| key == from).await?;

        let staged = self.begin_staging(to).await?;
        let type_of =
            |bytes: &[u8]| Kind::of(root_type).map_or(ValueType::CHUNK, |_| type_of_node(bytes));
        while !pending.is_empty() {
            let chunks = self.read_chunks(request, &mut pending).await?;
            self.stage_chunks(&staged, chunks, type_of).await?;
            self.renew_reservations(|key| key == from).await?;
        }

        self.sentinels.extend(staged.sentinel);
        self.value_bytes.remove(STEP_SIZE_MAX);
        Ok(staged.id)
    }

    /// Returns the value of the request's key.
    pub(super) async fn combine(&mut self, request: &CombineRequest) -> Result<Bytes, Failure> {
        self.copy_count += 1;
        if !request.is_staged {
            let router = self.router;
            self.charge(request.size as usize)?;
            return request.read_all(self, router.context.work_memory()).await;
        }

        self.charge(STEP_SIZE_MAX)?;
        self.hold(&request.sources).await?;
        let staged = self.begin_staging(&request.to).await?;
        let mut builder = SparseBuilder::new(request.size as usize);
        for start in request.page_starts() {
            let chunks = builder.add(start, &request.read_page(self, start).await?);
            if !chunks.is_empty() {
                let chunks = chunks.into_iter().map(|(number, bytes)| (number, bytes.into()));
                self.stage_chunks(&staged, chunks.collect(), |_| ValueType::CHUNK).await?;
            }
        }
        self.hold(&request.sources).await?;

        self.sentinels.extend(staged.sentinel);
        self.value_bytes.remove(STEP_SIZE_MAX);
        Ok(builder.into_root(staged.id).into())
    }

    async fn begin_staging<'k>(&mut self, to: &'k [u8]) -> Result<Staged<'k>, Failure> {
        let id = runtime::random_u64();
        let group = self.shards.group_of(slots::slot(to));
        let first = put(hidden_keys::sentinel(to, id), Bytes::new(), ValueType::CHUNK);
        let key = first.key.clone();
        self.stage(group, Vec::new(), vec![first, put_owner(to, id)]).await?;

        self.read_all(self.by_group([&key].into_iter(), |_| 0)).await?;
        if self.read_set.get(&key) == Seen::Absent {
            return Err(Failure::Conflict);
        }
        let sentinel = KeyToken { token: self.read_set.token(&key), key };
        let sentinel = (!PlantedBug::SweptCopyCommitted.is_planted()).then_some(sentinel);
        Ok(Staged { to, id, group, sentinel })
    }

    async fn stage_chunks(
        &self,
        staged: &Staged<'_>,
        chunks: Vec<(u64, Bytes)>,
        type_of: impl Fn(&[u8]) -> ValueType,
    ) -> Result<(), Failure> {
        let Staged { to, id, group, ref sentinel } = *staged;
        let writes = chunks.into_iter().map(|(number, bytes)| {
            let value_type = type_of(&bytes);
            put(hidden_keys::chunk(to, id, number), bytes, value_type)
        });
        let writes = writes.chain([put_owner(to, id)]).collect();
        self.stage(group, Vec::from_iter(sentinel.clone()), writes).await?;
        stall_at(Probe::ChunksStaged).await;
        Ok(())
    }

    /// Returns some of the pending chunks with their numbers. Their children become pending.
    async fn read_chunks(
        &mut self,
        CopyRequest { from, root, .. }: CopyRequest<'_>,
        pending: &mut Vec<Link>,
    ) -> Result<Vec<(u64, Bytes)>, Failure> {
        let id = id_of(root).ok_or_else(damaged)?;
        let wanted = pending
            .split_off(pending.len().saturating_sub(batch_limit(STEP_COUNT_MAX, "copy-step")));
        let keys = wanted.iter().map(|link| hidden_keys::chunk(from, id, link.number).into());
        let read = Read {
            keys: keys.collect(),
            value_bytes_max: STEP_SIZE_MAX as u64,
            reads_disk: true,
            ..Read::default()
        };
        let states = self.read(self.read_set.group(from), &read).await?;
        let mut chunks = Vec::new();
        for (link, state) in wanted.into_iter().zip(states.keys) {
            match (state.size, state.value) {
                (_, Some(bytes)) => {
                    pending.extend(links::of_node(&bytes, link.height).ok_or_else(damaged)?);
                    chunks.push((link.number, bytes));
                }
                (Some(_), None) => pending.push(link),
                (None, None) => {
                    return self.renew_reservations(|key| key == from).await.and(Err(damaged()));
                }
            }
        }
        Ok(chunks)
    }

    /// Reserves all known keys, restarts the deadline, and checks that the sources are unchanged.
    pub(super) async fn renew_reservations(
        &mut self,
        is_source: impl Fn(&[u8]) -> bool,
    ) -> Result<(), Failure> {
        self.deadline = self.router.context.timeouts().start();
        for (group, read) in self.by_group(self.keys.iter(), |_| 0) {
            self.reserved.insert(group);
            let read = self.reserving(read);
            let mut states = read.keys.iter().zip(self.read(group, &read).await?.keys);
            if states.any(|(key, state)| is_source(key) && state.token != self.read_set.token(key))
            {
                return Err(Failure::Conflict);
            }
        }
        Ok(())
    }

    async fn stage(
        &self,
        group: u32,
        reads: Vec<KeyToken>,
        writes: Vec<KeyWrite>,
    ) -> Result<(), Failure> {
        match self.call(group, Action::Stage(Part { reads, writes, ..Part::default() })).await {
            Err(failure) if failure.may_be_applied() => Err(Failure::Error(timed_out(false))),
            result => result.map(drop),
        }
    }
}

fn put(key: Vec<u8>, value: Bytes, value_type: ValueType) -> KeyWrite {
    let value_type = value_type.to_byte().into();
    KeyWrite { key: key.into(), value: Some(value), value_type, expires_at_ms: 0 }
}

fn put_owner(root: &[u8], id: u64) -> KeyWrite {
    put(hidden_keys::owner(root, id), Bytes::new(), ValueType::OWNER)
}

fn damaged() -> Failure {
    Failure::Error(Reply::error(DAMAGED))
}
