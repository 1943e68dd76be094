//! Compares generated projects with both Compose versions.

use smr_integration::compose::Version;

use super::{compare_text, generator::projects, require};

/// Number of projects per Compose run, since starting it costs as much as reading dozens.
const BATCH: u64 = 40;

fn compare_with(version: Version) {
    let Some(program) = require(version) else { return };
    let first = smr_testkit::seed();
    let end = first + smr_testkit::size(100, 1000);
    for start in (first..end).step_by(BATCH as usize) {
        let seeds = start..end.min(start + BATCH);
        let found = compare_text(&program, &projects(seeds.clone(), version));
        if found.is_empty() {
            continue;
        }
        for seed in seeds.clone() {
            let text = projects(seed..seed + 1, version);
            let found = compare_text(&program, &text).join("\n");
            assert!(found.is_empty(), "SMR_SEED={seed}\n{text}\nCompose says:\n{found}");
        }
        panic!("of the seeds {seeds:?} together Compose says:\n{}", found.join("\n"));
    }
}

#[test]
fn projects_are_read_as_by_the_older_compose() {
    compare_with(Version::Older);
}

#[test]
fn projects_are_read_as_by_the_newer_compose() {
    compare_with(Version::Newer);
}
