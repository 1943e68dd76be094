//! Variants of the format written by other programs or other `sops` versions.

use std::time::{Duration, Instant};

use proptest::prelude::*;
use serde_json::json;
use smr_sops::{Error, Keys, decrypt, is_encrypted};

use crate::support::{data, file, header, ours, seal, sealed};

#[test]
fn a_value_over_several_lines_keeps_the_lines_below_in_place() {
    let value = seal(b"one\ntwo", "str", "a:");
    let body = format!("a: # not this >\n  > # nor this |\n    {value}\n\nb_unencrypted: 1\n");
    let text = sealed(&body, b"one\ntwo1");
    let decrypted = decrypt(&text, &ours()).expect("whole");
    assert_eq!(data(&decrypted)[0], json!({"a": "one\ntwo", "b_unencrypted": 1}));
    let line = |text: &str| text.lines().position(|line| line.starts_with("b_"));
    assert_eq!(line(&decrypted), line(&text));
}

#[test]
fn the_header_may_stand_anywhere() {
    let value = seal(b"one", "str", "a:");
    let header = header(b"one");
    let first = format!("{header}a: {value}\n");
    assert_eq!(data(&decrypt(&first, &ours()).expect("whole"))[0], json!({"a": "one"}));
    let alone = header_in_braces(&header);
    for text in
        [format!("{{{alone}, \"a\": \"{value}\"}}"), format!("{{\"a\": \"{value}\", {alone}}}")]
    {
        assert_eq!(data(&decrypt(&text, &ours()).expect("whole"))[0], json!({"a": "one"}));
    }
}

fn header_in_braces(header: &str) -> String {
    let value = &data(header)[0]["sops"];
    format!("\"sops\": {}", serde_json::to_string_pretty(value).expect("JSON"))
}

#[test]
fn an_empty_text_above_the_header_gets_no_lines_of_it() {
    let value = seal(b"x", "str", "a:");
    let text = sealed(&format!("a: {value}\nb_unencrypted: |+\n  end\n\n"), b"xend\n\n");
    assert_eq!(data(&decrypt(&text, &ours()).expect("whole"))[0]["b_unencrypted"], "end\n\n");
}

#[test]
fn a_comment_among_the_items_of_a_list_is_no_item() {
    let [one, comment] =
        [("one", "str"), (" two", "comment")].map(|(text, kind)| seal(text.as_bytes(), kind, "a:"));
    let block = format!("a:\n- {comment}\n- {one}\n- {comment}\n");
    let brackets = format!("a: [\"{comment}\", \"{comment}\", \"{one}\", \"{comment}\"]\n");
    for body in [block, brackets] {
        let decrypted = decrypt(&sealed(&body, b"one"), &ours()).expect("whole");
        assert_eq!(data(&decrypted)[0], json!({"a": ["one"]}));
    }
}

#[test]
fn bytes_become_a_string_if_they_are_valid_text() {
    let [text, other] = [&b"text"[..], &[0x80, 0x81]].map(|bytes| seal(bytes, "bytes", "a:"));
    let decrypted = decrypt(&sealed(&format!("a: {text}\n"), b"text"), &ours()).expect("whole");
    assert!(decrypted.starts_with("a: \"text\"\n"));
    let file = sealed(&format!("a: {other}\n"), &[0x80, 0x81]);
    assert!(decrypt(&file, &ours()).expect("whole").starts_with("a: !!binary \"gIE=\"\n"));
}

#[test]
fn an_unknown_type_is_named() {
    let text = sealed(&format!("a:\n  - {}\n", seal(b"x", "colour", "a:")), b"x");
    match decrypt(&text, &ours()) {
        Err(Error::Type { path, line, kind }) => {
            assert_eq!((path.as_str(), line, kind.as_str()), ("a[0]", 2, "colour"));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn files_for_other_key_services_name_them() {
    let body = format!("a: {}\n", seal(b"x", "str", "a:"));
    let services = "    pgp:\n    - fp: A\n      enc: B\n    kms:\n    - arn: C\n    age: []\n";
    let text = format!("{body}sops:\n{services}    mac: D\n    lastmodified: E\n");
    assert!(is_encrypted(&text));
    match decrypt(&text, &ours()) {
        Err(Error::OtherServices { services }) => assert_eq!(services, ["AWS KMS", "PGP"]),
        other => panic!("{other:?}"),
    }
    let groups = "    key_groups:\n    - age: []\n    - age: []\n";
    let text = format!("{body}sops:\n{groups}    mac: D\n    lastmodified: E\n");
    assert!(matches!(decrypt(&text, &ours()), Err(Error::KeyGroups)));
}

#[test]
fn plain_definitions_are_not_mistaken_for_encrypted_ones() {
    let inside = file("some.yaml").replace('\n', "\n    ");
    let holder = format!("kind: configuration\nspec:\n  file: |\n    {inside}\n");
    for text in ["", "sops: ENC[AES256_GCM,", "kind: secret\nspec:\n  sops: {mac: x}\n", &holder] {
        assert!(!is_encrypted(text), "{text}");
        assert!(decrypt(text, &ours()).is_err());
    }
}

#[test]
fn part_of_a_file_in_plain_text_is_refused() {
    let text = format!("a: plain\n---\n{}", file("some.yaml"));
    assert!(is_encrypted(&text), "its values must not be taken as they are");
    assert!(matches!(decrypt(&text, &ours()), Err(Error::NotEncrypted)));
}

#[test]
fn decryption_time_is_linear_in_file_size() {
    let value = "v".repeat(60);
    let line =
        |index| format!("k{index}: {}\n", seal(value.as_bytes(), "str", &format!("k{index}:")));
    let body: String = (0..8000).map(line).collect();
    let text = sealed(&body, value.repeat(8000).as_bytes());
    assert!(text.len() > 1 << 20);
    let begin = Instant::now();
    let decrypted = decrypt(&text, &ours()).expect("whole");
    assert!(begin.elapsed() < Duration::from_secs(60), "{:?}", begin.elapsed());
    assert!(decrypted.contains(&format!("k7999: \"{value}\"\n")));
}

#[test]
fn deep_nesting_does_no_harm() {
    for depth in [50, 250, 100_000] {
        let body = format!("a: {}{}\n", "[".repeat(depth), "]".repeat(depth));
        let result = decrypt(&sealed(&body, b""), &ours());
        assert_eq!(result.is_ok(), depth <= 250, "{depth}: {result:?}");
    }
}

proptest! {
    #[test]
    fn every_string_round_trips(text in any::<String>()) {
        let file = sealed(&format!("a: {}\n", seal(text.as_bytes(), "str", "a:")), text.as_bytes());
        let decrypted = decrypt(&file, &ours()).expect("whole");
        prop_assert_eq!(&data(&decrypted)[0]["a"], &json!(text));
        prop_assert_eq!(decrypted.lines().count(), file.lines().count());
    }

    #[test]
    fn garbage_is_refused(text in any::<String>()) {
        prop_assert!(!is_encrypted(&text));
        prop_assert!(decrypt(&text, &ours()).is_err());
        prop_assert!(Keys::parse(&text).is_err());
    }

    #[test]
    fn garbage_within_a_file_does_no_harm(
        name in prop::sample::select(vec!["definitions.yaml", "definitions.json", "marked.yaml"]),
        at in any::<prop::sample::Index>(),
        removed in 0_usize..40,
        added in "[-#:\\[\\]{}&*!|>'\",\n\t \\PC]{0,6}",
    ) {
        let text = file(name);
        let at = at.index(text.len());
        let (begin, end) = (text.get(..at), text.get(at + removed..));
        let text = [begin.unwrap_or_default(), &added, end.unwrap_or_default()].concat();
        is_encrypted(&text);
        let _ = decrypt(&text, &ours());
    }
}
