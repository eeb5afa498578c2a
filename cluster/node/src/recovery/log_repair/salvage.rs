//! A start with what is left of a damaged log, where the operator has allowed it (`serve_with_holes`).
//!
//! **Invariant.** A node that is alone loses what was in the damaged places, and nothing that came behind them; and
//! before it serves, a checkpoint has left those places behind, so that the next start is an ordinary one.

use evenkeel_engine::DamagedRange;

use crate::recovery::log_repair::LogRepair;
use crate::recovery::replay::{RecoveredGroup, Recovery};

impl LogRepair {
    /// The operator says that no other node has what is `lost`, nor what a repair still waits for.
    pub(crate) async fn accept_data_loss(&self, lost: &[DamagedRange]) {
        self.loader.load_all().await;
        let mut count = 0;
        for number in 0..self.context.group_count() {
            let mut group = self.groups.get_mut(number);
            if self.placement.is_voter(number) && group.is_missing_accepted_entries() {
                group.abandon_repair();
                count += 1;
            }
        }
        if count != 0 {
            tracing::error!(
                groups = count,
                "a repair is given up (`serve_with_holes`): acknowledged data may be lost"
            );
        }
        if count != 0 || !lost.is_empty() {
            self.checkpoint_past_damage(lost).await;
        }
    }

    /// Ends when a restart would not come to the damage any more.
    pub(crate) async fn checkpoint_past_damage(&self, damaged: &[DamagedRange]) {
        damaged
            .iter()
            .for_each(|range| self.storage.engine_mut().exclude_from_replay(range.segment));
        self.storage.note_relocation();
        self.storage.checkpoint_relocations().await;
    }
}

/// Says what is lost, and sees to it that no more is.
pub(crate) fn assess_damage(recovery: &mut Recovery<'_>, damaged: &[DamagedRange]) {
    for range in damaged {
        tracing::error!("acknowledged data is lost (`serve_with_holes`): {range}");
        let is_sound = |offset: u32| u64::from(offset) != range.offset;
        recovery.store.replace_pages(range.segment, |page| is_sound(page.offset));
    }
    for shard in recovery.shards_without_checkpoint() {
        tracing::error!(
            shard,
            "what said where this shard's keys are is lost, and all of them with it"
        );
    }
    // The map is as it was before the first hole: what lies behind that may know of others.
    let was_alone = recovery.map.as_ref().is_some_and(|map| map.nodes().len() == 1);
    if was_alone && !recovery.groups.values_mut().any(RecoveredGroup::has_other_voters) {
        recovery.groups.values_mut().for_each(RecoveredGroup::skip_corrupt_ranges);
    } else {
        tracing::error!(
            "this node has lost data, and others take it for whole: it may answer wrongly and hand that on; as soon \
             as all shards have leaders, stop it, empty its folder and start it again"
        );
    }
}
