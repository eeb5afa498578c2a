//! `evenkeel import` from real servers and their RDB files.

use std::process::Command;

use crate::binary::evenkeel;
use crate::programs::{output_of, python_program, redis_server};
use crate::standalone::Standalone;

fn import_from(name: &str) {
    let (Some(python), Some((server, _))) = (python_program("python"), redis_server(name)) else {
        return;
    };
    let node = Standalone::start(&[]);
    let mut command = Command::new(python);
    command.arg("clients/redis_import.py").arg(evenkeel()).arg(node.resp_port.to_string());
    assert!(output_of(command.arg(server).arg("600")).ends_with("all passed\n"));
}

#[test]
#[ignore = "ci"]
fn keys_from_redis_are_imported_unchanged() {
    import_from("redis-server");
}

#[test]
#[ignore = "ci"]
fn keys_from_valkey_are_imported_unchanged() {
    import_from("valkey-server");
}
