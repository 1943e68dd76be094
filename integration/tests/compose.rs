//! Compares the normal form of the projects in `integration/compose`, and of generated ones, field
//! by field with the real Compose.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;
use smr_compose::{MemoryFiles, Options, load, project_files};
use smr_integration::compose::Version;

mod generated;
mod generator;
mod intended;
mod life;
mod running;

/// Reads all files under a directory, keyed by absolute path.
fn files(dir: &Path) -> MemoryFiles {
    let mut files = BTreeMap::new();
    let mut open = vec![dir.to_owned()];
    while let Some(dir) = open.pop() {
        for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                open.push(path);
            } else {
                files.insert(path.clone(), fs::read(path).unwrap());
            }
        }
    }
    MemoryFiles(files)
}

/// Returns the normal form that Compose produces for the project in `dir`.
fn theirs(program: &Path, dir: &Path) -> Result<Value, String> {
    let mut command = Command::new(program);
    let command = command.args(["config", "--format", "json"]).current_dir(dir);
    // Raise `GOGC`: garbage collection dominates such a short run.
    let output = command.env_clear().env("HOME", "/root").env("GOGC", "800").output().unwrap();
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(message.lines().filter(|line| !line.contains("level=warning")).collect());
    }
    // The output is a valid Compose file, so every `$` is escaped.
    let text = String::from_utf8(output.stdout).unwrap().replace("$$", "$");
    Ok(serde_json::from_str(&text).unwrap())
}

fn ours(dir: &Path) -> Result<Value, String> {
    let files = files(dir);
    let names: Vec<String> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    let mut names = project_files(&names);
    if names.is_empty() {
        let env = fs::read_to_string(dir.join(".env")).unwrap();
        let given = env.lines().find_map(|line| line.strip_prefix("COMPOSE_FILE=")).unwrap();
        names = given.split(':').map(str::to_owned).collect();
    }
    let paths: Vec<PathBuf> = names.iter().map(|name| dir.join(name)).collect();
    let options = Options {
        directory_name: dir.file_name().unwrap().to_str().unwrap().to_owned(),
        variables: vec![[("HOME".to_owned(), "/root".to_owned())].into()],
        ..Options::default()
    };
    let (project, report) = load(&paths, &options, &files);
    match report.issues.iter().find(|issue| issue.is_error()) {
        Some(error) => Err(error.to_string()),
        None => Ok(serde_json::to_value(project).unwrap()),
    }
}

/// Collects the differences between two values, ignoring empty fields that Compose writes out.
fn differences(path: &str, theirs: &Value, ours: &Value, found: &mut Vec<String>) {
    let says_nothing = |value: &Value| match value {
        Value::Null => true,
        Value::Object(map) => map.is_empty(),
        _ => false,
    };
    match (theirs, ours) {
        (Value::Object(one), Value::Object(other)) => {
            let names = one.keys().chain(other.keys().filter(|name| !one.contains_key(*name)));
            for name in names {
                let path = format!("{path}.{name}");
                match (one.get(name), other.get(name)) {
                    (Some(one), Some(other)) => differences(&path, one, other, found),
                    (Some(Value::Null), None) if path.ends_with(".command") => {}
                    (Some(Value::Null), None) if path.ends_with(".entrypoint") => {}
                    _ if name.starts_with("x-") && !path.starts_with(".services.x-") => {}
                    (Some(one), None) => found.push(format!("{path}: {one}, not absent")),
                    (None, _) => found.push(format!("{path}: absent, not {}", other[name])),
                }
            }
        }
        (one, other) if one == other || (says_nothing(one) && says_nothing(other)) => {}
        (one, other) => found.push(format!("{path}: {one}, not {other}")),
    }
}

/// Returns the differences between smr and Compose for the project in `dir`. A rejection by either
/// counts as one.
fn compare(program: &Path, dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    match (theirs(program, dir), ours(dir)) {
        (Ok(theirs), Ok(ours)) => differences("", &theirs, &ours, &mut found),
        (theirs, ours) => {
            found.extend(theirs.err().map(|why| format!("Compose refuses: {why}")));
            found.extend(ours.err().map(|why| format!("smr refuses: {why}")));
        }
    }
    found
}

/// Like [`compare`], for files given in one text. It starts with `compose.yaml`; a line `=== NAME`
/// starts another file.
fn compare_text(program: &Path, text: &str) -> Vec<String> {
    let temporary = tempfile::tempdir().unwrap();
    let dir = fs::canonicalize(temporary.path()).unwrap().join("My Shop");
    for file in format!("compose.yaml\n{text}").split("=== ") {
        let (name, content) = file.split_once('\n').unwrap();
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    compare(program, &dir)
}

/// Returns the binary of a version, or `None` if the test should be skipped.
fn require(version: Version) -> Option<PathBuf> {
    smr_testkit::require(version.program())
}

#[test]
fn every_project_is_understood_as_compose_understands_it() {
    let Some(program) = require(Version::Older) else { return };
    let root = fs::canonicalize("compose").unwrap();
    let mut found = Vec::new();
    let mut count = 0;
    for dir in fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()) {
        let name = dir.file_name().unwrap().to_string_lossy().into_owned();
        found.extend(compare(&program, &dir).iter().map(|line| format!("{name}: {line}")));
        count += 1;
    }
    assert!(count >= 40, "{count} projects");
    assert!(found.is_empty(), "Compose says:\n{}", found.join("\n"));
}
