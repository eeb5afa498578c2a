//! Address filters, rate limits and disabled commands. All limits apply to each node separately.
//!
//! **Invariant.** The table of addresses is bounded. When it is full, new addresses share one
//! record.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::rc::Rc;

use aws_lc_rs::digest::{SHA256, digest};
use ipnet::IpNet;

use super::Denial;
use super::credentials::key_id;
use crate::protocol::Listener;

const SECOND_US: u64 = 1_000_000;
const MINUTE_US: u64 = 60 * SECOND_US;
/// Maximum number of addresses with a record of their own.
const ADDRESS_COUNT_MAX: usize = 65_536;
/// How long the record of an address without connections is kept.
const ADDRESS_RETENTION_US: u64 = 10 * MINUTE_US;
/// Number of accepted credentials, and of failed ones, that are remembered for each address.
const KNOWN_SECRET_COUNT_MAX: usize = 16;
/// The start of a JSON object in Base64.
const TOKEN_PREFIX: &[u8] = b"eyJ";
/// Maximum number of denials per second in the audit log. The metrics count all of them.
const LOGGED_DENIALS_PER_S: u32 = 100;

/// Commands that the request rates do not refuse. The commands behind them in a pipeline could
/// still pass, and would run in another keyspace, at another level or outside their transaction.
const UNLIMITED: [&str; 6] = ["select", "multi", "consistency", "readwrite", "unwatch", "reset"];

/// The settings of the firewall. A limit of 0 means no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FirewallOptions {
    /// The addresses that may connect to the RESP listener.
    pub resp: AddressFilter,
    /// The addresses that may connect to the HTTP listener.
    pub http: AddressFilter,
    /// The addresses that may connect to the Thrift listener.
    pub thrift: AddressFilter,
    /// Maximum number of open connections from one address.
    pub address_connection_count_max: usize,
    /// Maximum number of new connections per second from one address.
    pub address_connection_rate_max: u32,
    /// Maximum number of requests per second from one address.
    pub address_request_rate_max: u32,
    /// Maximum number of logged-in connections of one user.
    pub user_connection_count_max: usize,
    /// Maximum number of requests per second of one user.
    pub user_request_rate_max: u32,
    /// Maximum number of failed logins per minute from one address.
    pub login_failure_rate_max: u32,
    /// Commands that nobody may run, as [`FirewallOptions::command_name`] returns them.
    pub disabled_commands: Vec<&'static str>,
}

/// Lists of CIDR blocks. An address passes if no `deny` block has it, and `allow` is empty or one
/// of its blocks has it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressFilter {
    /// The blocks that may connect.
    pub allow: Vec<IpNet>,
    /// The blocks that may not connect.
    pub deny: Vec<IpNet>,
}

/// A rate limit that allows a burst of one period's events (the generic cell rate algorithm).
#[derive(Debug, Default)]
pub(crate) struct Bucket {
    /// When all events so far will be paid for, in nanoseconds on the monotonic clock.
    paid_at_ns: Cell<u64>,
}

/// What the firewall knows about an IPv4 address or an IPv6 /64 network. Each open connection holds
/// a reference.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct Address {
    connected_us: Cell<u64>,
    connections: Bucket,
    requests: Bucket,
    failed_logins: Bucket,
    /// The failed API keys and tokens beyond that limit. They cannot be guessed, so this allows as
    /// many per second, and only bounds the work of checking them.
    excess_failures: Bucket,
    /// Hashes of the credentials that failed. Repeating one is no further guess.
    failed_secrets: RefCell<VecDeque<[u8; 32]>>,
    /// Bounds the work of checking those again, per second.
    repeated_failures: Bucket,
    /// Hashes of the credentials that were accepted from this address. They are exempt from the
    /// limit on failed logins, so that one misconfigured client does not lock out the others.
    known_secrets: RefCell<VecDeque<[u8; 32]>>,
}

/// The firewall's settings and counters.
#[derive(Debug, evenkeel_derive::Tables)]
pub(crate) struct Firewall {
    options: RefCell<FirewallOptions>,
    checks_requests: Cell<bool>,
    addresses: RefCell<BTreeMap<IpAddr, Rc<Address>>>,
    overflow: Rc<Address>,
    /// The request limit of each user. Each login holds a reference.
    users: RefCell<BTreeMap<String, Rc<Bucket>>>,
    logged_denials: Bucket,
    pruned_us: Cell<u64>,
}

impl AddressFilter {
    /// Returns whether an address may connect.
    pub fn allows(&self, address: IpAddr) -> bool {
        let has =
            |block: &IpNet| block.contains(&address) || block.contains(&address.to_canonical());
        !self.deny.iter().any(has) && (self.allow.is_empty() || self.allow.iter().any(has))
    }
}

impl Firewall {
    pub(super) fn new(options: FirewallOptions) -> Firewall {
        let firewall = Firewall {
            options: RefCell::default(),
            checks_requests: Cell::new(false),
            addresses: RefCell::default(),
            overflow: Rc::default(),
            users: RefCell::default(),
            logged_denials: Bucket::default(),
            pruned_us: Cell::new(0),
        };
        firewall.set_options(options);
        firewall
    }

    pub(crate) fn set_options(&self, options: FirewallOptions) {
        let has_rate = options.address_request_rate_max != 0 || options.user_request_rate_max != 0;
        self.checks_requests.set(has_rate || !options.disabled_commands.is_empty());
        self.options.replace(options);
    }

    #[inline]
    pub(super) fn checks_requests(&self) -> bool {
        self.checks_requests.get()
    }

    /// Returns whether the filter of a listener lets an address connect.
    pub(crate) fn allows(&self, listener: Listener, ip: IpAddr) -> bool {
        let options = self.options.borrow();
        match listener {
            Listener::Resp => options.resp.allows(ip),
            Listener::Http => options.http.allows(ip),
            Listener::Thrift => options.thrift.allows(ip),
        }
    }

    /// Returns the record that a new connection must hold, or the reason to refuse it.
    pub(super) fn accept(
        &self,
        listener: Listener,
        ip: IpAddr,
        now_us: u64,
    ) -> Result<Rc<Address>, &'static str> {
        if !self.allows(listener, ip) {
            return Err("the address is not allowed on this listener");
        }
        let address = self.address(ip);
        let options = self.options.borrow();
        address.connected_us.set(now_us);
        if exceeds(&address, options.address_connection_count_max) {
            Err("`firewall.address_connection_count_max` is exceeded")
        } else if !address.connections.take(options.address_connection_rate_max, SECOND_US, now_us)
        {
            Err("`firewall.address_connection_rate_max` is exceeded")
        } else {
            Ok(address)
        }
    }

    /// Counts a request against the limits of its address and its user.
    pub(super) fn admit(
        &self,
        address: Option<&Address>,
        user: Option<&Bucket>,
        command: &str,
        now_us: u64,
    ) -> Result<(), Denial> {
        let options = self.options.borrow();
        let limits = [
            (address.map(|it| &it.requests), options.address_request_rate_max, "address"),
            (user, options.user_request_rate_max, "user"),
        ];
        for (bucket, rate, whose) in limits.into_iter().filter(|_| !UNLIMITED.contains(&command)) {
            if bucket.is_some_and(|bucket| !bucket.take(rate, SECOND_US, now_us)) {
                return Err(Denial::RateLimited(format!(
                    "more than {rate} requests per second from this {whose} \
                     (`firewall.{whose}_request_rate_max`); nothing was changed"
                )));
            }
        }
        match self.disabled_as(command) {
            Some(name) => Err(Denial::Forbidden(format!(
                "`{}` is disabled on this node (`firewall.disabled_commands`)",
                name.to_uppercase().replace('|', " ")
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn disabled_commands(&self) -> Vec<String> {
        self.options.borrow().disabled_commands.iter().copied().map(String::from).collect()
    }

    /// Returns the entry of `disabled_commands` that covers a command.
    pub(crate) fn disabled_as(&self, command: &str) -> Option<&'static str> {
        let covers = |name: &&&str| {
            command
                .strip_prefix(**name)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        };
        self.options.borrow().disabled_commands.iter().find(covers).copied()
    }

    /// Returns false if the address has failed too often to have this credential checked.
    pub(super) fn may_try_login(&self, address: &Address, secret: &[u8], now_us: u64) -> bool {
        let rate = self.options.borrow().login_failure_rate_max;
        if address.known_secrets.borrow().contains(&hash(secret)) {
            return true;
        } else if address.failed_secrets.borrow().contains(&hash(secret)) {
            return address.repeated_failures.take(rate, SECOND_US, now_us);
        }
        let is_generated = key_id(secret).is_some() || secret.starts_with(TOKEN_PREFIX);
        address.failed_logins.has_room(rate, MINUTE_US, now_us)
            || is_generated && address.excess_failures.has_room(rate, SECOND_US, now_us)
    }

    pub(super) fn record_login(&self, address: &Address, secret: &[u8]) {
        remember(&address.known_secrets, secret);
    }

    /// Returns false if the failure exceeds the limit.
    pub(super) fn record_failed_login(
        &self,
        address: &Address,
        secret: &[u8],
        now_us: u64,
    ) -> bool {
        let rate = self.options.borrow().login_failure_rate_max;
        // A revoked or expired credential that was accepted earlier is not a guess.
        let is_allowed = address.known_secrets.borrow().contains(&hash(secret))
            || remember(&address.failed_secrets, secret)
            || address.failed_logins.take(rate, MINUTE_US, now_us);
        if !is_allowed {
            address.excess_failures.take(rate, SECOND_US, now_us);
        }
        is_allowed
    }

    /// Returns the request limit that the logins of a user share.
    pub(super) fn principal_bucket(&self, name: &str) -> Rc<Bucket> {
        Rc::clone(self.users.borrow_mut().entry(name.to_owned()).or_default())
    }

    /// Checks a new login's reference to its user's bucket against the user's connection limit.
    pub(super) fn check_user_connections(&self, bucket: &Rc<Bucket>) -> Result<(), Denial> {
        let max = self.options.borrow().user_connection_count_max;
        if exceeds(bucket, max) {
            return Err(Denial::RateLimited(format!(
                "this user already has {max} connections (`firewall.user_connection_count_max`)"
            )));
        }
        Ok(())
    }

    pub(super) fn may_log_denial(&self, now_us: u64) -> bool {
        self.logged_denials.take(LOGGED_DENIALS_PER_S, SECOND_US, now_us)
    }

    /// Removes the records that no longer affect a limit. Does nothing most of the time.
    pub(crate) fn prune(&self, now_us: u64) {
        if now_us < self.pruned_us.get() + 10 * SECOND_US {
            return;
        }
        self.pruned_us.set(now_us);
        self.addresses.borrow_mut().retain(|_, address| {
            if 1 < Rc::strong_count(address) {
                address.connected_us.set(now_us);
            }
            now_us < address.connected_us.get() + ADDRESS_RETENTION_US
        });
        self.users.borrow_mut().retain(|_, bucket| {
            1 < Rc::strong_count(bucket) || now_us * 1000 < bucket.paid_at_ns.get()
        });
    }

    fn address(&self, ip: IpAddr) -> Rc<Address> {
        // One machine usually controls a whole IPv6 /64 network.
        let key = match ip.to_canonical() {
            IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
            ip => ip,
        };
        let mut addresses = self.addresses.borrow_mut();
        if ADDRESS_COUNT_MAX <= addresses.len() && !addresses.contains_key(&key) {
            return Rc::clone(&self.overflow);
        }
        Rc::clone(addresses.entry(key).or_default())
    }
}

impl Bucket {
    /// Counts an event. Returns false, and counts nothing, if it exceeds `rate` events per period.
    fn take(&self, rate: u32, period_us: u64, now_us: u64) -> bool {
        let has_room = self.has_room(rate, period_us, now_us);
        if has_room && rate != 0 {
            self.paid_at_ns.set(self.paid_after_next_ns(rate, period_us, now_us));
        }
        has_room
    }

    fn has_room(&self, rate: u32, period_us: u64, now_us: u64) -> bool {
        rate == 0 || self.paid_after_next_ns(rate, period_us, now_us) <= (now_us + period_us) * 1000
    }

    fn paid_after_next_ns(&self, rate: u32, period_us: u64, now_us: u64) -> u64 {
        self.paid_at_ns.get().max(now_us * 1000) + period_us * 1000 / u64::from(rate)
    }
}

/// Returns whether a record has more than `max` holders besides its table.
fn exceeds<T>(record: &Rc<T>, max: usize) -> bool {
    max != 0 && max < Rc::strong_count(record) - 1
}

/// Makes a secret the latest of a list. Returns whether the list had it.
fn remember(list: &RefCell<VecDeque<[u8; 32]>>, secret: &[u8]) -> bool {
    let hash = hash(secret);
    let mut list = list.borrow_mut();
    let was_listed = list.contains(&hash);
    list.retain(|other| *other != hash);
    list.push_front(hash);
    list.truncate(KNOWN_SECRET_COUNT_MAX);
    was_listed
}

fn hash(secret: &[u8]) -> [u8; 32] {
    digest(&SHA256, secret).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests;
