//! Parses text into settings. Checks the syntax, then each key against the field table, then the
//! rules between keys.

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::{
    ConfigErrors, Problem, check, cross_check,
    field::{self, Kind},
    setting::{Origin, Settings},
    syntax,
    value::{bare_key, quote},
};

/// The TOML parser's message for a duplicate key.
const DUPLICATE_KEY_ERROR: &str = "duplicate key";

/// What is validated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checks {
    /// Each key on its own. Flags may still add what a rule between keys requires.
    Keys,
    /// Each key, and the rules between keys.
    All,
}

impl Checks {
    fn finish(self, settings: &Settings, mut problems: Vec<Problem>) -> Result<(), ConfigErrors> {
        if self == Self::All {
            cross_check::check(settings, &mut problems);
        }
        ConfigErrors::check(problems)
    }
}

/// Parses a file and applies its keys to `settings`.
pub(crate) fn file(
    text: &str,
    name: &str,
    settings: &mut Settings,
    checks: Checks,
) -> Result<(), ConfigErrors> {
    let document = Document { text, name };
    let (table, errors) = DeTable::parse_recoverable(text);
    let mut problems: Vec<Problem> = errors.iter().map(|err| document.syntax(err)).collect();
    // After any other syntax error the rest may be misparsed, so report only the syntax errors.
    if errors.iter().any(|err| err.message() != DUPLICATE_KEY_ERROR) {
        return ConfigErrors::check(problems);
    }
    walk(&document, table.get_ref(), "", settings, &mut problems);
    checks.finish(settings, problems)
}

/// Applies individual overrides to `settings`.
pub(crate) fn overrides(
    overrides: &[Override],
    settings: &mut Settings,
    checks: Checks,
) -> Result<(), ConfigErrors> {
    let mut problems = Vec::new();
    for item in overrides {
        let origin = Origin::Override(item.origin.clone());
        let Some(field) = field::find(&item.key) else {
            let known = field::FIELDS.iter().map(|field| field.key);
            let message = match nearest(&item.key, known) {
                Some(suggestion) => format!("unknown key; did you mean {}?", quote(suggestion)),
                None => "unknown key; `smr config show --defaults` lists all keys".to_owned(),
            };
            problems.push(origin.problem(item.key.clone(), message));
            continue;
        };
        let text = as_toml(field.kind, &item.value);
        let parsed = DeValue::parse(&text);
        let checked = match &parsed {
            Ok(value) => check::value(field.kind, value.get_ref(), &text, field.example),
            Err(_) => {
                let text = quote(&item.value);
                let value = DeValue::String(item.value.as_str().into());
                check::value(field.kind, &value, &text, field.example)
            }
        };
        match checked {
            Ok(value) => settings.set(field, value, origin),
            Err(faults) => problems.extend(faults.into_iter().map(|fault| {
                origin.problem(format!("{}{}", field.key, fault.subpath), fault.message)
            })),
        }
    }
    checks.finish(settings, problems)
}

struct Document<'a> {
    text: &'a str,
    name: &'a str,
}

impl Document<'_> {
    /// Converts a byte offset to a one-based line and character column.
    fn position(&self, offset: usize) -> (usize, usize) {
        let mut offset = offset.min(self.text.len());
        while !self.text.is_char_boundary(offset) {
            offset -= 1;
        }
        let before = &self.text[..offset];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        (before.matches('\n').count() + 1, before[line_start..].chars().count() + 1)
    }

    fn problem(&self, offset: usize, key: String, message: String) -> Problem {
        Problem {
            origin: self.name.to_owned(),
            position: Some(self.position(offset)),
            key: Some(key),
            message,
        }
    }

    fn syntax(&self, err: &toml::de::Error) -> Problem {
        let span = err.span().unwrap_or_default();
        let (at, message) = if err.message() == DUPLICATE_KEY_ERROR {
            let key = self.text.get(span.clone()).unwrap_or_default();
            (span.start, format!("`{}` is set twice; remove one of them", check::shorten(key)))
        } else {
            let (start, line) = self.line(span.start);
            match syntax::common_syntax_error(line) {
                Some((offset, message)) => (start + offset, message),
                None => {
                    (span.start, format!("invalid TOML: {}", err.message().replace('\n', "; ")))
                }
            }
        };
        Problem { position: Some(self.position(at)), ..Problem::new(self.name, message) }
    }

    /// Returns the start and text of the line that contains an offset.
    fn line(&self, offset: usize) -> (usize, &str) {
        let (before, after) = self.text.split_at_checked(offset).unwrap_or((self.text, ""));
        let start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let end = after.find('\n').map_or(self.text.len(), |newline| before.len() + newline);
        (start, self.text[start..end].trim_end_matches('\r'))
    }

    fn raw(&self, value: &Spanned<DeValue<'_>>) -> &str {
        self.text.get(value.span()).unwrap_or_default()
    }
}

fn walk(
    document: &Document<'_>,
    table: &DeTable<'_>,
    path: &str,
    settings: &mut Settings,
    problems: &mut Vec<Problem>,
) {
    for (key, value) in table {
        let name: &str = key.get_ref();
        let full =
            if path.is_empty() { bare_key(name) } else { format!("{path}.{}", bare_key(name)) };
        let raw = document.raw(value);
        if field::is_section(&full) {
            match value.get_ref() {
                DeValue::Table(inner) => walk(document, inner, &full, settings, problems),
                DeValue::Array(items)
                    if items.iter().all(|i| i.get_ref().is_table()) && !items.is_empty() =>
                {
                    let message =
                        format!("must be a single table; write [{full}] once, not [[{full}]]");
                    problems.push(document.problem(key.span().start, full, message));
                }
                found => {
                    let what = format!("a table, [{full}] with its keys below");
                    let message = check::wrong_type(found, raw, &what, "");
                    problems.push(document.problem(value.span().start, full, message));
                }
            }
        } else if let Some(field) = field::find(&full) {
            let (line, column) = document.position(value.span().start);
            match check::value(field.kind, value.get_ref(), raw, field.example) {
                Ok(value) => {
                    let name = document.name.to_owned();
                    settings.set(field, value, Origin::File { name, line, column });
                }
                Err(faults) => problems.extend(faults.into_iter().map(|fault| {
                    let at = fault.span.map_or(value.span().start, |span| span.start);
                    document.problem(at, format!("{full}{}", fault.subpath), fault.message)
                })),
            }
        } else {
            let message = unknown_key_message(path, name);
            problems.push(document.problem(key.span().start, full, message));
        }
    }
}

/// Builds the message for an unknown key. Suggests a similar key, or the table it belongs in, or
/// else lists the valid keys.
fn unknown_key_message(table: &str, name: &str) -> String {
    let siblings = field::children(table);
    if let Some(suggestion) = nearest(name, siblings.iter().copied()) {
        return format!("unknown key; did you mean {}?", quote(suggestion));
    }
    let elsewhere: Vec<&str> =
        field::FIELDS.iter().filter(|f| f.split().1 == name).map(|f| f.key).collect();
    if !elsewhere.is_empty() {
        return format!("unknown key; a key with this name exists as {}", elsewhere.join(" and "));
    }
    let scope = if table.is_empty() { "the file".to_owned() } else { format!("[{table}]") };
    format!("unknown key; {scope} accepts {}", siblings.join(", "))
}

fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|candidate| (strsim::damerau_levenshtein(name, candidate), candidate))
        .filter(|(distance, candidate)| *distance <= candidate.len().div_ceil(3))
        .min()
        .map(|(_, candidate)| candidate)
}

/// Converts a flag value to TOML of the field's kind. If the result is not valid TOML, the caller
/// validates and reports the raw text.
fn as_toml(kind: Kind, text: &str) -> String {
    let trimmed = text.trim();
    match kind {
        Kind::Integer { .. } | Kind::Number { .. } | Kind::Bool => trimmed.to_owned(),
        Kind::Addresses { .. }
        | Kind::Domains
        | Kind::Ips
        | Kind::Networks
        | Kind::Paths
        | Kind::Urls => {
            // `["a"]` is TOML, `[::1]:80` an address.
            let inside = trimmed.strip_prefix('[').map(str::trim_start);
            if inside.is_some_and(|inside| inside.starts_with(['"', '\'', ']'])) {
                return trimmed.to_owned();
            }
            let items: Vec<String> =
                trimmed.split(',').map(str::trim).filter(|i| !i.is_empty()).map(quote).collect();
            format!("[{}]", items.join(", "))
        }
        Kind::Labels | Kind::Receivers if trimmed.starts_with('{') => trimmed.to_owned(),
        Kind::Labels => {
            let pairs: Option<Vec<String>> = trimmed
                .split(',')
                .filter(|pair| !pair.trim().is_empty())
                .map(|pair| {
                    let (name, value) = pair.split_once('=')?;
                    Some(format!("{} = {}", bare_key(name.trim()), quote(value.trim())))
                })
                .collect();
            match pairs {
                Some(pairs) => format!("{{ {} }}", pairs.join(", ")),
                None => quote(text),
            }
        }
        Kind::Label
        | Kind::Choice(_)
        | Kind::Duration { .. }
        | Kind::Age { .. }
        | Kind::Size { .. }
        | Kind::Path
        | Kind::SecretFile
        | Kind::Peer
        | Kind::Socket
        | Kind::Ip
        | Kind::PrivateNet
        | Kind::Interface
        | Kind::Text
        | Kind::Receivers => quote(text),
    }
}

/// A key set outside the file, by a flag or an environment variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Override {
    /// Dotted key, such as `api.listen`.
    pub key: String,
    /// The value as text. Lists are separated by commas or written as in TOML; `node.labels` is
    /// `name=value,name=value`.
    pub value: String,
    /// The flag or variable that set the key (`--listen`, `SMR_LISTEN`), shown in errors instead of
    /// a file and line.
    pub origin: String,
}
