//! Detection and escaping of invisible characters in messages.

/// Returns the name of a character that is invisible or looks like a regular space.
pub fn invisible_char_name(c: char) -> Option<&'static str> {
    Some(match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "no-break space",
        '\u{200b}' | '\u{2060}' | '\u{180e}' => "zero-width space",
        '\u{feff}' => "byte-order mark",
        '\u{ad}' => "soft hyphen",
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            "bidirectional control character"
        }
        c if !c.is_ascii() && c.is_whitespace() => "typographic space",
        _ => return None,
    })
}

/// Returns the text on one line, with control and invisible characters escaped.
pub fn escape_invisible(text: &str) -> String {
    let hidden = |c: char| c.is_control() || invisible_char_name(c).is_some();
    if !text.contains(hidden) {
        return text.to_owned();
    }
    let mut line = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if hidden(c) { line.extend(c.escape_default()) } else { line.push(c) }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_and_invisible_characters_in_messages_are_escaped() {
        assert_eq!(escape_invisible("a\u{1b}[31m\nb\t"), "a\\u{1b}[31m\\nb\\t");
        assert_eq!(escape_invisible("a\u{a0}b\u{202e}c"), "a\\u{a0}b\\u{202e}c");
        assert_eq!(escape_invisible("größer 値 👩‍🔧 a b"), "größer 値 👩‍🔧 a b");
    }
}
