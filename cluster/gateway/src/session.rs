//! Per-connection state that persists between commands.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::api::{KEYSPACE_DEFAULT, PipelineOrder, Watched};
use evenkeel_node::command::OwnedInvocation;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::{Protocol, Reply};
use tokio::sync::oneshot;

pub(crate) use self::initial_keyspace::InitialKeyspace;
use self::initial_keyspace::KeyspaceChoice;

mod initial_keyspace;

/// Reply suppression, as set by `CLIENT REPLY`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Mute {
    /// Replies are sent.
    #[default]
    Off,
    /// Replies are suppressed until the client enables them again.
    On,
    /// Only the reply to the next command is suppressed.
    Next,
}

/// The protocol state of a connection.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// The keyspace that commands use, unless `missing_keyspace` returns one.
    pub(crate) keyspace: u8,
    pub(crate) keyspace_choice: KeyspaceChoice,
    pub(crate) protocol: Protocol,
    pub(crate) order: PipelineOrder,
    pub(crate) mute: Mute,
    /// The open transaction, between `MULTI` and `EXEC`.
    pub(crate) transaction: Option<Transaction>,
    /// The watched keys. Their versions are filled in as the `WATCH` commands complete.
    pub(crate) watches: Watches,
    /// Later commands must wait for the one in flight: one with `Order::Alone`, or `FLUSHALL`, which
    /// empties the keyspaces one after another.
    pub(crate) is_barrier_pending: bool,
    /// A command with `Order::Script` may be in flight.
    pub(crate) may_have_script: bool,
    /// A command may be in flight that is neither a script nor a data command.
    pub(crate) may_have_other: bool,
    /// Closes when the latest script has published its messages.
    pub(crate) last_script: RefCell<Option<oneshot::Receiver<()>>>,
    /// The digests of the scripts that are fetched from the cluster before the next command starts.
    pub(crate) missing_scripts: Option<BTreeSet<Bytes>>,
    /// The client has subscriptions or tracks keys.
    pub(crate) takes_pushes: bool,
    /// `CLIENT CACHING` applies to the next command or transaction.
    pub(crate) has_caching_choice: bool,
    /// The scripts of the current command must report the keys that they read.
    pub(crate) tracks_scripts: bool,
    /// A `WAIT` has just started, and blocks later commands. Setting the flag makes it reply. It
    /// clears the flag if it has its result anyway.
    pub(crate) cancel_wait: Option<Rc<Cell<bool>>>,
    /// The connection closes once all earlier commands have been answered.
    pub(crate) closing: bool,
}

/// The watched keys of a connection, shared with the `WATCH` commands in flight. `UNWATCH` and
/// `EXEC` replace the whole value, so that a late result cannot affect the next transaction.
#[derive(Debug, Clone, Default)]
pub(crate) struct Watches {
    pub(crate) versions: Rc<RefCell<Vec<Watched>>>,
    /// Number of keys passed to `WATCH`, including those whose version is not known yet.
    pub(crate) count: usize,
    /// Total size of those keys, in bytes.
    pub(crate) size: usize,
    /// Number of keys whose versions could not be read. Later commands do not wait for them.
    pub(crate) failed_count: Rc<Cell<usize>>,
    /// A `WATCH` was rejected before any version was read.
    pub(crate) was_rejected: bool,
}

impl Watches {
    /// Whether a `WATCH` got an error. `EXEC` must then abort, because some clients send the
    /// transaction without reading that reply.
    pub(crate) fn has_failed(&self) -> bool {
        self.was_rejected || self.failed_count.get() != 0
    }
}

/// The commands queued since `MULTI`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) commands: Vec<Queued>,
    /// Total size of the commands, in bytes.
    pub(crate) size: usize,
    /// Total size of their replies in bytes, as estimated when they were queued.
    pub(crate) reply_size: usize,
    /// A command was rejected, so `EXEC` will abort.
    pub(crate) aborted: bool,
    /// A command has had a key. The first key decides which node runs the transaction.
    pub(crate) has_key: bool,
    /// The `MOVED` reply for that key, which later commands with keys and `EXEC` get too.
    pub(crate) redirect: Option<Reply>,
    /// The position of the first command that may write.
    pub(crate) first_write: Option<usize>,
    /// A read over all keys follows that command, and cannot be a statement of the transaction.
    pub(crate) has_read_after_write: bool,
    /// The same for one that can.
    pub(crate) has_statement_after_write: bool,
    /// `FLUSHDB`, `DBSIZE` and `KEYS` must be statements, instead of running before or after the others.
    pub(crate) covers_all_keys: bool,
    /// The strictest order of the commands.
    pub(crate) order: Order,
}

/// A queued command.
#[derive(Debug)]
pub(crate) enum Queued {
    /// A data command. `EXEC` passes all of them to the service together.
    Data(OwnedInvocation),
    /// A command that the gateway handles itself at `EXEC`.
    Local(OwnedCommand),
}

impl Session {
    /// Restores the initial state for `RESET`. Commands in flight keep their pipeline order.
    pub(crate) fn reset(&mut self) {
        self.keyspace = KEYSPACE_DEFAULT;
        self.keyspace_choice = KeyspaceChoice::Unset;
        self.protocol = Protocol::Resp2;
        self.order.set_consistency(None);
        self.order.set_ordered(true);
        self.mute = Mute::Off;
        self.transaction = None;
        self.watches = Watches::default();
    }

    /// Records that a command was rejected. Inside `MULTI`, this makes `EXEC` abort.
    pub(crate) fn record_rejection(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.aborted = true;
        }
    }
}

/// How a command is ordered against the others of its pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Order {
    /// It starts at once. The service orders the commands on keys.
    #[default]
    Free,
    /// It starts when all earlier commands have completed.
    AfterEarlier,
    /// A script. It overlaps only scripts and data commands, and only where the node orders those. Otherwise
    /// it runs `Alone`.
    Script,
    /// Later commands also wait for it.
    Alone,
}
