//! Parser for `.env` and `env_file` files: `KEY=VALUE` lines with their own quoting rules.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    budget::BudgetMeter,
    variables::{InterpolationError, Lookup, expand},
};

/// A parse error.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DotenvError {
    /// The 1-based line number.
    pub(crate) line: usize,
    pub(crate) message: String,
    pub(crate) hint: &'static str,
}

/// Variables in file order.
pub(crate) type Assignments = Vec<(String, String)>;

/// A reference to an unset variable.
pub(crate) struct UnsetVariable {
    pub(crate) line: usize,
    pub(crate) name: String,
    /// Whether the name is in braces. Text after a bare `$` may be part of a password.
    pub(crate) is_braced: bool,
    /// If it falls to a default, whether that has any text.
    pub(crate) is_filled: Option<bool>,
}

/// Parses a file. A key without `=` takes its value from `outer_lookup`. Variables in values are looked
/// up in `outer_lookup` first, then in earlier lines. With `raw`, the value is everything after the `=`.
pub(crate) fn parse(
    text: &str,
    raw: bool,
    outer_lookup: &dyn Fn(&str) -> Option<String>,
    meter: &mut BudgetMeter,
) -> Result<(Assignments, Vec<UnsetVariable>), DotenvError> {
    let (done, last) = (Vec::new(), BTreeMap::new());
    let mut parser = Parser {
        rest: text,
        line: 1,
        assignments: done,
        latest: last,
        unset: Vec::new(),
        outside: outer_lookup,
        meter,
    };
    // Parsing takes time even without variables, and many services may reference the file.
    if let Err(excess) = parser.meter.charge(text.len()) {
        return Err(parser.error(excess.message, excess.hint));
    }
    while parser.skip_to_key() {
        parser.assignment(raw)?;
    }
    Ok((parser.assignments, parser.unset))
}

struct Parser<'a> {
    rest: &'a str,
    line: usize,
    assignments: Assignments,
    /// The index in `done` of each variable's latest value.
    latest: BTreeMap<String, usize>,
    unset: Vec<UnsetVariable>,
    outside: &'a dyn Fn(&str) -> Option<String>,
    meter: &'a mut BudgetMeter,
}

impl Parser<'_> {
    /// Skips blank lines and comments, and returns whether any input remains.
    fn skip_to_key(&mut self) -> bool {
        loop {
            let text = self.rest.trim_start_matches(['\u{feff}', '\u{a0}']).trim_start();
            self.line += self.rest[..self.rest.len() - text.len()].matches('\n').count();
            self.rest = text;
            if !text.starts_with('#') {
                return !text.is_empty();
            }
            self.rest = &text[text.find('\n').unwrap_or(text.len())..];
        }
    }

    fn error(&self, message: String, hint: &'static str) -> DotenvError {
        DotenvError { line: self.line, message, hint }
    }

    fn assignment(&mut self, raw: bool) -> Result<(), DotenvError> {
        if let Some(rest) = self.rest.strip_prefix("export")
            && rest.starts_with([' ', '\t'])
        {
            self.rest = rest.trim_start_matches([' ', '\t']);
        }
        let end = self.rest.find(['=', ':', '\n']).unwrap_or(self.rest.len());
        let key = self.rest[..end].trim_end().to_owned();
        let is_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '[' | ']');
        if key.is_empty() || !key.chars().all(is_name) {
            // Do not quote the line: it may contain a secret.
            let message = "does not start with a variable name".to_owned();
            return Err(self.error(message, "use `KEY=VALUE`, and start comments with `#`"));
        }
        let separator = self.rest[end..].chars().next();
        if !matches!(separator, Some('=' | ':')) {
            self.rest = &self.rest[end..];
            return match (self.outside)(&key) {
                Some(value) => self.add(key, value),
                None => Ok(()),
            };
        }
        self.rest = &self.rest[end + 1..];
        if raw {
            let value = self.rest_of_line().to_owned();
            return self.add(key, value);
        }
        self.rest = self.rest.trim_start_matches([' ', '\t']);
        let value = match self.rest.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let text = self.quoted(quote)?;
                if quote == '"' { self.interpolate(&unescape(&text))? } else { text }
            }
            _ => {
                let line = self.rest_of_line();
                let value = line.split(" #").next().unwrap_or_default().trim_end().to_owned();
                self.interpolate(&value)?
            }
        };
        self.add(key, value)
    }

    fn add(&mut self, key: String, value: String) -> Result<(), DotenvError> {
        // Stored twice: in the service's environment, and in the variables for later files.
        let size = 2 * (size_of::<(String, String)>() + key.len() + value.len());
        if let Err(excess) = self.meter.charge(size) {
            return Err(self.error(excess.message, excess.hint));
        }
        self.latest.insert(key.clone(), self.assignments.len());
        self.assignments.push((key, value));
        Ok(())
    }

    fn rest_of_line(&mut self) -> &str {
        let (line, rest) = self.rest.split_at(self.rest.find('\n').unwrap_or(self.rest.len()));
        self.rest = rest;
        line
    }

    /// Reads a quoted string, which may span lines. A backslash escapes the quote.
    fn quoted(&mut self, quote: char) -> Result<String, DotenvError> {
        let mut text = String::new();
        let mut escaped = false;
        for (at, c) in self.rest.char_indices().skip(1) {
            if c == quote && !escaped {
                self.line += self.rest[..at].matches('\n').count();
                self.rest = &self.rest[at + 1..];
                return Ok(text);
            }
            if c == '\\' && !escaped {
                escaped = true;
                continue;
            }
            if escaped && c != quote {
                text.push('\\');
            }
            escaped = false;
            text.push(c);
        }
        Err(self.error("unterminated quote".to_owned(), "add the closing quote"))
    }

    /// Interpolates variables from `outside`, falling back to earlier lines.
    fn interpolate(&mut self, text: &str) -> Result<String, DotenvError> {
        let (outer_lookup, done, last) = (self.outside, &self.assignments, &self.latest);
        let get = |name: &str| {
            outer_lookup(name).or_else(|| last.get(name).map(|index| done[*index].1.clone()))
        };
        let mut lookup = Lookup::new(&get, self.meter);
        let filled = expand(text, &mut lookup);
        let Lookup { missing, defaulted, .. } = lookup;
        let names: BTreeSet<String> = missing.into_iter().collect();
        let braced: BTreeSet<&str> =
            text.split("${").skip(1).filter_map(|it| Some(it.split_once('}')?.0)).collect();
        for name in names {
            let is_braced = braced.contains(name.as_str());
            self.unset.push(UnsetVariable { line: self.line, name, is_braced, is_filled: None });
        }
        for (name, is_filled) in defaulted {
            let is_filled = Some(is_filled);
            self.unset.push(UnsetVariable { line: self.line, name, is_braced: true, is_filled });
        }
        filled.map_err(|fault| match fault {
            InterpolationError::Limit(excess) => self.error(excess.message, excess.hint),
            fault => {
                let hint = "put the value in single quotes if the `$` is literal";
                self.error(fault.message_and_hint().0, hint)
            }
        })
    }
}

/// Resolves the escapes of a double-quoted string. `\$` is a literal `$`.
fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            plain.push(c);
            continue;
        }
        match chars.next() {
            Some('n') => plain.push('\n'),
            Some('r') => plain.push('\r'),
            Some('t') => plain.push('\t'),
            Some('a') => plain.push('\u{7}'),
            Some('b') => plain.push('\u{8}'),
            Some('f') => plain.push('\u{c}'),
            Some('v') => plain.push('\u{b}'),
            Some('$') => plain.push_str("$$"),
            Some(c @ ('\\' | '"')) => plain.push(c),
            other => {
                plain.push('\\');
                plain.extend(other);
            }
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        let outer_lookup = |name: &str| (name == "HOME").then(|| "/root".to_owned());
        match parse(text, false, &outer_lookup, &mut BudgetMeter::default()) {
            Ok((pairs, _)) => pairs
                .iter()
                .map(|(key, value)| format!("{key}={value}|"))
                .collect::<Vec<_>>()
                .concat(),
            Err(mistake) => format!("{}: {}", mistake.line, mistake.message),
        }
    }

    #[test]
    fn quotes_comments_and_variables() {
        for (text, expected) in [
            ("A=1\n\n# note\nB = two words # rest\n", "A=1|B=two words|"),
            ("export A=1\nB: 2", "A=1|B=2|"),
            ("A='x $B # y'\nB=\"a\\nb\\$c $A\"", "A=x $B # y|B=a\nb$c x $B # y|"),
            ("A=\"one\ntwo\" # note\nB=it's", "A=one\ntwo|B=it's|"),
            ("A=$HOME/a\nB=${A}/b", "A=/root/a|B=/root/a/b|"),
            ("HOME\nNOWHERE\nA=", "HOME=/root|A=|"),
            ("A=a#b", "A=a#b|"),
            ("A=1\nB=\"x", "2: unterminated quote"),
            ("A=1\n\nsome words", "3: does not start with a variable name"),
        ] {
            assert_eq!(read(text), expected, "{text}");
        }
        let raw = parse("A=\"x\" # $B\n", true, &|_| None, &mut BudgetMeter::default()).unwrap();
        assert_eq!(raw.0, [("A".to_owned(), "\"x\" # $B".to_owned())]);
    }
}
