//! Expansion limits: exceeding one gives a single error with its location; smaller projects load.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use smr_compose::{
    Budget, ConvertOptions, Entry, Files, MAX_DEPTH, MAX_SERVICES, MemoryFiles, Options, convert,
    load,
};

/// Returns the errors of a project and its number of definitions. Runs on a thread with half the
/// stack size of a node's threads.
fn read(files: BTreeMap<String, String>) -> (Vec<String>, usize) {
    read_within(Budget::default(), files)
}

fn read_within(budget: Budget, files: BTreeMap<String, String>) -> (Vec<String>, usize) {
    let run = move || {
        let files = files.into_iter().map(|(name, text)| (PathBuf::from(name), text.into_bytes()));
        let memory = MemoryFiles(files.collect());
        let options = Options { directory_name: "shop".to_owned(), budget, ..Options::default() };
        let (project, mut report) = load(&["compose.yaml".into()], &options, &memory);
        let is_wrong = report.has_errors();
        let made = if is_wrong {
            Vec::new()
        } else {
            convert(&project, ConvertOptions::default(), &memory, &mut report)
        };
        let errors = report.issues.iter().filter(|it| it.is_error()).map(ToString::to_string);
        (errors.collect(), made.len())
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(run).unwrap().join().unwrap()
}

fn files<const N: usize>(files: [(&str, String); N]) -> BTreeMap<String, String> {
    files.into_iter().map(|(name, text)| (name.to_owned(), text)).collect()
}

/// Asserts that exactly one error is reported and that it starts with `expected`.
#[track_caller]
fn refused(project: BTreeMap<String, String>, expected: &str) {
    let (errors, made) = read(project);
    assert!(errors.len() == 1 && errors[0].starts_with(expected), "{errors:#?}");
    assert_eq!(made, 0);
}

fn services(line: impl Fn(usize) -> String, count: usize) -> String {
    (0..count).fold("services:\n".to_owned(), |text, number| text + &line(number) + "\n")
}

#[test]
fn recursive_extends_is_bounded() {
    let chain = |number| format!("  s{number}: {{image: x, extends: s{}}}", number + 1);
    let project = |count| {
        files([("compose.yaml", services(chain, count) + &format!("  s{count}: {{image: x}}\n"))])
    };
    refused(
        project(20_000),
        "compose.yaml:2002:3: services: the project has more than 2000 services; ",
    );
    refused(
        project(MAX_DEPTH + 1),
        "compose.yaml:2:3: services.s0.extends: the `extends` chain is longer than 20 services; ",
    );
    assert_eq!(read(project(MAX_DEPTH)), (vec![], MAX_DEPTH + 2));
    // The order in the file does not matter.
    let back = |number: usize| {
        format!("  s{number}: {{image: x, extends: s{}}}", number.saturating_sub(1))
    };
    let text =
        services(back, MAX_DEPTH + 2).replace("  s0: {image: x, extends: s0}", "  s0: {image: x}");
    refused(
        files([("compose.yaml", text)]),
        "compose.yaml:23:3: services.s21.extends: the `extends` chain is longer than 20 ",
    );
}

#[test]
fn recursive_includes_are_bounded() {
    let project = |count: usize, times: usize| -> BTreeMap<String, String> {
        let name =
            |number| if number == 0 { "compose.yaml".to_owned() } else { format!("{number}.yaml") };
        let text = |number: usize| {
            let next = format!("{}, ", name(number + 1)).repeat(times);
            let include =
                if number + 1 < count { format!("include: [{next}]\n") } else { String::new() };
            format!("{include}services: {{s{number}: {{image: x}}}}\n")
        };
        (0..count).map(|number| (name(number), text(number))).collect()
    };
    let output = "the project's Compose files exceed the limit of 1000 files; ";
    let (errors, _) = read(project(18, 2));
    assert!(errors.len() == 1 && errors[0].contains(output), "{errors:?}");
    assert!(errors[0].contains(".yaml:1:"), "{errors:?}");
    refused(
        project(28, 1),
        "20.yaml:1:11: include: includes are nested more than 20 levels deep; ",
    );
    assert_eq!(read(project(MAX_DEPTH, 1)).0, Vec::<String>::new());
}

#[test]
fn nested_text_expansion_is_bounded() {
    let web = "services: {web: {image: x, env_file: .env}}\n".to_owned();
    let env = (1..30)
        .map(|it| format!("V{it}=$V{0}$V{0}$V{0}$V{0}\n", it - 1))
        .collect::<Vec<String>>()
        .concat();
    let env = format!("V0=0123456789\n{env}");
    let output = "the expanded project exceeds 256 MiB here; ";
    refused(files([("compose.yaml", web), (".env", env)]), &format!(".env:13:1: {output}"));
    let nested = format!(
        "services: {{web: {{image: '{}{}'}}}}\n",
        "${A:-".repeat(50_000),
        "}".repeat(50_000)
    );
    refused(
        files([("compose.yaml", nested)]),
        "compose.yaml:1:25: variables are nested deeper than 20 levels; ",
    );
    // A short port range expands to thousands of values.
    let ports = services(|number| format!("  s{number}: {{image: x, ports: ['1-60000']}}"), 500);
    let (errors, _) = read_within(Budget::default(), files([("compose.yaml", ports)]));
    assert!(errors.len() == 1 && errors[0].contains("more than 131072 ports"), "{errors:?}");
    let budget = Budget { produced_bytes: 32 << 20, ..Budget::default() };
    // One file with many references also exceeds the budget.
    let configs =
        (0..500).map(|it| format!("  c{it}: {{file: large}}\n")).collect::<Vec<String>>().concat();
    let names = (0..500).map(|it| format!("c{it}, ")).collect::<Vec<String>>().concat();
    let text = format!("services: {{web: {{image: x, configs: [{names}]}}}}\nconfigs:\n{configs}");
    let (errors, _) =
        read_within(budget, files([("compose.yaml", text), ("large", "x".repeat(1 << 20))]));
    assert!(errors.len() == 1 && errors[0].contains("exceeds 32 MiB here"), "{errors:?}");
}

/// A Compose file beside directories of 4,000 files each.
struct Directories(String);

impl Files for Directories {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        let is_project = path.ends_with("compose.yaml");
        Ok(Some(if is_project { self.0.clone().into_bytes() } else { Vec::new() }))
    }

    fn entry(&self, path: &Path) -> Entry {
        match path.components().count() {
            1 => Entry::Directory((0..4_000).map(|number| number.to_string()).collect()),
            _ => Entry::File { size: 1, executable: false, private: None },
        }
    }
}

#[test]
fn the_number_of_inspected_files_is_bounded() {
    let convert = |count: usize| {
        let line =
            |number| format!("  s{number}: {{image: x, volumes: ['./d{number}:/d', './d0:/e']}}");
        let files = Directories(services(line, count));
        let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
        let (project, mut report) = load(&["compose.yaml".into()], &options, &files);
        convert(&project, ConvertOptions::default(), &files, &mut report);
        report.issues.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(convert(2), Vec::<String>::new());
    let refused = convert(30);
    let expected =
        "compose.yaml:2:3: services: the project mounts directories with more than 100000 files; ";
    assert!(refused.len() == 1 && refused[0].starts_with(expected), "{refused:?}");
}

#[test]
fn dense_dependency_graphs_are_traversed_once() {
    // This graph has far too many paths to enumerate.
    let all =
        |count: usize| (0..count).map(|it| format!("s{it}, ")).collect::<Vec<String>>().concat();
    let line = |number| format!("  s{number}: {{image: x, depends_on: [{}]}}", all(number));
    assert_eq!(read(files([("compose.yaml", services(line, 200))])).0, Vec::<String>::new());
}

#[test]
fn a_large_project_is_read() {
    let service = |number: usize| {
        let ports = format!("ports: ['{}:80']", 1000 + number);
        let more =
            format!("extends: {{file: common.yaml, service: base}}, depends_on: [s{}]", number / 2);
        format!(
            "  s{number}: {{{more}, env_file: all.env, volumes: [d{number}:/data], labels: {{a: b}}, {ports}}}"
        )
    };
    let common = "services:\n  base:\n    image: x:${TAG:-1}\n    environment:\n".to_owned()
        + &(0..50)
            .map(|it| format!("      KEY_{it}: value of ${{X:-{it}}}\n"))
            .collect::<Vec<String>>()
            .concat();
    let env = (0..50)
        .map(|it| format!("NAME_{it}=some text of this length\n"))
        .collect::<Vec<String>>()
        .concat();
    let volumes =
        (0..MAX_SERVICES).map(|it| format!("  d{it}:\n")).collect::<Vec<String>>().concat();
    let text = services(service, MAX_SERVICES).replace("depends_on: [s0], env_file", "env_file");
    let project = [
        ("compose.yaml", format!("{text}volumes:\n{volumes}")),
        ("common.yaml", common),
        ("all.env", env),
    ];
    let (errors, made) = read(files(project));
    assert_eq!((errors, made), (vec![], 2 * MAX_SERVICES + 1));
}

#[test]
fn every_limit_is_in_the_manual() {
    let manual = fs::read_to_string("../../../docs/reference/compose.md").unwrap();
    let limits = manual.split("\n## Limits\n").nth(1).unwrap().split("\n## ").next().unwrap();
    let Budget { files, text, produced_bytes: made } = Budget::default();
    let sizes = [text, made].map(|it| format!("{} MiB", it >> 20));
    let counts = [files, MAX_SERVICES].map(|it| format!("{},{:03}", it / 1000, it % 1000));
    for limit in sizes.iter().chain(&counts).chain([&format!("{MAX_DEPTH} levels")]) {
        assert!(limits.contains(limit), "{limit}");
    }
}
