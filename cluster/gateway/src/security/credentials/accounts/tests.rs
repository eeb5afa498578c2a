use super::*;

const FORMAT_1: &str = concat!(
    r#"{"format":1,"revision":3,"users":{"shop":{"roles":["carts","monitor"]}},"#,
    r#""roles":{"carts":{"grants":[{"permissions":["read"],"keyspace":"carts","prefix":"eu:"}]}},"#,
    r#""keys":{"00000000000000ff":{"user":"shop","description":"web","hash":"sha256:"#,
    r#"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855","#,
    r#""created_at_ms":5,"expires_at_ms":null}}}"#
);

fn key(created_at_ms: u64, expires_at_ms: Option<u64>) -> StoredKey {
    let user = "shop".to_owned();
    let description = String::new();
    StoredKey { user, description, hash: KeyHash::of(b""), created_at_ms, expires_at_ms }
}

#[test]
fn format_1_is_read_and_written_unchanged_and_a_later_format_is_refused() {
    let accounts = Accounts::decode(FORMAT_1.as_bytes()).unwrap();
    assert_eq!(accounts.keys["00000000000000ff"].hash, KeyHash::of(b""));
    assert_eq!(accounts.encode(), FORMAT_1);
    assert!(Accounts::decode(br#"{"format":2,"new":0}"#).unwrap_err().contains("format 2"));
}

#[test]
fn expired_keys_make_room_at_the_limit() {
    let mut accounts = Accounts::default();
    accounts.set_user("shop", &[]).unwrap();
    for number in 0..KEY_COUNT_MAX {
        accounts.add_key(&format!("{number:016x}"), key(0, (number < 2).then_some(10))).unwrap();
    }
    let id = "f".repeat(16);
    assert_eq!(accounts.add_key(&id, key(9, None)).unwrap_err().code, Code::FailedPrecondition);
    accounts.add_key(&id, key(10, None)).unwrap();
    assert_eq!(accounts.keys.len(), KEY_COUNT_MAX - 1);
    assert!(accounts.encode_checked().is_ok());
}

#[test]
fn a_document_that_exceeds_one_value_is_refused() {
    let mut accounts = Accounts::default();
    let keyspace = "*".to_owned();
    let prefix = "x".repeat(TEXT_SIZE_MAX);
    let grants = vec![Grant { permissions: vec![Permission::Read], keyspace, prefix }; 64];
    (0..60).for_each(|number| accounts.set_role(&format!("role{number}"), &grants).unwrap());
    assert_eq!(accounts.encode_checked().unwrap_err().code, Code::FailedPrecondition);
}

#[test]
fn an_import_keeps_the_revision_and_obeys_the_rules() {
    let mut exported = Accounts::decode(FORMAT_1.as_bytes()).unwrap();
    let mut accounts = Accounts { revision: 9, ..Accounts::default() };
    accounts.import(&exported, false).unwrap();
    assert_eq!(accounts, Accounts { revision: 9, ..exported.clone() });
    exported.users.clear();
    assert_eq!(accounts.import(&exported, true).unwrap_err().code, Code::NotFound);
}
