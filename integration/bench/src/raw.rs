//! The hardware baseline: one thread that only writes and syncs.
//!
//! It runs in a separate process with real-time priority (`chrt`) if permitted. Otherwise, on a
//! busy machine, a single thread that sleeps in `fdatasync` waits for the next scheduler tick each
//! time, and measures 4 ms of scheduling instead of 0.1 ms of disk.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::Path,
    process::{Command, Output},
    time::{Duration, Instant},
};

use crate::load::{Figures, figures};

/// The first argument of the measuring process.
pub const CHILD: &str = "--raw-child";

/// Runs the measurement in a child process: this binary, re-executed with [`CHILD`].
pub fn measure(path: &Path, writers: usize, bytes: usize, time: Duration) -> io::Result<Figures> {
    let program = std::env::current_exe()?;
    let run = |mut command: Command| -> io::Result<Output> {
        let numbers = [writers.to_string(), bytes.to_string(), time.as_secs_f64().to_string()];
        command.arg(CHILD).arg(path).args(numbers).output()
    };
    let mut urgent = Command::new("chrt");
    urgent.args(["--fifo", "1"]).arg(&program);
    let output = match run(urgent) {
        Ok(output) if output.status.success() => output,
        _ => run(Command::new(&program))?,
    };
    let text = String::from_utf8_lossy(&output.stdout);
    let numbers: Vec<f64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [per_second, p50, p99] = numbers[..] else {
        let problem = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(io::Error::other(format!("measuring the limit failed: {problem}")));
    };
    let (p50, p99) = (Duration::from_secs_f64(p50), Duration::from_secs_f64(p99));
    Ok(Figures { per_second, p50, p99 })
}

/// Runs the child side of [`measure`] and returns the line to print.
pub fn child(arguments: &[String]) -> anyhow::Result<String> {
    let [path, writers, bytes, seconds] = arguments else {
        anyhow::bail!("`{CHILD}` takes a file, writers, bytes and seconds");
    };
    let time = Duration::from_secs_f64(seconds.parse()?);
    let figures = Raw::open(Path::new(path))?.run(writers.parse()?, bytes.parse()?, time)?;
    let (p50, p99) = (figures.p50.as_secs_f64(), figures.p99.as_secs_f64());
    Ok(format!("{} {p50} {p99}", figures.per_second))
}

/// The file size, equal to that of a store log file.
const SIZE: u64 = 8 * 1024 * 1024;

/// A fully pre-written file, so that syncing an overwrite flushes only data. A growing or merely
/// preallocated file needs a journal commit for each sync and would not show the hardware limit.
#[derive(Debug)]
struct Raw {
    file: File,
    at: u64,
}

impl Raw {
    /// Writes the file in full and syncs it.
    fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
        let zeros = vec![0; 1024 * 1024];
        for at in (0..SIZE).step_by(zeros.len()) {
            file.write_all_at(&zeros, at)?;
        }
        file.sync_all()?;
        Ok(Self { file, at: 0 })
    }

    /// Writes `writers` values of `bytes` each and calls `fdatasync`, in a loop for `time`. This is
    /// the upper bound for that many writers that each wait for every write.
    fn run(&mut self, writers: usize, bytes: usize, time: Duration) -> io::Result<Figures> {
        let data = vec![7; bytes * writers];
        let mut latencies = Vec::new();
        let start = Instant::now();
        while start.elapsed() < time {
            let begin = Instant::now();
            if self.at + data.len() as u64 > SIZE {
                self.at = 0;
            }
            self.file.write_all_at(&data, self.at)?;
            self.file.sync_data()?;
            self.at += data.len() as u64;
            latencies.push(begin.elapsed());
        }
        let mut figures = figures(latencies, start.elapsed());
        figures.per_second *= writers as f64;
        Ok(figures)
    }
}
