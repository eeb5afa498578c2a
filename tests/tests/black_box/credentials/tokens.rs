//! JSON Web Tokens, which PyJWT makes.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::json;

use super::{ADMIN_KEY, ask, assert_has, log_in, manage, start_secured, text, wait_for_logout};
use crate::binary::{TempDir, run_with_input};
use crate::cluster::wait_until;
use crate::programs::{output_of, python_program};
use crate::standalone::Standalone;

/// Tokens by name.
type Tokens = BTreeMap<String, String>;

/// Returns a directory with key files, and tokens.
fn generate() -> Option<(TempDir, Tokens)> {
    let python = python_program("python")?;
    let temp = TempDir::new();
    let tokens = output_of(Command::new(python).arg("clients/make_tokens.py").arg(&temp.path));
    Some((temp, serde_json::from_str(&tokens).unwrap()))
}

fn start(temp: TempDir, settings: &[&str]) -> Standalone {
    let own = ["auth.jwt.issuer=issuer", "auth.jwt.audience=evenkeel", "log.level=debug"];
    start_secured(temp, &[&own, settings].concat())
}

fn keys_file(temp: &TempDir, name: &str) -> String {
    format!("auth.jwt.keys_file={}", temp.path.join(name).display())
}

fn try_login(node: &Standalone, token: &str) -> String {
    ask(&mut node.connect(), &format!("AUTH {token}"))
}

/// An HTTP server on loopback that gives every request the same response.
struct Issuer {
    url: String,
    /// The response, and the headers of the requests so far.
    state: Arc<Mutex<(String, Vec<Vec<String>>)>>,
}

impl Issuer {
    fn start() -> Issuer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new((String::new(), Vec::new())));
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = lines.take_while(|line| !line.is_empty()).collect();
                let mut state = shared.lock().unwrap();
                state.1.push(head);
                stream.write_all(state.0.as_bytes()).ok();
            }
        });
        Issuer { url, state }
    }

    /// Sets the response. `head` is the status and any header lines.
    fn answer(&self, head: &str, body: &str) {
        let length = body.len();
        let response = format!("HTTP/1.1 {head}\r\ncontent-length: {length}\r\n\r\n{body}");
        self.state.lock().unwrap().0 = response;
    }

    fn request_count(&self) -> usize {
        self.state.lock().unwrap().1.len()
    }
}

#[test]
#[ignore = "ci"]
fn only_a_valid_token_logs_in() {
    let Some((temp, tokens)) = generate() else { return };
    let file = keys_file(&temp, "all.jwks");
    let node = start(temp, &[&file, "auth.jwt.leeway_ms=4000"]);
    // On a slow machine it may have expired already.
    let mut short_lived = node.connect();
    let reply = ask(&mut short_lived, &format!("AUTH {}", tokens["short-lived"]));
    assert!(reply == "OK" || reply.contains("has expired"), "{reply}");
    for name in ["HS256", "RS256", "ES256", "EdDSA", "no kid", "audiences"] {
        let mut client = log_in(node.connect(), &tokens[name]);
        assert_eq!(ask(&mut client, "GET key"), "null");
        assert_has(&ask(&mut client, "SET key 1"), "NOPERM user `shop`");
    }
    let mut shown = String::new();
    for (name, reason) in [
        ("forged", "signature is not valid"),
        ("altered", "signature is not valid"),
        ("other key", "(`kid`) is not known"),
        ("expired", "has expired"),
        ("no expiry", "`exp`"),
        ("early", "not valid yet"),
        ("wrong issuer", "`iss`"),
        ("no issuer", "`iss`"),
        ("wrong audience", "`aud`"),
        ("no audience", "`aud`"),
        ("no user", "`sub`"),
        ("none", "algorithm is not HS256"),
        ("RS512", "algorithm is not HS256"),
        ("public key as secret", "algorithm is not that of the key"),
        ("critical", "`crit`"),
    ] {
        let reply = try_login(&node, &tokens[name]);
        assert!(reply.starts_with("WRONGPASS") && reply.contains(reason), "{name}: {reply}");
        shown += &reply;
    }
    for malformed in [".", "..", "a.b.c", "W10.W10.", &format!("{}.x", tokens["ES256"])] {
        assert_has(&try_login(&node, malformed), "WRONGPASS");
    }

    // A role that does not exist grants nothing until it is created.
    let mut client = log_in(node.connect(), &tokens["role string"]);
    assert_has(&ask(&mut client, "SET key 1"), "NOPERM");
    manage(&mut log_in(node.connect(), ADMIN_KEY), "ROLE SET carts write:default");
    wait_until("the role applies", || ask(&mut client, "SET key 1") == "OK");
    wait_for_logout(&mut short_lived);

    shown += &node.log();
    for part in tokens.values().flat_map(|token| token.split('.')).filter(|it| !it.is_empty()) {
        assert!(!shown.contains(part), "{part} is in: {shown}");
    }
}

#[test]
#[ignore = "ci"]
fn the_keys_file_has_public_keys_or_a_secret_and_is_read_again() {
    let Some((temp, tokens)) = generate() else { return };
    for (name, problem) in [
        ("weak.pem", "at least 2048 bits"),
        ("rsa.der", "not UTF-8"),
        ("rsa.base64", "neither a JWKS"),
        ("ec.base64", "neither a JWKS"),
    ] {
        let data = format!("node.dir={}", temp.path.join("data").display());
        let check = ["config", "check", "-", "--set", &data, "--set", &keys_file(&temp, name)];
        let result = run_with_input(&check, b"auth: {jwt: {issuer: a, audience: b}}");
        assert_has(&result.err, problem);
    }
    let file = keys_file(&temp, "all.pem");
    let claims = ["auth.jwt.user_claim=email", "auth.jwt.roles_claim=realm.a.b.roles"];
    let node = start(temp, &[&file, claims[0], claims[1]]);
    let mut client = log_in(node.connect(), &tokens["nested"]);
    let caller = manage(&mut client, "WHOAMI");
    assert_eq!(
        [&caller["user"], &caller["roles"]],
        [&json!("shop@example.org"), &json!(["monitor"])]
    );
    // These lack the user's claim, which is read only after the signature is verified.
    let is_verified = |name: &str| try_login(&node, &tokens[name]).contains("`email`");
    assert!(is_verified("RS256") && is_verified("EdDSA"));
    assert!(!is_verified("HS256") && !is_verified("public key as secret"));

    fs::write(node.path("all.pem"), "{ \"keys\": [").unwrap();
    wait_until("the file is refused", || node.log().contains("keeping the current ones"));
    assert_eq!(try_login(&node, &tokens["nested"]), "OK");
    fs::rename(node.path("secret"), node.path("all.pem")).unwrap();
    wait_for_logout(&mut client);
    assert!(is_verified("HS256") && !is_verified("RS256"));
}

#[test]
#[ignore = "ci"]
fn an_unknown_key_id_fetches_the_jwks_at_a_limited_rate() {
    let Some((temp, tokens)) = generate() else { return };
    let issuer = Issuer::start();
    let started = std::time::Instant::now();
    issuer.answer("200 OK", &fs::read_to_string(temp.path.join("all.jwks")).unwrap());
    let node = start(temp, &[&format!("auth.jwt.jwks_url={}", issuer.url)]);
    let mut client = log_in(node.connect(), &tokens["RS256"]);
    for _ in 0..20 {
        // The issuer has published this symmetric key, so it is no secret.
        assert_has(&try_login(&node, &tokens["HS256"]), "WRONGPASS");
    }
    issuer.answer("200 OK", &fs::read_to_string(node.path("other.jwks")).unwrap());
    wait_until("the new key works", || try_login(&node, &tokens["other key"]) == "OK");
    wait_for_logout(&mut client);
    assert!(issuer.request_count() as u64 <= 1 + started.elapsed().as_secs() / 5);
}

#[test]
#[ignore = "ci"]
fn the_jwks_is_fetched_periodically_and_a_failure_keeps_the_keys() {
    let Some((temp, tokens)) = generate() else { return };
    let read = |name: &str| fs::read_to_string(temp.path.join(name)).unwrap();
    let all = read("all.jwks");
    let other = read("other.jwks");
    let issuer = Issuer::start();
    let elsewhere = Issuer::start();
    issuer.answer("503 Service Unavailable", &all);
    let url = format!("auth.jwt.jwks_url={}", issuer.url);
    let node = start(temp, &[&url, "auth.jwt.jwks_refresh_ms=1s"]);
    assert_has(&text(node.connect().ask(&format!("AUTH {}", tokens["EdDSA"]))), "LOADING");
    issuer.answer("200 OK", &all);
    let mut client = log_in(node.connect(), &tokens["EdDSA"]);

    elsewhere.answer("200 OK", &other);
    for (head, body, reason) in [
        (&*format!("302 Found\r\nlocation: {}", elsewhere.url), "", "answered 302"),
        ("200 OK", &(other.clone() + &" ".repeat(1 << 20)), "larger than"),
        ("200 OK", "<html>", "not valid JSON"),
    ] {
        issuer.answer(head, body);
        wait_until(reason, || node.log().contains(reason));
        assert_eq!(try_login(&node, &tokens["EdDSA"]), "OK");
    }
    assert_eq!(elsewhere.request_count(), 0);
    issuer.answer("200 OK", &other);
    wait_for_logout(&mut client);
}

/// The setup for Kubernetes service accounts.
#[test]
#[ignore = "ci"]
fn the_jwks_is_fetched_with_a_rotating_token_and_a_subject_is_mapped_to_roles() {
    let Some((temp, tokens)) = generate() else { return };
    let issuer = Issuer::start();
    let token_file = temp.path.join("bearer");
    issuer.answer("200 OK", &fs::read_to_string(temp.path.join("all.jwks")).unwrap());
    fs::write(&token_file, "first\n").unwrap();
    let node = start(
        temp,
        &[
            &format!("auth.jwt.jwks_url={}", issuer.url),
            &format!("auth.jwt.jwks_token_file={}", token_file.display()),
            "auth.jwt.jwks_refresh_ms=1s",
            "auth.jwt.roles_claim=null",
            "auth.jwt.role_mappings=[{claim: sub, value: shop, roles: [monitor]}]",
        ],
    );
    let mut client = log_in(node.connect(), &tokens["RS256"]);
    assert_eq!(manage(&mut client, "WHOAMI")["roles"], json!(["monitor"]));
    let was_sent = |token: &str| {
        let heads = issuer.state.lock().unwrap().1.concat();
        heads.iter().any(|it| it.eq_ignore_ascii_case(&format!("authorization: Bearer {token}")))
    };
    assert!(was_sent("first"));
    fs::write(&token_file, "second").unwrap();
    wait_until("the new token is sent", || was_sent("second"));
}
