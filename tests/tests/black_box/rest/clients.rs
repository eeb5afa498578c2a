//! The OpenAPI document, and third-party clients: curl and schemathesis.

use std::fs;
use std::process::Command;

use super::{Api, MIB, key_path};
use crate::binary::incompressible;
use crate::programs::{output_of, program, python_program};
use crate::standalone::Standalone;

/// The published document, relative to the package directory, where Cargo runs the tests.
const DOCUMENT: &str = "../proto/openapi.json";
const SCHEMATHESIS_SETTINGS: &str = "clients/schemathesis.toml";

#[test]
#[ignore = "ci"]
fn the_published_openapi_document_is_the_one_that_the_node_serves() {
    let node = Standalone::start(&[]);
    let served = Api(node.http_port).get("/openapi.json").expect(200).text();
    if std::env::var_os("REWRITE").is_some() {
        fs::write(DOCUMENT, &served).unwrap();
    }
    assert!(
        fs::read_to_string(DOCUMENT).unwrap() == served,
        "proto/openapi.json is out of date: run `REWRITE=1 cargo test -p evenkeel-tests --test \
         black_box -- --include-ignored openapi_document`"
    );
}

#[test]
#[ignore = "ci"]
fn curl_stores_exactly_the_bytes_that_it_sends() {
    let Some(curl) = program("curl") else { return };
    let node = Standalone::start(&[]);
    let api = Api(node.http_port);
    let path = key_path("default", "a/b%20c");
    api.put(&path, "");
    let url = format!("http://127.0.0.1:{}{path}", node.http_port);
    let run = |arguments: &[&str]| {
        let mut command = Command::new(&curl);
        command.current_dir(&node.temp.path).args(["-qsS", "--noproxy", "*", "--fail-with-body"]);
        output_of(command.args(arguments).arg(&url))
    };
    let document = "{\"value\": \"x\"}\n";
    let large = incompressible(1, MIB);
    fs::write(node.path("file.json"), document).unwrap();
    fs::write(node.path("large"), &large).unwrap();
    for version in ["--http1.1", "--http2-prior-knowledge"] {
        run(&[version, "-X", "PUT", "-d", "a=b+c%20"]);
        assert_eq!(run(&[version]), "a=b+c%20");
        let json = "content-type: application/json";
        run(&[version, "-X", "PUT", "--data-binary", "@file.json", "-H", json]);
        assert_eq!(run(&[version, "--etag-save", "etag"]), document);
        assert_eq!(run(&[version, "--etag-compare", "etag", "-w", "%{http_code}"]), "304");
        let heads = run(&[version, "-T", "large", "-H", "expect: 100-continue", "-D", "-"]);
        assert_eq!(heads.split(' ').nth(1), Some("100"), "{heads}");
        assert!(api.get(&path).body == large);
    }
    run(&["-T", "file.json", "-H", "transfer-encoding: chunked"]);
    assert_eq!(api.get(&path).text(), document);
}

#[test]
#[ignore = "ci"]
fn schemathesis_finds_no_response_that_differs_from_the_document() {
    let Some(schemathesis) = python_program("schemathesis") else { return };
    let node = Standalone::start(&[]);
    Api(node.http_port).put(&key_path("default", "greeting"), "hello");
    let mut command = Command::new(schemathesis);
    command.current_dir(&node.temp.path).env("NO_PROXY", "127.0.0.1");
    command.arg("--config-file").arg(fs::canonicalize(SCHEMATHESIS_SETTINGS).unwrap());
    command.arg("run").arg(format!("http://127.0.0.1:{}/openapi.json", node.http_port));
    let report = output_of(&mut command);
    assert!(report.contains("passed"), "{report}");
}
