//! `evenkeel certs`: creates a CA and the certificates of nodes and clients, and shows certificates.
//!
//! **Invariant.** Only the owner can read a private key, and no command replaces a file without
//! `--force`.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand};
use evenkeel_runtime::clock;
use evenkeel_runtime::tls::{CertificateInfo, Identity, NODE_HOST_NAME, NodeTls, Roots};

pub(crate) use self::file::read as read_pem;
use self::issue::{Holder, Pair, parse_host};
use crate::failure::{Exit, Failure};
use crate::flag_values::path;
use crate::output::write_out;

mod file;
mod issue;

const DAY_S: i64 = 24 * 3600;
const AUTHORITY_DAYS: u32 = 3650;
/// Browsers reject some certificates that are valid for much longer.
const LEAF_DAYS: u32 = 365;
const DAYS_MAX: i64 = 36_500;
/// A certificate expires soon in the last quarter of its validity, but no earlier than this.
const EXPIRY_NOTICE_S_MAX: i64 = 30 * DAY_S;
/// Maximum size of a name, in bytes. It is the limit of both a node name and a common name.
const NAME_SIZE_MAX: usize = 64;
/// The last second of the year 9999, which is the latest time that a certificate can have.
const TIME_S_MAX: i64 = 253_402_300_799;
/// The hosts that every certificate of `certs node` has.
const COMMON_HOSTS: [&str; 4] = [NODE_HOST_NAME, "localhost", "127.0.0.1", "::1"];

#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// Create a certificate authority (CA): DIR/ca.pem and DIR/ca.key.
    Ca {
        /// Validity in days.
        #[arg(long, default_value_t = AUTHORITY_DAYS, value_parser = days())]
        days: u32,
        #[command(flatten)]
        output: Output,
    },
    /// Create a node's certificate with the CA in DIR: DIR/NAME.pem and DIR/NAME.key.
    Node {
        /// The node's `node.name`.
        #[arg(value_parser = parse_name)]
        name: String,
        /// A host name or an IP address under which clients reach the node; may be repeated.
        /// `evenkeel-node`, `localhost` and the loopback addresses are always included.
        #[arg(long = "host", value_name = "HOST", value_delimiter = ',', value_parser = parse_host)]
        hosts: Vec<String>,
        /// Validity in days.
        #[arg(long, default_value_t = LEAF_DAYS, value_parser = days())]
        days: u32,
        #[command(flatten)]
        output: Output,
    },
    /// Create a client's certificate with the CA in DIR: DIR/NAME.pem and DIR/NAME.key. It cannot
    /// be used as a node's.
    Client {
        /// The common name of the certificate.
        #[arg(value_parser = parse_name)]
        name: String,
        /// Validity in days.
        #[arg(long, default_value_t = LEAF_DAYS, value_parser = days())]
        days: u32,
        #[command(flatten)]
        output: Output,
    },
    /// Print the names and the validity of each certificate in a file. Never prints a key.
    Show {
        /// PEM file.
        #[arg(value_parser = path())]
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Output {
    /// Directory of the CA and of the new files.
    #[arg(long, default_value = "./certs", value_parser = path())]
    dir: PathBuf,
    /// Replace the files if they exist.
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(command: &CertsCommand) -> Result<(), Failure> {
    let text = match command {
        CertsCommand::Ca { days, output } => create_authority(output, *days)?,
        CertsCommand::Node { name, hosts, days, output } => {
            let mut all = Vec::new();
            for host in hosts.iter().cloned().chain(COMMON_HOSTS.map(str::to_owned)) {
                if !all.contains(&host) {
                    all.push(host);
                }
            }
            create_leaf(output, &Holder::Node { name, hosts: &all }, *days)?
        }
        CertsCommand::Client { name, days, output } => {
            create_leaf(output, &Holder::Client { name }, *days)?
        }
        CertsCommand::Show { file } => show(file)?,
    };
    write_out(text.as_bytes())
}

/// Creates `ca.pem` and `ca.key` in `dir`, unless it has a CA.
pub(crate) fn ensure_authority(dir: &Path) -> Result<(), Failure> {
    let files = Pair::of_authority(dir);
    if files.certificate.exists() {
        return Ok(());
    }
    files.check_absent("Restore `ca.pem`, or remove the file to get a new CA.")?;
    issue::authority(dir, AUTHORITY_DAYS)
}

/// Creates `NAME.pem` and `NAME.key` in `dir` with the CA that is there. It keeps existing files if
/// they are valid for the name and the hosts and do not expire soon.
pub(crate) fn ensure_node(
    dir: &Path,
    name: &str,
    hosts: &[impl AsRef<str>],
) -> Result<(), Failure> {
    let parse = |host: &str| {
        parse_host(host).map_err(|reason| Failure::new(Exit::Usage, format!("`{host}`: {reason}")))
    };
    let hosts = hosts.iter().map(|host| parse(host.as_ref())).collect::<Result<Vec<_>, _>>()?;
    let is_usable = verified_node(dir, name).is_some_and(|info| {
        info.node_names.iter().any(|found| found == name)
            && hosts.iter().all(|host| info.hosts.contains(host))
            && !expires_soon(&info)
    });
    if is_usable {
        Ok(())
    } else {
        issue::leaf(dir, &Holder::Node { name, hosts: &hosts }, LEAF_DAYS)
    }
}

/// Returns whether a certificate should be renewed now.
pub(crate) fn expires_soon(info: &CertificateInfo) -> bool {
    info.not_after - now_s() < EXPIRY_NOTICE_S_MAX.min((info.not_after - info.not_before) / 4)
}

/// Returns why a certificate is not valid at this time.
pub(crate) fn validity_problem(info: &CertificateInfo) -> Option<String> {
    if info.not_after < now_s() {
        return Some(format!("the certificate expired at {}", format_time(info.not_after)));
    }
    (now_s() < info.not_before)
        .then(|| format!("the certificate is not valid before {}", format_time(info.not_before)))
}

pub(crate) fn format_time(unix_s: i64) -> String {
    let time = UNIX_EPOCH + Duration::from_secs(unix_s.clamp(0, TIME_S_MAX) as u64);
    humantime::format_rfc3339_seconds(time).to_string()
}

fn now_s() -> i64 {
    (clock::wall_ms() / 1000) as i64
}

/// Returns a node's certificate if it exists with its key and the CA in `dir` accepts it.
fn verified_node(dir: &Path, name: &str) -> Option<CertificateInfo> {
    let files = Pair::of(dir, name);
    let chain = read_pem(&files.certificate).ok()?;
    let key = read_pem(&files.key).ok()?;
    let identity = Identity::from_pem(chain.as_bytes(), key.as_bytes()).ok()?;
    let roots = read_pem(&Pair::of_authority(dir).certificate).ok()?;
    NodeTls::new(&identity, &Roots::from_pem(roots.as_bytes()).ok()?).ok()?;
    Some(identity.certificate().clone())
}

fn create_authority(Output { dir, force }: &Output, days: u32) -> Result<String, Failure> {
    let files = Pair::of_authority(dir);
    if !force {
        files.check_absent(
            "Choose another `--dir`, or pass `--force` to replace the CA; all its certificates must \
             then be replaced too.",
        )?;
    }
    issue::authority(dir, days)?;
    Ok(format!(
        "{}\nNo node needs {}: keep it off the nodes. Next, create a certificate for each node:\n  \
         evenkeel certs node NAME --host HOST --dir {}\n",
        created(&files)?,
        files.key.display(),
        dir.display()
    ))
}

fn create_leaf(output: &Output, holder: &Holder<'_>, days: u32) -> Result<String, Failure> {
    let (Holder::Node { name, .. } | Holder::Client { name }) = holder;
    let files = Pair::of(&output.dir, name);
    if !output.force {
        files.check_absent("Pass `--force` to replace the certificate and its key.")?;
    }
    issue::leaf(&output.dir, holder, days)?;
    let authority = Pair::of_authority(&output.dir).certificate;
    let [certificate, key, authority] = [&files.certificate, &files.key, &authority]
        .map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone()))
        .map(|path| quote(&path.to_string_lossy()));
    let usage = match holder {
        Holder::Node { .. } => format!(
            "Copy these three files to the node, and add to its configuration:\ntls:\n  \
             cert_file: {certificate}\n  key_file: {key}\n  ca_file: {authority}\n  peer: require"
        ),
        Holder::Client { .. } => format!(
            "Connect with:\n  evenkeel status --ca-file {authority} --cert-file {certificate} \
             --key-file {key}\n  redis-cli --tls --cacert {authority} --cert {certificate} --key {key}"
        ),
    };
    Ok(format!("{}\n{usage}\n", created(&files)?))
}

fn created(files: &Pair) -> Result<String, Failure> {
    let Pair { certificate, key } = files;
    let description = show(certificate)?;
    Ok(format!("Created {} and {}\n{description}", certificate.display(), key.display()))
}

/// Quotes a path if YAML or a shell needs that.
fn quote(path: &str) -> String {
    let is_plain = path.chars().all(|letter| letter.is_alphanumeric() || "/._-+%".contains(letter));
    if is_plain { path.to_owned() } else { serde_json::Value::from(path).to_string() }
}

fn show(path: &Path) -> Result<String, Failure> {
    let failure = || Failure::new(Exit::Usage, format!("cannot read `{}`", path.display()));
    let text = read_pem(path).map_err(|error| failure().because(&error))?;
    let all =
        CertificateInfo::from_pem(text.as_bytes()).map_err(|error| failure().because(&error))?;
    Ok(all.iter().map(describe).collect::<Vec<_>>().join("\n"))
}

fn describe(info: &CertificateInfo) -> String {
    let uses = [
        ("CA", info.is_ca),
        ("server", !info.is_ca && info.allows_server),
        ("client", !info.is_ca && info.allows_client),
    ];
    let uses: Vec<_> = uses.iter().filter(|(_, has)| *has).map(|(name, _)| *name).collect();
    let state = match info.not_after - now_s() {
        ..0 => "expired".to_owned(),
        _ if now_s() < info.not_before => "not valid yet".to_owned(),
        left_s => format!("days left: {}", (left_s + DAY_S / 2) / DAY_S),
    };
    let rows = [
        ("subject", info.subject.clone()),
        ("issuer", info.issuer.clone()),
        ("serial", info.serial.clone()),
        ("usage", uses.join(", ")),
        ("node", info.node_names.join(", ")),
        ("hosts", info.hosts.join(", ")),
        ("valid from", format_time(info.not_before)),
        ("valid until", format!("{} ({state})", format_time(info.not_after))),
    ];
    let rows = rows.iter().filter(|(_, value)| !value.is_empty());
    rows.map(|(name, value)| format!("{name:<12} {}\n", value.replace(char::is_control, "?")))
        .collect()
}

fn days() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=DAYS_MAX)
}

fn parse_name(text: &str) -> Result<String, String> {
    match text.len() {
        1..=NAME_SIZE_MAX => Ok(text.to_owned()),
        size => Err(format!("it is {size} bytes, must be 1 to {NAME_SIZE_MAX}")),
    }
}
