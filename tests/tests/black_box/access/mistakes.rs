//! Input as operators and applications give it.

use std::io::{Read, Write};

use super::*;

#[test]
#[ignore = "ci"]
fn an_admin_key_works_as_an_editor_saved_it_and_its_open_mode_gets_a_warning() {
    let temp = TempDir::new();
    let file = temp.path.join("admin.key");
    let text = format!("\u{feff}{ADMIN_KEY}\r\n");
    fs::write(&file, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o666)).unwrap();
    let setting = format!("auth.admin_key_file={}", file.display());
    let node = Standalone::start_in(temp, &["auth.enabled=true", &setting]);
    assert_eq!(code(&node.connect().call(&[b"AUTH", text.as_bytes()]).unwrap()), "");
    wait_until("the node warns", || node.log().contains("other users can write"));
}

#[test]
#[ignore = "ci"]
fn a_pattern_in_a_grant_gets_a_warning_and_grants_no_more() {
    let node = start(&[]);
    let grants = json!([{ "permissions": ["read"], "keyspace": "default", "prefix": "cart:*" }]);
    let key = create_user(&node, "shop", &grants);
    let role =
        rest(&node, Some(ADMIN_KEY), "PUT", "/v1/auth/roles/shop", &json!({ "grants": grants }));
    assert!(role.json()["warnings"][0].as_str().unwrap().contains("literally"));
    assert!(role.header("date").unwrap().ends_with(" GMT"));
    assert_eq!(code(&log_in(&node, &key).ask("GET cart:1")), "NOPERM");
}

#[test]
#[ignore = "ci"]
fn only_an_admin_of_the_cluster_raises_a_budget_past_the_memory() {
    let node = start(&[]);
    let key =
        create_user(&node, "owner", &json!([{ "permissions": ["admin"], "keyspace": "shared" }]));
    let alter = |key, bytes: u64| {
        log_in(&node, key).ask(&format!("EVENKEEL KEYSPACE ALTER shared MEMORY-MAX {bytes}"))
    };
    assert_eq!(code(&alter(&key, 10 << 40)), "NOPERM");
    assert_eq!(code(&alter(ADMIN_KEY, 10 << 40)), "");
    assert_eq!(code(&alter(&key, 9 << 40)), "");
}

#[test]
#[ignore = "ci"]
fn a_health_check_starts_no_login_deadline_on_a_connection_with_a_login() {
    let node = start(&[]);
    let connect = || std::net::TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
    let mut shared = connect();
    let head = "GET /livez HTTP/1.1\r\nhost: localhost\r\n";
    write!(shared, "{head}authorization: Bearer {ADMIN_KEY}\r\n\r\n{head}\r\n").unwrap();
    log_in(&node, ADMIN_KEY);
    connect().read_to_end(&mut Vec::new()).ok(); // This one is closed at its deadline.
    write!(shared, "{head}connection: close\r\n\r\n").unwrap();
    let mut responses = String::new();
    shared.read_to_string(&mut responses).unwrap();
    assert_eq!(responses.matches("200 OK").count(), 3);
}

#[test]
#[ignore = "ci"]
fn a_page_of_values_fits_a_default_grpc_client_and_metadata_has_no_values() {
    let node = start(&[]);
    let mut admin = log_in(&node, ADMIN_KEY);
    for key in b"abcde" {
        assert_eq!(code(&admin.call(&[b"SET", &[*key], &vec![b'v'; 1_000_000]]).unwrap()), "");
    }
    for (option, count_max) in [("values", 3), ("metadata", 5)] {
        let mut token = Some(String::new());
        let mut all = Vec::new();
        while let Some(next) = token {
            let path = format!("/v1/keyspaces/default/keys?{option}=true&page_token={next}");
            let page = rest(&node, Some(ADMIN_KEY), "GET", &path, &Value::Null).json();
            assert!(page["keys"][count_max].is_null());
            all.extend(
                page["keys"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| (it["size"] == 1_000_000, it["value"].is_null())),
            );
            token = page["next_page_token"].as_str().map(str::to_owned);
        }
        assert_eq!(all, [(option == "metadata", option == "metadata"); 5]);
    }
}
