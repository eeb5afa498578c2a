//! `evenkeel import` from real servers and their RDB files.

use std::process::Command;

use crate::binary::evenkeel;
use crate::programs::{output_of, program, python_program};
use crate::standalone::Standalone;

fn import_from(name: &str) {
    let (Some(python), Some(server)) = (python_program("python"), program(name)) else { return };
    let node = Standalone::start(&[]);
    let mut command = Command::new(python);
    command.arg("clients/redis_import.py").arg(evenkeel()).arg(node.resp_port.to_string());
    assert!(output_of(command.arg(server).arg("600")).ends_with("all passed\n"));
}

#[test]
fn keys_from_redis_are_imported_unchanged() {
    import_from("redis-server");
}

#[test]
fn keys_from_valkey_are_imported_unchanged() {
    import_from("valkey-server");
}
