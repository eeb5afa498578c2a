//! The node's interface for data commands. Each entry point dispatches once on the keyspace's route.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::placement::slots;
use evenkeel_engine::store;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::{Protocol, Reply, write_bulk, write_null};

use crate::api::keyspace_limits::MULTI_MASTER_VALUE_SIZE_MAX;
use crate::api::{Execution, Hint, Started, Watched};
use crate::cache::{LocalCache, salt_token};
use crate::command::transaction::{Transaction, not_in_transaction};
use crate::command::{AllKeys, Invocation, OwnedInvocation, Statement, unknown_keyspace};
use crate::config::ClusterMode;
use crate::context::Shards;
use crate::encoding::reply::OK;
use crate::evaluation::STRING_SIZE_MAX;
use crate::multi_master::needs_consensus;
use crate::placement::Route;
use crate::request::pipeline::PipelineOrder;
use crate::router::values_size;

use crate::server::Node;

/// The assumed size of a value for which a `GETLEASE` may wait.
const AWAITED_VALUE_SIZE: usize = 16 * 1024;

impl Node {
    /// Starts a data command. `order` is the connection's pipeline order.
    pub fn invoke(
        self: &Rc<Node>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        self.start_data_command(keyspace, command, order).into()
    }

    /// Like `invoke`, but leaves a command in its slice without a future.
    pub fn start_data_command(
        self: &Rc<Node>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Started {
        if command.is_write() {
            self.record_memory_growth_before(keyspace, command);
        }
        if command.is_transfer()
            && let Some(execution) = self.start_transfer(keyspace, command, order)
        {
            return execution.into();
        } else if order.has_waiters()
            && let Some(ticket) = self.add_command_to_run(keyspace, command, order)
        {
            return Started::Sliced(ticket);
        }

        let execution = match self.placement.route(keyspace) {
            _ if command.is_on_leases() => self.invoke_on_lease(keyspace, command, order),
            // `FLUSHALL` covers all keyspaces, whichever one is selected.
            Some(_) if matches!(command.over_all_keys(), Some(AllKeys::FlushAll)) => {
                self.flush_all(command, order)
            }
            Some(Route::Consensus(shards)) => {
                return self.start_in_group(keyspace, shards, command, order);
            }
            Some(Route::PrimaryReplica(id)) => {
                if let Some(ticket) = self.begin_run_with(keyspace, command, order) {
                    return Started::Sliced(ticket);
                }
                return self.primary_replica.dispatcher.execute(id, command, order);
            }
            Some(Route::Cache) => self.cache.execute_command(command, order),
            Some(Route::Local(id)) => self.memory_keyspace(id).execute_command(command, order),
            Some(Route::MultiMaster(id)) => self.multi_master.execute(id, command, order),
            None => Execution::Done(unknown_keyspace(keyspace.into())),
        };
        execution.into()
    }

    /// Starts a command in a Paxos or Raft keyspace.
    #[inline]
    fn start_in_group(
        self: &Rc<Node>,
        keyspace: u8,
        shards: Shards,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Started {
        // A `GET` has had its fast path.
        if command.as_get().is_none()
            && let Some(reply) = self.router.read_now(shards, command, order)
        {
            return Started::Done(reply);
        }

        let remote = &self.primary_replica.remote;
        let ticket = if command.as_get().is_some() && remote.has_room() {
            let forward = |target, read| remote.send_read(target, read);
            self.router.get_in_slice(shards, command, order, remote.round_time(), forward)
        } else {
            None
        };
        if let Some(ticket) = ticket.or_else(|| self.begin_run_with(keyspace, command, order)) {
            return Started::Sliced(ticket);
        }

        match self.router.mget_in_pieces(shards, command, order) {
            Some(execution) => execution.into(),
            None => self.router.execute(shards, command, order),
        }
    }

    /// Like `invoke`. Arguments that are no valid data command get an error reply.
    pub fn parse_and_invoke(
        self: &Rc<Node>,
        keyspace: u8,
        arguments: &[&[u8]],
        order: &PipelineOrder,
    ) -> Execution {
        match OwnedInvocation::parse(OwnedCommand::of(arguments).arguments) {
            Ok(command) => self.invoke(keyspace, &command.borrowed(), order),
            Err(error) => Execution::Done(error.into()),
        }
    }

    /// Returns the maximum size of a string in a keyspace, in bytes.
    pub fn string_size_max(&self, keyspace: u8) -> usize {
        match self.placement.route(keyspace) {
            Some(Route::Consensus(shards)) => self.router.string_size_max(shards),
            Some(Route::MultiMaster(_)) => MULTI_MASTER_VALUE_SIZE_MAX,
            _ => STRING_SIZE_MAX,
        }
    }

    pub(super) fn is_forwarded(&self, keyspace: u8) -> bool {
        self.placement.route(keyspace).is_some_and(Route::has_leaders)
    }

    /// Starts a transaction, which applies all of its commands or none. The reply is an array, or
    /// the null array if a watched key has changed.
    ///
    /// A script may access any key. Unless `orders_scripts`, its connection must have no other command
    /// in flight.
    pub fn start_transaction(
        self: &Rc<Node>,
        keyspace: u8,
        statements: Vec<Statement>,
        watches: &[Watched],
        order: &PipelineOrder,
    ) -> Execution {
        self.record_memory_growth(keyspace);
        if watches.iter().any(|watch| watch.keyspace != keyspace) {
            return Execution::Done(Reply::error(
                "ERR WATCH and EXEC must be in the same keyspace: SELECT it before WATCH",
            ));
        }

        let watches = watches.iter().map(|watch| (watch.key.clone(), watch.version)).collect();
        let mut transaction = Transaction { statements, watches };

        if transaction.commands().any(|command| command.over_all_keys().is_some())
            && !self.has_all_keys_in_transactions(keyspace)
        {
            Execution::Done(not_in_transaction())
        } else if let ([Statement::Command(flush)], []) =
            (&transaction.statements[..], &transaction.watches[..])
            && transaction.has_flush()
        {
            // By itself it can take several log entries.
            let reply = self.invoke(keyspace, &flush.borrowed(), order).reply();
            Execution::Pending(Box::pin(async move {
                let reply = reply.await;
                if reply.is_error() { reply } else { Reply::Array(vec![reply]) }
            }))
        } else if let Some(ticket) = self.add_transaction_to_run(keyspace, &mut transaction, order)
        {
            Started::Sliced(ticket).into()
        } else if transaction.has_scripts() {
            self.start_scripts(keyspace, transaction, order)
        } else if let Some(execution) = self.transaction_at_once(keyspace, &transaction, order) {
            execution
        } else {
            self.route_transaction(keyspace, transaction, order)
        }
    }

    /// Returns `None` unless this node has executed the transaction as a primary.
    pub(super) fn transaction_at_once(
        &self,
        keyspace: u8,
        transaction: &Transaction,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        let Route::PrimaryReplica(id) = self.placement.route(keyspace)? else { return None };
        self.primary_replica.dispatcher.transaction_at_once(id, transaction, order)
    }

    /// Returns whether `FLUSHDB`, `DBSIZE` and `KEYS` can be statements of a transaction.
    pub fn has_all_keys_in_transactions(&self, keyspace: u8) -> bool {
        let map = self.placement.map();
        match self.placement.route(keyspace) {
            Some(Route::Cache) => !self.cache.has_disk_tier(),
            Some(Route::Local(_)) => true,
            Some(Route::Consensus(shards)) => !shards.are_ranges() && shards.groups().len() == 1,
            Some(Route::PrimaryReplica(id)) => {
                map.catalog().get(id).is_some_and(|entry| entry.shards.len() == 1)
            }
            Some(Route::MultiMaster(_)) | None => false,
        }
    }

    /// Returns whether the node keeps the scripts of a pipeline in order with its data commands.
    pub fn orders_scripts(&self, keyspace: u8) -> bool {
        self.is_forwarded(keyspace)
    }

    pub(super) fn route_transaction(
        &self,
        keyspace: u8,
        mut transaction: Transaction,
        order: &PipelineOrder,
    ) -> Execution {
        match self.placement.route(keyspace) {
            Some(Route::Consensus(shards)) => self.router.transaction(shards, transaction, order),
            Some(Route::Cache) => self.cache.execute_transaction(transaction, order),
            Some(Route::Local(id)) => {
                for (_, token) in &mut transaction.watches {
                    *token = salt_token(*token, id.0.into());
                }
                self.memory_keyspace(id).execute_transaction(transaction, order)
            }
            Some(Route::PrimaryReplica(id)) => self
                .primary_replica
                .dispatcher
                .transaction(id, transaction, order)
                .unwrap_or_else(Execution::Done),
            Some(Route::MultiMaster(id)) => {
                self.multi_master.execute_transaction(id, transaction, order)
            }
            None => Execution::Done(unknown_keyspace(keyspace.into())),
        }
    }

    /// In redirect mode, returns `MOVED` if another node is known to lead the key's shard.
    pub fn redirect(&self, keyspace: u8, key: &[u8]) -> Option<Reply> {
        let slot =
            (self.context.config().mode == ClusterMode::Redirect).then(|| slots::slot(key))?;
        let leader = match self.placement.route(keyspace)? {
            Route::Consensus(shards) if !shards.are_ranges() => {
                self.leader_reports.leader_of(shards.group_of(slot))
            }
            Route::PrimaryReplica(id) => self.primary_replica.dispatcher.remote_primary(id, slot),
            _ => None,
        };
        self.placement.moved(slot, leader.filter(|leader| !self.context.is_self(*leader))?)
    }

    /// Returns the version of each key for `WATCH`, or the error reply.
    pub async fn watch(
        self: Rc<Node>,
        keyspace: u8,
        keys: Vec<Bytes>,
        order: PipelineOrder,
    ) -> Result<Vec<Watched>, Reply> {
        let versions = match self.placement.route(keyspace) {
            Some(Route::Consensus(shards)) => self.router.watch(shards, &keys, &order).await?,
            Some(Route::Cache) => self.cache.watch_keys(&keys, &order).await,
            // The salt tells the keyspace from a later one with the same number.
            Some(Route::Local(id)) => {
                let tokens = self.memory_keyspace(id).watch_keys(&keys, &order).await;
                tokens.into_iter().map(|token| salt_token(token, id.0.into())).collect()
            }
            Some(Route::PrimaryReplica(id)) => {
                self.primary_replica.dispatcher.watch(id, &keys, &order).await?
            }
            Some(Route::MultiMaster(_)) => return Err(needs_consensus("WATCH")),
            None => return Err(unknown_keyspace(keyspace.into())),
        };
        let watched = keys.into_iter().zip(versions);
        Ok(watched.map(|(key, version)| Watched { keyspace, key, version }).collect())
    }

    /// Returns how many replicas have the connection's writes to a primary-replica keyspace, for a
    /// `WAIT` that asks for `wanted`. Returns `None` if waiting cannot help: a failover may have lost
    /// such a write, or there is no such keyspace.
    pub async fn count_replicas(
        &self,
        keyspace: u8,
        wanted: usize,
        order: &PipelineOrder,
    ) -> Option<usize> {
        let Route::PrimaryReplica(id) = self.placement.route(keyspace)? else { return None };
        self.primary_replica.dispatcher.count_replicas(id, wanted, order).await
    }

    /// Estimates an upper bound on the size of a command's reply, in bytes; see `ReplySizes`.
    pub fn reply_size_of(&self, keyspace: u8, command: &Invocation<'_>) -> usize {
        let Some(route) = self.placement.route(keyspace) else { return 0 };
        match route {
            // The clients that wait must leave memory for the one that fills.
            Route::PrimaryReplica(_) | Route::Consensus(_) if command.may_await_fill() => {
                AWAITED_VALUE_SIZE
            }
            Route::Local(id) if command.returns_values() => values_size(command.keys(), |key| {
                self.memory_keyspace(id).value_size(key, command.returned_count())
            }),
            Route::PrimaryReplica(id) if command.returns_values() => {
                values_size(command.keys(), |key| {
                    self.primary_replica.host.value_size(
                        id,
                        command.slot_of(key),
                        key,
                        command.returned_count(),
                    )
                })
            }
            Route::MultiMaster(id) if command.returns_values() => {
                values_size(command.keys(), |key| {
                    Some(self.multi_master.value_size(id, key, command.returned_count()))
                })
            }
            _ => self.reply_sizes.reply_size(route, command),
        }
    }

    /// Fast path for `GET`: passes the value to `take` without building a `Reply`. Returns `None` if
    /// nothing was done, and the command must be started as any other.
    #[inline]
    pub fn fast_get<T>(
        &self,
        keyspace: u8,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        self.get_in_slot(keyspace, slots::slot(key), key, order, take)
    }

    /// Runs a command that has a fast path, and appends its reply. Returns `false` if nothing was done.
    #[inline]
    pub fn reply_at_once(
        &self,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
        protocol: Protocol,
        output: &mut BytesMut,
    ) -> bool {
        let Some(slot) = command.only_slot() else { return false };
        if let Some(key) = command.as_get() {
            let write = |value: Option<&[u8]>| match value {
                Some(value) => write_bulk(value, output),
                None => write_null(protocol, output),
            };
            return self.get_in_slot(keyspace, slot, key, order, write).is_some();
        } else if let Some(key) = command.as_plain_lease() {
            return self.fast_hit(keyspace, key, order, |value| {
                output.extend_from_slice(b"*3\r\n+hit\r\n");
                write_bulk(value, output);
                write_null(protocol, output);
            });
        }

        let set = |(key, value)| self.set_in_slot(keyspace, slot, key, value, order);
        let is_set = command.as_plain_set().is_some_and(set);
        if is_set {
            output.extend_from_slice(OK);
        }
        is_set
    }

    #[inline]
    fn get_in_slot<T>(
        &self,
        keyspace: u8,
        slot: u16,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        match self.placement.route(keyspace)? {
            Route::Consensus(shards) => self.router.get_now(shards, slot, key, order, take),
            Route::Cache => self.cache.cache_get(slot, key, order, take),
            Route::Local(id) => self.memory_keyspace(id).cache_get(slot, key, order, take),
            Route::PrimaryReplica(id) => {
                self.primary_replica.executor.fast_get(id, slot, key, order, take)
            }
            Route::MultiMaster(_) => None,
        }
    }

    #[inline]
    fn set_in_slot(
        &self,
        keyspace: u8,
        slot: u16,
        key: &[u8],
        value: &[u8],
        order: &PipelineOrder,
    ) -> bool {
        match self.placement.route(keyspace) {
            Some(Route::Cache) => self.cache.cache_set(slot, key, value, order),
            Some(Route::Local(id)) => self.memory_keyspace(id).cache_set(slot, key, value, order),
            Some(Route::PrimaryReplica(id)) => {
                self.primary_replica.executor.fast_set(id, slot, key, value, order)
            }
            Some(Route::Consensus(_) | Route::MultiMaster(_)) | None => false,
        }
    }

    /// Returns the prefetch hint for a key, or `None` if its commands will not run on this node.
    #[inline]
    pub fn hint(&self, keyspace: u8, key: &[u8]) -> Option<Hint> {
        match self.placement.route(keyspace)? {
            Route::MultiMaster(_) => None,
            Route::Consensus(_) | Route::Cache => self.router.hint(keyspace, key),
            Route::PrimaryReplica(id) => {
                Some(Hint { keyspace, hint: self.primary_replica.host.hint(id, key)? })
            }
            Route::Local(_) => {
                Some(Hint { keyspace, hint: store::Hint::new(slots::slot(key), key) })
            }
        }
    }

    /// Prefetches the data of these keys into the CPU caches. Changes no state.
    pub fn warm(&self, hints: &[Hint]) {
        self.router.warm(hints);
        for run in hints.chunk_by(|a, b| a.keyspace == b.keyspace) {
            if let Some(Route::Local(id) | Route::PrimaryReplica(id)) =
                self.placement.route(run[0].keyspace)
            {
                self.memory_keyspace(id).store().prefetch(run.iter().map(|hint| hint.hint));
            }
        }
    }

    /// Returns the store of an in-memory keyspace that is in the placement map.
    #[inline]
    pub(super) fn memory_keyspace(&self, id: KeyspaceId) -> Rc<LocalCache> {
        self.memory_keyspaces.get(id).expect("every in-memory keyspace of the map has a store")
    }

    /// Flushes the durable keyspaces, and then those in memory.
    fn flush_all(self: &Rc<Node>, command: &Invocation<'_>, order: &PipelineOrder) -> Execution {
        self.record_memory_usage();
        let durable = self.router.execute(self.context.default_shards(), command, order);
        let this = Rc::clone(self);
        let order = order.clone();
        Execution::Pending(Box::pin(async move {
            let reply = Execution::from(durable).reply().await;
            let reply =
                if reply.is_error() { reply } else { this.multi_master.flush_all(&order).await };
            if reply.is_error() { reply } else { this.primary_replica.flush_all.run(&order).await }
        }))
    }
}
