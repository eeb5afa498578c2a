//! Admin commands that change leaders and voters. Any node accepts them.
//!
//! This node plans a change of voters from its own copy of the map. The placement group commits the
//! change, and the shards' leaders carry it out one voter at a time.
//!
//! **Invariant.** A command applies only to the map epoch for which it was planned. So a caller
//! that gets no reply can safely plan again from the current map.
//!
//! **Invariant.** Every command begins with `confirm_map`. A plan that changes nothing is never
//! committed, so the placement group would not notice that it was made from a stale map.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Configuration, LogIndex, ReplicaId};
use evenkeel_core::placement::plan::{self, Plan, ShardLeader};
use evenkeel_core::placement::{MapCommand, MapError, PlacementMap, catalog};
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

use crate::api::{Decided, ShardState};
use crate::context::{NodeContext, PLACEMENT_GROUP, Shards};
use crate::placement::{Placement, group_of_shard};
use crate::replication::{Groups, ReadIndex};
use crate::router::GroupClient;
use crate::task::Task;
use crate::transport::Peers;

mod keyspaces;
mod members;
mod nodes;
mod rebalancer;
mod redis_port;
mod system;
mod version;

/// How long to wait for a leader transfer, or for a newer map to reach this node.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The polling interval while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A leader transfer that has not taken effect is requested again after this many polls.
const POLLS_PER_TRANSFER: u32 = 50;

/// Maximum number of shards that are queried or transferred concurrently.
const CONCURRENCY_MAX: usize = 64;

/// A voter that lags by at most this many entries counts as caught up.
const LAG_MAX: u64 = 64;

/// Carries out an operator's changes to leaders, voters and nodes.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Admin {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    client: Rc<GroupClient>,
}

/// A leader's reply to `Task::Describe`. On the wire it is an array of integers: the leader, the
/// learner or 0, the largest lag in entries, then the voters.
struct GroupDescription {
    leader: ReplicaId,
    learner: Option<ReplicaId>,
    lag_max: u64,
    voters: Configuration,
}

/// The result of a map command.
enum MapChange {
    /// The map contains the change as of this epoch.
    Applied(u64),
    /// The map changed first, so the command was not applied.
    Stale,
}

impl Admin {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        client: &Rc<GroupClient>,
    ) -> Rc<Admin> {
        Rc::new(Admin {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            client: Rc::clone(client),
        })
    }

    /// Returns once this node's map has every change that was committed before the call.
    pub(crate) async fn confirm_map(&self) -> Result<(), RequestError> {
        self.confirm_map_by(async || self.client.call(PLACEMENT_GROUP, Task::ReadIndex).await).await
    }

    /// Like `confirm_map`, for the command of an application, which waits for an election or a relay.
    pub(crate) async fn confirm_map_patiently(&self) -> Result<(), RequestError> {
        let call = async || self.client.call_patiently(PLACEMENT_GROUP, Task::ReadIndex).await;
        self.confirm_map_by(call).await
    }

    async fn confirm_map_by(
        &self,
        read_index: impl AsyncFn() -> Reply,
    ) -> Result<(), RequestError> {
        let mut previous_ballot = None;
        loop {
            let reply = read_index().await.into_result();
            let reply = reply.map_err(|error| match error.kind() {
                ErrorKind::NoLeader => ErrorKind::NoLeader.error(
                    "this node cannot confirm that its placement map is current, which needs a \
                     majority of the members; nothing was changed",
                ),
                _ => error,
            })?;
            let ReadIndex { ballot, commit, .. } = ReadIndex::decode(&reply)
                .ok_or_else(|| ErrorKind::InvalidPeerReply.error("a malformed read index"))?;
            // A node that has just joined or whose disk is full may lack the entries. But a leader
            // refuses requests that carry an older map epoch, so its second reply shows that this
            // node has the map of its first.
            if commit <= self.groups.get(PLACEMENT_GROUP).machine().applied
                || previous_ballot.replace(ballot) == Some(ballot)
            {
                return Ok(());
            }
        }
    }

    /// Transfers a shard's leadership to the named node, or to the best voter. Returns once the new
    /// leader is in place. Fails if there is no eligible voter or after `COMMAND_TIMEOUT`.
    pub(crate) async fn transfer_leader(
        &self,
        shard: u16,
        to: Option<&str>,
    ) -> Result<(), RequestError> {
        self.confirm_map().await?;
        let number = group_of_shard(self.context.default_shards(), shard)?;
        let leader = self.transfer_group(number, to).await?;
        self.change_rebalancing(|it| _ = it.pinned_leaders.insert(shard, leader)).await
    }

    /// Asks a group's leader to hand over, unless a voter lags. Returns whether it has asked.
    pub(crate) async fn request_transfer(&self, number: u32, to: ReplicaId) -> bool {
        self.describe(number).await.is_ok_and(|it| it.lag_max <= LAG_MAX && it.leader != to)
            && self.client.try_call(number, Task::Transfer(Some(to))).await.is_ok()
    }

    /// Asks a group's leader for its voters.
    pub(crate) async fn voters_of(&self, number: u32) -> Option<Configuration> {
        self.describe(number).await.ok().map(|description| description.voters)
    }

    /// Returns the new leader.
    async fn transfer_group(
        &self,
        number: u32,
        to: Option<&str>,
    ) -> Result<ReplicaId, RequestError> {
        let shard = self.placement.describe_group(number);
        let wanted = to.map(|name| self.placement.replica_named(name)).transpose()?;
        let before = self.describe(number).await?;
        let is_voter = |voter: ReplicaId| before.voters.contains(voter);

        if let Some(name) = to.filter(|_| wanted.is_some_and(|to| !is_voter(to))) {
            let voters = self.placement.names(&before.voters.voters).join(", ");
            return Err(ErrorKind::FailedPrecondition
                .error(format_args!("`{name}` has no vote on {shard}: the voters are {voters}")));
        }
        if wanted.is_none() && before.voters.voters.len() == 1 {
            return Err(ErrorKind::FailedPrecondition
                .error(format_args!("{shard} has one voter: nobody else can lead it")));
        }

        let is_done = |leader| wanted.map_or(leader != before.leader, |wanted| leader == wanted);
        let deadline_us = runtime::clock::monotonic_us() + COMMAND_TIMEOUT.as_micros() as u64;
        let mut leader = before.leader;
        let mut polls = 0;
        while !is_done(leader) {
            if deadline_us <= runtime::clock::monotonic_us() {
                let name = self.placement.name_of(leader);
                return Err(ErrorKind::Incomplete.error(format_args!(
                    "{shard} is still led by `{name}`: the transfer timed out; check that \
                     the target is connected and caught up"
                )));
            }

            if polls % POLLS_PER_TRANSFER == 0 {
                self.client.try_call(number, Task::Transfer(wanted)).await?;
            }
            polls += 1;
            runtime::sleep(POLL_INTERVAL).await;
            leader = self.describe(number).await?.leader;
        }
        Ok(leader)
    }

    /// Sets the voters of a shard. Returns once the new map is committed. Fails if the shard or the
    /// voter list is invalid.
    pub(crate) async fn move_shard(
        &self,
        shard: u16,
        voters: &[String],
    ) -> Result<Decided, RequestError> {
        group_of_shard(self.context.default_shards(), shard)?;
        self.confirm_map().await?;
        let build = |map: &PlacementMap| {
            let named = voters.iter().map(|name| self.placement.replica_named(name));
            let voters: Vec<ReplicaId> = named.collect::<Result<_, _>>()?;
            plan::move_shard(map, shard, &voters).map_err(|refusal| match refusal {
                MapError::Duplicate(name) => {
                    ErrorKind::Rejected.error(format_args!("`{name}` is listed twice"))
                }
                refusal => ErrorKind::Rejected.error(refusal),
            })
        };
        build(&self.placement.map())?;
        self.change_rebalancing(|it| _ = it.pinned_shards.insert(shard)).await?;
        self.commit_plan(build).await
    }

    /// Moves all replicas and leaderships off a node or a server, so that it can be removed. Returns once the
    /// new map is committed. `Decided::stuck` lists the shards that cannot be moved.
    pub(crate) async fn drain_node(self: &Rc<Self>, name: &str) -> Result<Decided, RequestError> {
        self.confirm_map().await?;
        self.wait_for_profiles().await;
        self.placement.replica_named(name)?;
        if !PlantedBug::DrainForgotten.is_planted() {
            self.change_rebalancing(|it| _ = it.excluded.insert(name.to_owned())).await?;
        }

        let is_connected_replica = |replica: ReplicaId| self.placement.is_responsive(replica);
        let decided = self.commit_plan(|map| {
            // Look up the name on each attempt, because the node may rejoin with a new replica id
            // meanwhile.
            let node = self.placement.replica_named(name)?;
            plan::drain(map, node, is_connected_replica)
                .map_err(|refusal| ErrorKind::Rejected.error(refusal))
        });
        let decided = decided.await?;

        self.move_catalog_shards(|map| {
            let moves = catalog::plan::drain(map, self.placement.replica_named(name)?, is_connected_replica);
            let mut stuck = moves.stuck.iter().filter_map(|id| map.catalog().get(id.keyspace));
            // If `default` is stuck too, the cluster lacks nodes, and the result says so.
            match stuck.find(|it| it.mode.is_durable() && decided.stuck.is_empty()) {
                None => Ok(moves),
                Some(keyspace) => Err(ErrorKind::Incomplete.error(format_args!(
                    "no other node can take the replicas of the keyspace `{}`: lower its `--replicas` \
                     or add a node, and drain again",
                    keyspace.name
                ))),
            }
        })
        .await?;

        self.wait_for_system_voters().await;
        for state in self.shard_states_of(self.context.default_shards()).await {
            if state.leader.is_some_and(|leader| self.placement.map().is_part_of(&leader, name)) {
                // If no voter can take over now, leadership moves when this node stops being a
                // voter.
                let result =
                    self.client.try_call(u32::from(state.shard) + 1, Task::Transfer(None)).await;
                tracing::debug!(
                    shard = state.shard,
                    ?result,
                    "requested a leader transfer from a drained node"
                );
            }
        }
        Ok(decided)
    }

    /// Spreads replicas evenly over all nodes except `without`, and returns once the new map is
    /// committed. If they are already balanced, spreads leaders instead and waits for the
    /// transfers.
    pub(crate) async fn balance(
        self: &Rc<Self>,
        without: &[String],
    ) -> Result<Decided, RequestError> {
        self.confirm_map().await?;
        self.wait_for_profiles().await;
        let left_out = |map: &PlacementMap| {
            let named = without.iter().map(|name| self.placement.replica_named(name));
            let mut without: Vec<ReplicaId> = named.collect::<Result<_, _>>()?;
            if map.servers().all(|first| without.contains(&first.replica)) {
                return Err(ErrorKind::Rejected.error("all nodes are excluded"));
            }
            let members = map.nodes().iter().map(|node| node.replica);
            without.extend(members.filter(|node| self.placement.is_abandoned(*node)));
            Ok(without)
        };
        left_out(&self.placement.map())?;
        self.change_rebalancing(|settings| {
            settings.excluded = without.iter().cloned().collect();
            settings.pinned_shards.clear();
            settings.pinned_leaders.clear();
        })
        .await?;
        let decided = self.commit_plan(|map| Ok(plan::balance(map, &left_out(map)?))).await?;
        self.move_catalog_shards(|map| Ok(catalog::plan::balance(map, &left_out(map)?))).await?;
        self.wait_for_system_voters().await;
        if decided.shards.is_empty() {
            for shards in self.placement.consensus_keyspaces() {
                self.spread_leaders(shards, without).await?;
            }
        }
        Ok(decided)
    }

    /// Returns the state of every shard of `default`, as reported by its leader.
    pub(crate) async fn shard_states(self: &Rc<Self>) -> Vec<ShardState> {
        self.confirmed_shard_states(self.context.default_shards()).await
    }

    /// Like `shard_states_of`, for an operator, who takes settled shards as the end of a move.
    pub(crate) async fn confirmed_shard_states(self: &Rc<Self>, shards: Shards) -> Vec<ShardState> {
        let epoch = self.placement.map().epoch();
        let states = self.shard_states_of(shards).await;
        if states.iter().all(ShardState::is_settled) {
            // The states must stay available to diagnose a placement group without a leader.
            let is_confirmed = self.confirm_map().await.is_ok();
            if !is_confirmed || epoch != self.placement.map().epoch() {
                return self.shard_states_of(shards).await;
            }
        }
        states
    }

    /// Returns the state of every shard of a Paxos keyspace, as reported by its leader.
    async fn shard_states_of(self: &Rc<Self>, shards: Shards) -> Vec<ShardState> {
        let shards: Vec<(u16, u32)> = (0..).zip(shards.groups()).collect();
        let mut states = Vec::with_capacity(shards.len());
        for batch in shards.chunks(CONCURRENCY_MAX) {
            let requests: Vec<_> = batch
                .iter()
                .map(|&(_, number)| {
                    let this = Rc::clone(self);
                    runtime::spawn(async move { this.describe(number).await })
                })
                .collect();
            for (&(shard, number), description) in batch.iter().zip(requests) {
                let description = description.await.and_then(Result::ok);
                states.push(self.shard_state(shard, number, description));
            }
        }
        states
    }

    /// Returns the shard's commit index if its voters match the map, it has no learner and all
    /// voters have caught up.
    pub(crate) async fn confirm_replicated_elsewhere(&self, number: u32) -> Option<LogIndex> {
        let description = self.describe(number).await.ok()?;
        let is_complete = description.voters.voters == self.placement.wanted_voters(number)
            && description.learner.is_none()
            && description.lag_max <= LAG_MAX;
        // Request the commit index after the voters, so that it covers their configuration entry.
        let progress =
            self.client.try_call(number, Task::ReadIndex).await.ok().filter(|_| is_complete)?;
        let commit_index = ReadIndex::decode(&progress)?.commit;
        // The voters' logs show that this index is committed only once they contain two more
        // entries. Until then, a restarted voter would look for the old voters. Any entries will
        // do.
        for _ in 0..2 {
            let nonce = runtime::random_u64();
            let opened = self.client.try_call(number, Task::OpenSession { nonce }).await.ok()?;
            if !matches!(opened, Reply::Integer(index) if commit_index.0 < index as u64) {
                return None;
            }
        }
        Some(commit_index)
    }

    /// Spreads leaders evenly. A shard accepts no writes during a transfer, so shards with a
    /// lagging voter or a pending change of voters keep their leader.
    async fn spread_leaders(
        self: &Rc<Self>,
        shards: Shards,
        without: &[String],
    ) -> Result<(), RequestError> {
        let is_eligible = |name: &&String| {
            !without.iter().any(|excluded| self.placement.map().is_part_of(name, excluded))
                && (**name == self.context.config().name || self.peers.is_connected(name))
        };

        let candidate = |state: ShardState| {
            let may_move = state.voters == state.voters_wanted && state.lag_max <= LAG_MAX;
            let eligible = state.voters.iter().filter(|name| may_move && is_eligible(name));
            let successors =
                eligible.filter_map(|name| self.placement.replica_named(name).ok()).collect();
            let leader = self.placement.replica_named(state.leader.as_ref()?).ok()?;
            Some(((state.shard, leader), ShardLeader { leader, successors }))
        };

        let (before, mut after): (Vec<_>, Vec<_>) =
            self.shard_states_of(shards).await.into_iter().filter_map(candidate).unzip();
        plan::spread_leaders_by_weight(&self.placement.map(), &mut after);
        let moves = before
            .into_iter()
            .zip(after)
            .filter(|((_, old_leader), planned)| *old_leader != planned.leader);
        let moves: Vec<_> = moves.map(|((shard, _), planned)| (shard, planned.leader)).collect();

        for batch in moves.chunks(CONCURRENCY_MAX) {
            let begin = |&(shard, to): &(u16, ReplicaId)| {
                let this = Rc::clone(self);
                let to = self.placement.name_of(to);
                let number = shards.groups().start + u32::from(shard);
                runtime::spawn(async move { this.transfer_group(number, Some(&to)).await })
            };
            for transfer in batch.iter().map(begin).collect::<Vec<_>>() {
                transfer.await.transpose()?;
            }
        }
        Ok(())
    }

    fn shard_state(
        &self,
        shard: u16,
        number: u32,
        description: Option<GroupDescription>,
    ) -> ShardState {
        let voters_wanted = self.placement.names(&self.placement.wanted_voters(number));
        match description {
            None => ShardState { shard, voters_wanted, ..ShardState::default() },
            Some(description) => ShardState {
                shard,
                voters_wanted,
                leader: Some(self.placement.name_of(description.leader)),
                voters: self.placement.names(&description.voters.voters),
                learner: description.learner.map(|learner| self.placement.name_of(learner)),
                lag_max: description.lag_max,
            },
        }
    }

    /// Asks a group's leader for its voters, learner and lag.
    async fn describe(&self, number: u32) -> Result<GroupDescription, RequestError> {
        let malformed = || ErrorKind::InvalidPeerReply.error("a malformed group description");
        let Reply::Array(parts) = self.client.try_call(number, Task::Describe).await? else {
            return Err(malformed());
        };
        let numbers = parts.iter().map(|part| match part {
            Reply::Integer(number) => Some(*number as u64),
            _ => None,
        });
        let numbers: Vec<u64> = numbers.collect::<Option<_>>().ok_or_else(malformed)?;
        let [leader, learner, lag_max, voters @ ..] = &numbers[..] else { return Err(malformed()) };
        if voters.is_empty() {
            return Err(malformed());
        }
        Ok(GroupDescription {
            leader: ReplicaId(*leader),
            learner: Some(ReplicaId(*learner)).filter(|learner| *learner != ReplicaId(0)),
            lag_max: *lag_max,
            voters: Configuration::new(voters.iter().copied().map(ReplicaId).collect()),
        })
    }

    /// Plans a change of voters and commits it. Plans again if the map has changed meanwhile.
    async fn commit_plan(
        &self,
        build: impl Fn(&PlacementMap) -> Result<Plan, RequestError>,
    ) -> Result<Decided, RequestError> {
        let deadline_us = runtime::clock::monotonic_us() + COMMAND_TIMEOUT.as_micros() as u64;
        let mut first: Option<Plan> = None;
        loop {
            let map = self.placement.map().clone();
            let plan = build(&map)?;
            let Some(command) = plan.command(&map) else {
                // There is nothing to do, or an earlier attempt was committed and its reply was
                // lost.
                let plan = Plan { stuck: plan.stuck, ..first.unwrap_or_default() };
                return Ok(self.summarize_plan(map.epoch(), &plan));
            };
            match self.commit_map_command(&command, deadline_us).await? {
                MapChange::Applied(epoch) => return Ok(self.summarize_plan(epoch, &plan)),
                MapChange::Stale => first.get_or_insert(plan),
            };
        }
    }

    /// Like `commit_plan`, for changes that do not affect voters. `build` returns `None` if the map
    /// already has the change. Returns the epoch of a map that has it.
    async fn change_map(
        &self,
        build: impl Fn(&PlacementMap) -> Result<Option<MapCommand>, RequestError>,
    ) -> Result<u64, RequestError> {
        let deadline_us = runtime::clock::monotonic_us() + COMMAND_TIMEOUT.as_micros() as u64;
        loop {
            let map = self.placement.map().clone();
            let Some(command) = build(&map)? else { return Ok(map.epoch()) };
            if let MapChange::Applied(epoch) =
                self.commit_map_command(&command, deadline_us).await?
            {
                return Ok(epoch);
            }
        }
    }

    /// Submits a command to the placement group, then waits until this node's map contains it or
    /// the change that made it stale.
    async fn commit_map_command(
        &self,
        command: &MapCommand,
        deadline_us: u64,
    ) -> Result<MapChange, RequestError> {
        self.commit_encoded(command.encode(), deadline_us).await
    }

    async fn commit_encoded(
        &self,
        command: Vec<u8>,
        deadline_us: u64,
    ) -> Result<MapChange, RequestError> {
        let task = Task::ChangePlacement(Bytes::from(command));
        let (epoch, is_applied) =
            match self.client.call(PLACEMENT_GROUP, task).await.into_result() {
                Ok(Reply::Integer(epoch)) => (epoch as u64, true),
                Ok(_) => return Err(ErrorKind::InvalidPeerReply.error("a malformed reply")),
                Err(error) => match (error.kind(), error.detail().parse()) {
                    (ErrorKind::StaleEpoch, Ok(epoch)) => (epoch, false),
                    // A request without a session is reported as not applied, but this one may be
                    // in the log.
                    (ErrorKind::NoLeader, _) => return Err(ErrorKind::Timeout.error(
                        "the placement group did not answer in time; the outcome is unknown: check \
                         the shards, then retry",
                    )),
                    _ => return Err(error),
                },
            };
        if !self.wait_for_epoch(epoch, deadline_us).await {
            return Err(ErrorKind::Timeout.error(format_args!(
                "the placement map of epoch {epoch} did not reach this node in time"
            )));
        }
        Ok(if is_applied { MapChange::Applied(epoch) } else { MapChange::Stale })
    }

    /// Waits until this node's map has reached `epoch`. Returns `false` if the deadline passes
    /// first.
    async fn wait_for_epoch(&self, epoch: u64, deadline_us: u64) -> bool {
        while self.placement.map().epoch() < epoch {
            if deadline_us <= runtime::clock::monotonic_us() {
                return false;
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
        true
    }

    fn summarize_plan(&self, epoch: u64, plan: &Plan) -> Decided {
        let shards = plan.shards.iter();
        Decided {
            epoch,
            shards: shards
                .map(|(shard, voters)| (*shard, self.placement.names(&voters.voters)))
                .collect(),
            votes_moved: plan.votes_moved,
            lower_bound: plan.lower_bound,
            stuck: plan.stuck.clone(),
        }
    }
}
