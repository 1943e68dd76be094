//! Tests that files written by `sops` decrypt as they do with `sops`.

use smr_sops::{Error, Keys, decrypt, is_encrypted};

use crate::support::{data, file, other, ours};

#[test]
fn every_file_has_the_values_that_sops_finds_in_it() {
    for (name, plain) in [
        ("definitions.yaml", "definitions.plain.yaml"),
        ("definitions.json", "definitions.plain.json"),
        ("some.yaml", "some.plain.yaml"),
        ("marked.yaml", "marked.plain.yaml"),
    ] {
        let text = file(name);
        assert!(is_encrypted(&text), "{name}");
        let decrypted = decrypt(&text, &ours()).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(data(&decrypted), data(&file(plain)), "{name}");
        assert!(!is_encrypted(&decrypted), "{name}");
        assert!(!is_encrypted(&file(plain)), "{name}");
    }
}

#[test]
fn everything_stays_on_its_line() {
    for name in ["definitions.yaml", "definitions.json", "some.yaml", "marked.yaml"] {
        let text = file(name);
        let decrypted = decrypt(&text, &ours()).expect("ours");
        assert_eq!(decrypted.lines().count(), text.lines().count(), "{name}");
        let mut is_header = false;
        for (before, after) in text.lines().zip(decrypted.lines()) {
            is_header = before.trim_start().starts_with(['s', '"']) && before.contains("sops")
                || is_header && before != "---" && before != "}";
            match before.split_once("ENC[") {
                _ if is_header => assert!(matches!(after.trim(), "" | "#"), "{name}: {after}"),
                // The last entry before the header loses its comma, because JSON forbids a trailing
                // one.
                None => {
                    assert_eq!(before.trim_end_matches(','), after.trim_end_matches(','), "{name}")
                }
                // Comments are dropped. In lists, SOPS stores them as items.
                Some((begin, _)) if after.trim() == "#" => {
                    assert!(begin.ends_with("- ") || begin.trim() == "#", "{name}");
                }
                Some((begin, _)) => {
                    assert!(after.starts_with(begin.trim_end_matches('"')), "{name}: {after}");
                }
            }
        }
    }
}

#[test]
fn each_recipient_can_decrypt() {
    let text = file("definitions.json");
    let decrypted = decrypt(&text, &other()).expect("for both");
    assert_eq!(decrypted, decrypt(&text, &ours()).expect("for both"));
    let both = Keys::parse(&[file("other.txt"), file("ours.txt")].concat()).expect("keys");
    assert!(decrypt(&file("some.yaml"), &both).is_ok());
}

#[test]
fn a_file_for_other_recipients_names_them_and_us() {
    let error = decrypt(&file("some.yaml"), &other()).expect_err("not for us");
    let Error::NoMatchingKey { recipients, ours: given } = &error else { panic!("{error}") };
    assert!(ours().recipients().eq(recipients));
    assert!(other().recipients().eq(given));
    assert!(error.to_string().contains("run `sops updatekeys`"));
}

#[test]
fn keys_know_their_public_halves_and_do_not_print() {
    let text = file("ours.txt");
    let keys = Keys::parse(&text).expect("keys");
    let [public] = keys.recipients().collect::<Vec<_>>()[..] else { panic!("one key") };
    assert!(text.contains(&format!("public key: {public}\n")));
    assert_eq!(format!("{keys:?}"), format!("[{public:?}]"));
}
