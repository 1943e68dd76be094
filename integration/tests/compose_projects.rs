//! Runs the projects in `integration/compose` with Compose on one host and with smr on three, and
//! compares container states, exit codes, name resolution and port responses.
//!
//! CI runs a few; `cargo xtask projects` runs all.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::Deref,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use serde_json::Value;
use smr_integration::{Cluster, Lab, Rig, compose, pace, wait};

mod services;

/// The projects for CI: a database with a cache and workers, jobs, and networks.
const SOME: [&str; 3] = ["shop", "migrate", "networks"];

/// Projects that are not compared, and why.
const APART: [(&str, &str); 7] = [
    ("build", "its images have to be built first"),
    ("home", "a test host may not start privileged containers"),
    ("monitoring", "a test host may not share the mounts of its root"),
    ("proxy", "it would have the Docker of this machine"),
    ("runner", "it would have the Docker of this machine"),
    ("tunnel", "it would make directories on this machine"),
    ("include-long", "Docker publishes no port of an internal network, smr does"),
];

/// The images that the projects need.
const IMAGES: [&str; 5] = ["busybox", "app", "redis", "postgres", "nginx"];

/// The timeout for a project to settle.
const LIMIT: Duration = Duration::from_mins(2);

/// The observable behavior of a project.
#[derive(Debug, Default, PartialEq, Eq)]
struct ObservedBehavior {
    /// The states of the containers of each service.
    services: BTreeMap<String, Vec<String>>,
    /// The responses on fixed host ports.
    ports: BTreeMap<u64, String>,
    /// The names that each service can resolve.
    names: BTreeSet<(String, String)>,
}

impl ObservedBehavior {
    /// Returns whether any container is still starting.
    fn is_moving(&self) -> bool {
        let moves =
            |state: &String| matches!(state.as_str(), "created" | "starting" | "restarting");
        self.services.values().flatten().any(moves)
    }
}

/// Converts a service name to smr's spelling.
fn plain(service: &str) -> String {
    service.to_lowercase().replace(['_', '.'], "-")
}

/// Observes the containers that `service` maps to a service name. `ingress_ports` are the TCP ports
/// that Docker does not bind, by service.
fn look<L: Deref<Target = Lab>>(
    hosts: &[L],
    wanted: &BTreeSet<String>,
    service: &dyn Fn(&Value) -> Option<String>,
    ingress_ports: &[(String, u64)],
) -> ObservedBehavior {
    let mut seen = ObservedBehavior::default();
    for lab in hosts {
        for container in lab.docker().containers(&serde_json::json!({})).unwrap() {
            let Ok(all) = lab.docker().inspect(&container.id) else { continue };
            let Some(service) = service(&all) else { continue };
            let state = &all["State"];
            let text = match (state["Status"].as_str().unwrap(), state["Health"]["Status"].as_str())
            {
                ("exited", _) => format!("exited {}", state["ExitCode"]),
                ("running", Some("starting")) => "starting".to_owned(),
                ("running", Some(health)) if health != "none" => format!("running, {health}"),
                (status, _) => status.to_owned(),
            };
            let is_running = text.starts_with("running");
            let states = seen.services.entry(service.clone()).or_default();
            states.push(text);
            states.sort();
            if !is_running {
                continue;
            }
            let ingress = ingress_ports.iter().filter(|(name, _)| *name == service);
            for port in fixed_ports(&all).into_iter().chain(ingress.map(|(_, port)| *port)) {
                let url = format!("http://127.0.0.1:{port}/");
                let answer = lab.curl(&["--max-time", "2", "-w", " %{http_code}", &url]);
                // The error for an unanswered connection varies, so normalize it.
                seen.ports.insert(port, answer.unwrap_or_else(|_| "no answer".to_owned()));
            }
            let pid = state["Pid"].as_u64().unwrap();
            let found = wanted.iter().filter(|name| resolves(pid, name));
            seen.names.extend(found.map(|name| (service.clone(), name.clone())));
        }
    }
    seen
}

/// Returns the TCP host ports that the definition fixes. The engine chooses the others.
fn fixed_ports(container: &Value) -> BTreeSet<u64> {
    let ports = container["HostConfig"]["PortBindings"].as_object().into_iter().flatten();
    let tcp = ports.filter(|(port, _)| port.ends_with("/tcp"));
    let bindings = tcp.flat_map(|(_, bindings)| bindings.as_array().into_iter().flatten());
    // The engine picks the first free port of a range.
    let first = |it: &Value| it["HostPort"].as_str()?.split('-').next()?.parse().ok();
    bindings.filter_map(first).filter(|it| *it != 0).collect()
}

/// Returns the TCP ingress ports in the output of `smrctl ps -o json`, each with its service.
fn ingress_ports(replicas: &str) -> Vec<(String, u64)> {
    let mut found = Vec::new();
    for replica in serde_json::from_str::<Vec<Value>>(replicas).unwrap() {
        let ports = replica["ports"].as_array().into_iter().flatten();
        let is_tcp = |port: &&Value| !port["container"].as_str().unwrap().contains('/');
        for port in ports.filter(|port| port["mode"] == "ingress").filter(is_tcp) {
            let host = port["host"].as_str().unwrap();
            let (first, last) = host.split_once('-').unwrap_or((host, host));
            let name = replica["key"]["name"].as_str().unwrap();
            let numbers = first.parse::<u64>().unwrap()..=last.parse().unwrap();
            found.extend(numbers.map(|number| (name.to_owned(), number)));
        }
    }
    found
}

/// Returns whether a container can resolve a name, using its resolver and search domains as libc
/// would.
fn resolves(pid: u64, name: &str) -> bool {
    let config =
        fs::read_to_string(format!("/proc/{pid}/root/etc/resolv.conf")).unwrap_or_default();
    let words = |key: &str| -> Vec<String> {
        let lines = config.lines().filter_map(|line| line.strip_prefix(key));
        lines.flat_map(str::split_whitespace).map(str::to_owned).collect()
    };
    let Some(server) = words("nameserver ").into_iter().next() else { return false };
    let mut names = vec![format!("{name}.")];
    names.extend(words("search ").iter().map(|domain| format!("{name}.{domain}.")));
    names.iter().any(|name| {
        let pid = pid.to_string();
        let mut ask = Command::new("nsenter");
        ask.args(["-n", "-t", &pid, "dig", "+short", "+time=2", "+tries=1"]);
        let output = ask.arg(format!("@{server}")).args([name, "A"]).output().unwrap();
        let message = String::from_utf8_lossy(&output.stdout).into_owned();
        message.lines().any(|line| line.parse::<std::net::Ipv4Addr>().is_ok())
    })
}

/// The real Compose on its own host.
struct Compose<'lab> {
    program: PathBuf,
    lab: &'lab Lab,
}

impl Compose<'_> {
    fn run(&self, dir: &Path, arguments: &[&str]) -> Result<String, String> {
        let mut command = self.lab.command(&self.program);
        let socket = format!("unix://{}", self.lab.docker().socket().display());
        command.args(arguments).current_dir(dir).env("DOCKER_HOST", socket).env("API_KEY", "k3y");
        let output = command.output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        if !output.status.success() {
            return Err(format!("docker compose {arguments:?}: {message}"));
        }
        Ok(String::from_utf8(output.stdout).unwrap())
    }

    /// Returns the names by which the project's containers may look each other up.
    fn names(&self, dir: &Path) -> Result<BTreeSet<String>, String> {
        let config = self.run(dir, &["config", "--format", "json"])?;
        let config: Value = serde_json::from_str(&config).unwrap();
        let mut names = BTreeSet::new();
        for (service, it) in config["services"].as_object().unwrap() {
            names.insert(service.clone());
            let networks = it["networks"].as_object().into_iter().flatten();
            let aliases =
                networks.flat_map(|(_, it)| it["aliases"].as_array().into_iter().flatten());
            names.extend(aliases.filter_map(|name| Some(name.as_str()?.to_owned())));
            names.extend(it["container_name"].as_str().map(str::to_owned));
        }
        Ok(names)
    }
}

fn projects() -> Vec<PathBuf> {
    let root = fs::canonicalize("compose").unwrap();
    let wanted = std::env::var("SMR_PROJECTS")
        .unwrap_or_else(|_| smr_testkit::size(SOME.join(" "), "all".to_owned()));
    let all = fs::read_dir(&root).unwrap().map(|entry| entry.unwrap().path());
    let name = |dir: &Path| dir.file_name().unwrap().to_string_lossy().into_owned();
    let is_wanted = |dir: &PathBuf| {
        let name = name(dir);
        APART.iter().all(|(apart, _)| *apart != name)
            && (wanted == "all" || wanted.split_whitespace().any(|it| it == name))
    };
    let mut found: Vec<PathBuf> = all.filter(is_wanted).collect();
    found.sort();
    found
}

/// Runs a project with both tools and returns the differences.
fn compare(
    compose: &Compose<'_>,
    rig: &Rig,
    cluster: &Cluster<'_>,
    dir: &Path,
) -> Result<(), String> {
    let names = compose.names(dir)?;
    let started = compose.run(dir, &["up", "--detach", "--quiet-pull"]);
    let down = || compose.run(dir, &["down", "--volumes", "--timeout", "1"]);
    if let Err(why) = started {
        down()?;
        return Err(why);
    }
    let of_compose = |container: &Value| {
        let label = &container["Config"]["Labels"]["com.docker.compose.service"];
        Some(plain(label.as_str()?))
    };
    let look_there = || look(&[compose.lab], &names, &of_compose, &[]);
    let mut before = look_there();
    let expected = wait("the project to settle with Compose", LIMIT, || {
        pace(Duration::from_secs(1));
        let now = look_there();
        let is_settled = !now.is_moving() && now == before;
        before = now;
        if is_settled { Ok(std::mem::take(&mut before)) } else { Err(format!("{before:?}")) }
    });
    let expected = expected.map_err(|error| format!("{error:#}"));
    down()?;
    let expected = expected?;

    let path = dir.display().to_string();
    let node = &cluster[1];
    let applied = node.smrctl(&["apply", &path, "--set", "API_KEY=k3y"]).unwrap();
    let of_smr = |container: &Value| {
        let labels = &container["Config"]["Labels"];
        Some(labels["smr.name"].as_str()?.to_owned())
    };
    let mut now = ObservedBehavior::default();
    let alike = wait("the project to behave alike", LIMIT, || {
        let replicas = node.ok(&["ps", "-o", "json"]).map_err(|error| format!("{error:#}"))?;
        now = look(rig.hosts(), &names, &of_smr, &ingress_ports(&replicas));
        // In smr, an alias applies to all networks of a service, not just one.
        let is_alias = |name: &str| !expected.services.contains_key(&plain(name));
        // A virtual address exists as long as its service, also after the last container has exited.
        let has_exited = |name: &str| {
            expected.services[&plain(name)].iter().all(|state| state.starts_with("exited"))
        };
        let is_more = |pair: &(String, String)| {
            !expected.names.contains(pair) && (is_alias(&pair.1) || has_exited(&pair.1))
        };
        now.names.retain(|pair| !is_more(pair));
        if now == expected { Ok(()) } else { Err(String::new()) }
    });
    let found = alike.map_err(|_| {
        let replicas = node.smrctl(&["ps"]).map(|it| it.stdout).unwrap_or_default();
        format!("with Compose\n{expected:#?}\nwith smr\n{now:#?}\n{}{replicas}", applied.stderr)
    });
    let removed = node.smrctl(&["remove", &path, "--set", "API_KEY=k3y", "--volumes", "--wait"]);
    found?;
    removed.map_err(|error| format!("{error:#}")).map(drop)
}

#[test]
fn projects_behave_on_three_nodes_as_with_compose_on_one() {
    let Some(rig) = Rig::require(3) else { return };
    let program = compose::program().unwrap_or_else(|error| panic!("no Compose: {error:#}"));
    let alone = Lab::start().unwrap();
    for image in IMAGES {
        alone.image(image).unwrap();
        rig.hosts().iter().for_each(|host| host.image(image).unwrap());
    }
    let cluster = Cluster::form(&rig, "").unwrap();
    let compose = Compose { program, lab: &alone };
    let mut differ = Vec::new();
    let projects = projects();
    assert!(!projects.is_empty(), "no project is called so");
    for dir in projects {
        let project = dir.file_name().unwrap().to_string_lossy().into_owned();
        if let Err(why) = compare(&compose, &rig, &cluster, &dir) {
            eprintln!("{project}: {why}");
            differ.push(format!("{project}: {why}"));
        } else {
            eprintln!("{project}: alike");
        }
    }
    assert!(differ.is_empty(), "{}", differ.join("\n\n"));
}
