//! `images --check`: newer images and newer tags.

use jiff::Timestamp;
use smr_cli_runtime::{
    args::Output,
    output::{Table, age},
    settings::Settings,
};
use smr_model::Feature;
use smr_wire::ImageCheckView;

use crate::{DONE, Outcome, features::require_feature};

/// Runs `images --check`. It fails if a registry did not answer, so that no script takes that for "up to date".
pub(crate) async fn run(settings: &Settings, output: Output) -> Outcome {
    let (client, printer) = (settings.client()?, settings.printer);
    require_feature(&client, Feature::SafeDefaults, "images --check").await?;
    let items = client.check_images(settings.only_group.as_deref()).await?.items;
    let service = |it: &ImageCheckView| format!("{}/{}", it.group, it.name);

    match output {
        Output::Json => printer.json(&items)?,
        Output::Yaml => printer.yaml(&items)?,
        Output::Name => printer.lines(items.iter().filter(|it| it.seen.is_some()).map(service))?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(["SERVICE", "IMAGE", "NEWER IMAGE", "NEWER TAG"]);
            for item in &items {
                let tag = if item.newer_tag.is_empty() { "-" } else { &item.newer_tag };
                let newer = newer_image(item, Timestamp::now());
                table.plain_row([service(item), item.image.clone(), newer, tag.to_owned()]);
            }
            printer.table(&table)?;
        }
    }

    for item in &items {
        if !item.error.is_empty() {
            printer.note(format_args!("error: cannot check `{}`: {}", item.image, item.error));
        } else if !item.tags_note.is_empty() {
            printer.note(format_args!(
                "note: `{}` may have a newer tag: {}",
                item.image, item.tags_note
            ));
        }
    }
    if items.iter().all(|it| it.error.is_empty()) {
        return Ok(DONE);
    }
    printer.note("hint: try again later; a private registry needs `smrctl registry login`");
    Ok(1)
}

fn newer_image(item: &ImageCheckView, now: Timestamp) -> String {
    if !item.error.is_empty() {
        return "unknown".to_owned();
    }
    let seen = item.seen.map(|it| format!("seen {} ago", age(it, now)));
    let due = item.due.map(|it| format!("due in {}", age(now, it)));
    let note = (!item.note.is_empty()).then(|| item.note.clone());

    let parts: Vec<String> = [seen, due, note].into_iter().flatten().collect();
    if parts.is_empty() { "-".to_owned() } else { parts.join("; ") }
}
