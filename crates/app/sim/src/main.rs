//! Simulates many seeds; `cargo xtask sim` runs it.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool prints to the terminal"
)]

use std::{process::ExitCode, time::Instant};

use smr_sim::{Bug, Options, Report, random_releases, run};

const HELP: &str = "\
smr-sim [--seeds N] [--steps M] [--seed S] [--nodes K] [--trace] [--calm] [--kept] [--data] [--releases] [--bug NAME]

Simulates seeds 0 to N-1 (or from S on) for M steps each; stops at the first failure and prints its trace.
--trace prints the full trace of one seed. --bug injects a known bug.";

struct Arguments {
    first: u64,
    seeds: u64,
    options: Options,
    simulate: fn(Options) -> Report,
}

fn parse() -> Option<Arguments> {
    let mut arguments = Arguments {
        first: 0,
        seeds: 0,
        simulate: run,
        options: Options { steps: 2000, ..Options::default() },
    };
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "--seeds" => arguments.seeds = words.next()?.parse().ok()?,
            "--steps" => arguments.options.steps = words.next()?.parse().ok()?,
            "--seed" => arguments.first = words.next()?.parse().ok()?,
            "--nodes" => arguments.options.nodes = Some(words.next()?.parse().ok()?),
            "--trace" => arguments.options.trace = true,
            "--kept" => arguments.options.kept = true,
            "--data" => arguments.options.data = true,
            "--releases" => arguments.simulate = random_releases,
            "--calm" => arguments.options.calm = true,
            "--bug" => {
                let name = words.next()?;
                let all = Bug::ALL.into_iter();
                arguments.options.bug = Some(all.into_iter().find(|it| format!("{it:?}") == name)?);
            }
            _ => return None,
        }
    }
    arguments.seeds = arguments.seeds.max(1);
    Some(arguments)
}

fn main() -> ExitCode {
    let Some(Arguments { first, seeds, options, simulate }) = parse() else {
        eprintln!("{HELP}");
        return ExitCode::from(2);
    };
    let started = Instant::now();
    let (mut events, mut millis, mut acknowledged, mut operations) = (0, 0, 0, 0);
    let (mut served, mut excused) = (0, 0);
    for (done, seed) in (1..).zip(first..first + seeds) {
        let report = simulate(Options { seed, ..options.clone() });
        let of_seed = Options { seed, ..options.clone() };
        if let Err(failure) = smr_sim::restricted_workers(&of_seed)
            .and(smr_sim::lost_manager(&of_seed))
            .and(smr_sim::scheduled_job(&of_seed))
            .and(smr_sim::members(&of_seed))
        {
            println!("seed {seed}, workers, jobs and members: {failure}");
            return ExitCode::FAILURE;
        }
        events += report.events;
        millis += report.millis;
        acknowledged += report.acknowledged;
        operations += report.operations;
        served += report.connections.served;
        excused += report.connections.excused;
        if options.trace || report.failure.is_some() {
            println!("{}", report.story);
        }
        if let Some(failure) = report.failure {
            println!(
                "\nseed {seed} fails at step {}: {failure}\nto reproduce, repeat the command with --seed {seed} --seeds 1 --trace",
                report.steps
            );
            return ExitCode::FAILURE;
        }
        if done % 50 == 0 || done == seeds {
            let seconds = started.elapsed().as_secs_f64();
            println!(
                "{done} of {seeds} seeds passed: {events} events, {:.0} h simulated in \
                 {seconds:.0} s, {acknowledged} acknowledged writes, {operations} linearizable \
                 reads and writes, {served} connections served and {excused} lost to faults",
                millis as f64 / 3_600_000.0
            );
        }
    }
    ExitCode::SUCCESS
}
