//! `audit`: who has changed, entered or revealed what.

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{AuditArgs, Output},
    error::exit,
    output::Table,
    settings::Settings,
};
use smr_wire::{AuditEntry, AuditQuery};

use crate::{
    DONE, Outcome, events::local_time, names, older_nodes::with_history, top::note_silent,
};

pub(crate) async fn run(settings: &Settings, args: AuditArgs) -> Outcome {
    let (printer, now) = (settings.printer, Timestamp::now());
    let query = AuditQuery {
        since: args.since.seconds(now),
        until: args.until.map(|it| it.seconds(now)),
        user: args.user.unwrap_or_default(),
        group: args.project.or_else(|| settings.only_group.clone()).unwrap_or_default(),
        local: false,
    };
    let client = settings.client()?;
    let list = with_history(&client, "audit", client.audit(&query)).await?;
    match args.output.output {
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name | Output::Table | Output::Wide => {
            let mut table = Table::new(["TIME", "USER", "VIA", "RESULT", "REQUEST", "OBJECTS"]);
            list.items.iter().for_each(|it| table.plain_row(row(it)));
            printer.table(&names::add_to(table, &client).await)?;
        }
    }
    if list.items.is_empty() {
        printer
            .note("note: no entries found; check the names, or look further back with `--since`");
    }
    if list.truncated {
        printer.note("note: these are the latest entries; `--until` shows earlier ones");
    }
    note_silent(settings, &list.silent);
    Ok(if list.silent.is_empty() { DONE } else { exit::REFUSED })
}

fn row(entry: &AuditEntry) -> [String; 6] {
    let result = match entry.status {
        0 => "interrupted",
        1..=399 => "ok",
        401 | 403 => "denied",
        _ => "failed",
    };
    let verb = match &*entry.method {
        "PUT" | "PATCH" => "change ",
        "DELETE" => "delete ",
        "REVEAL" => "reveal ",
        _ => "",
    };
    // Docker's ids are known by their beginning.
    let parts = entry
        .path
        .trim_start_matches("/objects")
        .split('/')
        .skip(1)
        .map(|it| it.get(..12).filter(|_| it.len() == 64).unwrap_or(it));
    let request = format!("{verb}{}", parts.collect::<Vec<_>>().join("/"));
    let objects = if entry.objects.is_empty() { "-".to_owned() } else { entry.objects.join(" ") };
    [
        local_time(entry.time),
        entry.user.clone(),
        format!("{}@{}", entry.api, entry.node),
        result.to_owned(),
        request,
        objects,
    ]
}
