use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use super::*;

struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Files {
        Files(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, text: &[u8], mode: u32) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        path
    }
}

const HEX: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1B1C1D1E1F";
const BASE64: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

#[test]
fn hexadecimal_and_base64_decode_to_the_same_key() {
    let key = RootKey::new(std::array::from_fn(|index| index as u8));
    for text in [HEX, &format!(" {HEX}\r\n\n"), BASE64, BASE64.trim_end_matches('='), "\t"] {
        match parse(text.as_bytes()) {
            Ok(read) => assert_eq!(RootKey::new(*read), key, "{text}"),
            Err(reason) => {
                assert_eq!((text, &*reason), ("\t", "it has 0 characters, not 64 or 44"))
            }
        }
    }
    let url = "-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_8=";
    assert_eq!(parse(url.as_bytes()), parse(url.replace('-', "+").replace('_', "/").as_bytes()));
}

#[test]
fn an_invalid_key_is_refused_with_a_reason() {
    let long = "a".repeat(2000);
    for (text, reason) in [
        (&HEX[1..], "it has 63 characters, not 64 or 44"),
        (&HEX.replace('f', "g").replace('0', "-"), "it is neither hexadecimal nor base64"),
        (&BASE64.replace("8=", "9="), "it is neither hexadecimal nor base64"),
        (&BASE64.replace('=', "A"), "it is neither hexadecimal nor base64"),
        (&"ab".repeat(32), "all its bytes are the same, so it is not random"),
        (&long, "it is larger than 1024 bytes"),
    ] {
        assert_eq!(parse(text.as_bytes()).unwrap_err(), reason, "{text}");
    }
}

#[test]
fn a_key_that_others_can_read_is_not_used() {
    let temp = Files::new();
    for mode in 0..0o1000 {
        let file = temp.write("key", HEX.as_bytes(), mode | 0o400);
        let read = read(&file);
        let is_open = mode & 0o007 != 0 || mode & 0o020 != 0;
        assert_eq!(read.is_err(), is_open, "{mode:o}");
        if let Err(failure) = read {
            let text = failure.to_string();
            assert!(text.contains("chmod 600") && text.contains("/key"), "{text}");
        }
    }
}

#[test]
fn a_new_key_file_is_private_and_never_overwritten() {
    let temp = Files::new();
    let path = temp.0.path().join("root.key");
    let missing = read(&path).unwrap_err().to_string();
    assert!(missing.contains("evenkeel key new"), "{missing}");
    let created = create(&path, &std::array::from_fn(|index| index as u8)).unwrap();
    assert_eq!(read(&path).unwrap(), created);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_to_string(&path).unwrap(), format!("{}\n", HEX.to_lowercase()));
    let again = create(&path, &[7; KEY_SIZE]).unwrap_err().to_string();
    assert!(again.contains("Choose another name"), "{again}");
    assert_eq!(read(&path).unwrap(), created);
    assert!(read(temp.0.path()).unwrap_err().to_string().contains("is not a regular file"));
}

#[test]
fn a_key_saved_by_a_windows_editor_is_read() {
    let text = format!("\u{feff}{HEX}\r\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [text.as_bytes(), &utf16, &utf16[2..]] {
        assert_eq!(parse(saved).unwrap(), parse(HEX.as_bytes()).unwrap());
    }
}
