//! Hands a project back to Docker Compose on this node. All that can fail is checked before anything stops.

use std::{collections::BTreeMap, fs, path::PathBuf};

use serde_json::{Value, json};
use smr_cli_runtime::{
    args::{ApplyArgs, FileFlag, Output, OutputArg, RemoveArgs, SourceArgs, WaitArgs},
    error::Error,
    settings::Settings,
};
use smr_client::Client;
use smr_model::{Kind, ReplicaStatus};
use smr_takeover::{HandBack, UsedMount};
use smr_wire::{ApiError, Code, DeleteQuery, ObjectQuery, ProjectView, ReplicaQuery, VolumeView};
use tokio::signal::unix::{SignalKind, signal};

use super::docker_compose::{DockerCompose, OVERRIDE_FILES};
use crate::{DONE, Outcome, host_engine::HostEngine, source::ReadOptions, waiting};

/// The fields of a service that Compose has nothing for, and what to call them.
const ENDING: [(&str, &str); 6] = [
    ("routes", "routes"),
    ("jobs", "jobs"),
    ("schedule", "schedule"),
    ("backup", "backups"),
    ("standby", "standby"),
    ("members", "members"),
];

/// What a hand-back does.
#[derive(Default)]
struct Plan {
    lines: Vec<String>,
    mounts: Vec<UsedMount>,
    /// The references by which Compose must find the images that run, each with the image's id.
    tags: BTreeMap<String, String>,
    override_file: Option<(PathBuf, String)>,
}

fn refuse(message: String, hint: impl Into<String>) -> Error {
    ApiError::new(Code::Conflict, message).hint(hint).into()
}

pub(super) async fn run(settings: &Settings, args: RemoveArgs) -> Outcome {
    if !ReadOptions::new(settings, &args.variables)?.compose.local {
        let hint = "run it on the node that has the project's data, in a directory with the project's files";
        return Err(Error::usage(
            "`--hand-back` starts Docker Compose on this machine, which is no node",
            hint,
        ));
    }
    let (client, engine) = (settings.client()?, HostEngine::find(settings)?);
    let compose = DockerCompose::find(&args, &engine.address)?;

    let config = compose.config()?;
    let project = HandBack { config: &config };
    let stored = crate::releases::find_project(settings, project.project()).await?;

    // The volumes of a project that was handed back are still objects.
    let has_services = |it: &ProjectView| it.objects.iter().any(|key| key.kind == Kind::Containers);
    let Some(stored) = stored.filter(has_services) else {
        let hint =
            "`smrctl ps` lists the services as PROJECT/NAME, and `-p NAME` selects a project";
        return Err(refuse(format!("the cluster runs no project `{}`", project.project()), hint));
    };

    let plan = plan(&client, &engine, &compose, project, &stored).await?;
    if args.dry_run {
        settings.printer.lines(&plan.lines)?;
        return Ok(DONE);
    }
    plan.lines.iter().for_each(|line| settings.printer.note(line));
    crate::question::confirm(
        settings,
        args.yes,
        "Remove the project from the cluster, and start it with Compose?",
    )?;

    write_override(&compose, &plan)?;
    for (reference, id) in &plan.tags {
        let (repository, tag) = reference
            .rsplit_once(':')
            .filter(|it| !it.1.contains('/'))
            .unwrap_or((reference, "latest"));
        engine.post(&format!("images/{id}/tag?repo={repository}&tag={tag}"), &Value::Null).await?;
    }

    // From here on, ending early would leave the site down.
    let _ignored = [SignalKind::hangup(), SignalKind::interrupt()].map(signal);
    let removed = client.delete_project(&stored.name, &DeleteQuery::default()).await?;
    let started = async {
        waiting::removed(
            settings,
            &client,
            &[removed],
            Vec::new(),
            args.timeout.0,
            waiting::DownNodes::Await,
        )
        .await?;

        // The cluster removes a volume that an image declares if it is empty.
        for mount in plan.mounts.iter().filter(|mount| !mount.source.starts_with('/')) {
            if engine.get(&format!("volumes/{}", mount.source)).await.is_err() {
                engine.post("volumes/create", &json!({"Name": mount.source})).await?;
            }
        }
        compose.run(&["up", "--detach"])
    };

    let Err(error) = started.await else {
        settings.printer.line(format_args!("{}: handed back to Docker Compose", stored.name))?;
        return Ok(DONE);
    };
    settings.printer.note(format_args!("warning: {error}; the project returns to the cluster"));

    compose.run(&["down"])?;
    remove_override(&plan);
    drop(compose);
    crate::apply::run(settings, apply_again(args)).await?;
    Err(error)
}

async fn plan(
    client: &Client,
    engine: &HostEngine,
    compose: &DockerCompose<'_>,
    project: HandBack<'_>,
    stored: &ProjectView,
) -> Result<Plan, Error> {
    let ProjectView { name, group, .. } = stored;
    let this_node = client.version().await?.node;
    let mut plan = Plan::default();
    plan.lines.push(format!(
        "`{name}` will run with Compose on `{this_node}`, in {}",
        compose.directory.display()
    ));

    let query = ObjectQuery {
        kind: Some(Kind::Containers.to_string()),
        group: Some(group.clone()),
        ..ObjectQuery::default()
    };
    for object in
        client.objects(&query).await?.items.iter().filter(|it| stored.objects.contains(&it.key))
    {
        if !object.definition["meta"]["owner"].is_null() {
            let hint = "release it first with `smrctl remove gitops/GROUP/NAME --keep`";
            return Err(refuse(format!("a repository would apply `{name}` again"), hint));
        }

        let service = &object.key.name;
        let ending = ENDING.iter().filter(|(field, _)| !object.definition["spec"][field].is_null());
        plan.lines.extend(ending.map(|(_, noun)| format!("{service}: loses its {noun}")));
        if project.service(service).is_none() {
            plan.lines.push(format!(
                "{service}: ends, because Compose does not find it in these files and profiles"
            ));
        }
    }

    let mut replicas = client.replicas(&ReplicaQuery::default()).await?.items;
    replicas.retain(|replica| {
        stored.objects.contains(&replica.key.object())
            && project.service(&replica.key.name).is_some()
    });
    let volumes = client.volumes().await?.items;

    for replica in &replicas {
        plan.mounts.extend(used_mounts(replica, &volumes, &this_node)?);
        keep_image(engine, project, replica, &mut plan).await?;

        // Only this node's engine can be asked.
        if let Ok(running) = engine.get(&format!("containers/{}/json", replica.container_id)).await
        {
            let changes = project.changed_variables(&replica.key.name, &running);
            plan.lines.extend(changes.map_err(|it| refuse(it.message, it.hint))?);
        }
    }

    let text = project.override_file(&plan.mounts).map_err(|it| refuse(it.message, it.hint))?;
    if let Some(text) = text {
        let paths = OVERRIDE_FILES.map(|file| compose.directory.join(file));
        if let Some(existing) = paths.iter().find(|path| path.exists()) {
            let message = format!(
                "Compose would not find the data of `{name}`, and `{}` exists",
                existing.display()
            );
            return Err(refuse(
                message,
                format!("add these lines to it, and run this command again:\n{text}"),
            ));
        }

        plan.lines.push(format!(
            "`{}` will tell Compose where the data is; keep it with the project",
            OVERRIDE_FILES[0]
        ));
        plan.override_file = Some((paths[0].clone(), text));
    }
    plan.lines.dedup();
    Ok(plan)
}

/// Returns the mounts of a replica, or refuses one whose data is on another node.
fn used_mounts(
    replica: &ReplicaStatus,
    volumes: &[VolumeView],
    this_node: &str,
) -> Result<Vec<UsedMount>, Error> {
    let (key, generated) = (&replica.key, replica.key.generated_name());
    let mut recorded: Vec<_> =
        volumes.iter().filter(|it| it.group == key.group && it.replica == generated).collect();
    recorded.sort_by_key(|volume| volume.since);

    let mount = |source: &String, target: &String, is_read_only| UsedMount {
        object: key.name.clone(),
        source: source.clone(),
        target: target.clone(),
        is_read_only,
    };
    // The records include earlier volumes, so they count only for a replica without a container.
    let mounts: Vec<UsedMount> = if replica.container_id.is_empty() {
        let latest: BTreeMap<_, _> =
            recorded.iter().map(|it| (&it.mount_point, &it.source)).collect();
        latest.into_iter().map(|(target, source)| mount(source, target, false)).collect()
    } else {
        let of_container = replica.container.mounts.iter();
        of_container
            .map(|it| {
                mount(
                    if it.volume.is_empty() { &it.source } else { &it.volume },
                    &it.destination,
                    it.read_only,
                )
            })
            .collect()
    };

    let is_used = |volume: &&&VolumeView| mounts.iter().any(|mount| mount.source == volume.source);
    if let Some(volume) = recorded.iter().filter(is_used).find(|volume| volume.node != this_node) {
        let hint = format!(
            "run `smrctl volume move {}/{generated} {this_node} --wait` first, or hand the project back there",
            key.group
        );
        return Err(refuse(
            format!("`{}` of `{}/{}` is on `{}`", volume.source, key.group, key.name, volume.node),
            hint,
        ));
    }
    Ok(mounts)
}

/// Makes sure that Compose starts the image that runs. An older one under the same tag might not open the data.
async fn keep_image(
    engine: &HostEngine,
    project: HandBack<'_>,
    replica: &ReplicaStatus,
    plan: &mut Plan,
) -> Result<(), Error> {
    let (service, running) = (&replica.key.name, &replica.container.image_id);
    let Some(reference) = project.image(service) else { return Ok(()) };

    let tagged = engine.get(&format!("images/{reference}/json")).await.ok();
    let is_here =
        !running.is_empty() && engine.get(&format!("images/{running}/json")).await.is_ok();

    if is_here
        && !reference.contains('@')
        && tagged.as_ref().is_none_or(|image| image["Id"] != **running)
    {
        plan.lines.push(format!("{service}: the tag `{reference}` is set to the image that runs"));
        plan.tags.insert(reference, running.clone());
    } else if !is_here && tagged.is_none() {
        let Some((name, described)) = project.service(service) else { return Ok(()) };
        let verb = if described["build"].is_null() { "pull" } else { "build" };
        return Err(refuse(
            format!("this node lacks the image `{reference}`"),
            format!("run `docker compose {verb} {name}` here first"),
        ));
    }
    Ok(())
}

/// Writes the override file, and asks Compose whether it now finds the data.
fn write_override(compose: &DockerCompose<'_>, plan: &Plan) -> Result<(), Error> {
    let Some((path, text)) = &plan.override_file else { return Ok(()) };
    fs::write(path, text).map_err(|source| Error::Write { path: path.clone(), source })?;

    // With `-f`, Compose ignores the override file, so every later command would have to name it.
    let is_read = compose.files.is_empty()
        && compose.config().is_ok_and(|config| {
            HandBack { config: &config }.override_file(&plan.mounts) == Ok(None)
        });
    if is_read {
        return Ok(());
    }

    remove_override(plan);
    let hint =
        format!("add these lines to the project's files, and run this command again:\n{text}");
    Err(refuse(
        "Compose would not find the data, and reads no override file when files are named"
            .to_owned(),
        hint,
    ))
}

fn remove_override(plan: &Plan) {
    if let Some((path, _)) = &plan.override_file {
        let _ = fs::remove_file(path);
    }
}

fn apply_again(args: RemoveArgs) -> ApplyArgs {
    ApplyArgs {
        source: SourceArgs {
            sources: args.sources,
            variables: args.variables,
            flag: FileFlag { filename: 0 },
        },
        starts_stopped: false,
        build: None,
        builds_from: None,
        backup: false,
        dry_run: false,
        here: false,
        ignore_pull_failures: false,
        remove_orphans: false,
        take_over: false,
        yes: false,
        verbose: false,
        waiting: WaitArgs { wait: true, timeout: args.timeout, monitor: None },
        output: OutputArg { output: Output::Table },
    }
}
