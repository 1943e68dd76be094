//! Benchmarks the pause of a project's backup, compared with that of its slowest service alone.

use anyhow::{Context as _, Result};
use smr_integration::{
    BackupServer, Client, Rig,
    figures::{Target, comparison, table},
};

use super::hosts::form_cluster;

const ROUNDS: usize = 5;
/// Each service, and the command that fills its volume.
const SERVICES: [(&str, &str); 2] = [
    ("db", "dd if=/dev/urandom bs=1M count=64 >>changing"),
    ("files", "for number in $(seq 5000); do echo $number >$number; done"),
];
/// The name of each project, its row, and the nodes of its services.
const LAYOUTS: [(&str, &str, [&str; 2]); 2] =
    [("together", "data on one node", ["n2", "n2"]), ("apart", "data on two nodes", ["n2", "n3"])];

pub(super) fn pause(mut rig: Rig) -> Result<()> {
    let server = BackupServer::start(rig.add_bare_machine(9)?, &rig.address_of(9), rig.dir())?;
    for host in rig.hosts() {
        BackupServer::install_restic(host)?;
    }
    let cluster = form_cluster(&rig, "")?;
    let client = &cluster[1];
    client.apply(&server.target(""))?;

    let mut rows = Vec::new();
    for (name, row, nodes) in LAYOUTS {
        client.ok(&["apply", &client.file("compose.yaml", &project(name, nodes))?, "--wait"])?;
        for (service, fill) in SERVICES {
            run_in(client, name, service, &format!("cd /{service}; {fill}"))?;
        }
        // The first backup also creates the repositories.
        longest_pause(client, name, name)?;

        let (mut whole, mut slowest) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            whole.push(longest_pause(client, name, name)?);
            let mut alone = 0.0_f64;
            for (service, _) in SERVICES {
                alone = alone.max(longest_pause(client, name, &format!("{name}/{service}"))?);
            }
            slowest.push(alone);
        }
        rows.push(comparison(row, [whole, slowest], Target::AtMost(1.5)));
        client.ok(&["remove", name, "--wait"])?;
    }

    table(&["Seconds", "the project", "its slowest service alone", "Ratio"], &rows);
    Ok(())
}

/// Returns a project whose services keep noting the time, which also changes a file in their volumes.
fn project(name: &str, nodes: [&str; 2]) -> String {
    let mut text = format!(
        "name: {name}\nx-backup: {{to: ops/offsite, schedule: '@yearly'}}\nvolumes: {{db: , files: }}\nservices:\n"
    );
    for ((service, _), node) in SERVICES.into_iter().zip(nodes) {
        text.push_str(&format!(
            "  {service}:
    image: busybox:latest
    command: [sh, -c, 'while sleep 0.02; do read now idle </proc/uptime; echo $$now >>/tmp/times; echo >>/{service}/changing; done']
    stop_signal: SIGKILL
    volumes: ['{service}:/{service}']
    deploy: {{placement: {{constraints: [node.hostname == {node}]}}}}
"
        ));
    }
    text
}

fn run_in(client: &Client, project: &str, service: &str, script: &str) -> Result<String> {
    let replica = format!("containers/{project}/{project}-{service}-1");
    client.ok(&["exec", &replica, "--", "sh", "-c", script])
}

/// Backs up `object`, and returns the longest time in which a service of the project stood still, in seconds.
fn longest_pause(client: &Client, project: &str, object: &str) -> Result<f64> {
    for (service, _) in SERVICES {
        run_in(client, project, service, ": >/tmp/times")?;
    }
    client.ok(&["volume", "backup", object, "--wait"])?;

    let mut longest = 0.0_f64;
    for (service, _) in SERVICES {
        longest = longest.max(longest_gap(&run_in(client, project, service, "cat /tmp/times")?)?);
    }
    Ok(longest)
}

/// Returns the largest step in a list of times.
fn longest_gap(lines: &str) -> Result<f64> {
    let times = lines.lines().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
    gaps.max_by(f64::total_cmp).context("the service has not noted the time")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_the_largest_step_between_two_times() {
        assert_eq!(longest_gap("7.00\n7.25\n9.75\n10.00\n").unwrap().to_string(), "2.5");
        assert!(longest_gap("7.00\n").is_err());
    }
}
