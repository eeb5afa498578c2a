//! Lets each shard combine its own sources of a command such as `PFCOUNT`, so that one value travels in place of
//! many.
//!
//! **Invariant.** The transaction still depends on every source, so a fold counts only if its keys were unchanged
//! from the first read to the commit.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use super::{Conditional, Failure, ReadSet, Reader};
use crate::api::ItemCondition;
use crate::command::codec::fold_query;
use crate::command::transaction::Transaction;
use crate::command::{OwnedInvocation, Statement};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::evaluation::View;

/// Sources of a smaller total size are read as they are.
const SOURCE_BYTES_MIN: usize = 128 * 1024;
/// One fold ends with the key that reaches this size. Its leader may have to read all of them from disk.
const FOLDED_BYTES_MAX: usize = 4 * 1024 * 1024;
const CONCURRENT_COUNT_MAX: usize = 8;

/// The keys of one fold, in order. They are in one shard.
struct Fold<'k> {
    shard: u32,
    keys: Vec<&'k [u8]>,
    size: usize,
}

impl Conditional {
    /// Returns an equivalent request with fewer sources, whose values in the read set are the folds. Returns
    /// `None` if the request should be evaluated as it is.
    pub(crate) async fn with_folds(
        &self,
        reader: &mut impl Reader,
    ) -> Result<Option<Conditional>, Failure> {
        // Any other statement or condition could need the real value of a source.
        let ([Statement::Command(owned)], []) =
            (&self.transaction.statements[..], &self.conditions[..])
        else {
            return Ok(None);
        };

        let Some(first_source) = owned.borrowed().first_folded_source() else { return Ok(None) };

        let (head, sources) = owned.arguments().split_at(first_source);
        // The command reads its destination itself.
        let destination = head.last().filter(|_| owned.borrowed().is_write());
        let (kept, sources): (Vec<&Bytes>, Vec<&Bytes>) =
            sources.iter().partition(|key| Some(*key) == destination);
        let folds = divide(&sources, reader.read_set(), |key| reader.shard_of(key));
        let size: usize = folds.iter().map(|fold| fold.size).sum();
        if size < SOURCE_BYTES_MIN && !buggify_at(BuggifyPoint::KeyByKey, "fold") {
            return Ok(None);
        }

        let mut arguments = Vec::from_iter(head.iter().chain(kept).cloned());
        for window in folds.chunks(CONCURRENT_COUNT_MAX) {
            let read = |fold: &Fold<'_>| reader.query(fold.shard, fold_query(&fold.keys));
            let results = join_all(window.iter().map(read)).await;
            for (fold, result) in window.iter().zip(results) {
                // A source that has another type makes the command fail. Evaluating it gives the error.
                let stays = if let Some(value) = value_of(result)? {
                    reader.read_set_mut().replace_by_string(fold.keys[0], value);
                    &fold.keys[..1]
                } else {
                    &fold.keys[..]
                };
                arguments.extend(stays.iter().map(|key| Bytes::copy_from_slice(key)));
            }
        }

        let command = OwnedInvocation::parse(arguments)?;
        Ok(Some(Conditional {
            transaction: Transaction::of(vec![Statement::Command(command)]),
            conditions: sources
                .into_iter()
                .map(|key| (key.clone(), ItemCondition::Always))
                .collect(),
            fails_as_a_whole: self.fails_as_a_whole,
        }))
    }
}

/// All copies of a key are in one fold, because the first key of each gets its value.
fn divide<'k>(
    sources: &[&'k Bytes],
    read_set: &ReadSet,
    shard_of: impl Fn(&[u8]) -> u32,
) -> Vec<Fold<'k>> {
    let mut counts = BTreeMap::<(u32, &[u8]), usize>::new();
    sources.iter().for_each(|key| *counts.entry((shard_of(key), key)).or_default() += 1);
    let mut folds = Vec::<Fold<'k>>::new();
    for ((shard, key), count) in counts {
        if folds.last().is_none_or(|last| last.shard != shard || FOLDED_BYTES_MAX <= last.size) {
            folds.push(Fold { shard, keys: Vec::new(), size: 0 });
        }
        let fold = folds.last_mut().expect("there is a fold for the shard");
        fold.keys.extend(std::iter::repeat_n(key, count));
        fold.size += count * read_set.get(key).size();
    }
    folds
}

/// Returns `None` if the shard has refused to combine the values.
fn value_of(result: Result<Reply, Failure>) -> Result<Option<Bytes>, Failure> {
    let is_refusal = |error: &Reply| {
        matches!(error.error_kind(), Some(ErrorKind::WrongType | ErrorKind::Rejected))
    };
    match result {
        Ok(Reply::Bulk(value)) => Ok(Some(value)),
        Ok(_) => Err(ErrorKind::InvalidPeerReply.error("an invalid combination of values").into()),
        Err(Failure::Error(error)) if is_refusal(&error) => Ok(None),
        Err(failure) => Err(failure),
    }
}
