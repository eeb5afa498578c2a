//! Reports the certificates in use that expire soon, as the condition `certificate_expiring`.

use std::time::Duration;

use evenkeel_node::node::Node;
use evenkeel_runtime::sleep;
use evenkeel_runtime::tls::CertificateInfo;

use super::blocking::on_thread;
use super::tls::{Certificates, expiry_warning};
use crate::certs::read_pem;
use crate::config::Config;

const INTERVAL: Duration = Duration::from_secs(1);
/// The CA files of the node's own requests are read once in this many intervals. They can be large.
const READ_INTERVAL_COUNT: usize = 60;

pub(super) async fn report(config: &Config, listeners: &Certificates, node: &Node) -> ! {
    loop {
        let owned = config.clone();
        let outbound = on_thread(move || outbound_warnings(&owned)).await;
        for _ in 0..READ_INTERVAL_COUNT {
            node.set_certificate_warnings(
                &[listeners.expiry_warnings(), outbound.clone()].concat(),
            );
            sleep(INTERVAL).await;
        }
    }
}

/// Checks the CAs with which the node verifies other servers. Which CA of a bundle a server uses is
/// unknown, so the one that expires last counts.
pub(super) fn outbound_warnings(config: &Config) -> Vec<String> {
    let files = [
        ("auth.jwt.jwks_ca_file", &config.auth.jwt.jwks_ca_file),
        ("log.otlp.ca_file", &config.log.otlp.ca_file),
    ];
    let warnings = files.into_iter().filter_map(|(key, path)| {
        let all = CertificateInfo::from_pem(read_pem(path.as_ref()?).ok()?.as_bytes()).ok()?;
        expiry_warning(key, all.iter().max_by_key(|info| info.not_after)?)
    });
    warnings.collect()
}
