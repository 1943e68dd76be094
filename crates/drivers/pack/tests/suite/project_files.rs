//! Tests of which files form a Compose project, including unreadable ones.

use std::{fs, os::unix::fs::symlink, path::Path};

use smr_pack::{ComposeOptions, continues_project, read_encrypted_dir, read_project};
use tempfile::TempDir;

const WEB: &str = "services: {web: {image: web, user: '${WHO:-nobody}'}}\n";
const OVERRIDE: &str = "services: {web: {user: overridden}}\n";
const PLAIN: &str = "kind: custom\n";

fn directory(files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

/// Asserts a directory's warnings and definitions, or its error. `shell` is `COMPOSE_FILE` in the
/// environment.
#[track_caller]
fn assert_reads(dir: &TempDir, shell: Option<&str>, expected: &str) {
    let environment =
        shell.map(|it| ("COMPOSE_FILE".to_owned(), it.to_owned())).into_iter().collect();
    let compose = ComposeOptions { environment, ..ComposeOptions::default() };
    let text = match read_encrypted_dir(dir.path(), &[], jiff::Timestamp::UNIX_EPOCH, &compose, &Ok)
    {
        Ok(found) => found.sources.into_iter().map(|it| it.text).chain(found.warnings).collect(),
        Err(error) => format!("error: {error}"),
    };
    let text = text.replace(&format!("{}/", dir.path().display()), "");
    assert!(text.contains(expected), "{text}");
}

#[test]
fn a_missing_file_of_compose_file_is_an_error() {
    let dir =
        directory(&[("compose.yaml", WEB), (".env", "A=1\nCOMPOSE_FILE=compose.yaml:prod.yaml\n")]);
    assert_reads(
        &dir,
        None,
        "error: .env:2:1: `COMPOSE_FILE` lists `prod.yaml`, which does not exist",
    );
    assert_reads(&dir, Some("other.yaml"), "error: environment: `COMPOSE_FILE` lists `other.yaml`");
}

#[test]
fn plain_definitions_are_not_affected_by_variables_for_other_programs() {
    let dir = directory(&[("a.yaml", PLAIN), (".env", "some words\n")]);
    assert_reads(&dir, Some("other.yaml"), PLAIN);
}

#[test]
fn compose_file_is_read_like_any_other_variable() {
    let env = "STAGE=prod\nCOMPOSE_PATH_SEPARATOR=,\nexport COMPOSE_FILE=\"compose.yaml,$STAGE.yaml\" # both\n";
    let dir = directory(&[("compose.yaml", WEB), ("prod.yaml", OVERRIDE), (".env", env)]);
    assert_reads(&dir, None, "user: overridden");
}

#[test]
fn the_env_file_that_names_files_elsewhere_gives_variables_but_no_name() {
    let env = "COMPOSE_FILE=deploy/a.yaml\nWHO=top\nCOMPOSE_PROJECT_NAME=other\n";
    let dir = directory(&[("deploy/a.yaml", WEB), ("deploy/.env", "WHO=inner\n"), (".env", env)]);
    for expected in ["user: top", "group: deploy", "`COMPOSE_PROJECT_NAME` only applies"] {
        assert_reads(&dir, None, expected);
    }
}

#[test]
fn yml_comes_before_yaml_where_compose_prefers_it() {
    let dir = directory(&[
        ("docker-compose.yml", WEB),
        ("docker-compose.yaml", "wrong"),
        ("compose.override.yml", OVERRIDE),
        ("compose.override.yaml", "wrong"),
    ]);
    assert_reads(&dir, None, "user: overridden");
    assert_reads(&dir, None, "`docker-compose.yml` is read instead");
}

#[test]
fn an_env_file_that_is_not_utf_8_is_an_error() {
    let optional = "services: {web: {image: web, env_file: [{path: a.env, required: false}]}}\n";
    for (file, env, first_line) in [
        (("compose.yaml", WEB), ".env", "A=1"),
        (("a.yaml", WEB), ".env", "COMPOSE_FILE=a.yaml"),
        (("compose.yaml", optional), "a.env", "A=1"),
    ] {
        let dir = directory(&[file]);
        fs::write(dir.path().join(env), [first_line.as_bytes(), b"\n# caf\xe9\n"].concat())
            .unwrap();
        assert_reads(&dir, None, &format!("error: {env}: line 2, column 6 is not UTF-8"));
    }
}

#[test]
fn an_unreadable_env_file_is_an_error_but_a_directory_or_the_null_device_is_not() {
    // A symlink loop is unreadable even for root.
    for (target, expected) in [
        (".env", "error: .env: cannot be read"),
        ("venv", "user: nobody"),
        ("/dev/null", "user: nobody"),
    ] {
        let dir = directory(&[("compose.yaml", WEB), ("venv/python", "")]);
        symlink(target, dir.path().join(".env")).unwrap();
        assert_reads(&dir, None, expected);
    }
}

#[test]
fn an_override_in_another_directory_continues_the_project_and_another_project_does_not() {
    let complete = "services: {web: {image: web, user: overridden}}\n";
    for (name, text, is_one) in [
        ("shop/../shop/more.yaml", complete, true),
        ("shop/deploy/production.yaml", complete, true),
        ("stages/compose.yaml", OVERRIDE, true),
        ("blog/stack.yaml", complete, false),
        ("shop/blog/docker-compose.yml", complete, false),
        ("shop/blog/stack.yaml", &format!("name: blog\n{complete}"), false),
        ("shop/tools/stack.yaml", "services: {backup: {image: backup}}\n", false),
        ("shop/object.yaml", PLAIN, false),
    ] {
        let dir = directory(&[("shop/compose.yaml", WEB), (name, text)]);
        let paths = ["shop/compose.yaml", name].map(|it| dir.path().join(it));
        assert_eq!(continues_project(&[Path::new(&paths[0])], &paths[1]), is_one, "{name}");
        if is_one {
            let found = read_project(&paths, &[], &ComposeOptions::default(), &Ok).unwrap();
            let web = &found.sources.last().unwrap().text;
            assert!(web.contains("group: shop") && web.contains("user: overridden"), "{web}");
        }
    }
}

#[test]
fn an_invalid_definition_is_reported_at_its_compose_file_line() {
    let dir = directory(&[(
        "compose.yaml",
        "name: shop\nservices:\n  web:\n    image: web\n    dns: nowhere\n",
    )]);
    let found =
        read_project(&[dir.path().join("compose.yaml")], &[], &ComposeOptions::default(), &Ok)
            .unwrap();
    let parsed = found.sources.last().unwrap().parse();
    assert_eq!(parsed.errors().map(|it| it.line).collect::<Vec<_>>(), [5]);
}
