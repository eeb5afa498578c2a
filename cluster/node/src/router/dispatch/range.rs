//! The coordinator's side of `KEYRANGE`: asks the leaders of all shards and merges their partial
//! results. `state_machine::range` describes the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::command::KeyRange;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::command::{AllKeys, OwnedInvocation};
use crate::context::Shards;
use crate::request::pipeline::Caller;
use crate::request::split;
use crate::router::dispatch::Router;
use crate::router::dispatch::range_walk::RangeWalk;
use crate::router::group_client::call::GroupCall;
use crate::state_machine::{Part, range_from};
use crate::task::{Request, Task};

/// Maximum number of concurrent requests for one range.
const CONCURRENT_REQUESTS_MAX: usize = 16;

impl Router {
    /// Returns the first page of a range, across all shards.
    pub(super) async fn range(
        self: Rc<Self>,
        shards: Shards,
        mut command: OwnedInvocation,
        caller: Caller,
    ) -> Reply {
        loop {
            let next = {
                let Some(AllKeys::KeyRange(range)) = command.borrowed().over_all_keys() else {
                    return Reply::error("ERR the command is not a valid KEYRANGE");
                };
                let walk = RangeWalk { router: &self, keyspace: shards.keyspace, caller: &caller };
                let part = match shards.are_ranges() {
                    true => walk.page(&command, &range).await,
                    false => self.query_all_shards(shards, &command, &range, &caller).await,
                };
                let part = match part {
                    Ok(part) => part,
                    Err(error) => return error,
                };
                match part.continuation() {
                    Some(rest) => range_from(&range, rest),
                    None => return part.reply(&range),
                }
            };
            command = match OwnedInvocation::parse(next.arguments) {
                Ok(next) => next,
                Err(error) => return error.into(),
            };
        }
    }

    /// Collects and merges one partial result for every shard.
    async fn query_all_shards(
        &self,
        shards: Shards,
        command: &OwnedInvocation,
        range: &KeyRange<'_>,
        caller: &Caller,
    ) -> Result<Part, Reply> {
        let mut merged = Part::default();
        let mut remaining: BTreeSet<u32> = shards.groups().collect();
        let mut group_sets = self.by_leader(&remaining);
        while !remaining.is_empty() {
            for chunk in group_sets.chunks(CONCURRENT_REQUESTS_MAX) {
                let send = |groups: &Vec<u32>| {
                    let task = Task::Range { command: command.clone(), groups: groups.clone() };
                    let request = Request::new(groups[0], task);
                    GroupCall::new(&self.client, request, false).with_caller(caller.clone()).run()
                };
                for reply in split::run_parts(chunk.iter().map(send)).await {
                    if reply.is_error() {
                        return Err(reply);
                    }
                    let (groups, part) = Part::decode(reply, range).ok_or_else(|| {
                        ErrorKind::InvalidPeerReply.reply("an invalid reply to KEYRANGE")
                    })?;
                    merged.merge(part, range);
                    remaining.retain(|group| !groups.contains(group));
                }
            }
            // The nodes that were asked do not lead the remaining groups, or could not confirm it.
            // Ask for each separately: a reply always covers the request's own group.
            group_sets = remaining.iter().map(|group| vec![*group]).collect();
        }
        Ok(merged)
    }

    /// Partitions the groups by their presumed leader. A group with no known leader forms a set of
    /// its own.
    fn by_leader(&self, groups: &BTreeSet<u32>) -> Vec<Vec<u32>> {
        let mut by_leader_id = BTreeMap::<ReplicaId, Vec<u32>>::new();
        let mut leaderless = Vec::new();
        for number in groups {
            let group = self.groups.get(*number);
            let leader =
                if group.is_leader() { Some(self.context.replica()) } else { group.leader() };
            match leader.or(self.client.last_leader(*number)) {
                Some(leader) => by_leader_id.entry(leader).or_default().push(*number),
                None => leaderless.push(vec![*number]),
            }
        }
        by_leader_id.into_values().chain(leaderless).collect()
    }
}
