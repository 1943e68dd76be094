//! Runs many sequences side by side, shrinks those that fail, and prints the result.

use std::{
    env, fs,
    path::PathBuf,
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use smr_integration::smr_binary;

use crate::{
    coverage::Coverage,
    hosts::Engines,
    run::{Failure, run},
    sequence::Sequence,
};

/// Shrinking takes minutes, so only this many failures are shrunk.
const MAX_SHRUNK: usize = 3;

/// The settings for running sequences.
#[derive(Debug, Clone)]
pub struct Campaign {
    pub(crate) engines: Engines,
    /// The binary under test.
    pub(crate) binary: PathBuf,
    /// How many sequences run at a time.
    pub jobs: usize,
    /// Whether a sequence that fails is shrunk.
    pub shrinks: bool,
    /// Duration of a soak test: random steps after the sequence, while `n1` is checked for resource leaks.
    pub soak: Option<Duration>,
}

impl Campaign {
    /// Creates a campaign that keeps this machine busy.
    pub fn new(engines: Engines) -> Result<Self> {
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let jobs = if engines == Engines::Memory { cpus * 3 } else { cpus };
        Ok(Self { engines, binary: smr_binary()?, jobs, shrinks: true, soak: None })
    }

    /// Runs the sequences, and fails if any of them does.
    pub fn run(&self, sequences: &[Sequence]) -> Result<()> {
        let (started, mut coverage, mut failed) = (Instant::now(), Coverage::default(), Vec::new());
        for (sequence, result) in sequences.iter().zip(self.run_all(sequences, true)) {
            match result {
                Ok(()) => coverage.add(sequence),
                Err(failure) => failed.push((sequence, failure)),
            }
        }
        let (count, seconds) = (failed.len(), started.elapsed().as_secs());
        for (index, (sequence, failure)) in failed.into_iter().enumerate() {
            let shrinks = self.shrinks && index < MAX_SHRUNK;
            self.report(sequence, failure, shrinks)?;
        }
        println!("\n{coverage}{} passed, {count} failed, in {seconds} s", sequences.len() - count);
        ensure!(count == 0, "{count} of {} drills failed", sequences.len());
        Ok(())
    }

    pub(crate) fn run_all(&self, sequences: &[Sequence], prints: bool) -> Vec<Result<(), Failure>> {
        let (queue, results) = (Mutex::new(sequences.iter().enumerate()), Mutex::new(Vec::new()));
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        thread::scope(|scope| {
            for _ in 0..self.jobs {
                scope.spawn(|| {
                    while let Some((index, sequence)) = next() {
                        let result = self.run_one(sequence, prints);
                        results
                            .lock()
                            .unwrap_or_else(PoisonError::into_inner)
                            .push((index, result));
                    }
                });
            }
        });
        let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    fn run_one(&self, sequence: &Sequence, prints: bool) -> Result<(), Failure> {
        let (started, name) = (Instant::now(), sequence.name());
        let result = run(sequence, self, &self.logs(sequence));
        if prints {
            let outcome = result.as_ref().map_or_else(
                |it| format!("FAILED in step {}: {:#}", it.steps, it.error),
                |()| "passed".to_owned(),
            );
            println!("{name} ({} s) {outcome}", started.elapsed().as_secs());
        }
        result
    }

    fn logs(&self, sequence: &Sequence) -> PathBuf {
        let kind = format!("{:?}", self.engines).to_lowercase();
        env::temp_dir().join("smr-drills").join(format!("{kind}-{}", sequence.name()))
    }

    fn report(&self, original: &Sequence, mut failure: Failure, shrinks: bool) -> Result<()> {
        let (mut sequence, mut logs) = (original.clone(), self.logs(original));
        sequence.steps.truncate(failure.steps.max(sequence.release().iter().count()));
        while let Some((simpler, again)) = self.find_simpler(&sequence, &failure, shrinks) {
            (logs, sequence, failure) = (self.logs(&simpler), simpler, again);
        }
        let option = match self.engines {
            Engines::Memory => "",
            Engines::Real => " --real",
            Engines::Swarm => " --swarm",
        };
        let name = original.name();
        let error = format!("{:#}", failure.error).replace('\n', "\n# ");
        let script = format!(
            "#!/bin/sh\n# {name}: {error}\n# cargo xtask drills{option} '{sequence}'\n\
             . integration/drills/functions.sh\n{}",
            failure.script
        );
        fs::create_dir_all(&logs)?;
        fs::write(logs.join("script.sh"), &script)?;
        let shown = if shrinks {
            script
        } else {
            script
                .lines()
                .skip(1)
                .take_while(|it| it.starts_with('#'))
                .collect::<Vec<_>>()
                .join("\n")
        };
        println!("\n{}\n# The script and the logs are in {}", shown.trim_end(), logs.display());
        Ok(())
    }

    /// Returns the smallest simpler sequence that breaks the same rule.
    fn find_simpler(
        &self,
        sequence: &Sequence,
        failure: &Failure,
        shrinks: bool,
    ) -> Option<(Sequence, Failure)> {
        let rule = failure.rule().filter(|_| shrinks)?;
        println!("shrinking `{sequence}`");
        sequence.simpler().chunks(self.jobs).find_map(|batch| {
            let mut results = batch.iter().zip(self.run_all(batch, false));
            results.find_map(|(it, result)| {
                Some((it.clone(), result.err().filter(|it| it.rule() == Some(rule))?))
            })
        })
    }
}
