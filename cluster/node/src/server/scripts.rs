//! Finds the shards of a transaction with scripts, which may access keys that they do not declare.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::VERSION_SCRIPTS;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::cache::Scope;
use crate::command::script;
use crate::command::transaction::{Effects, Transaction};
use crate::config::ClusterMode;
use crate::evaluation::is_write_too_large;
use crate::multi_master::needs_consensus;
use crate::pipeline::PipelineOrder;
use crate::placement::Route;
use crate::router::leader_only_caller;
use crate::server::Node;
use crate::task::Task;

impl Node {
    pub(super) async fn route_scripts(
        self: Rc<Node>,
        keyspace: u8,
        mut transaction: Transaction,
        order: PipelineOrder,
    ) -> Reply {
        let refusal = self.collections_refusal().map(String::from);
        let is_redirected =
            self.context.config().mode == ClusterMode::Redirect && !order.never_redirects();
        for script in transaction.scripts_mut() {
            (script.collections_refusal, script.is_redirected) = (refusal.clone(), is_redirected);
            script.may_omit_text = self.context.has_bulk_work();
        }
        if let Some(Route::MultiMaster(_)) = self.placement.route(keyspace) {
            return needs_consensus("a script");
        } else if self.is_forwarded(keyspace) {
            if let Err(refusal) = self.require_version("eval", VERSION_SCRIPTS) {
                return refusal;
            }
            let mut key = transaction.keys().next().map(Bytes::copy_from_slice);
            // A run in which every key is foreign finds the first one, or needs no shard at all.
            if key.is_none() {
                script::wait_for_turn().await;
                let scope = Scope { has_key: &|_| false, token_mask: 0 };
                let run = || self.cache.run_transaction(&transaction, scope, &mut |_, _| ());
                match self.context.long_work().run_in_turn(run).await {
                    (reply, Effects { foreign_key: None, .. }) => return reply,
                    (_, effects) => key = effects.foreign_key,
                }
            }
            transaction.scripts_mut().for_each(|script| script.routing_key = key.clone());
        }
        let shards = match self.placement.route(keyspace) {
            Some(Route::Consensus(shards)) if self.router.coordinates() => shards,
            _ => return self.route_transaction(keyspace, transaction, &order).reply().await,
        };
        let reply = self.route_transaction(keyspace, transaction.clone(), &order).reply().await;
        let needs_entries = is_write_too_large(&reply) && self.context.has_bulk_work();
        if reply.error_kind() != Some(ErrorKind::CrossSlot) && !needs_entries {
            return reply;
        }
        // A script has stopped at an undeclared key of another shard, or its writes exceed one
        // entry. Nothing was written.
        let (task, caller) = (Task::Transaction(transaction), leader_only_caller(&order));
        self.router.run_atomically(shards, task, caller).await
    }
}
