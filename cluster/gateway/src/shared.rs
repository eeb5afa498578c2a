//! State shared by all connections of a gateway.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::api::ClientLoad;
use evenkeel_node::api::{KeyspaceInfo, Topology};
use evenkeel_runtime::clock;
use evenkeel_runtime::io_threads::IoThreads;
use evenkeel_wire::reply::Protocol;
use evenkeel_wire::table::{NameTable, Spec};

use self::push::PushState;
use self::siblings::Siblings;
use self::traffic::TrafficState;
use crate::clients::{Client, Clients, CloseReason};
use crate::limits::Limits;
use crate::logs::Logs;
use crate::memory::MemoryQueues;
use crate::metrics::requests::{Class, RequestMetrics, SeriesKey};
use crate::metrics::run::RunInfo;
use crate::metrics::{Metrics, resp};
use crate::prefetch::PrefetchBatch;
use crate::process::Usage;
use crate::protocol::FrontEnd;
use crate::script_cache::ScriptCache;
use crate::security::{Security, SecurityOptions};
use crate::sentinel::Sentinel;
use crate::service::Service;
use crate::session::InitialKeyspace;
use crate::settings::{self, Environment, Settings};
use crate::slowlog::{SlowCommand, SlowLog};
use crate::topology::{Cache, View};

pub(crate) mod master_watcher;
pub(crate) mod push;
pub(crate) mod siblings;
pub(crate) mod traffic;

/// The service, settings, metrics and client registry of a gateway.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Shared<S> {
    pub(crate) service: Rc<S>,
    pub(crate) settings: RefCell<Settings>,
    pub(crate) security: Security,
    pub(crate) metrics: Metrics,
    pub(crate) requests: RequestMetrics,
    /// The description of each entry in `metrics.commands`.
    pub(crate) command_specs: Vec<Spec>,
    /// The name of each entry in `metrics.commands`. The last entry counts unknown commands.
    pub(crate) command_names: Vec<&'static str>,
    /// The position of each of those.
    pub(crate) command_numbers: NameTable<usize>,
    /// The class of each entry in `metrics.commands`.
    command_classes: Vec<Class>,
    pub(crate) clients: Clients,
    pub(crate) memory: MemoryQueues,
    pub(crate) slowlog: RefCell<SlowLog>,
    pub(crate) scripts: RefCell<ScriptCache>,
    pub(crate) push: PushState,
    pub(crate) traffic: TrafficState,
    pub(crate) logs: Logs,
    pub(crate) listen: SocketAddr,
    /// The address of `listen.redis`, if it is open.
    pub(crate) redis_listen: Cell<Option<SocketAddr>>,
    pub(crate) sentinel: Sentinel,
    pub(crate) siblings: OnceCell<Rc<dyn Siblings>>,
    /// The keyspace in which RESP connections start, unless it is `default`.
    pub(crate) initial_keyspace: RefCell<Option<Rc<InitialKeyspace>>>,
    pub(crate) started_us: u64,
    pub(crate) started_ms: u64,
    pub(crate) usage: Cell<fn() -> Usage>,
    pub(crate) io_threads: RefCell<Rc<IoThreads>>,
    pub(crate) run: RunInfo,
    pub(crate) prefetch_batch: PrefetchBatch,
    topology: RefCell<Cache>,
}

impl<S: Service> Shared<S> {
    pub(crate) fn new(
        service: Rc<S>,
        listen: SocketAddr,
        limits: Limits,
        security: SecurityOptions,
        command_specs: Vec<Spec>,
    ) -> Shared<S> {
        let settings = Settings::new(limits);
        let slowlog = SlowLog::new(settings.slowlog_count_max);
        let command_names: Vec<&str> = command_specs.iter().map(|spec| spec.name).collect();

        Shared {
            service,
            settings: RefCell::new(settings),
            metrics: Metrics::new(command_names.len()),
            security: Security::new(security),
            requests: RequestMetrics::default(),
            command_classes: command_specs.iter().map(resp::class_of).collect(),
            command_specs,
            command_numbers: command_names.iter().copied().zip(0..).collect(),
            command_names,
            clients: Clients::default(),
            memory: MemoryQueues::default(),
            slowlog: RefCell::new(slowlog),
            scripts: RefCell::default(),
            push: PushState::default(),
            traffic: TrafficState::default(),
            logs: Logs::default(),
            listen,
            redis_listen: Cell::default(),
            sentinel: Sentinel::default(),
            siblings: OnceCell::new(),
            initial_keyspace: RefCell::default(),
            started_us: clock::monotonic_us(),
            started_ms: clock::wall_ms(),
            usage: Cell::new(Usage::default),
            io_threads: RefCell::default(),
            run: RunInfo::new(),
            prefetch_batch: PrefetchBatch::default(),
            topology: RefCell::default(),
        }
    }

    /// Returns the current limits. `CONFIG SET` can change them between any two commands.
    pub(crate) fn limits(&self) -> Limits {
        self.settings.borrow().limits
    }

    /// Returns the limits of a connection that logs in once, which are lower until it has.
    pub(crate) fn limits_of(&self, client: &Client) -> Limits {
        match self.security.must_log_in(&client.identity) {
            true => self.limits().before_login(),
            false => self.limits(),
        }
    }

    /// Returns the client's current keyspace if it takes that for database 0. A Redis Cluster client
    /// does so with its initial keyspace in redirect mode, because it knows no other database.
    pub(crate) fn cluster_database(&self, client: &Client, current: u8) -> Option<u8> {
        self.service.node().filter(|node| node.redirects())?;
        let login = client.identity.login();
        let of_listener = self.initial_keyspace.borrow();
        let of_user = login.as_ref().and_then(|login| login.principal.keyspace.as_ref());
        let initial = match of_user.or(of_listener.as_ref().map(|keyspace| &keyspace.name)) {
            Some(name) => self.service.keyspace_number(name)?,
            None => evenkeel_node::api::KEYSPACE_DEFAULT,
        };
        (initial == current).then_some(initial)
    }

    /// Collects the read-only values that `CONFIG GET` reports.
    pub(crate) fn environment(&self) -> Environment {
        let status = self.service.status();
        let keyspaces = self.service.keyspaces();
        Environment {
            listen: self.listen,
            memory_max: KeyspaceInfo::total_budget(&keyspaces),
            policy_name: settings::policy_name(&status),
            redirect: self.service.topology().redirect,
            io_thread_count: self.io_threads.borrow().count(),
            keyspace_count: keyspaces
                .iter()
                .rfind(|it| !it.is_unused_database())
                .map_or(0, |last| usize::from(last.number) + 1),
        }
    }

    /// See `Limits::reply_size_max`.
    pub(crate) fn reply_size_max(&self) -> usize {
        self.settings.borrow().limits.reply_size_max()
    }

    /// Returns an encoded topology reply for a client that connected to `local_ip`. The reply is
    /// cached until the topology changes.
    pub(crate) fn topology_reply(
        &self,
        view: View,
        keyspace: u8,
        protocol: Protocol,
        local_ip: IpAddr,
    ) -> Bytes {
        let generation = self.service.topology_generation();
        let topology = || -> Topology { self.service.keyspace_topology(keyspace) };
        let node = self.service.node().filter(|_| self.security.tls.needs_host_name(local_ip));
        self.topology.borrow_mut().set_hosts(node.map(|it| it.client_hosts()).unwrap_or_default());
        self.topology.borrow_mut().encoded(
            (view, keyspace, protocol, local_ip),
            generation,
            topology,
        )
    }

    /// Records `count` executions of a RESP command that took `total_us` together.
    #[inline]
    pub(crate) fn record_calls(&self, command: usize, keyspace: u8, count: u64, total_us: u64) {
        let counters = &self.metrics.commands[command];
        counters.calls.add(count);
        counters.duration_us.add(total_us);
        self.requests.record_batch(self.series_of(command, keyspace), count, total_us);
    }

    /// Records a RESP command that was rejected with this error before its execution.
    pub(crate) fn record_rejection(&self, command: usize, keyspace: u8, text: &str) {
        self.metrics.commands[command].rejected.add(1);
        self.requests.record_batch(self.series_of(command, keyspace), 1, 0);
        self.count_error(command, keyspace, text);
    }

    /// Updates the error counters if the encoded reply is an error.
    #[inline]
    pub(crate) fn count_if_error(&self, command: usize, keyspace: u8, encoded: &[u8]) {
        if encoded.first() == Some(&b'-') {
            self.metrics.commands[command].failed.add(1);
            let text = String::from_utf8_lossy(&encoded[1..encoded.len() - 2]);
            self.count_error(command, keyspace, &text);
        }
    }

    #[cold]
    fn count_error(&self, command: usize, keyspace: u8, text: &str) {
        self.metrics.count_error(text);
        let key = self.series_of(command, keyspace);
        if let Some(code) = resp::code_of(key.class, text) {
            self.requests.record_error(key, code.name());
        }
    }

    #[inline]
    fn series_of(&self, command: usize, keyspace: u8) -> SeriesKey {
        let class = self.command_classes[command];
        SeriesKey { front_end: FrontEnd::Resp, class, keyspace: Some(keyspace) }
    }

    /// Returns true if a command of this duration belongs in the slow log.
    pub(crate) fn is_slow(&self, duration_us: u64) -> bool {
        self.settings
            .borrow()
            .slowlog_slower_than_us
            .is_some_and(|slower_than_us| slower_than_us <= duration_us)
    }

    /// Adds a command to the slow log.
    pub(crate) fn record_slow(
        &self,
        duration_us: u64,
        arguments: Vec<Bytes>,
        omitted_count: usize,
        client: &Client,
    ) {
        self.slowlog.borrow_mut().push(SlowCommand {
            id: 0, // Assigned by `SlowLog::push`.
            ended_at_s: clock::wall_ms() / 1000,
            duration_us,
            arguments,
            omitted_count,
            address: client.address,
            name: client.name.borrow().clone(),
        });
    }

    /// Samples the rates and disconnects clients that have been idle or stalled for too long.
    pub(crate) fn check_clients(&self) {
        let now_us = clock::monotonic_us();
        self.metrics.sample(now_us);
        self.traffic.samples.tick(now_us);
        let rates = self.requests.tick(now_us, |number| self.service.has_keyspace(number));
        if let Some((node, requests_per_s)) = self.service.node().zip(rates) {
            let has_event_subscribers = self.has_event_subscriber();
            node.set_client_load(ClientLoad { requests_per_s, has_event_subscribers });
        }
        self.run.record_memory(self.service.memory_usage(), &self.metrics);

        let limits = self.limits();
        let stall_us = limits.output_stall_max.as_micros() as u64;
        let idle_us = limits.idle_max.map(|idle| idle.as_micros() as u64);
        let wall_ms = clock::wall_ms();
        self.update_change_subscription();
        self.security.firewall.prune(now_us);

        self.clients.for_each(|client| {
            if client.identity.is_overdue(now_us) {
                client.close(CloseReason::Killed);
            }
            self.security.review(&client.identity, wall_ms);
            if client.takes_pushes() && self.security.must_log_in(&client.identity) {
                client.close(CloseReason::Killed); // It would not notice that nothing arrives.
            } else if !client.inbox.is_empty() {
                client.wake(); // Its messages may have waited for memory.
            }

            let stalled_us = client.stalled_us.get();
            if stalled_us != 0 && stall_us < now_us.saturating_sub(stalled_us) {
                let unread_bytes = client.output_bytes.get();
                tracing::warn!(
                    id = client.id, address = %client.address, unread_bytes,
                    "disconnected a client that is not reading its replies"
                );
                self.metrics.connections_output_closed.add(1);
                client.stalled_us.set(0); // Count the disconnection only once.
                client.close(CloseReason::Killed);
            }

            let inactive_us = now_us.saturating_sub(client.active_us.get());
            if idle_us.is_some_and(|idle_us| idle_us < inactive_us)
                && client.pending_count.get() == 0
                && !client.subscriptions.has_any()
                && !client.is_monitor.get()
                && client.close_reason().is_none()
            {
                self.metrics.connections_idle_closed.add(1);
                client.close(CloseReason::Killed);
            }
        });

        self.memory.count_connections(self.clients.len(), &limits);
        self.memory.evict(&self.clients, &self.metrics, &limits, now_us);
        if self.is_memory_exhausted() {
            self.memory.evict_all_stalled(&self.clients, &self.metrics);
        }
    }

    pub(crate) fn is_memory_exhausted(&self) -> bool {
        self.service.node().is_some_and(|node| node.is_memory_exhausted())
    }
}
