//! Scalar types: strings, numbers, sizes and durations.

use std::path::PathBuf;

use serde::{Serialize, Serializer};
use smr_model::{Bytes, GoDuration, tree::Node};

use crate::reader::{Read, Reader};

impl Read for String {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        reader.text(node).map(str::to_owned)
    }

    fn is_default(&self) -> bool {
        self.is_empty()
    }

    fn weight(&self) -> usize {
        self.len()
    }
}

fn parse_bool(node: &Node, reader: &mut Reader<'_>) -> Option<bool> {
    let text = reader.text(node)?;
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" | "1" => Some(true),
        "false" | "no" | "off" | "n" | "0" => Some(false),
        _ => {
            reader.error(node, &format!("`{text}` is neither `true` nor `false`"), "");
            None
        }
    }
}

impl Read for bool {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        parse_bool(node, reader)
    }

    fn is_default(&self) -> bool {
        !self
    }
}

/// A boolean for which `false` differs from an absent field.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Flag(pub bool);

impl Read for Flag {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        parse_bool(node, reader).map(Self)
    }
}

fn parse_float(node: &Node, reader: &mut Reader<'_>) -> Option<f64> {
    let text = reader.text(node)?;
    let number = text.trim().replace('_', "").parse().ok().filter(|it: &f64| it.is_finite());
    if number.is_none() {
        reader.error(node, &format!("`{text}` is not a number"), "");
    }
    number
}

fn parse_integer(node: &Node, reader: &mut Reader<'_>) -> Option<i64> {
    let number = parse_float(node, reader)?;
    if number.fract() != 0.0 || number.abs() > 9e15 {
        reader.error(node, &format!("`{number}` is not a whole number"), "");
        return None;
    }
    Some(number as i64)
}

/// An integer for which 0 is equivalent to an absent field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Int(pub i64);

impl Read for Int {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        parse_integer(node, reader).map(Self)
    }

    fn is_default(&self) -> bool {
        self.0 == 0
    }
}

/// A count for which 0 differs from an absent field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Count(pub u32);

impl Read for Count {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let number = parse_integer(node, reader)?;
        let count = u32::try_from(number).ok();
        if count.is_none() {
            reader.error(node, &format!("invalid count `{number}`"), "use a non-negative integer");
        }
        count.map(Self)
    }
}

/// A floating-point number.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Number(pub f64);

impl Read for Number {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        parse_float(node, reader).map(Self)
    }

    fn is_default(&self) -> bool {
        self.0 == 0.0
    }
}

impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.fract() == 0.0 {
            serializer.serialize_i64(self.0 as i64)
        } else {
            serializer.serialize_f64(self.0)
        }
    }
}

/// A size in bytes; -1 means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size(pub i64);

impl Read for Size {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let text = reader.text(node)?;
        if text.trim() == "-1" {
            return Some(Self(-1));
        }
        match text.parse::<Bytes>() {
            Ok(bytes) => Some(Self(bytes.0 as i64)),
            Err(error) => {
                reader.error(node, &error.to_string(), "");
                None
            }
        }
    }

    fn is_default(&self) -> bool {
        self.0 == 0
    }
}

impl Serialize for Size {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// A duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period(pub GoDuration);

impl Read for Period {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        match reader.text(node)?.parse() {
            Ok(duration) => Some(Self(duration)),
            Err(error) => {
                reader.error(node, &error.to_string(), "");
                None
            }
        }
    }

    fn is_default(&self) -> bool {
        self.0.0.is_zero()
    }
}

impl Serialize for Period {
    /// Serializes in Go's format, which includes every smaller unit: `1h0m0s`, `1.5s`.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let span = self.0.0;
        let (seconds, nanos) = (span.as_secs(), f64::from(span.subsec_nanos()));
        let text = match (seconds, span.subsec_nanos()) {
            (0, 0) => "0s".to_owned(),
            (0, ..1_000) => format!("{nanos}ns"),
            (0, ..1_000_000) => format!("{}µs", nanos / 1e3),
            (0, _) => format!("{}ms", nanos / 1e6),
            _ => {
                let rest = (seconds % 60) as f64 + nanos / 1e9;
                let minutes = seconds / 60 % 60;
                match seconds {
                    ..60 => format!("{rest}s"),
                    60..3600 => format!("{minutes}m{rest}s"),
                    _ => format!("{}h{minutes}m{rest}s", seconds / 3600),
                }
            }
        };
        serializer.serialize_str(&text)
    }
}

/// The mode of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Mode(pub u32);

impl Read for Mode {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let text = reader.text(node)?.trim();
        let octal = text.strip_prefix("0o").or_else(|| text.strip_prefix('0'));
        let mode = match octal {
            Some(digits) if !digits.is_empty() => u32::from_str_radix(digits, 8).ok(),
            _ => text.parse().ok(),
        };
        let Some(mode) = mode.filter(|mode| *mode <= 0o7777) else {
            let hint = "use octal with a leading 0: `0440`";
            reader.error(node, &format!("invalid file mode `{text}`"), hint);
            return None;
        };
        let looks_octal = text.len() == 3 && text.chars().all(|c| ('0'..'8').contains(&c));
        if octal.is_none() && looks_octal && !is_usual_mode(mode) {
            let message =
                format!("`{text}` has no leading 0, so it is decimal and means 0{mode:o}");
            reader.defer_error(
                node,
                &message,
                &format!("write `0{text}`, or `0{mode:o}` if you mean that"),
            );
        }
        Some(Self(mode))
    }
}

/// Returns whether a decimal number is likely meant as one, as `docker compose config` writes `256`
/// for 0400: the owner has the most rights, and every class with any right can read.
fn is_usual_mode(mode: u32) -> bool {
    let [owner, group, others] = [mode >> 6, mode >> 3 & 7, mode & 7];
    let is_ordered = group & !owner == 0 && others & !group == 0;
    is_ordered && [owner, group, others].iter().all(|access| matches!(access, 0 | 4..=7))
}

/// A path on the machine that has the Compose file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilePath {
    /// The resolved path.
    pub path: PathBuf,
    /// The path as written.
    pub written: String,
    /// Whether it was relative to the file or to the user's home.
    pub relative: bool,
}

impl FilePath {
    pub(crate) fn new(text: &str, reader: &Reader<'_>) -> Self {
        let (path, relative) = reader.resolve_path(text);
        Self { path, written: text.to_owned(), relative }
    }

    /// Wraps a value that is not a local path, such as a URL, without resolving it.
    pub(crate) fn verbatim(text: &str) -> Self {
        Self { path: PathBuf::from(text), written: text.to_owned(), relative: false }
    }
}

impl Read for FilePath {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        reader.text(node).map(|text| Self::new(text, reader))
    }

    fn is_default(&self) -> bool {
        self.written.is_empty()
    }

    fn weight(&self) -> usize {
        self.path.as_os_str().len() + self.written.len()
    }
}

impl Serialize for FilePath {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.path.display())
    }
}
