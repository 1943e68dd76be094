//! A generated project lives through generated events, with Docker Compose on one server and with `smr` on another.
//!
//! After each event, whatever Compose has must be there with `smr` too: what runs, with which image and data,
//! and who reaches whom. `smr` may have more. Where it has less, the manual gives the reason.

#![expect(clippy::print_stderr, reason = "a life takes minutes, so each reports when it has ended")]

mod events;
mod server;

use std::{collections::BTreeSet, fs, thread, time::Duration};

use anyhow::{Result, bail, ensure};
use smr_integration::{Lab, Node, wait};

use self::{
    events::{Event, Life},
    server::{ComposeServer, Server, SmrServer},
};

/// How long `smr` may take to have what Compose has.
const LIMIT: Duration = Duration::from_secs(60);

/// A life takes minutes, so the seeds are shared among two tests that run side by side.
#[test]
fn smr_is_never_worse_than_compose_with_the_first_seeds() -> Result<()> {
    compare_lives(0)
}

#[test]
fn smr_is_never_worse_than_compose_with_the_other_seeds() -> Result<()> {
    compare_lives(1)
}

fn compare_lives(offset: u64) -> Result<()> {
    let (Some(theirs), Some(ours)) = (Lab::require(), Lab::require()) else { return Ok(()) };
    let mut compose = ComposeServer::new(&theirs)?;
    let mut smr = SmrServer::new(&ours, Node::start(&ours, "")?)?;

    // One finding says nothing about the other lives, so all of them run.
    let mut findings = Vec::new();
    for seed in (smr_testkit::seed() + offset..).step_by(2).take(smr_testkit::size(1, 5)) {
        let mut life = Life::new(seed);
        let outcome = live(&mut life, &mut compose, &mut smr);

        if let Err(error) = outcome {
            eprintln!("seed {seed} differs: {error:#}\n{}", life.describe());
            findings.push(seed);
        }
        eprintln!("seed {seed} has ended");

        compose.clear(&life.project)?;
        smr.clear(&life.project)?;
    }

    ensure!(findings.is_empty(), "`smr` did worse than Compose with the seeds {findings:?}");
    Ok(())
}

fn live(life: &mut Life, compose: &mut ComposeServer<'_>, smr: &mut SmrServer<'_>) -> Result<()> {
    for number in 0..events::LENGTH {
        let event = life.next_event();
        let project = &life.project;

        let (theirs, ours) = thread::scope(|scope| {
            let theirs = scope.spawn(|| compose.undergo(project, &event));
            let ours = smr.undergo(project, &event);
            (theirs.join().unwrap(), ours)
        });
        // The kernel kills a process whose thread has ended, so engines start on this one.
        if event.stops_engine() {
            compose.boot()?;
            smr.boot()?;
        }
        let (theirs, ours) = (theirs?, ours?);

        let expected = settled_facts(compose, life)?;
        let runs = |service: &&str| expected.contains(&format!("{service} runs"));

        // Compose exits with 0 even if a process ends at once.
        let is_up = theirs.is_ok() && project.services().all(|service| runs(&service));
        if let Some(refusal) = ours.as_ref().err().filter(|_| is_up) {
            bail!("Compose has done it, but `smr` has failed:\n{refusal}");
        }

        let compared = wait("what Compose has", LIMIT, || {
            let found = smr.facts(project);
            let missing: Vec<_> = expected.difference(&found).collect();
            if missing.is_empty() { Ok(()) } else { Err(format!("`smr` lacks {missing:#?}")) }
        });
        if let Err(error) = compared {
            bail!("{error:#}\nCompose said {theirs:?}\n`smr` said {ours:?}\n{}", smr.describe());
        }

        // Only what both have can be missed later.
        for service in project.services().filter(runs) {
            compose.write_row(project, service, number);
            smr.write_row(project, service, number);
        }
        if matches!(event, Event::Edit { .. }) && !is_up {
            life.note_refusal();
        }
    }
    Ok(())
}

/// Returns what Compose has once its engine has stopped restarting containers.
fn settled_facts(compose: &ComposeServer<'_>, life: &Life) -> Result<BTreeSet<String>> {
    let mut last = None;

    wait("Compose's containers to settle", LIMIT, || {
        let facts = compose.facts(&life.project);
        let is_settled = last.replace(facts.clone()).as_ref() == Some(&facts);
        if is_settled { Ok(facts) } else { Err(format!("{facts:?}")) }
    })
}

#[test]
fn every_field_of_a_service_is_edited_or_has_a_reason() {
    let source = fs::read_to_string("../crates/logic/compose/src/service.rs").unwrap();
    let declaration =
        source.split_once("annotations:").unwrap().1.split_once("x_backup").unwrap().0;

    let fields = declaration.lines().filter_map(|line| Some(line.trim().split_once(':')?.0));
    let is_name = |word: &&str| word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let listed: BTreeSet<_> = events::rows().map(|(field, ..)| field).collect();

    let missing: Vec<_> = fields.filter(is_name).filter(|field| !listed.contains(field)).collect();
    assert!(missing.is_empty() && listed.len() > 80, "{missing:?}");
}

#[test]
fn the_manual_says_where_smr_needs_another_command() {
    let manual = fs::read_to_string("../docs/reference/compose.md").unwrap();
    assert!(
        manual.contains("| *ended services* |") && manual.contains("| *edits without effect* |")
    );
}
