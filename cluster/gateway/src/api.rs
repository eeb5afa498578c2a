//! The typed API under REST, gRPC and Thrift. Those modules only decode requests and encode
//! results.
//!
//! A protocol gets a [`Caller`] for each request and calls one of its methods. Every method goes
//! through [`Caller::call`], which applies the firewall and the deadline and records the request.
//!
//! **Invariant.** An operation gets the node only from [`Call::authorize`]. Each check applies the
//! caller's current grants, however long its request has waited.
//!
//! tonic and axum need handlers that are `Send`, and the node is not. Everything runs on one
//! thread, which `SendWrapper` checks at run time.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_node::api::{Consistency, PipelineOrder};
use evenkeel_node::node::Node;
use evenkeel_runtime::{clock, timeout};
use send_wrapper::SendWrapper;

use crate::clients::Client;
pub(crate) use crate::error::{ApiError, Code, Result};
use crate::metrics::requests::{Class, RequestRecord};
use crate::protocol::FrontEnd;
use crate::security::{Access, Denial, Login, Permission, Subject, audit};
use crate::shared::Shared;
use crate::slowlog;

pub(crate) mod admin;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod elements;
pub(crate) mod hot_keys;
pub(crate) mod keyspaces;
pub(crate) mod kv;
pub(crate) mod leases;
pub(crate) mod logs;
pub(crate) mod memory;
pub(crate) mod metadata;
pub(crate) mod rebalancer;
pub(crate) mod scan;

/// The sender and the options of one request.
#[derive(Clone)]
pub(crate) struct Caller {
    origin: SendWrapper<Rc<Origin>>,
    /// When the client stops waiting, on the monotonic clock.
    deadline_us: Option<u64>,
    consistency: Option<Consistency>,
}

struct Origin {
    shared: Rc<Shared<Node>>,
    client: Rc<Client>,
    front_end: FrontEnd,
    /// The login, or the reason why the request's credential was refused.
    login: RefCell<std::result::Result<Option<Rc<Login>>, Denial>>,
}

/// The description of an operation for the firewall, the audit log and the metrics.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Operation {
    /// The name of the equivalent RESP command, such as `set` or `evenkeel|drain`.
    pub(crate) name: &'static str,
    pub(crate) class: Class,
}

/// A running operation.
pub(crate) struct Call {
    origin: Rc<Origin>,
    operation: Operation,
    consistency: Option<Consistency>,
    /// The number of the keyspace that the operation has looked up.
    keyspace: Cell<Option<u8>>,
    /// The key or the argument that the slow log shows.
    argument: Cell<Bytes>,
}

impl Caller {
    /// Creates the caller of a request that carries its own credential, or none.
    pub(crate) fn with_credential(
        shared: &Rc<Shared<Node>>,
        client: &Rc<Client>,
        front_end: FrontEnd,
        credential: Option<&[u8]>,
    ) -> Caller {
        let security = &shared.security;
        let credential = credential.filter(|_| security.authenticator.is_enabled());
        let login =
            credential.map(|secret| security.resume_or_log_in(&client.identity, front_end, secret));
        Caller::new(shared, client, front_end, login.transpose())
    }

    /// Creates the caller of a request that runs under its connection's login.
    pub(crate) fn of_connection(
        shared: &Rc<Shared<Node>>,
        client: &Rc<Client>,
        front_end: FrontEnd,
    ) -> Caller {
        Caller::new(shared, client, front_end, Ok(client.identity.login()))
    }

    /// Fails the request if it has not finished after `duration`.
    pub(crate) fn with_timeout(self, duration: Duration) -> Caller {
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        Caller { deadline_us: Some(clock::monotonic_us().saturating_add(us)), ..self }
    }

    /// Overrides the consistency level of a multi-master keyspace. Other keyspaces ignore it.
    pub(crate) fn with_consistency(self, consistency: Option<Consistency>) -> Caller {
        Caller { consistency, ..self }
    }

    /// Succeeds if the caller has logged in or authentication is off. Use it to refuse a request
    /// before its input is read or validated.
    pub(crate) fn check_login(&self) -> Result<()> {
        let shared = &self.origin.shared;
        let login = self.origin.login();
        let subject = self.origin.subject(login.as_ref().ok().and_then(Option::as_deref));
        if !self.is_authenticated() {
            // `Call::admit` counts the requests that get further.
            shared.security.admit(subject, "request")?;
        }
        login.as_ref().map_err(Denial::clone)?;
        Ok(shared.security.authorize(
            &*shared.service,
            subject,
            "request",
            Access::Authenticated,
        )?)
    }

    /// Returns whether `check_login` would succeed, without counting a denial.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.origin.allows(Access::Authenticated)
    }

    /// Returns whether the caller's connection is being closed, as at shutdown. Streams end then.
    pub(crate) fn is_closing(&self) -> bool {
        self.origin.client.close_reason().is_some()
    }

    /// Returns the gateway's state without any check. Only the probes, which are public, use it.
    pub(crate) fn shared(&self) -> &Rc<Shared<Node>> {
        &self.origin.shared
    }

    /// Runs an operation for this caller.
    pub(crate) fn call<T, F>(
        &self,
        operation: Operation,
        work: F,
    ) -> impl Future<Output = Result<T>> + Send + use<T, F>
    where
        F: AsyncFnOnce(&Call) -> Result<T>,
    {
        let call = Call {
            origin: Rc::clone(&self.origin),
            operation,
            consistency: self.consistency,
            keyspace: Cell::new(None),
            argument: Cell::default(),
        };
        let deadline_us = self.deadline_us;
        SendWrapper::new(async move {
            let started_us = clock::monotonic_us();
            let result = match call.admit() {
                Ok(()) => call.run(deadline_us, started_us, work).await,
                Err(error) => Err(error),
            };
            let result = result.map_err(|it| if call.changes_state() { it } else { it.for_read() });
            call.record(clock::monotonic_us().saturating_sub(started_us), result.as_ref().err());
            result
        })
    }

    fn new(
        shared: &Rc<Shared<Node>>,
        client: &Rc<Client>,
        front_end: FrontEnd,
        login: std::result::Result<Option<Rc<Login>>, Denial>,
    ) -> Caller {
        let shared = Rc::clone(shared);
        let client = Rc::clone(client);
        let login = RefCell::new(login);
        let origin = SendWrapper::new(Rc::new(Origin { shared, client, front_end, login }));
        Caller { origin, deadline_us: None, consistency: None }
    }
}

impl Call {
    /// Checks an access, and returns the node if the caller has it.
    pub(crate) fn authorize(&self, access: Access<'_>) -> Result<&Rc<Node>> {
        let Shared { security, service, .. } = &*self.origin.shared;
        let login = self.login();
        let subject = self.origin.subject(login.as_deref());
        security.authorize(&**service, subject, self.operation.name, access)?;
        Ok(service)
    }

    /// Checks that the caller is an admin of the cluster or of one keyspace, and writes the action
    /// and its arguments to the audit log.
    pub(crate) fn authorize_admin(
        &self,
        keyspace: Option<u8>,
        arguments: &[&str],
    ) -> Result<&Rc<Node>> {
        let node = self.authorize(match keyspace {
            Some(keyspace) => Access::Keyspace(Permission::Admin, keyspace),
            None => Access::Cluster(Permission::Admin),
        })?;
        let arguments = arguments.iter().map(|argument| argument.as_bytes());
        let login = self.login();
        audit::admin_action(self.origin.subject(login.as_deref()), self.operation.name, arguments);
        Ok(node)
    }

    /// Returns whether the caller has an access. Use it to filter results.
    pub(crate) fn allows(&self, access: Access<'_>) -> bool {
        self.origin.allows(access)
    }

    /// Returns the caller's login, or `None` if it has ended or authentication is off.
    pub(crate) fn login(&self) -> Option<Rc<Login>> {
        self.origin.login().ok().flatten()
    }

    /// Applies the firewall to the operation, or to a command that is a part of it.
    fn admit_command(&self, name: &str) -> Result<()> {
        let login = self.origin.login()?;
        Ok(self.origin.shared.security.admit(self.origin.subject(login.as_deref()), name)?)
    }

    /// Returns the gateway's state. Call `authorize` first.
    pub(crate) fn shared(&self) -> &Rc<Shared<Node>> {
        &self.origin.shared
    }

    /// Looks up a keyspace by its name or number. The empty name means `default`.
    pub(crate) fn keyspace(&self, name: &str) -> Result<u8> {
        let node = &self.origin.shared.service;
        let number = match name {
            "" => Some(evenkeel_node::api::KEYSPACE_DEFAULT),
            _ => node.keyspace_number(name).or_else(|| name.parse().ok()),
        };
        self.keyspace.set(number.filter(|number| node.has_keyspace(*number)));
        self.keyspace.get().ok_or_else(|| {
            Code::KeyspaceNotFound.error(format!(
                "there is no keyspace `{}`: see `evenkeel keyspace list`",
                audit::quote(name.as_bytes())
            ))
        })
    }

    /// Returns a new pipeline order. Commands that share it execute in the order of their start.
    pub(crate) fn order(&self) -> PipelineOrder {
        let order = PipelineOrder::default();
        order.set_consistency(self.consistency);
        order.set_never_redirects();
        order
    }

    /// Returns a client that is not registered, and has the caller's current login.
    pub(crate) fn as_client(&self) -> std::result::Result<Client, Denial> {
        let Origin { shared, client, .. } = &*self.origin;
        Ok(Client {
            listener: client.listener,
            identity: client.identity.with_login(self.origin.login()?),
            ..Client::new(client.id, client.address, shared.listen, clock::monotonic_us())
        })
    }

    /// Passes an authorized operation on a key to `MONITOR` and to the sample of keys.
    pub(crate) fn observe(&self, operation: Operation, keyspace: u8, key: &[u8]) {
        let Origin { shared, client, .. } = &*self.origin;
        if shared.traffic.samples.is_due() {
            shared.sample(keyspace, [key].into_iter(), operation.class == Class::Write);
        }
        if shared.traffic.is_monitored() {
            shared.report_command(client, keyspace, [operation.name.as_bytes(), key].into_iter());
        }
    }

    pub(crate) fn set_argument(&self, argument: Bytes) {
        self.argument.set(argument);
    }

    fn admit(&self) -> Result<()> {
        let Origin { shared, client, .. } = &*self.origin;
        shared.metrics.commands_processed.add(1);
        client.command_count.set(client.command_count.get() + 1);
        client.last_command.set(self.operation.name);
        self.admit_command(self.operation.name)?;
        self.authorize(Access::Authenticated).map(drop)
    }

    async fn run<T>(
        &self,
        deadline_us: Option<u64>,
        now_us: u64,
        work: impl AsyncFnOnce(&Call) -> Result<T>,
    ) -> Result<T> {
        let Some(deadline_us) = deadline_us else { return work(self).await };
        if deadline_us <= now_us {
            return Err(
                Code::DeadlineExceeded.error("the deadline passed before the request started")
            );
        }
        let result = timeout(Duration::from_micros(deadline_us - now_us), work(self)).await;
        result.unwrap_or_else(|_| Err(ApiError::deadline_passed()))
    }

    fn changes_state(&self) -> bool {
        matches!(self.operation.class, Class::Write | Class::Admin)
    }

    fn record(&self, duration_us: u64, error: Option<&ApiError>) {
        let Origin { shared, client, front_end, .. } = &*self.origin;
        shared.requests.record(&RequestRecord {
            front_end: *front_end,
            class: self.operation.class,
            keyspace: self.keyspace.get(),
            duration_us,
            error: error.map(|error| error.code),
        });
        if shared.is_slow(duration_us) {
            let argument = self.argument.take();
            let words = [self.operation.name.as_bytes(), &argument];
            let count = if argument.is_empty() { 1 } else { 2 };
            shared.record_slow(
                duration_us,
                slowlog::shorten(words.into_iter().take(count)),
                0,
                client,
            );
        }
    }
}

impl Origin {
    /// Returns the login, after applying revocations, its expiry and changes of its roles.
    fn login(&self) -> std::result::Result<Option<Rc<Login>>, Denial> {
        let mut login = self.login.borrow_mut();
        if let Ok(Some(current)) = &*login {
            *login = self.shared.security.renew(current, clock::wall_ms()).map(Some);
        }
        login.clone()
    }

    fn subject<'a>(&'a self, login: Option<&'a Login>) -> Subject<'a> {
        Subject { client: &self.client.identity, front_end: self.front_end, login }
    }

    fn allows(&self, access: Access<'_>) -> bool {
        let login = self.login().ok().flatten();
        self.shared.security.allows(&*self.shared.service, login.as_deref(), access)
    }
}
