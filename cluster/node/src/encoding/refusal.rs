//! The refusals after which a client's node tries a request in another way.
//!
//! They pass through logs and other nodes as error replies. This module alone writes and reads their text.
//!
//! **Invariant.** The fixed parts of the texts never change, because released nodes send and expect them.

use bytes::Bytes;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

const SUFFIX: &str = ": split it";
const NEEDS_LISTING: &str = "the script needs a list of keys:";

/// Why an evaluation was refused. Nothing was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refusal {
    PastLimit(Limit),
    /// A script needs the keys that match a pattern. No client gets this.
    NeedsListing(ListingRequest),
}

/// A limit that a request stays within if it is split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    /// The work or the memory of one transaction.
    Transaction,
    /// The size of one log entry.
    EntrySize,
    /// The number of conditions in one log entry.
    EntryConditions,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListingRequest {
    /// Identifies the script in its transaction.
    pub(crate) seed: u32,
    pub(crate) pattern: Bytes,
}

/// The error of a `GET` whose string exceeds a reply. The client's node then reads it in pages, unless the `GET` is part
/// of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnreadString {
    pub size: usize,
    /// See `string_pages::stamp_of`.
    pub stamp: u64,
}

impl UnreadString {
    const PARTS: [&str; 3] = [
        "ERR the command would read ",
        " bytes of a string, but a reply has at most 15728640: use GETRANGE or DUMP (value ",
        ")",
    ];

    /// Returns `None` for the text of any other error.
    pub fn decode(text: &str) -> Option<UnreadString> {
        let [start, middle, end] = UnreadString::PARTS;
        let (size, stamp) = text.strip_prefix(start)?.strip_suffix(end)?.split_once(middle)?;
        Some(UnreadString { size: size.parse().ok()?, stamp: u64::from_str_radix(stamp, 16).ok()? })
    }
}

impl std::fmt::Display for UnreadString {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [start, middle, end] = UnreadString::PARTS;
        write!(formatter, "{start}{}{middle}{:x}{end}", self.size, self.stamp)
    }
}

impl Refusal {
    /// Returns `None` for any other reply.
    pub(crate) fn decode(reply: &Reply) -> Option<Refusal> {
        let Reply::Error(text) = reply else { return None };
        let is_named = |limit: &Limit| text.starts_with(limit.prefix()) && text.ends_with(SUFFIX);
        match Limit::ALL.into_iter().find(is_named) {
            Some(limit) => Some(Refusal::PastLimit(limit)),
            None => ListingRequest::decode(reply).map(Refusal::NeedsListing),
        }
    }
}

impl Limit {
    const ALL: [Limit; 3] = [Limit::Transaction, Limit::EntrySize, Limit::EntryConditions];

    /// Returns the error reply. `detail` continues the sentence that `prefix` begins.
    pub(crate) fn reply(self, detail: impl std::fmt::Display) -> Reply {
        Reply::error(format!("{}{detail}{SUFFIX}", self.prefix()))
    }

    const fn prefix(self) -> &'static str {
        match self {
            Limit::Transaction => "ERR the transaction ",
            Limit::EntrySize => "ERR the request writes ",
            Limit::EntryConditions => "ERR the request depends on ",
        }
    }
}

impl ListingRequest {
    /// The seed and the bytes of the pattern are decimal numbers, because an error is one line of text.
    pub(crate) fn encode(&self) -> Reply {
        let bytes = String::from_iter(self.pattern.iter().map(|byte| format!(" {byte}")));
        ErrorKind::FailedPrecondition.reply(format_args!("{NEEDS_LISTING} {}{bytes}", self.seed))
    }

    fn decode(reply: &Reply) -> Option<ListingRequest> {
        let error = reply.clone().into_result().err()?;
        let (numbers, _) = error.detail().strip_prefix(NEEDS_LISTING).map(split_off_remark)?;
        let mut numbers = numbers.split_ascii_whitespace();
        let seed = numbers.next()?.parse().ok()?;
        let pattern = numbers.map(|byte| byte.parse::<u8>().ok()).collect::<Option<Bytes>>()?;
        Some(ListingRequest { seed, pattern })
    }
}

/// A remark follows if other shards may have changed.
fn split_off_remark(detail: &str) -> (&str, &str) {
    detail.split_once(';').unwrap_or((detail, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_released_nodes_are_understood() {
        let listing = ListingRequest { seed: 7, pattern: Bytes::from_static(b"a\r*") };
        let cases = [
            (
                "ERR the transaction writes more than 9 bytes of values: split it",
                Limit::Transaction,
            ),
            ("ERR the request writes 9 bytes or more to one shard: split it", Limit::EntrySize),
            ("ERR the request depends on 9 keys of one shard: split it", Limit::EntryConditions),
        ];
        for (text, limit) in cases {
            assert_eq!(Refusal::decode(&Reply::error(text)), Some(Refusal::PastLimit(limit)));
            assert_eq!(Refusal::decode(&limit.reply("any")), Some(Refusal::PastLimit(limit)));
        }
        let text = "ERR the script needs a list of keys: 7 97 13 42 (nothing was changed)";
        assert_eq!(listing.encode(), Reply::error(text));
        assert_eq!(Refusal::decode(&Reply::error(text)), Some(Refusal::NeedsListing(listing)));
        assert_eq!(Refusal::decode(&Reply::error("ERR the transaction failed")), None);

        let unread = UnreadString { size: 20_000_000, stamp: u64::MAX };
        assert_eq!(UnreadString::decode(&unread.to_string()), Some(unread));
        assert_eq!(UnreadString::decode(&format!("{unread} script: 1")), None);
    }
}
