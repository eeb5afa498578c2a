//! What the company does: those who live in a world beside its clients, each kind with keys and an oracle of its own.
//!
//! **Invariant.** A deed has all that was drawn for it, and may be done whatever came before: any part of a decision
//! log is one that the oracles can judge.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::checkers::pipeline::Piped;

/// Which kind of companion somebody is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Uses one node's keyspace `cache`.
    Cacher,
    /// Gives a key times to live.
    Timer,
    /// Reads such keys.
    Watcher,
    /// Sets and deletes keys of a range.
    Stocker,
    /// Pages through it.
    Pager,
    /// Reads and writes in pipelines.
    Pipeliner,
    /// Counts up.
    Teller,
    /// Reads counters, each several times in one pipeline.
    TallyReader,
    /// Sets a key again that has just ended.
    Renewer,
    /// Appends to keys, reads and lists them, and flushes all.
    Scribe,
}

impl Role {
    /// Who judges what it is told. Roles of different oracles have no key in common.
    pub fn oracle(self) -> &'static str {
        match self {
            Role::Cacher => "cache",
            Role::Timer | Role::Watcher => "deadlines",
            Role::Stocker | Role::Pager => "range",
            Role::Pipeliner => "pipelines",
            Role::Teller | Role::TallyReader => "tallies",
            Role::Renewer => "renewals",
            Role::Scribe => "flushes",
        }
    }
}

/// One turn of a companion. Keys go by their places; a place beyond the last one counts from the first again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "each variant's sentence says what its fields are")]
pub enum Deed {
    /// It leaves the session that it has, and connects to a node.
    Connect(Role),
    /// One command to the keyspace `cache`, about this key.
    Cache { key: usize, wish: CacheWish },
    /// One command about the timer's own key; no value is used twice.
    Time { wish: TimeWish, value: u64, ttl_ms: u64 },
    /// `GET` of a timer's key.
    Watch { key: usize },
    /// One `MSET` of up to so many empty places from the first on, or one `DEL` if they have keys.
    Stock { first: usize, count: usize },
    /// One `KEYRANGE`.
    Page(PageWish),
    /// One pipeline.
    Pipe(Vec<Piped>),
    /// `INCR` of a counter.
    Count { key: usize },
    /// One pipeline with pauses: a `GET` or `MGET` for each list of counters.
    ReadTallies { keys: Vec<Vec<usize>>, pause_ms: u64 },
    /// Two transactions in one pipeline read a counter; the first one also writes another key of its slot.
    TransactTally { key: usize },
    /// A key is set to end, and after a while taken away, set and read.
    RenewLate { by: Removal, ttl_ms: u64, wait_us: u64 },
    /// A key is taken away, set and read while another is deleted and a transaction called off: each after its wait.
    RenewBeside { by: Removal, waits_us: [u64; 3] },
    /// `APPEND` of a mark that nobody has used.
    Mark { key: usize },
    /// `GET` of a key with marks.
    ReadMarks { key: usize },
    /// `SCAN` from one end to the other, with this `COUNT`; without one, `KEYS`.
    List { count: Option<u64> },
    /// `FLUSHDB`.
    Flush,
}

/// See `Deed::Cache`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CacheWish {
    /// `GET`.
    Get,
    /// `SET`, or `MSET` of the keys behind it too.
    Set {
        /// How many keys.
        count: usize,
        /// Of the first value; the others have those behind it, and none is used twice.
        version: u64,
    },
    /// `DEL`.
    Delete,
    /// `RENAME`, to the next key.
    Rename,
    /// `FLUSHDB`.
    Flush,
    /// `MGET` of the key and some behind it, and `GET` of it, in one pipeline; another connection sets it meanwhile.
    Race {
        /// Of the new value.
        version: u64,
        /// How much later it is sent.
        wait_us: u64,
    },
}

/// See `Deed::Time`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TimeWish {
    /// A value, and a time to live.
    Set,
    /// As one takes a lock: only if it is not there.
    Take,
    /// Another time to live.
    Extend,
    /// None any more.
    Persist,
}

/// See `Deed::Page`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageWish {
    /// The last key of the page before; `None`: this is the first.
    pub behind: Option<String>,
    /// From the last key to the first.
    pub is_reverse: bool,
    /// So many keys at most.
    pub count: u64,
}

/// How a key is taken away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Removal {
    /// `DEL`.
    Delete,
    /// `GETDEL`.
    Take,
    /// `EXPIRE` in the past.
    Expire,
}

impl Deed {
    /// Who does such things.
    pub fn role(&self) -> Role {
        match self {
            Deed::Connect(role) => *role,
            Deed::Cache { .. } => Role::Cacher,
            Deed::Time { .. } => Role::Timer,
            Deed::Watch { .. } => Role::Watcher,
            Deed::Stock { .. } => Role::Stocker,
            Deed::Page(_) => Role::Pager,
            Deed::Pipe(_) => Role::Pipeliner,
            Deed::Count { .. } => Role::Teller,
            Deed::ReadTallies { .. } | Deed::TransactTally { .. } => Role::TallyReader,
            Deed::RenewLate { .. } | Deed::RenewBeside { .. } => Role::Renewer,
            Deed::Mark { .. } | Deed::ReadMarks { .. } | Deed::List { .. } | Deed::Flush => {
                Role::Scribe
            }
        }
    }

    /// How many requests it is: each command of a pipeline is one, and so is a transaction.
    pub fn request_count(&self) -> usize {
        match self {
            Deed::Connect(_) => 0,
            Deed::Pipe(commands) => commands.len(),
            Deed::ReadTallies { keys, .. } => keys.len(),
            Deed::TransactTally { .. } => 2,
            Deed::Cache { wish: CacheWish::Race { .. }, .. } => 3,
            Deed::RenewLate { .. } => 4,
            Deed::RenewBeside { .. } => 7,
            _ => 1,
        }
    }

    /// The same pipeline without one of its commands, or a part of a race; `None` if it is none, or nothing would be left.
    pub fn without(&self, index: usize) -> Option<Deed> {
        fn but<T: Clone>(all: &[T], index: usize) -> Option<Vec<T>> {
            (1 < all.len() && index < all.len())
                .then(|| [&all[..index], &all[index + 1..]].concat())
        }
        match self {
            Deed::Pipe(commands) => but(commands, index).map(Deed::Pipe),
            Deed::ReadTallies { keys, pause_ms } => {
                but(keys, index).map(|keys| Deed::ReadTallies { keys, pause_ms: *pause_ms })
            }
            // Its write alone, or a read.
            &Deed::Cache { key, wish: CacheWish::Race { version, .. } } => {
                let parts = [CacheWish::Get, CacheWish::Set { count: 1, version }];
                parts.get(index).map(|&wish| Deed::Cache { key, wish })
            }
            _ => None,
        }
    }

    /// Of one oracle, deeds of different objects have no key in common. `number` says who of its role does it.
    pub fn object(&self, number: u32) -> usize {
        match (self, self.role()) {
            (Deed::Watch { key }, _) => *key,
            (_, Role::Cacher | Role::Timer | Role::Pipeliner | Role::Renewer) => number as usize,
            _ => 0,
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        as_in_a_file(self, formatter)
    }
}

impl fmt::Display for Deed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        as_in_a_file(self, formatter)
    }
}

fn as_in_a_file(what: &impl Serialize, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    let text = serde_json::to_string(what).expect("it is plain data");
    formatter.write_str(&text.replace('"', ""))
}
