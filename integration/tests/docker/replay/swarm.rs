//! The cases that were recorded against Swarm managers.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use smr_integration::{Cluster, DockerVersion, Lab, Registry, Rig};

use super::{
    API_VERSION, REGISTRY_USER, case::Suite, check_page, client, commands_of, flags, help, replay,
    run::Target, subcommands,
};

#[test]
fn every_flag_of_services_and_every_swarm_command_has_a_case() -> Result<()> {
    if !Lab::is_supported(&[]) {
        return Ok(());
    }
    let commands = commands_of(Suite::Swarm)?;
    let (mut checked, mut missing) = (0, Vec::new());
    for command in ["service create", "service update"] {
        let start = format!("docker {command} ");
        let uses = commands.iter().flat_map(|line| line.split(&start).skip(1));
        let arguments = uses.filter_map(|rest| rest.split("; ").next());
        let words: BTreeSet<&str> = arguments.flat_map(|it| it.split([' ', '='])).collect();
        for flag in flags(&help(command)?) {
            checked += 1;
            missing.extend((!words.contains(flag)).then(|| format!("{command} {flag}")));
        }
    }
    for group in ["service", "stack", "secret", "config", "node", "swarm"] {
        for name in subcommands(&help(group)?) {
            checked += 1;
            let form = format!("docker {group} {name} ");
            if !commands.iter().any(|it| format!("{it} ").contains(&form)) {
                missing.push(form);
            }
        }
    }
    ensure!(checked > 190, "found only {checked} flags and commands in the client's help");
    ensure!(missing.is_empty(), "no case for {missing:?}");
    Ok(())
}

#[test]
fn the_manual_lists_the_current_differences_from_swarm() -> Result<()> {
    check_page(Suite::Swarm)
}

#[test]
fn recorded_swarm_cases_give_the_same_results_on_a_cluster() -> Result<()> {
    // The recorded swarms have one node, and lists of nodes and global services show that.
    let Some(rig) = Rig::require_on(&[DockerVersion::V28Classic]) else { return Ok(()) };
    let Some(_registry) = Registry::require(&rig[1], Some(REGISTRY_USER)) else {
        return Ok(());
    };
    // Unknown names go to a closed port of the rig instead of the machine's resolver.
    let cluster = Cluster::form(&rig, "[dns]\nupstreams = [\"10.77.0.1:5353\"]\n")?;
    cluster[1].docker_ok(&["swarm", "init", "--advertise-addr", &rig[1].address()])?;
    let endpoints = vec![(&*rig[1], cluster[1].docker_socket())];
    replay(Suite::Swarm, &Target { endpoints, client: &client()?, api_version: API_VERSION })
}
