//! The names of the objects that Docker clients create, and ids in Swarm's format.
//!
//! Docker allows capitals, dots and any length. The object name is a function of the Docker name,
//! so that two clients that create the same name conflict on one key.

use crate::{Kind, ObjectKey, ReplicaKey};

/// The group of the objects that Docker clients create.
pub const GROUP: &str = "docker";

/// The maximum length of the readable part. A network's name must fit in a DNS label.
const MAX_READABLE_LEN: usize = 48;

/// Returns the key of the object for a Docker network. Its name is the Docker name where possible.
pub fn network_key(name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Network, GROUP, object_name(name))
}

/// Returns a Docker name if it is valid for an object or a group, and otherwise one derived from it.
pub fn object_name(name: &str) -> String {
    if readable(name) == name { name.to_owned() } else { with_hash(name) }
}

/// Returns whether an object is named like those of `docker run`: `c` and 12 digits of an id. A
/// Compose project may have the same group.
pub fn is_container_key(key: &ObjectKey) -> bool {
    let digits = key.name.strip_prefix('c').unwrap_or_default();
    key.group == GROUP && digits.len() == 12 && digits.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Returns the id that Swarm clients know a node by.
pub fn swarm_node_id(name: &str) -> String {
    swarm_id(&format!("node/{name}"))
}

/// Returns the task id that templates get. It stays the same when the replica gets a new container,
/// because a changed value would itself require a new one.
pub fn swarm_slot_id(key: &ReplicaKey) -> String {
    swarm_id(&format!("slot/{}/{}/{}", key.group, key.name, key.index))
}

/// Derives an id in Swarm's format, 25 digits in base 36. Containers have such ids in their
/// variables, so the result must never change.
pub fn swarm_id(text: &str) -> String {
    const MULTIPLIER: u128 = 0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645;
    let mix =
        |hash: u128, byte: u8| (hash ^ (hash >> 64) ^ u128::from(byte)).wrapping_mul(MULTIPLIER);
    let mut hash = text.bytes().chain([0; 2]).fold(MULTIPLIER, mix);
    hash ^= hash >> 64;
    let digit = |_| {
        let digit = char::from_digit((hash % 36) as u32, 36);
        hash /= 36;
        digit
    };
    (0..25).filter_map(digit).collect()
}

/// Returns the key of the object for a Docker volume. Its name always has a hash: a mount of
/// `docker-data` would otherwise resolve to the object `data`.
pub fn volume_key(name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Volume, GROUP, with_hash(name))
}

fn readable(name: &str) -> String {
    let convert = |c: char| match c.to_ascii_lowercase() {
        c @ ('a'..='z' | '0'..='9' | '_') => c,
        _ => '-',
    };
    let text: String = name.chars().take(MAX_READABLE_LEN).map(convert).collect();
    match text.trim_matches(['-', '_']) {
        "" => "x".to_owned(),
        text => text.to_owned(),
    }
}

fn with_hash(name: &str) -> String {
    // FNV-1a. Stored objects are found by this value, so it must never change.
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{}-{:012x}", readable(name), (hash ^ (hash >> 48)) & 0xffff_ffff_ffff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swarm_ids_are_pinned() {
        assert_eq!(swarm_node_id("n1"), "e8n3ynl6v1z9y1cw27l2bo089");
        assert_ne!(swarm_node_id("n1")[..4], swarm_node_id("n2")[..4]);
    }

    #[test]
    fn object_names_are_valid_distinct_and_pinned() {
        assert_eq!(network_key("shop_default").name, "shop_default");
        assert_eq!(volume_key("a").name, "a-dc4c860143ef");
        let long = "n".repeat(300);
        let names = ["My.Net", "my.net", "my-net", "net_", "é", &long, &long[1..]];
        let names: std::collections::BTreeSet<_> = names.map(|it| network_key(it).name).into();
        assert_eq!(names.len(), 7);
        for name in names {
            let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
            assert!(name.len() <= 63 && name.starts_with(is_edge) && name.ends_with(is_edge));
            assert!(name.chars().all(|c| is_edge(c) || matches!(c, '-' | '_')), "{name}");
        }
    }
}
