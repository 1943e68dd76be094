//! `apply --take-over`: shows the plan, and follows the node that carries it out.

use smr_cli_runtime::{
    args::{ApplyArgs, Output},
    error::Error,
    settings::Settings,
};
use smr_client::Client;
use smr_wire::{ApplyQuery, TakeOverPhase, TakeOverRequest, TakeOverView};

use super::ApplyInput;
use crate::{DONE, Outcome, image, take_over};

pub(super) async fn run(
    settings: &Settings,
    client: &Client,
    input: &ApplyInput,
    query: ApplyQuery,
    args: &ApplyArgs,
) -> Outcome {
    if input.body.project.is_none() || !input.packs.is_empty() {
        return Err(Error::usage(
            "`--take-over` needs exactly one Compose project",
            "give its directory or its files",
        ));
    }

    let mut query = input.describe(ApplyQuery { settle: false, ..query });
    let request = TakeOverRequest {
        documents: input.body.text.clone(),
        timeout_seconds: args.waiting.timeout.0.as_secs(),
        ..TakeOverRequest::default()
    };

    let preview = client.take_over(&ApplyQuery { dry_run: true, ..query.clone() }, &request).await;
    let preview = preview.map_err(|error| input.localize(error))?;
    for warning in &preview.warnings {
        settings.printer.note(format_args!("warning: {}", input.body.localize_warning(warning)));
    }
    if args.dry_run {
        return print(settings, args, &preview, || settings.printer.lines(&preview.plan));
    }

    preview.plan.iter().for_each(|line| settings.printer.note(line));
    crate::question::confirm(
        settings,
        args.yes,
        "Stop these containers, and start the project in the cluster?",
    )?;

    let builds = input.body.builds();
    if !builds.is_empty() {
        query.builds =
            serde_json::json!(image::build::ship(settings, client, builds).await?).to_string();
    }

    let begun = client.take_over(&query, &request).await.map_err(|error| input.localize(error))?;
    let done = take_over::follow(settings, client, begun, TakeOverPhase::Done).await?;
    if matches!(args.output.output, Output::Json | Output::Yaml) {
        return print(settings, args, &done, || Ok(()));
    }

    take_over::print_result(settings, client, &done).await?;
    let objects: Vec<_> = done.objects.iter().collect();
    crate::routes::wait_and_print(settings, client, &objects, args.waiting.timeout.0).await?;
    Ok(DONE)
}

fn print(
    settings: &Settings,
    args: &ApplyArgs,
    view: &TakeOverView,
    as_text: impl FnOnce() -> Result<(), Error>,
) -> Outcome {
    match args.output.output {
        Output::Json => settings.printer.json(view)?,
        Output::Yaml => settings.printer.yaml(view)?,
        _ => as_text()?,
    }
    Ok(DONE)
}
