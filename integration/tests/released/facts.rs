//! Extraction of comparable lines from the generated reference pages.
//!
//! A line that starts with `!` is a required input: adding one breaks users. For all other lines,
//! removing one does.

use std::collections::BTreeSet;

use serde_json::Value;

/// Lines about one interface.
pub(crate) type Facts = BTreeSet<String>;

/// The prefix of a required input.
pub(crate) const NEEDED: char = '!';

/// Extracts commands, aliases, flags and flag values from `docs/cli.md`.
pub(crate) fn commands(page: &str) -> Facts {
    let mut facts = Facts::new();
    let mut command = "";
    let mut others: Vec<(&str, String)> = Vec::new();
    for line in page.lines() {
        let heading = line.trim_start_matches('#');
        if heading.len() < line.len() {
            command = heading.trim();
            facts.insert(command.to_owned());
        } else if let Some(names) = line.strip_prefix("Also known as ") {
            facts.extend(quoted(names).map(|name| format!("{command}, or {name}")));
            let (before, _) = command.rsplit_once(' ').unwrap();
            others.extend(quoted(names).map(|name| (command, format!("{before} {name}"))));
        } else if let Some(argument) = line.strip_prefix("- `") {
            let (head, help) = argument.split_once('`').unwrap();
            let words = head.split([' ', ',']).filter(|word| word.starts_with('-'));
            let choices = help.strip_suffix(']').and_then(|help| help.rsplit_once(" ["));
            for flag in words {
                facts.insert(format!("{command} {flag}"));
                let choices = choices.into_iter().flat_map(|(_, choices)| choices.split(", "));
                facts.extend(choices.map(|choice| format!("{command} {flag} {choice}")));
            }
        } else if command == "Command line" {
            // Environment variables are listed before the first command.
            let is_variable =
                |name: &&str| name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
            facts.extend(quoted(line).filter(is_variable).map(|name| format!("${name}")));
        }
    }
    // An alias accepts the same flags as its command.
    for (command, other) in others {
        let of_command = |fact: &String| {
            let rest = fact.strip_prefix(command)?;
            (rest.is_empty() || rest.starts_with(' ')).then(|| format!("{other}{rest}"))
        };
        let same: Vec<String> = facts.iter().filter_map(of_command).collect();
        facts.extend(same);
    }
    facts
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Extracts keys and their allowed values from `docs/smr-toml.md`.
pub(crate) fn settings(page: &str) -> Facts {
    let mut facts = Facts::new();
    let mut key = "";
    for line in page.lines() {
        if let Some(heading) = line.strip_prefix("### ") {
            key = heading;
            facts.insert(key.to_owned());
        } else if let Some(choices) = line.strip_prefix("- Type: one of ") {
            facts.extend(quoted(choices).map(|choice| format!("{key} = {choice}")));
        }
    }
    facts
}

/// Extracts routes, requests and responses from `docs/openapi.json`. Type names are omitted, since
/// they do not appear on the wire.
pub(crate) fn routes(page: &str) -> Facts {
    let api: Value = serde_json::from_str(page).unwrap();
    let mut facts = Facts::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            let items = |name: &str| operation[name].as_array().into_iter().flatten();
            for parameter in items("parameters") {
                let name = parameter["name"].as_str().unwrap();
                facts.insert(format!("{route} ?{name}"));
                if parameter["required"] == true {
                    facts.insert(format!("{NEEDED}{route} ?{name}"));
                }
            }
            let mut walk = |content: &Value, mark: char| {
                for body in content.as_object().into_iter().flat_map(|it| it.values()) {
                    let at = format!("{route} {mark} ");
                    Walk { api: &api, facts: &mut facts, takes: mark == '<' }.value(
                        &body["schema"],
                        &at,
                        &mut Vec::new(),
                    );
                }
            };
            walk(&operation["requestBody"]["content"], '<');
            for (code, response) in operation["responses"].as_object().unwrap() {
                if code != "default" {
                    walk(&response["content"], '>');
                }
            }
            facts.insert(route);
        }
    }
    facts
}

/// A schema walker.
struct Walk<'a> {
    api: &'a Value,
    facts: &'a mut Facts,
    /// Whether the schema describes a request.
    takes: bool,
}

impl<'a> Walk<'a> {
    /// Walks one schema. `inside` lists the enclosing types, so a recursive type is visited once.
    fn value(&mut self, schema: &'a Value, at: &str, inside: &mut Vec<&'a str>) {
        if let Some(name) = schema["$ref"].as_str() {
            if !inside.contains(&name) {
                inside.push(name);
                let place = self.api.pointer(name.trim_start_matches('#')).unwrap();
                self.value(place, at, inside);
                inside.pop();
            }
            return;
        }
        let list = |name: &str| schema[name].as_array().map(Vec::as_slice).unwrap_or_default();
        for part in ["anyOf", "oneOf", "allOf"].into_iter().flat_map(list) {
            self.value(part, at, inside);
        }
        let one = Some(&schema["type"]).filter(|kind| kind.is_string());
        for kind in list("type").iter().chain(one).filter(|kind| *kind != "null") {
            self.facts.insert(format!("{at} {}", kind.as_str().unwrap()));
        }
        let word = Some(&schema["const"]).filter(|word| !word.is_null());
        for word in list("enum").iter().chain(word).filter(|word| !word.is_null()) {
            self.facts.insert(format!("{at} = {}", word.to_string().trim_matches('"')));
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            self.value(field, &format!("{at}.{name}"), inside);
        }
        for name in list("required").iter().filter(|_| self.takes) {
            self.facts.insert(format!("{NEEDED}{at}.{}", name.as_str().unwrap()));
        }
        for (of, mark) in [("items", "[]"), ("additionalProperties", ".*")] {
            if schema[of].is_object() {
                self.value(&schema[of], &format!("{at}{mark}"), inside);
            }
        }
    }
}
