//! The `firewall` section.

use std::net::IpAddr;

use evenkeel_gateway::security::{AddressFilter, FirewallOptions};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{ConfigError, value};

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Firewall {
    resp: Filter,
    http: Filter,
    thrift: Filter,
    peer: Filter,
    address_connection_count_max: usize,
    address_connection_rate_max: u32,
    address_request_rate_max: u32,
    user_connection_count_max: usize,
    user_request_rate_max: u32,
    login_failure_rate_max: u32,
    #[serde(deserialize_with = "value::texts")]
    disabled_commands: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Filter {
    #[serde(deserialize_with = "value::texts")]
    allow: Vec<String>,
    #[serde(deserialize_with = "value::texts")]
    deny: Vec<String>,
}

impl Firewall {
    /// Returns the settings for the client listeners.
    pub(crate) fn options(&self) -> Result<FirewallOptions, ConfigError> {
        let mut options = FirewallOptions {
            resp: self.resp.parse("resp")?,
            http: self.http.parse("http")?,
            thrift: self.thrift.parse("thrift")?,
            address_connection_count_max: self.address_connection_count_max,
            address_connection_rate_max: self.address_connection_rate_max,
            address_request_rate_max: self.address_request_rate_max,
            user_connection_count_max: self.user_connection_count_max,
            user_request_rate_max: self.user_request_rate_max,
            login_failure_rate_max: self.login_failure_rate_max,
            ..FirewallOptions::default()
        };
        for text in &self.disabled_commands {
            options.disabled_commands.push(FirewallOptions::command_name(text).ok_or_else(
                || {
                    ConfigError::Invalid(format!(
                        "`{text}` in `firewall.disabled_commands` is not a command: see \
                     docs/reference/commands.md"
                    ))
                },
            )?);
        }
        Ok(options)
    }

    /// Returns the filter of the listener for other nodes.
    pub(crate) fn peer_filter(&self) -> Result<AddressFilter, ConfigError> {
        self.peer.parse("peer")
    }
}

impl Filter {
    fn parse(&self, listener: &str) -> Result<AddressFilter, ConfigError> {
        let blocks = |name: &str, list: &[String]| -> Result<Vec<IpNet>, ConfigError> {
            let block = |text: &str| {
                text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).map_err(|_| {
                    ConfigError::Invalid(format!(
                        "`{text}` in `firewall.{listener}.{name}` must be an IP address or a CIDR \
                         block such as 10.0.0.0/8"
                    ))
                })
            };
            list.iter().map(|text| block(text)).collect()
        };
        Ok(AddressFilter {
            allow: blocks("allow", &self.allow)?,
            deny: blocks("deny", &self.deny)?,
        })
    }
}
