//! Translates Swarm's Go templates, such as `{{.Task.Slot}}`, to the templates of definitions.

use serde_json::Value;
use smr_docker_spec::escape_template;

use super::{shape::mode, text};

/// The maximum total output of a spec's templates. Without a limit, a small template could repeat a
/// long label many times.
const MAX_EXPANDED_BYTES: usize = 1 << 20;

/// A piece of an expanded template.
#[derive(Debug, Clone)]
enum Segment {
    Text(String),
    /// A template variable of definitions, whose value differs between replicas.
    Variable(&'static str),
}

/// A parsed template in which the `.Service` references are already expanded.
#[derive(Debug, Default)]
pub(super) struct Template(Vec<Segment>);

impl Template {
    /// Parses a template for the service with this spec and id. The error does not quote the text,
    /// which may be a password. `bytes` accumulates the output size of all the spec's templates.
    pub(super) fn parse(
        mut rest: &str,
        spec: &Value,
        id: &str,
        bytes: &mut usize,
    ) -> Result<Self, &'static str> {
        const TOO_LONG: &str = "the templates of the service produce more than 1 MiB";
        let mut template = Self::default();
        while let Some((before, after)) = rest.split_once("{{") {
            if *bytes > MAX_EXPANDED_BYTES {
                return Err(TOO_LONG);
            }
            let (action, after) = after.split_once("}}").ok_or("`{{` is not closed")?;
            let (before, action) =
                action.strip_prefix("- ").map_or((before, action), |it| (before.trim_end(), it));
            let (action, after) =
                action.strip_suffix(" -").map_or((action, after), |it| (it, after.trim_start()));
            template.push(Segment::Text(before.to_owned()));
            let parts = evaluate(action, spec, id).ok_or(
                "templates can have .Service.ID, .Service.Name, .Service.Labels, .Node.ID, .Node.Hostname, \
                 .Node.Platform.OS, .Node.Platform.Architecture, .Task.ID, .Task.Name, .Task.Slot, quoted \
                 text, `index` and `join`",
            )?;
            for part in parts {
                *bytes += if let Segment::Text(text) = &part { text.len() } else { 16 };
                template.push(part);
            }
            if *bytes > MAX_EXPANDED_BYTES {
                return Err(TOO_LONG);
            }
            rest = after;
        }
        template.push(Segment::Text(rest.to_owned()));
        Ok(template)
    }

    fn push(&mut self, part: Segment) {
        match (self.0.last_mut(), part) {
            (Some(Segment::Text(last)), Segment::Text(text)) => last.push_str(&text),
            (_, part) => self.0.push(part),
        }
    }

    /// Returns the template in definition syntax, for a field that is rendered for each replica.
    pub(super) fn to_field(&self) -> String {
        let mut field = String::new();
        for (index, part) in self.0.iter().enumerate() {
            match part {
                Segment::Variable(name) => field.push_str(&format!("(( .{name} ))")),
                Segment::Text(text) if index + 1 == self.0.len() => {
                    field.push_str(&escape_template(text))
                }
                Segment::Text(text) => {
                    // Quote any trailing `(` or `$`, which would change the meaning of the next
                    // `((`.
                    let (plain, end) = text.split_at(text.trim_end_matches(['(', '$']).len());
                    field.push_str(&escape_template(plain));
                    if !end.is_empty() {
                        field.push_str(&format!("(( \"{end}\" ))"));
                    }
                }
            }
        }
        field
    }

    /// Returns the fully expanded text, or `None` if it needs any variable other than the given
    /// slot.
    pub(super) fn to_text(&self, slot: Option<u64>) -> Option<String> {
        let plain = |part: &Segment| match part {
            Segment::Text(text) => Some(text.clone()),
            Segment::Variable(name) => slot.filter(|_| *name == "index").map(|it| it.to_string()),
        };
        self.0.iter().map(plain).collect()
    }
}

fn evaluate(action: &str, spec: &Value, id: &str) -> Option<Vec<Segment>> {
    /// Bounds the result of a `join`.
    const MAX_WORDS: usize = 32;
    let (mut words, mut rest) = (Vec::new(), action.trim());
    while !rest.is_empty() && words.len() < MAX_WORDS {
        let end = match rest.chars().next()? {
            quote @ ('"' | '`') => rest[1..].find(quote)? + 2,
            _ => rest.find(char::is_whitespace).unwrap_or(rest.len()),
        };
        words.push(&rest[..end]);
        rest = rest[end..].trim_start();
    }
    let operand = |word: &&str| operand(word, spec, id);
    match &words[..] {
        _ if !rest.is_empty() => None,
        [word] => operand(word),
        ["index", ".Service.Labels", key] => {
            Some(vec![Segment::Text(text(&spec["Labels"][unquote(key)?]).to_owned())])
        }
        ["join", separator, operands @ ..] => {
            let operands: Option<Vec<_>> = operands.iter().map(operand).collect();
            Some(operands?.join(&Segment::Text(unquote(separator)?)))
        }
        _ => None,
    }
}

fn operand(word: &str, spec: &Value, id: &str) -> Option<Vec<Segment>> {
    let (plain, name) = (|text: &str| Segment::Text(text.to_owned()), text(&spec["Name"]));
    let slot = Segment::Variable(if mode(spec).starts_with("global") { "nodeId" } else { "index" });
    Some(vec![match word {
        ".Service.ID" => plain(id),
        ".Service.Name" => plain(name),
        ".Node.ID" => Segment::Variable("nodeId"),
        ".Node.Hostname" => Segment::Variable("node"),
        ".Node.Platform.OS" => plain("linux"),
        ".Node.Platform.Architecture" => Segment::Variable("nodeArch"),
        ".Task.ID" => Segment::Variable("taskId"),
        ".Task.Slot" => slot,
        ".Task.Name" => {
            return Some(vec![
                plain(name),
                plain("."),
                slot,
                plain("."),
                Segment::Variable("taskId"),
            ]);
        }
        _ => match word.strip_prefix(".Service.Labels.") {
            Some(key) => plain(spec["Labels"][key].as_str()?),
            None => Segment::Text(unquote(word)?),
        },
    }])
}

fn unquote(word: &str) -> Option<String> {
    match word.strip_prefix('`') {
        Some(raw) => raw.strip_suffix('`').map(str::to_owned),
        None => serde_json::from_str::<Value>(word).ok()?.as_str().map(str::to_owned),
    }
}
