//! `remove`.

mod applications;

use smr_cli_runtime::{
    args::{DownArgs, RemoveArgs},
    error::Error,
    settings::{Persona, Settings},
};
use smr_client::Client;
use smr_model::{Feature, Kind, ObjectKey, ObjectRef, SourceName, parse_for_removal};
use smr_pack::SourceText;
use smr_wire::{DeleteQuery, DeleteResponse};

use super::{DONE, Outcome, object_key, waiting};
use crate::source::{self, Body, ReadOptions, Source};

/// Runs `remove`. Each source is a resource or anything that `apply` accepts.
pub(crate) async fn run(settings: &Settings, args: RemoveArgs) -> Outcome {
    if args.hand_back {
        return Box::pin(crate::hand_back::run(settings, args)).await;
    }

    let mut pieces = Vec::new();
    let mut keys = Vec::new();
    let mut projects = Vec::new();
    let mut options = ReadOptions::for_cluster(settings, &args.variables)?;
    options.compose.is_removal = true;
    if args.volumes {
        options.refuse_empty_project()?;
    }
    source::refuse_unused_set(&args.sources, &options.set)?;
    for group in source::group_by_project(&args.sources) {
        let name = group[0];
        match source::read(&group, &options).await? {
            Source::Loaded(more) => pieces.extend(more.sources),
            Source::NotAPath if is_project(settings, name).await? => projects.push(name),
            Source::NotAPath => keys.push(named_object(settings, name).await?),
        }
    }

    if !args.volumes {
        pieces.retain(|piece| {
            let kept = volume_of_project(piece);
            if let Some(volume) = &kept {
                note_kept(settings, volume);
            }
            kept.is_none()
        });
    }

    let defined_keys = pieces.iter().flat_map(keys_of).collect::<Vec<_>>();
    let applications: Vec<ObjectKey> =
        keys.iter().chain(&defined_keys).filter(|key| key.kind == Kind::Gitops).cloned().collect();
    if args.keep {
        if applications.len() != keys.len() + defined_keys.len() + projects.len() {
            return Err(Error::usage(
                "`--keep` only applies to `gitops` objects, but other objects were also specified",
                "remove the other objects with a separate command",
            ));
        }
        return applications::release(settings, &applications).await;
    }
    let volumes = keys.iter().chain(&defined_keys).filter(|key| key.kind == Kind::Volume);
    let named = keys.iter().filter(|key| key.kind == Kind::Volume).count();
    if args.volumes || named > 0 {
        let volumes: Vec<_> = volumes.map(ObjectKey::short).collect();
        let what =
            if volumes.is_empty() || !projects.is_empty() { &args.sources } else { &volumes };
        confirm_deletion(settings, args.yes, what)?;
    }
    if !args.yes {
        applications::confirm_removal(settings, &applications).await?;
    }

    // Networks and volumes last: they cannot be removed while containers use them.
    keys.sort_by_key(|key| matches!(key.kind, Kind::Network | Kind::Volume));
    let client = settings.client()?;
    // The leader prunes them after the response, which therefore does not list them.
    let awaited = if args.wait { applications.as_slice() } else { &[] };
    let pruned = applications::pruned_with(&client, awaited).await?;

    let options = DeleteQuery { volumes: args.volumes, ..DeleteQuery::default() };
    let mut responses = Vec::new();
    if !pieces.is_empty() {
        // A node of 0.6 deletes every volume that it is sent.
        if !args.volumes && defined_keys.iter().any(|key| key.kind == Kind::Volume) {
            let what = "remove FILE without --volumes";
            crate::features::require_feature(&client, Feature::SafeDefaults, what).await?;
        }
        responses.push(remove_definitions(settings, &client, &args, pieces, &options).await?);
    }
    for name in projects {
        responses.push(remove_project(settings, &client, name, &options).await?);
    }
    for key in keys {
        responses.push(remove_object(settings, &client, &key, &options).await?);
    }

    if args.wait {
        waiting::removed(
            settings,
            &client,
            &responses,
            pruned,
            args.timeout.0,
            waiting::DownNodes::Skip,
        )
        .await?;
    }
    Ok(DONE)
}

/// Runs `down`: removes what the files declare, or the whole project that they belong to.
pub(crate) async fn remove_own_project(
    settings: &Settings,
    args: &DownArgs,
    whole_project: bool,
) -> Outcome {
    let mut options = ReadOptions::for_cluster(settings, &args.source.variables)?;
    (options.compose.is_removal, options.is_quiet) = (true, true);
    options.refuse_empty_project()?;
    let mut pieces = source::read_pieces(&args.source.sources, &options).await?.0;
    // A node of 0.6 deletes every volume that it is sent.
    let kept = pieces.extract_if(.., |piece| !args.volumes && volume_of_project(piece).is_some());
    let kept: Vec<ObjectKey> = kept.filter_map(|piece| volume_of_project(&piece)).collect();
    let body = Body::new(pieces);
    if body.is_empty() {
        return Err(source::no_definitions(&args.source.sources));
    }
    let name = body.projects();
    if name.contains(',') {
        return Err(Error::usage(
            "the files belong to several projects",
            "take them down one by one",
        ));
    }

    let (client, cluster) = (settings.client()?, settings.context()?.name().to_owned());
    let Some(project) = crate::releases::find_project(settings, &name).await? else {
        settings.printer.note(format_args!("{name} on {cluster}: nothing to remove"));
        return Ok(DONE);
    };
    if args.volumes {
        let volumes = project.objects.iter().filter(|key| key.kind == Kind::Volume);
        let volumes: Vec<_> = volumes.filter(|_| whole_project).map(ObjectKey::short).collect();
        let files = if whole_project { std::slice::from_ref(&name) } else { &args.source.sources };
        confirm_deletion(settings, args.yes, if volumes.is_empty() { files } else { &volumes })?;

        // A node of 0.6 cannot tell by the files whether another application has this directory's name.
        crate::features::require_feature(&client, Feature::SafeDefaults, "down --volumes").await?;
    }

    let query = DeleteQuery {
        source: Some(body.source.clone()),
        projects: name.clone(),
        whole_project,
        volumes: args.volumes,
        ..DeleteQuery::default()
    };
    let removed = client.remove(&query, body.text.clone()).await;
    let responses = [removed.map_err(|error| localize(&body, error))?];

    let limit = args.timeout.0;
    let is_complete = waiting::removed(
        settings,
        &client,
        &responses,
        Vec::new(),
        limit,
        waiting::DownNodes::Skip,
    )
    .await?;
    if !whole_project {
        for volume in &kept {
            note_kept(settings, volume);
        }
        return report_part(settings, &responses[0]).map(|()| DONE);
    }
    let has_volumes = project.objects.iter().any(|key| key.kind == Kind::Volume);
    let data = match (args.volumes, has_volumes) {
        (true, _) if !is_complete => "; the data on a node that is down goes when that returns",
        (true, _) => " with its data",
        (false, true) => "; its data stays until `smrctl down --volumes`",
        (false, false) => "",
    };
    settings.printer.note(format_args!("{name} on {cluster}: removed{data}"));
    for warning in responses.iter().flat_map(|it| &it.warnings) {
        let message = smr_model::vocabulary::shorten_keys(&warning.message, &project.group);
        settings.printer.note(format_args!("warning: {message}"));
    }
    Ok(DONE)
}

/// Names the services and volumes that have gone, because others of their project may stay.
fn report_part(settings: &Settings, response: &DeleteResponse) -> Result<(), Error> {
    for key in &response.deleted {
        match key.kind {
            Kind::Containers => {
                settings.printer.line(format_args!("{}: removed", key.service()))?
            }
            Kind::Volume => settings.printer.line(format_args!("{key}: removed"))?,
            _ => {}
        }
    }
    warn(settings, response);
    Ok(())
}

fn confirm_deletion(
    settings: &Settings,
    is_confirmed: bool,
    names: &[String],
) -> Result<(), Error> {
    let question = format!("Delete the data of `{}` for good?", names.join("`, `"));
    crate::question::confirm(settings, is_confirmed, &question)
}

/// Gives an error the positions in the user's files.
fn localize(body: &Body, error: smr_client::Error) -> Error {
    match error {
        smr_client::Error::Api(error) => Error::from(body.localize(*error)),
        error => error.into(),
    }
}

async fn remove_definitions(
    settings: &Settings,
    client: &Client,
    args: &RemoveArgs,
    pieces: Vec<SourceText>,
    options: &DeleteQuery,
) -> Result<DeleteResponse, Error> {
    let body = Body::new(pieces);
    if body.is_empty() {
        return Err(source::no_definitions(&args.sources));
    }

    let query = DeleteQuery {
        source: Some(body.source.clone()),
        projects: body.projects(),
        ..options.clone()
    };
    let response =
        client.remove(&query, body.text.clone()).await.map_err(|it| localize(&body, it))?;

    for key in &response.deleted {
        settings.printer.line(match settings.persona {
            _ if body.is_project => format!("{key}: removed"),
            Persona::Smr => format!("object removed: {}", key.kind),
            _ => format!("object proposed for deleting: {}", key.kind),
        })?;
    }
    response.kept.iter().for_each(|volume| note_kept(settings, volume));
    note_missing(settings, &response);
    warn(settings, &response);
    Ok(response)
}

async fn remove_project(
    settings: &Settings,
    client: &Client,
    name: &str,
    options: &DeleteQuery,
) -> Result<DeleteResponse, Error> {
    let response = client.delete_project(name, options).await?;

    settings.printer.lines(response.deleted.iter().map(|key| format!("{key}: removed")))?;
    if !options.volumes {
        settings
            .printer
            .note("note: volumes are kept; use `--volumes` to remove them and their data");
    }
    warn(settings, &response);
    Ok(response)
}

async fn remove_object(
    settings: &Settings,
    client: &Client,
    key: &ObjectKey,
    options: &DeleteQuery,
) -> Result<DeleteResponse, Error> {
    let response = client.delete_with(key, options.clone()).await.map_err(Error::from);
    let response = response.map_err(|err| match err.is_not_found() {
        true => Error::ResourceNotFound { resource: key.to_string(), hint: err.hint() },
        false => err,
    })?;

    settings.printer.line(match settings.persona {
        Persona::Smr => format!("object removed: {}", key.kind),
        _ => "object proposed for deleting".to_owned(),
    })?;
    warn(settings, &response);
    Ok(response)
}

/// Returns whether a source that is not a path names a Compose project. The name of a Docker
/// container or service keeps its meaning.
async fn is_project(settings: &Settings, name: &str) -> Result<bool, Error> {
    let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    let is_project = is_word
        && named_object(settings, name).await.is_err()
        && crate::releases::find_project(settings, name)
            .await
            .is_ok_and(|project| project.is_some());

    // This fails if the project in this directory has a service of that name.
    Ok(is_project && crate::names::qualify(settings, name).await? == name)
}

/// Returns the object that a source names, if it is not a path.
async fn named_object(settings: &Settings, name: &str) -> Result<ObjectKey, Error> {
    let err = match name.parse::<ObjectRef>() {
        Ok(resource) => return object_key(settings, &resource),
        Err(_) if name.contains('.') && !name.contains("/kind/") => {
            return Err(Error::NoSuchSource { source_name: name.to_owned() });
        }
        Err(err) => err,
    };
    if let Ok(resource) = smr_cli_runtime::args::resource(name) {
        let resource = crate::names::resolve(settings, &resource).await?;
        // A single word may be a missing directory, so it does not mean an object of the default group.
        if resource.group.is_some() {
            return object_key(settings, &resource);
        }
    }
    Err(Error::usage(
        format!("`{name}` is neither a path nor a resource: {err}"),
        "specify a file, directory, URL, `-`, or a resource such as KIND/GROUP/NAME",
    ))
}

/// Returns the keys of the objects defined in a piece.
fn keys_of(piece: &SourceText) -> Vec<ObjectKey> {
    let parsed = parse_for_removal(&piece.text, &SourceName::new(&piece.file));
    parsed.documents.iter().map(|document| document.definition.key()).collect()
}

/// Returns the key of a volume declared by a Compose file. Like `docker compose down`, `remove`
/// keeps these by default.
fn volume_of_project(piece: &SourceText) -> Option<ObjectKey> {
    if piece.columns.is_empty() || !piece.text.starts_with("kind: volume\n") {
        return None;
    }
    let parsed = parse_for_removal(&piece.text, &SourceName::new(&piece.file));
    parsed.documents.first().map(|document| document.definition.key())
}

/// Prints the cluster's warnings, as `apply` does.
fn warn(settings: &Settings, response: &DeleteResponse) {
    for warning in &response.warnings {
        settings.printer.note(format_args!("warning: {}", warning.message));
    }
}

fn note_kept(settings: &Settings, volume: &ObjectKey) {
    settings
        .printer
        .note(format_args!("kept: {volume}; use `--volumes` to remove it and its data"));
}

fn note_missing(settings: &Settings, response: &DeleteResponse) {
    for key in &response.missing {
        settings.printer.note(format_args!("note: `{key}` does not exist"));
    }
}
