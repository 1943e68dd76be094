//! The Internet checksum (RFC 1071).

/// Adds the 16-bit words of `data` to `sum`, padding the last word with zero.
///
/// The sum is kept in native byte order; [`fold`] converts it to wire order.
pub(super) fn add(data: &[u8], sum: u64) -> u64 {
    let (words, rest) = data.as_chunks();
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);

    // Vector additions have no carry. The wrapped total and the sum of the high halves give that of the low ones.
    let add_word = |(total, high): (u64, u64), word: &[u8; 8]| {
        let word = u64::from_ne_bytes(*word);
        (total.wrapping_add(word), high + (word >> 32))
    };
    let (total, high) = words.iter().fold(add_word((0, 0), &last), add_word);
    sum + high + total.wrapping_sub(high << 32)
}

/// Folds a sum into 16 bits in wire order, without inverting it.
pub(super) fn fold(sum: u64) -> [u8; 2] {
    let mut sum = (sum & 0xffff_ffff) + (sum >> 32);
    sum = (sum & 0xffff_ffff) + (sum >> 32);
    let mut sum = (sum & 0xffff) + (sum >> 16);
    sum = (sum & 0xffff) + (sum >> 16);
    sum = (sum & 0xffff) + (sum >> 16);
    (sum as u16).to_ne_bytes()
}

/// Returns the sum of the TCP or UDP pseudo-header. `addresses` is the source followed by the
/// destination.
pub(super) fn pseudo_header(addresses: &[u8], protocol: u8, length: usize) -> u64 {
    let length = (length as u32).to_be_bytes();
    add(&[0, 0, 0, protocol], add(&length, add(addresses, 0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_the_rfc() {
        // RFC 1071, section 3.
        let data = [0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7];
        assert_eq!(fold(add(&data, 0)), [0xdd, 0xf2]);
    }

    #[test]
    fn any_split_and_length_match_the_reference_checksum() {
        let data: Vec<u8> = (0..1500_u32).map(|at| (at * 7 + at / 3) as u8).collect();
        for length in [0, 1, 2, 3, 4, 5, 20, 21, 1399, 1400, 1499] {
            let plain = data[..length].chunks(2).fold(0_u64, |sum, pair| {
                sum + (u64::from(pair[0]) << 8) + u64::from(*pair.get(1).unwrap_or(&0))
            });
            let plain = (plain & 0xffff) + (plain >> 16);
            let plain = ((plain & 0xffff) + (plain >> 16)) as u16;
            assert_eq!(u16::from_be_bytes(fold(add(&data[..length], 0))), plain, "{length}");
        }
    }
}
