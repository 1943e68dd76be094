//! Join tokens in Swarm's format, which scripts extract with patterns like
//! `SWMTKN-1-[a-z0-9]+-[a-z0-9]+`. The last part is the cluster's own token in base 32.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

const SWARM_PREFIX: &str = "SWMTKN-1-";
const OWN_PREFIX: &str = "smrjoin1-";

/// Converts one of the cluster's join tokens to Swarm's format. `ca_hash` is the hash of the
/// cluster's CA. Returns `None` if either is malformed.
pub fn to_swarm(token: &str, ca_hash: &str) -> Option<String> {
    let bytes = URL_SAFE_NO_PAD.decode(token.strip_prefix(OWN_PREFIX)?).ok()?;
    let digits = regroup(&bytes, 8, 5).into_iter();
    let secret: String = digits.filter_map(|it| char::from_digit(it.into(), 32)).collect();
    Some(format!("{SWARM_PREFIX}{}-{secret}", ca_hash.get(..50)?))
}

/// Converts a token in Swarm's format to the cluster's format. A token from `smrctl token create`
/// is returned unchanged.
pub fn from_swarm(token: &str) -> Option<String> {
    if token.starts_with(OWN_PREFIX) {
        return Some(token.to_owned());
    }
    let (_, secret) = token.strip_prefix(SWARM_PREFIX)?.split_once('-')?;
    let digits = secret.chars().map(|it| Some(it.to_digit(32)? as u8));
    let mut bytes = regroup(&digits.collect::<Option<Vec<u8>>>()?, 5, 8);
    bytes.truncate(secret.len() * 5 / 8);
    Some(format!("{OWN_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes)))
}

/// Turns groups of `from` bits into groups of `to` bits. The last group is padded with zeros.
fn regroup(groups: &[u8], from: usize, to: usize) -> Vec<u8> {
    let bit = |index: usize| {
        groups.get(index / from).map_or(0, |group| (group >> (from - 1 - index % from)) & 1)
    };
    let group = |start: usize| (start..start + to).fold(0, |group, index| group << 1 | bit(index));
    (0..groups.len() * from).step_by(to).map(group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_of_any_length_survives_the_conversion() {
        for length in 0..40_u8 {
            let bytes: Vec<u8> = (0..length).map(|it| it.wrapping_mul(151)).collect();
            let own = format!("{OWN_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes));
            let swarm = to_swarm(&own, &"a".repeat(64)).unwrap();
            let secret = swarm.split('-').nth(3).unwrap();
            assert!(secret.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit()));
            assert_eq!(from_swarm(&swarm), Some(own));
        }
        assert_eq!(from_swarm("SWMTKN-1-abc-xyz"), None);
    }
}
