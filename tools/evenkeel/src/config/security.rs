//! The security settings that members compare. Every node serves all data, so the weakest node's
//! settings apply to the whole cluster.

use super::{Config, keys};

/// The keys whose values are compared.
const VALUES: &[&str] = &[
    "auth.enabled",
    "auth.jwt.issuer",
    "auth.jwt.audience",
    "auth.jwt.user_claim",
    "auth.jwt.roles_claim",
    "auth.jwt.role_mappings",
    "tls.client_certificates",
    "tls.peer",
    "firewall.disabled_commands",
];

/// The keys whose values may depend on the machine. Only whether they are set is compared.
const SWITCHES: &[&str] = &["storage.encryption_key_file", "firewall.peer.allow"];

/// The settings of each client listener, which a node without that listener does not report.
const LISTENERS: [(&str, &str, &str); 3] = [
    ("resp", "tls.listeners: resp", "firewall.resp.allow"),
    ("http", "tls.listeners: http", "firewall.http.allow"),
    ("thrift", "tls.listeners: thrift", "firewall.thrift.allow"),
];

const UNSET: &str = "unset";

impl Config {
    pub(crate) fn security_settings(&self) -> Vec<(&'static str, String)> {
        let all = yaml_serde::to_value(self).unwrap_or_default();
        let value =
            |key: &str| describe(&serde_json::to_value(keys::get(&all, key)).unwrap_or_default());
        let switch = |is_set: bool| if is_set { "set" } else { UNSET }.to_owned();
        let mut settings = Vec::from_iter(VALUES.iter().map(|key| (*key, value(key))));
        settings.extend(SWITCHES.iter().map(|key| (*key, switch(value(key) != UNSET))));
        for (listener, tls, filter) in LISTENERS {
            if self.listen.addresses().iter().any(|(name, _)| *name == listener) {
                settings.push((tls, switch(self.tls.covers(listener))));
                settings.push((filter, switch(value(filter) != UNSET)));
            }
        }
        settings
    }
}

/// The order of a list does not matter.
fn describe(value: &serde_json::Value) -> String {
    use serde_json::Value;
    match value {
        Value::Null => UNSET.to_owned(),
        Value::Array(items) if items.is_empty() => UNSET.to_owned(),
        Value::Array(items) => {
            let mut items = Vec::from_iter(items.iter().map(describe));
            items.sort_unstable();
            items.join(", ")
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
