//! Limits on the memory and time that clients can use, per connection and in total.
//!
//! **Invariant.** Every buffer or queue that grows because a client sends commands or does not read
//! replies is bounded by one of these limits.

use std::time::Duration;

use evenkeel_node::command::REPLY_SIZE_MAX;
use evenkeel_wire::{limits, resp};

/// Initial read size of a connection, in bytes. It keeps ten thousand idle clients cheap and still
/// holds a batch of sixteen small commands.
pub(crate) const READ_SIZE_MIN: usize = 4 * 1024;
/// Maximum read size of a connection that waits for input, in bytes.
pub(crate) const READ_SIZE_MAX: usize = 16 * 1024;
/// Size up to which the read size grows while reads fill the buffer, in bytes. The writes of a long
/// pipeline then share one commit.
pub(crate) const DRAINING_READ_SIZE_MAX: usize = 256 * 1024;
/// Maximum read size while a larger command is being received, in bytes.
pub(crate) const LARGE_READ_SIZE_MAX: usize = 1024 * 1024;
/// Buffers larger than this many bytes are freed once they are empty. Buffers up to this size do
/// not count against the global limits, so every client can always use this much.
pub(crate) const RETAINED_BUFFER_SIZE: usize = 16 * 1024;
/// Maximum size of one socket write, in bytes. Each completed write counts as progress by the
/// client.
pub(crate) const WRITE_SIZE_MAX: usize = 256 * 1024;
/// The kernel takes no more replies while it holds this many bytes that it has not sent yet. Bytes that are on their
/// way do not count, so this does not slow a distant client.
pub const KERNEL_UNSENT_SIZE_MAX: u32 = 128 * 1024;
/// Maximum number of keys that a connection prefetches ahead of its commands. This many keys with
/// small values fit in a core's L1 cache.
pub(crate) const PREFETCH_COUNT_MAX: usize = 32;
/// A connection with at least this many buffered keys prefetches them itself instead of joining a
/// batch with other connections.
pub(crate) const PREFETCH_ALONE_COUNT_MIN: usize = 6;

/// Time for which a connection may start commands before it yields, in microseconds. Heartbeats run
/// on the same thread and wait meanwhile.
pub(crate) const TIME_SLICE_US: u64 = 2_000;
/// Maximum number of keys in a prefetch batch, over all connections.
pub(crate) const PREFETCH_BATCH_COUNT_MAX: usize = 128;
/// Interval between checks for idle and stalled clients.
pub(crate) const CLIENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Delay after a failed `accept`, so that the listener does not spin when file descriptors run out.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Time within which a new connection must complete its TLS handshake and log in, in microseconds.
pub(crate) const LOGIN_TIME_MAX_US: u64 = 10_000_000;
/// Maximum size of a request from a client that has not logged in, in bytes. It holds a large token.
pub(crate) const UNAUTHENTICATED_SIZE_MAX: usize = 16 * 1024;
/// Maximum number of arguments of such a request.
const UNAUTHENTICATED_ARGUMENT_COUNT_MAX: usize = 10;
/// Maximum size of a client name, library name or library version, in bytes.
pub(crate) const CLIENT_NAME_SIZE_MAX: usize = 256;
/// Maximum number of arguments in a slow log entry, as in Redis.
pub(crate) const SLOWLOG_ARGUMENT_COUNT_MAX: usize = 32;
/// Maximum size of an argument in a slow log entry, in bytes, as in Redis.
pub(crate) const SLOWLOG_ARGUMENT_SIZE_MAX: usize = 128;
/// Maximum number of slow log entries, regardless of `CONFIG SET`.
pub(crate) const SLOWLOG_COUNT_MAX: usize = 4096;
/// Maximum time for which input is read and discarded after a fatal error reply (lingering close).
/// Closing at once would reset the connection, and a client that is still sending would lose the
/// error.
pub(crate) const LINGER_MAX: Duration = Duration::from_secs(5);

/// A stopping node closes a connection once its client has sent nothing for this long. The first applies
/// if the client had no command in flight, so that a pool of idle connections does not delay the stop.
pub(crate) const STOP_SILENCE_IDLE: Duration = Duration::from_millis(50);
pub(crate) const STOP_SILENCE_BUSY: Duration = Duration::from_secs(2);
/// The smallest `output_size_max` that never disconnects a client that reads its replies, in bytes.
/// See `Limits::set_output_max`.
pub const OUTPUT_SIZE_MIN: usize = 32 * 1024 * 1024;
/// No larger payload would be decoded.
const PAYLOAD_SIZE_MAX: usize = 256 * 1024 * 1024;
/// The default of `Limits::total_max`, in bytes.
pub(crate) const TOTAL_SIZE_DEFAULT: usize = 256 * 1024 * 1024;
/// The smallest `Limits::total_max` that holds the largest command and the largest reply, in bytes.
pub const TOTAL_SIZE_MIN: usize = 64 * 1024 * 1024;
/// Time for which a client may hold buffers without progress while other clients wait for memory,
/// in multiples of `CLIENT_CHECK_INTERVAL`.
pub(crate) const PRESSURE_STALL_CHECKS_MAX: usize = 10;
/// The same time while the total is exceeded.
pub(crate) const EXCESS_STALL_CHECKS_MAX: usize = 1;
/// Memory that an argument of a queued command uses in addition to its content, in bytes.
pub(crate) const ARGUMENT_OVERHEAD: usize = size_of::<bytes::Bytes>();
/// Memory that a watched key uses in addition to its content, in bytes.
pub(crate) const WATCH_OVERHEAD: usize = 64;
/// Maximum number of error codes that `INFO` counts separately. Further codes share one counter.
pub(crate) const ERROR_KIND_COUNT_MAX: usize = 64;

/// The limits of a gateway. The defaults suit one node on a shared machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of concurrent connections. Further connections get an error and are closed.
    pub connection_count_max: usize,
    /// The highest value that `CONFIG SET maxclients` accepts.
    pub connection_count_highest: usize,
    /// Maximum number of arguments of a command, including its name.
    pub argument_count_max: usize,
    /// Maximum size of an argument, in bytes.
    pub bulk_size_max: usize,
    /// Maximum size of an inline command (a line without RESP framing), in bytes.
    pub inline_size_max: usize,
    /// Maximum size of a whole command, in bytes. This bounds a connection's query buffer.
    pub query_size_max: usize,
    /// Maximum total size of all query buffers and transactions, in bytes. Those of up to 16 KiB
    /// are not counted.
    pub query_size_total_max: usize,
    /// Maximum number of commands in flight on a connection. At the limit, the gateway stops
    /// reading from the socket until a command completes.
    pub pipeline_count_max: usize,
    /// Maximum size of the commands in flight on a connection, plus the estimated size of their
    /// replies, in bytes.
    pub pipeline_size_max: usize,
    /// Maximum total size of the commands in flight on all connections, in bytes. At the limit, a
    /// connection with 16 KiB or more in flight cannot start another command until one completes.
    pub pipeline_size_total_max: usize,
    /// Maximum number of commands in a transaction.
    pub transaction_count_max: usize,
    /// Maximum total size of the commands in a transaction, in bytes.
    pub transaction_size_max: usize,
    /// Soft limit on a connection's unsent replies, in bytes. At the limit, its next commands wait.
    pub output_size_high: usize,
    /// Hard limit on a connection's unsent replies, in bytes. Above it, the client is disconnected
    /// immediately.
    pub output_size_max: usize,
    /// Maximum total size of the unsent replies of all connections, in bytes. At the limit, the
    /// commands of every connection with 16 KiB or more unsent wait.
    pub output_size_total_max: usize,
    /// A client that reads nothing for this long while replies are waiting is disconnected.
    pub output_stall_max: Duration,
    /// A client that is idle for this long is disconnected. `None` disables the timeout.
    pub idle_max: Option<Duration>,
    /// Maximum time for which a graceful shutdown waits for commands in flight.
    pub stop_wait_max: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        const MIB: usize = 1024 * 1024;
        Limits {
            connection_count_max: 10_000,
            connection_count_highest: 1_000_000,
            argument_count_max: limits::ARGUMENT_COUNT_MAX,
            bulk_size_max: limits::BULK_SIZE_MAX,
            inline_size_max: limits::INLINE_SIZE_MAX,
            query_size_max: limits::COMMAND_SIZE_MAX,
            query_size_total_max: TOTAL_SIZE_DEFAULT / 4,
            pipeline_count_max: 1024,
            pipeline_size_max: 32 * MIB,
            pipeline_size_total_max: TOTAL_SIZE_DEFAULT / 2,
            transaction_count_max: limits::ARGUMENT_COUNT_MAX,
            transaction_size_max: 16 * MIB,
            output_size_high: 16 * MIB,
            output_size_max: 256 * MIB,
            output_size_total_max: TOTAL_SIZE_DEFAULT / 4,
            output_stall_max: Duration::from_secs(30),
            idle_max: None,
            stop_wait_max: Duration::from_secs(5),
        }
    }
}

impl Limits {
    /// Returns the limit on the buffers of all clients together, in bytes: the sum of the limits
    /// for input, commands in flight and unsent replies.
    pub(crate) fn total_max(&self) -> usize {
        self.query_size_total_max.saturating_add(self.replies_total_max())
    }

    /// Sets `total_max`, which should be at least `TOTAL_SIZE_MIN`. Input and unsent replies get a
    /// quarter each. Commands in flight get half, because their size is an upper estimate.
    pub fn set_total_max(&mut self, total_max: usize) {
        self.query_size_total_max = total_max / 4;
        self.output_size_total_max = total_max / 4;
        self.pipeline_size_total_max = total_max - 2 * (total_max / 4);
    }

    /// Returns the limit on commands in flight and unsent replies together, in bytes. A large
    /// command starts only if it fits, even on a connection that holds nothing.
    #[inline]
    pub(crate) fn replies_total_max(&self) -> usize {
        self.pipeline_size_total_max.saturating_add(self.output_size_total_max)
    }

    /// Sets `output_size_max` and derives the per-connection limits from it, so that a client that
    /// reads its replies stays below it. Unsent replies and commands in flight may each use a
    /// quarter, which leaves half for the last reply.
    pub fn set_output_max(&mut self, output_size_max: usize) {
        let defaults = Limits::default();
        self.output_size_max = output_size_max;
        self.output_size_high = defaults.output_size_high.min(output_size_max / 4);
        self.pipeline_size_max = defaults.pipeline_size_max.min(output_size_max / 4);
    }

    /// Returns the maximum size of a reply, in bytes. A larger reply is replaced with an error,
    /// because it could disconnect even a client that reads promptly.
    pub(crate) fn reply_size_max(&self) -> usize {
        self.output_size_max / 2
    }

    /// Returns how much of the commands in flight a large argument counts as at most, in bytes. Two of them fit beside
    /// each other.
    pub(crate) fn payload_share(&self) -> usize {
        self.replies_total_max() / 2
    }

    /// Returns the maximum size of the payload of a `RESTORE`, in bytes.
    pub(crate) fn payload_size_max(&self) -> usize {
        self.payload_share().clamp(limits::LARGE_STRING_SIZE_MAX, PAYLOAD_SIZE_MAX)
    }

    /// Returns the maximum size of a value that `SET` takes and `GET` returns, in bytes.
    pub(crate) fn string_size_max(&self) -> usize {
        limits::LARGE_STRING_SIZE_MAX.min(self.reply_size_max().saturating_sub(64))
    }

    /// Returns the limits for a client that has to log in first.
    pub(crate) fn before_login(self) -> Limits {
        Limits {
            argument_count_max: self.argument_count_max.min(UNAUTHENTICATED_ARGUMENT_COUNT_MAX),
            bulk_size_max: self.bulk_size_max.min(UNAUTHENTICATED_SIZE_MAX),
            inline_size_max: self.inline_size_max.min(UNAUTHENTICATED_SIZE_MAX),
            query_size_max: self.query_size_max.min(UNAUTHENTICATED_SIZE_MAX),
            output_size_high: self.output_size_high.min(UNAUTHENTICATED_SIZE_MAX),
            ..self
        }
    }

    /// Returns the limits for a connection's RESP parser.
    pub(crate) fn parser_limits(&self) -> resp::Limits {
        resp::Limits {
            argument_count_max: self.argument_count_max,
            bulk_size_max: self.bulk_size_max,
            inline_size_max: self.inline_size_max,
            command_size_max: self.query_size_max.min(limits::COMMAND_SIZE_MAX),
        }
    }
}

const _: () = {
    assert!(PREFETCH_ALONE_COUNT_MIN <= PREFETCH_COUNT_MAX);
    assert!(READ_SIZE_MIN <= READ_SIZE_MAX);
    assert!(READ_SIZE_MAX <= RETAINED_BUFFER_SIZE);
    assert!(SLOWLOG_ARGUMENT_COUNT_MAX > 2);
    assert!(limits::COMMAND_SIZE_MAX + LARGE_READ_SIZE_MAX <= TOTAL_SIZE_MIN / 4);
    assert!(REPLY_SIZE_MAX <= OUTPUT_SIZE_MIN / 2);
};
