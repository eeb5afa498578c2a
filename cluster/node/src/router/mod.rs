//! Routes the requests of Paxos and Raft keyspaces to the leaders of their groups.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `dispatch` | turns a client command into one request for each group, merges the replies, and coordinates transactions across shards |
//! | `group_client` | finds a group's leader, and assigns request ids |
//! | `transaction` | finds the shards of a transaction, and splits it |
//! | `cold_value` | reads the value of a `GET` from disk |
//! | `local` | runs a request on this node |
//! | `forward_server` | serves the requests that other nodes forward to this one |
//! | `reply_size` | estimates the size of a reply before the command runs |

pub(crate) use self::dispatch::{Lookup, Router};
pub(crate) use self::forward_server::{ForwardServer, SERVED_COUNT_MAX};
pub(crate) use self::group_client::GroupClient;
pub(crate) use self::local::LocalExecutor;
pub(crate) use self::reply_size::{ReplySizes, values_size};

mod cold_value;
mod dispatch;
mod forward_server;
mod group_client;
mod local;
mod reply_size;
pub(crate) mod transaction;
