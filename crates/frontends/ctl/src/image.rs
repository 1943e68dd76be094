//! `image`: pushes images from the local Docker to the cluster, and lists the images of all nodes.

pub(crate) mod build;
pub(crate) mod check;
pub(crate) mod docker_host;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use jiff::Timestamp;
use smr_cli_runtime::{
    args::{ImageCommand, ImageNames, ImagePushArgs, Output},
    error::Error,
    output::{Table, age},
    settings::Settings,
};
use smr_client::Client;
use smr_engine::{DockerEngine, ImageContent, ImageStore as _, Owner, PresentLayers};
use smr_wire::{
    ApiError, Code, ImagePush, ImagePushPlan, ImagePushQuery, ImagePushed, StoredImage,
};

use super::{DONE, Outcome};

/// Interval between progress updates.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// The same if the output is a log.
const LOGGED_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const KEEPER_TIMEOUT: Duration = Duration::from_mins(1);

/// Runs an `image` subcommand.
pub(crate) async fn run(settings: &Settings, command: ImageCommand) -> Outcome {
    match command {
        ImageCommand::Push(args) => push(settings, args).await,
        ImageCommand::Ls(output) => list(settings, output.output).await,
        ImageCommand::Forget(names) => forget(settings, names).await,
    }
}

async fn push(settings: &Settings, args: ImagePushArgs) -> Outcome {
    let client = settings.client()?;
    let owner = Owner { cluster: String::new(), node: String::new() };
    let docker = DockerEngine::new(&docker_host::find(&settings.home)?, owner);
    // Resolve all names first, so that an unknown one fails before anything is sent.
    let mut images = Vec::new();
    for name in &args.images.images {
        let found = docker.image_content(name).await?;
        images.push((name, found.ok_or_else(|| not_found_error(name))?));
    }
    let mut pushed = Vec::new();
    for (name, image) in images {
        let done = push_one(settings, &client, &docker, name, &image, PushKind::Tag).await?;
        for object in &done.outdated {
            settings.printer.note(format_args!(
                "{object} keeps running its current image; apply its file to release the new one, with its migrations"
            ));
        }
        pushed.push(done);
    }
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&pushed)?,
        Output::Yaml => printer.yaml(&pushed)?,
        Output::Name => printer.lines(pushed.iter().map(|it| &it.image))?,
        Output::Table | Output::Wide => {
            let line =
                |it: &ImagePushed| format!("{}: {} on node `{}`", it.image, it.digest, it.node);
            printer.lines(pushed.iter().map(line))?;
        }
    }
    Ok(DONE)
}

fn not_found_error(name: &str) -> Error {
    let message = format!("image `{name}` not found in the local Docker");
    ApiError::new(Code::NotFound, message).hint("`docker images` lists the local images").into()
}

/// How a pushed image gets to its services.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PushKind {
    /// Its tag moves.
    Tag,
    /// An apply names its digest.
    Build,
}

async fn push_one(
    settings: &Settings,
    client: &Client,
    docker: &DockerEngine,
    name: &str,
    image: &ImageContent,
    kind: PushKind,
) -> Result<ImagePushed, Error> {
    let is_build = kind == PushKind::Build;
    let ImageContent { id, layers, size, arch, .. } = image.clone();
    let build = is_build.then(|| image.content_digest());
    let request = ImagePush { image: name.to_owned(), id, layers, size, arch, build };
    let plan = client.plan_image_push(&request).await?;
    if let Some(warning) = &plan.warning {
        settings.printer.note(format_args!("warning: {warning}"));
    }

    let build = plan.build.clone();
    let mut query = ImagePushQuery { image: name.to_owned(), present: None, build };
    if plan.present {
        settings.printer.note(format_args!("{name}: already present on node `{}`", plan.node));
        query.present = Some(request.id);
        return Ok(client.push_image(&query, stream::empty::<io::Result<Bytes>>().boxed()).await?);
    }
    match send(settings, client, docker, &query, image, &plan).await {
        // The node may have lost a layer since the plan was made, so retry with all layers.
        Err(smr_client::Error::Api(_)) if plan.layers > 0 || !plan.blobs.is_empty() => {
            let plan = ImagePushPlan { layers: 0, blobs: Vec::new(), ..plan };
            Ok(send(settings, client, docker, &query, image, &plan).await?)
        }
        sent => Ok(sent?),
    }
}

/// Sends an image, omitting the layers that the node already has.
async fn send(
    settings: &Settings,
    client: &Client,
    docker: &DockerEngine,
    query: &ImagePushQuery,
    image: &ImageContent,
    plan: &ImagePushPlan,
) -> Result<ImagePushed, smr_client::Error> {
    let present = PresentLayers { lowest: plan.layers as usize, blobs: plan.blobs.clone() };
    let total = image.layers.len();
    let name = &query.image;
    settings.printer.note(format_args!(
        "{name}: sending {} of {total} layers to node `{}`",
        total.saturating_sub(present.count()),
        plan.node
    ));
    let sent = Arc::new(AtomicU64::new(0));
    let archive: BoxStream<'static, io::Result<Bytes>> =
        match docker.save_image(&image.id, &present).await {
            Ok(archive) => {
                let counter = Arc::clone(&sent);
                let counted = archive.map(move |chunk| {
                    let chunk = chunk.map_err(|error| io::Error::other(error.full_message()))?;
                    counter.fetch_add(chunk.len() as u64, Relaxed);
                    Ok(chunk)
                });
                counted.boxed()
            }
            Err(error) => stream::iter([Err(io::Error::other(error.full_message()))]).boxed(),
        };
    let mut sending = std::pin::pin!(client.push_image(query, archive));
    let mut screen = crate::screen::Screen::new(settings.printer);
    let interval = if screen.redraws { PROGRESS_INTERVAL } else { LOGGED_PROGRESS_INTERVAL };
    let mut ticker = tokio::time::interval_at(tokio::time::Instant::now() + interval, interval);
    let progress = || format!("{name}: {} sent", megabytes(sent.load(Relaxed)));
    loop {
        tokio::select! {
            done = &mut sending => {
                screen.clear();
                return done.inspect(|_| settings.printer.note(progress()));
            }
            _ = ticker.tick() => match screen.redraws {
                true => screen.draw(&[progress()]),
                false => screen.note(&progress()),
            },
        }
    }
}

/// Sends those images with large files that the node lacks. Nothing uses them until an apply names them.
pub(crate) async fn push_large_files(
    settings: &Settings,
    client: &Client,
    images: &[smr_pack::LargeImage],
) -> Result<(), Error> {
    for image in images {
        let (name, build) = (smr_model::LARGE_FILES_REPOSITORY.to_owned(), Some(image.digest()));
        let mut query = ImagePushQuery { image: name, present: build.clone(), build };
        if client.push_image(&query, stream::empty::<io::Result<Bytes>>().boxed()).await.is_ok() {
            continue;
        }

        query.present = None;
        let (files, size) = (image.describe(), megabytes(image.size()));
        settings.printer.note(format_args!("sending {files} ({size})"));
        client.push_image(&query, image.archive()).await.inspect_err(|_| {
            settings.printer.note("note: nothing was changed; run the command again")
        })?;
    }
    Ok(())
}

/// Waits until the images of these groups that are in no registry have their copies, and warns otherwise.
pub(crate) async fn wait_for_keepers(
    settings: &Settings,
    client: &Client,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
    timeout: Duration,
) {
    let mut exposed = Vec::new();
    let copied = async {
        while let Ok(kept) = client.kept_images().await {
            exposed = kept.items;
            exposed.retain(|it| is_wanted(&it.group) && !it.pending.is_empty());
            if exposed.iter().all(|it| it.lost) {
                break;
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
    };
    let copied = crate::with_progress_note(settings, "copying images to a second node", copied);
    let _ = tokio::time::timeout(timeout.min(KEEPER_TIMEOUT), copied).await;
    for it in exposed {
        let state = match it.lost {
            true => "is on no reachable manager".to_owned(),
            false => format!("has not reached {} yet", it.pending.join(" and ")),
        };
        settings.printer.note(format_args!(
            "warning: `{}` of `{}` {state}, so a failover or rollback may lack it",
            it.image, it.group
        ));
    }
}

/// Formats a size as `12.3 MB`.
fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1_000_000.0)
}

async fn list(settings: &Settings, output: Output) -> Outcome {
    let list = settings.client()?.stored_images().await?;
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name => printer.lines(list.items.iter().map(|image| &image.image))?,
        Output::Table | Output::Wide => printer.table(&table(&list.items, Timestamp::now()))?,
    }
    if !list.silent.is_empty() {
        printer.note(format_args!("no response from: {}", list.silent.join(", ")));
    }
    Ok(DONE)
}

fn table(images: &[StoredImage], now: Timestamp) -> Table {
    let mut table = Table::new(["IMAGE", "ID", "SIZE", "NODES", "PUSHED"]);
    for image in images {
        let id = image.digest.trim_start_matches("sha256:").chars().take(12).collect();
        let pushed = image.pushed.map_or_else(|| "-".to_owned(), |time| age(time, now));
        let (size, nodes) = (megabytes(image.size), image.nodes.join(", "));
        table.plain_row([image.image.clone(), id, size, nodes, pushed]);
    }
    table
}

async fn forget(settings: &Settings, names: ImageNames) -> Outcome {
    let client = settings.client()?;
    for name in &names.images {
        if !client.forget_image(name).await?.forgotten {
            let message = format!("`{name}` was not pushed to the cluster");
            let hint = "`smrctl image ls` lists the pushed images";
            return Err(ApiError::new(Code::NotFound, message).hint(hint).into());
        }
        settings.printer.line(format_args!("{name}: now pulled from its registry"))?;
    }
    Ok(DONE)
}
