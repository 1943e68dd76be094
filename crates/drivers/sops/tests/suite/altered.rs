//! Tests that a file modified without `sops` is rejected, with the position where possible.

use smr_sops::{Error, KeyError, Keys, decrypt, is_encrypted};

use crate::support::{data, file, ours};

/// Returns the file with the first `from` replaced.
fn changed(name: &str, from: &str, to: &str) -> String {
    let text = file(name);
    assert!(text.contains(from), "`{from}` is not in `{name}`");
    text.replacen(from, to, 1)
}

fn refused(text: &str) -> Error {
    decrypt(text, &ours()).expect_err("altered")
}

fn line(text: &str, begin: &str) -> usize {
    1 + text.lines().position(|line| line.trim_start().starts_with(begin)).expect("the line")
}

#[test]
fn an_altered_value_is_named() {
    let text =
        changed("definitions.yaml", "port: ENC[AES256_GCM,data:", "port: ENC[AES256_GCM,data:AAAA");
    match refused(&text) {
        Error::Value { path, line: found } => {
            assert_eq!((path.as_str(), found), ("spec.port", line(&text, "port:")));
        }
        error => panic!("{error}"),
    }
}

#[test]
fn a_moved_value_is_named() {
    let text = file("some.yaml");
    let value = |name: &str| {
        let line = text.lines().find(|line| line.trim_start().starts_with(name)).expect("the line");
        line.split_once(": ").expect("a value").1.to_owned()
    };
    let moved = text.replacen(&value("password"), &value("port"), 1);
    let Error::Value { path, .. } = refused(&moved) else { panic!("not the value") };
    assert_eq!(path, "spec.password");
}

#[test]
fn a_value_under_another_key_is_named() {
    let text = changed("definitions.yaml", "    password: ", "    passphrase: ");
    let Error::Value { path, .. } = refused(&text) else { panic!("not the value") };
    assert_eq!(path, "spec.passphrase");
}

#[test]
fn values_that_were_removed_or_swapped_are_noticed() {
    let text = file("some.yaml");
    let users: Vec<&str> = text.lines().filter(|line| line.starts_with("        - ENC")).collect();
    let [first, second] = users[..] else { panic!("two users") };
    let removed = text.replacen(&format!("{first}\n"), "", 1);
    assert!(matches!(refused(&removed), Error::Altered));
    let pair = format!("{first}\n{second}\n");
    let swapped = text.replacen(&pair, &format!("{second}\n{first}\n"), 1);
    assert!(matches!(refused(&swapped), Error::Altered));
}

#[test]
fn a_value_that_is_not_encrypted_is_protected_as_well() {
    let text = changed("definitions.yaml", "port: 8080", "port: 8081");
    assert!(matches!(refused(&text), Error::Altered));
    // The exception is a file whose MAC covers only the encrypted values.
    let text = changed("some.yaml", "name: database", "name: cache");
    assert_eq!(data(&decrypt(&text, &ours()).expect("not checked"))[0]["meta"]["name"], "cache");
}

#[test]
fn a_value_that_was_written_in_plain_text_is_named() {
    let text = changed("some.yaml", "    port:", "    added: by hand\n    port:");
    match refused(&text) {
        Error::UnencryptedValue { path, line: found } => {
            assert_eq!((path.as_str(), found), ("spec.added", line(&text, "added:")));
        }
        error => panic!("{error}"),
    }
}

#[test]
fn the_digest_cannot_be_left_out_or_replaced() {
    let text = file("some.yaml");
    let digest = text.lines().find(|line| line.starts_with("    mac:")).expect("a digest");
    let without = text.replacen(digest, "", 1);
    assert!(is_encrypted(&without), "its values must not be taken as they are");
    assert!(matches!(refused(&without), Error::Header { field: "mac", .. }));
    let another = file("definitions.yaml");
    let another = another.lines().find(|line| line.starts_with("    mac:")).expect("a digest");
    assert!(matches!(refused(&text.replacen(digest, another, 1)), Error::Altered));
    let later = changed("some.yaml", "lastmodified: \"2026", "lastmodified: \"2027");
    assert!(matches!(refused(&later), Error::Altered));
}

#[test]
fn a_damaged_file_key_is_distinguished_from_one_for_other_recipients() {
    let text = changed("some.yaml", "            YWdl", "            YWdm");
    assert!(matches!(refused(&text), Error::Header { field: "age", .. }));
}

#[test]
fn a_rule_cannot_be_exchanged() {
    let text = changed("some.yaml", "encrypted_regex: ^spec$", "encrypted_regex: ^other$");
    assert!(matches!(refused(&text), Error::Altered));
    let text = changed("some.yaml", "encrypted_regex: ^spec$", "encrypted_regex: ^(spec$");
    assert!(matches!(refused(&text), Error::Header { field: "encrypted_regex", .. }));
}

#[test]
fn messages_never_show_keys_or_values() {
    let secret = file("ours.txt").lines().last().expect("a key").to_owned();
    let broken = secret.replacen('Q', "P", 1);
    let text = format!("# a comment\n\n{broken}\n");
    let error = Keys::parse(&text).expect_err("a wrong letter");
    assert_eq!(error, KeyError::Line { line: 3 });
    assert!(!error.to_string().contains(&broken[20..]));
    assert_eq!(Keys::parse("# nothing\n").expect_err("no key"), KeyError::Empty);
    let plugin = Keys::parse("AGE-PLUGIN-YUBIKEY-1QQQ").expect_err("another kind");
    assert_eq!(plugin, KeyError::Kind { line: 1 });
    let text = changed("some.yaml", "    port:", "    added: hunter3\n    port:");
    assert!(!format!("{:?}", refused(&text)).contains("hunter3"));
}
