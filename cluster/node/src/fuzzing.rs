//! Entry points for fuzzing the decoders of log records, snapshot state and values.

use bytes::Bytes;
use evenkeel_engine::ValueType;
use evenkeel_wire::reply::Reply;

use crate::command::OwnedInvocation;
use crate::encoding::Reader;
use crate::encoding::entry::{self, Context};
use crate::evaluation::{COMPACT_MARK, Chunking, Seen, View};
use crate::state_machine::{CheckpointState, MetaRecord, StateMachine};

/// What is run on a restored value of any type.
const COMMANDS: &str = "PFCOUNT k|PFADD k a|PFMERGE k k|HGETALL k|HTTL k FIELDS 1 a|HPURGE k|XINFO STREAM k FULL|\
                        XINFO GROUPS k|XADD k * a b|GEOSEARCH k FROMLONLAT 0 0 BYRADIUS 9999 km WITHCOORD|SORT k";

/// What is run on the stored bytes of a compact collection.
const COMPACT_COMMANDS: &str = "HGETALL k|HSET k a 1|HDEL k a 1|HSCAN k 1|LPOS k a|LSET k 1 a|LTRIM k 1 -2|SMEMBERS k|\
                                SREM k a 1|SPOP k|ZINCRBY k 1 a|ZRANGE k 0 9 BYSCORE|ZPOPMAX k 2|DUMP k";

/// What is run on the stored bytes of a tree.
const TREE_COMMANDS: &str = "HGET k a|HSET k a 1|HDEL k a 1|HSCAN k 1|LINDEX k 9|LSET k 9 a|RPOPLPUSH k k|LTRIM k 1 -2|\
                             SISMEMBER k a|SADD k a|SPOP k|ZINCRBY k 1 a|ZRANK k a|ZPOPMAX k 2|XADD k * a b|DUMP k";

/// A keyspace in which every key has this value.
struct OneValue(Option<(Vec<u8>, ValueType)>);

impl View for OneValue {
    fn get(&self, _: &[u8]) -> Seen<'_> {
        self.0.as_ref().map_or(Seen::Absent, |(value, _)| Seen::Present {
            version: 1,
            expires_at_ms: 0,
            value,
        })
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        (self.get(key), self.0.as_ref().map_or(ValueType::STRING, |it| it.1))
    }

    fn chunking(&self) -> Chunking {
        Chunking { compact: true, garbage: true, ..Chunking::default() }
    }
}

impl OneValue {
    /// Returns the reply, and what the command has written.
    fn run(&self, words: &[&[u8]]) -> (Reply, OneValue) {
        let command = OwnedInvocation::of(words);
        let mut done = command.borrowed().evaluate(self, 1000).expect("no value is on disk");
        (
            done.reply,
            OneValue(
                done.writes.pop().and_then(|it| Some((it.value?.into_owned(), it.value_type))),
            ),
        )
    }
}

/// Restores a payload. Panics if it is accepted, but the value does not survive `DUMP` and `RESTORE`.
pub fn restore(payload: &[u8]) {
    let restore = |payload: &[u8]| OneValue(None).run(&[b"RESTORE", b"k", b"0", payload]).1;
    let value = restore(payload);
    if let (Reply::Bulk(dumped), _) = value.run(&[b"DUMP", b"k"]) {
        assert_eq!(restore(&dumped).run(&[b"DUMP", b"k"]).0, Reply::Bulk(dumped));
        COMMANDS
            .split('|')
            .for_each(|it| drop(value.run(&Vec::from_iter(it.split(' ').map(str::as_bytes)))));
    }
}

/// Runs commands on `bytes` as a compact collection of each type.
pub fn compact_collection(bytes: &[u8]) {
    for number in 1..=4 {
        let value = OneValue(Some((bytes.to_vec(), ValueType::from_byte(number | COMPACT_MARK))));
        for command in COMPACT_COMMANDS.split('|') {
            drop(value.run(&Vec::from_iter(command.split(' ').map(str::as_bytes))));
        }
    }
}

/// A collection whose root and chunks are the parts of some bytes.
struct Tree<'b> {
    parts: Vec<&'b [u8]>,
    root_type: ValueType,
    has_table: bool,
}

impl View for Tree<'_> {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        let number = if key == b"k" { 0 } else { key[key.len() - 1] };
        let value = self.parts[usize::from(number) % self.parts.len()];
        Seen::Present { version: 1, expires_at_ms: 0, value }
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        (self.get(key), self.root_type)
    }

    fn table_chunk(&self, _id: u64, number: u64) -> Option<&[u8]> {
        self.parts.get(number as usize).copied()
    }

    fn chunking(&self) -> Chunking {
        let tables = self.has_table;
        Chunking {
            collections: true,
            indexes: true,
            tables,
            splices: tables,
            ..Chunking::default()
        }
    }
}

/// Runs commands on a collection of each type. The byte 0xff separates its root and its chunks.
pub fn tree_nodes(bytes: &[u8]) {
    let parts = Vec::from_iter(bytes.split(|byte| *byte == 0xff));
    for number in 1..=5 {
        let root_type = ValueType::from_byte(number).with_chunks(true);
        let tree =
            Tree { parts: parts.clone(), root_type, has_table: bytes.len().is_multiple_of(2) };
        for line in TREE_COMMANDS.split('|') {
            let command = OwnedInvocation::of(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
            drop(command.borrowed().evaluate(&tree, 1000));
        }
    }
}

/// Decodes `bytes` as a `MetaRecord`, a `CheckpointState`, a `StateMachine`, an entry and an entry
/// context. Panics if a decoded value does not survive an encode and decode round trip.
pub fn read_all(bytes: &[u8]) {
    if let Some(state) = MetaRecord::decode(bytes) {
        assert_eq!(MetaRecord::decode(&state.encode()), Some(state));
    }
    if let Some(state) = CheckpointState::decode(bytes) {
        assert_eq!(CheckpointState::decode(&state.encode()), Some(state));
    }
    if let Some(machine) = StateMachine::decode(&mut Reader::new(bytes)) {
        assert_eq!(StateMachine::decode(&mut Reader::new(&machine.encode())), Some(machine));
    }
    if let Some(payload) = entry::decode(Bytes::copy_from_slice(bytes)) {
        assert_eq!(entry::decode(entry::encode(&payload)), Some(payload));
    }
    if let Some(Context::Write(write)) = entry::context(bytes) {
        assert_eq!(entry::context(&write.encode()), Some(Context::Write(write)));
    }
}
