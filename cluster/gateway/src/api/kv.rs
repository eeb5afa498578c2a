//! Get, put, delete and batches.
//!
//! Each operation is one transaction on one key, or one versioned command in a multi-master
//! keyspace. A condition on the version is a watch.

use bytes::Bytes;
use evenkeel_node::api::{
    Execution, ItemCommand, ItemCondition, ItemReply, Mode, PipelineOrder, VersionedCommand,
    VersionedExpiry,
};
use evenkeel_node::command::Invocation;
use evenkeel_node::command::REPLY_SIZE_MAX;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

pub(crate) use self::txn::check_txn_count;
use super::memory::{Reservation, Use};
use super::{ApiError, Call, Caller, Code, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::{Access, Permission};

mod txn;

/// Maximum number of operations in a batch.
pub(crate) const BATCH_COUNT_MAX: usize = 1_000;
/// Maximum TTL, in milliseconds: a hundred years.
pub(crate) const TTL_MS_MAX: u64 = 100 * 365 * 24 * 3_600_000;
/// Maximum estimated size of the responses to the operations of a batch that run together, in bytes.
const WINDOW_SIZE_MAX: usize = 4 * 1024 * 1024;

/// A key's value with its metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) value: Bytes,
    /// Changes with every write of the key. A multi-master keyspace has none.
    pub(crate) version: Option<u64>,
    /// When the key expires, in Unix milliseconds.
    pub(crate) expires_at_ms: Option<u64>,
}

/// One of the concurrent versions of a key in a multi-master keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sibling {
    /// `None` if this version is a delete or has expired.
    pub(crate) value: Option<Bytes>,
    /// When the version was written, in Unix milliseconds.
    pub(crate) timestamp_ms: u64,
    pub(crate) expires_at_ms: Option<u64>,
}

/// The result of a get.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Lookup {
    /// What `GET` returns. `None` if the key does not exist.
    pub(crate) item: Option<Item>,
    /// The causal context, in a multi-master keyspace. An absent key has one too.
    pub(crate) context: Option<String>,
    /// All concurrent versions, latest first, in a multi-master keyspace.
    pub(crate) siblings: Vec<Sibling>,
}

/// What a write requires of the key. Multi-master keyspaces accept only `Always` and `Context`, and
/// the other keyspaces all but `Context`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Condition {
    #[default]
    Always,
    Absent,
    Present,
    /// The key has this version: compare-and-set.
    Version(u64),
    /// Always succeeds, and replaces only the siblings that this causal context covers.
    Context(String),
}

/// A put.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Put {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// The time to live, from 1 ms. `None` selects the keyspace's default.
    pub(crate) ttl_ms: Option<u64>,
    pub(crate) condition: Condition,
}

/// An operation of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BatchOperation {
    Get { key: Bytes },
    Put(Put),
    Delete { key: Bytes, condition: Condition },
}

/// A condition of a transaction on a key that it need not write.
pub(crate) type Check = (Bytes, Condition);

/// The result of a `BatchOperation`, as the method of the same name returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BatchResult {
    Get(Lookup),
    Put { version: Option<u64> },
    Delete { existed: bool },
}

const GET: Operation = Operation { name: "get", class: Class::Read };
const PUT: Operation = Operation { name: "set", class: Class::Write };
const DELETE: Operation = Operation { name: "del", class: Class::Write };

impl Caller {
    /// Reads a key.
    pub(crate) async fn get(&self, keyspace: &str, key: Bytes) -> Result<Lookup> {
        match self.single(keyspace, BatchOperation::Get { key }).await? {
            BatchResult::Get(lookup) => Ok(lookup),
            _ => unreachable!("a result has the kind of its operation"),
        }
    }

    /// Writes a key, and returns its new version if the keyspace has versions.
    pub(crate) async fn put(&self, keyspace: &str, put: Put) -> Result<Option<u64>> {
        match self.single(keyspace, BatchOperation::Put(put)).await? {
            BatchResult::Put { version } => Ok(version),
            _ => unreachable!("a result has the kind of its operation"),
        }
    }

    /// Deletes a key, and returns whether it existed. A delete with a context always returns true.
    pub(crate) async fn delete(
        &self,
        keyspace: &str,
        key: Bytes,
        condition: Condition,
    ) -> Result<bool> {
        match self.single(keyspace, BatchOperation::Delete { key, condition }).await? {
            BatchResult::Delete { existed } => Ok(existed),
            _ => unreachable!("a result has the kind of its operation"),
        }
    }

    /// Runs operations in order, each with its own result. The batch is not atomic. Once the values
    /// in the results exceed 11 MiB, the remaining gets fail with `TooLarge`.
    pub(crate) fn batch(
        &self,
        keyspace: &str,
        operations: Vec<BatchOperation>,
    ) -> impl Future<Output = Result<Vec<Result<BatchResult>>>> + Send {
        let reads_only = operations.iter().all(|it| matches!(it, BatchOperation::Get { .. }));
        let class = if reads_only { Class::Read } else { Class::Write };
        self.call(Operation { name: "batch", class }, async move |call| {
            check_batch_count(operations.len())?;
            let keyspace = call.keyspace(keyspace)?;
            call.authorize(Access::Visible(keyspace))?;
            let admit = |operation: BatchOperation| {
                call.admit_command(operation.describe().name)?;
                Ok(operation)
            };
            Ok(call.run_all(keyspace, operations.into_iter().map(admit).collect()).await)
        })
    }

    fn single(
        &self,
        keyspace: &str,
        operation: BatchOperation,
    ) -> impl Future<Output = Result<BatchResult>> + Send {
        self.call(operation.describe(), async move |call| {
            let keyspace = call.keyspace(keyspace)?;
            call.argument.set(operation.key().clone());
            let mut reservation = call.reservation();
            reservation.grow(call.result_size(keyspace, &operation)).await?;
            call.start(keyspace, operation, &call.order())?.await
        })
    }
}

type Started = std::pin::Pin<Box<dyn Future<Output = Result<BatchResult>>>>;

impl Call {
    /// Runs operations in windows, so that the memory for their results stays bounded.
    pub(super) async fn run_all(
        &self,
        keyspace: u8,
        operations: Vec<Result<BatchOperation>>,
    ) -> Vec<Result<BatchResult>> {
        let order = self.order();
        let mut held = self.reservation();
        let mut results = Vec::with_capacity(operations.len());
        let mut operations = operations.into_iter().peekable();
        let mut total_size = 0;

        while operations.peek().is_some() {
            let mut window = Vec::new();
            let mut estimate = 0;
            let mut largest_put = 0;

            while let Some(operation) = operations.next_if(|_| estimate < WINDOW_SIZE_MAX) {
                let operation = operation.and_then(|it| it.check_room(total_size));
                match &operation {
                    Ok(BatchOperation::Put(put)) => largest_put = put.value.len().max(largest_put),
                    // The node's estimate does not include the puts that have yet to run.
                    Ok(get @ BatchOperation::Get { .. }) => {
                        estimate += self.result_size(keyspace, get).max(largest_put);
                    }
                    _ => (),
                }
                window.push(operation);
            }

            let mut reservation = self.reservation();
            let reserved = reservation.grow(estimate).await;
            let start = |operation: Result<BatchOperation>| {
                let started =
                    reserved.clone().and(operation).and_then(|it| self.start(keyspace, it, &order));
                async move { started?.await }
            };
            let finished = join_all(window.into_iter().map(start)).await;

            let size: usize = finished.iter().flatten().map(BatchResult::size).sum();
            held.add(size);
            total_size += size;
            results.extend(finished);
        }
        results
    }

    pub(crate) fn reservation(&self) -> Reservation {
        Reservation::new(&self.origin.shared, &self.origin.client, Use::Pending)
    }

    fn result_size(&self, keyspace: u8, operation: &BatchOperation) -> usize {
        match operation {
            BatchOperation::Get { key } if key.len() <= KEY_SIZE_MAX => {
                let words: [&[u8]; 2] = [b"GET", key];
                let arguments = Arguments::from_slices(&words);
                let get = Invocation::parse(arguments.list(0)).and_then(|parsed| parsed.ok());
                get.map_or(0, |get| self.origin.shared.service.reply_size_of(keyspace, &get))
            }
            _ => 0,
        }
    }

    pub(super) fn validate(&self, keyspace: u8, operation: &BatchOperation) -> Result<()> {
        let shared = self.shared();
        operation
            .validate(shared.limits().bulk_size_max.min(shared.service.string_size_max(keyspace)))
    }

    /// Validates, authorizes and starts an operation.
    fn start(
        &self,
        keyspace: u8,
        operation: BatchOperation,
        order: &PipelineOrder,
    ) -> Result<Started> {
        let permission = operation.permission();
        let node = self.authorize(Access::Key(permission, keyspace, operation.key()))?;
        self.validate(keyspace, &operation)?;
        self.observe(operation.describe(), keyspace, operation.key());
        if node.keyspace_mode(keyspace) == Some(Mode::MultiMaster) {
            return start_multi_master(node, keyspace, operation, order);
        }

        let is_read = permission == Permission::Read;
        let pending = node.execute_item(keyspace, operation.into_item_command()?, order);
        Ok(Box::pin(async move {
            match pending.await {
                Ok(reply) => item_result(reply),
                Err(error) if is_read => Err(ApiError::from(error).for_read()),
                Err(error) => Err(error.into()),
            }
        }))
    }
}

impl BatchOperation {
    fn describe(&self) -> Operation {
        match self {
            BatchOperation::Get { .. } => GET,
            BatchOperation::Put(_) => PUT,
            BatchOperation::Delete { .. } => DELETE,
        }
    }

    fn permission(&self) -> Permission {
        match self {
            BatchOperation::Get { .. } => Permission::Read,
            BatchOperation::Put(_) => Permission::Write,
            BatchOperation::Delete { .. } => Permission::Delete,
        }
    }

    pub(crate) fn key(&self) -> &Bytes {
        match self {
            BatchOperation::Get { key }
            | BatchOperation::Put(Put { key, .. })
            | BatchOperation::Delete { key, .. } => key,
        }
    }

    fn check_room(self, used: usize) -> Result<BatchOperation> {
        if REPLY_SIZE_MAX - WINDOW_SIZE_MAX < used && matches!(self, BatchOperation::Get { .. }) {
            return Err(
                Code::TooLarge.error("the response is full: get this key in another request")
            );
        }
        Ok(self)
    }

    pub(super) fn validate(&self, value_size_max: usize) -> Result<()> {
        let too_large = |what: &str, size: usize, max: usize| {
            Err(Code::TooLarge.error(format!("the {what} is {size} bytes, but the limit is {max}")))
        };
        let key_size_max = KEY_SIZE_MAX.min(value_size_max);
        match self {
            _ if key_size_max < self.key().len() => {
                too_large("key", self.key().len(), key_size_max)
            }
            BatchOperation::Put(put) if value_size_max < put.value.len() => {
                too_large("value", put.value.len(), value_size_max)
            }
            BatchOperation::Put(Put { ttl_ms: Some(ms), .. }) if !(1..=TTL_MS_MAX).contains(ms) => {
                Err(Code::InvalidArgument.error(format!("the TTL must be 1 to {TTL_MS_MAX} ms")))
            }
            _ => Ok(()),
        }
    }

    fn into_item_command(self) -> Result<ItemCommand> {
        Ok(match self {
            BatchOperation::Get { key } => ItemCommand::Get { key },
            BatchOperation::Put(Put { key, value, ttl_ms, condition }) => {
                ItemCommand::Put { key, value, ttl_ms, condition: item_condition(condition)? }
            }
            BatchOperation::Delete { key, condition } => {
                ItemCommand::Delete { key, condition: item_condition(condition)? }
            }
        })
    }
}

impl BatchResult {
    /// Returns the size of the values in the result, in bytes.
    fn size(&self) -> usize {
        let BatchResult::Get(Lookup { item, siblings, .. }) = self else { return 0 };
        let siblings = siblings.iter().filter_map(|sibling| sibling.value.as_ref());
        item.iter().map(|item| &item.value).chain(siblings).map(Bytes::len).sum()
    }
}

/// Refuses a batch with too many operations.
pub(crate) fn check_batch_count(count: usize) -> Result<()> {
    if BATCH_COUNT_MAX < count {
        return Err(Code::TooLarge.error(format!(
            "the batch has {count} operations, but the limit is {BATCH_COUNT_MAX}: split it"
        )));
    }
    Ok(())
}

/// Converts the elements of a request's field. An error names the element.
pub(crate) fn convert_all<T, U>(
    field: &str,
    all: Vec<T>,
    convert: impl Fn(T) -> Result<U>,
) -> Result<Vec<U>> {
    let convert = |(index, element)| {
        convert(element).map_err(|error| ApiError {
            message: format!("{field}[{index}]: {}", error.message),
            ..error
        })
    };
    all.into_iter().enumerate().map(convert).collect()
}

fn item_condition(condition: Condition) -> Result<ItemCondition> {
    match condition {
        Condition::Always => Ok(ItemCondition::Always),
        Condition::Absent => Ok(ItemCondition::Absent),
        Condition::Present => Ok(ItemCondition::Present),
        Condition::Version(version) => Ok(ItemCondition::Version(version)),
        Condition::Context(_) => Err(Code::InvalidArgument
            .error("only multi-master keyspaces have causal contexts: use a version instead")),
    }
}

fn item_result(reply: ItemReply) -> Result<BatchResult> {
    match reply {
        ItemReply::Found { value, version, expires_at_ms } => {
            let item = Some(Item { value, version, expires_at_ms });
            Ok(BatchResult::Get(Lookup { item, ..Lookup::default() }))
        }
        ItemReply::NotFound => Ok(BatchResult::Get(Lookup::default())),
        ItemReply::Written { version } => Ok(BatchResult::Put { version }),
        ItemReply::Deleted { existed } => Ok(BatchResult::Delete { existed }),
        ItemReply::ConditionFailed => Err(Code::ConditionFailed
            .error("the key does not have the expected version or state; nothing was changed")),
    }
}

fn start_multi_master(
    node: &std::rc::Rc<evenkeel_node::node::Node>,
    keyspace: u8,
    operation: BatchOperation,
    order: &PipelineOrder,
) -> Result<Started> {
    let versioned = |command| node.execute_versioned(keyspace, command, order);

    let (execution, convert): (Execution, fn(Reply) -> Option<BatchResult>) = match operation {
        BatchOperation::Get { key } => {
            (versioned(VersionedCommand::Get { key, details: true }), |it| {
                parse_siblings(it).map(BatchResult::Get)
            })
        }
        BatchOperation::Put(Put { key, value, ttl_ms, condition }) => {
            let execution = match (context_of(condition)?, ttl_ms) {
                (Some(context), _) => {
                    let expiry = ttl_ms.map(VersionedExpiry::InMs);
                    versioned(VersionedCommand::Set { key, value, context, expiry })
                }
                (None, None) => node.parse_and_invoke(keyspace, &[b"SET", &key, &value], order),
                (None, Some(ms)) => node.parse_and_invoke(
                    keyspace,
                    &[b"SET", &key, &value, b"PX", ms.to_string().as_bytes()],
                    order,
                ),
            };
            (execution, |_| Some(BatchResult::Put { version: None }))
        }
        BatchOperation::Delete { key, condition } => {
            let execution = match context_of(condition)? {
                Some(context) => versioned(VersionedCommand::Delete { key, context }),
                None => node.parse_and_invoke(keyspace, &[b"DEL", &key], order),
            };
            (execution, |reply| Some(BatchResult::Delete { existed: reply != Reply::Integer(0) }))
        }
    };

    Ok(Box::pin(
        async move { convert(finish(execution).await?).ok_or_else(ApiError::unexpected_reply) },
    ))
}

fn context_of(condition: Condition) -> Result<Option<Bytes>> {
    match condition {
        Condition::Always => Ok(None),
        Condition::Context(context) => Ok(Some(context.into())),
        Condition::Absent | Condition::Present | Condition::Version(_) => {
            Err(Code::InvalidArgument.error(
                "a conditional write needs consensus, and this keyspace is multi-master: use a causal \
                 context, or a `paxos` keyspace",
            ))
        }
    }
}

/// Parses the reply to `VGET key DETAILS`.
fn parse_siblings(reply: Reply) -> Option<Lookup> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(context), Reply::Array(siblings)] = &parts[..] else { return None };
    let sibling = |reply: &Reply| {
        let Reply::Array(parts) = reply else { return None };
        let [value, Reply::Integer(timestamp), Reply::Integer(expiry)] = &parts[..] else {
            return None;
        };
        let value = if let Reply::Bulk(value) = value { Some(value.clone()) } else { None };
        let timestamp_ms = timestamp.unsigned_abs();
        let expires_at_ms = u64::try_from(*expiry).ok();
        Some(Sibling { value, timestamp_ms, expires_at_ms })
    };
    let siblings: Vec<Sibling> = siblings.iter().map(sibling).collect::<Option<_>>()?;
    let item = siblings.first().and_then(|latest| {
        Some(Item {
            value: latest.value.clone()?,
            version: None,
            expires_at_ms: latest.expires_at_ms,
        })
    });
    Some(Lookup { item, context: Some(String::from_utf8_lossy(context).into_owned()), siblings })
}

/// Waits for the reply to a command.
pub(super) async fn finish(execution: Execution) -> Result<Reply> {
    Ok(execution.reply().await.into_result()?)
}
