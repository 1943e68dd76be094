//! Specific messages for common TOML syntax errors.

use toml::de::DeValue;

use crate::value::quote;

/// Detects a common error in a line, and returns its offset and a suggested fix.
pub(crate) fn common_syntax_error(line: &str) -> Option<(usize, String)> {
    if let Some((at, c)) = line.char_indices().find(|(_, c)| is_invisible(*c))
        && !line[..at].contains(['"', '\'', '#'])
    {
        let message = format!(
            "the invisible character U+{:04X} is not valid whitespace in TOML; use a regular space",
            c as u32
        );
        return Some((at, message));
    }
    let (key, written) = line.split_once('=').filter(|(key, _)| !key.contains('#'))?;
    let value = without_comment(written).trim();
    let at = line.len() - written.trim_start().len();
    let quoted = add_quotes(value)?;
    Some((at, format!("strings must be quoted; write {} = {quoted}", key.trim())))
}

/// Adds missing quotes to a value. Returns `None` if that does not make it valid.
fn add_quotes(value: &str) -> Option<String> {
    let is_value = |text: &str| DeValue::parse(text).is_ok();
    if value.is_empty() || value.starts_with(['"', '\'', '{']) || is_value(value) {
        return None;
    }
    if let Some(items) = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        let items = items.split(',').map(str::trim).filter(|item| !item.is_empty());
        let items: Vec<String> = items
            .map(|item| if is_value(item) { item.to_owned() } else { requote(item) })
            .collect();
        let list = format!("[{}]", items.join(", "));
        return is_value(&list).then_some(list);
    }
    (!value.starts_with('[')).then(|| requote(value))
}

/// Quotes text for TOML, stripping any typographic quotes.
fn requote(text: &str) -> String {
    quote(
        text.trim_matches(|c| {
            matches!(c, '“' | '”' | '„' | '‘' | '’' | '‚' | '«' | '»' | '"' | '\'')
        }),
    )
}

fn without_comment(written: &str) -> &str {
    written.find(" #").map_or(written, |at| &written[..at])
}

fn is_invisible(c: char) -> bool {
    matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}') || (!c.is_ascii() && c.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_syntax_error_suggests_the_corrected_line() {
        let reported =
            |line: &str| common_syntax_error(line).map(|(at, message)| format!("{at}: {message}"));
        let write = |text: &str| Some(format!("strings must be quoted; write {text}"));
        let output = |line: &str| common_syntax_error(line).map(|(_, message)| message);
        assert_eq!(output("name = node-1"), write("name = \"node-1\""));
        assert_eq!(output("timeout=30s # short"), write("timeout = \"30s\""));
        assert_eq!(output("name = “node-1”"), write("name = \"node-1\""));
        assert_eq!(output("ips = [10.0.0.1, \"::1\"]"), write("ips = [\"10.0.0.1\", \"::1\"]"));
        assert_eq!(
            reported("dir = /var").unwrap(),
            "6: strings must be quoted; write dir = \"/var\""
        );
        assert!(
            reported("name\u{a0}= \"a\"")
                .unwrap()
                .starts_with("4: the invisible character U+00A0 ")
        );
        for line in ["name = \"a", "name =", "[api", "cpu = 1", "on = true", "x = [1", "# a = b"] {
            assert_eq!(reported(line), None, "{line}");
        }
    }
}
