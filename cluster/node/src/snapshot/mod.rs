//! HEADER

pub(crate) use self::backup::{Backups, gone};
pub(crate) use self::catch_up::CatchUp;
pub(crate) use self::receive::SnapshotReceiver;
pub(crate) use self::send::SnapshotSender;

mod backup;
mod catch_up;
mod receive;
mod send;
