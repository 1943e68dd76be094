//! Runs operations on stacks against Docker's own Swarm too, and compares what the user sees.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use smr_integration::{Random, Rig};

use crate::{
    hosts::HOSTS,
    judge::{Rule, Violation},
    operations::OPERATIONS,
    operator::Operator,
    registry::REPOSITORY,
    sequence::{Sequence, Step},
};

/// The operations that need only the `docker` command, and that Swarm survives. It would start a
/// database on an empty volume, and stop a task before it has the next image.
const COMMON: &[&str] = &[
    "release",
    "new-secret",
    "new-config",
    "crashing-release",
    "unhealthy-release",
    "moved-tag",
    "rollback",
    "scale",
    "restart",
    "reapply",
];
const STEPS: usize = 4;

impl Sequence {
    /// Returns the sequence of a seed that a Swarm can run too.
    pub fn generate_for_swarm(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut sequence: Self =
            "shop=stack:web,worker,agent".parse().expect("it is a valid sequence");
        sequence.seed = Some(seed);
        while sequence.steps.len() < STEPS {
            let wanted = *random.pick(COMMON);
            let featured = *random.pick(&sequence.projects[0].applications);
            let operation = OPERATIONS.iter().copied().find(|it| it.name == wanted);
            let step = sequence.step(&mut random, operation, featured);
            sequence.steps.push(Step { during: None, ..step });
        }
        sequence
    }
}

/// Makes the engines of all hosts but the last the managers of a swarm.
pub(crate) fn form(rig: &Rig) -> Result<()> {
    let own =
        |host: u32| json!({"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": rig[host].address()});
    rig[1].docker().call("POST", "/swarm/init", Some(&own(1)))?;
    let token = rig[1].docker().call("GET", "/swarm", None)?["JoinTokens"]["Manager"].take();
    for host in 2..HOSTS {
        let mut request = own(host);
        request["RemoteAddrs"] = json!([format!("{}:2377", rig[1].address())]);
        request["JoinToken"] = token.clone();
        rig[host].docker().call("POST", "/swarm/join", Some(&request))?;
    }
    Ok(())
}

/// Pulls an image on every host, because the engines of tests pull nothing for Swarm's tasks.
pub(crate) fn pull(rig: &Rig, tag: &str) -> Result<()> {
    let path = format!("/images/create?fromImage={REPOSITORY}&tag={tag}");
    (1..HOSTS).try_for_each(|host| rig[host].docker().call("POST", &path, None).map(drop))
}

/// Returns a line for each service, with what `docker service ls` and `inspect` show of it.
pub(crate) fn services(operator: &Operator) -> Result<Vec<String>> {
    let list = operator.cluster_api().call("GET", "/services?status=true", None)?;
    let line = |service: &Value| {
        let (spec, status) = (&service["Spec"], &service["ServiceStatus"]);
        let container = &spec["TaskTemplate"]["ContainerSpec"];
        let image = container["Image"].as_str().unwrap_or_default().split('@').next();
        format!(
            "{} {} {}/{} {image:?} {}",
            spec["Name"],
            spec["Mode"],
            status["RunningTasks"],
            status["DesiredTasks"],
            container["Env"]
        )
    };
    let mut lines: Vec<String> = list.as_array().into_iter().flatten().map(line).collect();
    lines.sort();
    Ok(lines)
}

/// Compares the exit codes and lists of two runs.
pub(crate) fn compare(swarm: &[String], ours: &[String]) -> Result<()> {
    let difference = swarm.iter().zip(ours).find(|(swarm, ours)| swarm != ours);
    let detail =
        || format!("(Swarm, smr): {difference:?}, of {} and {} lines", swarm.len(), ours.len());
    ensure!(swarm == ours, Violation::new(Rule::UnlikeSwarm, detail()));
    Ok(())
}
