//! The file from which a worker starts without a manager.

use std::fs;

use smr_projection::Frame;
use smr_store::{KeyValue, Mirror};

use crate::MirrorFile;

const KEY_ID: &str = "0123456789abcdef";

fn put(file: &mut MirrorFile, mirror: &Mirror, revision: u64, bytes: usize) {
    let (key, value) = (format!("/k{}", revision % 3), vec![7; bytes]);
    let puts = vec![KeyValue { key, value, mod_revision: revision, ..KeyValue::default() }];
    let frame = Frame { revision, puts, ..Frame::default() };
    file.append(&frame, mirror, KEY_ID, false);
    mirror.apply(revision, frame.puts, &[]);
}

#[test]
fn the_file_restores_the_mirror_and_stays_small() {
    let dir = tempfile::tempdir().unwrap();
    let (mut file, mirror) = (MirrorFile::open(dir.path()).unwrap(), Mirror::new(1));
    assert!(MirrorFile::open(dir.path()).is_err(), "it is locked");
    for revision in 2..=40 {
        put(&mut file, &mirror, revision, 100_000);
        let loaded = Mirror::new(1);
        assert_eq!(file.load(&loaded).as_deref(), Some(KEY_ID));
        assert_eq!(loaded.rows(), mirror.rows());
    }
    assert!(fs::metadata(dir.path().join("rows")).unwrap().len() < 1_500_000);
}

#[test]
fn any_damaged_byte_of_a_frame_leaves_the_mirror_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (mut file, mirror) = (MirrorFile::open(dir.path()).unwrap(), Mirror::new(1));
    (2..=4).for_each(|revision| put(&mut file, &mirror, revision, 5));
    let intact = fs::read(dir.path().join("rows")).unwrap();
    for position in "smrmir1\n".len() + KEY_ID.len()..intact.len() {
        let mut bytes = intact.clone();
        bytes[position] ^= 0x40;
        fs::write(dir.path().join("rows"), bytes).unwrap();
        let loaded = Mirror::new(1);
        assert_eq!(
            (file.load(&loaded), loaded.rows()),
            (None, Mirror::new(1).rows()),
            "{position}"
        );
    }
}
