//! The program behind `cargo xtask drills`.

#![expect(clippy::print_stderr, reason = "a command-line tool prints to the terminal")]

use std::{env, process::ExitCode};

use anyhow::{Context as _, Result, bail};
use smr_drills::{Campaign, Engines, Sequence};

const USAGE: &str = "usage: drills [--real] [--seed FIRST] [--seeds COUNT] [--jobs COUNT] [--no-shrink] [SEQUENCE...]";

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
    let is_real = env::args().any(|word| word == "--real");
    let mut campaign = Campaign::new(if is_real { Engines::Real } else { Engines::Memory })?;
    let (mut first, mut count, mut given) = (1, if is_real { 15 } else { 300 }, Vec::new());
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        let mut number = || {
            let number = words.next().and_then(|it| it.parse::<u32>().ok()).filter(|it| *it > 0);
            number.with_context(|| format!("`{word}` needs a number from 1"))
        };
        match word.as_str() {
            "--real" => {}
            "--seed" => first = u64::from(number()?),
            "--seeds" => count = u64::from(number()?),
            "--jobs" => campaign.jobs = number()? as usize,
            "--no-shrink" => campaign.shrinks = false,
            option if option.starts_with('-') => bail!("no option `{option}`\n{USAGE}"),
            text => given.push(text.parse()?),
        }
    }
    if given.is_empty() {
        given = (first..first + count).map(Sequence::generate).collect();
    }
    campaign.run(&given)
}
