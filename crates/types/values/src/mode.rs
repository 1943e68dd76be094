//! Parsing of file modes.
//!
//! `0644` is always octal. Without the leading zero a number is ambiguous: users usually write
//! `644` for that mode, while stored definitions and JSON output have the decimal `420`. The parser
//! picks the reading that gives the more plausible mode; decimal 644 would be 01204, which hardly
//! any file has.

use schemars::JsonSchema;

/// The largest mode: all permissions, set-user-id, set-group-id and sticky.
pub const MAX_MODE: u32 = 0o7777;

/// Schema type for file modes; the value itself is a number.
pub struct FileMode;

impl JsonSchema for FileMode {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Mode".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"type": "integer", "title": "Mode", "maximum": MAX_MODE})
    }
}

/// An error parsing a file mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ModeError {
    /// The input is not a mode in any notation.
    #[error("`{text}` is not a file mode; write it in octal, for example `0644`")]
    Invalid {
        /// The text as given.
        text: String,
    },
    /// The octal and decimal readings are equally plausible.
    #[error(
        "`{text}` is ambiguous: 0{octal:o} if read as octal, 0{decimal:o} if read as decimal; write the mode with a \
         leading zero"
    )]
    Ambiguous {
        /// The text as given.
        text: String,
        /// The mode if the digits are octal.
        octal: u32,
        /// The mode if they are decimal.
        decimal: u32,
    },
}

/// Parses a mode, choosing the more plausible reading if the notation is ambiguous.
pub fn parse(text: &str) -> Result<u32, ModeError> {
    let invalid = || ModeError::Invalid { text: text.to_owned() };
    let in_octal = |digits: &str| u32::from_str_radix(digits, 8).ok().filter(|m| *m <= MAX_MODE);
    if text.is_empty() || !text.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(invalid());
    }
    if let Some(digits) = text.strip_prefix("0x") {
        let mode = u32::from_str_radix(digits, 16).ok().filter(|m| *m <= MAX_MODE);
        return mode.ok_or_else(invalid);
    }
    if let Some(digits) = text.strip_prefix('0').filter(|digits| !digits.is_empty()) {
        return in_octal(digits.strip_prefix('o').unwrap_or(digits)).ok_or_else(invalid);
    }
    let decimal = text.parse().ok().filter(|m| *m <= MAX_MODE);
    match (in_octal(text), decimal) {
        (Some(octal), Some(decimal)) if octal != decimal => {
            match plausibility(octal).cmp(&plausibility(decimal)) {
                std::cmp::Ordering::Greater => Ok(octal),
                std::cmp::Ordering::Less => Ok(decimal),
                std::cmp::Ordering::Equal => {
                    Err(ModeError::Ambiguous { text: text.to_owned(), octal, decimal })
                }
            }
        }
        (Some(mode), _) | (None, Some(mode)) => Ok(mode),
        (None, None) => Err(invalid()),
    }
}

/// Detects octal digits written where a decimal number is expected (644 instead of 420), and
/// returns the intended mode.
pub fn intended_octal(decimal: u32) -> Option<u32> {
    let octal = u32::from_str_radix(&decimal.to_string(), 8).ok().filter(|m| *m <= MAX_MODE)?;
    (plausibility(octal) == 2 && plausibility(decimal) == 0).then_some(octal)
}

/// Rates the plausibility of a mode: 2 for common modes, 1 if the group has no more permissions
/// than the owner and others no more than the group, 0 otherwise.
fn plausibility(mode: u32) -> u8 {
    let (user, group, others) = (mode >> 6 & 7, mode >> 3 & 7, mode & 7);
    if mode > MAX_MODE || group & !user != 0 || others & !group != 0 {
        return 0;
    }
    let plain = |class| class == 0 || class == 4 || class == user || class == user & 5;
    if user & 4 != 0 && plain(group) && plain(others) { 2 } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: [u32; 21] = [
        0o400, 0o440, 0o444, 0o500, 0o550, 0o555, 0o600, 0o640, 0o644, 0o660, 0o664, 0o666, 0o700,
        0o711, 0o744, 0o750, 0o755, 0o770, 0o775, 0o777, 0o4755,
    ];

    #[test]
    fn common_modes_are_parsed_in_every_notation() {
        for mode in USUAL {
            for text in [
                format!("0{mode:o}"),
                format!("0o{mode:o}"),
                format!("{mode:o}"),
                format!("{mode}"),
                format!("{mode:#x}"),
            ] {
                assert_eq!(parse(&text), Ok(mode), "{text}");
            }
        }
        assert_eq!(parse("0"), Ok(0));
        assert_eq!(parse("01204"), Ok(0o1204));
    }

    #[test]
    fn an_ambiguous_mode_is_not_guessed() {
        let message = |text| parse(text).unwrap_err().to_string();
        assert_eq!(
            message("510"),
            "`510` is ambiguous: 0510 if read as octal, 0776 if read as decimal; write the mode with a leading zero"
        );
        assert!(message("200").starts_with("`200` is ambiguous: 0200 "));
        for text in ["", "rw", "u=rw", "0689", "10000", "-1", "+644", "0x", "0o", "99999999999"] {
            assert!(matches!(parse(text), Err(ModeError::Invalid { .. })), "{text}");
        }
    }

    #[test]
    fn octal_digits_in_a_decimal_number_are_noticed() {
        assert_eq!(intended_octal(644), Some(0o644));
        assert_eq!(intended_octal(600), Some(0o600));
        assert_eq!(intended_octal(420), None);
        assert_eq!(intended_octal(511), None);
        assert_eq!(intended_octal(400), None);
    }
}
