//! The `tls` section.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Config, ConfigError, value};

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tls {
    #[serde(deserialize_with = "value::optional_path")]
    pub cert_file: Option<PathBuf>,
}

pub(super) fn check(_config: &Config) -> Result<(), ConfigError> {
    Ok(())
}
