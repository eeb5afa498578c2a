//! The public handle of a running gateway.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use evenkeel_node::api::{KEYSPACE_DEFAULT, printable};
use evenkeel_node::config::Endpoint;
use evenkeel_node::node::{AnnouncedAddress, Node};
use evenkeel_node::tables::{TableList, Tables as _};
use evenkeel_runtime::Task;
use evenkeel_runtime::io_threads::IoThreads;
use evenkeel_runtime::net::TcpListener;

use crate::clients::Client;
use crate::commands::registry::Registry;
use crate::http::{self, HttpOptions};
use crate::limits::Limits;
pub use crate::logs::{Event, LogControl};
use crate::process::Usage;
use crate::protocol::Listener;
pub use crate::push::notifications::Notifications;
use crate::security::{FirewallOptions, SecurityOptions};
pub use crate::sentinel::is_service_name;
use crate::service::Service;
use crate::session::InitialKeyspace;
pub use crate::shared::siblings::Siblings;
use crate::shared::{Shared, master_watcher};
use crate::{connection, listener, thrift};

pub(crate) mod credentials;

/// The configuration of a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GatewayConfig {
    /// The address to listen on. With port 0 the kernel picks a port; see `Gateway::local_addr`.
    pub listen: SocketAddr,
    /// Resource limits for clients.
    pub limits: Limits,
}

impl GatewayConfig {
    /// Creates a configuration with the default limits.
    pub fn new(listen: SocketAddr) -> GatewayConfig {
        GatewayConfig { listen, limits: Limits::default() }
    }
}

/// A running gateway. Dropping it closes all connections immediately. Use `stop` for a graceful
/// shutdown.
pub struct Gateway<S: Service = Node> {
    pub(crate) shared: Rc<Shared<S>>,
    registry: Rc<Registry<S>>,
    pub(crate) tasks: RefCell<Vec<Task<()>>>,
}

impl Gateway {
    /// Returns the size of each table of the node and the gateway; see `evenkeel_node::tables`.
    pub fn table_sizes(&self) -> BTreeMap<&'static str, usize> {
        let mut list = TableList::default();
        self.shared.service.add_to("", &mut list);
        self.shared.add_to("", &mut list);
        list.into_sizes()
    }
}

impl<S: Service> Gateway<S> {
    /// Binds the listen address and starts serving clients.
    ///
    /// # Errors
    /// The address cannot be bound. No tasks are started in that case.
    pub async fn start(service: Rc<S>, config: GatewayConfig) -> io::Result<Gateway<S>> {
        Gateway::start_with(service, config, SecurityOptions::default()).await
    }

    /// Like `start`, with security settings. They also apply to the listeners that are added later.
    ///
    /// # Errors
    /// See `start`.
    pub async fn start_with(
        service: Rc<S>,
        config: GatewayConfig,
        security: SecurityOptions,
    ) -> io::Result<Gateway<S>> {
        let listener = listener::bind(config.listen).await?;
        let listen = listener.local_addr()?;
        let registry = Rc::new(Registry::new(service.node().is_some()));
        let specs = registry.rows().iter().map(|row| row.spec).collect();
        let shared = Rc::new(Shared::new(service, listen, config.limits, security, specs));
        if let Some(node) = shared.service.node() {
            shared.clients.number_for_node(&node.status().id);
        }
        crate::telemetry::stats::report_to_peers(&shared);
        shared.broker().inspect(|broker| broker.listen(Rc::<Shared<S>>::downgrade(&shared)));
        let state = (Rc::clone(&shared), Rc::clone(&registry));
        let serve = move |client, stream| connection::serve(state.clone(), client, stream);
        let tasks = vec![
            listener::listen(Rc::clone(&shared), (Listener::Resp, listener), serve),
            listener::spawn_client_checks(Rc::clone(&shared)),
        ];
        Ok(Gateway { shared, registry, tasks: RefCell::new(tasks) })
    }

    /// Returns the address that the gateway listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.listen
    }

    /// Returns the number of connected clients.
    pub fn connection_count(&self) -> usize {
        self.shared.clients.len()
    }

    /// Sets the function from which `INFO` gets the process's resource usage. Until it is set,
    /// `INFO` reports zeros.
    pub fn report_process(&self, usage: fn() -> Usage) {
        self.shared.usage.set(usage);
    }

    /// Sets the keyspace in which RESP connections start. It need not exist yet. To cover the first
    /// connection, call this before the task that started the gateway yields.
    pub fn set_initial_keyspace(&self, name: &str) {
        let is_default = self.shared.service.keyspace_number(name) == Some(KEYSPACE_DEFAULT);
        let initial = InitialKeyspace { name: printable(name), user: None, database: 0 };
        self.shared.initial_keyspace.replace((!is_default).then(|| Rc::new(initial)));
    }

    /// Moves the sockets of later connections to these threads.
    pub fn use_io_threads(&self, threads: IoThreads) {
        self.shared.io_threads.replace(Rc::new(threads));
    }

    /// Selects the keyspace notifications, as `CONFIG SET notify-keyspace-events` does.
    pub fn set_notifications(&self, notifications: Notifications) {
        self.shared.settings.borrow_mut().notifications = notifications;
        self.shared.update_change_subscription();
    }

    /// Changes the limits of the running gateway, as `CONFIG SET` does.
    pub fn update_limits(&self, update: impl FnOnce(&mut Limits)) {
        update(&mut self.shared.settings.borrow_mut().limits);
    }

    /// Replaces the firewall's settings, and closes the connections from addresses that they exclude.
    pub fn update_firewall(&self, options: FirewallOptions) {
        let firewall = &self.shared.security.firewall;
        firewall.set_options(options);
        self.shared.clients.for_each(|client| {
            if !firewall.allows(client.listener, client.address.ip()) {
                client.close(crate::clients::CloseReason::Killed);
            }
        });
    }

    /// Sets the logger behind `/v1/log-level`, `/v1/events` and the metric of dropped lines.
    pub fn set_log_control(&self, control: Rc<dyn LogControl>) {
        self.shared.logs.set(control);
    }

    /// Sets the name of the global allocator that `INFO` reports. The default is `system`.
    pub fn report_allocator(&self, name: &'static str) {
        self.shared.run.allocator.set(name);
    }

    /// Sets the memory limit of the process, in bytes, that `INFO` reports. The default is 0.
    pub fn report_memory_limit(&self, bytes: u64) {
        self.shared.run.memory_limit.set(bytes);
    }

    /// Shuts down gracefully: stops accepting connections, waits up to `Limits::stop_wait_max` for
    /// the commands in flight to be answered, and closes every connection.
    pub async fn stop(&self) {
        // Stop the listener first, so that no new connection is accepted during the drain.
        let tasks = self.tasks.take();
        for task in &tasks {
            task.abort();
        }
        listener::drain(&self.shared).await;
        for task in tasks {
            let _aborted = task.await;
        }
    }
}

impl Gateway<Node> {
    /// Adds the listener for REST, gRPC, the metrics and the console. Returns its address.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub async fn listen_http(
        &self,
        address: SocketAddr,
        options: HttpOptions,
    ) -> io::Result<SocketAddr> {
        let listener = listener::bind(address).await?;
        let address = listener.local_addr()?;
        let server = http::Server::new(&self.shared, options);
        let serve = move |client, stream| Rc::clone(&server).serve(client, stream);
        let task = listener::listen(Rc::clone(&self.shared), (Listener::Http, listener), serve);
        self.tasks.borrow_mut().push(task);
        Ok(address)
    }

    /// Adds the RESP listener at which all nodes act as one standalone Redis. It has the security
    /// settings of the first one, and needs proxy mode. Returns its address.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub async fn listen_redis(&self, address: SocketAddr) -> io::Result<SocketAddr> {
        self.serve_redis(listener::bind(address).await?)
    }

    /// Like `listen_redis`, with a listener that may share its port with those of the siblings.
    ///
    /// # Errors
    /// Any error from the kernel. None is expected.
    pub fn serve_redis(&self, listener: TcpListener) -> io::Result<SocketAddr> {
        let address = listener.local_addr()?;
        let shared = Rc::clone(&self.shared);
        shared.redis_listen.set(Some(address));
        // Sentinel names a server once.
        if shared.siblings().is_none_or(|siblings| siblings.own_number() == 0) {
            let announced = AnnouncedAddress { host: None, port: address.port() };
            shared.service.announce_redis_port(announced);
        }

        self.tasks.borrow_mut().push(master_watcher::start(Rc::clone(&shared)));
        let registry = Rc::clone(&self.registry);
        let serve = move |client: Rc<Client>, stream| {
            let first = shared.initial_keyspace.borrow().clone().unwrap_or_default();
            client.first_database.replace(Some(first));
            connection::serve((Rc::clone(&shared), Rc::clone(&registry)), client, stream)
        };
        let task = listener::listen(Rc::clone(&self.shared), (Listener::Resp, listener), serve);
        self.tasks.borrow_mut().push(task);
        Ok(address)
    }

    /// Adds the listener for the clients of Sentinel. It has the security settings of the first one. Returns its address.
    ///
    /// # Errors
    /// The address cannot be bound, or `listen_redis` has not succeeded.
    pub async fn listen_sentinel(&self, address: SocketAddr) -> io::Result<SocketAddr> {
        if !self.has_redis_port() {
            return Err(io::Error::other("a sentinel needs a Redis port"));
        }
        let listener = listener::bind(address).await?;
        let address = listener.local_addr()?;
        self.shared.sentinel.port.set(Some(address.port()));
        let announced = AnnouncedAddress { host: None, port: address.port() };
        self.shared.service.announce_sentinel_port(announced);

        let state = (Rc::clone(&self.shared), Rc::new(Registry::for_sentinel()));
        let serve = move |client: Rc<Client>, stream| {
            client.is_on_sentinel_port.set(true);
            connection::serve(state.clone(), client, stream)
        };
        let task = listener::listen(Rc::clone(&self.shared), (Listener::Resp, listener), serve);
        self.tasks.borrow_mut().push(task);
        Ok(address)
    }

    /// Makes this the gateway of one of several members. Call it once, before the task that started the gateway yields.
    pub fn set_siblings(&self, siblings: Rc<dyn Siblings>) {
        assert!(self.shared.siblings.set(siblings).is_ok(), "a gateway has one server");
    }

    /// Returns the metrics of this gateway and its node, in the format of `/metrics`.
    pub fn metrics_text(&self) -> String {
        crate::telemetry::exposition::render(&self.shared)
    }

    /// Returns whether `listen_redis` has succeeded.
    pub fn has_redis_port(&self) -> bool {
        self.shared.redis_listen.get().is_some()
    }

    /// Replaces the addresses by which Sentinel names this node's listeners, if they are open.
    pub fn announce_addresses(&self, redis: Option<&Endpoint>, sentinel: Option<&Endpoint>) {
        if let Some(endpoint) = redis.filter(|_| self.has_redis_port()) {
            self.shared.service.announce_redis_port(endpoint.into());
        }
        if let Some(endpoint) = sentinel.filter(|_| self.shared.sentinel.port.get().is_some()) {
            self.shared.service.announce_sentinel_port(endpoint.into());
        }
    }

    /// Sets the service names that `SENTINEL MASTERS` lists.
    pub fn set_sentinel_names(&self, names: Vec<String>) {
        self.shared.sentinel.set_listed_names(names);
    }

    /// Adds the listener for Thrift. Returns its address.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub async fn listen_thrift(&self, address: SocketAddr) -> io::Result<SocketAddr> {
        let listener = listener::bind(address).await?;
        let address = listener.local_addr()?;
        let shared = Rc::clone(&self.shared);
        let serve = move |client, stream| thrift::serve(Rc::clone(&shared), client, stream);
        let task = listener::listen(Rc::clone(&self.shared), (Listener::Thrift, listener), serve);
        self.tasks.borrow_mut().push(task);
        Ok(address)
    }
}

impl<S: Service> Drop for Gateway<S> {
    fn drop(&mut self) {
        for task in self.tasks.borrow().iter() {
            task.abort();
        }
        self.shared.clients.for_each(|client| client.close(crate::clients::CloseReason::Killed));
    }
}

impl FirewallOptions {
    /// Looks up a command such as `FLUSHALL` or `CONFIG SET` for `disabled_commands`.
    pub fn command_name(text: &str) -> Option<&'static str> {
        let words: Vec<&str> = text.split([' ', '|']).filter(|word| !word.is_empty()).collect();
        let wanted = words.join("|");
        let registry = Registry::<Node>::new(true);
        let rows = registry.rows().iter().filter(|row| !row.is_stub());
        rows.map(|row| row.spec.name).find(|name| name.eq_ignore_ascii_case(&wanted))
    }
}
