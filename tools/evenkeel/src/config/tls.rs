//! The `tls` section.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Config, ConfigError, ensure, value};

const LISTENERS: [&str; 3] = ["resp", "http", "thrift"];

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tls {
    #[serde(deserialize_with = "value::optional_path")]
    pub cert_file: Option<PathBuf>,
    #[serde(deserialize_with = "value::optional_path")]
    pub key_file: Option<PathBuf>,
    #[serde(deserialize_with = "value::optional_path")]
    pub ca_file: Option<PathBuf>,
    #[serde(deserialize_with = "value::texts")]
    listeners: Vec<String>,
    pub client_certificates: ClientCertificates,
    pub peer: PeerMode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ClientCertificates {
    #[serde(alias = "no", alias = "false")]
    Off,
    Optional,
    #[serde(alias = "require")]
    Required,
}

/// The steps from plain text to mutual TLS between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PeerMode {
    #[serde(alias = "no", alias = "false")]
    Off,
    Accept,
    Prefer,
    #[serde(alias = "required")]
    Require,
}

impl Tls {
    /// Returns whether the client listener with this key in the `listen` section uses TLS.
    pub(crate) fn covers(&self, listener: &str) -> bool {
        self.cert_file.is_some()
            && self.listeners.iter().any(|name| name.eq_ignore_ascii_case(listener))
    }
}

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let tls = &config.tls;
    for name in &tls.listeners {
        ensure(LISTENERS.iter().any(|known| known.eq_ignore_ascii_case(name)), || {
            format!(
                "`{name}` in `tls.listeners` must be resp, http or thrift; gRPC uses the http \
                 listener, and `tls.peer` covers other nodes"
            )
        })?;
    }
    let verifies_clients = tls.client_certificates != ClientCertificates::Off;
    let settings = [
        ("peer", tls.peer != PeerMode::Off, true),
        ("client_certificates", verifies_clients, true),
        ("key_file", tls.key_file.is_some(), false),
        ("ca_file", tls.ca_file.is_some(), false),
    ];
    for (key, _, needs_ca) in settings.into_iter().filter(|(_, is_set, _)| *is_set) {
        ensure(tls.cert_file.is_some(), || {
            format!("`tls.{key}` needs `tls.cert_file`; `evenkeel certs` creates certificates")
        })?;
        ensure(!needs_ca || tls.ca_file.is_some(), || {
            format!("`tls.{key}` needs `tls.ca_file`, which verifies the certificates of others")
        })?;
    }
    ensure(!verifies_clients || !tls.listeners.is_empty(), || {
        "`tls.client_certificates` has no effect, because `tls.listeners` is empty".to_owned()
    })
}
