//! Verifies passwords against the hashes of htpasswd files.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::are_equal;

/// Returns whether `password` has this hash. No password has a hash of an unknown kind.
pub(super) fn verify(password: &[u8], hash: &str) -> bool {
    let computed = match hash.split('$').collect::<Vec<_>>()[..] {
        ["", kind @ ("apr1" | "1"), salt, _] => md5_crypt(password, &format!("${kind}$"), salt),
        [sha] if sha.starts_with("{SHA}") => {
            format!("{{SHA}}{}", STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password)))
        }
        _ => return bcrypt::verify(password, hash).unwrap_or(false),
    };
    are_equal(computed.as_bytes(), hash.as_bytes())
}

/// Computes the MD5 hash of `crypt`. Apache's variant, the default of `htpasswd`, has another
/// `prefix`, which the libraries for `crypt` do not allow.
fn md5_crypt(password: &[u8], prefix: &str, salt: &str) -> String {
    const ROUNDS: usize = 1000;
    const ALPHABET: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    /// The bytes of the digest in the order in which they are encoded, lowest first.
    const GROUPS: [&[usize]; 6] =
        [&[12, 6, 0], &[13, 7, 1], &[14, 8, 2], &[15, 9, 3], &[5, 10, 4], &[11]];

    let md5 = |parts: &[&[u8]]| md5::compute(parts.concat()).0;
    let mut input = [password, prefix.as_bytes(), salt.as_bytes()].concat();
    input.extend(md5(&[password, salt.as_bytes(), password]).iter().cycle().take(password.len()));
    let mut length = password.len();
    while length > 0 {
        input.push(if length % 2 == 1 { 0 } else { password[0] });
        length /= 2;
    }

    let mut state = md5(&[&input]);
    for round in 0..ROUNDS {
        let (first, last) =
            if round % 2 == 1 { (password, &state[..]) } else { (&state[..], password) };
        let salt = if round % 3 == 0 { "" } else { salt };
        let again = if round % 7 == 0 { &[] } else { password };
        state = md5(&[first, salt.as_bytes(), again, last]);
    }

    let mut hash = format!("{prefix}{salt}$");
    for group in GROUPS {
        let bits = group.iter().rfold(0, |bits, index| bits << 8 | usize::from(state[*index]));
        hash.extend(
            (0..=group.len()).map(|digit| char::from(ALPHABET[(bits >> (6 * digit)) & 63])),
        );
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes come from OpenSSL and from the `crypt` of the C library.
    #[test]
    fn each_kind_of_hash_accepts_only_its_password() {
        for (password, hash) in [
            ("secret", "$apr1$Zx8/abcd$IRhhWsv6ZSej8NDjTbmQM0"),
            ("a password that is longer than one digest, ü", "$apr1$ab$ZjYKfnpqfqA52N242XFSe0"),
            ("secret", "$1$saltsalt$9xy1btjgzLYfb7hivXtC//"),
            ("secret", "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="),
            ("secret", "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW"),
        ] {
            assert!(verify(password.as_bytes(), hash), "{hash}");
            assert!(!verify(b"other", hash) && !verify(hash.as_bytes(), hash), "{hash}");
        }
        assert!(!verify(b"secret", "secret") && !verify(b"", ""));
    }
}
