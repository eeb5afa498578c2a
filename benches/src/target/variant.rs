//! A target together with the way in which the load reaches it, such as `cluster+grpc+tls`.

use std::fmt::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::str::FromStr;

use clap::ValueEnum;

use super::{Kind, ServerArguments, Target, loopback};
use crate::error::BenchError;
use crate::load::Protocol;
use crate::security::{self, Security};

/// The nodes' HTTP ports follow their RESP ports at this distance, within the target's port range.
const HTTP_PORT_OFFSET: u16 = 3;

/// A server configuration and its options.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Variant {
    pub kind: Kind,
    pub grpc: bool,
    pub tls: bool,
    pub auth: bool,
    pub threads: bool,
    pub routed: bool,
}

impl From<Kind> for Variant {
    fn from(kind: Kind) -> Variant {
        Variant { kind, grpc: false, tls: false, auth: false, threads: false, routed: false }
    }
}

impl FromStr for Variant {
    type Err = String;

    fn from_str(text: &str) -> Result<Variant, String> {
        let mut parts = text.split('+');
        let kind = Kind::from_str(parts.next().unwrap_or_default(), false).map_err(|_| {
            let names: Vec<_> = Kind::value_variants().iter().map(|kind| kind.name()).collect();
            format!("expected one of {}", names.join(", "))
        })?;
        let is_redis = matches!(kind, Kind::Redis | Kind::RedisDurable);
        let is_evenkeel = !is_redis && !matches!(kind, Kind::Etcd | Kind::RedisReplicated);
        let mut variant = Variant::from(kind);
        for option in parts {
            match option {
                "grpc" if is_evenkeel => variant.grpc = true,
                "tls" if is_evenkeel || is_redis => variant.tls = true,
                "auth" if is_evenkeel => variant.auth = true,
                "threads" if is_evenkeel => variant.threads = true,
                "routed" if matches!(kind, Kind::Cluster | Kind::ClusterShared) => {
                    variant.routed = true
                }
                _ => return Err(format!("`{}` has no option `+{option}`", kind.name())),
            }
        }
        if variant.routed && (variant.grpc || variant.tls || variant.auth) {
            return Err("`+routed` works only with plain RESP".to_owned());
        }
        Ok(variant)
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = [
            ("+grpc", self.grpc),
            ("+tls", self.tls),
            ("+auth", self.auth),
            ("+threads", self.threads),
            ("+routed", self.routed),
        ];
        let options = options.iter().filter(|(_, is_on)| *is_on).map(|(name, _)| *name);
        formatter.pad(&(self.kind.name() + &options.collect::<String>()))
    }
}

/// Returns the help text of an argument that takes variants.
pub(crate) fn help(introduction: &str) -> String {
    let mut text = format!("{introduction}\n\nTargets:\n");
    for value in Kind::value_variants().iter().filter_map(ValueEnum::to_possible_value) {
        let description = value.get_help().map(ToString::to_string).unwrap_or_default();
        writeln!(text, "- {}: {description}", value.get_name()).ok();
    }
    text + "\nAppend options, as in cluster+grpc+tls:\n\
        - +grpc: Use gRPC instead of RESP (Evenkeel)\n\
        - +tls: Use TLS between the load generator and the servers (Evenkeel and Redis)\n\
        - +threads: Use one I/O thread (Evenkeel)\n\
        - +routed: Send each key to its leader, as a cluster client does (cluster and cluster-shared)\n\
        - +auth: Authenticate as a user with the role read-write (Evenkeel)"
}

impl Target {
    /// Creates the files that the variant needs, and returns `arguments` with the settings of its
    /// Evenkeel nodes.
    pub(super) fn configure(
        &mut self,
        variant: Variant,
        port: u16,
        arguments: &ServerArguments,
    ) -> Result<ServerArguments, BenchError> {
        let mut arguments = arguments.clone();
        let dir = self.dir.display().to_string();
        if variant.grpc {
            arguments.settings.push(format!("listen.http={}", loopback(port + HTTP_PORT_OFFSET)));
        }
        self.place.is_routed = variant.routed;
        if variant.threads {
            arguments.settings.insert(0, "listen.io_threads=1".to_owned());
        }
        if variant.tls {
            self.evenkeel(&["certs", "ca", "--dir", "."])?;
            self.evenkeel(&["certs", "node", "server", "--dir", "."])?;
            let ca = security::read(&self.dir.join("ca.pem"))?;
            self.place.security.tls = Some(security::client_config(Some(&ca), None)?);
            let files = [("cert", "server.pem"), ("key", "server.key"), ("ca", "ca.pem")];
            arguments
                .settings
                .extend(files.map(|(key, file)| format!("tls.{key}_file={dir}/{file}")));
        }
        if variant.auth {
            self.evenkeel(&["auth", "key", "new-admin", "admin.key"])?;
            arguments.settings.push("auth.enabled=true".to_owned());
            arguments.settings.push(format!("auth.admin_key_file={dir}/admin.key"));
            let key = security::read(&self.dir.join("admin.key"))?;
            self.place.security.token = Some(key.trim().to_owned());
        }
        Ok(arguments)
    }

    /// Directs the load of a running target to the variant's protocol and user.
    pub(super) fn direct_load(&mut self, variant: Variant) -> Result<(), BenchError> {
        if variant.auth {
            self.create_user(self.place.addresses[0])?;
        }
        if variant.grpc {
            self.place.protocol = Protocol::Grpc;
            self.place
                .addresses
                .iter_mut()
                .for_each(|it| it.set_port(it.port() + HTTP_PORT_OFFSET));
        }
        Ok(())
    }

    /// Replaces the admin key with an ordinary user's, as an application would have.
    fn create_user(&mut self, node: SocketAddr) -> Result<(), BenchError> {
        let node = node.to_string();
        let mut connection = vec!["--address", &node, "--token-file", "admin.key"];
        if self.place.security.tls.is_some() {
            connection.extend(["--ca-file", "ca.pem"]);
        }
        self.evenkeel(
            &[&["auth", "user", "set", "bench", "--role", "read-write"], &*connection].concat(),
        )?;
        let output =
            self.evenkeel(&[&["auth", "key", "create", "bench"], &*connection].concat())?;
        let key = output.split_whitespace().find(|word| word.starts_with("ek_"));
        let key = key.ok_or_else(|| BenchError::server("`evenkeel auth key create`", "no key"))?;
        self.place.security.token = Some(key.to_owned());
        // The other nodes learn of the key a moment later.
        super::wait_until("every node accepts the new key", || {
            self.place.addresses.iter().all(|&node| accepts(node, &self.place.security))
        })
    }

    /// Runs an `evenkeel` command in the target's directory and returns its stdout.
    pub(super) fn evenkeel(&self, words: &[&str]) -> Result<String, BenchError> {
        let what = || format!("`evenkeel {}` failed", words[..2].join(" "));
        let output =
            without_client_variables(&self.binary).args(words).current_dir(&self.dir).output();
        let output = output.map_err(|error| BenchError::server(what(), error))?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => {
                Err(BenchError::server(what(), String::from_utf8_lossy(&output.stderr).trim()))
            }
        }
    }
}

/// Returns whether a RESP server answers `PING` on a connection like those of the load.
pub(super) fn accepts(address: SocketAddr, security: &Security) -> bool {
    crate::load::Setup::open(address, security)
        .and_then(|mut it| it.expect(&[b"PING"], "+PONG"))
        .is_ok()
}

/// Returns a command that does not inherit the user's settings for another cluster.
fn without_client_variables(program: &Path) -> Command {
    let mut command = Command::new(program);
    for name in ["EVENKEEL_TLS", "EVENKEEL_CA_FILE", "EVENKEEL_CERT_FILE", "EVENKEEL_KEY_FILE"] {
        command.env_remove(name);
    }
    command
}
