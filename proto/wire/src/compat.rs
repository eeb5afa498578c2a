//! Deprecated aliases that keep renamed public items available under their released names.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::arguments::Arguments;
use crate::backup::{Fault, PartBuilder, Progress, Writer};

impl<'a> Arguments<'a> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `from_bytes`")]
    pub fn from_kept(arguments: &'a [Bytes]) -> Arguments<'a> {
        Arguments::from_bytes(arguments)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `to_bytes`")]
    pub fn keep(&self) -> Vec<Bytes> {
        self.to_bytes()
    }
}

impl Fault {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `Truncated`")]
    #[allow(non_upper_case_globals, reason = "alias of an enum variant")]
    pub const CutOff: Fault = Fault::Truncated;
}

impl PartBuilder {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_space`")]
    pub fn has_room(&self, key_size: usize, value_size: usize) -> bool {
        self.has_space(key_size, value_size)
    }
}

impl Writer {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `rollback`")]
    pub fn back_to(&mut self, progress: Progress) {
        self.rollback(progress);
    }
}

pub(crate) mod command {
    use crate::command::{CommandQuery, ObjectQuery};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CommandQuery`")]
    pub type CommandQuestion<'a> = CommandQuery<'a>;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ObjectQuery`")]
    pub type ObjectQuestion = ObjectQuery;
}

pub(crate) mod messages {
    use crate::peer::messages::KnownMember;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `KnownMember`")]
    pub type MetLife = KnownMember;
}

pub(crate) mod resp {
    use crate::resp::peek_keys;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `peek_keys`")]
    pub fn second_words(buffer: &[u8]) -> impl Iterator<Item = &[u8]> {
        peek_keys(buffer)
    }
}

pub(crate) mod table {
    use crate::command::CommandQuery;
    use crate::reply::Reply;
    use crate::table::command_reply;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `command_reply`")]
    pub fn answer(query: &CommandQuery<'_>) -> Reply {
        command_reply(query)
    }
}
