//! The node's interface for scripts.

use std::rc::Rc;

use evenkeel_core::placement::catalog::VERSION_SCRIPTS;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::api::Watched;
use crate::command::{Invocation, script};
use crate::multi_master::needs_consensus;
use crate::pipeline::PipelineOrder;
use crate::placement::Route;
use crate::router::leader_only_caller;
use crate::server::Node;
use crate::task::Task;

impl Node {
    /// Like `transaction`, for commands of which some come from `script::command`. A script may
    /// access any key, so the connection must have no other command in flight until this returns.
    pub async fn run_scripts(
        self: &Rc<Node>,
        keyspace: u8,
        mut commands: Vec<OwnedCommand>,
        watches: &[Watched],
        order: &PipelineOrder,
    ) -> Reply {
        if let Some(refusal) = self.collections_refusal() {
            script::refuse_collections(&mut commands, &refusal.to_string());
        }
        if let Some(Route::MultiMaster(_)) = self.placement.route(keyspace) {
            return needs_consensus("a script");
        } else if self.is_forwarded(keyspace) {
            if let Err(refusal) = self.require_version("eval", VERSION_SCRIPTS) {
                return refusal;
            }
            let first_key = |owned: &OwnedCommand| {
                Some(owned.share(Invocation::parse(&owned.arguments()).ok()?.keys().next()?))
            };
            let watched = watches.first().map(|watch| watch.key.clone());
            let key = match commands.iter().find_map(first_key).or(watched) {
                Some(key) => key,
                // A run in which every key is foreign finds the first one, or needs no shard at all.
                None => {
                    script::wait_for_turn().await;
                    let (reply, effects) = self.cache.run_scripts_now(&commands, &[], &|_| false);
                    let Some(key) = effects.foreign_key else { return reply };
                    key
                }
            };
            script::route_by(&mut commands, &key);
        }
        let shards = match self.placement.route(keyspace) {
            Some(Route::Consensus(shards)) if self.router.coordinates() => shards,
            _ => return self.transaction(keyspace, commands, watches, order).reply().await,
        };
        let reply = self.transaction(keyspace, commands.clone(), watches, order).reply().await;
        if reply.error_kind() != Some(ErrorKind::CrossSlot) {
            return reply;
        }
        // A script has stopped at an undeclared key of another shard, and nothing was written.
        let watches = watches.iter().map(|it| (it.key.clone(), it.version)).collect();
        self.router
            .run_atomically(
                shards,
                Task::Transaction { commands, watches },
                leader_only_caller(order),
            )
            .await
    }
}
