//! What an operator asks of the cluster: other leaders, other voters, an empty node. Any node takes it.
//!
//! A change of voters is thought out here, from this node's map, decided in the placement group for the
//! very map it was made for, and carried out by the shards' leaders, one voter at a time. So whoever
//! does not hear whether it was decided looks at the map, and asks again for what is still missing.

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::error::RequestError;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Configuration, LogIndex, ReplicaId};
use evenkeel_core::placement::plan::{self, Plan, ShardLeader};
use evenkeel_core::placement::{MapCommand, MapError, PlacementMap};
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::api::{Decided, ShardState};
use crate::command::Task;
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::placement::Placement;
use crate::replication::{Groups, ReadIndex};
use crate::router::GroupClient;
use crate::transport::Peers;

mod nodes;

/// How long to wait for a leader to take over, or for a newer map to arrive here.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// How often to look.
const PAUSE: Duration = Duration::from_millis(20);

/// A hand-over that came to nothing is asked for again after so many looks.
const LOOKS_PER_TRANSFER: u32 = 50;

/// How many shards are asked at a time.
const ASKED_COUNT_MAX: usize = 64;

/// A voter that is so many slots behind at most has everything but what is on its way.
const LAG_MAX: u64 = 64;

/// Carries out an operator's changes to leaders, voters and nodes.
pub(crate) struct Admin {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    client: Rc<GroupClient>,
}

/// A group as its leader describes it, in the integers of an array: leader, learner or 0, the highest
/// lag in slots, then the voters.
struct Described {
    leader: ReplicaId,
    learner: Option<ReplicaId>,
    lag_max: u64,
    voters: Configuration,
}

/// What became of a change of the map.
pub(crate) enum Placed {
    /// It is in the map from this epoch on.
    At(u64),
    /// The map had changed meanwhile.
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

    /// Has a node lead a shard, or, without a name, whoever can best. Returns once it does.
    ///
    /// # Errors
    /// As `operate`.
    pub(crate) async fn transfer_leader(
        &self,
        shard: u16,
        to: Option<&str>,
    ) -> Result<(), RequestError> {
        let number = self.placement.group_of_shard(shard)?;
        let wanted = to.map(|name| self.placement.replica_named(name)).transpose()?;
        let before = self.describe(number).await?;
        let takes = |voter: ReplicaId| before.voters.contains(voter);
        if let Some(name) = to.filter(|_| wanted.is_some_and(|to| !takes(to))) {
            let voters = self.placement.names(&before.voters.voters).join(", ");
            return Err(ErrorKind::FailedPrecondition.error(format_args!(
                "`{name}` has no vote on shard {shard}: it can be led by {voters}"
            )));
        }
        if wanted.is_none() && before.voters.voters.len() == 1 {
            return Err(ErrorKind::FailedPrecondition
                .error(format_args!("shard {shard} has one voter: nobody else can lead it")));
        }
        let is_done = |leader| wanted.map_or(leader != before.leader, |wanted| leader == wanted);
        let end = runtime::clock::monotonic_us() + PATIENCE.as_micros() as u64;
        let (mut leader, mut looks) = (before.leader, 0);
        while !is_done(leader) {
            if end <= runtime::clock::monotonic_us() {
                let name = self.placement.name_of(leader);
                return Err(ErrorKind::Incomplete.error(format_args!(
                    "shard {shard} is still led by `{name}`: nobody took over in time; is the \
                     target connected, and does it keep up?"
                )));
            }
            if looks % LOOKS_PER_TRANSFER == 0 {
                self.client.ask(number, Task::Transfer(wanted)).await?;
            }
            looks += 1;
            runtime::sleep(PAUSE).await;
            leader = self.describe(number).await?.leader;
        }
        Ok(())
    }

    /// Gives a shard these voters. Returns once that is decided.
    ///
    /// # Errors
    /// As `operate`.
    pub(crate) async fn move_shard(
        &self,
        shard: u16,
        voters: &[String],
    ) -> Result<Decided, RequestError> {
        self.placement.group_of_shard(shard)?;
        self.decide(|map| {
            let named = voters.iter().map(|name| self.placement.replica_named(name));
            let voters: Vec<ReplicaId> = named.collect::<Result<_, _>>()?;
            plan::move_shard(map, shard, &voters).map_err(|refusal| match refusal {
                MapError::Duplicate(name) => {
                    ErrorKind::Rejected.error(format_args!("`{name}` is named twice"))
                }
                refusal => ErrorKind::Rejected.error(refusal),
            })
        })
        .await
    }

    /// Takes every vote from a node, and leadership before that: afterwards it may go for good. What
    /// could not be moved is in `Decided::stuck`. Returns once it is decided.
    ///
    /// # Errors
    /// As `operate`.
    pub(crate) async fn drain_node(self: &Rc<Self>, name: &str) -> Result<Decided, RequestError> {
        let is_there = |replica: ReplicaId| {
            let map = self.placement.map();
            let name = map.node(replica).map(|node| &node.name);
            self.context.is_self(replica) || name.is_some_and(|name| self.peers.is_connected(name))
        };
        let decided = self.decide(|map| {
            // By name each time: it may be born again while this waits, and is another replica then.
            let node = self.placement.replica_named(name)?;
            plan::drain(map, node, is_there)
                .map_err(|refusal| ErrorKind::FailedPrecondition.error(refusal))
        });
        let decided = decided.await?;
        for state in self.shard_states().await {
            if state.leader.as_deref() == Some(name) {
                // If nobody is fit to take over now, the leader goes when its vote does.
                let asked = self.client.ask(u32::from(state.shard) + 1, Task::Transfer(None)).await;
                tracing::debug!(shard = state.shard, ?asked, "leadership leaves a drained node");
            }
        }
        Ok(decided)
    }

    /// Spreads votes evenly over all nodes but some, and returns once that is decided. If they are, it spreads leaders,
    /// and returns once those lead.
    ///
    /// # Errors
    /// As `operate`.
    pub(crate) async fn balance(
        self: &Rc<Self>,
        without: &[String],
    ) -> Result<Decided, RequestError> {
        let named = || without.iter().map(|name| self.placement.replica_named(name));
        let decided = self.decide(|map| {
            let without: Vec<ReplicaId> = named().collect::<Result<_, _>>()?;
            if without.len() == map.nodes().len() {
                return Err(ErrorKind::Rejected.error("no node is left to vote"));
            }
            Ok(plan::balance(map, &without))
        });
        let decided = decided.await?;
        if decided.shards.is_empty() {
            self.spread_leaders(without).await?;
        }
        Ok(decided)
    }

    /// A shard takes no writes while it is handed over: so none is that a voter lags in, or whose voters change.
    async fn spread_leaders(self: &Rc<Self>, without: &[String]) -> Result<(), RequestError> {
        let is_able = |name: &&String| {
            !without.contains(name)
                && (**name == self.context.config().name || self.peers.is_connected(name))
        };
        let led = |state: ShardState| {
            let may_move = state.voters == state.voters_wanted && state.lag_max <= LAG_MAX;
            let able = state.voters.iter().filter(|name| may_move && is_able(name));
            let successors =
                able.filter_map(|name| self.placement.replica_named(name).ok()).collect();
            let leader = self.placement.replica_named(state.leader.as_ref()?).ok()?;
            Some(((state.shard, leader), ShardLeader { leader, successors }))
        };
        let (before, mut after): (Vec<_>, Vec<_>) =
            self.shard_states().await.into_iter().filter_map(led).unzip();
        plan::spread_leaders(&mut after);
        let moves = before.into_iter().zip(after).filter(|((_, was), led)| *was != led.leader);
        let moves: Vec<_> = moves.map(|((shard, _), led)| (shard, led.leader)).collect();
        for some in moves.chunks(ASKED_COUNT_MAX) {
            let begin = |&(shard, to): &(u16, ReplicaId)| {
                let (this, to) = (Rc::clone(self), self.placement.name_of(to));
                runtime::spawn(async move { this.transfer_leader(shard, Some(&to)).await })
            };
            for transfer in some.iter().map(begin).collect::<Vec<_>>() {
                transfer.await.transpose()?;
            }
        }
        Ok(())
    }

    /// Every shard as its leader sees it.
    pub(crate) async fn shard_states(self: &Rc<Self>) -> Vec<ShardState> {
        let shards: Vec<u16> = (0..self.placement.map().shards().len() as u16).collect();
        let mut states = Vec::with_capacity(shards.len());
        for some in shards.chunks(ASKED_COUNT_MAX) {
            let asked: Vec<_> = some
                .iter()
                .map(|&shard| {
                    let this = Rc::clone(self);
                    runtime::spawn(async move { this.describe(u32::from(shard) + 1).await })
                })
                .collect();
            for (&shard, described) in some.iter().zip(asked) {
                let described = described.await.and_then(Result::ok);
                states.push(self.shard_state(shard, described));
            }
        }
        states
    }

    fn shard_state(&self, shard: u16, described: Option<Described>) -> ShardState {
        let voters_wanted = {
            let map = self.placement.map();
            map.shards()[usize::from(shard)].voters.voters.clone()
        };
        let voters_wanted = self.placement.names(&voters_wanted);
        match described {
            None => ShardState { shard, voters_wanted, ..ShardState::default() },
            Some(described) => ShardState {
                shard,
                voters_wanted,
                leader: Some(self.placement.name_of(described.leader)),
                voters: self.placement.names(&described.voters.voters),
                learner: described.learner.map(|learner| self.placement.name_of(learner)),
                lag_max: described.lag_max,
            },
        }
    }

    /// Whether those vote on a shard who should, nobody is on the way there, and all of them have what there is: how
    /// far that is.
    pub(crate) async fn confirm_replicated_elsewhere(&self, number: u32) -> Option<LogIndex> {
        let described = self.describe(number).await.ok()?;
        let is_complete = {
            let map = self.placement.map();
            let wanted = &map.shards()[number as usize - 1].voters;
            let is_settled = described.voters == *wanted && described.learner.is_none();
            is_settled && described.lag_max <= LAG_MAX
        };
        // Asked for later than who votes: so that is chosen up to there.
        let told = self.client.ask(number, Task::Progress).await.ok().filter(|_| is_complete)?;
        let chosen = ReadIndex::read(&told)?.chosen;
        // That it is chosen, their disks know when they have the next entry but one: after a restart they would look for
        // those who voted before. Any entries do.
        for _ in 0..2 {
            let nonce = runtime::random_u64();
            let opened = self.client.ask(number, Task::OpenSession { nonce }).await.ok()?;
            if !matches!(opened, Reply::Integer(slot) if chosen.0 < slot as u64) {
                return None;
            }
        }
        Some(chosen)
    }

    async fn describe(&self, number: u32) -> Result<Described, RequestError> {
        let strange = || ErrorKind::InvalidPeerReply.error("a strange description");
        let Reply::Array(parts) = self.client.ask(number, Task::Describe).await? else {
            return Err(strange());
        };
        let numbers = parts.iter().map(|part| match part {
            Reply::Integer(number) => Some(*number as u64),
            _ => None,
        });
        let numbers: Vec<u64> = numbers.collect::<Option<_>>().ok_or_else(strange)?;
        let [leader, learner, lag_max, voters @ ..] = &numbers[..] else { return Err(strange()) };
        if voters.is_empty() {
            return Err(strange());
        }
        Ok(Described {
            leader: ReplicaId(*leader),
            learner: Some(ReplicaId(*learner)).filter(|learner| *learner != ReplicaId(0)),
            lag_max: *lag_max,
            voters: Configuration::new(voters.iter().copied().map(ReplicaId).collect()),
        })
    }

    /// Thinks a change out and has it decided; if the map has changed meanwhile, once more.
    async fn decide(
        &self,
        think: impl Fn(&PlacementMap) -> Result<Plan, RequestError>,
    ) -> Result<Decided, RequestError> {
        let end = runtime::clock::monotonic_us() + PATIENCE.as_micros() as u64;
        let mut first: Option<Plan> = None;
        loop {
            let map = self.placement.map().clone();
            let plan = think(&map)?;
            let Some(command) = plan.command(&map) else {
                // Nothing to do, or it was decided and the answer was lost.
                let plan = first.map(|first| Plan { stuck: plan.stuck.clone(), ..first });
                return Ok(self.decided(map.epoch(), &plan.unwrap_or_default()));
            };
            match self.place(&command, end).await? {
                Placed::At(epoch) => return Ok(self.decided(epoch, &plan)),
                Placed::Stale => first.get_or_insert(plan),
            };
        }
    }

    /// As `decide`, for what is no matter of votes. `None` from `think`: it is so already. Returns the
    /// epoch of the map of which that holds.
    pub(crate) async fn change_map(
        &self,
        think: impl Fn(&PlacementMap) -> Result<Option<MapCommand>, RequestError>,
    ) -> Result<u64, RequestError> {
        let end = runtime::clock::monotonic_us() + PATIENCE.as_micros() as u64;
        loop {
            let map = self.placement.map().clone();
            let Some(command) = think(&map)? else { return Ok(map.epoch()) };
            if let Placed::At(epoch) = self.place(&command, end).await? {
                return Ok(epoch);
            }
        }
    }

    /// Has a change of the map decided, and waits until this node's map has it, or whatever was faster.
    pub(crate) async fn place(
        &self,
        command: &MapCommand,
        end: u64,
    ) -> Result<Placed, RequestError> {
        let task = Task::Place(Bytes::from(command.encode()));
        let (epoch, is_applied) = match self.client.call(PLACEMENT_GROUP, task).await.into_result()
        {
            Ok(Reply::Integer(epoch)) => (epoch as u64, true),
            Ok(_) => return Err(ErrorKind::InvalidPeerReply.error("a strange reply")),
            Err(error) => match (error.kind(), error.detail().parse()) {
                (ErrorKind::StaleEpoch, Ok(epoch)) => (epoch, false),
                // A request without a session is reported as not applied, but this one may be in the log.
                (ErrorKind::NoLeader, _) => return Err(ErrorKind::Timeout.error(
                    "the placement group did not answer in time; the outcome is unknown: look at \
                     the shards, and ask again",
                )),
                _ => return Err(error),
            },
        };
        if !self.has_map(epoch, end).await {
            return Err(ErrorKind::Timeout
                .error(format_args!("the map of epoch {epoch} has not arrived here in time")));
        }
        Ok(if is_applied { Placed::At(epoch) } else { Placed::Stale })
    }

    /// Waits until this node's map is this new.
    async fn has_map(&self, epoch: u64, end: u64) -> bool {
        while self.placement.map().epoch() < epoch {
            if end <= runtime::clock::monotonic_us() {
                return false;
            }
            runtime::sleep(PAUSE).await;
        }
        true
    }

    fn decided(&self, epoch: u64, plan: &Plan) -> Decided {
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
