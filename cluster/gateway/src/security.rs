//! Decides who may connect, who a client is, and what it may do.
//!
//! **Invariant.** Every request of every protocol passes `Security::admit` and
//! `Security::authorize` before it reaches the node. Without a matching grant, it is denied.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_runtime::clock;

pub use self::credentials::AuthOptions;
use self::credentials::{Authenticator, key_id};
use self::firewall::{Address, Bucket, Firewall};
pub use self::firewall::{AddressFilter, FirewallOptions};
pub(crate) use self::roles::{Access, Permission, Principal};
use self::tls::Acceptors;
pub use self::tls::{ListenerTls, TlsOptions};
use crate::error::{ApiError, Code};
use crate::limits::LOGIN_TIME_MAX_US;
use crate::metrics::Counter;
use crate::protocol::{FrontEnd, Listener};
use crate::service::Service;

pub(crate) mod audit;
pub mod credentials;
pub(crate) mod firewall;
pub(crate) mod roles;
pub(crate) mod rules;
pub(crate) mod tls;

/// Why `SecurityOptions::is_protected` refuses a client.
pub(crate) const PROTECTED: &str = "this node has no authentication, so it serves only clients on \
    its own loopback address: set `auth.enabled`, or, if only trusted clients can reach its ports, set \
    `listen.exposed` to true (EVENKEEL_LISTEN_EXPOSED=true)";

/// The security settings of a gateway. The default lets every client do everything, in plain text.
#[derive(Default)]
pub struct SecurityOptions {
    /// TLS on the client listeners.
    pub tls: TlsOptions,
    /// Authentication.
    pub auth: AuthOptions,
    /// Address filters, rate limits and disabled commands.
    pub firewall: FirewallOptions,
    /// Only clients on a loopback address are served. The others are told how to allow them.
    pub is_protected: bool,
}

/// The reason why a request is refused. The text never has a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Denial {
    /// The client has presented no credential, or its credential is no longer valid.
    NotAuthenticated,
    /// The credential is not valid.
    WrongCredential(String),
    /// The credential cannot be checked yet.
    Unavailable(String),
    /// The principal lacks a permission, or the command is disabled.
    Forbidden(String),
    /// A rate limit is exceeded.
    RateLimited(String),
}

/// The number of refused connections and requests, by reason.
#[derive(Debug, Default)]
pub(crate) struct DenialCounters {
    /// Connections from an address that a filter excludes or that is over a limit.
    pub(crate) connection: Counter,
    pub(crate) unauthenticated: Counter,
    pub(crate) login_failed: Counter,
    pub(crate) forbidden: Counter,
    pub(crate) rate_limited: Counter,
}

/// The security state of one connection.
#[derive(Debug)]
pub(crate) struct Identity {
    listener: Listener,
    address: SocketAddr,
    /// The firewall's record of the client's IP address.
    source: RefCell<Option<Rc<Address>>>,
    login: RefCell<Option<Rc<Login>>>,
    /// Until when the connection may stay without a login, on the monotonic clock.
    deadline_us: std::cell::Cell<Option<u64>>,
}

/// A successful login.
pub(crate) struct Login {
    pub(crate) principal: Principal,
    /// Kept so that the login can be checked again when the credentials change.
    secret: Bytes,
    /// The value of `Authenticator::generation` at the last check.
    generation: u64,
    requests: Rc<Bucket>,
}

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) client: &'a Identity,
    pub(crate) front_end: FrontEnd,
    /// `None` if the client has not logged in.
    pub(crate) login: Option<&'a Login>,
}

/// The TLS settings, the firewall and the credentials of a gateway.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Security {
    pub(crate) tls: Acceptors,
    pub(crate) firewall: Firewall,
    pub(crate) authenticator: Authenticator,
    pub(crate) denials: DenialCounters,
    is_protected: bool,
}

impl Security {
    pub(crate) fn new(options: SecurityOptions) -> Security {
        Security {
            tls: Acceptors::new(options.tls),
            firewall: Firewall::new(options.firewall),
            authenticator: Authenticator::new(options.auth),
            denials: DenialCounters::default(),
            is_protected: options.is_protected,
        }
    }

    /// Returns false if no request can be refused.
    #[inline]
    pub(crate) fn checks_requests(&self) -> bool {
        self.authenticator.is_enabled() || self.firewall.checks_requests()
    }

    /// Applies the firewall to a new connection. Returns its identity, or `None` to refuse it.
    pub(crate) fn accept(&self, listener: Listener, address: SocketAddr) -> Option<Identity> {
        let now_us = clock::monotonic_us();
        match self.firewall.accept(listener, address.ip(), now_us) {
            Ok(record) => {
                let has_deadline = self.authenticator.is_enabled() || listener == Listener::Http;
                Some(Identity {
                    listener,
                    address,
                    source: RefCell::new(Some(record)),
                    login: RefCell::default(),
                    deadline_us: has_deadline.then_some(now_us + LOGIN_TIME_MAX_US).into(),
                })
            }
            Err(reason) => {
                self.record_refusal(listener, address, reason);
                None
            }
        }
    }

    /// Returns whether a connection must be refused with `PROTECTED`, and logs that.
    pub(crate) fn refuses_other_host(&self, listener: Listener, address: SocketAddr) -> bool {
        let is_refused = self.is_protected && !address.ip().to_canonical().is_loopback();
        if is_refused {
            self.record_refusal(listener, address, PROTECTED);
        }
        is_refused
    }

    fn record_refusal(&self, listener: Listener, address: SocketAddr, reason: &str) {
        self.denials.connection.add(1);
        if self.firewall.may_log_denial(clock::monotonic_us()) {
            audit::connection_refused(listener, address, reason);
        }
    }

    /// Checks an API key or a token, and makes it the connection's login. If the client names a
    /// user other than `default`, the credential must be that user's. A failure keeps the previous
    /// login.
    pub(crate) fn log_in(
        &self,
        client: &Identity,
        front_end: FrontEnd,
        user: Option<&[u8]>,
        secret: &[u8],
    ) -> Result<Rc<Login>, Denial> {
        let subject = Subject { client, front_end, login: None };
        let address = client.source.borrow().clone();
        let now_us = clock::monotonic_us();
        let address = address.unwrap_or_default();
        // An application may pass the contents of a file unchanged.
        let secret = secret.strip_prefix("\u{feff}".as_bytes()).unwrap_or(secret).trim_ascii();

        let too_many = || {
            let reason = "too many failed logins from this address: try again later";
            Err(self.deny(subject, "auth", Denial::RateLimited(reason.to_owned())))
        };
        if !self.firewall.may_try_login(&address, secret, now_us) {
            return too_many();
        }

        let login = self.check(Bytes::copy_from_slice(secret)).and_then(|login| match user {
            Some(user) if user != b"default" && user != login.principal.name.as_bytes() => {
                Err(Denial::WrongCredential("the credential belongs to another user".to_owned()))
            }
            _ if client.login().is_some_and(|it| it.principal.name == login.principal.name) => {
                Ok(login)
            }
            _ => self.firewall.check_user_connections(&login.requests).map(|()| login),
        });

        match login {
            Ok(login) => {
                self.firewall.record_login(&address, secret);
                audit::login(Subject { login: Some(&login), ..subject });
                client.login.replace(Some(Rc::clone(&login)));
                client.deadline_us.set(None);
                Ok(login)
            }
            Err(Denial::WrongCredential(_))
                if !self.firewall.record_failed_login(&address, secret, now_us) =>
            {
                too_many()
            }
            Err(denial) => Err(self.deny_with_key(subject, key_id(secret), "auth", denial)),
        }
    }

    /// Like `log_in`, for protocols that send the credential with every request.
    pub(crate) fn resume_or_log_in(
        &self,
        client: &Identity,
        front_end: FrontEnd,
        secret: &[u8],
    ) -> Result<Rc<Login>, Denial> {
        // A proxy may send the requests of several users on one connection.
        let is_same = |login: &Rc<Login>| {
            aws_lc_rs::constant_time::verify_slices_are_equal(&login.secret, secret).is_ok()
        };
        match client.login().filter(is_same) {
            Some(login) => Ok(login),
            None => self.log_in(client, front_end, None, secret),
        }
    }

    /// Returns whether the connection has no login and needs one.
    #[inline]
    pub(crate) fn must_log_in(&self, client: &Identity) -> bool {
        self.authenticator.is_enabled() && client.login.borrow().is_none()
    }

    /// Counts and logs a connection that ended in its TLS handshake.
    pub(crate) fn record_failed_handshake(&self, client: &Identity, error: &std::io::Error) {
        // Load balancers check a port by connecting and closing.
        if error.kind() == std::io::ErrorKind::InvalidData {
            let reason = format!("the TLS handshake failed: {error}");
            self.record_refusal(client.listener, client.address, &reason);
        }
    }

    /// Ends the connection's login.
    pub(crate) fn log_out(&self, client: &Identity) {
        if client.login.take().is_some() {
            client.restart_deadline();
        }
    }

    /// Ends a login that was revoked or has expired, and applies changed roles.
    pub(crate) fn review(&self, identity: &Identity, wall_ms: u64) {
        let Some(login) = identity.login() else { return };
        match self.renew(&login, wall_ms) {
            Ok(renewed) => drop(identity.login.replace(Some(renewed))),
            Err(denial) => {
                audit::login_ended(identity, &login, denial.reason());
                self.log_out(identity);
            }
        }
    }

    /// Checks a login again if it has expired or the credentials have changed since its last check.
    pub(crate) fn renew(&self, login: &Rc<Login>, wall_ms: u64) -> Result<Rc<Login>, Denial> {
        let has_expired = login.principal.expires_at_ms.is_some_and(|at_ms| at_ms <= wall_ms);
        if has_expired || login.generation != self.authenticator.generation() {
            return self.check(login.secret.clone());
        }
        Ok(Rc::clone(login))
    }

    /// Applies the rate limits and the list of disabled commands to a request. `command` is a name
    /// from the command table.
    #[inline]
    pub(crate) fn admit(&self, subject: Subject<'_>, command: &str) -> Result<(), Denial> {
        if !self.firewall.checks_requests() {
            return Ok(());
        }
        let address = subject.client.source.borrow();
        let principal = subject.login.map(|login| &*login.requests);
        self.firewall
            .admit(address.as_deref(), principal, command, clock::monotonic_us())
            .map_err(|denial| self.deny(subject, command, denial))
    }

    /// Decides whether the sender of `command` has an access. This is the only place that does.
    #[inline]
    pub(crate) fn authorize(
        &self,
        service: &impl Service,
        subject: Subject<'_>,
        command: &str,
        access: Access<'_>,
    ) -> Result<(), Denial> {
        if self.allows(service, subject.login, access) {
            return Ok(());
        }
        Err(self.deny_access(service, subject, command, access))
    }

    /// Like `authorize`, without counting or logging a denial. Use it to filter results.
    #[inline]
    pub(crate) fn allows(
        &self,
        service: &impl Service,
        login: Option<&Login>,
        access: Access<'_>,
    ) -> bool {
        match login {
            Some(login) => login.principal.allows(access, |name| service.keyspace_number(name)),
            None => !self.authenticator.is_enabled() || access == Access::Public,
        }
    }

    #[cold]
    fn deny_access(
        &self,
        service: &impl Service,
        subject: Subject<'_>,
        command: &str,
        access: Access<'_>,
    ) -> Denial {
        let name_of = |number: u8| {
            let found = service.keyspaces().into_iter().find(|it| it.number == number);
            found.map_or_else(|| number.to_string(), |keyspace| keyspace.name)
        };
        let denial = match subject.login {
            None => Denial::NotAuthenticated,
            Some(login) => Denial::Forbidden(format!(
                "user `{}` lacks {}",
                audit::quote(login.principal.name.as_bytes()),
                access.describe(name_of)
            )),
        };
        self.deny(subject, command, denial)
    }

    /// Counts and logs a denial.
    #[cold]
    pub(crate) fn deny(&self, subject: Subject<'_>, command: &str, denial: Denial) -> Denial {
        self.deny_with_key(subject, subject.login.and_then(Login::key_id), command, denial)
    }

    fn deny_with_key(
        &self,
        subject: Subject<'_>,
        key_id: Option<&str>,
        command: &str,
        denial: Denial,
    ) -> Denial {
        let counter = match denial {
            Denial::NotAuthenticated => &self.denials.unauthenticated,
            Denial::WrongCredential(_) | Denial::Unavailable(_) => &self.denials.login_failed,
            Denial::Forbidden(_) => &self.denials.forbidden,
            Denial::RateLimited(_) => &self.denials.rate_limited,
        };
        counter.add(1);
        if self.firewall.may_log_denial(clock::monotonic_us()) {
            audit::denial(subject, key_id, command, &denial);
        }
        denial
    }

    fn check(&self, secret: Bytes) -> Result<Rc<Login>, Denial> {
        let generation = self.authenticator.generation();
        let principal = self.authenticator.authenticate(&secret, clock::wall_ms())?;
        let requests = self.firewall.principal_bucket(&principal.name);
        Ok(Rc::new(Login { principal, secret, generation, requests }))
    }
}

impl Login {
    /// Returns the id of the API key, unless the credential is of another kind.
    fn key_id(&self) -> Option<&str> {
        key_id(&self.secret)
    }
}

impl Identity {
    pub(crate) fn new(listener: Listener, address: SocketAddr) -> Identity {
        let (source, login, deadline_us) = Default::default();
        Identity { listener, address, source, login, deadline_us }
    }

    /// Returns a copy with the login of one request. A proxy may send those of several users on one connection.
    pub(crate) fn with_login(&self, login: Option<Rc<Login>>) -> Identity {
        Identity {
            source: self.source.clone(),
            login: login.into(),
            ..Identity::new(self.listener, self.address)
        }
    }

    /// Returns whether the connection has not logged in in time.
    pub(crate) fn is_overdue(&self, now_us: u64) -> bool {
        self.deadline_us.get().is_some_and(|deadline_us| deadline_us < now_us)
    }

    /// Returns the connection's current login.
    #[inline]
    pub(crate) fn login(&self) -> Option<Rc<Login>> {
        self.login.borrow().clone()
    }

    /// Returns the name under which Redis commands show the connection's user.
    pub(crate) fn user_name(&self) -> String {
        self.login().map_or_else(|| "default".to_owned(), |login| login.principal.name.clone())
    }

    /// Gives the connection the full time to log in.
    pub(crate) fn restart_deadline(&self) {
        self.deadline_us.set(Some(clock::monotonic_us() + LOGIN_TIME_MAX_US));
    }

    /// Lets the connection stay without a login.
    pub(crate) fn clear_deadline(&self) {
        self.deadline_us.set(None);
    }
}

impl Denial {
    /// Returns the message for the client and the audit log.
    pub(crate) fn reason(&self) -> &str {
        match self {
            Denial::NotAuthenticated => "authentication is required: send an API key or a token",
            Denial::WrongCredential(reason)
            | Denial::Unavailable(reason)
            | Denial::Forbidden(reason)
            | Denial::RateLimited(reason) => reason,
        }
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Login").field("principal", &self.principal).finish_non_exhaustive()
    }
}

impl From<Denial> for ApiError {
    fn from(denial: Denial) -> ApiError {
        let code = match denial {
            Denial::NotAuthenticated | Denial::WrongCredential(_) => Code::Unauthenticated,
            Denial::Unavailable(_) => Code::Unavailable,
            Denial::Forbidden(_) => Code::PermissionDenied,
            Denial::RateLimited(_) => Code::RateLimited,
        };
        code.error(denial.reason())
    }
}
