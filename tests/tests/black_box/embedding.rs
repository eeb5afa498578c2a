//! The page on Rust programs: a directory passes between the library and the server, and the `redis` crate works.

use std::time::Duration;

use evenkeel_db::{Batch, Db, ErrorKind, Scan};

use crate::binary::TempDir;
use crate::cluster::free_ports;
use crate::resp::check;
use crate::standalone::Standalone;

mod cluster_example;

#[test]
fn a_directory_passes_from_the_library_to_the_server_and_back() {
    let temp = TempDir::new();
    let dir = temp.path.join("data");
    let db = Db::open(&dir).unwrap();
    db.write(Batch::new().put("visits", "41").put_with_ttl(
        "brief",
        "1",
        Duration::from_secs(3600),
    ))
    .unwrap();
    drop(db);

    let address = format!("127.0.0.1:{}", free_ports(1));
    let mut node =
        Standalone::start_in(temp, &["cluster.shards=64", &format!("listen.redis={address}")]);
    let client = &mut node.connect();
    check(client, "PERSIST brief", "Integer(1)");
    check(client, "HSET cart book 1", "Integer(1)");
    assert_eq!(cluster_example::count_visit(&format!("redis://{address}")).unwrap(), 42);
    assert_eq!(Db::open(&dir).unwrap_err().kind(), ErrorKind::Locked);
    node.process.kill().unwrap();
    node.process.wait().unwrap();

    let db = Db::open(&dir).unwrap();
    let values = Vec::from_iter(db.scan(Scan::all()).map(|entry| entry.unwrap().value));
    assert_eq!(values, [&b"1"[..], b"user:1", b"42"]);
    assert_eq!(db.get("cart").unwrap_err().kind(), ErrorKind::WrongType);
}

#[test]
fn the_library_opens_a_directory_with_the_default_number_of_shards() {
    let mut node = Standalone::start_in(TempDir::new(), &["cluster.shards=64"]);
    check(&mut node.connect(), "INCR a", "Integer(1)");
    node.process.kill().unwrap();
    node.process.wait().unwrap();

    let db = Db::open(node.temp.path.join("data")).unwrap();
    db.write(Batch::new().put("b", "2").put("c", "3")).unwrap();
    assert_eq!((db.get("a"), db.len()), (Ok(Some(b"1".to_vec())), Ok(3)));
}

#[test]
fn the_page_has_the_tested_example() {
    let example = include_str!("embedding/cluster_example.rs").replace("pub(crate) ", "");
    assert!(include_str!("../../../docs/embedding.md").contains(&example));
}
