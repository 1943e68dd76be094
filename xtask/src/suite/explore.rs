//! `cargo xtask explore`: runs generated tests with new seeds and at full size, for a given time.

use std::{
    fs,
    hash::{BuildHasher as _, RandomState},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use super::{Run, Suite, build_with_lab, groups, prepare};
use crate::{options, paths::root, tidy::rust_files};

/// All tests at full size take an hour or more, so a round runs only one of this many parts.
const PARTS: u64 = 12;

/// More tests per core than it can serve. The stalls that this causes have found real faults.
const OVERLOAD: usize = 4;

/// Runs rounds until one fails or the time has passed.
pub(crate) fn explore(words: &[&str]) -> Result<()> {
    let [minutes, seed, only] = options::parse(words, ["--minutes", "--seed", "--only"])?;
    let number = |text: Option<String>, default: u32| {
        text.map_or(Ok(default), |text| {
            text.parse().with_context(|| format!("`{text}` is not a number"))
        })
    };
    let time = Duration::from_mins(number(minutes, 30)?.into());
    let first_seed = number(seed, RandomState::new().hash_one(()) as u32 >> 2)?;
    let filter = only.as_deref().map_or_else(generated_tests, |name| groups::named(&[name]));
    let parts = if only.is_some() { 1 } else { PARTS };

    let mut suite = Suite::start();
    let Some((runner, lab)) = build_with_lab(&mut suite, prepare) else { return suite.end() };
    let start = Instant::now();
    // Tests count up from their seed. The step is a prime, so the parts take turns.
    for seed in (u64::from(first_seed)..).step_by(100_003) {
        let variables = &[
            ("SMR_SIZE", "full".to_owned()),
            ("SMR_SEED", seed.to_string()),
            ("PROPTEST_RNG_SEED", seed.to_string()),
        ];
        let arguments = &["--partition", &format!("hash:{}/{parts}", seed % parts + 1)];
        let run = Run {
            profile: "explore",
            filter: &filter,
            lab: Some(&lab),
            variables,
            arguments,
            may_skip: false,
            slots_per_core: OVERLOAD,
        };
        let what = format!("seed {seed}");
        let results = runner.first_attempt(&mut suite, &what, &run);
        if !results.is_some_and(|results| suite.add(&what, results)) {
            suite.note(format!(
                "to repeat: cargo xtask explore --minutes 0 --seed {seed} --only TEST"
            ));
            break;
        }
        if start.elapsed() >= time {
            break;
        }
    }
    suite.end()
}

/// Returns a filter for the tests of all crates, and those on real hosts whose file takes a seed or a size.
fn generated_tests() -> String {
    let folder = root().join("integration/tests");
    let mut filter = "not package(smr-integration)".to_owned();
    for file in rust_files(&folder) {
        let source = fs::read_to_string(&file).unwrap_or_default();
        if source.contains("smr_testkit") && (source.contains("size(") || source.contains("seed()"))
        {
            let module = file.strip_prefix(&folder).unwrap_or(&file).with_extension("");
            filter += &format!(" | test(#{}::*)", module.to_string_lossy().replace('/', "::"));
        }
    }
    filter
}

#[cfg(test)]
mod tests {
    #[test]
    fn files_with_a_size_are_explored_and_others_are_not() {
        let filter = super::generated_tests();
        assert!(
            filter.contains("test(#etcd::same::*)") && !filter.contains("#access::"),
            "{filter}"
        );
    }
}
