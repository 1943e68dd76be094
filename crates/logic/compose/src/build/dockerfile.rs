//! Finds the images that a Dockerfile uses, so that those of other services are built first.

use std::collections::{BTreeMap, BTreeSet};

/// Arguments can double each other, so a longer value counts as empty. No image has such a name.
const MAX_VALUE_BYTES: usize = 1024;

#[derive(Default)]
struct Stage {
    name: String,
    /// The images and stages after `FROM`, `--from=` and `from=`.
    sources: Vec<String>,
}

/// Returns the images that the stage `target`, or else the last one, needs. `args` are the build's.
pub(super) fn images(
    text: &str,
    args: &BTreeMap<String, String>,
    target: &str,
) -> BTreeSet<String> {
    let stages = stages(text, args);
    let by_name: BTreeMap<String, usize> = (stages.iter().enumerate())
        .flat_map(|(index, stage)| [(index.to_string(), index), (stage.name.clone(), index)])
        .filter(|(name, _)| !name.is_empty())
        .collect();
    let first = by_name.get(&target.to_lowercase()).copied().or(stages.len().checked_sub(1));

    let (mut images, mut visited) = (BTreeSet::new(), BTreeSet::new());
    let mut pending = Vec::from_iter(first);
    while let Some(index) = pending.pop() {
        if !visited.insert(index) {
            continue;
        }
        for source in stages[index].sources.iter().filter(|it| !it.is_empty()) {
            // In `FROM base AS base`, the first name is an image.
            match by_name.get(&source.to_lowercase()).filter(|stage| **stage != index) {
                Some(stage) => pending.push(*stage),
                None => drop(images.insert(source.clone())),
            }
        }
    }
    images
}

fn stages(text: &str, args: &BTreeMap<String, String>) -> Vec<Stage> {
    let (mut stages, mut variables) = (Vec::<Stage>::new(), BTreeMap::new());
    for instruction in instructions(text) {
        let mut words = instruction.split_whitespace();
        let keyword = words.next().unwrap_or_default().to_uppercase();

        match (keyword.as_str(), stages.last_mut()) {
            ("ARG", None) => {
                for word in words {
                    let (name, default) = word.split_once('=').unwrap_or((word, ""));
                    let value =
                        args.get(name).cloned().unwrap_or_else(|| expand(default, &variables));
                    variables.insert(name.to_owned(), value);
                }
            }
            ("FROM", _) => {
                let mut words = words.skip_while(|word| word.starts_with("--"));
                let sources = Vec::from_iter(words.next().map(|it| expand(it, &variables)));
                let name = words.nth(1).unwrap_or_default().to_lowercase();
                stages.push(Stage { name, sources });
            }
            ("COPY" | "RUN", Some(stage)) => {
                let flags = words.map_while(|word| word.strip_prefix("--"));
                let options = flags.flat_map(|flag| flag.trim_start_matches("mount=").split(','));
                let sources = options.filter_map(|option| option.strip_prefix("from="));
                stage.sources.extend(sources.map(|it| expand(it, &variables)));
            }
            _ => {}
        }
    }
    stages
}

/// Returns the instructions, each on one line, without comments and here-documents.
fn instructions(text: &str) -> Vec<String> {
    let (mut instructions, mut current) = (Vec::new(), String::new());
    let mut lines = text.lines().map(str::trim);
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(start) = line.strip_suffix('\\') {
            current.push_str(start);
            current.push(' ');
            continue;
        }
        current.push_str(line);

        for word in current.split_whitespace() {
            let end = word.strip_prefix("<<").map(|it| it.trim_matches(['-', '"', '\'']));
            if let Some(end) = end.filter(|it| it.starts_with(char::is_alphabetic)) {
                lines.by_ref().find(|line| *line == end);
            }
        }
        instructions.push(std::mem::take(&mut current));
    }
    instructions
}

/// Removes quotes, and replaces `$NAME`, `${NAME}`, `${NAME:-default}` and `${NAME:+other}`.
fn expand(word: &str, variables: &BTreeMap<String, String>) -> String {
    let is_in_name = |it: char| it.is_ascii_alphanumeric() || it == '_';
    let word = word.replace(['"', '\''], "");
    let mut parts = word.split('$');
    let mut expanded = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let (expression, rest) = match part.strip_prefix('{') {
            Some(braced) => braced.split_once('}').unwrap_or((braced, "")),
            None => part.split_at(part.find(|it| !is_in_name(it)).unwrap_or(part.len())),
        };
        let end = expression.find(|it| !is_in_name(it)).unwrap_or(expression.len());
        let (name, modifier) = expression.split_at(end);
        let value = variables.get(name).map_or("", String::as_str);

        expanded.push_str(match modifier.trim_start_matches(':').split_at_checked(1) {
            Some(("-", default)) if value.is_empty() => default,
            Some(("+", other)) if !value.is_empty() => other,
            _ => value,
        });
        expanded.push_str(rest);
        if expanded.len() > MAX_VALUE_BYTES {
            return String::new();
        }
    }
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_images_of_the_needed_stages_are_found() {
        let stages = "FROM one AS a\nFROM two AS b\nCOPY --link --from=A /x /\nFROM three\n";
        for (text, target, expected) in [
            ("from --platform=$P shop-web as Base\r\nFROM base\r\n", "", "shop-web"),
            ("FROM base AS base", "", "base"),
            (stages, "", "three"),
            (stages, "b", "one two"),
            ("FROM one\nFROM two\nCOPY --from=0 / /", "", "one two"),
            ("FROM a\nRUN \\\n # why\n --mount=type=bind,from=tools,target=/t make", "", "a tools"),
            ("ARG BASE=other\nARG V=\"1\"\nFROM ${BASE}:$V-${OS:-alpine}", "", "given:1-alpine"),
            ("FROM a\nRUN python <<-'END'\nfrom os import path\nEND\nCOPY --from=b / /", "", "a b"),
            ("FROM a\nRUN echo --from=b", "", "a"),
            ("", "", ""),
        ] {
            let args = [("BASE".to_owned(), "given".to_owned())].into();
            assert_eq!(Vec::from_iter(images(text, &args, target)).join(" "), expected, "{text}");
        }
    }

    #[test]
    fn arguments_that_double_each_other_stay_small() {
        let text = format!("ARG A=xx\n{}FROM $A", "ARG A=x$A$A\n".repeat(200));
        assert!(images(&text, &BTreeMap::new(), "").iter().all(|it| it.len() <= MAX_VALUE_BYTES));
    }
}
