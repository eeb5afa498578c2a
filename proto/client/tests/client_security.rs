//! Tests TLS and authentication of both clients against a scripted node.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use evenkeel_client::blocking::{self, BlockingClient};
use evenkeel_client::cluster::ClusterClient;
use evenkeel_client::{Client, ClientError, Denial, Options, Security};
use evenkeel_runtime::block_on;
use evenkeel_runtime::tls::Connector;
use evenkeel_wire::reply::Reply;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

const AUTH: &[u8] = b"*3\r\n$4\r\nAUTH\r\n$7\r\ndefault\r\n$6\r\nsecret\r\n";
const HOST: &str = "db.test";

type Script = Vec<(Vec<u8>, Vec<u8>)>;

/// A self-signed certificate for `HOST`.
struct Certificate {
    server: Arc<ServerConfig>,
    connector: Connector,
}

impl Certificate {
    fn new() -> Certificate {
        let made = rcgen::generate_simple_self_signed([HOST.to_owned()]).expect("a valid name");
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let provider = rustls::crypto::aws_lc_rs::default_provider().into();
        let server =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let server = server.expect("the provider supports them").with_no_client_auth();
        let server = server.with_single_cert(vec![made.cert.der().clone()], key).expect("a pair");
        let connector = Connector::from_pem(Some(made.cert.pem().as_bytes()), None).expect("PEM");
        Certificate { server: Arc::new(server), connector }
    }

    /// Starts a node that, on every connection, sends each reply once it has read its request.
    fn node(&self, script: Script) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        let config = Arc::clone(&self.server);
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let tls = ServerConnection::new(Arc::clone(&config)).expect("valid settings");
                let mut stream = StreamOwned::new(tls, socket);
                for (request, reply) in &script {
                    let mut received = vec![0; request.len()];
                    if stream.read_exact(&mut received).is_err() || received != *request {
                        break;
                    }
                    stream.write_all(reply).and_then(|()| stream.flush()).ok();
                }
            }
        });
        address
    }

    /// Sends `ECHO` through the asynchronous client and through the blocking one.
    fn echo(&self, node: SocketAddr, name: &str, text: &[u8]) -> [Result<Reply, ClientError>; 2] {
        let options = Options::default();
        let command = [b"ECHO", text];
        let security = Security::default().with_tls(self.connector.clone());
        let security = security.with_server_name(node, name).with_token("secret");
        assert!(!format!("{security:?}").contains("secret"));
        let first = block_on(async {
            Client::connect_secure(node, options, &security).await?.ask(&command).await
        });
        let security = blocking::Security::default().with_tls(self.connector.client_config());
        let security = security.with_server_name(node, name).with_token("secret");
        let second = BlockingClient::connect_secure(node, options, &security);
        [first, second.and_then(|mut client| client.ask(&command))]
    }
}

fn bulk(text: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat()
}

fn echo_script(text: &[u8], reply: Vec<u8>) -> Script {
    let echo = [b"*2\r\n$4\r\nECHO\r\n", &bulk(text)[..]].concat();
    vec![(AUTH.to_vec(), b"+OK\r\n".to_vec()), (echo, reply)]
}

#[test]
fn both_clients_authenticate_and_carry_large_values_over_tls() {
    let certificate = Certificate::new();
    let text = vec![b'x'; 1 << 20];
    let node = certificate.node(echo_script(&text, bulk(&text)));
    for result in certificate.echo(node, HOST, &text) {
        assert!(result.unwrap() == Reply::Bulk(text.clone().into()));
    }
}

#[test]
fn a_wrong_name_or_an_unknown_ca_fails_before_anything_is_sent() {
    let certificate = Certificate::new();
    let node = certificate.node(echo_script(b"a", bulk(b"a")));
    let results =
        [certificate.echo(node, "other.test", b"a"), Certificate::new().echo(node, HOST, b"a")];
    for error in results.into_iter().flatten().map(Result::unwrap_err) {
        assert!(matches!(error, ClientError::Tls { .. }), "{error:?}");
        assert!(!error.is_outcome_unknown());
    }
}

#[test]
fn a_denied_command_was_not_applied() {
    let certificate = Certificate::new();
    let denied = |reply: &str| echo_script(b"a", format!("-{reply}\r\n").into_bytes());
    for (script, denial) in [
        (vec![(AUTH.to_vec(), b"-WRONGPASS unknown\r\n".to_vec())], Denial::WrongCredential),
        (denied("NOAUTH Authentication required."), Denial::NotAuthenticated),
        (denied("NOPERM no"), Denial::Forbidden),
        (denied("RATELIMIT slow down"), Denial::RateLimited),
    ] {
        for error in certificate.echo(certificate.node(script), HOST, b"a").map(Result::unwrap_err)
        {
            assert_eq!((error.denial(), error.is_outcome_unknown()), (Some(denial), false));
        }
    }
}

#[test]
fn a_redirect_authenticates_again_and_accepts_the_name_of_the_seed() {
    let certificate = Certificate::new();
    let leader = certificate.node(echo_script(b"a", bulk(b"a")));
    let seed = certificate.node(echo_script(b"a", format!("-MOVED 1 {leader}\r\n").into_bytes()));
    let security = Security::default().with_tls(certificate.connector);
    let security = security.with_server_name(seed, HOST).with_token("secret");
    let mut client = ClusterClient::new(vec![seed], Options::default()).with_security(security);
    assert_eq!(block_on(client.command(&[b"ECHO", b"a"])).unwrap(), Reply::Bulk("a".into()));
}
