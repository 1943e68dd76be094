//! Checks that a few seeds pass, that a seed replays identically, and that each injected bug is
//! caught by its intended check. For thousands of seeds, run `cargo xtask sim --seeds 2000 --steps
//! 2000`.

use smr_sim::{
    Bug, Check, DataCounts, Interruption, Operation, Options, Report, interrupted, lost_link,
    lost_links, power_cut, run, stale_read,
};

#[track_caller]
fn holds(report: Report) {
    if let Some(failure) = report.failure {
        panic!("{}\n\nseed {}, step {}: {failure}", report.story, report.seed, report.steps);
    }
    assert!(report.acknowledged > 0 && report.operations > 0, "nothing happened: {report:?}");
}

/// Asserts that this check fails for at least one of the seeds.
#[track_caller]
fn finds(bug: Bug, check: Check, options: &Options, seeds: u64) {
    let of = |seed| {
        let report = run(Options { seed, bug: Some(bug), ..options.clone() });
        report.failure.map(|failure| failure.check)
    };
    let mut found = Vec::new();
    for seed in 0..seeds {
        found.push(of(seed));
        if found.last() == Some(&Some(check)) {
            return;
        }
    }
    panic!("{bug:?} is not found by {check:?}: {found:?}");
}

/// Returns these seeds, or as many new ones for `cargo xtask explore`.
fn seeds(fixed: std::ops::Range<u64>) -> impl Iterator<Item = u64> {
    fixed.map(|seed| (seed + smr_testkit::seed()).saturating_sub(1))
}

fn trouble(nodes: u64, steps: u64) -> Options {
    Options { nodes: Some(nodes), steps, ..Options::default() }
}

fn calm(nodes: u64, steps: u64) -> Options {
    Options { calm: true, ..trouble(nodes, steps) }
}

/// Asserts that all runs pass, and that clients reached replicas on other nodes in both ways.
#[track_caller]
fn hold_with_clients(reports: impl Iterator<Item = Report>) {
    let (mut by_port, mut by_route, mut draining) = (0, 0, 0);
    for report in reports {
        by_port += report.connections.forwarded_by_port;
        by_route += report.connections.forwarded_by_route;
        draining += report.connections.served_while_draining;
        holds(report);
    }
    assert!(by_port > 0 && by_route > 0, "{by_port} by port, {by_route} by route");
    assert!(draining > 0, "no client arrived during a drain");
}

#[test]
fn clusters_keep_their_invariants() {
    hold_with_clients(
        seeds(0..20).map(|seed| run(Options { seed, steps: 300, ..Options::default() })),
    );
}

#[test]
fn clusters_without_faults_reach_the_desired_state() {
    let options = |seed| Options { seed, steps: 200, calm: true, ..Options::default() };
    hold_with_clients(seeds(100..106).map(options).map(run));
}

#[test]
fn clusters_with_kept_containers_keep_their_invariants() {
    let options = |seed| Options { seed, steps: 300, kept: true, ..Options::default() };
    seeds(200..212).map(options).map(run).for_each(holds);
}

#[test]
fn a_seed_replays_exactly() {
    let options = || Options { seed: 7, steps: 150, trace: true, ..Options::default() };
    let (one, other) = (run(options()), run(options()));
    assert_eq!((one.events, one.digest, one.millis), (other.events, other.digest, other.millis));
    assert_eq!(one.story, other.story);
}

/// Tries several seeds, because the number of unsynced records lost is random.
#[test]
fn acknowledging_before_the_sync_is_caught() {
    let of = |seed, bug| power_cut(Options { seed, bug, ..Options::default() });
    (0..4).for_each(|seed| holds(of(seed, None)));
    let found = (0..20).any(|seed| {
        let failure = of(seed, Some(Bug::SkipSync)).failure;
        failure.is_some_and(|failure| failure.check == Check::LeaderCompleteness)
    });
    assert!(found, "no committed entry is missed");
}

#[test]
fn accepting_mismatched_log_entries_is_caught() {
    finds(Bug::NoLogMatching, Check::CommittedStays, &trouble(3, 300), 60);
}

/// The same scenario passes without the bug.
#[test]
fn reading_without_a_quorum_is_caught() {
    holds(stale_read(Options::default()));
    let wrong = stale_read(Options { bug: Some(Bug::ReadWithoutQuorum), ..Options::default() });
    assert_eq!(wrong.failure.map(|it| it.check), Some(Check::Linearizable), "{}", wrong.story);
}

/// The same scenario passes without the bug.
#[test]
fn keeping_leadership_without_a_link_is_caught() {
    let of = |seed, bug| lost_link(Options { seed, bug, ..Options::default() });
    (0..10).for_each(|seed| holds(of(seed, None)));
    let wrong = of(0, Some(Bug::KeepLead));
    assert_eq!(wrong.failure.map(|it| it.check), Some(Check::LeaderReachesAll), "{}", wrong.story);
}

#[test]
fn starting_empty_despite_an_existing_volume_is_caught() {
    finds(Bug::HideVolumes, Check::CountersContinue, &calm(3, 200), 40);
}

/// The same scenario passes without the bug.
#[test]
fn transferring_leadership_to_a_node_that_reaches_no_more_is_caught() {
    let of = |seed, bug| lost_links(Options { seed, bug, ..Options::default() });
    (0..10).for_each(|seed| holds(of(seed, None)));
    let wrong = of(0, Some(Bug::AnyRival));
    assert_eq!(wrong.failure.map(|it| it.check), Some(Check::StableLeadership), "{}", wrong.story);
}

#[test]
fn writing_after_the_term_is_caught() {
    finds(Bug::NoFence, Check::LeaderAssigns, &trouble(3, 300), 40);
}

#[test]
fn deciding_on_a_stale_view_is_caught() {
    finds(Bug::StaleView, Check::SchedulableNodesOnly, &trouble(3, 300), 20);
}

#[test]
fn running_a_replica_assigned_elsewhere_is_caught() {
    finds(Bug::IgnoreMove, Check::NothingElseRuns, &calm(3, 150), 60);
}

#[test]
fn missing_a_change_is_caught() {
    finds(Bug::LostWatch, Check::DesiredReplicasRun, &calm(3, 150), 20);
}

#[test]
fn starting_before_the_other_stopped_is_caught() {
    finds(Bug::NoWait, Check::StopFirst, &calm(3, 200), 20);
}

#[test]
fn touching_unmanaged_containers_is_caught() {
    finds(Bug::ForgetOwnership, Check::ForeignUntouched, &calm(2, 50), 5);
}

#[test]
fn stopping_a_container_that_nodes_still_route_to_is_caught() {
    finds(Bug::StopAtOnce, Check::RoutesOnlyToReady, &calm(3, 150), 5);
}

#[test]
fn routing_to_a_container_before_it_is_ready_is_caught() {
    finds(Bug::ServeUnready, Check::RoutesOnlyToReady, &calm(3, 150), 10);
}

#[test]
fn dropping_forwarded_clients_before_the_barrier_is_caught() {
    finds(Bug::SkipDrain, Check::IngressAnswers, &calm(3, 150), 10);
}

#[test]
fn stopping_a_container_before_ports_and_routes_are_updated_is_caught() {
    finds(Bug::ConfirmEarly, Check::IngressAvoidsStopping, &calm(3, 150), 10);
}

#[test]
fn leaving_data_behind_is_caught() {
    finds(Bug::LeaveData, Check::DataStays, &calm(3, 400), 40);
}

#[test]
fn restricted_workers_keep_their_invariants() {
    for seed in 0..40 {
        let options = Options { seed, steps: 600, ..Options::default() };
        let checked =
            smr_sim::restricted_workers(&options).unwrap_or_else(|it| panic!("seed {seed}: {it}"));
        assert!(checked > 30, "seed {seed}: only {checked} frames and writes");
        assert_eq!(smr_sim::lost_manager(&options).map(|down| down.len()), Ok(1), "seed {seed}");
    }
}

#[test]
fn each_bug_around_restricted_workers_is_caught() {
    for (bug, check) in [
        (Bug::KeepLeftRows, Check::MirrorIsView),
        (Bug::SendAllSecrets, Check::SecretsWhereUsed),
        (Bug::TrustWorkers, Check::WorkerWritesOwn),
        (Bug::HideOtherVolumes, Check::VolumesStayInView),
        (Bug::TrustSummaries, Check::WorkersStayReady),
    ] {
        let found = |seed| {
            let options = Options { seed, steps: 600, bug: Some(bug), ..Options::default() };
            smr_sim::restricted_workers(&options).and(smr_sim::lost_manager(&options)).err()
        };
        assert_eq!((0..10).find_map(found).map(|it| it.check), Some(check), "{bug:?}");
    }
}

#[test]
fn a_database_keeps_its_writes_through_moves_failovers_and_restores() {
    let mut total = [0; 4];
    for seed in seeds(300..306) {
        let report = run(Options { seed, data: true, ..trouble(3 + seed % 2, 600) });
        let DataCounts { moves, updates, failovers, restores } = report.data;
        total =
            std::array::from_fn(|kind| total[kind] + [moves, updates, failovers, restores][kind]);
        holds(report);
    }
    assert!(!total.contains(&0), "moves, updates, failovers and restores: {total:?}");
}

/// Crashes after each part of each command. Returns what has happened in each of those runs.
fn crash_everywhere(operation: Operation, interruptions: &[Interruption]) -> Vec<DataCounts> {
    let mut counts = Vec::new();
    for &interruption in interruptions {
        for (parts, seed) in seeds(0..100).enumerate() {
            let options = Options { seed, ..Options::default() };
            let (report, was_interrupted) = interrupted(options, operation, parts, interruption);
            if let Some(failure) = report.failure {
                panic!(
                    "{}\n\nseed {seed}, {interruption:?} after {parts} parts: {failure}",
                    report.story
                );
            }
            if !was_interrupted {
                break;
            }
            counts.push(report.data);
        }
    }
    counts
}

#[test]
fn a_move_survives_a_crash_after_every_command() {
    let counts = crash_everywhere(Operation::Move, &Interruption::ALL);
    assert!(
        counts.iter().any(|it| it.moves == 0) && counts.iter().any(|it| it.moves == 1),
        "{counts:?}"
    );
}

#[test]
fn a_standby_survives_a_crash_after_every_command() {
    let counts = crash_everywhere(Operation::StandbyUpdate, &Interruption::ALL);
    assert!(counts.iter().filter(|it| it.failovers == 1).count() > 20, "{counts:?}");
}

#[test]
fn a_restore_survives_a_crash_after_every_command() {
    let counts =
        crash_everywhere(Operation::Restore, &[Interruption::Kill, Interruption::PowerCut]);
    assert!(
        counts.iter().any(|it| it.restores == 0) && counts.iter().any(|it| it.restores > 0),
        "{counts:?}"
    );
}

#[test]
fn no_accident_during_an_update_reaches_the_standby() {
    for (offset, accident) in smr_sim::Accident::ALL.into_iter().enumerate() {
        // An update has 20 parts.
        let moments = seeds(0..20).enumerate().skip(smr_testkit::size(offset % 3, 0));
        for (parts, seed) in moments.step_by(smr_testkit::size(3, 1)) {
            let report = smr_sim::accident(Options { seed, ..Options::default() }, accident, parts);
            if let Some(failure) = report.failure {
                panic!(
                    "{}\n\nseed {seed}, {accident:?} after {parts} parts: {failure}",
                    report.story
                );
            }
        }
    }
}

#[test]
fn a_due_time_runs_once_and_running_it_twice_is_caught() {
    let of = |seed, bug| {
        smr_sim::scheduled_job(&Options { seed, steps: 2000, bug, ..Options::default() })
    };
    (0..20).for_each(|seed| assert!(of(seed, None).unwrap() > 30));
    assert_eq!(
        (0..10).find_map(|seed| of(seed, Some(Bug::RunTwice)).err()).map(|it| it.check),
        Some(Check::RunOnce)
    );
}

#[track_caller]
fn releases_hold(report: &Report) {
    if let Some(failure) = &report.failure {
        panic!("{}\n\nseed {}: {failure}", report.story, report.seed);
    }
}

#[test]
fn concurrent_applies_end_as_some_order_and_no_code_starts_before_its_step() {
    for seed in seeds(0..8) {
        releases_hold(&smr_sim::random_releases(Options {
            seed,
            steps: 500,
            ..Options::default()
        }));
    }
}

#[test]
fn a_release_survives_a_crash_of_the_leader_after_every_commit() {
    let options = Options { seed: smr_testkit::seed(), ..Options::default() };

    for commits in 1.. {
        let (report, was_interrupted) = smr_sim::interrupted_releases(options.clone(), commits);
        releases_hold(&report);

        if !was_interrupted {
            assert!(commits > 30, "the releases took only {commits} commits");
            break;
        }
    }
}

#[test]
fn a_crash_after_any_command_of_a_project_leaves_nothing_paused_and_no_mixture_running() {
    use smr_sim::{ProjectCrash, ProjectOperation, project_operation};

    for operation in [ProjectOperation::Backup, ProjectOperation::Restore] {
        for slow in 0..3 {
            let run = |crash| {
                project_operation(operation, slow, crash)
                    .unwrap_or_else(|failure| panic!("{operation:?}, {slow}, {crash:?}: {failure}"))
            };
            let commands = run(None);
            assert!(commands > 20, "{operation:?} has only {commands} commands");
            for after in 1..=commands {
                run(Some((after, ProjectCrash::Kill)));
                run(Some((after, ProjectCrash::PowerCut)));
            }
        }
    }
}

#[test]
fn a_take_over_survives_two_mishaps_after_any_commands() {
    use smr_sim::{
        Mishap::{CutOff, Error, Kill, PowerCut},
        TakeOverRunner::{Local, Remote},
    };
    use smr_wire::TakeOverPhase::{Done, Undone};

    for (runner, becomes_ready, calm_end) in
        [(Local, true, Done), (Local, false, Undone), (Remote, true, Done), (Remote, false, Undone)]
    {
        let run = |mishaps: &[_]| {
            smr_sim::take_over(runner, becomes_ready, mishaps)
                .unwrap_or_else(|failure| panic!("{runner:?}, {mishaps:?}: {failure}"))
        };
        let (end, steps) = run(&[]);
        assert_eq!(end, calm_end);

        let all = |steps| {
            (0..steps).flat_map(|step| [Kill, PowerCut, Error, CutOff].map(|mishap| (step, mishap)))
        };
        let mut ends = Vec::new();
        for first in all(steps) {
            let (_, steps) = run(&[first]);
            ends.extend(
                all(steps)
                    .filter(|second| second.0 > first.0)
                    .map(|second| run(&[first, second]).0),
            );
        }
        assert!(ends.contains(&calm_end) && ends.contains(&Undone), "{ends:?}");
    }
}

#[test]
fn members_stop_in_turn_and_never_block_their_repair_or_removal() {
    let run = |seed| {
        smr_sim::members(&Options { seed, steps: 1000, ..Options::default() })
            .unwrap_or_else(|failure| panic!("seed {seed}: {failure}"))
    };
    let runs: Vec<_> = seeds(0..smr_testkit::size(30, 1000)).map(run).collect();

    let total = |count: fn(&smr_sim::MemberStops) -> u32| runs.iter().map(count).sum::<u32>();
    let totals = [
        total(|it| it.rollouts),
        total(|it| it.drains),
        total(|it| it.moves),
        total(|it| it.restarts),
        total(|it| it.rebalancing),
    ];
    assert!(!totals.contains(&0), "something never stopped a member: {totals:?}");
}

#[test]
fn without_the_rule_two_members_are_stopped_at_once() {
    for seed in 0..10 {
        let options =
            Options { seed, steps: 1000, bug: Some(Bug::IgnoreMembers), ..Options::default() };
        let failure = smr_sim::members(&options).unwrap_err();
        assert_eq!(failure.check, Check::MembersInTurn, "seed {seed}");
    }
}
