//! Dotenv, INI and other file types, as written by `sops`.

use smr_sops::{Error, decrypt_file, has_encrypted_value, is_encrypted};

use crate::support::{flat_header, ours, seal, sealed_json};

fn decrypted(name: &str, text: &str) -> String {
    assert!(is_encrypted(text), "{text}");
    let (plain, values) = decrypt_file(name, text, &ours()).expect("whole");
    assert!(!has_encrypted_value(&plain), "{}", *plain);
    assert!(!values.is_empty());
    plain.to_string()
}

#[test]
fn variables_round_trip() {
    let [password, lines, comment] = [
        ("p a#s='s", "str", "PASSWORD:"),
        ("one\ntwo", "str", "LINES:"),
        (" who has it", "comment", ""),
    ]
    .map(|(text, kind, place)| seal(text.as_bytes(), kind, place));
    let body = format!(
        "#{comment}\nPASSWORD={password}\n\nEMPTY=\nLINES={lines}\nREGION_unencrypted=eu=1\\n2\n"
    );
    let header = flat_header("sops_", b"p a#s='sone\ntwoeu=1\n2");
    let expected = "#\nPASSWORD=p a#s='s\n\nEMPTY=\nLINES=one\\ntwo\nREGION_unencrypted=eu=1\\n2\n";
    assert_eq!(decrypted(".env", &format!("{body}{header}")), expected);
    let altered = format!("{body}ADDED_unencrypted=1\n{header}");
    assert!(matches!(decrypt_file(".env", &altered, &ours()), Err(Error::Altered)));
    let plain = format!("{body}ADDED=1\n{header}");
    assert!(matches!(
        decrypt_file(".env", &plain, &ours()),
        Err(Error::UnencryptedValue { line: 7, .. })
    ));
    let behind = format!("{body}{header}ADDED=1\n");
    assert!(matches!(decrypt_file(".env", &behind, &ours()), Err(Error::Altered)));
}

#[test]
fn ini_round_trips_with_quotes_where_they_are_needed() {
    let [top, password, comment] = [
        ("top", "str", "DEFAULT:name:"),
        ("a;b", "str", "db:password:"),
        ("who has it", "comment", "db:"),
    ]
    .map(|(text, kind, place)| seal(text.as_bytes(), kind, place));
    let body = format!(
        "name = {top}\n\n[db]\n; {comment}\npassword      = {password}\nport_unencrypted = 5432\n\n"
    );
    let header = flat_header("", b"topa;b5432");
    let expected = "name = top\n\n[db]\n; \npassword      = `a;b`\nport_unencrypted = 5432\n\n";
    assert_eq!(decrypted("app.ini", &format!("{body}[sops]\n{header}")), expected);
}

#[test]
fn a_file_of_another_kind_is_taken_out_of_its_envelope() {
    let text = sealed_json("data", b"licence 42\nfor the shop\n");
    assert_eq!(decrypted("licence.txt", &text), "licence 42\nfor the shop\n");
    let json: serde_json::Value = serde_json::from_str(&decrypted("data.json", &text))
        .expect("JSON as other programs read it");
    assert_eq!(json, serde_json::json!({"data": "licence 42\nfor the shop\n"}));
    let other = sealed_json("key", b"x");
    assert!(decrypted("key", &other).contains("\"key\": \"x\""));
    let bytes = decrypt_file("key.bin", &sealed_json("data", &[0xff, 0xfe]), &ours());
    assert!(matches!(bytes, Err(Error::Binary { .. })), "{bytes:?}");
}

#[test]
fn a_value_without_its_file_is_found() {
    let value = seal(b"x", "str", "a:");
    assert!(has_encrypted_value(&format!("kind: secret\nspec: {{data: {{a: '{value}'}}}}\n")));
    assert!(!has_encrypted_value("it begins with `ENC[AES256_GCM,data:...`"));
    assert!(!is_encrypted(&format!("PASSWORD={value}\n")));
}
