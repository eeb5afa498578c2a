//! Finds the shards of a transaction with scripts, which may access keys that they do not declare.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::OptionFuture;

use crate::api::Execution;
use crate::cache::Scope;
use crate::command::OwnedInvocation;
use crate::command::scatter::is_unapplied;
use crate::command::script;
use crate::command::transaction::{Effects, Transaction};
use crate::config::ClusterMode;
use crate::encoding::refusal::{Limit, Refusal};
use crate::multi_master::needs_consensus;
use crate::placement::Route;
use crate::request::pipeline::{Caller, Entry, Kind, Nesting, PipelineOrder, Slots};
use crate::request::split::stopping_error;
use crate::request::split::to_completion;
use crate::server::Node;
use crate::task::Task;

/// Limits of `KEYS` and `SCAN` in the scripts of one request: the patterns, the keys examined for all of
/// them, and the bytes of those that match.
const PATTERN_COUNT_MAX: usize = 256;
const EXAMINED_COUNT_MAX: i64 = 4_000_000;
const LISTED_SIZE_MAX: usize = 4 * 1024 * 1024;

/// What the listings of a request have used.
#[derive(Default)]
struct Listed {
    pattern_count: usize,
    examined_count: i64,
    size: usize,
}

impl Node {
    /// Starts a transaction that has scripts, once no other command of its connection is running.
    pub(super) fn start_scripts(
        self: &Rc<Node>,
        keyspace: u8,
        mut transaction: Transaction,
        order: &PipelineOrder,
    ) -> Execution {
        self.prepare_scripts(&mut transaction, order);
        let has_keys = transaction.scripts_mut().all(|it| it.has_keys());
        let first = match has_keys
            .then(|| self.transaction_at_once(keyspace, &transaction, order))
            .flatten()
        {
            // Only an error can ask for another attempt.
            Some(Execution::Done(reply)) if !reply.is_error() => return Execution::Done(reply),
            first => first,
        };

        let this = Rc::clone(self);
        if !self.orders_scripts(keyspace) {
            let reply = this.route_scripts(keyspace, transaction, order.clone(), first);
            return Execution::Pending(Box::pin(reply));
        }
        let entry = order.enter(Kind::Exclusive, Slots::None);
        let nested = order.nested(Nesting::Innermost);
        let nested = if matches!(entry, Entry::Later(_)) { nested.queued() } else { nested };
        Execution::Pending(Box::pin(async move {
            let Some(_permit) = entry.permit().await else { return stopping_error() };
            this.route_scripts(keyspace, transaction, nested, first).await
        }))
    }

    /// Tells the scripts what they need to know of this node.
    fn prepare_scripts(&self, transaction: &mut Transaction, order: &PipelineOrder) {
        let is_redirected =
            self.context.config().mode == ClusterMode::Redirect && !order.never_redirects();
        for script in transaction.scripts_mut() {
            script.is_redirected = is_redirected;
        }
    }

    /// `first` is the first attempt, if that has been made.
    async fn route_scripts(
        self: Rc<Node>,
        keyspace: u8,
        mut transaction: Transaction,
        order: PipelineOrder,
        first: Option<Execution>,
    ) -> Reply {
        let reply = match first {
            Some(execution) => execution.reply().await,
            None => self.try_scripts(keyspace, &mut transaction, &order).await,
        };
        let reply = self.coordinate_if_needed(keyspace, &transaction, &order, reply).await;
        match Refusal::decode(&reply) {
            Some(Refusal::NeedsListing(_)) => {
                to_completion(Box::pin(self.answer_listings(keyspace, transaction, order, reply)))
                    .await
            }
            _ => reply,
        }
    }

    /// Repeats the scripts with the listings that they ask for, of which `reply` is the first.
    async fn answer_listings(
        self: Rc<Node>,
        keyspace: u8,
        mut transaction: Transaction,
        order: PipelineOrder,
        mut reply: Reply,
    ) -> Reply {
        // A coordinator cannot evaluate a statement over all keys.
        let pausing = (!transaction.covers_all_keys()).then(|| self.pause_writes(keyspace, &order));
        let _pause = match OptionFuture::from(pausing).await.transpose() {
            Ok(pause) => pause,
            Err(error) => return error,
        };

        let mut listed = Listed::default();
        while let Some(Refusal::NeedsListing(request)) = Refusal::decode(&reply) {
            if !is_unapplied(&reply) {
                return ErrorKind::Incomplete.reply("a script cannot list keys in a transaction on several shards of this keyspace; other shards may have changed");
            }
            match self.list_keys(keyspace, &request.pattern, &order, &mut listed).await {
                Ok(keys) => listed.size += request.answer(transaction.scripts_mut(), keys),
                Err(error) => return error,
            }
            if LISTED_SIZE_MAX < listed.size {
                return past_limit(&format!("match {LISTED_SIZE_MAX} bytes of keys"));
            }

            reply = self.try_scripts(keyspace, &mut transaction, &order).await;
            reply = self.coordinate_if_needed(keyspace, &transaction, &order, reply).await;
        }
        reply
    }

    async fn list_keys(
        self: &Rc<Node>,
        keyspace: u8,
        pattern: &[u8],
        order: &PipelineOrder,
        listed: &mut Listed,
    ) -> Result<Vec<Bytes>, Reply> {
        let run = |words: &[&[u8]], order: &PipelineOrder| {
            self.invoke(keyspace, &OwnedInvocation::of(words).borrowed(), order).reply()
        };

        listed.pattern_count += 1;
        listed.examined_count += match run(&[b"DBSIZE"], &PipelineOrder::for_estimates()).await {
            Reply::Integer(count) => count,
            error => return Err(error),
        };
        if PATTERN_COUNT_MAX < listed.pattern_count {
            return Err(past_limit(&format!("use {PATTERN_COUNT_MAX} patterns")));
        } else if EXAMINED_COUNT_MAX < listed.examined_count {
            return Err(past_limit(&format!("examine {EXAMINED_COUNT_MAX} keys")));
        }
        let reply = run(&[b"KEYS", pattern], order).await;
        let Reply::Array(keys) = reply else { return Err(reply) };
        let keys = Vec::from_iter(
            keys.into_iter()
                .filter_map(|it| if let Reply::Bulk(key) = it { Some(key) } else { None }),
        );

        Ok(keys)
    }

    async fn try_scripts(
        self: &Rc<Node>,
        keyspace: u8,
        transaction: &mut Transaction,
        order: &PipelineOrder,
    ) -> Reply {
        if let Some(Route::MultiMaster(_)) = self.placement.route(keyspace) {
            return needs_consensus("a script");
        } else if self.is_forwarded(keyspace) {
            let mut key = transaction.keys().next().map(Bytes::copy_from_slice);
            key = key.or_else(|| transaction.covers_all_keys().then(Bytes::new));
            // A run in which every key is foreign finds the first one, or needs no shard at all.
            if key.is_none() {
                script::wait_for_turn().await;
                let scope = Scope { has_key: &|_| false, token_mask: 0, on_flush: None };
                let run = || self.cache.run_transaction(transaction, scope, &mut |_, _| ());
                match self.context.long_work().run_in_turn(run).await {
                    (reply, Effects { foreign_key: None, .. }) => return reply,
                    (_, effects) => key = effects.foreign_key,
                }
            }
            transaction.scripts_mut().for_each(|script| script.routing_key = key.clone());
        }
        self.route_transaction(keyspace, transaction.clone(), order).reply().await
    }

    /// Repeats a transaction with a coordinator, if its reply shows that one shard's leader cannot execute it.
    async fn coordinate_if_needed(
        self: &Rc<Node>,
        keyspace: u8,
        transaction: &Transaction,
        order: &PipelineOrder,
        reply: Reply,
    ) -> Reply {
        let shards = match self.placement.route(keyspace) {
            Some(Route::PrimaryReplica(id))
                if reply.error_kind() == Some(ErrorKind::CrossSlot)
                    && self.primary_replica.dispatcher.coordinates() =>
            {
                return self
                    .primary_replica
                    .dispatcher
                    .run_atomically(id, transaction.clone(), Caller::new(order))
                    .await;
            }
            Some(Route::Consensus(shards)) if self.router.coordinates() => shards,
            _ => return reply,
        };
        let exceeds_entry = matches!(
            Refusal::decode(&reply),
            Some(Refusal::PastLimit(Limit::EntrySize | Limit::EntryConditions))
        );
        let needs_entries = exceeds_entry && !transaction.covers_all_keys();
        if reply.error_kind() != Some(ErrorKind::CrossSlot) && !needs_entries {
            return reply;
        }
        // A script has stopped at an undeclared key of another shard, or its writes exceed one
        // entry. Nothing was written.
        let task = Task::Transaction(transaction.clone());
        let caller = Caller::new(order);
        self.router.run_atomically(shards, task, caller).await
    }
}

fn past_limit(limit: &str) -> Reply {
    ErrorKind::FailedPrecondition
        .reply(format_args!("KEYS and SCAN in a script may {limit}: scan from the client"))
}
