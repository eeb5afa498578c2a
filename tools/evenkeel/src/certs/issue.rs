//! Creates a CA and the certificates that it signs. All keys are ECDSA P-256.
//!
//! The certificates have the extensions that strict verifiers require: key identifiers, critical
//! basic constraints, and key usages.

use std::fs::DirBuilder;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use evenkeel_runtime::random_u64;
use evenkeel_runtime::tls::{Identity, NODE_URI_PREFIX, TlsError, node_uri};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::DnsName;
use zeroize::Zeroizing;

use super::{DAY_S, file, now_s, validity_problem};
use crate::failure::{Exit, Failure};

/// A certificate is valid from this many seconds before it is issued, for clocks that are behind.
const BACKDATE_S: i64 = 3600;

/// The files of a certificate and its private key.
pub(super) struct Pair {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

/// Who uses a certificate.
pub(super) enum Holder<'a> {
    Node { name: &'a str, hosts: &'a [String] },
    Client { name: &'a str },
}

impl Pair {
    pub(super) fn of_authority(dir: &Path) -> Pair {
        Pair { certificate: dir.join("ca.pem"), key: dir.join("ca.key") }
    }

    /// Returns the files of a node or a client. The name is percent-encoded as in a node's URI.
    pub(super) fn of(dir: &Path, name: &str) -> Pair {
        let uri = node_uri(name);
        let stem = match &uri[NODE_URI_PREFIX.len()..] {
            // These must not be the files of the CA, even if the file system ignores case.
            stem if stem.eq_ignore_ascii_case("ca") => format!("{stem}+leaf"),
            stem => stem.to_owned(),
        };
        Pair { certificate: dir.join(format!("{stem}.pem")), key: dir.join(format!("{stem}.key")) }
    }

    /// Fails if one of the files exists.
    pub(super) fn check_absent(&self, hint: &str) -> Result<(), Failure> {
        match [&self.certificate, &self.key].iter().find(|it| it.symlink_metadata().is_ok()) {
            Some(path) => {
                Err(Failure::new(Exit::Usage, format!("`{}` exists", path.display())).hint(hint))
            }
            None => Ok(()),
        }
    }

    fn write(&self, certificate: &rcgen::Certificate, key: &KeyPair) -> Result<(), Failure> {
        file::write(&self.key, &Zeroizing::new(key.serialize_pem()), 0o600)?;
        file::write(&self.certificate, &certificate.pem(), 0o644)
    }
}

/// Writes a new CA to `dir`, which is created if it is missing.
pub(super) fn authority(dir: &Path, days: u32) -> Result<(), Failure> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot create the directory `{}`", dir.display()))
            .because(&error)
    })?;
    // The name is unique, so that verifiers can trust an old and a new CA at the same time.
    let name = format!("Evenkeel CA {:08x}", random_u64() as u32);
    let mut parameters = parameters(&name, now_s() + i64::from(days) * DAY_S);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = generate_key()?;
    Pair::of_authority(dir).write(&parameters.self_signed(&key).map_err(failure)?, &key)
}

/// Writes a new certificate that the CA in `dir` signs. It expires no later than the CA.
pub(super) fn leaf(dir: &Path, holder: &Holder<'_>, days: u32) -> Result<(), Failure> {
    let (issuer, issuer_expiry) = load_authority(dir)?;
    let (Holder::Node { name, .. } | Holder::Client { name }) = holder;
    let mut parameters = parameters(name, issuer_expiry.min(now_s() + i64::from(days) * DAY_S));
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.use_authority_key_identifier_extension = true;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if let Holder::Node { name, hosts } = holder {
        parameters.extended_key_usages.insert(0, ExtendedKeyUsagePurpose::ServerAuth);
        for host in *hosts {
            parameters.subject_alt_names.push(match host.parse() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(host.as_str().try_into().map_err(failure)?),
            });
        }
        parameters
            .subject_alt_names
            .push(SanType::URI(node_uri(name).try_into().map_err(failure)?));
    }
    let key = generate_key()?;
    Pair::of(dir, name).write(&parameters.signed_by(&key, &issuer).map_err(failure)?, &key)
}

/// Returns a host name or an IP address in the form in which a certificate has it.
pub(super) fn parse_host(text: &str) -> Result<String, String> {
    let text = text.trim();
    if let Ok(address) = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        if address.is_unspecified() {
            return Err("expected an address that clients connect to, not a wildcard".to_owned());
        }
        return Ok(address.to_string());
    }
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    if DnsName::try_from(host.strip_prefix("*.").unwrap_or(&host)).is_err() {
        return Err("expected an IP address or an ASCII host name, without a port".to_owned());
    }
    Ok(host)
}

/// Returns the CA in `dir` and its expiry time.
fn load_authority(dir: &Path) -> Result<(Issuer<'static, KeyPair>, i64), Failure> {
    let files = Pair::of_authority(dir);
    let unusable = |path: &Path, reason: &dyn std::fmt::Display| {
        Failure::new(Exit::Usage, format!("cannot use `{}` as the CA: {reason}", path.display()))
    };
    let read = |path: &Path| {
        file::read(path).map_err(|error| {
            let hint = format!("`evenkeel certs ca --dir {}` creates a CA.", dir.display());
            unusable(path, &error).hint(hint)
        })
    };
    let certificate = read(&files.certificate)?;
    let key = read(&files.key)?;
    let identity = Identity::from_pem(certificate.as_bytes(), key.as_bytes());
    let identity = identity.map_err(|error| match error {
        TlsError::Certificate(_) => unusable(&files.certificate, &error),
        _ => unusable(&files.key, &error),
    })?;
    let info = identity.certificate();
    let not_a_ca = (!info.is_ca).then(|| "it is not a CA certificate".to_owned());
    if let Some(problem) = not_a_ca.or_else(|| validity_problem(info)) {
        return Err(unusable(&files.certificate, &problem));
    }
    let key = KeyPair::try_from(
        &Identity::key_from_pem(key.as_bytes()).map_err(|error| unusable(&files.key, &error))?,
    );
    let key = key.map_err(|error| unusable(&files.key, &error))?;
    let issuer = Issuer::from_ca_cert_der(identity.certificate_der(), key);
    Ok((issuer.map_err(|error| unusable(&files.certificate, &error))?, info.not_after))
}

fn generate_key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failure)
}

fn parameters(common_name: &str, not_after: i64) -> CertificateParams {
    let time = |unix_s: i64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_s as u64);
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters.not_before = time((now_s() - BACKDATE_S).max(0));
    parameters.not_after = time(not_after);
    parameters
}

fn failure(error: rcgen::Error) -> Failure {
    Failure::new(Exit::Internal, "cannot create the certificate").because(&error)
}
