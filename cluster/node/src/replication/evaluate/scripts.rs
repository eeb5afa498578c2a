//! Evaluates a transaction with scripts into the writes and conditions of one entry.

use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::Draft;
use crate::command::script::{self, Environment};
use crate::encoding::bounds::has_key;
use crate::state_machine::{GroupView, Missing, Write};

impl Draft<'_> {
    pub(super) fn run_scripts(
        &mut self,
        commands: &[OwnedCommand],
        view: &GroupView<'_>,
    ) -> Result<Reply, Missing> {
        let (mapping, only_reads) = (self.time_mapping, script::only_reads(commands));
        // The shards of a keyspace share a store, so the view itself accepts any key.
        let is_in_shard = |key: &[u8]| match &self.bounds {
            Some(bounds) => has_key(if only_reads { &bounds.held } else { &bounds.writable }, key),
            None => self.slots.contains(&slots::slot(key)),
        };
        let environment = Environment {
            view: &mapping.view(view),
            is_in_shard: &is_in_shard,
            count_receivers: &|it| self.feed.broker().count_receivers(it),
            wants_changes: self.feed.is_wanted(),
            now_ms: mapping.wall_ms(),
        };
        let (reply, effects) = script::evaluate(commands, &environment);
        if !effects.missing.is_empty() && !PlantedBug::ColdValueTreatedAsAbsent.is_planted() {
            return self.fetch_or_refuse(effects.missing);
        }
        let keys = effects.keys.iter();
        self.conditions.extend(keys.filter_map(|(key, it)| Some((key.clone(), it.version_read?))));
        for write in effects.writes() {
            let mut write = Write::from_command(write, &OwnedCommand::default());
            if let Write::Put { expires_at_ms, .. } = &mut write {
                *expires_at_ms = mapping.to_group(*expires_at_ms);
            }
            self.writes.push(write);
        }
        (self.changes, self.may_add) = (effects.changes, effects.may_add);
        Ok(reply)
    }
}
