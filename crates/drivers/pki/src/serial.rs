//! Serial numbers of local admin certificates, which name the node that issued them.
//!
//! A node signs the certificate for its own machine, also without a quorum, so the cluster may have
//! no record of it when the node is removed. The node's id is in the serial number, and not in an
//! extension, because revocation lists and dashboard sessions know only that number.

use crate::{PkiError, authority::random_serial};

/// First byte of such a serial number. All others begin with 0x40 to 0x7f.
const MARKER: u8 = 0x20;

/// Returns a serial number of the marker, 88 random bits and the node's id. An id that needs more
/// than 32 bits gets an ordinary serial number.
pub(crate) fn serial_issued_by(node: Option<u64>) -> Result<Vec<u8>, PkiError> {
    let mut serial = random_serial()?;
    if let Some(id) = node.and_then(|id| u32::try_from(id).ok()) {
        serial[0] = MARKER;
        serial[12..].copy_from_slice(&id.to_be_bytes());
    }
    Ok(serial)
}

/// Returns the id of the node that issued a local admin certificate, given its serial number in hex.
pub fn issuing_node(serial: &str) -> Option<u64> {
    let mut bytes = [0; 16];
    hex::decode_to_slice(serial, &mut bytes).ok()?;
    let [MARKER, .., a, b, c, d] = bytes else { return None };
    Some(u32::from_be_bytes([a, b, c, d]).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_local_serial_names_a_node() {
        let node = |id| issuing_node(&hex::encode(serial_issued_by(id).unwrap()));
        assert_eq!((node(Some(7)), node(None), node(Some(1 << 32))), (Some(7), None, None));
        assert_eq!(issuing_node("2007"), None);
    }
}
