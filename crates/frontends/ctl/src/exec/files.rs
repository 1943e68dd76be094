//! `run` from the Compose files of the current directory.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use futures_util::StreamExt as _;
use smr_cli_runtime::{
    args::{RunArgs, expand_dot, implied},
    error::Error,
    settings::Settings,
};
use smr_client::Client;
use smr_model::{
    Blame, Feature, Kind, ObjectKey, ObjectRef, Reason, ReasonCode, ReplicaKey, ReplicaState,
    ReplicaStatus, SourceName, Spec, full_image_name, spec::ContainersSpec,
};
use smr_pack::{BuildSelection, service_object_name};
use smr_wire::{ApiError, ApplyAction, ApplyQuery, Code, ExecQuery, ReplicaQuery};

use super::{in_replica, is_reachable, run_beside};
use crate::{
    Outcome,
    features::require_feature,
    image,
    source::{Body, ReadOptions, read_quietly},
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a fault that may pass by itself is waited out, such as a network that is being created.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long a step that only informs may delay a command or its end.
const SIDE_STEP_LIMIT: Duration = Duration::from_secs(5);
/// What is over sooner than this is not worth a note.
const NOTE_DELAY: Duration = Duration::from_secs(1);

/// The Compose project of the current directory.
struct Directory {
    path: PathBuf,
    group: String,
    options: ReadOptions,
}

/// A service as its files define it.
struct Service {
    key: ObjectKey,
    spec: ContainersSpec,
    body: Body,
    warnings: Vec<String>,
}

/// Runs the command from the files, or beside the deployed service that the argument names.
pub(super) async fn run(settings: &Settings, args: &RunArgs, query: ExecQuery) -> Outcome {
    let resource = &args.exec.replica.replica;
    let path = smr_pack::find_project_directory(Path::new("."));
    let (Some(path), Some(name), true) = (path, &resource.name, resource.is_kind_implied) else {
        let project = args.variables.project_name.as_deref().map(smr_model::project_group);
        let resource = ObjectRef { group: resource.group.clone().or(project), ..resource.clone() };
        return run_copy(settings, args, &resource, &query).await;
    };
    let group = resource.group.as_ref().or(settings.only_group.as_ref());

    let find = async |client: &Client, group: &str, name: &str| client.replica(group, name).await;
    let deployed = match in_replica(settings, resource, find, is_reachable).await {
        Err(Error::Client(error)) if error.code() != Some(Code::NotFound) => {
            return Err(error.into());
        }
        found => found.map(|it| it.status.key.object()),
    };

    // A mistake in the files must not keep a user from what is deployed. One in the options might have
    // named another project.
    let usual_group = expand_dot(".").ok();
    let directory = match Directory::find(settings, args, path, name) {
        Ok(Some(directory)) if group.is_none_or(|it| *it == directory.group) => directory,
        Err(error) if deployed.is_err() || (group.is_none() && usual_group.is_some()) => {
            return Err(error);
        }
        _ => return run_copy(settings, args, resource, &query).await,
    };
    let key = directory.key_of(name);

    // With `-p`, a bare name must not lead to the directory's usual project. A service may also have the
    // name of its project, which would lead to whichever one is deployed.
    let is_renamed = usual_group.as_ref() != Some(&directory.group);
    let keeps_meaning = group.is_none() && !is_renamed && key.name != key.group;

    match deployed {
        Ok(other) if other != key && keeps_meaning => {
            run_copy(settings, args, resource, &query).await
        }
        Ok(deployed) if group.is_some() && !args.build => {
            if deployed.group == directory.group {
                note_difference(settings, &directory, &deployed).await;
            }
            run_copy(settings, args, resource, &query).await
        }
        _ => match directory.read(&key).await? {
            Some(service) => run_service(settings, args, &directory, &service, query).await,
            // A replica, such as `web-2`, or a service that has left the files.
            None if !is_renamed => run_copy(settings, args, resource, &query).await,
            None => {
                let resource = implied(&format!("{}/{name}", directory.group));
                run_copy(settings, args, &resource, &query).await
            }
        },
    }
}

async fn run_copy(
    settings: &Settings,
    args: &RunArgs,
    resource: &ObjectRef,
    query: &ExecQuery,
) -> Outcome {
    if args.build {
        return Err(Error::usage(
            "`--build` needs a service of the Compose files in this directory",
            "run it in the project's directory, with the name of a service",
        ));
    }
    run_beside(settings, resource, query).await
}

impl Directory {
    /// Reads the name of the project, for a command in the service `name`.
    fn find(
        settings: &Settings,
        args: &RunArgs,
        path: PathBuf,
        name: &str,
    ) -> Result<Option<Self>, Error> {
        let mut options = ReadOptions::for_cluster(settings, &args.variables)?;
        options.refuse_empty_project()?;
        options.compose.named_service = Some(name.to_owned());
        if args.build {
            options.compose.builds = BuildSelection::All;
        }

        let project = smr_pack::project_name(&path, &options.compose)?;
        Ok(project.map(|it| Self { path, group: smr_model::project_group(&it), options }))
    }

    fn key_of(&self, service: &str) -> ObjectKey {
        ObjectKey::new(Kind::Containers, &self.group, service_object_name(&self.group, service))
    }

    async fn read(&self, key: &ObjectKey) -> Result<Option<Service>, Error> {
        let (body, warnings) = read_quietly(&self.path, &self.options).await?;
        let documents = smr_model::parse(&body.text, &SourceName::new(&body.source)).documents;

        let found = documents.into_iter().map(|it| it.definition).find(|it| it.key() == *key);
        let Some(Spec::Containers(spec, _)) = found.map(|it| it.spec) else { return Ok(None) };
        Ok(Some(Service { key: key.clone(), spec: *spec, body, warnings }))
    }

    fn query(&self, body: &Body) -> ApplyQuery {
        ApplyQuery {
            source: Some(body.source.clone()),
            projects: body.projects(),
            mounts_here: self.options.compose.local,
            project: true,
            inactive: body.project.as_deref().unwrap_or_default().join(","),
            ..ApplyQuery::default()
        }
    }
}

/// Says that a copy of the deployed service is not what the files describe.
async fn note_difference(settings: &Settings, directory: &Directory, key: &ObjectKey) {
    let differs = async {
        let body = directory.read(key).await.ok()??.body;
        let query = ApplyQuery { dry_run: true, ..directory.query(&body) };
        let planned = settings.client().ok()?.apply(&query, body.text).await.ok()?;
        Some(planned.results.iter().any(|it| it.key == *key && it.action != ApplyAction::Unchanged))
    };

    if let Ok(Some(true)) = tokio::time::timeout(SIDE_STEP_LIMIT, differs).await {
        let ObjectKey { group, name, .. } = key;
        settings.printer.note(format_args!(
            "note: this copies the deployed `{group}/{name}`, which differs from the files here; \
             `smrctl run {name}` uses the files"
        ));
    }
}

async fn run_service(
    settings: &Settings,
    args: &RunArgs,
    directory: &Directory,
    service: &Service,
    mut query: ExecQuery,
) -> Outcome {
    let client = settings.client()?;
    require_feature(&client, Feature::SafeDefaults, "run from the project's files").await?;
    for warning in &service.warnings {
        settings.printer.note(format_args!("warning: {warning}"));
    }

    let of_project = ReplicaQuery { group: Some(directory.group.clone()), name: None };
    let replicas = client.replicas(&of_project).await?.items;
    if !args.no_deps {
        note_dependencies(settings, service, &replicas);
    }
    // A second database server would write to the data of the first.
    if args.exec.command.is_none() && args.exec.words.is_empty() {
        let is_own = |it: &&ReplicaStatus| it.key.name == service.key.name;
        if args.entrypoint.is_some()
            || replicas.iter().filter(is_own).all(|it| it.state.is_inactive())
        {
            query.command = "[]".to_owned();
        } else {
            settings
                .printer
                .note("note: the service is running, so this starts a shell and not its command");
        }
    }

    let apply =
        ship_images(settings, &client, args, service, directory.query(&service.body)).await?;
    let prepared = client.prepare_one_off(&service.key, &apply, service.body.text.clone()).await;
    let (key, mut connection) = prepared.map_err(|error| match error {
        smr_client::Error::Api(error) => Error::from(service.body.localize(*error)),
        error => error.into(),
    })?;

    let is_temporary = key != service.key;
    let command = async {
        if is_temporary {
            await_replica(settings, &client, &key, service).await?;
        }
        run_beside(settings, &implied(&format!("{}/{}", key.group, key.name)), &query).await
    };
    // The session has its own connection, and reports the loss of the node.
    let heartbeats = async {
        while connection.next().await.is_some() {}
        std::future::pending().await
    };
    let outcome = tokio::select! {
        outcome = command => outcome,
        never = heartbeats => never,
    };

    // The node cleans up by itself, but the user's next command should find that done.
    drop(connection);
    let removed = async {
        while is_temporary && client.object(&key, false).await.is_ok() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(SIDE_STEP_LIMIT, removed).await;
    outcome
}

/// Compose would start them, so their absence is a likely cause of a failure.
fn note_dependencies(settings: &Settings, service: &Service, replicas: &[ReplicaStatus]) {
    let steps = format!("{}-pre-", service.key.name);
    let needed = service.spec.dependencies.iter().filter(|it| !it.name.starts_with(&steps));

    for dependency in needed.filter(|it| replicas.iter().all(|other| other.key.name != it.name)) {
        settings.printer.note(format_args!(
            "note: `{}` is not deployed, and `run` starts no dependencies",
            dependency.name
        ));
    }
}

/// Sends the large files, and with `--build` the image of the service. Returns the query that names it.
async fn ship_images(
    settings: &Settings,
    client: &Client,
    args: &RunArgs,
    service: &Service,
    mut query: ApplyQuery,
) -> Result<ApplyQuery, Error> {
    let image = full_image_name(&service.spec.image_reference());
    let mut builds = service.body.builds();
    builds.retain(|plan| full_image_name(&plan.image) == image);

    if !builds.is_empty() {
        query.builds =
            serde_json::json!(image::build::ship(settings, client, builds).await?).to_string();
    } else if args.build {
        settings.printer.note("note: the service has no `build`, so nothing is built");
    }
    image::push_large_files(settings, client, &service.body.large_images()).await?;
    Ok(query)
}

/// Waits until the replica of the temporary service has its node, image, volumes and networks.
async fn await_replica(
    settings: &Settings,
    client: &Client,
    temporary: &ObjectKey,
    service: &Service,
) -> Result<(), Error> {
    let replica = ReplicaKey::new(&temporary.group, &temporary.name, 1).generated_name();
    let (began, mut last_progress, mut noted) = (Instant::now(), Instant::now(), None);

    loop {
        let reason = match client.replica(&temporary.group, &replica).await {
            Ok(found) if found.status.state == ReplicaState::Scheduled => return Ok(()),
            Ok(found) => found.status.reason,
            Err(error) if error.code() == Some(Code::NotFound) => {
                Some(Reason::new(ReasonCode::Unschedulable, "it has got no node"))
            }
            Err(error) => return Err(error.into()),
        };

        match reason {
            Some(reason) if is_final(&reason, last_progress.elapsed()) => {
                return Err(refusal(&service.key, &reason).into());
            }
            Some(reason) if reason.code.blame() != Blame::Nobody => {}
            reason => {
                last_progress = Instant::now();
                let is_news = |it: &Reason| noted.as_ref() != Some(&it.code);
                if let Some(reason) =
                    reason.filter(|it| is_news(it) && began.elapsed() > NOTE_DELAY)
                {
                    settings.printer.note(format_args!("waiting: {}", reason.message));
                    noted = Some(reason.code);
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_about_image(reason: &Reason) -> bool {
    matches!(reason.code, ReasonCode::ImageMissing | ReasonCode::ImagePullFailed)
}

/// Returns whether to give up on a replica that has made no progress for `stuck`.
fn is_final(reason: &Reason, stuck: Duration) -> bool {
    match reason.code.blame() {
        Blame::Nobody => false,
        Blame::Definition | Blame::Data => true,
        _ => is_about_image(reason) || stuck > PATIENCE,
    }
}

fn refusal(service: &ObjectKey, reason: &Reason) -> ApiError {
    // That reason names the temporary replica, and a command that needs it.
    if reason.code == ReasonCode::EmptyStart {
        let name = service.service();
        let message = format!(
            "with these files, `{name}` would get an empty volume in the place of its data"
        );
        let hint = format!(
            "`smrctl diff` shows how they differ; `smrctl run {name}` copies the deployed service"
        );
        return ApiError::new(Code::Conflict, message).hint(hint);
    }

    let message =
        format!("cannot run a command in `{}/{}`: {}", service.group, service.name, reason.message);
    ApiError::new(Code::Conflict, message).hint(if is_about_image(reason) {
        "if the service has `build`, add `--build`; otherwise check its `image`"
    } else {
        "correct the files, or see `smrctl status` for problems of the cluster"
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_waits_for_progress_and_gives_up_on_faults() {
        let gives_up = |code: ReasonCode| {
            let reason = Reason::new(code, "");
            (is_final(&reason, Duration::ZERO), is_final(&reason, PATIENCE * 2))
        };
        assert_eq!(gives_up(ReasonCode::Pulling), (false, false));
        assert_eq!(
            gives_up(ReasonCode::MissingObject),
            (false, true),
            "a network is being created"
        );
        assert_eq!(gives_up(ReasonCode::Unschedulable), (false, true));
        assert_eq!(gives_up(ReasonCode::ImagePullFailed), (true, true));
        assert_eq!(gives_up(ReasonCode::EmptyStart), (true, true));
    }

    #[test]
    fn a_missing_image_leads_to_build() {
        let service = ObjectKey::new(Kind::Containers, "shop", "web");
        let error = Error::from(refusal(&service, &Reason::new(ReasonCode::ImageMissing, "gone")));
        assert!(error.hint().unwrap().contains("`--build`"));
    }

    #[test]
    fn an_empty_volume_is_explained_without_the_temporary_replica() {
        let service = ObjectKey::new(Kind::Containers, "shop", "db");
        let reason = Reason::new(ReasonCode::EmptyStart, "`shop/shop-db-run-2f3efb-1` has started");
        let report = Error::from(refusal(&service, &reason)).report();
        assert!(report.contains("`smrctl run shop/db`") && !report.contains("2f3efb"), "{report}");
    }
}
