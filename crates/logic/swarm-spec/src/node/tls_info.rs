//! The `TLSInfo` of the swarm and its nodes.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;

use super::object;

/// Returns the `TLSInfo` for a PEM bundle of trusted CAs. The signing CA must come first.
pub fn tls_info(pem: &str) -> Value {
    let lines = pem.lines().skip(1).take_while(|line| !line.starts_with('-'));
    let der = STANDARD.decode(lines.collect::<String>()).unwrap_or_default();
    let (subject, key) = subject_and_key(&der).unwrap_or_default();
    object(vec![
        ("TrustRoot", pem.into()),
        ("CertIssuerSubject", STANDARD.encode(subject).into()),
        ("CertIssuerPublicKey", STANDARD.encode(key).into()),
    ])
}

/// Returns the encoded subject and public key of an X.509 v3 certificate.
fn subject_and_key(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = content(content(certificate)?)?;
    let mut next = || {
        let (header, length) = lengths(fields)?;
        fields.split_off(..header + length)
    };
    // Version, serial number, algorithm, issuer and validity come first.
    for _ in 0..5 {
        next()?;
    }
    Some((next()?, next()?))
}

fn content(element: &[u8]) -> Option<&[u8]> {
    let (header, length) = lengths(element)?;
    element.get(header..header + length)
}

/// Returns the header length and the content length of a DER element smaller than 64 KiB.
fn lengths(element: &[u8]) -> Option<(usize, usize)> {
    match *element {
        [_, length @ ..=0x7f, ..] => Some((2, length.into())),
        [_, 0x81, length, ..] => Some((3, length.into())),
        [_, 0x82, high, low, ..] => Some((4, u16::from_be_bytes([high, low]).into())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sixth_and_seventh_fields_are_found_unless_the_input_is_cut_off() {
        let fields = [[2, 1, 0].repeat(5), vec![0x30, 1, 6], vec![0x30, 0x81, 1, 7]].concat();
        let certificate = [vec![0x30, 0x82, 0, 24, 0x30, 22], fields].concat();
        let expected: (&[u8], &[u8]) = (&[0x30, 1, 6], &[0x30, 0x81, 1, 7]);
        assert_eq!(subject_and_key(&certificate), Some(expected));
        assert!((0..certificate.len()).all(|end| subject_and_key(&certificate[..end]).is_none()));
    }
}
