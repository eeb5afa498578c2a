use super::*;
use crate::keys::{RootKey, Seed};

const STAMP: Stamp = Stamp { cluster: 1, node: 2, generation: 3, file_id: 4 };

fn encryption(root: u8) -> Encryption {
    Encryption { root: RootKey::new([root; 32]), seed: Seed::new([9; 32]) }
}

fn blocks() -> Vec<Vec<u8>> {
    vec![b"a secret value".to_vec(), vec![7; 300], (0..=u8::MAX).collect()]
}

fn write(encryption: Option<&Encryption>, compresses: bool) -> Vec<u8> {
    let mut file = Vec::new();
    let mut writer = Writer::create(&mut file, STAMP, encryption, compresses).unwrap();
    blocks().iter().for_each(|block| writer.write_block(block).unwrap());
    writer.finish(true).unwrap();
    file
}

/// Returns the readable blocks, and what ended them if the file is not complete.
fn read(
    file: &[u8],
    stamp: Stamp,
    encryption: Option<&Encryption>,
) -> (Vec<Vec<u8>>, Option<SaveFileError>) {
    let mut found = Vec::new();
    let result = Reader::open(file, stamp, encryption).and_then(|mut reader| {
        while let Some(block) = reader.next_block()? {
            found.push(block.to_vec());
        }
        Ok(())
    });
    (found, result.err())
}

#[test]
fn a_truncated_or_changed_file_gives_its_first_blocks_and_an_error() {
    let key = encryption(1);
    for (encryption, compresses) in [(None, false), (None, true), (Some(&key), true)] {
        let file = write(encryption, compresses);
        let (found, error) = read(&file, STAMP, encryption);
        assert!(found == blocks() && error.is_none(), "{error:?}");
        let mut counts = std::collections::BTreeSet::new();
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 0x10;
            for damaged in [&file[..at], &changed] {
                let (found, error) = read(damaged, STAMP, encryption);
                assert!(blocks().starts_with(&found) && error.is_some(), "byte {at}");
                counts.insert(found.len());
            }
        }
        assert_eq!(Vec::from_iter(counts), [0, 1, 2, 3]);
    }
}

#[test]
fn a_file_with_another_stamp_is_refused() {
    let file = write(None, true);
    let error = |stamp| read(&file, stamp, None).1.unwrap();
    assert!(matches!(error(Stamp { cluster: 9, ..STAMP }), SaveFileError::Foreign));
    assert!(matches!(error(Stamp { node: 9, ..STAMP }), SaveFileError::Foreign));
    assert!(matches!(error(Stamp { generation: 9, ..STAMP }), SaveFileError::Outdated));
    assert!(matches!(error(Stamp { file_id: 9, ..STAMP }), SaveFileError::Copied));
}

#[test]
fn an_encrypted_file_needs_its_key_and_a_node_with_a_key_reads_no_other() {
    let plain = write(None, false);
    let sealed = write(Some(&encryption(1)), false);
    let has_secret = |file: &[u8]| file.windows(6).any(|it| it == b"secret");
    assert!(has_secret(&plain) && !has_secret(&sealed));
    assert!(read(&sealed, STAMP, None).0.is_empty());
    assert!(read(&sealed, STAMP, Some(&encryption(2))).0.is_empty());
    assert!(read(&plain, STAMP, Some(&encryption(1))).0.is_empty());
}
