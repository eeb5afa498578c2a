//! API keys, tokens, users and roles.

use std::fs;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::binary::{CommandResult, Process, TempDir, command, run, run_with_input};
use crate::cluster::{LONG_REQUEST_TIMEOUT, free_ports, wait_until};
use crate::http;
use crate::node_budget;
use crate::resp::{Reply, Resp};
use crate::standalone::Standalone;

mod replication;
mod tokens;

const ADMIN_KEY: &str = "an-admin-key-for-the-credentials-tests";

/// Nodes that a test starts and kills one by one. They are numbered from 0.
struct Nodes {
    port: u16,
    processes: Vec<Option<Process>>,
    temp: TempDir,
}

impl Nodes {
    fn new(count: u16) -> Nodes {
        node_budget::reserve(count);
        let processes = (0..count).map(|_| None).collect();
        Nodes { port: free_ports(count), processes, temp: TempDir::new() }
    }

    fn path(&self, name: &str) -> String {
        self.temp.path.join(name).display().to_string()
    }

    /// Starts or restarts a node, and waits until it listens.
    fn start(&mut self, node: u16, settings: &[&str]) {
        self.spawn(node, settings);
        self.wait_for(node);
    }

    fn spawn(&mut self, node: u16, settings: &[&str]) {
        self.kill(node);
        let [client, peer] =
            [0, 10_000].map(|offset| move |port: u16| format!("127.0.0.1:{}", port + offset));
        let members = (0..self.processes.len() as u16).map(|node| {
            let port = self.port + node;
            json!({ "name": format!("n{node}"), "client": client(port), "peer": peer(port) })
        });
        let own = [
            format!("node.name=n{node}"),
            format!("node.dir={}", self.path(&format!("n{node}"))),
            format!("listen.resp={}", client(self.port + node)),
            format!("listen.peer={}", peer(self.port + node)),
            format!("cluster.nodes={}", Value::from_iter(members)),
            "cluster.shards=2".to_owned(),
            "firewall.login_failure_rate_max=0".to_owned(),
        ];
        let mut command = command();
        command.arg("serve").envs([LONG_REQUEST_TIMEOUT]).stdin(Stdio::null());
        for setting in own.iter().map(String::as_str).chain(settings.iter().copied()) {
            command.args(["--set", setting]);
        }
        command.stderr(fs::File::create(self.path(&format!("n{node}.log"))).unwrap());
        self.processes[usize::from(node)] = Some(Process::spawn(&mut command));
    }

    fn wait_for(&mut self, node: u16) {
        wait_until("the node listens", || {
            let status = self.processes[usize::from(node)].as_mut().unwrap().try_wait().unwrap();
            assert!(status.is_none(), "the node exited: {}", self.log(node));
            Resp::connect(self.port + node).is_ok()
        });
    }

    fn kill(&mut self, node: u16) {
        self.processes[usize::from(node)] = None;
    }

    fn connect(&self, node: u16) -> Resp {
        Resp::connect(self.port + node).unwrap()
    }

    fn log(&self, node: u16) -> String {
        fs::read_to_string(self.path(&format!("n{node}.log"))).unwrap()
    }
}

/// Writes `ADMIN_KEY` to a file, and returns the setting that names it.
fn admin_key_setting(temp: &TempDir) -> String {
    let path = temp.path.join("admin.key");
    fs::write(&path, format!("{ADMIN_KEY}\n")).unwrap();
    format!("auth.admin_key_file={}", path.display())
}

/// Starts a node that requires authentication and does not throttle failed logins.
fn start_secured(temp: TempDir, settings: &[&str]) -> Standalone {
    let admin_key = admin_key_setting(&temp);
    let own = ["auth.enabled=true", &admin_key, "firewall.login_failure_rate_max=0"];
    Standalone::start_in(temp, &[&own, settings].concat())
}

/// Returns the text of a reply, with spaces between the elements of an array.
fn text(reply: Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => text,
        Reply::Bulk(bytes) => String::from_utf8(bytes).unwrap(),
        Reply::Integer(number) => number.to_string(),
        Reply::Null => "null".to_owned(),
        Reply::Array(items) => items.into_iter().map(text).collect::<Vec<_>>().join(" "),
    }
}

/// Sends a command until the cluster is ready for it, and returns the text of the reply.
fn ask(connection: &mut Resp, command: &str) -> String {
    let mut reply = String::new();
    wait_until("the command is served", || {
        reply = text(connection.ask(command));
        let codes = ["LOADING", "TRYAGAIN", "CLUSTERDOWN", "TIMEOUT"];
        !codes.iter().any(|code| reply.starts_with(code)) && !reply.contains("outcome is unknown")
    });
    reply
}

#[track_caller]
fn log_in(mut connection: Resp, secret: &str) -> Resp {
    assert_eq!(ask(&mut connection, &format!("AUTH {secret}")), "OK");
    connection
}

/// Sends `EVENKEEL AUTH`, which must succeed.
#[track_caller]
fn manage(admin: &mut Resp, words: &str) -> Value {
    match ask(admin, &format!("EVENKEEL AUTH {words}")).as_str() {
        "OK" => Value::Null,
        reply => serde_json::from_str(reply).unwrap_or_else(|_| panic!("{words}: {reply}")),
    }
}

#[track_caller]
fn create_key(admin: &mut Resp, words: &str) -> String {
    manage(admin, &format!("KEY CREATE {words}"))["secret"].as_str().unwrap().to_owned()
}

fn wait_for_logout(connection: &mut Resp) {
    wait_until("the login has ended", || text(connection.ask("PING")).starts_with("NOAUTH"));
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is missing from: {text}");
}

/// Runs a client command of the CLI.
fn cli(port: u16, words: &str) -> CommandResult {
    let address = format!("127.0.0.1:{port}");
    run(&Vec::from_iter(words.split(' ').chain(["--address", &address])))
}

#[track_caller]
fn stdout(result: CommandResult) -> String {
    assert_eq!(result.code, Some(0), "{}", result.err);
    String::from_utf8(result.out).unwrap()
}

#[test]
#[ignore = "ci"]
fn keys_that_the_cli_prepared_work_once_authentication_is_on() {
    let mut nodes = Nodes::new(1);
    let port = nodes.port;
    nodes.start(0, &[]);
    manage(&mut nodes.connect(0), "USER SET shop");
    stdout(cli(port, "auth role set carts --grant write,read:default:cart: --grant scan:cache"));
    stdout(cli(port, "auth user set shop --role carts"));
    stdout(cli(port, "auth user set operator --role admin,monitor"));
    stdout(cli(port, "auth user set idle"));
    let shop = stdout(cli(port, "auth key create shop --ttl 30d --description web"));
    let operator = stdout(cli(port, "auth key create operator"));
    let shop = shop.trim();
    let operator = operator.trim();
    let keys = stdout(cli(port, "auth key list"));
    assert!(keys.contains(&shop[3..19]) && !keys.contains(&shop[20..]), "{keys}");
    assert_has(&stdout(cli(port, "auth role list")), "read, write");
    assert_has(&stdout(cli(port, "auth whoami")), "authentication is off");
    let users: Value =
        serde_json::from_str(&stdout(cli(port, "auth user list --output json"))).unwrap();
    assert_eq!(users["users"][1], json!({ "name": "operator", "roles": ["admin", "monitor"] }));
    assert_eq!(ask(&mut nodes.connect(0), "ACL LIST"), "user default on nopass ~* &* +@all");

    nodes.start(0, &["auth.enabled=true"]);
    assert_has(&ask(&mut nodes.connect(0), "GET cart:1"), "NOAUTH");
    let mut client = log_in(nodes.connect(0), shop);
    assert_eq!(ask(&mut client, "SET cart:1 full"), "OK");
    assert_has(&ask(&mut client, "SET other 1"), "NOPERM");
    assert_has(&ask(&mut client, "EVENKEEL AUTH KEY CREATE operator"), "NOPERM");
    assert_eq!(manage(&mut client, "WHOAMI")["roles"], json!(["carts"]));
    assert_eq!(ask(&mut client, "ACL WHOAMI"), "shop");
    let guess = format!("AUTH {}{}", &operator[..20], &shop[20..]);
    assert_has(&ask(&mut nodes.connect(0), &guess), "WRONGPASS");

    let mut admin = log_in(nodes.connect(0), operator);
    assert_eq!(ask(&mut admin, "ACL USERS"), "idle operator shop");
    let list = ask(&mut admin, "ACL LIST");
    assert_has(&list, "user idle off -@all user operator on");
    assert_has(&list, "user shop on -@all (+@read +@write ~cart:* keyspace=default) (+@scan ~*");
    assert_has(&ask(&mut admin, "ACL GETUSER shop"), "roles carts");
    assert_eq!(ask(&mut admin, "ACL GETUSER default"), "null");
    assert_has(&ask(&mut admin, "ACL SETUSER shop on"), "`evenkeel auth`");
}

#[test]
#[ignore = "ci"]
fn rest_manages_accounts_and_no_secret_is_logged() {
    let node = start_secured(TempDir::new(), &["log.level=debug"]);
    let send = |secret: &str, method: &str, path: &str, body: Value| {
        let path = format!("/v1/auth/{path}");
        let bearer = format!("Bearer {secret}");
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let headers = [("authorization", &*bearer)];
        http::request(node.http_port, method, &path, &headers, body.as_bytes()).unwrap()
    };
    let mut admin = log_in(node.connect(), ADMIN_KEY);
    assert_eq!(ask(&mut admin, "CONFIG SET slowlog-log-slower-than 0"), "OK");
    manage(&mut admin, "USER SET shop");
    let grants = |permission: &str, keyspace: &str| {
        let grant = json!({ "permissions": [permission], "keyspace": keyspace, "prefix": "" });
        json!({ "grants": [grant] })
    };
    for (method, path, body, status, part) in [
        ("PUT", "roles/carts", grants("read", "default"), 200, "\"built_in\":false"),
        ("PUT", "users/shop", json!({ "roles": ["carts"] }), 200, "carts"),
        ("DELETE", "roles/carts", Value::Null, 409, "the user `shop` has the role"),
        ("PUT", "roles/admin", grants("read", "*"), 400, "built in"),
        ("DELETE", "roles/read-only", Value::Null, 400, "built in"),
        ("PUT", "roles/x", grants("read", "_system"), 400, "cannot be a keyspace"),
        ("PUT", "roles/x", grants("monitor", "default"), 400, "`monitor`"),
        ("PUT", "roles/x", grants("fly", "*"), 400, "fly"),
        ("PUT", "users/admin", json!({ "roles": [] }), 400, "reserved"),
        ("PUT", "users/a%0Ab", json!({ "roles": [] }), 400, "invalid user name"),
        ("PUT", "users/x", json!({ "roles": ["none"] }), 400, "no role `none`"),
        ("POST", "keys", json!({ "user": "nobody" }), 404, "no user `nobody`"),
        ("POST", "keys", json!({ "user": "shop", "ttl_ms": u64::MAX }), 400, "100 years"),
        ("DELETE", "keys/0123456789abcdef", Value::Null, 404, "no key"),
    ] {
        let response = send(ADMIN_KEY, method, path, body);
        assert_eq!(response.status, status, "{method} {path}: {}", response.text());
        assert_has(&response.text(), part);
    }
    let secrets = [(); 2].map(|()| {
        let created = send(ADMIN_KEY, "POST", "keys", json!({ "user": "shop" }));
        assert_eq!(created.status, 201);
        created.json()["secret"].as_str().unwrap().to_owned()
    });
    let whoami = |secret| send(secret, "GET", "whoami", Value::Null);
    assert_eq!(whoami(&secrets[0]).json()["grants"], grants("read", "default")["grants"]);
    assert_eq!(send(&secrets[0], "GET", "keys", Value::Null).status, 403);
    let mut shown = send(ADMIN_KEY, "GET", "keys", Value::Null).text();
    shown += &manage(&mut admin, "EXPORT").to_string();

    manage(&mut admin, &format!("KEY REVOKE {}", secrets[0]));
    assert_eq!((whoami(&secrets[0]).status, whoami(&secrets[1]).status), (401, 200));
    assert_eq!(send(ADMIN_KEY, "DELETE", "users/shop", Value::Null).status, 204);
    manage(&mut admin, "USER SET shop admin");
    assert_eq!(whoami(&secrets[1]).status, 401);
    shown += &ask(&mut admin, &format!("HELLO 2 AUTH shop {}", secrets[1]));

    shown += &(ask(&mut admin, "SLOWLOG GET 128") + &node.log());
    assert_has(&shown, "key create shop");
    for secret in [ADMIN_KEY, &secrets[0][20..], &secrets[1][20..]] {
        assert!(!shown.contains(secret), "{secret} is in: {shown}");
    }
}

#[test]
#[ignore = "ci"]
fn a_new_admin_key_file_replaces_a_lost_key_without_a_restart() {
    let node = start_secured(TempDir::new(), &[]);
    let file = node.path("admin.key");
    let mut old = log_in(node.connect(), ADMIN_KEY);
    let new_admin = || run(&["auth", "key", "new-admin", file.to_str().unwrap()]);
    assert_has(&new_admin().err, "remove the file first");
    fs::remove_file(&file).unwrap();
    stdout(new_admin());
    let mode = std::os::unix::fs::MetadataExt::mode(&file.metadata().unwrap());
    assert_eq!(mode & 0o777, 0o600);
    let key = fs::read_to_string(&file).unwrap().trim().to_owned();
    let works = |key: &str| text(node.connect().ask(&format!("AUTH {key}"))) == "OK";
    wait_until("the new key works", || works(&key));
    wait_for_logout(&mut old);

    // The SHA-256 hash of "abc", from FIPS 180-2.
    let hash = "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    fs::write(&file, hash).unwrap();
    wait_until("the hashed key works", || works("abc"));
    assert!(!works(hash) && !works(&key));
    fs::remove_file(&file).unwrap();
    wait_until("no key works", || !works("abc"));
}

#[test]
#[ignore = "ci"]
fn a_configuration_that_cannot_authenticate_is_refused() {
    let temp = TempDir::new();
    let short = temp.path.join("short");
    fs::write(&short, "hunter2").unwrap();
    let short = short.display();
    let jwt = |more: &str| format!("{{jwt: {{issuer: a, audience: b, {more}}}}}");
    for (section, problem) in [
        ("{enabled: true}".to_owned(), "nobody can log in"),
        (format!("{{admin_key_file: {short}}}"), "has 7 characters"),
        (format!("{{jwt: {{keys_file: {short}}}}}"), "`auth.jwt.issuer` must be set"),
        (jwt(&format!("keys_file: {short}")), "at least 32 bytes"),
        (jwt("leeway_ms: 0"), "needs `auth.jwt.keys_file`"),
        (jwt("jwks_url: 'http://issuer.invalid/keys'"), "must start with https://"),
        (jwt("jwks_url: 'https://me:hunter2@localhost/'"), "a password"),
        (jwt("jwks_url: 'https://localhost/', leeway_ms: 1m"), "must be 0 to 4000"),
    ] {
        let config =
            format!("node: {{dir: {}}}\nauth: {section}", temp.path.join("data").display());
        let result = run_with_input(&["config", "check", "-"], config.as_bytes());
        assert_eq!(result.code, Some(2), "{section}");
        assert_has(&result.err, problem);
        assert!(!result.err.contains("hunter2"), "{}", result.err);
    }
}

#[test]
#[ignore = "ci"]
fn no_client_can_see_or_change_the_system_keyspace() {
    let node = Standalone::start(&[]);
    let mut client = node.connect();
    let views = ["EVENKEEL KEYSPACE LIST", "CONFIG GET databases", "INFO keyspace", "KEYS *"];
    assert_eq!(ask(&mut client, "DBSIZE"), "0");
    let databases = ask(&mut client, views[1]);
    assert_eq!(manage(&mut client, "USER LIST"), json!({ "users": [] }));
    assert!(!node.log().contains("_system") && !node.path("data/auth").exists());

    manage(&mut client, "USER SET shop");
    assert_has(&node.log(), "_system");
    assert_eq!(ask(&mut client, views[1]), databases);
    let mut shown = views.map(|view| ask(&mut client, view)).concat();
    shown += &(ask(&mut client, "INFO everything") + &cli(node.resp_port, "status").err);
    shown += &stdout(cli(node.resp_port, "keyspace list"));
    shown += &http::get(node.http_port, "/v1/keyspaces").text();
    assert!(!shown.contains("=_system") && !shown.contains(" _system"), "{shown}");
    assert!(!shown.contains("\"_system") && !shown.contains("auth/"), "{shown}");
    for command in [
        "SELECT _system",
        "EVENKEEL KEYSPACE SHOW _system",
        "EVENKEEL KEYSPACE SHARDS _system",
        "EVENKEEL KEYSPACE SNAPSHOT _system 0",
        "EVENKEEL KEYSPACE ALTER _system DEFAULT-TTL-MS 1",
        "EVENKEEL KEYSPACE DROP _system",
        "EVENKEEL KEYSPACE DROP 0",
        "EVENKEEL KEYSPACE CREATE _system REPLICATION paxos",
    ] {
        assert!(ask(&mut client, command).starts_with("ERR"), "{command}");
    }
    assert_eq!(http::get(node.http_port, "/v1/keyspaces/_system/keys/auth").status, 404);
    let selectable = (0..=255).filter(|it| ask(&mut client, &format!("SELECT {it}")) == "OK");
    assert_eq!(Vec::from_iter(selectable), [0, 1, 2]);
    assert_eq!(ask(&mut client, "EVENKEEL KEYSPACE CREATE next REPLICATION local"), "OK");
    assert_eq!(ask(&mut client, "SELECT 3"), "OK");
    assert_eq!(ask(&mut client, "FLUSHALL"), "OK");
    assert_eq!(manage(&mut client, "USER LIST")["users"][0]["name"], "shop");
}

#[test]
#[ignore = "ci"]
fn accounts_can_stay_out_of_a_backup_and_move_on_their_own() {
    let mut old = Nodes::new(1);
    let mut new = Nodes::new(1);
    old.start(0, &[]);
    new.start(0, &[]);
    manage(&mut old.connect(0), "USER SET warehouse read-only");
    let key = create_key(&mut old.connect(0), "warehouse");
    let file = old.path("accounts.json");
    fs::write(&file, stdout(cli(old.port, "auth export"))).unwrap();
    let [backup, export] = ["backup", "export"].map(|name| old.path(name));
    stdout(cli(old.port, &format!("snapshot create --to {backup} --no-accounts")));
    old.kill(0);
    stdout(run(&["export", &old.path("n0"), "--to", &export]));
    stdout(run(&["inspect", &old.path("n0")]));
    for (file, has_accounts) in [(backup, false), (export, true)] {
        let contents = String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
        assert!(contents.contains("warehouse") == has_accounts && !contents.contains("_system"));
    }

    manage(&mut new.connect(0), "USER SET other");
    assert_has(&cli(new.port, &format!("auth import {file}")).err, "--force");
    assert_has(&stdout(cli(new.port, &format!("auth import {file} --force"))), "1 keys");
    new.start(0, &["auth.enabled=true"]);
    assert_eq!(ask(&mut log_in(new.connect(0), &key), "ACL WHOAMI"), "warehouse");
}
