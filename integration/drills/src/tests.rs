//! Tests of the generator, and the drills that CI runs.

use crate::{Sequence, coverage::Coverage};

#[test]
fn the_default_seeds_cover_every_pair_and_combination() {
    let mut coverage = Coverage::default();
    (1..=300).for_each(|seed| coverage.add(&Sequence::generate(seed)));
    assert!(coverage.missing().iter().all(|(.., missing)| missing.is_empty()), "{coverage}");
}

#[test]
fn every_generated_sequence_is_valid_and_can_be_read_back() {
    for seed in (1..300).chain([u64::MAX]) {
        let sequence = Sequence::generate(seed);
        let read: Sequence = sequence.to_string().parse().unwrap();
        assert_eq!(Sequence { seed: Some(seed), ..read }, sequence);
    }
}

#[test]
fn shrinking_ends_with_the_steps_that_cause_a_fault() {
    let mut sequence: Sequence =
        "shop=stack:web,database blog=compose:cache; drain n2; release shop/web; \
        rename blog/cache; scale shop/web during reboot; rollback shop/web"
            .parse()
            .unwrap();
    let has = |it: &Sequence, name: &str| it.steps.iter().any(|step| step.operation.name == name);
    while let Some(next) =
        sequence.simpler().into_iter().find(|it| has(it, "release") && has(it, "scale"))
    {
        assert!(next.size() < sequence.size());
        sequence = next;
    }
    assert_eq!(
        sequence.to_string(),
        "shop=stack:web; release shop/web n1 v0; scale shop/web n1 v0"
    );
}

#[test]
fn a_sequence_that_cannot_run_is_refused_with_the_reason() {
    for (text, reason) in [
        ("shop=swarm:web", "no way `swarm`; there are definitions, "),
        ("shop=run:web", "`shop=run:web` cannot be deployed"),
        ("shop=stack:web; scale shop/cache", "no project has the service"),
        ("shop=stack:cache; scale shop/cache", "does not apply to"),
        ("shop=stack:web; rollback shop/web during drain", "cannot overlap"),
        ("shop=stack:web; drain; upgrade", "must be the first step"),
    ] {
        let error = text.parse::<Sequence>().unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
}
