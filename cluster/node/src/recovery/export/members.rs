//! Exports the logs of a server's members as one, taking each shard from the member that has it.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId, Mode};

use super::{Export, NAMED_KEY_COUNT_MAX, ShardReport, multi_master};
use crate::context::Shards;

impl Export {
    /// Adds the log of a further member of the same server. Call it before any shard is exported.
    pub fn add_member(&mut self, member: Export) {
        assert!(member.further.is_empty(), "only the first member has further ones");
        self.report.damaged.extend_from_slice(&member.report.damaged);
        self.report.skipped_record = self.report.skipped_record.or(member.report.skipped_record);
        self.further.push(member);

        let maps = self.further.iter().map(|member| &member.map).chain([&self.map]).flatten();
        let newest = maps.max_by_key(|map| map.epoch()).cloned();
        self.further.iter_mut().for_each(|member| member.map.clone_from(&newest));
        self.report.epoch = newest.as_ref().map(PlacementMap::epoch);
        self.map = newest;
    }

    /// Like `shard`, for any durable keyspace. The shards of a keyspace that this node has not opened
    /// yet are empty. A multi-master keyspace is exported as the one shard 0.
    pub async fn keyspace_shard<E>(
        &mut self,
        keyspace: KeyspaceId,
        shard: u32,
        write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<ShardReport, E> {
        let entry = self.map.as_ref().and_then(|map| map.catalog().get(keyspace));
        if let Some(entry) = entry.filter(|entry| entry.mode == Mode::MultiMaster) {
            return self.all_copies(&entry.clone(), write).await;
        }

        // A member from which the shard has moved lacks the entries that followed the move.
        let group = Shards::by_hash(keyspace, 0).groups().start + shard;
        let last_index = |member: &Export| {
            let rebuilt = member.rebuilt.get(&group).map(|writes| writes.log_index());
            member.groups.get(&group).map(|group| group.last_index().0).max(rebuilt)
        };
        let own_index = last_index(self);
        let newer = self.further.iter_mut().filter(|member| own_index < last_index(member));
        let Some(holder) = newer.max_by_key(|member| last_index(member)) else {
            return self.own_shard(keyspace, shard, |_| true, write).await;
        };

        // Both depend on the shards that were exported before, from any member.
        holder.decisions = std::mem::take(&mut self.decisions);
        holder.ranges = std::mem::take(&mut self.ranges);
        let report = holder.own_shard(keyspace, shard, |_| true, write).await;
        self.decisions = std::mem::take(&mut holder.decisions);
        self.ranges = std::mem::take(&mut holder.ranges);
        report
    }

    /// Exports each shard of a multi-master keyspace from a further member that holds it, or else from the first.
    async fn all_copies<E>(
        &mut self,
        entry: &KeyspaceEntry,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<ShardReport, E> {
        let holder_of = |shard| {
            let mut ids = self.further.iter().map(|member| ReplicaId(member.report.identity.node));
            ids.position(|id| multi_master::holds(shard, id))
        };
        let holders = Vec::from_iter(entry.shards.iter().map(holder_of));
        let is_of = |member, shard: u16| holders.get(usize::from(shard)) == Some(&member);

        let mut all = self.own_shard(entry.id, 0, |shard| is_of(None, shard), &mut write).await?;
        for (index, member) in self.further.iter_mut().enumerate() {
            let is_wanted = |shard| is_of(Some(index), shard);
            all.merge(member.own_shard(entry.id, 0, is_wanted, &mut write).await?);
        }
        Ok(all)
    }
}

impl ShardReport {
    fn merge(&mut self, other: ShardReport) {
        self.log_index = self.log_index.max(other.log_index);
        self.time_ms = self.time_ms.max(other.time_ms);
        self.is_voter = self.is_voter.max(other.is_voter);
        self.is_incomplete |= other.is_incomplete;
        self.is_rebuilt |= other.is_rebuilt;
        self.missing_shards.extend(other.missing_shards);
        self.unreadable_count += other.unreadable_count;
        self.unreadable_keys.extend(other.unreadable_keys);
        self.unreadable_keys.truncate(NAMED_KEY_COUNT_MAX);
    }
}
