//! Real-world input files: encodings, file names and incomplete packs.

use std::{fs, process::Command};

use crate::run::{Ran, Sandbox};

/// Returns a `configuration` object with one value.
fn object(name: &str, value: &str) -> String {
    format!(
        "kind: configuration\nmeta: {{group: shop, name: {name}}}\nspec:\n  data:\n    v: {value}\n"
    )
}

fn template(place: &Sandbox, arguments: &[&str]) -> Ran {
    place.run(&[&["smrctl", "template"], arguments].concat())
}

/// Extracts names and values from the rendered output.
fn values(ran: &Ran) -> Vec<String> {
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let values = ran.stdout.lines().filter_map(|line| {
        let line = line.trim();
        line.strip_prefix("name: ").or_else(|| line.strip_prefix("v: ")).map(str::to_owned)
    });
    values.collect()
}

#[test]
fn a_file_reads_the_same_in_every_self_identifying_encoding() {
    let place = Sandbox::new();
    let text = object("a", "Käse");
    place.file("plain.yaml", &text);
    let clean = template(&place, &["plain.yaml"]).stdout;
    let wide: Vec<u8> =
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> =
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect();
    for bytes in [
        wide,
        big,
        format!("\u{feff}{text}").into_bytes(),
        text.replace('\n', "\r\n").into_bytes(),
        format!("# a comment\n{text}").replace('\n', "\r").into_bytes(),
    ] {
        fs::write(place.work().join("saved.yaml"), bytes).unwrap();
        assert_eq!(template(&place, &["saved.yaml"]).stdout, clean);
    }
}

#[test]
fn non_text_input_is_rejected_with_the_reason() {
    let place = Sandbox::new();
    let latin: Vec<u8> = object("a", "Käse").chars().map(|c| c as u8).collect();
    fs::write(place.work().join("latin.yaml"), latin).unwrap();
    fs::write(place.work().join("shop.zip"), b"PK\x03\x04\x14\0\0\0\x08\0\xff\xfe").unwrap();
    let huge = fs::File::create(place.work().join("disk.img")).unwrap();
    huge.set_len((1 << 30) + 1).unwrap();
    insta::assert_snapshot!(place.transcript(&[
        &["smrctl", "template", "latin.yaml"],
        &["smrctl", "template", "shop.zip"],
        &["smrctl", "template", "disk.img"],
    ]));
}

#[test]
fn candidate_definition_files_are_loaded_or_reported() {
    let place = Sandbox::new();
    place
        .file("plain/a.yaml", &object("a", "1"))
        .file("plain/b.YML", &object("b", "1"))
        .file("plain/._a.yaml", "\u{0}")
        .file("plain/.h.yaml", &object("h", "1"))
        .file("plain/c.yaml.txt", &object("c", "1"))
        .file("plain/c.yaml.bak", &object("c", "1"))
        .file("plain/more/deep/d.yaml", &object("d", "1"))
        .file("plain/other/compose.yml", "services: {}\n")
        .file("pack/Pack.yaml", "name: shop\n")
        .file("pack/definitions/a.yaml", &object("a", "{{ .v }}"))
        .file("pack/definitions/b.yml", &object("b", "{{ .V }}"))
        .file("pack/definitions/notes.yml", "nothing: here\n")
        .file("pack/definitions/variables.yml", "v: 1\n")
        .file("pack/definitions/more/d.yaml", &object("d", "1"));
    let plain = values(&template(&place, &["plain"]));
    assert_eq!(plain, ["h", "\"1\"", "a", "\"1\"", "b", "\"1\""]);
    assert_eq!(values(&template(&place, &["pack"])), ["a", "\"1\"", "b", "\"1\""]);
    let reported = [template(&place, &["plain"]).stderr, template(&place, &["pack"]).stderr];
    insta::assert_snapshot!(reported.join("\n"));
}

#[test]
fn input_without_effect_is_reported() {
    let place = Sandbox::new();
    place
        .file("pack/Pack.yaml", "name: shop\n")
        .file(
            "pack/definitions/a.yaml",
            &object("a", "{{ .color }}{{ range .env }}{{ . }}{{ end }}"),
        )
        .file("pack/definitions/variables.yaml", "color: green\nsize: small\nenv: {}\n")
        .file("a.yaml", &object("a", "1"));
    insta::assert_snapshot!(place.transcript(&[
        &["smrctl", "template", "pack", "--set", "colour=red"],
        &["smrctl", "template", "pack", "--set", "color=red,size=large"],
        &["smrctl", "template", "pack", "--set", "color=red,blue", "--set", "env.LEVEL=x=1,y=2"],
        &["smrctl", "template", "a.yaml", "--set", "color=red"],
        &["smrctl", "template", "pack/definitions/a.yaml"],
    ]));
}

#[test]
fn pack_errors_have_the_file_position_and_no_values() {
    let place = Sandbox::new();
    let lines = "spec:\n  data:\n{{ range .items }}\n    x{{ . }}: 1\n{{ end }}\n    bad: [1]\n";
    place
        .file("lines/Pack.yaml", "")
        .file(
            "lines/definitions/a.yaml",
            &format!("kind: configuration\nmeta: {{group: a, name: b}}\n{lines}"),
        )
        .file("lines/definitions/variables.yaml", "items: [a, b, c]\n")
        .file("secret/Pack.yaml", "")
        .file("secret/definitions/variables.yaml", "password: hunter2\nName: a\nname: b\n")
        .file("broken/Pack.yaml", "")
        .file("broken/definitions/variables.yaml", "password: hunter2\ntitle: Shop: main\n");
    let commands: &[&[&str]] = &[
        &["smrctl", "template", "lines"],
        &["smrctl", "template", "secret"],
        &["smrctl", "template", "broken"],
    ];
    let reported = place.transcript(commands);
    assert!(!reported.contains("hunter2"), "{reported}");
    insta::assert_snapshot!(reported);
}

#[test]
fn the_filename_flag_is_accepted_before_a_file() {
    let place = Sandbox::new();
    place.file("a.yaml", &object("a", "1"));
    assert_eq!(values(&template(&place, &["-f", "a.yaml"])), ["a", "\"1\""]);
    assert_eq!(values(&template(&place, &["--filename", "a.yaml"])), ["a", "\"1\""]);
}

#[test]
fn the_shell_quotes_names_that_are_completed() {
    let place = Sandbox::new();
    place.file("my file.yaml", "").file("pay$(touch run).yaml", "").file("plain.yaml", "");
    let script = place.run(&["smrctl", "completion", "bash"]).stdout;
    place.file("complete.sh", &script);
    let complete = |typed: &str| {
        let line = format!(
            "compopt() {{ [[ $1 == +o ]] || echo -n \"$2 \"; }}; . ./complete.sh; \
             COMP_WORDS=(smrctl apply x); COMP_CWORD=2; COMP_TYPE=9; \
             _smr_complete_smrctl smrctl '{typed}' apply; printf '<%s>' \"${{COMPREPLY[@]}}\""
        );
        let bin = place.work().parent().unwrap().display().to_string();
        let output = Command::new("bash")
            .args(["--noprofile", "--norc", "-c", &line])
            .env("PATH", format!("{bin}:/usr/bin:/bin"))
            .current_dir(place.work())
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(complete("my"), "filenames <my file.yaml>");
    assert_eq!(complete("my\\ f"), "filenames <my file.yaml>");
    assert_eq!(complete("pay"), "filenames <pay$(touch run).yaml>");
    assert_eq!(complete("pl"), "<plain.yaml>");
    assert!(!place.work().join("run").exists());
}
