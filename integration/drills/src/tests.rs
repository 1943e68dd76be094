//! Tests of the generator, and the drills that CI runs.

use smr_integration::Lab;

use crate::{Campaign, Engines, Sequence, coverage::Coverage};

/// Returns a campaign that leaves CPU time for other tests, or `None` if this machine cannot run one.
fn campaign(engines: Engines) -> Option<Campaign> {
    let campaign = || Campaign { shrinks: false, jobs: 3, ..Campaign::new(engines).unwrap() };
    Lab::is_supported(&["nft", "git", "docker-registry"]).then(campaign)
}

fn parse(texts: &[&str]) -> Vec<Sequence> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

#[test]
fn the_default_seeds_cover_every_pair_and_combination() {
    let mut coverage = Coverage::default();
    (1..=crate::DEFAULT_SEEDS).for_each(|seed| coverage.add(&Sequence::generate(seed)));
    assert!(coverage.missing().iter().all(|(.., missing)| missing.is_empty()), "{coverage}");
}

#[test]
fn every_generated_sequence_is_valid_and_can_be_read_back() {
    for seed in (1..300).chain([u64::MAX]) {
        let sequence = Sequence::generate_with_data(seed);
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

#[test]
fn a_short_drill_passes_in_memory() {
    let Some(campaign) = campaign(Engines::Memory) else { return };
    campaign.run(&parse(&["shop=stack:database; crashing-release shop/database"])).unwrap();
}

/// The shrunk sequences of faults that drills have found.
const FOUND: &[&str] = &[
    // A drain moved a release whose image did not exist, and never ended.
    "two-servers no-update no-replicas shop=compose:web; unpullable-release shop/web; drain n1; drain n2",
    // A replica that restarted took a release whose image did not exist, and a drain waited for it.
    "two-servers no-update shop=compose:web; unpullable-release shop/web; restart-engine n2; drain n2",
    // After a failed release was reverted, new replicas ran another image than the old one.
    "two-servers no-update no-replicas shop=gitops:web; moved-tag shop/web; crashing-release shop/web; join n3; scale shop/web",
    // `gitops sync --wait` exited with 0 after a rollback.
    "shop=gitops:web; unpullable-release shop/web",
    // `remove --wait` did not wait for the objects of a repository.
    "shop=gitops:database; reapply shop/database",
    // `docker stack deploy` returned after the first task of a global service.
    "shop=stack:agent; release shop/agent; release shop/agent",
    // `docker service update` brought back the config of a release that was rolled back.
    "shop=stack:web; unpullable-release shop/web; restart shop/web",
    // A failed release returned to the one that the user had just rolled back.
    "shop=stack:web; rollback shop/web; unpullable-release shop/web",
    // `--wait` waited for the rollout of a config to an orphan that it had removed.
    "shop=compose:database; unhealthy-release shop/database; rename shop/database",
    // A restricted worker could not give up the volume of a removed service's image.
    "workers shop=stack:cache; rename shop/cache",
    // A release that ran only on restricted workers had no digest.
    "workers shop=compose:web; drain n1; moved-tag shop/web; partition n2",
    // The only voter kept its vote through a drain, and a failed release followed that.
    "two-servers laptop shared-network no-update no-replicas shop=compose:web; unhealthy-release shop/web; reboot n1",
    // A drain waited for the failed replica on another node.
    "no-update shop=compose:web; unhealthy-release shop/web; drain n2",
    // A rollback was undone, because a drain took it to a node that had yet to create its network.
    "two-servers shared-network shop=stack:worker; rollback shop/worker; drain n1",
];

/// Returns generated sequences that need no binary of a release.
fn generated(count: usize, generate: fn(u64) -> Sequence) -> Vec<Sequence> {
    let sequences = (smr_testkit::seed()..).map(generate);
    sequences.filter(|sequence| sequence.release().is_none()).take(count).collect()
}

#[test]
fn faults_that_were_found_stay_fixed() {
    let Some(campaign) = campaign(Engines::Memory) else { return };
    campaign.run(&parse(FOUND)).unwrap();
}

#[test]
fn accidents_pass_on_real_hosts() {
    let Some(campaign) = campaign(Engines::Real) else { return };
    campaign
        .run(&parse(&[
            "shop=compose:database; unmount shop/database; prune shop/database; wipe shop/database",
        ]))
        .unwrap();
}

#[test]
fn builds_outlast_the_loss_of_their_node() {
    let Some(campaign) = campaign(Engines::Real) else { return };
    campaign
        .run(&parse(&[
            "shop=compose:web; ship shop/web; power-cut n2; drain n1; ship shop/web n3 v1",
        ]))
        .unwrap();
}

/// A server that dies inside its container, one that answers 500, one that hangs, and a blocked overlay.
const OUTAGES: [&str; 4] = [
    "two-servers shop=definitions:cache; outage shop/cache v0",
    "two-servers shop=definitions:cache; outage shop/cache v1",
    "two-servers shop=definitions:cache; outage shop/cache v2",
    "workers shop=definitions:cache; outage shop/cache v3",
];

#[test]
fn outages_are_reported_and_routine_is_not() {
    let Some(campaign) = campaign(Engines::Real) else { return };
    let mut sequences = parse(&["two-servers shop=definitions:cache; calm shop/cache"]);
    sequences.extend(parse(&OUTAGES));
    Campaign { jobs: 5, ..campaign }.run(&sequences).unwrap();
}

#[test]
fn generated_sequences_pass_in_memory() {
    let Some(campaign) = campaign(Engines::Memory) else { return };
    campaign.run(&generated(smr_testkit::size(6, 24), Sequence::generate)).unwrap();
}

#[test]
fn a_stack_behaves_as_on_swarm() {
    let Some(campaign) = campaign(Engines::Swarm) else { return };
    campaign.run(&generated(smr_testkit::size(1, 2), Sequence::generate_for_swarm)).unwrap();
}

#[test]
fn generated_sequences_pass_on_real_hosts() {
    let Some(campaign) = campaign(Engines::Real) else { return };
    campaign.run(&generated(smr_testkit::size(1, 2), Sequence::generate_with_data)).unwrap();
}

mod from_7f7816c {
    use super::*;

    #[test]
    fn a_guarded_route_never_answers_a_stranger() {
        let Some(campaign) = campaign(Engines::Real) else { return };
        campaign
            .run(&parse(&[
                "shop=compose:cache; upgrade n1; guard shop/cache; drain n1; restart-smr n3",
            ]))
            .unwrap();
    }

    #[test]
    fn a_generated_sequence_passes_after_an_upgrade() {
        let Some(campaign) = campaign(Engines::Memory) else { return };
        let upgrades = |sequence: &Sequence| sequence.release().is_some();
        let sequence =
            (smr_testkit::seed()..).take(1000).map(Sequence::generate).find(upgrades).unwrap();
        campaign.run(&[sequence]).unwrap();
    }
}

mod from_5864003 {
    use super::*;
    use crate::judge::Rule;

    #[test]
    fn the_judge_finds_unreported_outages_and_false_alarms() {
        let Some(mut campaign) = campaign(Engines::Real) else { return };
        campaign.binary = smr_integration::released_binary("5864003").unwrap();
        let calm = "two-servers shop=definitions:cache; calm shop/cache";

        let results = campaign.run_all(&parse(&[OUTAGES[0], OUTAGES[3], calm]), true);
        let rules: Vec<_> = results.iter().map(|it| it.as_ref().err()?.rule()).collect();
        assert_eq!(rules, [Rule::Unnoticed, Rule::Unnoticed, Rule::FalseAlarm].map(Some));
    }
}

mod from_198f035 {
    use super::*;
    use crate::judge::Rule;

    #[test]
    fn the_judge_finds_known_faults() {
        let Some(mut campaign) = campaign(Engines::Memory) else { return };
        campaign.binary = smr_integration::released_binary("198f035").unwrap();
        let sequences = parse(&[
            "shop=compose:database; rename shop/database",
            // Not a Compose project: that release can time out waiting for a removed network.
            "shop=definitions:cache; reapply shop/cache",
            "shop=stack:web; staging shop/web",
        ]);
        let results = campaign.run_all(&sequences, true);
        let rules: Vec<_> = results.iter().map(|it| it.as_ref().err()?.rule()).collect();
        assert_eq!(rules, [Rule::TwoWriters, Rule::LostRows, Rule::MixedRelease].map(Some));
    }
}
