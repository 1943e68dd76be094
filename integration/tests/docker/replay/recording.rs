//! What real engines did for each case, and the files in `cases/recorded` that store it.
//!
//! A topic's file has, for each command, the distinct outputs of the engines and a reference to the
//! calls. Most responses differ from others in one nested object at most, so every object is stored
//! once in `shapes.txt`, under a digest of its content.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::{
    case::{Case, Suite},
    run::{Observation, Output},
    shape::Shape,
};

const SHAPES: &str = "shapes.txt";
const HEADER: &str = "# Written by `cargo xtask docker-cases record`.\n";

/// The fields of objects as JSON, by their digest.
type Table = BTreeMap<String, String>;

/// What the engines did for one command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Expectation {
    pub(super) command: String,
    /// The distinct outputs, each with the engines that gave it.
    pub(super) outputs: Vec<(String, Output)>,
    pub(super) calls: Shape,
}

impl Expectation {
    pub(super) fn add(&mut self, engine: &str, observation: Observation) {
        self.calls.merge(&observation.calls);
        match self.outputs.iter_mut().find(|(_, output)| *output == observation.output) {
            Some((engines, _)) => engines.extend([",", engine]),
            None => self.outputs.push((engine.to_owned(), observation.output)),
        }
    }

    /// Describes how an observation differs from what every engine did.
    pub(super) fn differences(&self, actual: &Observation) -> Vec<String> {
        let Output { code, stdout, stderr } = &actual.output;
        let any =
            |is_same: &dyn Fn(&Output) -> bool| self.outputs.iter().any(|(_, it)| is_same(it));
        let mut found = Vec::new();
        found.extend((!any(&|it| it.code == *code)).then(|| format!("exit {code}")));
        found.extend((!any(&|it| it.stdout == *stdout)).then(|| format!("stdout {stdout:?}")));
        found.extend((!any(&|it| it.stderr == *stderr)).then(|| format!("stderr {stderr:?}")));
        for (call, shape) in &actual.calls.fields {
            match self.calls.fields.get(call) {
                Some(recorded) => {
                    found.extend(recorded.differences(shape, &format!("{call} body")))
                }
                None => found.push(format!("{call} is unexpected")),
            }
        }
        // A call with another status has been reported already.
        let route = |call: &str| call.split(' ').take(2).collect::<String>();
        let is_replaced = |call: &str| {
            let mut unexpected =
                actual.calls.fields.keys().filter(|it| !self.calls.fields.contains_key(*it));
            unexpected.any(|it| route(it) == route(call))
        };
        for (call, shape) in &self.calls.fields {
            if !shape.is_optional && !actual.calls.fields.contains_key(call) && !is_replaced(call) {
                found.push(format!("{call} is missing"));
            }
        }
        found
    }
}

/// The expectations for the commands of each case, by its name.
pub(super) struct Recording(pub(super) BTreeMap<String, Vec<Expectation>>);

impl Recording {
    pub(super) fn load(suite: Suite) -> Result<Self> {
        let shapes = fs::read_to_string(directory(suite).join(SHAPES)).unwrap_or_default();
        let rows = shapes.lines().filter_map(|line| line.split_once(' '));
        let table: Table = rows.map(|(id, fields)| (id.to_owned(), fields.to_owned())).collect();
        let mut cases = BTreeMap::new();
        for file in fs::read_dir(directory(suite)).into_iter().flatten().flatten() {
            if file.file_name() == SHAPES {
                continue;
            }
            for section in fs::read_to_string(file.path())?.split("\n## ").skip(1) {
                let (name, lines) = section.split_once('\n').context("a case without commands")?;
                let read = read_case(lines, &table);
                cases.insert(
                    name.to_owned(),
                    read.with_context(|| format!("read the recording of `{name}`"))?,
                );
            }
        }
        Ok(Self(cases))
    }

    /// Returns the expectations for a case, unless its commands changed since they were recorded.
    pub(super) fn get(&self, case: &Case) -> Option<&[Expectation]> {
        let recorded = self.0.get(&case.name)?;
        recorded.iter().map(|it| &it.command).eq(&case.commands).then_some(recorded)
    }

    /// Replaces the files with the recordings of these cases.
    pub(super) fn save(&self, suite: Suite, cases: &[Case]) -> Result<()> {
        let (mut files, mut table) = (BTreeMap::<String, String>::new(), Table::new());
        for (case, expectations) in cases.iter().filter_map(|it| Some((it, self.get(it)?))) {
            let text = files.entry(format!("{}.txt", case.topic)).or_default();
            writeln!(text, "\n## {}", case.name)?;
            for Expectation { command, outputs, calls } in expectations {
                writeln!(text, "$ {command}")?;
                for (engines, Output { code, stdout, stderr }) in outputs {
                    writeln!(text, "> {}", json!([engines, code, stdout, stderr]))?;
                }
                writeln!(text, "@ {}", write_shape(calls, &mut table)?)?;
            }
        }
        let shapes = files.entry(SHAPES.to_owned()).or_default();
        table.iter().try_for_each(|(id, fields)| writeln!(shapes, "{id} {fields}"))?;
        let _ = fs::remove_dir_all(directory(suite));
        fs::create_dir_all(directory(suite))?;
        for (name, text) in files {
            fs::write(directory(suite).join(name), format!("{HEADER}{text}"))?;
        }
        Ok(())
    }
}

/// Returns seven hexadecimal digits that stand for `text`.
pub(super) fn digest(text: &str) -> String {
    let digest = Sha256::digest(text);
    format!("{:07x}", u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]) >> 4)
}

fn directory(suite: Suite) -> PathBuf {
    suite.directory().join("recorded")
}

fn read_case(lines: &str, table: &Table) -> Result<Vec<Expectation>> {
    let mut expectations: Vec<Expectation> = Vec::new();
    for line in lines.lines().filter(|line| !line.is_empty()) {
        match (line.split_once(' '), expectations.last_mut()) {
            (Some(("$", command)), _) => {
                expectations
                    .push(Expectation { command: command.to_owned(), ..Expectation::default() });
            }
            (Some((">", output)), Some(last)) => {
                let (engines, code, stdout, stderr) = serde_json::from_str(output)?;
                last.outputs.push((engines, Output { code, stdout, stderr }));
            }
            (Some(("@", calls)), Some(last)) => last.calls = read_shape(calls, table)?,
            _ => bail!("unexpected line `{line}`"),
        }
    }
    Ok(expectations)
}

/// Writes a shape as `?null|obj#1a2b3c4`: whether it is optional, its types, and its fields.
fn write_shape(shape: &Shape, table: &mut Table) -> Result<String> {
    let types: Vec<&str> = shape.types.iter().map(String::as_str).collect();
    let text = format!("{}{}", if shape.is_optional { "?" } else { "" }, types.join("|"));
    if shape.fields.is_empty() {
        return Ok(text);
    }
    let fields = shape.fields.iter().map(|(key, field)| Ok((key, write_shape(field, table)?)));
    let fields = serde_json::to_string(&fields.collect::<Result<BTreeMap<_, _>>>()?)?;
    let id = digest(&fields);
    ensure!(*table.entry(id.clone()).or_insert(fields.clone()) == fields, "two shapes are `{id}`");
    Ok(format!("{text}#{id}"))
}

fn read_shape(text: &str, table: &Table) -> Result<Shape> {
    let (types, id) = text.split_once('#').unwrap_or((text, ""));
    let types = types.trim_start_matches('?').split_terminator('|').map(str::to_owned).collect();
    let mut shape = Shape { types, is_optional: text.starts_with('?'), ..Shape::default() };
    if !id.is_empty() {
        let fields = table.get(id).with_context(|| format!("no shape `{id}`"))?;
        for (key, field) in serde_json::from_str::<BTreeMap<String, String>>(fields)? {
            shape.fields.insert(key, read_shape(&field, table)?);
        }
    }
    Ok(shape)
}

#[test]
fn output_status_and_calls_must_be_those_of_some_engine() {
    let observe = |code, stdout: &str, calls: &[&str]| {
        let fields = calls.iter().map(|call| ((*call).to_owned(), Shape::default())).collect();
        let output = Output { code, stdout: stdout.to_owned(), stderr: String::new() };
        Observation { output, calls: Shape { fields, ..Shape::of_type("obj") } }
    };
    let mut expected = Expectation::default();
    expected.add("20", observe(1, "old", &["GET /a 200", "GET /b 500"]));
    expected.add("28", observe(1, "new", &["GET /a 200", "GET /b 409"]));
    assert!(expected.differences(&observe(1, "old", &["GET /a 200", "GET /b 409"])).is_empty());
    assert_eq!(
        expected.differences(&observe(0, "other", &["GET /b 404"])),
        ["exit 0", "stdout \"other\"", "GET /b 404 is unexpected", "GET /a 200 is missing"]
    );
    let mut table = Table::new();
    let written = write_shape(&expected.calls, &mut table).unwrap();
    assert_eq!(read_shape(&written, &table).unwrap(), expected.calls);
}
