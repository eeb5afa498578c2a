use evenkeel_core::consensus::{Configuration, Consensus, Effect, Input, Message, Micros};
use evenkeel_core::paxos::Paxos;
use evenkeel_core::paxos::timing::Timing;
use evenkeel_core::placement::catalog::{
    CatalogCommand, Change, KeyspaceOptions, Mode, Partitioner, VERSION_SUPPORTED, plan,
};
use evenkeel_core::placement::slots;
use evenkeel_engine::Sequence;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_engine::store::{Eviction, StoreOptions, Tier};

use super::*;
use crate::encoding::entry::{Conditions, RequestId};
use crate::state_machine::meta_record::part_size;
use crate::state_machine::{KeyspacesRecord, StateMachine};

const SHARD_COUNT: u32 = 1;
const GROUP: u32 = 1;
/// The location of the checkpoint's only page.
const PAGE: Location = Location { segment: 5, offset: 128, size: 64 };
/// The location given for replayed records.
const LOG: Location = Location { segment: 9, offset: 128, size: 64 };

fn store() -> Store {
    let mut store = Store::new(StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: 1 << 20,
        eviction: Eviction::Lru,
        slot_of: slots::slot,
    });
    store.track_changes(&[Shards::of_default(SHARD_COUNT).slots_of(GROUP)]);
    store
}

fn state(payload: &[u8]) -> Record<'_> {
    let kind = RecordKind::State;
    Record { kind, stream: GROUP, position: 0, stamp: [0, 0], commit: 0, payload }
}

/// Returns the checkpoint record of a store with one key.
fn checkpoint(voters: &Configuration) -> Vec<u8> {
    let mut store = store();
    store.put(slots::slot(b"x"), b"x", b"old", 1, 0, Some((LOG, 0)));
    let slots = Shards::of_default(SHARD_COUNT).slots_of(GROUP);
    let mut append = |_: &[u8]| Ok(PAGE);
    store.write_pages(&slots, 0, &mut append).unwrap();
    let checkpoint_state = CheckpointState {
        promised: Ballot::default(),
        configuration: voters.clone(),
        machine: StateMachine { applied: LogIndex(1), ..StateMachine::default() },
        pages: store.page_list(&slots),
        map: Vec::new(),
        bootstrap_map: Vec::new(),
        is_initial_member: true,
        known_members: Vec::new(),
    };
    MetaRecord::Checkpoint { index: 0, count: 1, bytes: checkpoint_state.encode() }.encode()
}

/// A snapshot after the checkpoint supersedes the checkpoint's page. The page's segment must be
/// kept, because the next replay fetches it again, but corruption of the page no longer matters.
#[test]
fn superseded_pages_are_kept_for_the_next_replay() {
    let voters = Configuration { voters: vec![ReplicaId(1)] };
    let part = checkpoint(&voters);
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    recovery.checkpoint();
    recovery.record(&state(&part), LOG);
    assert_eq!(recovery.unreadable_record, None);
    assert!(recovery.wanted(false).is_empty(), "pages are fetched once all groups are known");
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
    assert_eq!(recovery.unreadable_record, None);
    assert_eq!(recovery.page_segments, BTreeSet::from([PAGE.segment]));
    assert!(
        !recovery.stores.default.live().contains_key(&PAGE.segment),
        "the index no longer refers to the page"
    );
    assert!(!recovery.needs(PAGE));
}

/// If a group's checkpoint state is corrupt, the group ignores a snapshot whose items preceded the
/// checkpoint. Otherwise it would have the snapshot's state without its keys.
#[test]
fn snapshot_without_its_items_is_ignored() {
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
    assert_eq!(recovery.unreadable_record, None);
    let group = &recovery.groups[&GROUP];
    assert_eq!(
        (group.machine.applied, group.promised),
        (LogIndex(0), promised),
        "a promise is kept"
    );
}

/// A session table can exceed the size of one record. Replay must ignore it until its last part is
/// present.
#[test]
fn large_state_takes_effect_with_its_last_part() {
    let machine = {
        let mut machine = StateMachine { applied: LogIndex(20), ..StateMachine::default() };
        machine.sessions.open(7);
        for sequence in 1..=3_000 {
            let request_id = RequestId { session: 7, sequence, acknowledged_below: 0 };
            machine.sessions.applied(request_id, 8, &[b'x'; 1_000]);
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
        assert_eq!(recovery.unreadable_record, None);
        let found = recovery.groups.get(&GROUP).map(|group| group.machine.clone());
        let is_complete = kept == payloads.len();
        assert_eq!(found.as_ref() == Some(&machine), is_complete, "after {kept} parts");
    }
}

/// The segments of applied entries can be released, because the index tracks their values. Here,
/// two of three entries are committed.
#[test]
fn only_unapplied_entries_pin_their_segments() {
    let voters = Configuration { voters: vec![ReplicaId(1)] };
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    let payload = entry::open_session(1, 2, None);
    let location_of = |index: u64| Location { segment: index as u32, offset: 128, size: 64 };
    for (index, commit) in [(1, 0), (2, 1), (3, 2)] {
        let kind = RecordKind::Entry;
        let stamp = [1, 1];
        let payload = &payload[..];
        let record = Record { kind, stream: GROUP, position: index, stamp, commit, payload };
        recovery.record(&record, location_of(index));
    }
    assert_eq!(recovery.unreadable_record, None);
    let mut group = recovery.groups.remove(&GROUP).unwrap();
    while group.load_step(&mut store, 0).unwrap() {}
    let (recovered, machine, locations) = group.into_core(&voters);
    assert_eq!((recovered.entries.len(), machine.applied), (3, LogIndex(2)));
    assert_eq!(locations, BTreeMap::from([(LogIndex(3), location_of(3))]));
}

/// Committed entries are deferred only while they fit in `WAITING_BYTES_MAX`.
#[test]
fn entries_over_the_memory_limit_are_applied_immediately() {
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    let context = entry::WriteContext {
        attachment: None,
        term_of_evaluation: entry::LeaderTerm::default(),
        time_ms: 1,
        request_id: RequestId::default(),
        reply: b"",
        conditions: Conditions::Borrowed(&[]),
    };
    let mut batch = BatchBuilder::new(&context.encode());
    batch.put(b"x", &vec![b'x'; 1 << 20], 0);
    let payload = batch.finish();
    let count_max = (WAITING_BYTES_MAX / payload.len()) as u64;
    for index in 1..=count_max + 3 {
        let kind = RecordKind::Entry;
        let stamp = [1, 1];
        let position = index;
        let payload = &payload[..];
        let record =
            Record { kind, stream: GROUP, position, stamp, commit: index.min(count_max), payload };
        recovery.record(&record, LOG);
        assert!(recovery.waiting_bytes <= WAITING_BYTES_MAX);
        let applied = recovery.groups[&GROUP].machine.applied;
        assert_eq!(applied, LogIndex(if index <= count_max { 0 } else { count_max }));
    }
    assert_eq!(recovery.unreadable_record, None);
}

#[test]
fn pages_over_the_memory_limit_are_read_again_before_entries_are_applied() {
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    (recovery.page_budget, recovery.waiting_bytes_max) = (0, 0);
    let page = StoredPayload::from(Bytes::from("not kept"));
    recovery.fetched(RecordKind::Page, GROUP, page, PAGE);

    let payload = entry::open_session(1, 2, None);
    let kind = RecordKind::Entry;
    recovery.record(&Record { kind, position: 1, commit: 1, ..state(&payload) }, LOG);

    assert_eq!(recovery.unreadable_record, None);
    assert_eq!(recovery.groups[&GROUP].machine.applied, LogIndex(0));
    assert_eq!(recovery.wanted(false), [PAGE]);
}

/// A later start may be able to read the page, and then needs the segments of its keys.
#[test]
fn only_a_corrupt_page_leaves_the_index_incomplete() {
    for (location, is_page) in [(PAGE, true), (LOG, false)] {
        let mut store = store();
        let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
        recovery.checkpoint();
        recovery.record(&state(&checkpoint(&Configuration::new(vec![ReplicaId(1)]))), LOG);
        recovery.groups.get_mut(&PLACEMENT_GROUP).unwrap().has_checkpoint = true;

        recovery.mark_unknown_loss(&[DamagedRange {
            segment: location.segment,
            offset: location.offset.into(),
            size: location.size.into(),
            first: Sequence(1),
            last: Sequence(1),
            acknowledged: true,
        }]);
        assert_eq!(recovery.has_incomplete_index, is_page);
    }
}

#[test]
fn a_range_opens_the_earlier_ones_whose_records_are_lost() {
    let map = placement::initial_map(&crate::common::cluster(1, SHARD_COUNT)).unwrap();
    let options = KeyspaceOptions {
        partitioner: Some(Partitioner::Range),
        split_at: vec!["g".into(), "n".into()],
        ..KeyspaceOptions::default()
    };
    let entry = plan::create(&map, "a", Mode::Raft, &options).unwrap();
    let ranges = Vec::from_iter(OpenedKeyspace::of(&entry, Start::Checkpoint));
    assert_eq!(ranges.len(), 3);

    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    recovery.open_keyspace(&ranges[2]);
    assert!(Shards::of(&entry).groups().all(|group| recovery.groups.contains_key(&group)));
}

/// A restarted replica must wait out any lease that it may have granted. That includes groups
/// without any record, where power was lost before the first promise was written.
#[test]
fn group_without_records_waits_out_the_lease() {
    let [one, two, three] = [1, 2, 3].map(ReplicaId);
    let voters = Configuration::new(vec![one, two, three]);
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    let group = recovery.groups.remove(&GROUP).expect("recovery creates every group");
    let (recovered, ..) = group.into_core(&voters);
    let timing = Timing::default();
    let mut replica = Paxos::new(two, voters, timing, 0, Some(recovered), Micros(0));
    let ballot = Ballot { round: 1, replica: three };
    let mut grants_at = |now| {
        let last = LogIndex(0);
        let commit = LogIndex(0);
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

/// Returns a map of one node with the Paxos keyspace `a`, and that keyspace's only group.
fn map_with_keyspace() -> (PlacementMap, u32) {
    let map = placement::initial_map(&crate::common::cluster(1, SHARD_COUNT));
    let mut map = map.unwrap();
    let options = KeyspaceOptions { shards: Some(1), ..KeyspaceOptions::default() };
    let entry = plan::create(&map, "a", Mode::Paxos, &options).unwrap();
    let group = Shards::of(&entry).groups().start;
    let command = CatalogCommand { at_epoch: map.epoch(), change: Change::Create(entry) };
    map.apply_to_catalog(&command).unwrap();
    (map, group)
}

/// The map came from a peer, so only the keyspaces record shows that the keyspace is not dropped.
#[test]
fn keyspace_that_was_opened_during_log_repair_is_still_fenced_after_a_restart() {
    let (map, group) = map_with_keyspace();
    let mut store = store();
    let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
    let keyspaces = OpenedKeyspace::of(map.catalog().named("a").unwrap(), Start::Lost).collect();
    let older = placement::initial_map(&crate::common::cluster(1, SHARD_COUNT)).unwrap();
    for record in [
        MetaRecord::Bootstrap { is_initial_member: true, map: older.encode() },
        MetaRecord::Keyspaces(KeyspacesRecord { map: map.encode(), keyspaces }),
    ] {
        recovery.record(&Record { stream: PLACEMENT_GROUP, ..state(&record.encode()) }, LOG);
    }
    recovery.discard_dropped();
    assert_eq!(recovery.unreadable_record, None);
    assert_eq!(recovery.groups[&group].machine.discarded_upto, fencing::UNKNOWN_LOSS);
}

#[test]
fn committed_map_command_of_a_later_release_stops_the_start() {
    let raise = |version| CatalogCommand { at_epoch: 2, change: Change::RaiseVersion(version) };
    let known = raise(VERSION_SUPPORTED).encode();
    let later = raise(VERSION_SUPPORTED + 1).encode();
    let rejected_by_every_release = vec![1, 4];
    let cases =
        [(known, true), (rejected_by_every_release, true), (later, false), (vec![9], false)];
    for (command, is_readable) in cases {
        let mut store = store();
        let payload = entry::placement(&command);
        let mut recovery = Recovery::new(&mut store, SHARD_COUNT, 0);
        recovery.map = Some(map_with_keyspace().0);
        let kind = RecordKind::Entry;
        let stream = PLACEMENT_GROUP;
        recovery.record(&Record { kind, stream, position: 1, commit: 1, ..state(&payload) }, LOG);
        assert_eq!(recovery.unreadable_record.is_none(), is_readable, "{command:?}");
    }
}
