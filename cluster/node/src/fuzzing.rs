//! Entry point for fuzzing the decoders of log records and snapshot state.

use bytes::Bytes;

use crate::encoding::Reader;
use crate::encoding::entry::{self, Context};
use crate::state_machine::{CheckpointState, MetaRecord, StateMachine};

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
