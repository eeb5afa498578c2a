use super::*;
use crate::snapshot::target::Target;

const STORED_CHUNK_SIZE: usize = CHUNK_HEAD_SIZE + CHUNK_SIZE + TAG_SIZE;

fn root() -> BackupKey {
    BackupKey(Zeroizing::new(std::array::from_fn(|index| index as u8)))
}

fn encrypt(plain: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut encryptor = Encryptor::begin(&root(), &mut file);
    plain.chunks(50_000).for_each(|piece| encryptor.write(piece, &mut file));
    encryptor.finish(&mut file);
    file
}

fn decrypt(file: &[u8]) -> Result<Vec<u8>, DecryptError> {
    let (start, mut rest) = file.split_at(file.len().min(HEADER_SIZE));
    let mut decryptor = Decryptor::begin(start, Some(&root()))?;
    let mut plain = Vec::new();
    while decryptor.read(&mut rest, &mut plain)? {}
    assert_eq!(decryptor.offset(), file.len() as u64);
    Ok(plain)
}

#[test]
fn every_size_around_a_chunk_boundary_is_decrypted_whole() {
    for size in [0, 1, CHUNK_SIZE - 1, CHUNK_SIZE, CHUNK_SIZE + 1, 3 * CHUNK_SIZE] {
        let plain: Vec<u8> = (0..size).map(|index| (index % 251) as u8).collect();
        assert!(decrypt(&encrypt(&plain)).unwrap() == plain, "{size} bytes");
    }
}

#[test]
fn every_flipped_bit_and_every_truncation_is_detected() {
    let file = encrypt(b"a short backup");
    for bit in 0..file.len() * 8 {
        let mut changed = file.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        let error = decrypt(&changed).unwrap_err();
        assert!(!matches!(error, DecryptError::KeyWrong { .. }), "bit {bit} blames the key");
    }
    for size in 0..file.len() {
        assert!(matches!(decrypt(&file[..size]), Err(DecryptError::Truncated(_))), "{size}");
    }
}

#[test]
fn a_discarded_chunk_shares_no_nonce_and_cannot_be_put_back() {
    let mut file = Vec::new();
    let mut encryptor = Encryptor::begin(&root(), &mut file);
    encryptor.write(b"kept", &mut file);
    encryptor.commit();
    encryptor.write(&vec![1; CHUNK_SIZE], &mut file);
    let discarded = file.split_off(HEADER_SIZE);
    encryptor.roll_back();
    encryptor.write(&vec![2; CHUNK_SIZE], &mut file);
    encryptor.finish(&mut file);
    assert!(decrypt(&file).unwrap() == [b"kept".to_vec(), vec![2; CHUNK_SIZE]].concat());
    assert_ne!(file[HEADER_SIZE..][..8], discarded[..8]);

    file[HEADER_SIZE..][..STORED_CHUNK_SIZE].copy_from_slice(&discarded);
    assert!(matches!(decrypt(&file), Err(DecryptError::Chunk(_))));
}

#[test]
fn an_encrypted_file_continues_from_its_last_commit_after_a_retry() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    let mut target = Target::create(&path, true, Some(&root())).unwrap();
    let [kept, discarded, last] = [1, 2, 3].map(|byte| vec![byte; CHUNK_SIZE * 3 / 2]);
    target.write(&kept).unwrap();
    target.commit().unwrap();
    for _ in 0..2 {
        target.write(&discarded).unwrap();
        target.roll_back().unwrap();
    }
    target.write(&last).unwrap();
    let size = target.finish().unwrap();
    let file = std::fs::read(&path).unwrap();
    assert_eq!(size, file.len() as u64);
    assert!(decrypt(&file).unwrap() == [kept, last].concat());
}

/// The file was produced from the format description by another implementation.
#[test]
fn a_file_of_format_1_opens() {
    let text = "\
        454b45420100000050dce7bf6d40043f07070707070707070707070707070707070707070707070707070707\
        070707077a3a0f58000000000000000004000000000000009c067deae0a1f61e52c56e790f8d2fc8ed45dcca\
        050000000000000002000000010000008ee3a7faa68f7fe3d65b900c7ab9a619d591";
    let byte = |index| u8::from_str_radix(&text[index..index + 2], 16).unwrap();
    let file: Vec<u8> = (0..text.len()).step_by(2).map(byte).collect();
    assert_eq!(decrypt(&file).unwrap(), b"backup");
}
