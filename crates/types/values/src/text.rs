//! Decodes files and pasted input to text: handles encodings and line endings, and detects binary
//! data.

use std::char::{REPLACEMENT_CHARACTER, decode_utf16};

/// An error decoding bytes as text. Messages suggest a fix and never quote the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// An archive such as zip or tar. Office documents are zip files too.
    #[error("this is an archive, not a text file; extract it and specify the extracted directory")]
    Archive,
    /// Other binary data, such as an executable or image.
    #[error("this is not a text file")]
    Binary,
    /// A legacy single-byte encoding, which cannot be identified.
    #[error("line {line}, column {column} is not UTF-8; save the file as UTF-8")]
    OtherEncoding {
        /// 1-based line of the first invalid character.
        line: usize,
        /// Its column in characters, from 1.
        column: usize,
    },
    /// The input starts in this encoding but is invalid later.
    #[error("the file starts as {encoding} but contains invalid data; save the file as UTF-8")]
    Damaged {
        /// Name of the encoding.
        encoding: &'static str,
    },
}

/// A Unicode encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16 { big: bool },
    Utf32 { big: bool },
}

/// Decodes a file as YAML does: detects UTF-8, UTF-16 or UTF-32 from the first bytes, strips the
/// byte-order mark and normalizes line endings to `\n`.
///
/// # Errors
/// Returns [`DecodeError`] for any other input. Legacy encodings are not guessed.
pub fn decode_text(bytes: Vec<u8>) -> Result<String, DecodeError> {
    let (encoding, has_bom) = encoding(&bytes);
    let text = match encoding {
        Encoding::Utf8 => utf8(bytes)?,
        Encoding::Utf16 { big } => utf16(&bytes, big)?,
        Encoding::Utf32 { big } => utf32(&bytes, big)?,
    };
    let text = if has_bom { text[BOM.len_utf8()..].to_owned() } else { text };
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text })
}

const BOM: char = '\u{feff}';

/// Detects the encoding as in YAML 1.2, section 5.2: by the byte-order mark, or else by the zero
/// bytes around a leading ASCII character. Also returns whether there is a mark.
fn encoding(bytes: &[u8]) -> (Encoding, bool) {
    match bytes {
        [0xef, 0xbb, 0xbf, ..] => (Encoding::Utf8, true),
        [0, 0, 0xfe, 0xff, ..] => (Encoding::Utf32 { big: true }, true),
        [0xff, 0xfe, 0, 0, ..] => (Encoding::Utf32 { big: false }, true),
        [0xfe, 0xff, ..] => (Encoding::Utf16 { big: true }, true),
        [0xff, 0xfe, ..] => (Encoding::Utf16 { big: false }, true),
        [0, 0, 0, 1..0x80, ..] => (Encoding::Utf32 { big: true }, false),
        [1..0x80, 0, 0, 0, ..] => (Encoding::Utf32 { big: false }, false),
        [0, 1..0x80, 0, 1..=255, ..] => (Encoding::Utf16 { big: true }, false),
        [1..0x80, 0, 1..=255, 0, ..] => (Encoding::Utf16 { big: false }, false),
        _ => (Encoding::Utf8, false),
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, DecodeError> {
    let text = match String::from_utf8(bytes) {
        Ok(text) if text.contains('\0') && is_archive(text.as_bytes()) => {
            return Err(DecodeError::Archive);
        }
        Ok(text) => return Ok(text),
        Err(err) => err,
    };
    let valid = text.utf8_error().valid_up_to();
    let bytes = text.as_bytes();
    if is_archive(bytes) {
        return Err(DecodeError::Archive);
    }
    if bytes.contains(&0) {
        return Err(DecodeError::Binary);
    }
    let before = String::from_utf8_lossy(&bytes[..valid]).replace("\r\n", "\n").replace('\r', "\n");
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    Err(DecodeError::OtherEncoding { line, column })
}

/// Detects common archive formats by their magic bytes. For tar these are at offset 257.
fn is_archive(bytes: &[u8]) -> bool {
    const FIRST: [&[u8]; 6] = [
        b"PK\x03\x04",
        b"\x1f\x8b",
        b"BZh",
        b"\xfd7zXZ\0",
        b"7z\xbc\xaf\x27\x1c",
        b"\x28\xb5\x2f\xfd",
    ];
    FIRST.iter().any(|first| bytes.starts_with(first))
        || bytes.get(257..262).is_some_and(|word| word == b"ustar")
}

fn utf16(bytes: &[u8], big: bool) -> Result<String, DecodeError> {
    let (units, rest) = bytes.as_chunks::<2>();
    let unit = if big { u16::from_be_bytes } else { u16::from_le_bytes };
    let text: Result<String, _> = decode_utf16(units.iter().copied().map(unit)).collect();
    text.ok().filter(|_| rest.is_empty()).ok_or(DecodeError::Damaged { encoding: "UTF-16" })
}

fn utf32(bytes: &[u8], big: bool) -> Result<String, DecodeError> {
    let (units, rest) = bytes.as_chunks::<4>();
    let unit = if big { u32::from_be_bytes } else { u32::from_le_bytes };
    let text: Option<String> = units.iter().copied().map(unit).map(char::from_u32).collect();
    text.filter(|_| rest.is_empty()).ok_or(DecodeError::Damaged { encoding: "UTF-32" })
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
    fn text_decodes_the_same_in_every_self_identifying_encoding() {
        for mark in ["", "\u{feff}"] {
            let marked = format!("{mark}{TEXT}");
            let wide = || marked.chars().map(u32::from);
            for bytes in [
                marked.clone().into_bytes(),
                bytes_of(marked.encode_utf16().map(u16::to_le_bytes)),
                bytes_of(marked.encode_utf16().map(u16::to_be_bytes)),
                bytes_of(wide().map(u32::to_le_bytes)),
                bytes_of(wide().map(u32::to_be_bytes)),
                marked.replace('\n', "\r\n").into_bytes(),
                marked.replace('\n', "\r").into_bytes(),
            ] {
                assert_eq!(decode_text(bytes).unwrap(), TEXT);
            }
        }
        assert_eq!(decode_text(Vec::new()).unwrap(), "");
        assert_eq!(decode_text(b"7".to_vec()).unwrap(), "7");
    }

    #[test]
    fn non_text_input_is_identified() {
        let why = |bytes: &[u8]| decode_text(bytes.to_vec()).unwrap_err();
        assert_eq!(
            why(b"a: 1\r\nb: Caf\xe9\r\n"),
            DecodeError::OtherEncoding { line: 2, column: 7 }
        );
        assert_eq!(why(b"PK\x03\x04\x14\0\0\0\x08\0\xff"), DecodeError::Archive);
        let mut tar = vec![0; 512];
        tar[..4].copy_from_slice(b"shop");
        tar[257..262].copy_from_slice(b"ustar");
        assert_eq!(why(&tar), DecodeError::Archive);
        assert_eq!(why(b"\x7fELF\x02\x01\x01\0\xff"), DecodeError::Binary);
        assert_eq!(why(b"\xff\xfea\0b"), DecodeError::Damaged { encoding: "UTF-16" });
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
