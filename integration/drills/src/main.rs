//! The program behind `cargo xtask drills`.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool prints to the terminal"
)]

use std::{env, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result, bail};
use smr_drills::{Campaign, Engines, Sequence};

const USAGE: &str = "usage: drills [--real|--swarm] [--seed FIRST] [--seeds COUNT] [--jobs COUNT] [--soak MINUTES] [--no-shrink] [--list] [SEED|SEQUENCE...]";

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let has = |option: &str| env::args().any(|word| word == option);
    let (engines, mut count) = match (has("--real"), has("--swarm")) {
        (_, true) => (Engines::Swarm, 5),
        (true, _) => (Engines::Real, 15),
        _ => (Engines::Memory, smr_drills::DEFAULT_SEEDS),
    };
    let (mut campaign, mut first, mut given) = (Campaign::new(engines)?, 1, Vec::new());
    let generate = match engines {
        Engines::Memory => Sequence::generate,
        Engines::Real => Sequence::generate_with_data,
        Engines::Swarm => Sequence::generate_for_swarm,
    };
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        let mut number = || {
            let number = words.next().and_then(|it| it.parse::<u32>().ok()).filter(|it| *it > 0);
            number.with_context(|| format!("`{word}` needs a number from 1"))
        };
        match word.as_str() {
            "--real" | "--swarm" | "--list" => {}
            "--seed" => first = u64::from(number()?),
            "--seeds" => count = u64::from(number()?),
            "--jobs" => campaign.jobs = number()? as usize,
            "--soak" => campaign.soak = Some(Duration::from_mins(number()?.into())),
            "--no-shrink" => campaign.shrinks = false,
            option if option.starts_with('-') => bail!("no option `{option}`\n{USAGE}"),
            text => given.push(text.parse().map(generate).or_else(|_| text.parse())?),
        }
    }
    if campaign.soak.is_some() {
        campaign.shrinks = false;
        given.extend(given.is_empty().then(|| Sequence::for_soak(first)));
    }
    if given.is_empty() {
        given = (first..first + count).map(generate).collect();
    }
    if has("--list") {
        for sequence in &given {
            println!("{}: {sequence}", sequence.name());
        }
        return Ok(());
    }
    campaign.run(&given)
}
