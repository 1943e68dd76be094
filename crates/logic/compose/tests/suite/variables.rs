//! Stored variables, and references without a value.

use smr_compose::{
    ConvertOptions, MemoryFiles, Options, StoredVariables, convert, load, load_assignments,
    project_name,
};
use smr_model::VariableUse;

struct Read {
    text: String,
    errors: String,
    notes: String,
    used: VariableUse,
}

fn memory(files: &[(&str, &str)]) -> MemoryFiles {
    MemoryFiles(files.iter().map(|&(name, text)| (name.into(), text.into())).collect())
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn options(stored: &[(&str, &str)]) -> Options {
    let stored = StoredVariables { project: "shop".to_owned(), version: 7, values: pairs(stored) };
    Options { directory_name: "shop".to_owned(), stored, ..Options::default() }
}

fn read(files: &[(&str, &str)], options: &Options) -> Read {
    let files = memory(files);
    let (project, mut report) = load(&["compose.yaml".into()], options, &files);
    let mut lines = Vec::new();
    if !report.has_errors() {
        let definitions = convert(&project, ConvertOptions::default(), &files, &mut report);
        lines.extend(definitions.into_iter().flat_map(|it| it.lines).map(|line| line.text));
    }

    let errors = report.issues.iter().filter(|it| it.is_error()).map(ToString::to_string);
    Read {
        text: lines.join("\n"),
        errors: errors.collect::<Vec<_>>().join("\n"),
        notes: report.notes.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
        used: project.variable_use,
    }
}

#[test]
fn stored_variables_rank_between_the_shell_and_dotenv() {
    let compose = "services: {web: {image: web, environment: {V: '$A $B $C'}}}";
    let files = [("compose.yaml", compose), (".env", "A=file\nB=file\nC=file-$B\n")];
    let mut options = options(&[("A", "stored"), ("B", "stored")]);
    options.variables = vec![[("A".to_owned(), "shell".to_owned())].into()];

    let found = read(&files, &options);
    assert!(found.text.contains("V=shell stored file-stored"), "{}", found.text);
    assert!(found.notes.contains("overrides the stored `A`"), "{}", found.notes);
    assert!(found.notes.contains("the stored variables override `B`"), "{}", found.notes);
    assert_eq!((found.used.version, found.used.given.len()), (7, 3));
}

#[test]
fn storing_dotenv_changes_nothing_and_makes_it_unnecessary() {
    let compose = ("compose.yaml", "services: {web: {image: 'web:$TAG', env_file: .env}}");
    let dotenv = (".env", "Z=1\nTAG=2\nA='$x'\nZ=3\n");
    let before = read(&[compose, dotenv], &options(&[]));
    assert_eq!(before.errors, "");

    let mut stored = options(&[]);
    stored.stored.values =
        load_assignments(".env".as_ref(), &Options::default(), &memory(&[dotenv])).unwrap();
    let reordered = (".env", "A=laptop\nZ=laptop\n");
    for files in [&[compose, dotenv][..], &[compose], &[compose, reordered]] {
        assert_eq!(read(files, &stored).text, before.text);
    }
    assert!(read(&[compose], &options(&[])).errors.contains("does not exist"));
}

#[test]
fn a_value_that_would_lose_a_part_is_not_stored() {
    let files = memory(&[(".env", "PASSWORD=half$secret\n")]);
    let issues = load_assignments(".env".as_ref(), &Options::default(), &files).unwrap_err();
    assert!(!issues[0].to_string().contains("secret"), "{}", issues[0]);
}

#[test]
fn an_unset_variable_never_publishes_a_port_to_everybody() {
    let service = |fields: &str| format!("services: {{web: {{image: web, {fields}}}}}");
    let network = "\nnetworks: {default: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: $BIND}}}";
    for text in [
        service("ports: ['${BIND}:8081:80']"),
        service("ports: ['[${BIND}]:8081:80']"),
        service("ports: ['${BIND}8081:80']"),
        service("ports: ['${BIND}:80']"),
        service("ports: [{host_ip: $BIND, published: '8081', target: 80}]"),
        service("ports: ['8081:80']") + network,
    ] {
        let errors = read(&[("compose.yaml", &text)], &options(&[])).errors;
        assert!(errors.contains("`BIND` is not set, so the port would be"), "{text}: {errors}");

        let removal = Options { is_removal: true, ..options(&[]) };
        assert!(!read(&[("compose.yaml", &text)], &removal).errors.contains("BIND"), "{text}");
    }

    for fields in [
        "ports: ['${BIND:-}:8081:80']",
        "ports: ['127.0.0.1:${PORT}:80']",
        "ports: ['${BIND}:8081:80'], profiles: [debug]}, other: {image: web",
    ] {
        assert_eq!(
            read(&[("compose.yaml", &service(fields))], &options(&[])).errors,
            "",
            "{fields}"
        );
    }
}

#[test]
fn with_stored_variables_only_a_default_makes_one_optional() {
    let compose = "x-unused: $ANCHOR
services:
  web: {image: web, extends: base, environment: {DEBUG: '${DEBUG:-}'}}
  base: {image: web, profiles: [never], environment: ['KEY=$KEY']}
  db: {image: db}
  tools: {image: web, profiles: [tools], command: $TOOL}
";
    let found = read(&[("compose.yaml", compose)], &options(&[("OTHER", "1")]));
    assert_eq!(found.errors.lines().count(), 1, "{}", found.errors);
    assert!(found.errors.contains("`smrctl var set shop KEY`"), "{}", found.errors);
    assert_eq!(found.used.inactive, ["DEBUG", "TOOL"].map(str::to_owned).into());
    assert_eq!(found.used.unset[0].key.as_deref(), Some("KEY"));

    assert_eq!(read(&[("compose.yaml", compose)], &options(&[])).errors, "");
}

#[test]
fn stored_variables_cannot_rename_their_project() {
    let files = [("compose.yaml", "name: ${NAME:-shop}\nservices: {web: {image: 'web:${TAG:?}'}}")];
    let name = project_name(&["compose.yaml".into()], &Options::default(), &memory(&files));
    assert_eq!(name.as_deref(), Some("shop"));

    let errors = read(&files, &options(&[("NAME", "other"), ("TAG", "1")])).errors;
    assert!(errors.contains("rename the project"), "{errors}");
    assert_eq!(
        read(&files, &options(&[("COMPOSE_PROJECT_NAME", "other"), ("TAG", "1")])).errors,
        ""
    );
}

#[test]
fn a_secret_url_of_uncloud_is_refused() {
    let errors = |environment: &str| {
        let text = format!("services: {{web: {{image: web, environment: {environment}}}}}");
        read(&[("compose.yaml", &text)], &options(&[])).errors
    };
    for environment in ["{A: 'secret://a'}", "['A=secret://a']"] {
        assert!(errors(environment).contains("smrctl var set shop"), "{environment}");
    }
    assert_eq!(errors("{A: '${A:-secret://a}'}"), "");
}

#[test]
fn a_removal_needs_a_required_variable_only_where_it_names_an_object() {
    let errors = |text: &str, is_removal| {
        read(&[("compose.yaml", text)], &Options { is_removal, ..options(&[]) }).errors
    };

    let web = "services: {web: {image: '${IMAGE:?}', ports: ['${PORT:?}:80'], environment: ['A=${A:?}']}}";
    assert_eq!(errors(web, true), "");
    assert!(errors(web, false).contains("`IMAGE` is required"));

    for more in ["name: shop-${STAGE:?}", "volumes: {data: {name: '${STAGE:?}'}}"] {
        assert!(errors(&format!("{web}\n{more}"), true).contains("`STAGE` is required"), "{more}");
    }
}
