//! Leases to fill the keys of a cache.

use std::cell::Cell;

use bytes::Bytes;
use evenkeel_node::api::Execution;
use evenkeel_node::command::OwnedInvocation;
use evenkeel_wire::reply::Reply;

use super::kv::{BatchOperation, Put, finish};
use super::{Caller, Code, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::{Access, Permission};

const DEFAULT_LEASE_MS: u64 = 10_000;

/// The reply of `GETLEASE`.
pub(crate) struct Leased {
    pub(crate) state: String,
    pub(crate) value: Option<Bytes>,
    pub(crate) token: Option<String>,
}

impl Caller {
    pub(crate) async fn get_lease(
        &self,
        keyspace: &str,
        key: Bytes,
        lease_ms: Option<u64>,
        [refresh_ms, block_ms]: [u64; 2],
    ) -> Result<Leased> {
        let [lease, refresh, block] = [lease_ms.unwrap_or(DEFAULT_LEASE_MS), refresh_ms, block_ms]
            .map(|it| it.to_string().into());
        let arguments = vec![lease, "REFRESH".into(), refresh, "BLOCK".into(), block];
        let bytes =
            |it: &Reply| if let Reply::Bulk(bytes) = it { Some(bytes.clone()) } else { None };
        match self
            .on_lease(("getlease", Class::Read), keyspace, BatchOperation::Get { key }, arguments)
            .await?
        {
            Reply::Array(ref parts) if let [Reply::Simple(state), value, token] = &parts[..] => {
                Ok(Leased {
                    state: state.to_string(),
                    value: bytes(value),
                    token: bytes(token).map(|it| String::from_utf8_lossy(&it).into_owned()),
                })
            }
            _ => Err(Code::Internal.error("the primary sent an invalid reply")),
        }
    }

    /// Returns whether the lease held, so that the value is stored.
    pub(crate) async fn fill(&self, keyspace: &str, token: String, put: Put) -> Result<bool> {
        let mut arguments = vec![token.into(), put.value.clone()];
        arguments.extend(put.ttl_ms.iter().flat_map(|ms| ["PX".into(), ms.to_string().into()]));
        Ok(self
            .on_lease(("setlease", Class::Write), keyspace, BatchOperation::Put(put), arguments)
            .await?
            == Reply::Integer(1))
    }

    /// Returns whether the lease held.
    pub(crate) async fn release(&self, keyspace: &str, key: Bytes, token: String) -> Result<bool> {
        Ok(self
            .on_lease(
                ("dellease", Class::Write),
                keyspace,
                BatchOperation::Get { key },
                vec![token.into()],
            )
            .await?
            == Reply::Integer(1))
    }

    /// Runs a command with the key and the limits of `operation`.
    fn on_lease(
        &self,
        (name, class): (&'static str, Class),
        keyspace: &str,
        operation: BatchOperation,
        arguments: Vec<Bytes>,
    ) -> impl Future<Output = Result<Reply>> + Send {
        self.call(Operation { name, class }, async move |call| {
            let keyspace = call.keyspace(keyspace)?;
            let key = operation.key();
            call.argument.set(key.clone());
            let node = call.authorize(Access::Key(Permission::Write, keyspace, key))?;
            call.validate(keyspace, &operation)?;
            call.observe(call.operation, keyspace, key);
            let owned =
                OwnedInvocation::parse([vec![name.into(), key.clone()], arguments].concat())?;
            let command = &owned.borrowed();
            let mut reservation = call.reservation();
            if command.key_permissions().any(|it| it.1.read) {
                call.authorize(Access::Key(Permission::Read, keyspace, key))?;
            }
            reservation.grow(node.reply_size_of(keyspace, command)).await?;
            let order = &call.order();
            let denial = Cell::new(None);
            let is_allowed = || {
                let checked = [Permission::Read, Permission::Write]
                    .into_iter()
                    .try_for_each(|it| call.authorize(Access::Key(it, keyspace, key)).map(drop));
                checked.map_err(|error| denial.set(Some(error))).is_ok()
            };
            let first = node.invoke(keyspace, command, order);
            let reply = node.await_fill((keyspace, command), order, first, is_allowed).await;
            if let Some(error) = denial.take() {
                return Err(error);
            }
            finish(Execution::Done(reply)).await
        })
    }
}
