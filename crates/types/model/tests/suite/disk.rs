//! When a disk counts as low or full.

use smr_model::{DiskSpace, DiskState as S};

fn mebibytes(free: u64, size: u64) -> DiskSpace {
    DiskSpace { size: size << 20, free: free << 20, ..DiskSpace::default() }
}

#[test]
fn the_state_follows_share_and_amount_and_does_not_flap() {
    for (free, size, before, after) in [
        (101, 1000, S::Ok, S::Ok),
        (99, 1000, S::Ok, S::Low),
        (19, 1000, S::Ok, S::Full),
        (29, 1000, S::Full, S::Full),
        (31, 1000, S::Full, S::Low),
        (149, 1000, S::Low, S::Low),
        (151, 1000, S::Full, S::Ok),
        (40_000, 4_000_000, S::Ok, S::Ok),
        (600, 4_000_000, S::Ok, S::Low),
    ] {
        assert_eq!(mebibytes(free, size).state_after(before), after, "{free} of {size}");
    }
}

#[test]
fn a_disk_without_inodes_is_full() {
    let disk = DiskSpace { inodes: 50_000, free_inodes: 3, ..mebibytes(1536, 2048) };
    assert_eq!(disk.state_after(S::Ok), S::Full);
    assert!(disk.is_used_above(80, 0));
    assert_eq!(disk.to_string(), "1.5 GiB of 2.0 GiB free, 3 of 50000 inodes free");
}

#[test]
fn a_large_disk_with_enough_left_needs_no_cleanup() {
    assert!(mebibytes(199, 1000).is_used_above(80, 20 << 30));
    assert!(!mebibytes(200, 1000).is_used_above(80, 20 << 30));
    assert!(!mebibytes(0, 1000).is_used_above(100, 20 << 30));
    assert!(!mebibytes(40_000, 4_000_000).is_used_above(80, 20 << 30));
}
