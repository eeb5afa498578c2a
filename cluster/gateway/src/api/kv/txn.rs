//! Runs gets, puts and deletes as one transaction.

use super::{
    BATCH_COUNT_MAX, BatchOperation, BatchResult, Check, Condition, REPLY_SIZE_MAX, item_condition,
    item_result,
};
use crate::api::{ApiError, Call, Caller, Code, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::Access;

impl Caller {
    /// Runs operations in order and atomically. Fails with `ConditionFailed` unless the checks and the
    /// conditions of all operations hold beforehand.
    pub(crate) fn txn(
        &self,
        keyspace: &str,
        checks: Vec<Check>,
        operations: Vec<BatchOperation>,
    ) -> impl Future<Output = Result<Vec<BatchResult>>> + Send {
        let reads_only = operations.iter().all(|it| matches!(it, BatchOperation::Get { .. }));
        let class = if reads_only { Class::Read } else { Class::Write };

        self.call(Operation { name: "txn", class }, async move |call| {
            check_txn_count(checks.len() + operations.len())?;
            let keyspace = call.keyspace(keyspace)?;
            let node = call.authorize(Access::Visible(keyspace))?;

            let conditions = checks.into_iter().map(|(key, condition)| {
                call.admit_to_txn(keyspace, &BatchOperation::Get { key: key.clone() })?;
                match condition {
                    Condition::Always => {
                        Err(Code::InvalidArgument.error("a check needs a condition"))
                    }
                    condition => Ok((key, item_condition(condition)?)),
                }
            });
            let conditions = conditions.collect::<Result<_>>()?;
            operations.iter().try_for_each(|it| call.admit_to_txn(keyspace, it))?;

            let size: usize = operations.iter().map(|it| call.result_size(keyspace, it)).sum();
            let mut reservation = call.reservation();
            reservation.grow(size.min(REPLY_SIZE_MAX)).await?;

            let commands = operations
                .into_iter()
                .map(BatchOperation::into_item_command)
                .collect::<Result<_>>()?;
            match node.execute_items(keyspace, conditions, commands).await {
                Ok(Some(replies)) => replies.into_iter().map(item_result).collect(),
                Ok(None) => Err(Code::ConditionFailed.error(
                    "a key does not have the expected version or state; nothing was changed",
                )),
                Err(error) if reads_only => Err(ApiError::from(error).for_read()),
                Err(error) => Err(error.into()),
            }
        })
    }
}

impl Call {
    fn admit_to_txn(&self, keyspace: u8, operation: &BatchOperation) -> Result<()> {
        self.admit_command(operation.describe().name)?;
        self.authorize(Access::Key(operation.permission(), keyspace, operation.key()))?;
        self.validate(keyspace, operation)?;
        self.observe(operation.describe(), keyspace, operation.key());
        Ok(())
    }
}

/// Refuses a transaction with too many checks and operations.
pub(crate) fn check_txn_count(count: usize) -> Result<()> {
    if BATCH_COUNT_MAX < count {
        return Err(Code::TooLarge.error(format!(
            "the transaction has {count} checks and operations, but the limit is {BATCH_COUNT_MAX}"
        )));
    }
    Ok(())
}
