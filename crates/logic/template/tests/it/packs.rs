//! Tests that pack variables reach definitions exactly as written.

use serde_json::{Value, json};
use smr_template::{Context, Delimiters, Error, Rendered};

use super::now;

/// Renders a definition with variables in YAML.
pub(super) fn render(text: &str, variables: &str) -> Result<Rendered, Error> {
    let variables = smr_model::parse_variables(variables, &"variables.yaml".into())
        .unwrap_or_else(|issues| panic!("{issues:?}"));
    let context = Context { variables: (&variables).into(), lookup: None, now: now() };
    smr_template::render(text, Delimiters::Pack, &context)
}

fn rendered(text: &str, variables: &str) -> String {
    render(text, variables).unwrap_or_else(|error| panic!("{text}: {error}")).text
}

/// Returns the spec of a configuration whose data is rendered from `text`.
fn spec(text: &str, variables: &str) -> Value {
    let lines = text.lines().map(|line| format!("    {line}\n")).collect::<Vec<_>>().concat();
    let head = "kind: configuration\nmeta: {group: g, name: n}\nspec:\n  data:\n";
    let yaml = rendered(&format!("{head}{lines}"), variables);
    let parsed = smr_model::parse(&yaml, &"rendered".into());
    assert!(!parsed.has_errors(), "{:?}\n{yaml}", parsed.issues);
    let definition = serde_json::to_value(&parsed.documents[0].definition).expect("it is data");
    definition["spec"]["data"].clone()
}

const TEXTS: [&str; 22] = [
    "pass #1",
    "#fff",
    "a: b",
    "- a",
    "[a, b]",
    "{a: b}",
    "*star",
    "&and",
    "!bang",
    "%percent",
    "@at",
    "it's \"quoted\"",
    "back\\slash",
    " blanks ",
    "ends:",
    "two\nlines\n",
    "\n\n  deep\n",
    "tab\tbed",
    "null",
    "~",
    "|",
    "1.10",
];

#[test]
fn a_string_keeps_its_value_wherever_it_is_inserted() {
    for text in TEXTS {
        let variables = json!({ "x": text }).to_string();
        for (template, expected) in [
            ("a: {{ .x }}", text.to_owned()),
            ("a: {{ .x }} # a comment\nb: 1", text.to_owned()),
            ("a: \"{{ .x }}\"", text.to_owned()),
            ("a: '{{ .x }}'", text.to_owned()),
            ("a: {{ quote .x }}", text.to_owned()),
            ("a: {{ .x | toJson }}", text.to_owned()),
            ("a: K={{ .x }}", format!("K={text}")),
            ("a: \"<{{ .x }}>\"", format!("<{text}>")),
            ("a: '<''{{ .x }}>'", format!("<'{text}>")),
            ("a: {{ printf \"%s/%s\" .x .x }}", format!("{text}/{text}")),
            ("a: {{ .x | default \"other\" }}", text.to_owned()),
            ("a: {{ with .x }}{{ . }}{{ end }}", text.to_owned()),
            ("a: {{ range list .x }}{{ . }}{{ end }}", text.to_owned()),
        ] {
            let data = spec(template, &variables);
            assert_eq!(data["a"], json!(expected), "{template} with {text:?}");
        }
        let flow = spec("{a: {{ .x }}, b: {{ .x }}}", &variables);
        assert_eq!(flow, json!({ "a": text, "b": text }), "{text:?}");
    }
}

#[test]
fn scalars_keep_the_spelling_in_which_they_are_written() {
    for text in ["1.10", "0301234567", "1234e5", "0644", "NO", "yes", "1_000", "0x1F", "1.0", "+1"]
    {
        let variables = format!("x: {text}\n");
        for template in
            ["a: {{ .x }}", "a: {{ .x | quote }}", "a: {{ print .x }}", "a: \"{{ .x }}\""]
        {
            assert_eq!(spec(template, &variables), json!({ "a": text }), "{template}");
        }
        assert_eq!(spec("a: v{{ .x }}-{{ .x | lower }}", &variables)["a"], {
            json!(format!("v{text}-{}", text.to_lowercase()))
        });
    }
    assert_eq!(spec("a: {{ .x }}\nb: <{{ .x }}>\nc: {{ .x | quote }}", "x:\n"), {
        json!({ "a": "", "b": "<>", "c": "" })
    });
}

#[test]
fn types_matter_where_templates_calculate_and_decide() {
    let variables = "replicas: 3\nopen: no\nshut: yes\nratio: 1.50\nnone:\nname: web\nmode: 0644\n";
    for (template, expected) in [
        ("replicas: {{ .replicas }}", "replicas: 3"),
        ("{{ add .replicas 1 }}", "4"),
        ("{{ if .open }}a{{ else }}b{{ end }}", "b"),
        ("{{ if .shut }}a{{ else }}b{{ end }}", "a"),
        ("{{ if not .open }}a{{ end }}", "a"),
        ("{{ if and .shut .open }}a{{ else if or .open .shut }}b{{ end }}", "b"),
        ("{{ with .open }}a{{ else }}b{{ end }}", "b"),
        ("{{ if .none }}a{{ end }}", ""),
        ("{{ if eq .ratio 1.5 }}a{{ end }}", "a"),
        ("{{ if gt .replicas 2 }}a{{ end }}", "a"),
        ("{{ if eq .name \"web\" }}a{{ end }}", "a"),
        ("{{ range .replicas }}{{ . }}{{ end }}", "012"),
        ("{{ ternary .shut .name \"\" }}", "web"),
        ("{{ len .name }}", "3"),
        ("{{ .name | upper | len }}", "3"),
        ("{{ .mode }} {{ if .mode }}a{{ end }}", "0644 a"),
    ] {
        assert_eq!(rendered(template, variables), expected, "{template}");
    }
}

#[test]
fn names_match_whatever_their_case_and_stay_as_they_are_written() {
    let variables = "imageTag: v2\nWeb: {Port: 80}\nenv: {LEVEL: debug, a.b: c}\n";
    for (template, expected) in [
        ("{{ .imageTag }} {{ .imagetag }} {{ .ImageTag }}", "v2 v2 v2"),
        ("{{ .web.port }}{{ $.Web.Port }}{{ with .web }}{{ .port }}{{ end }}", "808080"),
        ("{{ $w := .web }}{{ $w.port }}{{ (index . \"web\").port }}", "8080"),
        ("{{ range $k, $v := .env }}{{ $k }}={{ $v }};{{ end }}", "LEVEL=debug;a.b=c;"),
        (
            "{{ index .env \"a.b\" }}{{ get .env \"level\" }}{{ hasKey .env \"Level\" }}",
            "cdebugtrue",
        ),
        ("{{ toJson .env }}", "{\"LEVEL\":\"debug\",\"a.b\":\"c\"}"),
    ] {
        assert_eq!(rendered(template, variables), expected, "{template}");
    }
    let error = render("a: 1\nb: {{ .web.tag }}", variables).unwrap_err();
    assert_eq!(
        error.to_string(),
        "line 2, column 7: no value for `.tag`: define the variable or correct its name"
    );
}

#[test]
fn template_text_stays_yaml() {
    let variables = "args: [\"a, b\", c]\nhosts: [x, y]\ncert: \"-- BEGIN\\n-- END\\n\"\nextra: \"k: 1\\nl: 2\"\nempty: \"\"\n";
    for (template, expected) in [
        ("{{ .args }}", json!(["a, b", "c"])),
        ("{{ toJson .args }}", json!(["a, b", "c"])),
        ("hosts {{ .hosts }}", json!("hosts [x y]")),
        ("\"{{ .hosts }}\"", json!("[x y]")),
        ("[{{ join \", \" .args }}]", json!(["a, b", "c"])),
        ("{{ default \"[]\" .empty }}", json!([])),
        ("{{ printf \"[%s]\" (index .hosts 0) }}", json!(["x"])),
        ("\n{{ range .hosts }}\n  - H={{ . }}\n{{ end }}", json!(["H=x", "H=y"])),
        ("\n  - {{ join \"\\n  - \" .hosts }}", json!(["x", "y"])),
        ("{{ .extra | nindent 2 }}", json!({ "k": 1, "l": 2 })),
        ("|\n  {{ .cert }}", json!("-- BEGIN\n-- END\n")),
        ("|\n{{ .cert | indent 2 }}", json!("-- BEGIN\n-- END\n")),
        ("|-\n  first\n  {{ .cert }}\n  last", json!("first\n-- BEGIN\n-- END\n\nlast")),
    ] {
        let yaml = rendered(
            &format!("kind: custom\nmeta: {{group: g, name: n}}\nspec:\n a: {template}\n b: 1\n"),
            variables,
        );
        let parsed = smr_model::parse(&yaml, &"rendered".into());
        assert!(!parsed.has_errors(), "{:?}\n{yaml}", parsed.issues);
        let definition = serde_json::to_value(&parsed.documents[0].definition).expect("it is data");
        assert_eq!(definition["spec"]["a"], expected, "{template}\n{yaml}");
        assert_eq!(definition["spec"]["b"], json!(1), "{template}\n{yaml}");
    }
}

#[test]
fn each_line_knows_the_line_of_its_template() {
    let text = "a: 1\n{{ range .items }}\nb{{ . }}: {{ . }}\n{{ end }}\n{{- /* two */ -}}\n  c: {{ .cert }}\nd: 1\n";
    let rendered = render(text, "items: [x, y]\ncert: \"1\\n2\"\n").unwrap();
    let lines: Vec<_> = rendered
        .text
        .lines()
        .zip(&rendered.lines)
        .filter(|(line, _)| !line.trim().is_empty())
        .collect();
    assert_eq!(
        lines,
        [("a: 1", &1), ("bx: x", &3), ("by: y", &3), ("c: \"1\\n2\"", &6), ("d: 1", &7)]
    );
}

#[test]
fn variable_uses_are_reported_with_their_full_paths() {
    let paths = |text: &str| -> Vec<String> {
        let checked = smr_template::check(text, Delimiters::Pack, false).unwrap();
        checked.paths.iter().map(|path| path.join(".")).collect()
    };
    assert_eq!(
        paths("{{ .web.tag }}{{ range .env }}{{ .x }}{{ $.a }}{{ end }}"),
        ["a", "env", "web.tag"]
    );
    assert_eq!(paths("{{ range $k, $v := . }}{{ $k }}{{ end }}"), [""]);
}
