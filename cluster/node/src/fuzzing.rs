//! What the fuzz targets see of this room: the readers of its log, and of what peers send with a snapshot.

use bytes::Bytes;

use crate::encoding::Reader;
use crate::encoding::entry::{self, Context};
use crate::state_machine::{CheckpointState, MetaRecord, StateMachine};

/// Reads bytes as all that they may be: a `MetaRecord` record, a checkpoint's parts put together, a group's machine, an
/// entry, and an entry's context. Panics if something that can be read is not written the same way again.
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
