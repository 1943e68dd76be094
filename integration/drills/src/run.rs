//! Runs one sequence on hosts of its own.

use std::{
    fs,
    path::Path,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Error, Result, anyhow, ensure};
use jiff::Timestamp;
use smr_integration::{Link, ReleasedCommit, Rig, pace};

use crate::{
    applications::{Replicas, Storage},
    campaign::Campaign,
    drill::{Drill, Target},
    hosts::{Engines, HOSTS, Hosts},
    judge::{Expectation, Judge, Rule, Violation, service_key},
    operations::{
        Action, Impact, NodeStep, Operation, data, guard, outage, shipping, was_deployable,
    },
    operator::{Operator, Record},
    project::Project,
    registry::{OUTSIDE, Registry, Server},
    sequence::{Sequence, Step},
    setup::Setup,
    soak::{SPARED, soak},
    swarm,
    ways::{LOGIN, SHARED_NETWORK, Way},
};

/// How long a node is away while another operation runs, by variant: too short to be missed, and
/// long enough for its replicas to move.
const ABSENCES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(9)];
/// The unit in which the starts of two overlapping operations differ.
const OFFSET: Duration = Duration::from_millis(600);

/// A sequence that did not pass.
pub(crate) struct Failure {
    /// The number of steps that had begun.
    pub(crate) steps: usize,
    pub(crate) error: Error,
    pub(crate) script: String,
}

impl Failure {
    /// Returns the broken rule, or `None` if the drill itself has failed.
    pub(crate) fn rule(&self) -> Option<Rule> {
        self.error.downcast_ref::<Violation>().map(|it| it.rule)
    }
}

/// Runs a sequence. If it fails, its transcript and the nodes' logs are copied into `logs`.
pub(crate) fn run(sequence: &Sequence, campaign: &Campaign, logs: &Path) -> Result<(), Failure> {
    let seen = run_once(sequence, campaign, logs)?;
    if campaign.engines != Engines::Swarm {
        return Ok(());
    }
    let ours =
        run_once(sequence, &Campaign { engines: Engines::Memory, ..campaign.clone() }, logs)?;
    let steps = sequence.steps.len();
    swarm::compare(&seen.seen, &ours.seen).map_err(|error| Failure {
        steps,
        error,
        script: ours.script,
    })
}

fn run_once(sequence: &Sequence, campaign: &Campaign, logs: &Path) -> Result<Record, Failure> {
    let (mut steps, mut record) = (0, Record::default());
    let needs_containers = sequence.steps.iter().any(|it| {
        [shipping::SHIP, guard::GUARD, outage::OUTAGE, outage::CALM].contains(it.operation)
    });
    if (sequence.works_on_data() || needs_containers) && campaign.engines != Engines::Real {
        return Err(Failure {
            steps,
            error: anyhow!("its builds, guards, outages and steps on data need `--real`"),
            script: String::new(),
        });
    }
    let result = with_hosts(campaign, &sequence.setup, |hosts, drill| {
        let (operator, judge) = (drill.operator, drill.judge);
        let result = thread::scope(|scope| {
            let ((_containers, first), (_traffic, second)) = (mpsc::channel(), mpsc::channel());
            scope.spawn(|| judge.watch_containers(first));
            scope.spawn(|| judge.watch_traffic(second));
            hosts.spared = campaign.soak.map(|_| SPARED);
            play(sequence, hosts, drill, &mut steps)?;
            let Some(length) = campaign.soak else { return Ok(()) };
            soak(sequence, length, hosts, |step, hosts| take(step, hosts, drill))
        });
        // What the watch has seen came first, and may have caused the other error.
        let result = judge.verdict().map_err(Error::from).and(result);
        let unknown = hosts.unknown_requests();
        let result = if unknown.is_empty() {
            result
        } else {
            Err(anyhow!("the in-memory engine lacks {unknown:?}"))
        };
        record = operator.record().clone();
        if result.is_err() {
            keep_logs(hosts, logs)?;
        }
        result
    });
    match result {
        Ok(()) => Ok(record),
        Err(error) => Err(Failure { steps, error, script: record.script }),
    }
}

fn with_hosts(
    campaign: &Campaign,
    setup: &[Setup],
    work: impl FnOnce(&mut Hosts, &mut Drill) -> Result<()>,
) -> Result<()> {
    let (mut rig, registry, outside) = match campaign.engines {
        Engines::Memory => {
            let catalog = Arc::default();
            (Rig::start_in_memory(HOSTS, &catalog)?, Registry::Memory(catalog), None)
        }
        Engines::Real | Engines::Swarm => {
            let mut rig = Rig::start(HOSTS)?;
            let outside = rig.add_bare_machine(OUTSIDE)?;
            let server = Server::start(outside, rig.dir())?;
            (rig, Registry::Real(server), (campaign.engines == Engines::Real).then_some(outside))
        }
    };
    if setup.contains(&Setup::Distant) {
        add_distance(&mut rig, setup.contains(&Setup::Workers))?;
    }

    let operator = Operator::new(&rig, campaign.engines)?;
    let judge = Judge::new(&rig, &operator, outside)?;
    let mut drill = Drill {
        operator: &operator,
        judge: &judge,
        registry: &registry,
        setup: Vec::new(),
        projects: Vec::new(),
        expectation: Expectation { members: (1..HOSTS).collect(), absent: None },
        overlap: None,
        last_version: 0,
        protects_data: false,
        builds: Default::default(),
        with_failed_release: Vec::new(),
    };
    work(&mut Hosts::new(&rig, &operator, &registry, &campaign.binary)?, &mut drill)
}

fn add_distance(rig: &mut Rig, has_workers: bool) -> Result<()> {
    if has_workers {
        // The judge visits routes and published ports on every node.
        let ports = (1..10_000).filter(|port| ![1443, 9212].contains(port));
        rig.put_behind_nat(3, &ports.collect::<Vec<_>>())?;
    }
    rig.set_link(2, Link::far(300))?;
    rig.drop_packets(2, 1)
}

fn keep_logs(hosts: &Hosts, dir: &Path) -> Result<()> {
    let operator = hosts.operator;
    let state = operator.look(
        "smrctl ps -o wide; smrctl node ls; timeout 5 smrctl events --past; \
         docker service ps --no-trunc $(docker service ls -q)",
    )?;
    let _ = fs::remove_dir_all(dir);
    fs::create_dir_all(dir)?;
    fs::write(dir.join("transcript"), &operator.record().transcript)?;
    fs::write(dir.join("state"), state.stdout + &state.stderr)?;
    for (host, file) in hosts.log_files().filter(|(_, file)| file.exists()) {
        fs::copy(file, dir.join(format!("n{host}.log")))?;
    }
    Ok(())
}

fn play(
    sequence: &Sequence,
    hosts: &mut Hosts,
    drill: &mut Drill,
    begun: &mut usize,
) -> Result<()> {
    if !drill.operator.is_on_swarm() {
        hosts.setup.clone_from(&sequence.setup);
        drill.setup.clone_from(&sequence.setup);
    }
    let release = sequence.release();
    if let Some(release) = release {
        let name = release.name();
        ensure!(
            release.binary_path().exists(),
            "no binary of {name}; run `cargo xtask released {name}`"
        );
        drill.operator.by_hand(&format!("Form the cluster with the binary of {name}"));
    }
    if drill.operator.is_on_swarm() {
        swarm::form(hosts.rig)?;
    } else {
        hosts
            .form(&release.map_or_else(|| hosts.binary.to_owned(), ReleasedCommit::binary_path))?;
        drill.operator.write("login.yaml", LOGIN)?;
        drill.operator.must("smrctl apply login.yaml")?;
    }
    drill.expectation.members = hosts.members();
    if drill.setup.contains(&Setup::SharedNetwork) {
        drill
            .operator
            .must(&format!("docker network create -d overlay --attachable {SHARED_NETWORK}"))?;
    }
    if sequence.works_on_data() {
        drill.protects_data = true;
        data::prepare(drill.operator)?;
    }
    // What an old release cannot deploy follows its upgrade.
    let (first, later): (Vec<_>, Vec<_>) = sequence.projects.iter().partition(|plan| {
        release.is_none_or(|_| plan.applications.iter().all(|it| was_deployable(plan.way, it)))
    });
    let (upgrade, others) = sequence.steps.split_at(release.iter().count());
    for (plans, steps) in [(first, upgrade), (later, others)] {
        drill.judge.knowledge().is_before_upgrade = steps == upgrade && release.is_some();
        for plan in plans {
            let project = drill.add_project(&plan.name, plan.way, &plan.applications)?;
            drill.deploy(project)?;
        }
        drill.settle()?;
        for step in steps {
            *begun += 1;
            take(step, hosts, drill)?;
            let services = swarm::services(drill.operator)?;
            drill.operator.record().seen.extend(services);
        }
    }
    Ok(())
}

/// Takes one step, and holds the cluster to what its operations promise.
fn take(step: &Step, hosts: &mut Hosts, drill: &mut Drill) -> Result<()> {
    let members = hosts.members();
    let mut in_turn = members.range(step.node..).chain(&members).chain(&members).copied();
    let own = step.target.as_ref().map(|(project, _)| project);
    // `docker compose` mounts files of the machine that it runs on, so its user stays there.
    let project =
        drill.projects.iter().find(|it| own == Some(&it.name) && it.way == Way::ComposeUp);
    let home = project.map(|it| it.home).filter(|home| members.contains(home));
    // Only a manager takes commands.
    let home = if hosts.has_workers() { Some(1) } else { home };
    let on_node = step.during.or(Some(step.operation).filter(|it| it.is_on_node()));
    // Nothing works while the only voter is lost.
    let spares_voter = members.len() == 2 && on_node.is_some_and(|it| !it.is_planned());
    let home = if spares_voter { Some(hosts.leader()?) } else { home };
    let host = in_turn.find(|it| Some(*it) != home && Some(*it) != hosts.spared);
    let (host, entry) = host.zip(home.or(in_turn.next())).context("the cluster has members")?;
    drill.operator.move_to(entry);
    drill.operator.note(&format!("\n# {step}, through n{entry}"));

    let is_broken =
        |it: &Project| own == Some(&it.name) && it.services.iter().any(|it| it.has_failed_release);
    if let Some(project) = drill.projects.iter().position(is_broken) {
        drill.deploy(project)?;
        drill.settle()?;
    }
    let impact = |project: &str| {
        let on_service = own.filter(|own| *own == project).map(|_| step.operation.impact);
        on_service.max(on_node.map(|it| it.impact)).unwrap_or(Impact::None)
    };
    let mut untouched = drill.judge.containers();
    let on_host: Vec<String> =
        untouched.iter().filter(|it| it.host == host).map(|it| it.service.clone()).collect();
    untouched.retain(|it| it.is_running && impact(&it.project) == Impact::None);
    // Docker's Swarm is only the reference. Its rollback can stop the last healthy task.
    let keeps_serving = |it: &&Project| {
        let has_rollouts = it.way.has_rollouts() && !it.is_on_swarm;
        it.is_deployed && has_rollouts && impact(&it.name) <= Impact::Replaces
    };
    drill.judge.knowledge().serving =
        drill.projects.iter().filter(keeps_serving).cloned().collect();
    for (key, (project, service)) in drill.services_with_data() {
        let is_lost = impact(&project.name) == Impact::LosesNode && on_host.contains(&key);
        if is_lost && service.application.storage == Storage::Container {
            drill.give_up_data(project, service);
        }
    }

    let started = Timestamp::now();
    match on_node {
        None => act_on_service(step, drill)?,
        Some(operation) if step.during.is_some() => overlap(step, operation, host, hosts, drill)?,
        // No rows are written meanwhile, so the standbys must have all of them.
        Some(operation) if *operation == data::FAILOVER => {
            let mut rows = std::mem::take(&mut drill.judge.knowledge().rows);
            act_on_node(
                operation,
                &mut NodeStep { hosts, host, pinned: Vec::new(), while_absent: &mut || Ok(()) },
            )?;
            drill.judge.knowledge().rows.append(&mut rows);
        }
        Some(operation) => {
            let pinned = pinned_hosts(drill);
            let while_absent = &mut || {
                drill.expectation.absent = Some(host);
                drill.settle().and_then(|()| shipping::check(drill))
            };
            act_on_node(operation, &mut NodeStep { hosts, host, pinned, while_absent })?;
        }
    }
    drill.expectation = Expectation { members: hosts.members(), absent: None };
    drill.settle()?;
    shipping::check(drill)?;
    drill.judge.check_untouched(&untouched)?;
    check_silence(step, drill, started)
}

/// Checks that the settled cluster has no problem, and that a step which breaks nothing has raised no alert.
fn check_silence(step: &Step, drill: &mut Drill, started: Timestamp) -> Result<()> {
    if drill.operator.is_on_swarm() {
        return Ok(());
    }

    // A release that has failed or was rolled back stays a problem until the next one.
    if step.operation.may_fail_release() || step.during.is_some() {
        drill.with_failed_release.extend(step.target.iter().map(|(project, _)| project.clone()));
    }
    let others = shipping::GROUPS.into_iter().chain([guard::GROUP]);
    let broken: Vec<&str> =
        drill.with_failed_release.iter().map(String::as_str).chain(others).collect();

    drill.judge.eventually(|| drill.judge.check_no_problems(&broken))?;
    if step.operation.is_harmless() && step.during.is_none() {
        drill.judge.check_no_alerts(started, &broken)?;
    }
    Ok(())
}

fn act_on_service(step: &Step, drill: &mut Drill) -> Result<()> {
    let (Action::OnService { run, .. }, Some((name, application))) =
        (&step.operation.action, &step.target)
    else {
        return Ok(());
    };
    let project =
        drill.projects.iter().position(|it| it.name == *name).context("no such project")?;
    let mut services = drill.projects[project].services.iter();
    let service =
        services.position(|it| it.application == *application).context("no such service")?;
    run(drill, Target { project, service, variant: step.variant })
}

fn act_on_node(operation: &Operation, step: &mut NodeStep) -> Result<()> {
    if let Action::OnNode(run) = operation.action {
        run(step)?;
    }
    step.hosts.wait_ready()
}

/// Runs the operation on a service on another thread, because a node dies with the thread that
/// started it.
fn overlap(
    step: &Step,
    on_node: &Operation,
    host: u32,
    hosts: &mut Hosts,
    drill: &mut Drill,
) -> Result<()> {
    let (disturbing, overlap) = mpsc::channel();
    drill.overlap = Some(overlap);
    let (absence, offset) = (ABSENCES[step.variant as usize % 2], OFFSET * (step.variant / 2));
    let result = thread::scope(|scope| {
        let on_service = scope.spawn(|| {
            pace(OFFSET);
            act_on_service(step, drill)
        });
        pace(offset);
        let while_absent = &mut || {
            pace(absence);
            Ok(())
        };
        let result =
            act_on_node(on_node, &mut NodeStep { hosts, host, pinned: Vec::new(), while_absent });
        drop(disturbing);
        result.and(on_service.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    drill.overlap = None;
    result
}

/// Returns the hosts with containers that a drain does not move, except for global ones.
fn pinned_hosts(drill: &Drill) -> Vec<u32> {
    let mut staying = Vec::new();
    for project in &drill.projects {
        let services =
            project.services.iter().filter(|it| it.application.replicas != Replicas::OnEveryNode);
        let services = services.filter(|it| project.is_pinned(it) || !project.way.has_rollouts());
        staying.extend(services.map(|it| service_key(&project.name, it.application.name)));
    }
    let containers = drill.judge.containers().into_iter();
    containers.filter(|it| staying.contains(&it.service)).map(|it| it.host).collect()
}
