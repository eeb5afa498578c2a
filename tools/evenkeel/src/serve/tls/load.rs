//! Turns the files of the `tls` section into the settings of the listeners. It blocks on the files.

use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use evenkeel_gateway::security::ListenerTls;
use evenkeel_node::config::PeerTls;
use evenkeel_runtime::tls::{
    Acceptor, CertificateInfo, ClientAuth, Identity, NodeTls, Roots, TlsError, node_uri,
};
use zeroize::Zeroizing;

use crate::certs::{read_pem, validity_problem};
use crate::config::tls::{ClientCertificates, PeerMode, Tls};
use crate::failure::{Exit, Failure};

/// The result of reading valid files. The default is that of a node without TLS.
#[derive(Default)]
pub(in crate::serve) struct Loaded {
    /// A hash of the contents of the files.
    pub(super) fingerprint: u64,
    pub(super) listeners: ListenerTls,
    pub(super) peer: PeerTls,
    /// The node's certificate.
    pub(super) certificate: Option<CertificateInfo>,
    /// The certificates whose expiry matters, each with the configuration key of its file.
    pub(super) in_use: Vec<(&'static str, CertificateInfo)>,
}

/// A file and the configuration key that names it.
struct File<'a> {
    key: &'static str,
    path: &'a Path,
    text: Zeroizing<String>,
}

impl<'a> File<'a> {
    fn read(key: &'static str, path: &'a Path) -> Result<File<'a>, Failure> {
        let text = read_pem(path).map_err(|error| {
            Failure::new(Exit::Usage, format!("cannot read `{}` (`tls.{key}`)", path.display()))
                .because(&error)
        })?;
        Ok(File { key, path, text })
    }

    fn unusable(&self, reason: impl Display) -> Failure {
        let path = self.path.display();
        let key = self.key;
        Failure::new(Exit::Usage, format!("cannot use `{path}` (`tls.{key}`): {reason}"))
    }
}

/// Reads and checks the files. Returns `None` if they still have the fingerprint `known`.
pub(super) fn load(tls: &Tls, node: &str, known: Option<u64>) -> Result<Option<Loaded>, Failure> {
    let Some(cert_file) = &tls.cert_file else { return Ok(Some(Loaded::default())) };
    let chain = File::read("cert_file", cert_file)?;
    let key = tls.key_file.as_deref().map(|path| File::read("key_file", path)).transpose()?;
    let ca = tls.ca_file.as_deref().map(|path| File::read("ca_file", path)).transpose()?;
    let mut hasher = DefaultHasher::new();
    for file in [Some(&chain), key.as_ref(), ca.as_ref()].into_iter().flatten() {
        file.text.hash(&mut hasher);
    }
    let fingerprint = hasher.finish();
    if known == Some(fingerprint) {
        return Ok(None);
    }
    let identity = identity(&chain, key.as_ref())?;
    let roots = ca.as_ref().map(roots).transpose()?;
    let trusted = || roots.as_ref().expect("`config::tls::check` requires `tls.ca_file`");
    let node_tls = || node_tls(&chain, &identity, trusted(), node);
    let peer = match tls.peer {
        PeerMode::Off => PeerTls::Off,
        PeerMode::Accept => PeerTls::Accept(node_tls()?),
        PeerMode::Prefer => PeerTls::Prefer(node_tls()?),
        PeerMode::Require => PeerTls::Require(node_tls()?),
    };
    let clients = match tls.client_certificates {
        ClientCertificates::Off => ClientAuth::Off,
        ClientCertificates::Optional => ClientAuth::Optional(trusted()),
        ClientCertificates::Required => ClientAuth::Required(trusted()),
    };
    let acceptor = |name, protocols: &[&str]| {
        tls.covers(name).then(|| Acceptor::new(&identity, clients, protocols))
    };
    let mut listeners = ListenerTls {
        resp: acceptor("resp", &[]),
        http: acceptor("http", &ListenerTls::HTTP_PROTOCOLS),
        thrift: acceptor("thrift", &[]),
        ..ListenerTls::default()
    };
    let authorities = roots.as_ref().map_or(Vec::new(), |it| authorities(tls, &identity, it));
    let mut in_use = Vec::new();
    for (name, key, all) in
        [("node", "tls.cert_file", identity.chain()), ("ca", "tls.ca_file", &authorities)]
    {
        listeners.expiries.extend(all.iter().map(|info| (name, info.not_after)).min());
        in_use.extend(all.iter().map(|info| (key, info.clone())));
    }
    listeners.hosts.clone_from(&identity.certificate().hosts);
    let certificate = Some(identity.certificate().clone());
    Ok(Some(Loaded { fingerprint, listeners, peer, certificate, in_use }))
}

fn identity(chain: &File<'_>, key: Option<&File<'_>>) -> Result<Identity, Failure> {
    let identity = Identity::from_pem(chain.text.as_bytes(), key.unwrap_or(chain).text.as_bytes());
    let identity = identity.map_err(|error| match (&error, key) {
        (TlsError::Key(_), Some(key)) => key.unusable(error),
        (TlsError::Key(_), None) => {
            chain.unusable(error).hint("If the key is in another file, set `tls.key_file`.")
        }
        (TlsError::KeyMismatch, Some(key)) => {
            key.unusable(format_args!("{error} in `{}`", chain.path.display()))
        }
        _ => chain.unusable(error),
    })?;
    if let Some(problem) = validity_problem(identity.certificate()) {
        return Err(chain.unusable(problem).hint("Renew it, or correct this machine's clock."));
    }
    if !identity.certificate().allows_server {
        let reason =
            "the extended key usage of the certificate does not allow server authentication";
        return Err(chain
            .unusable(reason)
            .hint("`evenkeel certs node` creates a node certificate."));
    }
    Ok(identity)
}

fn roots(file: &File<'_>) -> Result<Roots, Failure> {
    let roots = Roots::from_pem(file.text.as_bytes()).map_err(|error| file.unusable(error))?;
    // A bundle may keep expired certificates next to valid ones.
    let problems: Option<Vec<_>> = roots.certificates().iter().map(validity_problem).collect();
    match problems {
        Some(problems) => Err(file.unusable(&problems[0])),
        None => Ok(roots),
    }
}

/// Checks that other nodes with the same CAs would accept this node.
fn node_tls(
    file: &File<'_>,
    identity: &Identity,
    roots: &Roots,
    node: &str,
) -> Result<NodeTls, Failure> {
    let names = &identity.certificate().node_names;
    if !names.iter().any(|name| name == node) {
        let found = match names.first() {
            Some(other) => format!("is for the node `{other}`"),
            None => "has no node name".to_owned(),
        };
        let reason = format!("the certificate {found}, and `node.name` is `{node}`");
        return Err(file.unusable(reason).hint(format!(
            "`tls.peer` needs the subject alternative name URI:{}, which `evenkeel certs node` adds.",
            node_uri(node)
        )));
    }
    NodeTls::new(identity, roots).map_err(|error| {
        file.unusable(error).hint(
            "`tls.peer` needs a certificate for both server and client authentication, with a chain \
             to a CA in `tls.ca_file`.",
        )
    })
}

/// Returns the CA of the node's own certificate. If clients have certificates, or there is no such CA,
/// returns every valid CA. A CA is left out if a later certificate has its subject.
fn authorities(tls: &Tls, identity: &Identity, roots: &Roots) -> Vec<CertificateInfo> {
    let valid = || roots.certificates().iter().filter(|root| validity_problem(root).is_none());
    let is_own =
        |root: &CertificateInfo| identity.chain().iter().any(|it| it.issuer == root.subject);
    let is_renewed = |root: &CertificateInfo| {
        valid().any(|other| other.subject == root.subject && root.not_after < other.not_after)
    };
    let uses_all = tls.client_certificates != ClientCertificates::Off || !valid().any(is_own);
    valid().filter(|root| (uses_all || is_own(root)) && !is_renewed(root)).cloned().collect()
}
