//! The state that a node must recover from its disk, for the simulator to compare.

use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::consensus::{LogIndex, Micros};
use evenkeel_engine::EngineError;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::disk::Disk;
use evenkeel_engine::store::{Rank, UnspilledKey};
use evenkeel_runtime as runtime;

use crate::config::{NodeConfig, NodeProfile};
use crate::context::{PLACEMENT_GROUP, Shards};
use crate::diagnostics::observe::KeysAtRank;
use crate::error::NodeError;
use crate::protocol_events::ProtocolEvent;
use crate::server::Node;
use crate::server::startup::{Stored, recover};
use crate::server::wiring::assemble;
use crate::state_machine::StateMachine;
use crate::storage::{new_store, payload};
use crate::transport::Security;

/// The groups of a node by their numbers, apart from those whose keys are being loaded or replaced.
pub type NodeState = BTreeMap<u32, GroupState>;

/// What one replica has applied.
#[derive(Debug)]
pub struct GroupState {
    /// The index of the last applied entry.
    pub applied: LogIndex,
    /// The keys, as `Node::keys_of` returns them.
    pub keys: BTreeMap<(u16, Rank), KeysAtRank>,
    /// Everything else that is replicated, as text.
    pub machine: String,
}

impl Node {
    /// Returns the state of the shards. Takes time linear in the number of keys.
    pub fn durable_state(&self) -> NodeState {
        let is_whole = |number: &u32| self.groups.get(*number).is_whole();
        let state = |number: u32| {
            let (applied, keys) = self.keys_of(number);
            let group = self.groups.get(number);
            let replicated =
                StateMachine { discarded_upto: LogIndex(0), ..group.machine().clone() };

            // An empty replica has only a guess from the placement map.
            let voters = group.core().configuration_at(applied).filter(|_| applied != LogIndex(0));
            (number, GroupState { applied, keys, machine: format!("{replicated:?} {voters:?}") })
        };
        let shards = self.context.groups().filter(|number| *number != PLACEMENT_GROUP);
        shards.filter(is_whole).map(state).collect()
    }

    /// Returns whether the entries that were appended until this time on the node's clock are durable.
    pub fn has_flushed_until(&self, time: Micros) -> bool {
        self.groups.oldest_unflushed().is_none_or(|oldest| time < oldest)
    }

    /// Recovers a node as `start` does, but runs none of its tasks. Each group applies its entries up
    /// to the index in `running`, whichever its log shows to be committed. Also returns the keys whose
    /// records do not have them.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub async fn recover_state(
        config: NodeConfig,
        disk: Box<dyn Disk>,
        running: &NodeState,
    ) -> Result<(NodeState, Vec<Vec<u8>>), NodeError> {
        let shards = Shards::of_default(config.cluster.shard_count);
        let mut store = new_store(shards, config.default_memory_bytes, config.default_eviction);
        let mut startup_state = match recover(&config, disk, &mut store).await? {
            Stored::State(state) => *state,
            Stored::Nothing(_) => return Err(EngineError::Empty.into()),
        };
        for (number, group) in &mut startup_state.recovered {
            running.get(number).into_iter().for_each(|state| group.commit_only(state.applied));
            for (index, payload) in group.committed_payloads() {
                ProtocolEvent::EntryCopied { group: *number, index, payload }.emit();
            }
        }
        let security = Security::new(Default::default());
        let node = assemble(config, startup_state, store, &security, NodeProfile::default(), None);
        node.loader.load_all_before_start().await;
        let state = node.durable_state();
        let engine = Rc::clone(&node.groups).run_engine();
        let runtime::Either::Left(unreadable) =
            runtime::either(node.unreadable_keys(), engine).await
        else {
            unreachable!("nothing closes the log");
        };
        Ok((state, unreadable))
    }

    async fn unreadable_keys(&self) -> Vec<Vec<u8>> {
        let mut by_record = BTreeMap::<_, Vec<_>>::new();
        for number in self.context.groups().filter(|number| *number != PLACEMENT_GROUP) {
            let store = self.storage.store_of(number);
            let slots = self.context.slots_of(number);
            for (_, key) in slots.flat_map(|slot| store.all_from(slot, Rank::default())) {
                if let Ok(UnspilledKey { key, pointer: (location, index), .. }) = key {
                    by_record.entry(location).or_default().push((index, key.to_vec()));
                }
            }
        }
        let mut unreadable = Vec::new();
        for (location, keys) in by_record {
            let record = payload(self.storage.begin_read(location)).await.unwrap_or_default();
            let batch = Batch::decode(&record).ok();
            for (index, wanted) in keys {
                match batch.as_ref().and_then(|batch| batch.operation(index)) {
                    Some(Operation::Put { key, .. }) if key == wanted => (),
                    _ => unreadable.push(wanted),
                }
            }
        }
        unreadable
    }
}
