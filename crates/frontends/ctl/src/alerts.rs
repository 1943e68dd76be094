//! `alerts`: active alerts and their receivers.

mod receivers;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{AlertsArgs, AlertsCommand, Output},
    error::exit,
    output::{CellColour, Table, age},
    settings::Settings,
};
use smr_wire::{Alert, AlertAnswer, NotificationState};

use super::{DONE, Outcome, names};

/// Runs `alerts` or one of its subcommands.
pub(crate) async fn run(settings: &Settings, args: AlertsArgs) -> Outcome {
    match args.command {
        None => list(settings, args.output.output).await,
        Some(AlertsCommand::Test(output)) => test(settings, output.output).await,
        Some(AlertsCommand::Add(args)) => receivers::add(settings, *args).await,
        Some(AlertsCommand::Rm { name }) => receivers::remove(settings, &name).await,
    }
}

async fn list(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let list = client.alerts().await?;
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name => printer.lines(list.items.iter().map(|alert| &alert.object))?,
        Output::Table | Output::Wide => {
            let table = table(&list.items, output == Output::Wide, Timestamp::now());
            let table = names::add_to(table, &client).await;
            printer.table(&table)?;
            for line in table.truncated("REASON") {
                printer.note(line);
            }
            for receiver in &list.receivers {
                if let Some(error) = &receiver.error {
                    printer.note(format_args!("receiver `{}`: {error}; retrying", receiver.name));
                }
            }
            let receivers = list.receivers.iter().map(|receiver| {
                let origin = if receiver.in_cluster { "" } else { ", in smr.toml" };
                format!("{} ({}{origin})", receiver.name, receiver.kind)
            });
            printer.note(match receivers.collect::<Vec<_>>().join(", ").as_str() {
                "" => "no notifications are sent: `smrctl alerts add NAME URL` adds a receiver"
                    .to_owned(),
                names => format!("receivers: {names}"),
            });
        }
    }
    settings.note_stale(&client, Some(list.revision));
    Ok(DONE)
}

async fn test(settings: &Settings, output: Output) -> Outcome {
    let test = settings.client()?.test_alerts().await?;
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&test)?,
        Output::Yaml => printer.yaml(&test)?,
        Output::Name => printer.lines(test.answers.iter().map(|answer| &answer.receiver))?,
        Output::Table | Output::Wide => printer.table(&test_results_table(&test.answers))?,
    }
    if test.answers.is_empty() {
        printer.note(format_args!(
            "no notification was sent: the leader `{}` has no receiver; `smrctl alerts add NAME URL` adds one",
            test.node
        ));
    }
    let all_ok = !test.answers.is_empty() && test.answers.iter().all(|answer| answer.ok);
    Ok(if all_ok { DONE } else { exit::REFUSED })
}

fn table(alerts: &[Alert], wide: bool, now: Timestamp) -> Table {
    let mut header = vec!["ALERT", "NODE", "STATE", "AGE", "NOTIFIED", "REASON"];
    if wide {
        header.push("HELP");
    }
    let mut table = Table::new(header);
    for alert in alerts {
        let notified = alert
            .last_notifications
            .iter()
            .filter(|(_, notification)| notification.state == NotificationState::FiringSent);
        let notified: Vec<&str> = notified.map(|(receiver, _)| receiver.as_str()).collect();
        let dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
        let (state, reason) = if alert.recovering {
            let reason = format!("its cause has ended; it was `{}`", alert.state);
            (("recovering".to_owned(), CellColour::Plain), reason)
        } else {
            ((alert.state.clone(), CellColour::Bad), alert.reason.clone())
        };

        let mut cells = vec![
            (alert.object.to_string(), CellColour::Plain),
            (dash(alert.node.clone()), CellColour::Plain),
            state,
            (age(alert.since, now), CellColour::Plain),
            (dash(notified.join(",")), CellColour::Plain),
            (dash(reason), CellColour::Plain),
        ];
        if wide {
            cells.push((alert.help.clone(), CellColour::Plain));
        }
        table.row(cells);
    }
    table
}

fn test_results_table(answers: &[AlertAnswer]) -> Table {
    let mut table = Table::new(["RECEIVER", "TYPE", "ANSWER"]);
    for answer in answers {
        let colour = if answer.ok { CellColour::Good } else { CellColour::Bad };
        table.row([
            (answer.receiver.clone(), CellColour::Plain),
            (answer.kind.clone(), CellColour::Plain),
            (answer.full_message(), colour),
        ]);
    }
    table
}
