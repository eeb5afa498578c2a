//! The files of the web console, and the console in a browser.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::binary::TempDir;
use crate::cluster::Cluster;
use crate::http::{get, request};
use crate::programs::{output_of, program, python_program};
use crate::standalone::Standalone;

/// Relative to the package directory, where Cargo runs the tests.
const SOURCES: &str = "../cluster/gateway/console";

/// Writes an admin key into the directory, and returns its path.
fn write_admin_key(directory: &Path) -> String {
    let path = directory.join("admin.key");
    fs::write(&path, "the-admin-key-of-the-console-test-0123456789\n").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path.display().to_string()
}

#[test]
fn every_file_is_public_and_has_its_type_a_strict_policy_and_an_entity_tag() {
    let temp = TempDir::new();
    let key_file = format!("auth.admin_key_file={}", write_admin_key(&temp.path));
    let node = Standalone::start_in(temp, &["auth.enabled=true", &key_file]);
    let mut files = vec![
        ("index.html".to_owned(), "text/html"),
        ("console.css".to_owned(), "text/css"),
        ("icon.svg".to_owned(), "image/svg+xml"),
        ("main.js".to_owned(), "text/javascript"),
    ];
    for directory in ["components", "lib", "pages"] {
        for entry in fs::read_dir(Path::new(SOURCES).join(directory)).unwrap() {
            let name = format!("{directory}/{}", entry.unwrap().file_name().display());
            files.push((name, "text/javascript"));
        }
    }
    for (name, media_type) in files {
        let path = if name == "index.html" { "/".to_owned() } else { format!("/console/{name}") };
        let response = get(node.http_port, &path);
        assert_eq!(response.status, 200, "{path} is missing from `console.rs`");
        let source = fs::read_to_string(Path::new(SOURCES).join(&name)).unwrap();
        assert_eq!(response.text(), source, "{path}");
        let header = |name| response.header(name).unwrap();
        assert!(header("content-type").starts_with(media_type), "{path}");
        assert_eq!(header("x-content-type-options"), "nosniff");
        assert_eq!(header("cache-control"), "no-cache");
        let policy = header("content-security-policy");
        for part in ["default-src 'none'", "frame-ancestors 'none'", "require-trusted-types-for"] {
            let is_lax = policy.contains("-inline") || policy.contains("-eval");
            assert!(policy.contains(part) && !is_lax, "{policy}");
        }
        let status_with = |tag| {
            request(node.http_port, "GET", &path, &[("if-none-match", tag)], b"").unwrap().status
        };
        assert_eq!([header("etag"), "\"other\""].map(status_with), [304, 200], "{path}");
    }
    for path in ["/console/package.json", "/console/../Cargo.toml"] {
        assert_eq!(get(node.http_port, path).status, 404, "{path}");
    }
}

#[test]
#[ignore = "ci"]
fn an_operator_runs_a_cluster_from_a_browser() {
    let Some(chromium) = program("chromium") else { return };
    let Some(python) = python_program("python") else { return };
    let temp = TempDir::new();
    let key_file = write_admin_key(&temp.path);
    let settings = [
        "auth.enabled=true",
        &format!("auth.admin_key_file={key_file}"),
        "cluster.shards=6",
        // A request that the user sends during an election must wait, not fail.
        "cluster.request_timeout_ms=20000",
    ];
    let arguments: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
    let cluster = Cluster::start_with(&temp.path.join("cluster"), 3, &arguments);
    let output = output_of(
        Command::new(python)
            .arg("clients/console.py")
            .arg(chromium)
            .args([format!("http://127.0.0.1:{}", cluster.http_port_of(1)), key_file])
            .arg(cluster.port_of(1).to_string())
            .args([1, 3].map(|node| cluster.node_process_id(node).unwrap().to_string())),
    );
    assert!(output.ends_with("all steps passed\n"), "{output}");
}
