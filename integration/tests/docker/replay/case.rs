//! Cases: named lists of shell commands, read from one text file per topic.
//!
//! ```text
//! # A comment.
//! ## run-env
//! docker run --rm -e A=1 busybox printenv A
//! ```
//!
//! An indented line continues the command above it. A case whose name is followed by `(alone)` runs
//! while no other does. A line `engine: COMMAND` above the first case prepares the real engines for
//! the topic, for example with `docker swarm init`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};

/// The variable that selects cases: names or topics, separated by commas, with `*` for any text.
pub(super) const SELECTION: &str = "SMR_CASES";

/// A set of cases with its own directory, recording, differences and page in the manual.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suite {
    Containers,
    Swarm,
}

impl Suite {
    pub(super) const ALL: [Self; 2] = [Self::Containers, Self::Swarm];

    /// Returns the directory with the cases, their recording and the differences.
    pub(super) fn directory(self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(self.relative_directory())
    }

    /// Returns the same directory, relative to the crate.
    pub(super) fn relative_directory(self) -> &'static str {
        match self {
            Self::Containers => "tests/docker/cases",
            Self::Swarm => "tests/docker/cases/swarm",
        }
    }

    /// Returns the page that lists the differences, relative to the repository.
    pub(super) fn page(self) -> &'static str {
        match self {
            Self::Containers => "docs/reference/docker.md",
            Self::Swarm => "docs/reference/swarm.md",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Case {
    pub(super) topic: String,
    pub(super) name: String,
    pub(super) is_alone: bool,
    /// The command that prepares a real engine for the case, or an empty string.
    pub(super) engine_setup: String,
    pub(super) commands: Vec<String>,
}

/// Returns the cases of a suite, ordered by topic.
pub(super) fn load(suite: Suite) -> Result<Vec<Case>> {
    let mut files: Vec<_> =
        fs::read_dir(suite.directory())?.flatten().map(|it| it.path()).collect();
    files.retain(|file| file.extension().is_some_and(|it| it == "cases"));
    files.sort();
    let mut cases = Vec::new();
    for file in files {
        let topic = file.file_stem().unwrap_or_default().to_string_lossy();
        let parsed = parse(&topic, &fs::read_to_string(&file)?);
        cases.extend(parsed.with_context(|| format!("read `{}`", file.display()))?);
    }
    for (index, case) in cases.iter().enumerate() {
        ensure!(cases[..index].iter().all(|it| it.name != case.name), "two cases `{}`", case.name);
    }
    Ok(cases)
}

/// Returns those of `cases` that [`SELECTION`] names, or `None` if it is not set.
pub(super) fn selected(cases: &[Case]) -> Result<Option<Vec<&Case>>> {
    let patterns = std::env::var(SELECTION).unwrap_or_default();
    if patterns.is_empty() {
        return Ok(None);
    }
    let names = |it: &str, case: &Case| matches(it, &case.name) || it == case.topic;
    let known = [load(Suite::Containers)?, load(Suite::Swarm)?].concat();
    for pattern in patterns.split(',') {
        ensure!(known.iter().any(|case| names(pattern, case)), "no case or topic `{pattern}`");
    }
    Ok(Some(cases.iter().filter(|case| patterns.split(',').any(|it| names(it, case))).collect()))
}

/// Returns whether `text` is `pattern`, in which `*` stands for any text.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once('*') else { return pattern == text };
    let Some(text) = text.strip_prefix(prefix) else { return false };
    let mut starts = text.char_indices().map(|(start, _)| start).chain([text.len()]);
    starts.any(|start| matches(pattern, &text[start..]))
}

fn parse(topic: &str, text: &str) -> Result<Vec<Case>> {
    let mut cases: Vec<Case> = Vec::new();
    let mut engine_setup = "";
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")) {
        if let Some(title) = line.strip_prefix("## ") {
            let name = title.trim_end_matches(" (alone)");
            ensure!(!name.contains([' ', ':', ',', '*']), "`{name}` is not a valid name");
            cases.push(Case {
                topic: topic.to_owned(),
                name: name.to_owned(),
                is_alone: name != title,
                engine_setup: engine_setup.to_owned(),
                commands: Vec::new(),
            });
        } else if let Some(Case { commands, .. }) = cases.last_mut() {
            match commands.last_mut().filter(|_| line.starts_with(' ')) {
                Some(command) => command.extend([" ", line.trim_start()]),
                None => commands.push(line.to_owned()),
            }
        } else if let Some(command) = line.strip_prefix("engine: ") {
            engine_setup = command;
        } else {
            bail!("`{line}` belongs to no case");
        }
    }
    Ok(cases)
}

#[test]
fn a_topic_has_a_setup_and_cases_with_continued_lines() {
    let cases = parse("t", "# c\nengine: init\n## a\none\n  more\ntwo\n\n## b (alone)\nx").unwrap();
    assert_eq!(cases[0].commands, ["one more", "two"]);
    assert_eq!((cases[0].is_alone, cases[1].is_alone), (false, true));
    assert_eq!((cases[1].name.as_str(), cases[1].engine_setup.as_str()), ("b", "init"));
    assert!(parse("t", "docker ps").is_err());
}

#[test]
fn a_star_matches_any_text() {
    assert!(matches("run-*:2 *", "run-env:2 exit 1") && matches("a*", "a"));
    assert!(!matches("run-*:2", "run-env:2 exit 1") && !matches("run", "run-env"));
}
