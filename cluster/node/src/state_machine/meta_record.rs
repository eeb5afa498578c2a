//! The durable state of a group other than its entries: the payloads of the log's metadata records.
//!
//! ```text
//! size  field
//!    1  kind        1 promised, 2 snapshot, 3 known member, 4 bootstrap, 5 checkpoint, 6 part,
//!                   7 keyspaces, 8 peer lengths
//! kind 1:  8 round, 8 replica
//! kind 2:  8 snapshot id, 8 round, 8 replica, 4 + voters, 4 + state machine,
//!          4 + placement map (empty: none)
//! kind 3:  8 replica, 4 + name
//! kind 4:  1 is initial member, then the bootstrap placement map
//! kind 5:  4 index, 4 count, then one part of the following, concatenated in index order:
//!          8 round, 8 replica, 4 + voters, 4 + state machine, 4 + page list, 4 + placement map,
//!          4 + bootstrap map, 1 is initial member, then for each known member: 8 replica, 4 + name
//!          (the fields after the page list are used in the placement group only)
//! kind 6:  4 index, 4 count, then one part of a `MetaRecord` that is too large for one log record
//! kind 7:  see `keyspaces_record`
//! kind 8:  the protobuf message `PeerLengths`
//! ```
//!
//! Integers are little-endian. `4 +` is a 32-bit length prefix, or a count for voters.
//!
//! **Invariant.** A snapshot record commits the snapshot's items, which precede it in the log,
//! together with its hard state. After a crash, either all of them are valid or none.

use evenkeel_core::consensus::{Ballot, Configuration, LogIndex, ReplicaId};
use evenkeel_engine::Sequence;
use prost::Message;

use crate::encoding::Reader;
use crate::encoding::entry::{ballot, put_ballot, put_bytes, put_voters, voters};
use crate::state_machine::keyspaces_record::KeyspacesRecord;
use crate::state_machine::machine::StateMachine;
use crate::storage::{Storage, to_log_record};

const KIND_PROMISED: u8 = 1;

const KIND_SNAPSHOT: u8 = 2;

const KIND_KNOWN_MEMBER: u8 = 3;

const KIND_BOOTSTRAP: u8 = 4;

const KIND_CHECKPOINT: u8 = 5;

const KIND_PART: u8 = 6;

const KIND_KEYSPACES: u8 = 7;

const KIND_PEER_LENGTHS: u8 = 8;

/// Maximum size of one part of a group's metadata, in bytes. The session table can be larger than
/// the largest log record.
const PART_SIZE_MAX: usize = 512 * 1024;

/// The payload of one metadata record.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "records are handled one at a time")]
pub(crate) enum MetaRecord {
    /// The group must not accept a ballot below this one.
    Promised(Ballot),
    /// A snapshot replaced the group's state. Its items precede this record in the log.
    Snapshot {
        id: u64,
        promised: Ballot,
        configuration: Configuration,
        machine: StateMachine,
        map: Option<Vec<u8>>,
    },
    /// This incarnation of a member has been seen, so it may have voted.
    KnownMember { name: String, replica: ReplicaId },
    /// The placement map that this node started with. An initial member votes according to it; a
    /// node that joined later waits to be added.
    Bootstrap { is_initial_member: bool, map: Vec<u8> },
    /// One part of a `CheckpointState`. The parts of one group are consecutive.
    Checkpoint { index: u32, count: u32, bytes: Vec<u8> },
    /// One part of another `MetaRecord`. The parts of one group are consecutive.
    Part { index: u32, count: u32, bytes: Vec<u8> },
    /// Records of these keyspaces follow. Used in the placement group.
    Keyspaces(KeyspacesRecord),
    /// Used in the placement group, from cluster version 7 on.
    PeerLengths(PeerLengths),
}

/// How far the logs of the other members were durable, as they have reported.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct PeerLengths {
    #[prost(fixed64, repeated, tag = "1")]
    pub(crate) replicas: Vec<u64>,
    /// The sequence number of the last durable record of each.
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) sequences: Vec<u64>,
}

/// Returns the maximum size of a part for this segment size, in bytes.
pub(crate) fn part_size(segment_size: u64) -> usize {
    PART_SIZE_MAX.min(segment_size as usize / 4)
}

/// Reassembles a record from its parts during replay.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    bytes: Vec<u8>,
    count: u32,
}

impl Parts {
    /// Adds a part. Returns `Some(Some(bytes))` after the last part, `Some(None)` if more are
    /// expected, and `None` if this part is out of sequence.
    pub(crate) fn add(&mut self, index: u32, count: u32, part: &[u8]) -> Option<Option<Vec<u8>>> {
        if index == 0 {
            *self = Parts::default(); // Discard an incomplete earlier record.
        }
        if index != self.count || count <= index {
            return None;
        }
        self.bytes.extend_from_slice(part);
        self.count += 1;
        Some((self.count == count).then(|| std::mem::take(self).bytes))
    }
}

/// The state of a group that a restart needs, except for its unapplied entries, which follow it in
/// the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckpointState {
    pub(crate) promised: Ballot,
    pub(crate) configuration: Configuration,
    pub(crate) machine: StateMachine,
    /// See `Store::page_list`.
    pub(crate) pages: Vec<u8>,
    /// This field and the following ones are used in the placement group only.
    pub(crate) map: Vec<u8>,
    pub(crate) bootstrap_map: Vec<u8>,
    pub(crate) is_initial_member: bool,
    pub(crate) known_members: Vec<(String, ReplicaId)>,
}

impl CheckpointState {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut target = Vec::new();
        put_ballot(&mut target, self.promised);
        put_voters(&mut target, &self.configuration);
        put_bytes(&mut target, &self.machine.encode());
        put_bytes(&mut target, &self.pages);
        put_bytes(&mut target, &self.map);
        put_bytes(&mut target, &self.bootstrap_map);
        target.push(u8::from(self.is_initial_member));
        for (name, replica) in &self.known_members {
            target.extend_from_slice(&replica.0.to_le_bytes());
            put_bytes(&mut target, name.as_bytes());
        }
        target
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<CheckpointState> {
        let mut reader = Reader::new(bytes);
        let promised = ballot(&mut reader)?;
        let configuration = voters(&mut reader)?;
        let machine = StateMachine::decode(&mut Reader::new(reader.sized()?))?;
        let pages = reader.sized()?.to_vec();
        let map = reader.sized()?.to_vec();
        let bootstrap_map = reader.sized()?.to_vec();
        let is_initial_member = reader.u8()? != 0;
        let mut rest = reader.rest();
        let mut met = Vec::new();
        while !rest.is_empty() {
            let mut reader = Reader::new(rest);
            let replica = ReplicaId(reader.u64()?);
            met.push((String::from_utf8(reader.sized()?.to_vec()).ok()?, replica));
            rest = reader.rest();
        }
        Some(CheckpointState {
            promised,
            configuration,
            machine,
            pages,
            map,
            bootstrap_map,
            is_initial_member,
            known_members: met,
        })
    }
}

impl MetaRecord {
    /// Encodes the record as one payload, or as several parts with at most `size` bytes of it each.
    pub(crate) fn payloads(&self, size: usize) -> Vec<Vec<u8>> {
        let bytes = self.encode();
        if bytes.len() <= size {
            return vec![bytes];
        }
        let parts = bytes.chunks(size);
        let count = parts.len() as u32;
        let part = |(index, part): (u32, &[u8])| {
            MetaRecord::Part { index, count, bytes: part.to_vec() }.encode()
        };
        (0..).zip(parts).map(part).collect()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut target = Vec::new();

        match self {
            MetaRecord::Promised(ballot) => {
                target.push(KIND_PROMISED);
                put_ballot(&mut target, *ballot);
            }
            MetaRecord::Snapshot { id, promised, configuration, machine, map } => {
                target.push(KIND_SNAPSHOT);
                target.extend_from_slice(&id.to_le_bytes());
                put_ballot(&mut target, *promised);
                put_voters(&mut target, configuration);
                put_bytes(&mut target, &machine.encode());
                put_bytes(&mut target, map.as_deref().unwrap_or_default());
            }
            MetaRecord::KnownMember { name, replica } => {
                target.push(KIND_KNOWN_MEMBER);
                target.extend_from_slice(&replica.0.to_le_bytes());
                put_bytes(&mut target, name.as_bytes());
            }
            MetaRecord::Bootstrap { is_initial_member, map } => {
                target.push(KIND_BOOTSTRAP);
                target.push(u8::from(*is_initial_member));
                target.extend_from_slice(map);
            }
            MetaRecord::Checkpoint { index, count, bytes } => {
                target.push(KIND_CHECKPOINT);
                put_part(&mut target, *index, *count, bytes);
            }
            MetaRecord::Part { index, count, bytes } => {
                target.push(KIND_PART);
                put_part(&mut target, *index, *count, bytes);
            }
            MetaRecord::Keyspaces(record) => {
                target.push(KIND_KEYSPACES);
                record.encode(&mut target);
            }
            MetaRecord::PeerLengths(lengths) => {
                target.push(KIND_PEER_LENGTHS);
                target.extend(lengths.encode_to_vec());
            }
        }

        target
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<MetaRecord> {
        let mut reader = Reader::new(bytes);

        match reader.u8()? {
            KIND_PROMISED => Some(MetaRecord::Promised(ballot(&mut reader)?)),
            KIND_SNAPSHOT => {
                let id = reader.u64()?;
                let promised = ballot(&mut reader)?;
                let configuration = voters(&mut reader)?;
                let machine = StateMachine::decode(&mut Reader::new(reader.sized()?))?;
                let map = Some(reader.sized()?.to_vec()).filter(|map| !map.is_empty());
                Some(MetaRecord::Snapshot { id, promised, configuration, machine, map })
            }
            KIND_KNOWN_MEMBER => {
                let replica = ReplicaId(reader.u64()?);
                let name = String::from_utf8(reader.sized()?.to_vec()).ok()?;
                Some(MetaRecord::KnownMember { name, replica })
            }
            KIND_BOOTSTRAP => {
                let is_initial_member = reader.u8()? != 0;
                Some(MetaRecord::Bootstrap { is_initial_member, map: reader.rest().to_vec() })
            }
            KIND_CHECKPOINT => {
                let index = reader.u32()?;
                let count = reader.u32()?;
                Some(MetaRecord::Checkpoint { index, count, bytes: reader.rest().to_vec() })
            }
            KIND_PART => {
                let index = reader.u32()?;
                let count = reader.u32()?;
                Some(MetaRecord::Part { index, count, bytes: reader.rest().to_vec() })
            }
            KIND_KEYSPACES => KeyspacesRecord::decode(reader).map(MetaRecord::Keyspaces),
            KIND_PEER_LENGTHS => {
                PeerLengths::decode(reader.rest()).ok().map(MetaRecord::PeerLengths)
            }
            _ => None,
        }
    }

    /// Appends this record for a group, in parts if it is large. It is valid once all parts are
    /// durable.
    pub(crate) fn append(&self, storage: &Storage, group: u32) -> Sequence {
        let payloads = self.payloads(part_size(storage.engine().segment_size()));
        let appended = payloads
            .iter()
            .map(|payload| storage.append(&to_log_record(group, LogIndex(0), payload)).0);
        appended.last().expect("there is at least one part")
    }
}

fn put_part(target: &mut Vec<u8>, index: u32, count: u32, bytes: &[u8]) {
    target.extend_from_slice(&index.to_le_bytes());
    target.extend_from_slice(&count.to_le_bytes());
    target.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests;
