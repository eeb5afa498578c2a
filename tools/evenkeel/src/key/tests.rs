use std::fs;
use std::path::PathBuf;

use evenkeel_engine::{Identity, Options, Record, RecordKind, Replay};

use super::*;

struct Files(tempfile::TempDir);

impl Files {
    /// Creates a temporary directory with the key files `old`, `new` and `other`.
    fn new() -> Files {
        let temp = Files(tempfile::tempdir().unwrap());
        for name in ["old", "new", "other"] {
            run(&KeyCommand::New { file: temp.file(name) }).unwrap();
        }
        temp
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Creates a data directory with one record.
    fn create(&self, options: Options) -> PathBuf {
        let dir = self.file("data");
        let identity = Identity { cluster: 7, node: 3, name: "node-3".to_owned() };
        let kind = RecordKind::Entry;
        let stamp = [1, 1];
        let payload = &b"secret"[..];
        let record = Record { kind, stream: 1, position: 1, stamp, commit: 0, payload };
        block_on(async {
            let disk = open_disk(&dir).unwrap();
            let mut engine = Engine::create(disk, options, identity).await.unwrap();
            engine.append(&record).unwrap();
            engine.close().await.unwrap();
        });
        dir
    }

    fn encrypted(&self, name: &str) -> Options {
        let encryption = Some(encryption(&self.file(name)).unwrap());
        Options { encryption, segment_size: 1 << 20, ..Options::default() }
    }

    fn rotate(&self, old: &str, new: &str) -> Result<(), String> {
        let dir = self.file("data");
        let old = self.file(old);
        let new = self.file(new);
        run(&KeyCommand::Rotate { dir, old, new }).map_err(|failure| failure.to_string())
    }

    fn opens(&self, name: &str) -> Result<(), String> {
        let disk = open_disk(&self.file("data")).unwrap();
        let mut payload = LastPayload::default();
        block_on(Engine::open(disk, self.encrypted(name), &mut payload))
            .map_err(|error| error.to_string())?;
        assert_eq!(payload.0, b"secret");
        Ok(())
    }
}

#[derive(Default)]
struct LastPayload(Vec<u8>);

impl Replay for LastPayload {
    fn record(&mut self, record: &Record<'_>, _: evenkeel_engine::Location) {
        self.0 = record.payload.to_vec();
    }
}

#[test]
fn after_rotation_only_the_new_key_opens_the_directory() {
    let temp = Files::new();
    let dir = temp.create(temp.encrypted("old"));
    let bytes = fs::read(dir.join("segment-00000001.log")).unwrap();
    assert!(!bytes.windows(6).any(|bytes| bytes == b"secret"), "found plaintext on disk");
    show(&dir).unwrap();
    temp.rotate("old", "new").unwrap();
    // Repeating a completed rotation succeeds.
    temp.rotate("old", "new").unwrap();
    let wrong = temp.opens("old").unwrap_err();
    assert!(wrong.contains("opens with the root key"), "{wrong}");
    temp.opens("new").unwrap();
    let wrong_old_key = temp.rotate("other", "old").unwrap_err();
    assert!(wrong_old_key.contains("Pass the current root key as `--old`"), "{wrong_old_key}");
    temp.opens("new").unwrap();
}

#[test]
fn invalid_rotations_are_refused() {
    let temp = Files::new();
    let none = temp.rotate("old", "new").unwrap_err();
    assert!(none.contains("DIR/node-N/data"), "{none}");
    assert!(!temp.file("data").exists(), "the data directory was created");
    let dir = temp.create(Options { segment_size: 1 << 20, ..Options::default() });
    let plain = temp.rotate("old", "new").unwrap_err();
    assert!(plain.contains("not encrypted"), "{plain}");
    let same = temp.rotate("old", "old").unwrap_err();
    assert!(same.contains("hold the same key"), "{same}");
    let running = open_disk(&dir).unwrap();
    let locked = temp.rotate("old", "new").unwrap_err();
    assert!(locked.contains("Stop the node first"), "{locked}");
    drop(running);
    assert!(show(&temp.file("nowhere")).is_err());
}
