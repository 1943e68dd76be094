//! `ps`, `containers`, `images`.

use std::time::Duration;

use futures_util::StreamExt as _;
use jiff::Timestamp;
use serde_json::Value;
use smr_cli_runtime::{
    args::{Output, ReplicaViewArgs},
    error::Error,
    output::{
        image_table, legacy_replica_table, project_table, reason_lines, replica_table,
        sort_replicas, unavailable_node_notes,
    },
    settings::{Persona, Settings, stderr_is_terminal},
};
use smr_client::Client;
use smr_model::{Kind, ObjectRef, ReasonCode, ReplicaStatus};
use smr_wire::{ReplicaList, ReplicaQuery, StreamItem, WatchKind, WatchQuery};

use super::{DONE, Outcome, inspect, names, replica};

/// Maximum number of reasons shown below the table.
const MAX_REASONS: usize = 10;
/// Changes within this interval are batched into one refresh.
const DEBOUNCE: Duration = Duration::from_millis(100);
const CLEAR_SCREEN: &str = "\x1b[2J\x1b[H";

/// Shows all replicas or `only` some, once or whenever something changes.
pub(crate) async fn replicas(
    settings: &Settings,
    only: Option<&ObjectRef>,
    view: &ReplicaViewArgs,
) -> Outcome {
    let client = settings.client()?;
    let output = view.output.output;
    if !view.watch {
        if show(settings, &client, only, output).await? == 0
            && let Some(resource) = only
        {
            // Tell a mistake from an object without replicas.
            inspect::fetch(&client, &names::resolve_key(settings, resource).await?, false).await?;
        }
        return Ok(DONE);
    }
    let query = WatchQuery { what: Some("replicas".to_owned()), ..WatchQuery::default() };
    let mut stream = client.watch(&query).await?;
    // Skip the initial state, which `show` lists. Only later changes trigger a refresh.
    while next_change(&client, &mut stream).await? != WatchKind::Synced {}
    let redraw = settings.printer.is_terminal() && matches!(output, Output::Table | Output::Wide);
    loop {
        if redraw {
            settings.printer.bytes(CLEAR_SCREEN.as_bytes())?;
        }
        show(settings, &client, only, output).await?;
        if !redraw {
            settings.printer.line("")?;
        }
        // Redraw every second even without changes, to update the ages.
        let idle = if redraw { Duration::from_secs(1) } else { Duration::MAX };
        if let Ok(result) = tokio::time::timeout(idle, next_change(&client, &mut stream)).await {
            result?;
            let debounce = async {
                loop {
                    next_change(&client, &mut stream).await?;
                }
            };
            if let Ok(result) = tokio::time::timeout(DEBOUNCE, debounce).await {
                let result: Result<(), Error> = result;
                result?;
            }
        }
    }
}

type Stream = futures_util::stream::BoxStream<'static, Result<StreamItem, smr_client::Error>>;

/// Waits for the next watch event.
async fn next_change(client: &Client, stream: &mut Stream) -> Result<WatchKind, Error> {
    loop {
        match stream.next().await {
            Some(Ok(StreamItem::Watch(event))) => return Ok(event.kind),
            Some(Ok(_)) => {}
            Some(Err(err)) => return Err(err.into()),
            None => {
                let url = client.url().to_owned();
                let source = std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into();
                return Err(smr_client::Error::Lost { url, source }.into());
            }
        }
    }
}

/// Returns the number of replicas that it has shown.
async fn show(
    settings: &Settings,
    client: &Client,
    only: Option<&ObjectRef>,
    output: Output,
) -> Result<usize, Error> {
    let query = ReplicaQuery { group: settings.only_group.clone(), name: None };
    let mut list = client.replicas(&query).await?;
    let mut is_project = false;
    if let Some(resource) = only {
        let mut selected = replica::select(settings, &list.items, resource)?;
        if selected.is_empty() {
            selected = crate::projects::select(client, &list.items, resource).await?;
            is_project = true;
        }
        list.items.retain(|it| selected.contains(&it.key));
    }
    sort_replicas(&mut list.items);
    print(settings, &list, output, is_project)?;
    settings.note_stale(client, Some(list.revision));
    Ok(list.items.len())
}

fn print(
    settings: &Settings,
    found: &ReplicaList,
    output: Output,
    is_project: bool,
) -> Result<(), Error> {
    let (printer, list) = (settings.printer, &found.items);
    match output {
        Output::Table | Output::Wide => {
            let wide = output == Output::Wide;
            let now = Timestamp::now();
            let table = match settings.persona {
                _ if is_project && !wide => project_table(list, now),
                Persona::Smr if !wide => legacy_replica_table(list, now),
                _ => replica_table(list, &found.service_addresses, wide, now),
            };
            printer.table(&table.with_names(&names::by_resource(list)))?;
            for line in unavailable_node_notes(list) {
                printer.note(line);
            }
            // Reasons are shown only on a terminal, unless data is at stake.
            let shows_all = !wide && printer.is_terminal() && stderr_is_terminal();
            let is_shown = |replica: &&ReplicaStatus| {
                shows_all
                    || replica.reason.as_ref().is_some_and(|reason| {
                        reason.is_about_data() || reason.code == ReasonCode::DataBusy
                    })
            };
            let reasons = reason_lines(&list.iter().filter(is_shown).cloned().collect::<Vec<_>>());
            for line in reasons.iter().take(MAX_REASONS) {
                printer.note(line);
            }
            if reasons.len() > MAX_REASONS {
                let more = reasons.len() - MAX_REASONS;
                printer.note(format_args!("and {more} more: `smrctl ps --output wide`"));
            }
            Ok(())
        }
        Output::Json => printer.json(&documents(list)),
        Output::Yaml => printer.yaml(&documents(list)),
        Output::Name => printer.lines(list.iter().map(|replica| &replica.key)),
    }
}

/// Serialises statuses with the state that the table shows, so that scripts do not count a replica
/// on a down node as running.
fn documents(list: &[ReplicaStatus]) -> Vec<Value> {
    let document = |status: &ReplicaStatus| {
        let mut document =
            serde_json::to_value(status).expect("a status always serializes to JSON");
        if status.node_down {
            document["lastState"] = status.state.as_str().into();
            document["state"] = status.shown_state().into();
        }
        document
    };
    list.iter().map(document).collect()
}

/// Runs `images`.
pub(crate) async fn images(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let images = client.images().await?;
    let mut list = images.items;
    if let Some(group) = &settings.only_group {
        let start = format!("{}/{group}/", Kind::Containers);
        list.retain(|image| image.container.starts_with(&start));
    }
    list.sort_by(|a, b| smr_model::natural_cmp(&a.container, &b.container));
    let printer = settings.printer;
    match output {
        Output::Table | Output::Wide => {
            printer.table(&names::add_to(image_table(&list), &client).await)?
        }
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name => {
            for image in &list {
                printer.line(&image.image)?;
            }
        }
    }
    settings.note_stale(&client, Some(images.revision));
    Ok(DONE)
}
