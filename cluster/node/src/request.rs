//! The parts of the request path that the replication modes share.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `pipeline` | keeps the commands of a connection in order |
//! | `client_state` | stops that pipeline once its client has gone and a write is in doubt |
//! | `slice` | holds the requests and replies of a connection's commands in flight |
//! | `split`, `retry` | divide a command by shard, and get each part served |
//! | `coordination` | queues and evaluates transactions across shards |
//! | `all_keys` | runs the reads that cover a whole keyspace |

pub(crate) mod all_keys;
pub(crate) mod client_state;
pub(crate) mod coordination;
pub(crate) mod pipeline;
pub(crate) mod retry;
pub(crate) mod slice;
pub(crate) mod split;
