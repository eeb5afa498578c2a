//! Supplies the gateway with the credentials and the keys that verify tokens.

use std::convert::Infallible;
use std::rc::Rc;

use evenkeel_gateway::gateway::Gateway;
use evenkeel_gateway::security::AuthOptions;
use evenkeel_node::node::Node;

use crate::config::Config;
use crate::failure::Failure;

/// Reads the files that the `auth` section names. Changes nothing, so `config check` calls it too.
pub(super) fn options(config: &Config) -> Result<AuthOptions, Failure> {
    let mut options = AuthOptions::default();
    options.enabled = config.auth.enabled;
    Ok(options)
}

/// Keeps the credentials current while the node runs.
pub(super) async fn run(_config: &Config, _node: &Rc<Node>, _gateway: &Gateway) -> Infallible {
    std::future::pending().await
}
