//! What a node does now and then: expiry, watermarks, and bringing the voters in line with the map.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Configuration, Consensus, Input, ReplicaId, Slot};
use evenkeel_core::placement::{MapError, PlacementMap};
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_engine::store::Due;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::messages::MapReply;
use evenkeel_wire::reply::Reply;

use crate::clock::Moment;
use crate::entry::{CONDITION_COUNT_MAX, Leading, SessionStamp, WriteContext};
use crate::genesis::placement_voters;
use crate::group::{Group, PLACEMENT_GROUP, group_of};
use crate::lead::{Attempt, Proposal};
use crate::node::Node;
use crate::operate::stale;
use crate::request::NotHere;

const CHORES_PAUSE: Duration = Duration::from_millis(50);
/// Between two turns of expiry while there is more to do.
const EXPIRY_PAUSE: Duration = Duration::from_millis(2);
/// After so many, other chores have their turn.
const EXPIRY_TURNS_MAX: usize = 16;
/// How many expired keys one turn looks at. All of them may be one shard's, which deletes them in one entry.
const EXPIRED_COUNT_MAX: usize = 4096;
/// How many bytes their names may have, which stand there twice.
const EXPIRED_BYTES_PER_ENTRY_MAX: usize = RECORD_PAYLOAD_SIZE_MAX / 4;

const _: () = assert!(EXPIRED_COUNT_MAX <= CONDITION_COUNT_MAX);

impl Node {
    /// Runs for as long as the node.
    pub(crate) async fn run_chores(self: Rc<Node>) {
        let (mut passed, mut pause) = (Due::default(), CHORES_PAUSE);
        loop {
            runtime::sleep(pause).await;
            if self.closing.get() {
                return;
            }
            self.engine.borrow_mut().tick();
            self.overflow.tick(runtime::clock::monotonic_us());
            pause = self.expire(&mut passed).await;
            if !self.stopping.get() {
                (0..self.groups.len() as u32).for_each(|group| self.reconcile(group));
                self.note_moves();
                self.notice_removal();
                self.clear_out();
            }
        }
    }

    /// Many keys may be over at once: they go in small steps, with requests in between. Returns how long that can rest.
    async fn expire(self: &Rc<Node>, passed: &mut Due) -> Duration {
        for _ in 0..EXPIRY_TURNS_MAX {
            if self.closing.get() {
                break; // Nothing may be appended to a log that is being closed.
            }
            let more_in_cache = self.expire_cache();
            let more_in_default = self.expire_default(passed);
            if !more_in_cache && !more_in_default {
                return CHORES_PAUSE;
            }
            runtime::sleep(EXPIRY_PAUSE).await;
        }
        Duration::ZERO
    }

    /// Deletes what has expired in the shards this node leads, through the log: a replica must not
    /// judge by its own clock.
    /// Whether there may be more of them.
    ///
    /// Others' shards may have left any number of keys here that are longer overdue. Where a whole look has
    /// found nothing else, the next one goes on behind it (`passed`), until there is nothing more.
    fn expire_default(self: &Rc<Node>, passed: &mut Due) -> bool {
        let times_ms = self.times_of_led();
        let latest_ms = times_ms.iter().copied().max().unwrap_or_default();
        let mut expired: BTreeMap<u32, Vec<Bytes>> = BTreeMap::new();
        let (mut looked_at, mut proposed, mut is_ahead, mut last) = (0, 0, false, *passed);
        {
            let store = self.store.borrow();
            for due in store.due(*passed, latest_ms).take(EXPIRED_COUNT_MAX) {
                (looked_at, last) = (looked_at + 1, due);
                let group = group_of(due.slot(), self.config.cluster.shard_count);
                if times_ms[group as usize] < due.time_ms() {
                    continue; // Another node's, or not over by its own time.
                }
                let keys = expired.entry(group).or_default();
                let names = store.keys_due(due).take(EXPIRED_COUNT_MAX - keys.len());
                keys.extend(names.map(Bytes::copy_from_slice));
            }
        }
        let is_whole = looked_at == EXPIRED_COUNT_MAX;
        if !is_whole {
            *passed = Due::default(); // That was all. This node may lead other shards by now.
        } else if expired.is_empty() {
            *passed = last;
        }
        if expired.is_empty() {
            return is_whole;
        }
        let size = |keys: &Vec<Bytes>| keys.iter().map(Bytes::len).sum::<usize>();
        let is_more =
            is_whole || expired.values().any(|keys| EXPIRED_BYTES_PER_ENTRY_MAX < size(keys));
        for (number, keys) in expired {
            let mut group = self.groups[number as usize].borrow_mut();
            if group.machine.applied < group.expiring {
                is_ahead = true; // These may be the same.
                continue;
            }
            // Only what no pending write is about to change.
            let keys = keys.into_iter().filter(|key| group.overlay.newest(key).is_none());
            let mut left = EXPIRED_BYTES_PER_ENTRY_MAX;
            let fits = |key: &Bytes| {
                let fits = key.len() <= left;
                left = left.saturating_sub(key.len());
                fits
            };
            let keys: Vec<Bytes> = keys.take_while(fits).collect();
            let payload = expiry_payload(group.leading, &keys, times_ms[number as usize]);
            if !keys.is_empty() && !self.is_out_of_room() {
                proposed += keys.len();
                if let Attempt::Proposed { fate, .. } = self.propose_unattended(&mut group, payload)
                    && group.machine.applied < fate
                {
                    group.expiring = fate;
                    keys.iter().for_each(|key| group.overlay.will_vanish(key, fate));
                }
            }
        }
        is_more && (0 < proposed || is_ahead)
    }

    /// By group, how late it is in those that this node leads; 0 in all others.
    fn times_of_led(&self) -> Vec<u64> {
        let now = Moment::now();
        let time_ms = |group: &RefCell<Group>| {
            let group = group.borrow();
            // Without a lease, too: who was deposed proposes in vain.
            if group.is_leader() { group.clock.time_ms(now) } else { 0 }
        };
        self.groups.iter().map(time_ms).collect()
    }

    /// Moves a led group's voters one step towards what the map says.
    fn reconcile(self: &Rc<Node>, number: u32) {
        let mut group = self.groups[number as usize].borrow_mut();
        if !group.is_leader() || group.installing {
            return;
        }
        let wanted = {
            let map = self.map.borrow();
            match number {
                PLACEMENT_GROUP => placement_voters(&map),
                shard => map.shards()[shard as usize - 1].voters.clone(),
            }
        };
        let current = group.core.status().configuration;
        if current == wanted {
            return;
        }
        let state = |voter| match self.map.borrow().node(voter) {
            None => Presence::Lost,
            Some(_) if voter == self.replica => Presence::There,
            Some(node) if self.peers.is_connected(&node.name) => Presence::There,
            Some(_) => Presence::Away,
        };
        if let Some(next) = next_voters(&current, &wanted, self.replica, state) {
            let id = group.next_proposal();
            self.step_group(&mut group, Input::Reconfigure(id, next));
            group.proposed = None; // Refused or not, the next turn looks again.
        }
    }

    /// Applies a decided placement command; says what came of it.
    pub(crate) fn placement_decided(&self, command: &[u8]) -> Reply {
        let mut map = self.map.borrow_mut();
        match crate::map::apply(&mut map, command) {
            Ok(()) => {
                self.peers.update(&map);
                Reply::Integer(map.epoch() as i64)
            }
            Err(MapError::StaleEpoch { now, .. }) => stale(now),
            Err(refusal) => Reply::error(format!("ERR {refusal}")),
        }
    }

    /// A newer map, decided elsewhere.
    pub(crate) fn adopt_map(&self, newer: PlacementMap) {
        let mut map = self.map.borrow_mut();
        if map.epoch() < newer.epoch() {
            tracing::info!(epoch = newer.epoch(), "adopted a newer placement map");
            self.peers.update(&newer);
            *map = newer;
        }
    }

    pub(crate) fn map_received(&self, reply: &MapReply) {
        match PlacementMap::decode(&reply.placement) {
            Ok(map) => self.adopt_map(map),
            Err(error) => tracing::warn!(%error, "a peer sent a placement map that is none"),
        }
    }

    /// The bytes of a key are damaged here, and no other replica has answered with them. One of them may
    /// have them all the same: let it lead.
    pub(crate) fn damaged(self: &Rc<Node>, key: &[u8]) -> NotHere {
        let slot = evenkeel_core::placement::slots::slot(key);
        let group = group_of(slot, self.config.cluster.shard_count);
        self.step(group, Input::Transfer(None));
        NotHere::Damaged
    }

    /// Proposes something nobody waits for.
    fn propose_unattended(self: &Rc<Node>, group: &mut Group, payload: Bytes) -> Attempt<Slot> {
        self.propose(group, Proposal::of(payload))
    }
}

/// One entry that deletes keys which are over by `now_ms`, each only if it still is what it was: an
/// absent key has version 0, and so has one that is over. The entry's own time makes them absent, and
/// the operations then remove what is left of them.
fn expiry_payload(evaluated_in: Leading, keys: &[Bytes], now_ms: u64) -> Bytes {
    let conditions = keys.iter().map(|key| (&key[..], 0)).collect();
    let session = SessionStamp::default();
    let context =
        WriteContext { evaluated_in, time_ms: now_ms, session, reply: b"+OK\r\n", conditions };
    let mut batch = BatchBuilder::new(&context.encode());
    keys.iter().for_each(|key| batch.delete(key));
    batch.finish()
}

/// Whether a replica can be counted on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    There,
    /// It may come back.
    Away,
    /// The map has it no more: it will not.
    Lost,
}

/// One voter out or in, on the way from `current` to `wanted`. Who is lost for good leaves before
/// anybody arrives: it cannot help with anything. Else a newcomer arrives before the voter leaves whose
/// place it takes, so that there are never fewer than there should be; one that is there, since it has
/// to learn everything first. The leader leaves last.
fn next_voters(
    current: &Configuration,
    wanted: &Configuration,
    leader: ReplicaId,
    presence: impl Fn(ReplicaId) -> Presence,
) -> Option<Configuration> {
    let is_lost = |voter: ReplicaId| presence(voter) == Presence::Lost;
    let unwanted = |voter: &ReplicaId| !wanted.contains(*voter);
    let mut leaving: Vec<ReplicaId> = current.voters.iter().copied().filter(unwanted).collect();
    leaving.sort_by_key(|voter| (*voter == leader, !is_lost(*voter)));
    let mut arriving = wanted.voters.iter().copied().filter(|voter| !current.contains(*voter));
    let new = arriving.find(|voter| presence(*voter) == Presence::There);
    let to_spare = wanted.voters.len() < current.voters.len();
    let mut voters = current.voters.clone();
    match (leaving.first(), new) {
        (Some(gone), _) if to_spare || is_lost(*gone) => voters.retain(|voter| voter != gone),
        (_, Some(new)) => voters.push(new),
        (_, None) => return None,
    }
    voters.sort_unstable();
    (!voters.is_empty()).then_some(Configuration { voters })
}

#[cfg(test)]
mod tests {
    use evenkeel_core::consensus::Role;
    use evenkeel_core::placement::slots;
    use evenkeel_engine::Location;
    use evenkeel_engine::disk::memory::MemoryDisk;

    use super::*;
    use crate::common;

    /// Goal: keys end in the shards that this node leads, whatever others' shards have left behind here.
    /// Method: more leftovers than one look takes in, all longer overdue, in a shard that it does not lead.
    #[test]
    fn leftovers_are_not_in_the_way_of_expiry() {
        runtime::block_on(async {
            let config = common::config(&common::cluster(1, 2), 0);
            let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
            common::serving(&[&node]).await;
            let group = |key: &str| node.group_of(slots::slot(key.as_bytes()));
            let keys = |number| {
                (0..).map(|index| format!("{index}")).filter(move |key| group(key) == number)
            };
            node.groups[2].borrow_mut().role = Role::Follower { leader: None };
            for key in keys(2).take(3 * EXPIRED_COUNT_MAX) {
                let (key, home) = (key.as_bytes(), Some((Location::default(), 0)));
                node.store.borrow_mut().put(slots::slot(key), key, b"", 1, 1, home);
            }
            for key in keys(1).take(3) {
                assert_eq!(common::run(&node, &["SET", &key, "v", "PX", "1"]).await, Reply::OK);
            }
            let gone = async {
                while 3 * EXPIRED_COUNT_MAX < node.store.borrow().len() {
                    runtime::sleep(Duration::from_millis(5)).await;
                }
            };
            runtime::timeout(Duration::from_secs(10), gone).await.expect("they are deleted");
        });
    }

    /// Alone, with one shard, and so many keys of one `{tag}` that are long over; their names have so many bytes.
    async fn node_with_overdue(count: usize, size: usize) -> Rc<Node> {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        for key in (0..count).map(|index| format!("{{tag}}{index:size$}")) {
            let (key, home) = (key.as_bytes(), Some((Location::default(), 0)));
            node.store.borrow_mut().put(slots::slot(key), key, b"", 1, 1, home);
        }
        node
    }

    /// Goal: one shard keeps up with as many keys as all of them do. Method: what one turn proposes, and whether it asks
    /// for the next one.
    #[test]
    fn nothing_that_is_over_waits_for_the_next_round() {
        for (count, size, is_more) in [(4_000, 8, false), (100, 4_000, true)] {
            runtime::block_on(async {
                let node = node_with_overdue(count, size).await;
                assert_eq!(node.expire_default(&mut Due::default()), is_more);
                let last = node.groups[1].borrow().expiring;
                while node.groups[1].borrow().machine.applied < last {
                    runtime::yield_now().await;
                }
                assert!(is_more || node.store.borrow().is_empty());
            });
        }
    }

    /// Goal: expiry does not rest while keys are over. Method: more of them than a round takes, twice over, since the node
    /// does its own chores beside.
    #[test]
    fn expiry_rests_when_all_is_done() {
        runtime::block_on(async {
            let node = node_with_overdue(0, 0).await;
            for key in (0..200_000_u32).map(u32::to_le_bytes) {
                node.cache.borrow_mut().put(slots::slot(&key), &key, b"", 1, 1, None);
            }
            while node.expire(&mut Due::default()).await != CHORES_PAUSE {}
            assert!(node.cache.borrow().is_empty());
        });
    }

    /// Goal: a node that stops while keys expire closes its log. Method: an append would end this very process.
    #[test]
    fn expiry_ends_with_its_node() {
        runtime::block_on(async {
            let node = node_with_overdue(10, 8).await;
            runtime::either(node.stop(), node.expire(&mut Due::default())).await;
            assert_eq!(node.store.borrow().len(), 10);
        });
    }

    /// Goal: keys with long names end like others. Method: as many at once as one entry could never hold, with one
    /// `{tag}`, so that they are one shard's, and with one deadline.
    #[test]
    fn long_names_end_in_several_entries() {
        runtime::block_on(async {
            let config = common::config(&common::cluster(1, 1), 0);
            let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
            common::serving(&[&node]).await;
            let end_ms = (node.time_ms(&node.groups[1].borrow()) + 400).to_string();
            for index in 0..600 {
                let key = format!("{{tag}}{index}{}", "n".repeat(4_000));
                let set = ["SET", &key, "v", "PXAT", &end_ms];
                assert_eq!(common::run(&node, &set).await, Reply::OK);
            }
            let gone = async {
                while !node.store.borrow().is_empty() {
                    runtime::sleep(Duration::from_millis(5)).await;
                }
            };
            runtime::timeout(Duration::from_secs(10), gone).await.expect("they are deleted");
        });
    }

    fn voters(ids: &[u64]) -> Configuration {
        Configuration { voters: ids.iter().map(|id| ReplicaId(*id)).collect() }
    }

    /// The steps from one to the other, while this replica leads.
    fn steps(from: &[u64], to: &[u64], leader: u64, lost: &[u64]) -> Vec<Vec<u64>> {
        let (mut current, wanted) = (voters(from), voters(to));
        let mut steps = Vec::new();
        let presence = |voter: ReplicaId| match lost.contains(&voter.0) {
            true => Presence::Lost,
            false => Presence::There,
        };
        while let Some(next) = next_voters(&current, &wanted, ReplicaId(leader), presence) {
            let (before, after) = (current.voters.len(), next.voters.len());
            assert_eq!(before.abs_diff(after), 1, "one voter at a time");
            steps.push(next.voters.iter().map(|voter| voter.0).collect());
            current = next;
            assert!(steps.len() < 20, "it never ends: {steps:?}");
        }
        assert_eq!(current, wanted);
        steps
    }

    #[test]
    fn a_voter_that_is_lost_leaves_before_its_next_life_arrives() {
        let expected = vec![vec![1, 3], vec![1, 3, 9]];
        assert_eq!(steps(&[1, 2, 3], &[1, 3, 9], 1, &[2]), expected);
    }

    #[test]
    fn of_two_that_leave_the_lost_one_goes_first() {
        let expected = vec![vec![2, 4], vec![1, 2, 4], vec![1, 4]];
        assert_eq!(steps(&[2, 3, 4], &[1, 4], 4, &[3]), expected);
    }

    #[test]
    fn somebody_always_votes() {
        let lost = |_| Presence::Lost;
        assert_eq!(next_voters(&voters(&[1]), &voters(&[2]), ReplicaId(1), lost), None);
    }

    #[test]
    fn a_newcomer_arrives_before_the_voter_leaves_whose_place_it_takes() {
        let expected = vec![vec![1, 2, 3, 4], vec![1, 3, 4]];
        assert_eq!(steps(&[1, 2, 3], &[1, 3, 4], 1, &[]), expected);
    }

    #[test]
    fn a_leader_that_must_go_goes_last_and_there_are_never_too_few() {
        let steps = steps(&[1, 2, 3], &[4, 5, 6], 2, &[]);
        assert_eq!(steps.last(), Some(&vec![4, 5, 6]));
        assert!(steps.iter().all(|step| (3..=4).contains(&step.len())), "{steps:?}");
        let with_leader = steps.iter().filter(|step| step.contains(&2)).count();
        assert_eq!(with_leader, steps.len() - 1, "{steps:?}");
    }

    #[test]
    fn nobody_waits_for_a_newcomer_that_is_away_while_another_is_there() {
        let away = |gone: u64| {
            move |voter: ReplicaId| match voter.0 == gone {
                true => Presence::Away,
                false => Presence::There,
            }
        };
        let next = |from: &[u64], to: &[u64], gone| {
            let next = next_voters(&voters(from), &voters(to), ReplicaId(1), away(gone));
            next.map(|next| next.voters.iter().map(|voter| voter.0).collect::<Vec<_>>())
        };
        assert_eq!(next(&[1, 2, 3], &[1, 2, 3, 4, 5], 4), Some(vec![1, 2, 3, 5]));
        assert_eq!(next(&[1, 2, 3], &[1, 2, 3, 4], 4), None, "it comes back, or is removed");
        assert_eq!(next(&[1, 2, 3], &[1, 2, 4], 4), None, "three copies until there are others");
        assert_eq!(next(&[1, 2, 3], &[1, 2], 3), Some(vec![1, 2]));
    }

    #[test]
    fn a_group_grows_and_shrinks() {
        assert_eq!(steps(&[1], &[1, 2, 3], 1, &[]), vec![vec![1, 2], vec![1, 2, 3]]);
        assert_eq!(steps(&[1, 2, 3], &[3], 2, &[]), vec![vec![2, 3], vec![3]]);
    }
}
