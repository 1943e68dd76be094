//! Each field of Docker's requests goes to a real engine and to a cluster, and `inspect` says the same on both.
//!
//! `fields.txt` has the values. A field that differs must be a row of the manual's section on Ansible and Terraform.

use std::{collections::BTreeSet, fmt::Debug, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use bollard::models::{
    ContainerCreateBody, ContainerUpdateBody, EndpointSettings, HostConfig, NetworkCreateRequest,
    VolumeCreateRequest,
};
use serde_json::{Map, Value, json};
use smr_integration::{Cluster, Docker, DockerVersion, Rig};

const API: &str = "/v1.49";
/// The name of each object under test.
const NAME: &str = "sample";
/// The fields of an endpoint that a client can set.
const ENDPOINT_SETTINGS: [&str; 6] =
    ["IPAMConfig", "Links", "MacAddress", "Aliases", "DriverOpts", "GwPriority"];
/// The fields of networks and volumes that report state.
const STATE: [&str; 6] = ["Id", "Created", "CreatedAt", "Mountpoint", "Containers", "Status"];

/// A line of `fields.txt`.
struct Sample {
    section: String,
    /// The first field of `fields`. The others are those that it needs.
    subject: String,
    fields: Map<String, Value>,
}

fn read(path: &str) -> Result<String> {
    Ok(fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path))?)
}

fn samples() -> Result<Vec<Sample>> {
    let text = read("tests/docker/fields.txt")?;
    let (mut all, mut section) = (Vec::new(), "");
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")) {
        if let Some(title) = line.strip_prefix("## ") {
            section = title;
            continue;
        }
        let subject = line.split('"').nth(1).context("no field")?.to_owned();
        let fields = serde_json::from_str(&format!("{{{line}}}")).context(line.to_owned())?;
        all.push(Sample { section: section.to_owned(), subject, fields });
    }
    Ok(all)
}

/// Returns the fields in the first column of the manual's table.
fn documented() -> Result<BTreeSet<String>> {
    let manual = read("../docs/reference/docker.md")?;
    let (_, section) = manual.split_once("\n## Ansible and Terraform\n").context("no section")?;
    let rows = section.lines().take_while(|line| !line.starts_with('#'));
    let cells = rows.filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
    Ok(cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect())
}

/// Returns the names of a type's fields, in lower case and without underscores.
fn field_names<T: Default + Debug>() -> Vec<String> {
    let text = format!("{:#?}", T::default());
    let names = text.lines().filter_map(|line| line.split_once(':'));
    names.map(|(name, _)| name.trim().replace('_', "")).collect()
}

#[test]
fn every_field_of_dockers_requests_has_a_sample() -> Result<()> {
    let samples = samples()?;
    let mut missing = Vec::new();
    for (section, fields) in [
        ("Config", field_names::<ContainerCreateBody>()),
        ("HostConfig", field_names::<HostConfig>()),
        ("Endpoint", field_names::<EndpointSettings>()),
        ("Update", field_names::<ContainerUpdateBody>()),
        ("Network", field_names::<NetworkCreateRequest>()),
        ("Volume", field_names::<VolumeCreateRequest>()),
    ] {
        ensure!(fields.len() >= 5, "found only {fields:?} in {section}");
        let omitted = format!("{section} omitted");
        let own = samples.iter().filter(|it| it.section == section || it.section == omitted);
        let covered: BTreeSet<String> = own
            .flat_map(|it| {
                it.fields.keys().filter(|key| it.section == omitted || **key == it.subject)
            })
            .map(|key| key.to_lowercase())
            .collect();
        let uncovered = fields.into_iter().filter(|it| !covered.contains(it));
        missing.extend(uncovered.map(|it| format!("{section}.{it}")));
    }
    ensure!(missing.is_empty(), "`fields.txt` lacks {missing:?}");
    Ok(())
}

/// What a server made of a sample.
#[derive(Debug)]
enum Answer {
    Refused(String),
    /// The fields of `inspect` that a client can set.
    Settings(Map<String, Value>),
}

fn call(docker: &Docker, method: &str, path: &str, body: Option<&Value>) -> Result<Value> {
    docker.call(method, &format!("{API}{path}"), body)
}

/// Returns `base` with a sample's fields in the object at `pointer`.
fn request(mut base: Value, pointer: &str, sample: &Sample) -> Value {
    if let Some(Value::Object(target)) = base.pointer_mut(pointer) {
        target.extend(sample.fields.clone());
    }
    base
}

fn container_settings(docker: &Docker) -> Result<Map<String, Value>> {
    let shown = call(docker, "GET", &format!("/containers/{NAME}/json"), None)?;
    // The default host name is the short id.
    let id = shown["Id"].as_str().and_then(|it| it.get(..12)).context("no id")?;
    let shown: Value = serde_json::from_str(&shown.to_string().replace(id, "ID"))?;

    let endpoint = &shown["NetworkSettings"]["Networks"]["front"];
    let mut settings = shown["Config"].as_object().context("no Config")?.clone();
    settings.extend(shown["HostConfig"].as_object().context("no HostConfig")?.clone());
    settings
        .extend(ENDPOINT_SETTINGS.map(|key| (format!("Endpoint.{key}"), endpoint[key].clone())));
    Ok(settings)
}

/// Sends a sample, inspects the object, and removes it.
fn send(docker: &Docker, sample: &Sample) -> Result<Answer> {
    let container = json!({"Image": "busybox", "Cmd": ["sleep", "600"], "HostConfig": {}});
    let (kind, body) = match sample.section.as_str() {
        "Config" => ("containers", request(container, "", sample)),
        "HostConfig" => ("containers", request(container, "/HostConfig", sample)),
        "Endpoint" => {
            let mut base = container;
            base["HostConfig"]["NetworkMode"] = "front".into();
            base["NetworkingConfig"] = json!({"EndpointsConfig": {"front": {}}});
            ("containers", request(base, "/NetworkingConfig/EndpointsConfig/front", sample))
        }
        "Update" => ("containers", container),
        // Each server would choose another subnet.
        "Network" => {
            let base = json!({"Name": NAME, "IPAM": {"Config": [{"Subnet": "198.51.100.0/24"}]}});
            ("networks", request(base, "", sample))
        }
        _ => ("volumes", request(json!({"Name": NAME}), "", sample)),
    };
    if let Err(error) = call(docker, "POST", &format!("/{kind}/create?name={NAME}"), Some(&body)) {
        return Ok(Answer::Refused(error.to_string()));
    }

    let path = format!("/{kind}/{NAME}");
    let answer = if sample.section == "Update" {
        update(docker, sample)?
    } else if kind == "containers" {
        Answer::Settings(container_settings(docker)?)
    } else {
        let mut shown = call(docker, "GET", &path, None)?.as_object().context("no object")?.clone();
        shown.retain(|key, _| !STATE.contains(&key.as_str()));
        Answer::Settings(shown)
    };
    call(docker, "DELETE", &format!("{path}?force=1&v=1"), None)?;
    Ok(answer)
}

/// Starts the container and updates it, which must keep its process.
fn update(docker: &Docker, sample: &Sample) -> Result<Answer> {
    let path = format!("/containers/{NAME}");
    call(docker, "POST", &format!("{path}/start"), None)?;
    let process = docker.inspect(NAME)?["State"]["Pid"].clone();

    let body = Value::from(sample.fields.clone());
    if let Err(error) = call(docker, "POST", &format!("{path}/update"), Some(&body)) {
        return Ok(Answer::Refused(error.to_string()));
    }
    ensure!(docker.inspect(NAME)?["State"]["Pid"] == process, "{body} replaced the container");

    // The engine fills in some fields at the start, so only the updated ones are compared.
    let mut settings = container_settings(docker)?;
    settings.retain(|key, _| sample.fields.contains_key(key));
    Ok(Answer::Settings(settings))
}

/// Returns a value without its zero values. Go's clients cannot tell those from absent fields.
fn without_zeros(value: &Value) -> Value {
    match value {
        Value::Array(items) if items.iter().all(|it| *it == 0) => Value::Null,
        Value::Array(items) => items.iter().map(without_zeros).collect(),
        Value::Object(fields) => {
            // The keys of ports and volumes count, although their values are empty.
            let is_kept = |key: &str, value: &Value| key.contains('/') || !value.is_null();
            let fields = fields.iter().map(|(key, value)| (key.clone(), without_zeros(value)));
            let kept: Map<_, _> = fields.filter(|(key, value)| is_kept(key, value)).collect();
            if kept.is_empty() { Value::Null } else { kept.into() }
        }
        zero if *zero == 0 || *zero == "" || *zero == false => Value::Null,
        other => other.clone(),
    }
}

/// Returns each field in which the answers differ, with a description.
fn differences(sample: &Sample, engine: &Answer, cluster: &Answer) -> Vec<(String, String)> {
    let (engine, cluster) = match (engine, cluster) {
        (Answer::Settings(engine), Answer::Settings(cluster)) => (engine, cluster),
        (Answer::Refused(_), Answer::Refused(_)) => return Vec::new(),
        (Answer::Refused(error), _) => {
            return vec![(sample.subject.clone(), format!("only the engine refuses: {error}"))];
        }
        (_, Answer::Refused(error)) => {
            return vec![(sample.subject.clone(), format!("only the cluster refuses: {error}"))];
        }
    };

    let keys: BTreeSet<&String> = engine.keys().chain(cluster.keys()).collect();
    let difference = |key: &String| {
        let [real, ours] = [engine, cluster].map(|it| it.get(key).unwrap_or(&Value::Null));
        let is_exact = *key == sample.subject && (real.is_boolean() || real.is_number());
        let is_equal =
            if is_exact { real == ours } else { without_zeros(real) == without_zeros(ours) };
        (!is_equal).then(|| (key.clone(), format!("{key} is {ours} instead of {real}")))
    };
    keys.into_iter().filter_map(difference).collect()
}

#[test]
fn inspect_answers_each_field_as_an_engine_does_or_the_manual_says_why_not() -> Result<()> {
    let Some(rig) = Rig::require_on(&[DockerVersion::V28, DockerVersion::V28]) else {
        return Ok(());
    };
    rig.hosts().iter().try_for_each(|host| host.image("busybox"))?;
    let cluster = Cluster::prepare(&rig, "")?.without_last().start()?;
    let (engine, ours) = (rig[2].docker(), &Docker::new(&cluster[1].docker_socket()));
    for docker in [engine, ours] {
        let front = json!({"Name": "front", "IPAM": {"Config": [{"Subnet": "192.0.2.0/24"}]}});
        call(docker, "POST", "/networks/create", Some(&front))?;
        let other = json!({"Image": "busybox", "Cmd": ["sleep", "600"], "StopSignal": "KILL"});
        call(docker, "POST", "/containers/create?name=other", Some(&other))?;
        call(docker, "POST", "/containers/other/start", None)?;
    }

    let (documented, mut report, mut accepted) = (documented()?, Vec::new(), 0);
    for sample in samples()?.iter().filter(|it| !it.section.ends_with(" omitted")) {
        let line = format!("{}: {}", sample.section, Value::from(sample.fields.clone()));
        let [real, answer] = [engine, ours].map(|it| send(it, sample).context(line.clone()));
        let (real, answer) = (real?, answer?);

        accepted += usize::from(matches!(real, Answer::Settings(_)));
        let mut found = differences(sample, &real, &answer);
        // A row excuses only the samples of its own field.
        found.retain(|(field, _)| *field != sample.subject || !documented.contains(field));
        report.extend(found.into_iter().map(|(_, what)| format!("{line}: {what}")));
    }
    ensure!(report.is_empty(), "differences that the manual lacks:\n{}", report.join("\n"));
    ensure!(accepted > 100, "the engine accepted only {accepted} samples");
    Ok(())
}

#[test]
fn an_update_of_a_quota_reaches_the_engine_and_keeps_the_container() -> Result<()> {
    let Some(rig) = Rig::require(1) else { return Ok(()) };
    let cluster = Cluster::form(&rig, "")?;
    let docker = |line: &str| cluster[1].docker_ok(&line.split(' ').collect::<Vec<_>>());
    docker("run -d --name web --stop-signal KILL --cpu-quota 50000 busybox sleep 600")?;
    let before = rig[1].docker().inspect("web")?;

    docker("update --cpu-quota 30000 --cpu-period 200000 web")?;
    ensure!(docker("update --cpus 1 web").is_err(), "the engine takes no CPUs beside a quota");

    let after = rig[1].docker().inspect("web")?;
    assert_eq!(after["State"]["Pid"], before["State"]["Pid"]);
    let limits = ["CpuQuota", "CpuPeriod"].map(|key| after["HostConfig"][key].as_i64());
    assert_eq!(limits, [Some(30_000), Some(200_000)]);
    assert_eq!(
        docker("inspect -f {{.HostConfig.CpuQuota}},{{.HostConfig.NanoCpus}} web")?,
        "30000,0"
    );
    Ok(())
}
