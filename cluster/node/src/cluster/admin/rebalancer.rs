//! Changes the rebalancer's settings, records the decisions that it must not undo, and commits its
//! steps.

use evenkeel_core::placement::MapCommand;
use evenkeel_core::placement::catalog::{CatalogCommand, Change, Rebalancing};
use evenkeel_core::placement::rebalance::Step;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::RequestError;

use crate::api::RebalancerChange;
use crate::cluster::admin::{Admin, COMMAND_TIMEOUT, MapChange};
use crate::context::DEFAULT_ID;

impl Admin {
    pub(crate) async fn configure_rebalancer(
        &self,
        change: RebalancerChange,
    ) -> Result<(), RequestError> {
        self.confirm_map().await?;
        self.change_rebalancing(|settings| {
            settings.is_enabled |= change.is_paused == Some(false);
            settings.is_paused =
                settings.is_enabled && change.is_paused.unwrap_or(settings.is_paused);
            settings.delay_ms = change.delay_ms.unwrap_or(settings.delay_ms);
            settings.moves_max = change.moves_max.unwrap_or(settings.moves_max);
        })
        .await?;
        self.wait_for_spread().await;
        Ok(())
    }

    /// Commits the changes of the map in a step that was planned for `at_epoch`. It does not retry,
    /// because the next step is planned from the next map.
    pub(crate) async fn commit_step(
        &self,
        step: &Step,
        mut at_epoch: u64,
    ) -> Result<(), RequestError> {
        let deadline_us = runtime::clock::monotonic_us() + COMMAND_TIMEOUT.as_micros() as u64;
        let (mut default, others): (Vec<_>, Vec<_>) =
            step.moves.iter().cloned().partition(|(id, _)| id.keyspace == DEFAULT_ID);
        if !default.is_empty() {
            default.sort_by_key(|(id, _)| *id);
            let shards = default.into_iter().map(|(id, voters)| (id.shard, voters)).collect();
            match self
                .commit_map_command(&MapCommand::SetVoters { at_epoch, shards }, deadline_us)
                .await?
            {
                MapChange::Applied(epoch) => at_epoch = epoch,
                MapChange::Stale => return Ok(()),
            }
        }
        let change = if !others.is_empty() {
            Change::SetReplicas(others)
        } else if !step.primaries.is_empty() {
            Change::PreferPrimaries(step.primaries.clone())
        } else if let Some(entry) = &step.split {
            Change::Alter(entry.clone())
        } else {
            return Ok(());
        };
        self.commit_encoded(CatalogCommand { at_epoch, change }.encode(), deadline_us)
            .await
            .map(drop)
    }

    pub(super) async fn change_rebalancing(
        &self,
        change: impl Fn(&mut Rebalancing),
    ) -> Result<(), RequestError> {
        self.change_catalog(|map| {
            let mut new = map.catalog().rebalancing().clone();
            change(&mut new);
            Ok((new != *map.catalog().rebalancing()).then_some(Change::SetRebalancing(new)))
        })
        .await
    }
}
