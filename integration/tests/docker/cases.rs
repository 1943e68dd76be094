//! Commands recorded against real engines give the same results on a cluster.
//!
//! `docs/dev/testing.md` describes how to add a case and how to record it.

#[path = "replay/case.rs"]
mod case;
#[path = "replay/differences.rs"]
mod differences;
#[path = "replay/mask.rs"]
mod mask;
#[path = "replay/proxy.rs"]
mod proxy;
#[path = "replay/recording.rs"]
mod recording;
#[path = "replay/run.rs"]
mod run;
#[path = "replay/shape.rs"]
mod shape;
#[path = "replay/swarm.rs"]
mod swarm;

use std::{
    collections::BTreeSet, fmt::Write as _, fs, os::unix::fs::symlink, path::Path, process::Command,
};

use anyhow::{Context as _, Result, ensure};
use smr_integration::{Cluster, DockerPrograms, DockerVersion, Lab, Registry, Rig};

use self::{
    case::{Case, Suite},
    recording::{Expectation, Recording},
    run::{KILLED, Target},
};

/// The API version of the cases. `newer_api.rs` tests what later versions add.
const API_VERSION: &str = "1.44";

/// The engines that cases are recorded against, each with its closest API version.
const ENGINES: [(DockerVersion, &str); 3] = [
    (DockerVersion::V20, "1.41"),
    (DockerVersion::V26, API_VERSION),
    (DockerVersion::V28Classic, API_VERSION),
];

/// The user and password of the registry on `localhost:5000`.
const REGISTRY_USER: (&str, &str) = ("ann", "secret");

/// Flags of `docker run` that have no case, with the reason.
const FLAGS_WITHOUT_CASE: &[(&str, &str)] = &[(
    "--use-api-socket",
    "mounts the machine's own `/var/run/docker.sock`, which is outside the lab",
)];

/// Returns the client for all cases. With one version, only the server can cause a difference.
fn client() -> Result<DockerPrograms> {
    DockerVersion::V28.programs(&|_| {})
}

/// Runs the selected cases of a suite, and fails unless the differences are exactly the listed ones.
fn replay(suite: Suite, target: &Target<'_>) -> Result<()> {
    let (all, recording) = (case::load(suite)?, Recording::load(suite)?);
    let known = differences::load(suite)?;
    let cases = case::selected(&all)?.unwrap_or_else(|| all.iter().collect());
    let (mut found, mut report) = (Vec::new(), String::new());
    for (case, observations) in cases.iter().zip(target.run(&cases)?) {
        let expectations =
            recording.get(case).with_context(|| format!("`{}` is not recorded", case.name))?;
        for (number, (expected, actual)) in (1..).zip(expectations.iter().zip(&observations)) {
            let lines = expected.differences(actual).into_iter();
            let lines: Vec<_> = lines.map(|it| format!("{}:{number} {it}", case.name)).collect();
            let unknown: Vec<_> =
                lines.iter().filter(|it| !differences::is_known(&known, it)).collect();
            if !unknown.is_empty() {
                writeln!(report, "\n$ {}", expected.command)?;
                for (engines, output) in &expected.outputs {
                    writeln!(report, "Docker {engines}: {output:?}")?;
                }
                unknown.iter().try_for_each(|line| writeln!(report, "  {line}"))?;
            }
            found.extend(lines);
        }
    }
    if cases.len() == all.len() {
        for pattern in differences::unused(&known, &found) {
            writeln!(report, "\nlisted, but no longer a difference: {pattern}")?;
        }
    }
    ensure!(report.is_empty(), "the results do not agree with `differences.txt`:\n{report}");
    Ok(())
}

#[test]
#[ignore = "writes the recording; run by `cargo xtask docker-cases record`"]
fn record_cases_against_real_engines() -> Result<()> {
    Suite::ALL.into_iter().try_for_each(record)
}

#[expect(clippy::print_stderr, reason = "recording takes minutes, so it reports progress")]
fn record(suite: Suite) -> Result<()> {
    let (all, mut recording, client) = (case::load(suite)?, Recording::load(suite)?, client()?);
    let changed = || all.iter().filter(|case| recording.get(case).is_none()).collect();
    let cases: Vec<&Case> = case::selected(&all)?.unwrap_or_else(changed);
    for case in &cases {
        let new =
            |command: &String| Expectation { command: command.clone(), ..Expectation::default() };
        recording.0.insert(case.name.clone(), case.commands.iter().map(new).collect());
    }
    let mut unfinished = BTreeSet::new();
    for setup in cases.iter().map(|case| &case.engine_setup).collect::<BTreeSet<_>>() {
        let cases: Vec<&Case> =
            cases.iter().copied().filter(|it| it.engine_setup == *setup).collect();
        for (engine, api_version) in ENGINES {
            // Swarm mode hardly changes, so the oldest and the newest version stand for all.
            if suite == Suite::Swarm && engine == DockerVersion::V26 {
                continue;
            }
            eprintln!("recording {} cases against Docker {engine}", cases.len());
            let lab = Lab::start_on(engine)?;
            let _registry = Registry::require(&lab, Some(REGISTRY_USER)).context("no registry")?;
            let socket = lab.docker().socket().to_owned();
            let mut prepare = lab.command("sh");
            prepare.args(["-c", setup]).env("DOCKER_HOST", format!("unix://{}", socket.display()));
            client.put_on_path(prepare.env_remove("DOCKER_CONTEXT"));
            ensure!(prepare.status()?.success(), "`{setup}` failed");
            let target = Target { endpoints: vec![(&lab, socket)], client: &client, api_version };
            for (case, observations) in cases.iter().zip(target.run(&cases)?) {
                if observations.iter().any(|it| it.output.code == KILLED) {
                    unfinished.insert(&case.name);
                }
                let expectations = recording.0.get_mut(&case.name).into_iter().flatten();
                expectations
                    .zip(observations)
                    .for_each(|(it, seen)| it.add(&engine.to_string(), seen));
            }
        }
    }
    recording.0.retain(|name, _| !unfinished.contains(name));
    recording.save(suite, &all)?;
    ensure!(unfinished.is_empty(), "not recorded, because a command did not end: {unfinished:?}");
    Ok(())
}

#[test]
fn every_case_is_recorded() -> Result<()> {
    for (suite, minimum) in [(Suite::Containers, 150), (Suite::Swarm, 100)] {
        let (cases, recording) = (case::load(suite)?, Recording::load(suite)?);
        let missing: Vec<_> =
            cases.iter().filter(|it| recording.get(it).is_none()).map(|it| &it.name).collect();
        ensure!(missing.is_empty(), "run `cargo xtask docker-cases record` for {missing:?}");
        ensure!(cases.len() >= minimum, "only {} cases", cases.len());
    }
    Ok(())
}

/// Returns the client's help for a command such as `service create`.
fn help(command: &str) -> Result<String> {
    // Without an engine to ask, the client hides nothing.
    let nowhere = tempfile::tempdir()?;
    let mut docker = Command::new("docker");
    docker.env_clear().env("PATH", std::env::var("PATH")?).env("HOME", nowhere.path());
    docker.env("DOCKER_HOST", format!("unix://{}/none.sock", nowhere.path().display()));
    client()?.put_on_path(&mut docker);
    Ok(String::from_utf8(docker.args(command.split(' ')).arg("--help").output()?.stdout)?)
}

/// Returns the long flags in a help text.
fn flags(help: &str) -> impl Iterator<Item = &str> {
    // A wrapped description is indented further, and can begin with a flag too.
    let lines = help.lines().filter(|it| it.starts_with("  -") || it.starts_with("      --"));
    lines.filter_map(|line| line.split(' ').find(|word| word.starts_with("--")))
}

/// Returns the subcommands in a help text.
fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    lines.map_while(|line| line.split_whitespace().next())
}

fn commands_of(suite: Suite) -> Result<Vec<String>> {
    Ok(case::load(suite)?.into_iter().flat_map(|case| case.commands).collect())
}

#[test]
fn every_flag_of_run_and_every_command_has_a_case() -> Result<()> {
    if !Lab::is_supported(&[]) {
        return Ok(());
    }
    let commands = commands_of(Suite::Containers)?;
    let (mut checked, mut missing) = (0, Vec::new());

    let starts =
        commands.iter().filter(|it| it.contains("docker run ") || it.contains("docker create "));
    let words: BTreeSet<&str> = starts.flat_map(|command| command.split([' ', '='])).collect();
    for flag in flags(&help("run")?) {
        checked += 1;
        if !words.contains(flag) && FLAGS_WITHOUT_CASE.iter().all(|(it, _)| *it != flag) {
            missing.push(flag.to_owned());
        }
    }
    for group in ["container", "image", "network", "volume", "system"] {
        for name in subcommands(&help(group)?) {
            checked += 1;
            let mut forms = vec![format!("docker {group} {name} ")];
            if group == "container"
                || group == "system"
                || (group == "image" && !["ls", "rm", "inspect"].contains(&name))
            {
                forms.push(format!("docker {name} "));
            }
            if !commands.iter().any(|it| forms.iter().any(|form| format!("{it} ").contains(form))) {
                missing.push(format!("{group} {name}"));
            }
        }
    }
    ensure!(checked > 140, "found only {checked} flags and commands in the client's help");
    ensure!(missing.is_empty(), "no case for {missing:?}");
    Ok(())
}

#[test]
fn the_manual_lists_the_current_differences() -> Result<()> {
    check_page(Suite::Containers)
}

/// Compares the generated end of a suite's page with its differences, or rewrites it.
fn check_page(suite: Suite) -> Result<()> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(suite.page());
    let source = suite.relative_directory();
    let marker = format!("<!-- Generated from integration/{source}/differences.txt -->\n");
    let text = fs::read_to_string(&page)?;
    let (written, _) = text.split_once(&marker).context("the page has no generated part")?;
    let current = format!("{written}{marker}{}", differences::tables(&differences::load(suite)?)?);
    if std::env::var_os("SMR_REGENERATE").is_some() {
        return Ok(fs::write(page, current)?);
    }
    ensure!(text == current, "`{}` is out of date; run `cargo xtask generate`", suite.page());
    Ok(())
}

#[test]
fn recorded_cases_give_the_same_results_on_a_cluster() -> Result<()> {
    // The engines are fixed, because the list of differences has to be exact.
    let Some(rig) = Rig::require_on(&[DockerVersion::V26, DockerVersion::V28Classic]) else {
        return Ok(());
    };

    // Both hosts have a registry on `localhost`, with the same content.
    let Some(_first) = Registry::require(&rig[1], Some(REGISTRY_USER)) else {
        return Ok(());
    };
    fs::create_dir(rig[2].dir().join("registry"))?;
    symlink(rig[1].dir().join("registry/storage"), rig[2].dir().join("registry/storage"))?;
    let _second = Registry::require(&rig[2], Some(REGISTRY_USER));

    // Unknown names go to a closed port of the rig instead of the machine's resolver.
    let cluster = Cluster::form(&rig, "[dns]\nupstreams = [\"10.77.0.1:5353\"]\n")?;
    let endpoints = [1, 2].map(|host| (&*rig[host], cluster[host].docker_socket())).into();
    let target = Target { endpoints, client: &client()?, api_version: API_VERSION };
    replay(Suite::Containers, &target)
}
