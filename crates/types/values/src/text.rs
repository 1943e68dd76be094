//! Decodes files and pasted input to text.

use std::char::REPLACEMENT_CHARACTER;

const BOM: char = '\u{feff}';

/// Where input stops being text. The message never quotes the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column} is not UTF-8; save the file as UTF-8")]
pub struct DecodeError {
    line: usize,
    column: usize,
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark. Strips the mark, and normalizes line endings to `\n`.
///
/// # Errors
/// For invalid bytes, and for a NUL, which shows binary data or another wide encoding.
pub fn decode_text(bytes: impl AsRef<[u8]>) -> Result<String, DecodeError> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes.as_ref());
    let text = text.replace("\r\n", "\n").replace('\r', "\n");

    let is_invalid = |it: char| it == '\0' || (has_errors && it == REPLACEMENT_CHARACTER);
    let Some(index) = text.find(is_invalid) else { return Ok(text) };

    let before = &text[..index];
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    Err(DecodeError { line: before.matches('\n').count() + 1, column })
}

/// Classification of a file by its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileName {
    /// Definitions.
    Definitions,
    /// Possibly definitions, with an extra extension: `web.yaml.txt`.
    Disguised,
    /// Something else, or hidden.
    Other,
}

impl FileName {
    /// Classifies a file by its extension, ignoring case. Hidden files are always skipped, because
    /// file managers and editors create them.
    pub fn classify(name: &str) -> Self {
        const ENDINGS: [&str; 3] = [".yaml", ".yml", ".json"];
        /// Suffixes of backups and deliberately disabled files.
        const COPIES: [&str; 6] = ["~", ".bak", ".orig", ".old", ".disabled", ".off"];
        let name = name.to_lowercase();
        if name.starts_with(['.', '#']) {
            return Self::Other;
        }
        if ENDINGS.iter().any(|suffix| name.ends_with(suffix)) {
            return Self::Definitions;
        }
        let is_backup = COPIES.iter().any(|suffix| name.ends_with(suffix));
        let is_disguised = !is_backup && ENDINGS.iter().any(|suffix| name.contains(suffix));
        if is_disguised { Self::Disguised } else { Self::Other }
    }
}

/// Returns whether a character is invisible or is commonly added around pasted text by chats, mail
/// clients and terminals: whitespace, zero-width marks, quotes, backticks and the `>` of a reply.
/// For cleaning up input that never contains these, such as tokens.
pub fn is_wrapping(character: char) -> bool {
    character.is_whitespace()
        || character.is_control()
        || matches!(character, '`' | '"' | '\'' | '<' | '>' | '|')
        || matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2018}'..='\u{201f}')
        || matches!(character, '\u{2060}' | BOM | REPLACEMENT_CHARACTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "title: Café\nprice: 5 €\n";

    fn bytes_of<const N: usize>(units: impl Iterator<Item = [u8; N]>) -> Vec<u8> {
        units.flatten().collect()
    }

    #[test]
    fn utf_8_and_marked_utf_16_are_read_with_any_line_ends() {
        for line_end in ["\n", "\r\n", "\r"] {
            let plain = TEXT.replace('\n', line_end);
            let marked = format!("{BOM}{plain}");
            for bytes in [
                bytes_of(marked.encode_utf16().map(u16::to_le_bytes)),
                bytes_of(marked.encode_utf16().map(u16::to_be_bytes)),
                marked.into_bytes(),
                plain.into_bytes(),
            ] {
                assert_eq!(decode_text(bytes).unwrap(), TEXT);
            }
        }
        assert_eq!(decode_text("").unwrap(), "");
        assert_eq!(decode_text("a \u{fffd}").unwrap(), "a \u{fffd}");
    }

    #[test]
    fn other_input_is_refused_with_its_position() {
        let marked = format!("{BOM}{TEXT}");
        for (bytes, line, column) in [
            (b"a: 1\r\nb: Caf\xe9\r\n".to_vec(), 2, 7),
            (bytes_of(marked.chars().map(|it| u32::from(it).to_le_bytes())), 1, 1),
            (bytes_of(TEXT.encode_utf16().map(u16::to_le_bytes)), 1, 2),
            (b"\xff\xfea\0b".to_vec(), 1, 2),
        ] {
            assert_eq!(decode_text(bytes), Err(DecodeError { line, column }));
        }
    }

    #[test]
    fn names_of_files_with_definitions() {
        for (name, expected) in [
            ("web.yaml", FileName::Definitions),
            ("WEB.YML", FileName::Definitions),
            ("a.json", FileName::Definitions),
            ("web.yaml.txt", FileName::Disguised),
            ("web.yaml.bak", FileName::Other),
            ("._web.yaml", FileName::Other),
            ("README.md", FileName::Other),
            ("yaml", FileName::Other),
        ] {
            assert_eq!(FileName::classify(name), expected, "{name}");
        }
    }
}
