//! `cargo xtask bench all`: runs every benchmark with one binary, and writes the results into the manual.

use std::{
    env, fs,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use super::{NAMES, headlines, page};
use crate::{
    paths, release_build,
    run::{output, timed},
};

/// With `--resume`, benchmarks that have already run with the same binary are not repeated.
pub(super) fn all(words: &[&str]) -> Result<()> {
    ensure!(matches!(words, [] | ["--resume"]), "usage: bench all [--resume]");
    let binary = release_build::program(env::var("SMR_BIN").ok(), None)?;
    let binary = binary.keep(&paths::target()?.join("bench"))?;
    let mut failed = Vec::new();
    for name in NAMES {
        let file = binary.with_file_name(name);
        if words.is_empty() || !file.exists() {
            match timed(&format!("bench {name}"), || run_one(name, &binary))? {
                Some(printed) => fs::write(file, printed)?,
                None => failed.push(*name),
            }
        }
    }
    ensure!(failed.is_empty(), "failed: {}; `--resume` repeats only these", failed.join(", "));

    let file: PathBuf = paths::root().join(page::PATH);
    let mut text = page::with_tables(&fs::read_to_string(&file)?, page::RUN, &describe(&binary)?)?;
    for name in NAMES {
        text = page::with_tables(&text, name, &fs::read_to_string(binary.with_file_name(name))?)?;
    }
    fs::write(file, &text)?;
    headlines::write(&text)
}

/// Runs a benchmark in a process of its own. Returns what it printed, unless it failed.
fn run_one(name: &str, binary: &Path) -> Result<Option<String>> {
    let mut command = Command::new(env::current_exe()?);
    let mut child =
        command.args(["bench", name]).env("SMR_BIN", binary).stdout(Stdio::piped()).spawn()?;
    let mut printed = String::new();
    for line in BufReader::new(child.stdout.take().context("no output")?).lines() {
        let line = line?;
        println!("{line}");
        printed.extend([&line, "\n"]);
    }
    Ok(child.wait()?.success().then_some(printed))
}

/// Returns a table about the binary and this machine.
fn describe(binary: &Path) -> Result<String> {
    let shell =
        |line: &str| anyhow::Ok(output(Command::new("sh").args(["-c", line]))?.trim().to_owned());
    let rows = [
        ("Date", shell("date +%F")?),
        ("Binary", format!("{:.1} MB", fs::metadata(binary)?.len() as f64 / 1e6)),
        (
            "Processor",
            shell(
                "echo $(nproc) cores, $(uname -m), $(sed -n 's/^model name.*: //p' /proc/cpuinfo | head -1)",
            )?,
        ),
        ("Memory", shell("awk '/^MemTotal/ { printf \"%.0f GiB\", $2 / 1048576 }' /proc/meminfo")?),
        (
            "System",
            shell(". /etc/os-release; echo $PRETTY_NAME, Linux $(uname -r | cut -d. -f1,2)")?,
        ),
        ("Engine", format!("Docker {}", smr_integration::DockerVersion::selected()?)),
    ];
    let rows = rows.map(|(name, value)| format!("| {name} | {value} |\n"));
    Ok(format!("| | |\n| --- | --- |\n{}", rows.concat()))
}
