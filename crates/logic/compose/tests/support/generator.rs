//! A generator of pathological multi-file Compose projects: real ones that are truncated, mixed and
//! mutated, and small ones that expand exponentially. The same seed gives the same project.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::print_stdout,
    reason = "each test program uses a part of it"
)]

use std::{collections::BTreeMap, fmt::Write as _, fs, path::Path};

/// File contents by path in the project.
pub type Files = BTreeMap<String, String>;

/// The marker in files outside the project. It must not appear in any definition.
pub const OUTSIDE: &str = "outside-of-the-project";

/// A pseudorandom number generator (xorshift).
pub struct Numbers(u64);

impl Numbers {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11) as usize % limit.max(1)
    }

    fn pick<'a, T: ?Sized>(&mut self, from: &[&'a T]) -> &'a T {
        from[self.below(from.len())]
    }

    /// Returns a count that is usually small, but may reach a few thousand.
    fn count(&mut self) -> usize {
        let largest = 1 << self.below(13);
        1 + self.below(largest)
    }
}

/// Reads the text files of each project directory in `dir`.
pub fn corpus(dir: &Path) -> Vec<Files> {
    let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
    names.sort();
    names.iter().map(|project| texts(project, Path::new(""))).collect()
}

fn texts(top: &Path, inner: &Path) -> Files {
    let mut files = Files::new();
    for entry in fs::read_dir(top.join(inner)).unwrap().map(Result::unwrap) {
        let path = inner.join(entry.file_name());
        if entry.path().is_dir() {
            files.extend(texts(top, &path));
        } else if let Ok(text) = fs::read_to_string(entry.path()) {
            files.insert(path.display().to_string(), text);
        }
    }
    files
}

/// Generates a project whose first file is `compose.yaml`.
pub fn project(seed: u64, corpus: &[Files]) -> Files {
    let mut numbers = Numbers::new(seed);
    let mut files = if numbers.below(2) == 0 {
        multiplied(&mut numbers)
    } else {
        corpus[numbers.below(corpus.len())].clone()
    };
    if numbers.below(4) == 0 {
        for (name, text) in &corpus[numbers.below(corpus.len())] {
            files.entry(format!("sub/{name}")).or_insert_with(|| text.clone());
        }
    }
    if !files.contains_key("compose.yaml") {
        let first = files.keys().find(|name| name.ends_with("ml")).cloned().unwrap_or_default();
        let text = files.get(&first).cloned().unwrap_or_default();
        files.insert("compose.yaml".to_owned(), text);
    }
    if numbers.below(6) == 0 {
        let list = [numbers.pick(OUTSIDE_PATHS), "compose.yaml"].join(":");
        files.entry(".env".to_owned()).or_default().push_str(&format!("\nCOMPOSE_FILE={list}\n"));
    }
    for _ in 0..numbers.below(6) {
        let names: Vec<String> = files.keys().cloned().collect();
        let name = &names[numbers.below(names.len())];
        let other = files[&names[numbers.below(names.len())]].clone();
        let text = change(&mut numbers, &files[name], &other, &names);
        files.insert(name.clone(), text);
    }
    files
}

/// Values with a special meaning, and near misses.
const VALUES: &[&str] = &[
    "&a [x, x]",
    "*a",
    "{<<: *a}",
    "!reset null",
    "!override []",
    "!!binary x",
    "$A",
    "${A:-b}",
    "${A:?}",
    "${",
    "$$",
    "~",
    "-1",
    "1e308",
    "0x10",
    "\"",
    "'",
    "[[[[[[[[",
    "{{{{",
    "{a: {b: {c: [d]}}}}",
    "1-65535",
    "1-65535:1-65535/udp",
    "[::1]:1:1",
    "::::",
    "a:b:c:d",
    "'*'",
    "null",
    "true",
    "999999999999999999999",
    "1.5.1",
    "\u{0}",
    "\u{feff}",
    "\u{2028}",
    "((((",
    "(( .x ))",
    "$((1))",
    "service:a",
    "../outside.yaml",
    "../outside.env",
    "./link.yaml",
    "up/outside.env",
    "/",
    ".",
    "..",
    "~/x",
    "C:\\x",
    "https://example.com/x",
    "a/../../outside.yaml",
];

/// Paths that lead from a project to files outside its directory.
const OUTSIDE_PATHS: &[&str] = &[
    "../outside.yaml",
    "../outside.env",
    "./link.yaml",
    "./link.env",
    "./up/outside.yaml",
    "./up/outside.env",
    "~/outside.yaml",
    "~/outside.env",
    "sub/../../outside.env",
    "./missing/../../outside.yaml",
];

/// Keys that affect the meaning of other keys.
const KEYS: &[&str] = &[
    "services",
    "include",
    "extends",
    "env_file",
    "environment",
    "volumes",
    "volumes_from",
    "configs",
    "secrets",
    "depends_on",
    "ports",
    "expose",
    "links",
    "profiles",
    "deploy",
    "replicas",
    "networks",
    "labels",
    "label_file",
    "build",
    "command",
    "name",
    "file",
    "path",
    "service",
    "external",
    "x-a",
    "<<",
    "image",
    "healthcheck",
    "project_directory",
    "content",
    "content",
    "scale",
    "tmpfs",
    "develop",
    "models",
];

fn change(numbers: &mut Numbers, text: &str, other: &str, names: &[String]) -> String {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let at = numbers.below(lines.len());
    let length = numbers.below(8) + 1;
    let part = |lines: &[String]| lines.iter().skip(at).take(length).cloned().collect::<Vec<_>>();
    match numbers.below(10) {
        // Truncate at a random character.
        0 => {
            let end =
                text.char_indices().nth(numbers.below(text.chars().count())).map_or(0, |it| it.0);
            return text[..end].to_owned();
        }
        1 => drop(lines.drain(at..(at + length).min(lines.len()))),
        2 => {
            let again = part(&lines);
            for _ in 0..numbers.count().min(300) {
                lines.splice(at..at, again.iter().cloned());
            }
        }
        3 => {
            let theirs: Vec<String> = other.lines().map(str::to_owned).collect();
            let from = numbers.below(theirs.len());
            lines.splice(at..at, theirs.into_iter().skip(from).take(length));
        }
        4 => {
            let indent = " ".repeat(numbers.below(5));
            for line in lines.iter_mut().skip(at).take(length) {
                *line = format!("{indent}{line}");
            }
        }
        5 | 6 => {
            if let Some(line) = lines.get_mut(at) {
                let key = line.split(':').next().unwrap_or_default().to_owned();
                *line = format!("{key}: {}", numbers.pick(VALUES));
            }
        }
        7 => {
            if let Some(line) = lines.get_mut(at) {
                let indent = line.len() - line.trim_start().len();
                let rest = line.split_once(':').map_or("", |(_, rest)| rest).to_owned();
                *line = format!("{}{}:{rest}", " ".repeat(indent), numbers.pick(KEYS));
            }
        }
        8 => {
            let files: Vec<&str> =
                (0..numbers.below(6)).map(|_| &*names[numbers.below(names.len())]).collect();
            lines.insert(0, format!("include: [{}]", files.join(", ")));
        }
        _ => {
            let depth = numbers.count();
            if let Some(line) = lines.get_mut(at) {
                *line = format!("{line}{}x{}", "${A:-".repeat(depth), "}".repeat(depth));
            }
        }
    }
    lines.join("\n") + "\n"
}

/// Generates a project whose small parts reference each other repeatedly.
fn multiplied(numbers: &mut Numbers) -> Files {
    let mut files = Files::new();
    let mut top = String::new();
    let mut services = String::from("  a: {image: busybox}\n");
    let mut env = String::from("V0=0123456789\n");
    for _ in 0..=numbers.below(3) {
        let count = numbers.count();
        let times = 1 + numbers.below(20);
        let mut own = String::new();
        let mut each = |line: &dyn Fn(usize) -> String| {
            own = (0..count).map(line).collect();
        };
        match numbers.below(18) {
            0 => {
                for number in 1..count.min(60) {
                    let value = format!("$V{}", number - 1).repeat(times);
                    writeln!(env, "V{number}={value}").unwrap();
                }
                each(&|number| {
                    format!("  v{number}: {{image: '$V{number}', environment: [V{number}]}}\n")
                });
            }
            1 => each(&|number| format!("  e{number}: {{image: x, extends: e{}}}\n", number + 1)),
            2 => {
                each(&|number| {
                    format!("  f{number}: {{extends: {{file: common.yaml, service: c{number}}}}}\n")
                });
                let mut common = String::from("services:\n  c0: {image: x}\n");
                for number in 1..count {
                    let own = format!("environment: {{K{number}: '{}'}}", "x".repeat(times));
                    writeln!(common, "  c{number}: {{extends: c{}, {own}}}", number - 1).unwrap();
                }
                files.insert("common.yaml".to_owned(), common);
            }
            3 => {
                writeln!(top, "include: [i0.yaml, i0.yaml]").unwrap();
                for number in 0..count.min(40) {
                    let next = format!("i{}.yaml", number + 1);
                    let text = format!(
                        "include: [{next}, {next}]\nservices: {{s{number}: {{image: x}}}}\n"
                    );
                    files.insert(format!("i{number}.yaml"), text);
                }
            }
            4 => {
                writeln!(top, "x-0: &x0 [{}]", "x, ".repeat(times)).unwrap();
                for number in 1..count.min(30) {
                    let list = format!("*x{}, ", number - 1).repeat(times);
                    writeln!(top, "x-{number}: &x{number} [{list}]").unwrap();
                }
                each(&|number| format!("  x{number}: {{image: x, develop: *x{}}}\n", number % 30));
            }
            5 => each(&|number| {
                format!(
                    "  p{number}: {{image: x, ports: ['1-{}:1-{}']}}\n",
                    times * 3000,
                    times * 3000
                )
            }),
            6 => {
                let lines = (0..count)
                    .map(|number| format!("K{number}=$V0$K{}\n", number / 2))
                    .collect::<Vec<String>>()
                    .concat();
                files.insert("all.env".to_owned(), lines);
                let list = "all.env, ".repeat(times);
                each(&|number| {
                    format!("  n{number}: {{image: x, env_file: [{list}], label_file: all.env}}\n")
                });
            }
            7 => {
                let others = (0..count.min(400))
                    .map(|number| format!("d{number}, "))
                    .collect::<Vec<String>>()
                    .concat();
                each(&|number| {
                    format!(
                        "  d{number}: {{image: x, depends_on: [{}]}}\n",
                        if number < 400 { &others } else { "" }
                    )
                });
            }
            8 => {
                let volumes = (0..count)
                    .map(|number| format!("/v{number}, "))
                    .collect::<Vec<String>>()
                    .concat();
                writeln!(services, "  m: {{image: x, volumes: [{volumes}]}}").unwrap();
                each(&|number| format!("  m{number}: {{image: x, volumes_from: [m, a]}}\n"));
            }
            9 => each(&|number| {
                format!(
                    "  l{number}: {{image: x, links: ['a:l{number}', 'l0:b{number}'], expose: ['{number}']}}\n"
                )
            }),
            10 => {
                writeln!(env, "COMPOSE_PROFILES={}", "q,".repeat(count)).unwrap();
                each(&|number| format!("  q{number}: {{image: x, profiles: [q{number}, q]}}\n"));
            }
            11 => {
                files.insert("large.txt".to_owned(), "((text))\n".repeat(count * times));
                let names = (0..count).map(|number| format!("  F{number}: {{file: large.txt}}\n"));
                writeln!(top, "configs:\n{}", names.collect::<Vec<String>>().concat()).unwrap();
                each(&|number| {
                    format!(
                        "  o{number}: {{image: x, configs: [F{number}], volumes: ['./:/x{times}:ro']}}\n"
                    )
                });
            }
            12 => {
                let long = "n".repeat(count * times);
                writeln!(services, "  {long}: {{image: x, {long}: y, labels: {{{long}: [x]}}}}")
                    .unwrap();
                each(&|number| format!("  {number}: {{imag{number}: x}}\n"));
            }
            15 | 16 => {
                // Reference one long string many times, in every position that allows it.
                let long = "l".repeat(count * times);
                writeln!(env, "BIG={long}").unwrap();
                writeln!(top, "name: {}", numbers.pick(&["shop", &long])).unwrap();
                writeln!(
                    top,
                    "networks: {{n: {{name: {long}}}}}\nvolumes: {{n: {{name: {long}}}}}"
                )
                .unwrap();
                let base = format!(
                    "volumes: ['./{long}:/a', 'n:/{long}'], ports: [{{target: 1, name: {long}}}]"
                );
                let base = format!("  base: {{image: x, container_name: {long}, {base}}}\n");
                let uses = [
                    "environment: [BIG]",
                    "networks: [n]",
                    "volumes: ['n:/n']",
                    "extends: base",
                    "volumes_from: [base]",
                    "links: ['base:$BIG']",
                ];
                let used = numbers.pick(&uses);
                each(&|number| format!("  w{number}: {{image: x, {used}}}\n"));
                own.push_str(&base);
            }
            13 | 14 => {
                let path = numbers.pick(OUTSIDE_PATHS);
                let uses = [
                    format!("env_file: ['{path}']"),
                    format!("label_file: ['{path}']"),
                    format!("extends: {{file: '{path}', service: a}}"),
                    format!("volumes: ['{path}:/x:ro']"),
                    "configs: [out], secrets: [out]".to_owned(),
                ];
                let used = &uses[numbers.below(uses.len())];
                own = format!("  out: {{image: x, {used}}}\n");
                writeln!(
                    top,
                    "configs: {{out: {{file: '{path}'}}}}\nsecrets: {{out: {{file: '{path}'}}}}"
                )
                .unwrap();
            }
            _ => {
                each(&|number| format!("  s{number}:\n"));
                writeln!(
                    services,
                    "  g: {{image: x, gpus: [{}], networks: [{}]}}",
                    "{}, ".repeat(count),
                    "a, ".repeat(count)
                )
                .unwrap();
            }
        }
        services.push_str(&own);
    }
    files.insert(".env".to_owned(), env);
    files.insert("compose.yaml".to_owned(), format!("{top}services:\n{services}"));
    files
}

/// Runs `check` for `few` seeds, or ten times as many at full size. Each
/// project runs on a thread with half the stack size of a node's threads. The last seed printed is
/// the one that failed.
pub fn each_seed(few: u64, check: impl Fn(u64) + Sync) {
    let first = smr_testkit::seed();
    for seed in first..first + smr_testkit::size(few, few * 10) {
        println!("seed {seed}");
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(1 << 20);
            let running = thread.spawn_scoped(scope, || check(seed)).unwrap();
            assert!(running.join().is_ok(), "SMR_SEED={seed} fails");
        });
    }
}
