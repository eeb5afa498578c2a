//! HEADER

pub(crate) use self::reader::Reader;

pub(crate) mod entry;
mod reader;
pub(crate) mod reply;
