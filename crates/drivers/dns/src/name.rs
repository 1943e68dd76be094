//! Names in wire format: length-prefixed, lowercase labels.

use std::net::IpAddr;

/// Longest name in wire form, with the root label (RFC 1035, 2.3.4).
pub(crate) const MAX_NAME_LEN: usize = 255;

/// The error for text that is not a valid DNS name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid DNS name `{text}`: labels must be 1 to 63 bytes, and the name at most 253")]
pub struct NameError {
    /// The text.
    pub text: String,
}

/// Encodes dotted text as lowercase labels, without the root label. A trailing dot is allowed, and
/// empty text is the root.
pub(crate) fn labels(text: &str) -> Result<Vec<u8>, NameError> {
    let invalid = || NameError { text: text.to_owned() };
    let trimmed = text.strip_suffix('.').unwrap_or(text);
    let mut out = Vec::with_capacity(trimmed.len() + 1);
    if trimmed.is_empty() {
        return Ok(out);
    }
    for label in trimmed.split('.') {
        if !(1..=63).contains(&label.len()) {
            return Err(invalid());
        }
        out.push(label.len() as u8);
        out.extend(label.bytes().map(|byte| byte.to_ascii_lowercase()));
    }
    if out.len() + 1 > MAX_NAME_LEN { Err(invalid()) } else { Ok(out) }
}

/// Encodes an absolute name: the labels followed by the root label.
pub(crate) fn absolute(text: &str) -> Result<Vec<u8>, NameError> {
    let mut out = labels(text)?;
    out.push(0);
    Ok(out)
}

/// Converts a wire-format name to dotted text without a trailing dot.
#[cfg(test)]
pub(crate) fn to_text(wire: &[u8]) -> String {
    let mut parts = Vec::new();
    let mut rest = wire;
    while let Some((&length, after)) = rest.split_first() {
        let length = usize::from(length);
        if length == 0 || length > after.len() {
            break;
        }
        let (label, behind) = after.split_at(length);
        parts.push(label.escape_ascii().to_string());
        rest = behind;
    }
    parts.join(".")
}

/// Returns the offset of the suffix `apex` in `name`, if `name` is within it. Both must be absolute
/// and lowercase.
pub(crate) fn suffix_at(name: &[u8], apex: &[u8]) -> Option<usize> {
    let at = name.len().checked_sub(apex.len())?;
    let mut boundary = 0;
    while boundary < at {
        boundary += 1 + usize::from(*name.get(boundary)?);
    }
    (boundary == at && &name[at..] == apex).then_some(at)
}

/// Returns the reverse lookup name of an address.
pub(crate) fn reverse(address: IpAddr) -> Vec<u8> {
    let mut out = Vec::with_capacity(74);
    let mut push = |label: &[u8]| {
        out.push(label.len() as u8);
        out.extend_from_slice(label);
    };
    match address {
        IpAddr::V4(v4) => {
            for octet in v4.octets().iter().rev() {
                push(octet.to_string().as_bytes());
            }
            push(b"in-addr");
        }
        IpAddr::V6(v6) => {
            for octet in v6.octets().iter().rev() {
                for nibble in [octet & 15, octet >> 4] {
                    push(&[b"0123456789abcdef"[usize::from(nibble)]]);
                }
            }
            push(b"ip6");
        }
    }
    push(b"arpa");
    out.push(0);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_lower_case_labels() {
        assert_eq!(absolute("A.bC.").unwrap(), b"\x01a\x02bc\0");
        assert_eq!(absolute(".").unwrap(), b"\0");
        assert_eq!(to_text(&absolute("A.bC.").unwrap()), "a.bc");
        assert!(absolute("a..b").is_err() && absolute(&"x".repeat(64)).is_err());
        assert!(absolute(&["x"; 127].join(".")).is_ok());
        assert!(absolute(&["x"; 128].join(".")).is_err());
    }

    #[test]
    fn a_suffix_begins_at_a_label() {
        let apex = absolute("private").unwrap();
        assert_eq!(suffix_at(&absolute("a.private").unwrap(), &apex), Some(2));
        assert_eq!(suffix_at(&apex, &apex), Some(0));
        assert_eq!(suffix_at(&absolute("aprivate").unwrap(), &apex), None);
        // A label that holds the bytes of the suffix.
        assert_eq!(suffix_at(b"\x09a\x07private\0", &apex), None);
    }

    #[test]
    fn reverse_names_are_parsed_as_addresses() {
        assert_eq!(to_text(&reverse("10.1.2.3".parse().unwrap())), "3.2.1.10.in-addr.arpa");
        let v6 = to_text(&reverse("fd00::1".parse().unwrap()));
        assert!(v6.starts_with("1.0.0.0.") && v6.ends_with(".0.0.d.f.ip6.arpa"), "{v6}");
    }
}
