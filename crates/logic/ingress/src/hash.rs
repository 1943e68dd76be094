//! A hash that all nodes and all versions compute alike, which `std`'s hashers do not promise.

/// Hashes a sequence of byte strings with FNV-1a, followed by SplitMix64's finalizer, because FNV
/// alone mixes the last bytes poorly.
pub fn stable_hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let bytes = parts.into_iter().flat_map(|part| part.iter().chain(&[0xff]));
    mix(bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    }))
}

/// Spreads every input bit over all output bits.
pub(crate) fn mix(value: u64) -> u64 {
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different versions must agree on transit addresses, so this value never changes.
    #[test]
    fn the_hash_is_pinned_and_separates_its_parts() {
        assert_eq!(stable_hash([&b"shop"[..], b"web"]), 0x417c_87e1_5883_6ecb);
        assert_ne!(stable_hash([&b"shop"[..], b"web"]), stable_hash([&b"sho"[..], b"pweb"]));
    }
}
