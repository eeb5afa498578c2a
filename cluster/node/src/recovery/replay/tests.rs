use evenkeel_core::consensus::{Consensus, Effect, Input, Message, Micros};
use evenkeel_core::paxos::Paxos;
use evenkeel_core::paxos::timing::Timing;
use evenkeel_core::placement::slots;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_engine::store::{Eviction, StoreOptions, Tier};

use super::*;
use crate::encoding::entry::{Conditions, RequestId};
use crate::state_machine::meta_record::part_size;

const SHARD_COUNT: u32 = 1;
const GROUP: u32 = 1;
/// Where the checkpoint's only page is.
const PAGE: Location = Location { segment: 5, offset: 128, size: 64 };
/// Where the log is when it is read again.
const LOG: Location = Location { segment: 9, offset: 128, size: 64 };

fn store() -> Store {
    let mut store = Store::new(StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: 1 << 20,
        eviction: Eviction::Lru,
        slot_of: slots::slot,
    });
    store.track_changes(&[slots_of(GROUP, SHARD_COUNT)]);
    store
}

fn state(payload: &[u8]) -> Record<'_> {
    let kind = RecordKind::State;
    Record { kind, stream: GROUP, position: 0, stamp: [0, 0], commit: 0, payload }
}

/// A checkpoint of a store with one key, as records.
fn checkpoint(voters: &Configuration) -> Vec<u8> {
    let mut store = store();
    store.put(slots::slot(b"x"), b"x", b"old", 1, 0, Some((LOG, 0)));
    let slots = slots_of(GROUP, SHARD_COUNT);
    let mut append = |_: &[u8]| Ok(PAGE);
    store.write_pages(&slots, 0, &mut append).unwrap();
    let whole = CheckpointState {
        promised: Ballot::default(),
        configuration: voters.clone(),
        machine: StateMachine { applied: LogIndex(1), ..StateMachine::default() },
        pages: store.page_list(&slots),
        map: Vec::new(),
        bootstrap_map: Vec::new(),
        is_initial_member: true,
        met: Vec::new(),
    };
    MetaRecord::Checkpoint { index: 0, count: 1, bytes: whole.encode() }.encode()
}

/// Goal: whatever a replay fetches is there for the next one, which begins at the same checkpoint.
/// Method: a snapshot behind the checkpoint leaves nothing that refers to its page. If that has gone bad, nobody
/// misses it.
#[test]
fn pages_that_the_log_makes_superfluous_are_fetched_again() {
    let voters = Configuration { voters: vec![ReplicaId(1)] };
    let (part, mut store) = (checkpoint(&voters), store());
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    recovery.checkpoint();
    recovery.record(&state(&part), LOG);
    assert_eq!(recovery.foreign, None);
    assert!(recovery.wanted(false).is_empty(), "the other shards are asked about first");
    assert_eq!(recovery.wanted(true), [PAGE]);
    assert!(recovery.needs(PAGE));
    let snapshot = MetaRecord::Snapshot {
        id: 7,
        promised: Ballot::default(),
        configuration: voters,
        machine: StateMachine { applied: LogIndex(20), ..StateMachine::default() },
        map: None,
    };
    recovery.record(&state(&snapshot.encode()), LOG);
    assert_eq!(recovery.foreign, None);
    assert_eq!(recovery.page_segments, BTreeSet::from([PAGE.segment]));
    assert!(!recovery.store.live().contains_key(&PAGE.segment), "that is the point");
    assert!(!recovery.needs(PAGE));
}

/// Goal: a group whose part of the checkpoint is damaged has nothing, rather than a state without its keys.
/// Method: replay from a checkpoint that says nothing of it, and a snapshot whose items came before.
#[test]
fn a_snapshot_without_its_items_does_not_count() {
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    recovery.checkpoint();
    let promised = Ballot { round: 3, replica: ReplicaId(1) };
    let snapshot = MetaRecord::Snapshot {
        id: 7,
        promised,
        configuration: Configuration { voters: vec![ReplicaId(1)] },
        machine: StateMachine { applied: LogIndex(20), ..StateMachine::default() },
        map: None,
    };
    recovery.record(&state(&snapshot.encode()), LOG);
    assert_eq!(recovery.foreign, None);
    let group = &recovery.groups[&GROUP];
    assert_eq!(
        (group.machine.applied, group.promised),
        (LogIndex(0), promised),
        "a promise is kept"
    );
}

/// Goal: what a group remembers of its clients may be larger than a record, and counts when all of it
/// is there. Method: a log that ends after each of a snapshot's parts.
#[test]
fn a_large_state_counts_when_its_last_part_is_there() {
    let machine = {
        let mut machine = StateMachine { applied: LogIndex(20), ..StateMachine::default() };
        machine.sessions.open(7);
        for sequence in 1..=3_000 {
            let stamp = RequestId { session: 7, sequence, acknowledged_below: 0 };
            machine.sessions.applied(stamp, 8, &[b'x'; 1_000]);
        }
        machine
    };
    let snapshot = MetaRecord::Snapshot {
        id: 7,
        promised: Ballot::default(),
        configuration: Configuration { voters: vec![ReplicaId(1)] },
        machine: machine.clone(),
        map: None,
    };
    let payloads = snapshot.payloads(part_size(64 << 20));
    assert!(5 < payloads.len(), "{} parts", payloads.len());
    assert!(payloads.iter().all(|payload| payload.len() < RECORD_PAYLOAD_SIZE_MAX));
    for kept in 0..=payloads.len() {
        let mut store = store();
        let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
        for payload in &payloads[..kept] {
            recovery.record(&state(payload), LOG);
        }
        assert_eq!(recovery.foreign, None);
        let found = recovery.groups.get(&GROUP).map(|group| group.machine.clone());
        let is_whole = kept == payloads.len();
        assert_eq!(found.as_ref() == Some(&machine), is_whole, "after {kept} parts");
    }
}

/// Goal: the segments of entries that are applied can be given back: it is the index that refers to what
/// they said. Method: three entries, of which the log says that two are chosen.
#[test]
fn only_what_is_not_applied_holds_its_place_in_the_log() {
    let voters = Configuration { voters: vec![ReplicaId(1)] };
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    let payload = entry::open_session(1, 2);
    let place = |slot: u64| Location { segment: slot as u32, offset: 128, size: 64 };
    for (slot, commit) in [(1, 0), (2, 1), (3, 2)] {
        let (kind, stamp) = (RecordKind::Entry, [1, 1]);
        let payload = &payload[..];
        let record = Record { kind, stream: GROUP, position: slot, stamp, commit, payload };
        recovery.record(&record, place(slot));
    }
    assert_eq!(recovery.foreign, None);
    let mut group = recovery.groups.remove(&GROUP).unwrap();
    while group.wake(&mut store, 0).unwrap() {}
    let (recovered, machine, locations) = group.into_core(&voters);
    assert_eq!((recovered.entries.len(), machine.applied), (3, LogIndex(2)));
    assert_eq!(locations, BTreeMap::from([(LogIndex(3), place(3))]));
}

/// Goal: entries wait for their shard's turn only as long as there is memory for them. Method: more of them than
/// there may be, all chosen.
#[test]
fn entries_that_would_take_too_much_memory_are_applied_as_they_come() {
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    let context = entry::WriteContext {
        term_of_evaluation: entry::LeaderTerm::default(),
        time_ms: 1,
        session: RequestId::default(),
        reply: b"",
        conditions: Conditions::Given(&[]),
    };
    let mut batch = BatchBuilder::new(&context.encode());
    batch.put(b"x", &vec![b'x'; 1 << 20], 0);
    let payload = batch.finish();
    let count_max = (WAITING_BYTES_MAX / payload.len()) as u64;
    for slot in 1..=count_max + 3 {
        let (kind, stamp) = (RecordKind::Entry, [1, 1]);
        let (position, payload) = (slot, &payload[..]);
        let record =
            Record { kind, stream: GROUP, position, stamp, commit: slot.min(count_max), payload };
        recovery.record(&record, LOG);
        assert!(recovery.waiting_bytes <= WAITING_BYTES_MAX);
        let applied = recovery.groups[&GROUP].machine.applied;
        assert_eq!(applied, LogIndex(if slot <= count_max { 0 } else { count_max }));
    }
    assert_eq!(recovery.foreign, None);
}

/// Goal: whoever comes back sits out the lease that it may have granted, in every group: also in one of which
/// its log says nothing, because the power went before its first promise was written. Method: such a log;
/// another replica asks for a vote, twice.
#[test]
fn a_group_that_left_no_record_may_have_granted_a_lease() {
    let [one, two, three] = [1, 2, 3].map(ReplicaId);
    let voters = Configuration::new(vec![one, two, three]);
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    let group =
        recovery.groups.remove(&GROUP).expect("the node has lived, and so has this replica");
    let (recovered, ..) = group.into_core(&voters);
    let timing = Timing::default();
    let mut replica = Paxos::new(two, voters, timing, 0, Some(recovered), Micros(0));
    let ballot = Ballot { round: 1, replica: three };
    let mut grants_at = |now| {
        let (last, commit) = (LogIndex(0), LogIndex(0));
        let message = Message::PrePrepare { ballot, last, commit, transfer: false };
        let mut effects = Vec::new();
        replica.step(now, Input::Receive { from: three, message }, &mut effects);
        let is_grant = |effect: &Effect| {
            matches!(
                effect,
                Effect::Send { message: Message::PrePromise { granted: true, .. }, .. }
            )
        };
        effects.iter().any(is_grant)
    };
    assert!(!grants_at(Micros(timing.lease.0 - 1)));
    assert!(grants_at(timing.lease));
}
