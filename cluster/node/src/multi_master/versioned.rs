//! `VGET`, `VSET` and `VDEL`, which show and resolve siblings.
//!
//! A client's context is hexadecimal: 8 latest timestamp, `Replaced`, 8 checksum. The checksum also
//! covers the keyspace and the key, because the context of another key could discard unseen writes.

use std::rc::Rc;

use bytes::{Buf, Bytes};
use evenkeel_core::placement::catalog::{Conflicts, KeyspaceId};
use evenkeel_core::placement::slots;
use evenkeel_engine::version::{Sibling, VersionSet};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::multi_master::Write;
use evenkeel_wire::reply::Reply;

use super::commands::check;
use super::coordinator::Call;
use super::replacement::{Replaced, Replacement};
use super::{MultiMaster, Result, stable_hash, string_siblings};
use crate::api::{Execution, VersionedCommand, VersionedExpiry};
use crate::evaluation::{WRONG_TYPE, with_jitter};
use crate::request::pipeline::{Kind, PipelineOrder, Slots};

/// The context of a client that has read nothing.
const EMPTY_CONTEXT: &[u8] = b"-";

impl MultiMaster {
    pub(crate) fn execute_versioned(
        self: &Rc<Self>,
        keyspace: KeyspaceId,
        command: VersionedCommand,
        order: &PipelineOrder,
    ) -> Execution {
        self.start_versioned(keyspace, command, order, false)
    }

    fn start_versioned(
        self: &Rc<Self>,
        keyspace: KeyspaceId,
        command: VersionedCommand,
        order: &PipelineOrder,
        is_restore: bool,
    ) -> Execution {
        let this = Rc::clone(self);
        let (key, value, context, expiry) = match command {
            VersionedCommand::Get { key, details } => {
                let entry = order.enter(self.read_kind(), Slots::One(slots::slot(&key)));
                return self.start(keyspace, order, entry, async move |call| {
                    Rc::clone(&this).get(call, key.clone(), details).await
                });
            }
            VersionedCommand::Set { key, value, context, expiry } => {
                (key, Some(value), context, expiry)
            }
            VersionedCommand::Restore(write) => {
                return self.start_versioned(keyspace, *write, order, true);
            }
            VersionedCommand::Delete { key, context } => (key, None, context, None),
        };

        let entry = order.enter(Kind::Write, Slots::One(slots::slot(&key)));
        self.start(keyspace, order, entry, async move |call| {
            check(&key, value.as_ref().map_or(0, Bytes::len))?;
            let (after, replaced) = parse_context(keyspace, &key, &context).ok_or_else(|| {
                ErrorKind::Rejected
                    .error("invalid context: use one that VGET returned for this key, or `-`")
            })?;

            let ttls = this.ttls(keyspace);
            let expires_at_ms = match (expiry, ttls.default_ms) {
                (Some(VersionedExpiry::AtMs(ms)), _) => ms.max(1),
                (None, ms) if ms == 0 || is_restore => 0,
                (Some(VersionedExpiry::InMs(ms)), _) | (None, ms) => {
                    let now_ms = this.now_ms();
                    now_ms.saturating_add(with_jitter(ms, ttls.jitter_percent, &key, now_ms))
                }
            };
            let expires_at_ms = if value.is_some() { expires_at_ms } else { 0 };

            let context = Replaced { is_restore, ..replaced }.encode().into();
            let key = key.clone();
            let value = value.clone();
            let write = Write { key, value, expires_at_ms, context, replaces_all: false, after };
            Rc::clone(&this)
                .write_version(call, Replacement { write, lacks_increments: false })
                .await
                .map(|()| Reply::OK)
        })
    }

    async fn get(self: Rc<Self>, call: Call, key: Bytes, details: bool) -> Result<Reply> {
        check(&key, 0)?;
        let versions = Rc::clone(&self).read(call, key.clone(), false).await?;
        let now_ms = self.now_ms();
        let Ok(mut siblings) = string_siblings(&versions, now_ms) else {
            return Ok(Reply::error(WRONG_TYPE));
        };
        siblings.sort_by_key(|sibling| std::cmp::Reverse((sibling.timestamp, sibling.dot)));
        let conflicts = self.placement.map().catalog().get(call.keyspace).map(|it| it.conflicts);
        if conflicts == Some(Conflicts::Lww) {
            siblings.truncate(1);
        }
        self.count_read(call.keyspace, &versions, now_ms);
        let describe = |sibling: &Sibling| {
            let value = sibling.value_at(now_ms).cloned().map(Reply::Bulk);
            if !details {
                return value;
            }
            let expiry =
                Some(sibling.expires_at_ms).filter(|ms| *ms != 0).map_or(-1, |ms| ms as i64);
            let times = [sibling.timestamp.ms() as i64, expiry].map(Reply::Integer);
            Some(Reply::Array([value.unwrap_or(Reply::Null)].into_iter().chain(times).collect()))
        };
        let context = Reply::bulk(print_context(call.keyspace, &key, &versions));
        Ok(Reply::Array(vec![
            context,
            Reply::Array(siblings.iter().filter_map(describe).collect()),
        ]))
    }
}

fn checksum(keyspace: KeyspaceId, key: &[u8], body: &[u8]) -> [u8; 8] {
    let all = body.iter().chain(key).copied().chain(keyspace.0.to_le_bytes());
    stable_hash(all).to_le_bytes()
}

fn print_context(keyspace: KeyspaceId, key: &[u8], versions: &VersionSet) -> String {
    let mut bytes = versions.latest().map_or(0, |it| it.timestamp.0).to_le_bytes().to_vec();
    bytes.extend(Replaced::of(versions).encode());
    bytes.extend(checksum(keyspace, key, &bytes));
    hex::encode(bytes)
}

fn parse_context(keyspace: KeyspaceId, key: &[u8], text: &[u8]) -> Option<(u64, Replaced)> {
    if text == EMPTY_CONTEXT {
        return Some((0, Replaced::default()));
    }
    let bytes = hex::decode(text).ok()?;
    let (mut body, found) = bytes.split_last_chunk::<8>()?;
    (*found == checksum(keyspace, key, body)).then_some(())?;
    let after = body.try_get_u64_le().ok()?;
    Some((after, Replaced::decode(Bytes::copy_from_slice(body))?))
}
