//! WireGuard key rotation that loses no packets and survives a crash at any point.
//!
//! Peers learn of a new key at different times, so it is introduced in four states of the lease.
//! Only the node itself writes them, each based on the previous one:
//!
//! 1. `PublicKey` only. The node writes a second key to disk, and its device accepts it.
//! 2. `NextPublicKey` is added. Peers establish a session with the second key but keep sending with
//!    the first.
//! 3. The second key becomes `PublicKey` and the first `PreviousPublicKey`. Peers switch to the
//!    session that already exists. Foreign flannel peers read only `PublicKey` and learn of the key
//!    now.
//! 4. The second key only. Peers and the device drop the first key, and the second overwrites it on
//!    disk.
//!
//! The keys on disk and the lease determine the next step ([`step`]). There is no other state, so a
//! node resumes where it was after a crash.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{Lease, Leases, PublicKey};

/// The maximum time that each step waits for a live node to catch up.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the previous key is accepted after all nodes have switched, for packets in flight.
pub const OLD_KEY_GRACE: Duration = Duration::from_secs(2);
/// The same period if there are foreign peers, which do not report when they have switched.
pub const OLD_KEY_GRACE_FOREIGN: Duration = Duration::from_secs(30);

/// A node's keys as published in its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnnouncedKeys {
    /// The key that peers send with.
    pub in_use: PublicKey,
    /// The key that will be used next.
    pub next: Option<PublicKey>,
    /// The previous key, which is still accepted.
    pub previous: Option<PublicKey>,
}

impl AnnouncedKeys {
    /// Returns an announcement of a single key.
    pub fn only(key: PublicKey) -> Self {
        Self { in_use: key, next: None, previous: None }
    }

    /// Returns the keys in a lease, or `None` if it is not a WireGuard lease.
    pub fn from_lease(lease: &Lease) -> Option<Self> {
        let data = &lease.backend_data;
        Some(Self {
            in_use: data.public_key?,
            next: data.next_public_key,
            previous: data.previous_public_key,
        })
    }

    /// Returns whether a rotation is in progress.
    pub fn is_rotating(&self) -> bool {
        self.next.is_some() || self.previous.is_some()
    }
}

/// The keys that are on the node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnKeys {
    /// The primary key, which always exists.
    pub first: PublicKey,
    /// The key that will replace it.
    pub second: Option<PublicKey>,
}

impl OwnKeys {
    /// Returns the key that the device must send with, and the other key it must accept.
    pub fn device_keys(&self, lease: &AnnouncedKeys) -> (PublicKey, Option<PublicKey>) {
        match self.second {
            Some(second) if lease.in_use == second => {
                (second, lease.previous.filter(|key| *key == self.first))
            }
            second => (self.first, second),
        }
    }

    /// Returns the keys to announce when the lease is rewritten for another reason: the same as
    /// before, limited to the keys on disk.
    pub fn announcement_to_keep(&self, lease: Option<&AnnouncedKeys>) -> AnnouncedKeys {
        match (lease, self.second) {
            (Some(lease), Some(second)) if lease.in_use == second => AnnouncedKeys {
                in_use: second,
                next: None,
                previous: lease.previous.filter(|key| *key == self.first),
            },
            (Some(lease), Some(second)) if lease.in_use == self.first => AnnouncedKeys {
                in_use: self.first,
                next: lease.next.filter(|key| *key == second),
                previous: None,
            },
            _ => AnnouncedKeys::only(self.first),
        }
    }
}

/// The progress of peers in applying the last announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PeerProgress {
    /// The number of live nodes that have not applied it yet.
    pub behind: usize,
    /// Whether there are foreign peers, which do not report their progress.
    pub foreign: bool,
    /// The time since the announcement, as far as this process knows.
    pub waited: Duration,
}

/// The next step of a rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Wait until something changes.
    Wait,
    /// Generate a second key and write it to disk.
    GenerateKey,
    /// Write these keys to the lease.
    Announce(AnnouncedKeys),
    /// Replace the first key on disk with the second.
    Finish,
}

/// Returns the next step for these keys on disk and this lease. `due` means that the key has
/// reached its lifetime or that a rotation was requested.
pub fn step(keys: &OwnKeys, lease: &AnnouncedKeys, due: bool, progress: &PeerProgress) -> Step {
    let first = keys.first;
    // No rotation is in progress: repair the lease if needed, or start one when it is due.
    let Some(second) = keys.second else {
        return match *lease == AnnouncedKeys::only(first) {
            false => Step::Announce(AnnouncedKeys::only(first)),
            true if due => Step::GenerateKey,
            true => Step::Wait,
        };
    };
    let announce_after = |min_wait: Duration, announced| {
        let is_applied = progress.behind == 0 && progress.waited >= min_wait;
        if is_applied || progress.waited >= STEP_TIMEOUT {
            Step::Announce(announced)
        } else {
            Step::Wait
        }
    };
    let next_announced = AnnouncedKeys { in_use: first, next: Some(second), previous: None };
    let switched = AnnouncedKeys { in_use: second, next: None, previous: Some(first) };
    // Advance from the state in the lease; the last two branches repair any other state.
    if *lease == AnnouncedKeys::only(second) {
        Step::Finish
    } else if *lease == switched {
        let grace = if progress.foreign { OLD_KEY_GRACE_FOREIGN } else { OLD_KEY_GRACE };
        announce_after(grace, AnnouncedKeys::only(second))
    } else if *lease == next_announced {
        announce_after(Duration::ZERO, switched)
    } else if lease.in_use == second {
        Step::Announce(switched)
    } else {
        Step::Announce(next_announced)
    }
}

/// Returns the lifetime of a key: `interval` with up to 10% jitter derived from the key, so that
/// nodes created together do not rotate together.
pub fn lifetime(interval: Duration, key: &PublicKey) -> Duration {
    const PARTS: u32 = 2000;
    let [.., a, b, c, _] = key.0;
    let share = u32::from_be_bytes([0, a, b, c]) % (PARTS + 1);
    // From 90% to 110%, in steps of 0.01%.
    interval / (PARTS * 5) * (PARTS * 9 / 2 + share)
}

/// Maps each next or previous key of another node to that node's current key. A key that is already
/// some lease's current key is skipped.
pub fn secondary_keys(leases: &Leases, me: u64) -> BTreeMap<PublicKey, PublicKey> {
    let current_keys: BTreeSet<PublicKey> =
        leases.values().filter_map(|lease| lease.backend_data.public_key).collect();
    let mut found = BTreeMap::new();
    let others = leases.values().filter(|lease| lease.node().is_some_and(|node| node != me));
    for keys in others.filter_map(AnnouncedKeys::from_lease) {
        for other in keys.next.into_iter().chain(keys.previous) {
            if !current_keys.contains(&other) {
                found.entry(other).or_insert(keys.in_use);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SubnetKey;

    fn key(number: u8) -> PublicKey {
        PublicKey([number; 32])
    }

    const HEARD: PeerProgress = PeerProgress { behind: 0, foreign: false, waited: OLD_KEY_GRACE };

    #[test]
    fn a_key_is_changed_in_four_announcements() {
        let mut keys = OwnKeys { first: key(1), second: None };
        let mut lease = AnnouncedKeys::only(key(1));
        assert_eq!(step(&keys, &lease, false, &HEARD), Step::Wait);
        assert_eq!(step(&keys, &lease, true, &HEARD), Step::GenerateKey);
        keys.second = Some(key(2));
        assert_eq!(
            keys.device_keys(&lease),
            (key(1), Some(key(2))),
            "accepted before anybody knows"
        );
        let mut output = Vec::new();
        while let Step::Announce(next) = step(&keys, &lease, false, &HEARD) {
            output.push((next.in_use, next.next, next.previous));
            lease = next;
        }
        assert_eq!(
            output,
            [(key(1), Some(key(2)), None), (key(2), None, Some(key(1))), (key(2), None, None)]
        );
        assert_eq!(keys.device_keys(&lease), (key(2), None));
        assert_eq!(step(&keys, &lease, true, &HEARD), Step::Finish);
    }

    #[test]
    fn a_live_peer_is_waited_for_until_the_timeout() {
        let keys = OwnKeys { first: key(1), second: Some(key(2)) };
        let lease = AnnouncedKeys { in_use: key(1), next: Some(key(2)), previous: None };
        let mut audience = PeerProgress { behind: 1, ..HEARD };
        assert_eq!(step(&keys, &lease, true, &audience), Step::Wait);
        audience.waited = STEP_TIMEOUT;
        assert!(matches!(step(&keys, &lease, true, &audience), Step::Announce(_)));
    }

    #[test]
    fn the_previous_key_is_accepted_longer_with_foreign_peers() {
        let keys = OwnKeys { first: key(1), second: Some(key(2)) };
        let lease = AnnouncedKeys { in_use: key(2), next: None, previous: Some(key(1)) };
        let last = Step::Announce(AnnouncedKeys::only(key(2)));
        assert_eq!(step(&keys, &lease, false, &HEARD), last);
        let early = PeerProgress { waited: OLD_KEY_GRACE / 2, ..HEARD };
        assert_eq!(step(&keys, &lease, false, &early), Step::Wait);
        let foreign = PeerProgress { foreign: true, ..HEARD };
        assert_eq!(step(&keys, &lease, false, &foreign), Step::Wait);
        let late = PeerProgress { waited: OLD_KEY_GRACE_FOREIGN, ..foreign };
        assert_eq!(step(&keys, &lease, false, &late), last);
    }

    #[test]
    fn manually_installed_keys_are_announced() {
        let lease = AnnouncedKeys { in_use: key(8), next: Some(key(9)), previous: None };
        let keys = OwnKeys { first: key(1), second: None };
        let only = AnnouncedKeys::only(key(1));
        assert_eq!(step(&keys, &lease, false, &HEARD), Step::Announce(only));
        assert_eq!(keys.announcement_to_keep(Some(&lease)), only);
        assert_eq!(keys.announcement_to_keep(None), only);
    }

    #[test]
    fn nodes_change_their_keys_at_different_times() {
        let day = Duration::from_secs(86_400);
        let lives: BTreeSet<Duration> = (0..=255)
            .map(|number| {
                lifetime(30 * day, &PublicKey(std::array::from_fn(|at| number ^ at as u8)))
            })
            .collect();
        assert!(lives.len() > 200, "{}", lives.len());
        assert!(*lives.first().unwrap() >= 27 * day && *lives.last().unwrap() <= 33 * day);
        assert!(*lives.last().unwrap() - *lives.first().unwrap() > 4 * day);
    }

    #[test]
    fn the_secondary_key_of_a_node_is_its_alias_unless_another_node_has_it() {
        let lease = |node: u8, keys: AnnouncedKeys| {
            let address = [10, 77, 0, node].into();
            Lease::wireguard(node.into(), address, 51820, keys.in_use).with_keys(&keys)
        };
        let keys = |in_use, next, previous| AnnouncedKeys { in_use, next, previous };
        let leases: Leases = [
            (1, lease(1, keys(key(1), Some(key(11)), None))),
            (2, lease(2, keys(key(2), None, Some(key(12))))),
            (3, lease(3, keys(key(3), Some(key(1)), None))),
            (4, lease(4, keys(key(4), Some(key(12)), None))),
        ]
        .into_iter()
        .map(|(node, lease)| (SubnetKey::parse(&format!("10.10.{node}.0-24")).unwrap(), lease))
        .collect();
        assert_eq!(secondary_keys(&leases, 1), [(key(12), key(2))].into());
        assert_eq!(secondary_keys(&leases, 9), [(key(11), key(1)), (key(12), key(2))].into());
    }

    #[test]
    fn a_lease_during_rotation_is_still_flannels_json() {
        let keys = AnnouncedKeys { in_use: key(1), next: Some(key(2)), previous: None };
        let lease = Lease::wireguard(3, [10, 77, 0, 2].into(), 51820, key(9)).with_keys(&keys);
        let json = lease.to_json();
        assert!(json.contains(r#""PublicKey":"AQEB"#), "{json}");
        assert!(json.contains(r#""NextPublicKey":"AgIC"#), "{json}");
        let read =
            Lease::parse("/coreos.com/network/subnets/10.10.3.0-24", json.as_bytes()).unwrap();
        assert_eq!(AnnouncedKeys::from_lease(&read), Some(keys));
        assert!(!lease.with_keys(&AnnouncedKeys::only(key(1))).to_json().contains("Next"));
    }
}
