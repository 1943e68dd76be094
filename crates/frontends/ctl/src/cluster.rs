//! `cluster`: members, leadership and settings.

use std::time::Duration;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{ClusterCommand, Output, SettingsArgs, TransferArgs, parse_workers},
    error::Error,
    output::{Table, member_table},
    settings::{Seconds, Settings},
};
use smr_wire::{
    ApiError, ClusterSettings, ClusterSettingsPatch, ClusterStatus, MemberInfo, Rebalance,
    TransferRequest, WorkerTrust,
};

use super::{DONE, Outcome, with_progress_note};

/// Runs a `cluster` subcommand.
pub(crate) async fn run(settings: &Settings, command: ClusterCommand) -> Outcome {
    match command {
        ClusterCommand::Status(output) => status(settings, output.output).await,
        ClusterCommand::Leader(output) => leader(settings, output.output).await,
        ClusterCommand::Transfer(args) => transfer(settings, &args).await,
        ClusterCommand::Settings(args) => change_settings(settings, &args).await,
    }
}

async fn status(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let status = client.cluster().await?;
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&status)?,
        Output::Yaml => printer.yaml(&status)?,
        Output::Name => printer.line(&status.id)?,
        Output::Table | Output::Wide => {
            printer.lines(summary(&status))?;
            printer.line("")?;
            printer.table(&member_table(&status.members, Timestamp::now()))?;
        }
    }
    print_notes(settings, &status.notes);
    settings.note_stale(&client, Some(status.revision));
    Ok(DONE)
}

/// Prints the notes of a node about the cluster's protection.
pub(crate) fn print_notes(settings: &Settings, notes: &[String]) {
    for note in notes {
        settings.printer.note(format_args!("note: {note}"));
    }
}

/// Returns the summary lines shown above the member table.
fn summary(status: &ClusterStatus) -> Vec<String> {
    let leader = match (find_leader(status), status.leader) {
        (Some(leader), _) => member_label(leader),
        (None, Some(id)) => format!("node {id}"),
        (None, None) => "unknown".to_owned(),
    };
    vec![
        format!("cluster:  {}", if status.id.is_empty() { "-" } else { &status.id }),
        format!("leader:   {leader}, term {}", status.term),
        format!(
            "voters:   {} of at most {}, quorum {}",
            status.voters.len(),
            status.settings.voters,
            status.quorum
        ),
        format!("revision: {}", status.revision),
    ]
}

fn find_leader(status: &ClusterStatus) -> Option<&MemberInfo> {
    let marked = status.members.iter().find(|member| member.leader);
    marked.or_else(|| status.members.iter().find(|info| Some(info.member.id) == status.leader))
}

/// Formats a member as `node-1 (1)`.
fn member_label(info: &MemberInfo) -> String {
    format!("{} ({})", info.member.name, info.member.id)
}

async fn leader(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let status = client.cluster().await?;
    let leader = find_leader(&status).ok_or(Error::NoLeader)?;
    match output {
        Output::Json => settings.printer.json(leader)?,
        Output::Yaml => settings.printer.yaml(leader)?,
        Output::Name => settings.printer.line(&leader.member.name)?,
        Output::Table | Output::Wide => settings.printer.line(member_label(leader))?,
    }
    settings.note_stale(&client, Some(status.revision));
    Ok(DONE)
}

async fn transfer(settings: &Settings, args: &TransferArgs) -> Outcome {
    let client = settings.client()?;
    let request = TransferRequest { to: args.node.clone() };
    let transferring = client.transfer(&request);
    let status = with_progress_note(settings, "transferring leadership", transferring).await?;
    let leader = find_leader(&status).ok_or(Error::NoLeader)?;

    let member = &leader.member;
    if let Some(wanted) =
        args.node.as_ref().filter(|it| **it != member.name && **it != member.id.to_string())
    {
        let message = format!("`{wanted}` did not stay the leader; {} leads", member_label(leader));
        let hint = "try again once it has been ready for a minute; a leader also steps down for a voter \
            that reaches more nodes, or if its disk is full";
        return Err(smr_wire::ApiError::new(smr_wire::Code::Conflict, message).hint(hint).into());
    }
    settings.printer.line(format_args!("{} leads", member_label(leader)))?;
    Ok(DONE)
}

async fn change_settings(settings: &Settings, args: &SettingsArgs) -> Outcome {
    let patch = parse(&args.changes)?;
    let client = settings.client()?;
    let current = match args.changes.is_empty() {
        true => client.settings().await?,
        false => {
            let changing = client.patch_settings(&patch);
            let changed = with_progress_note(settings, "changing the settings", changing).await;
            changed.map_err(|err| with_typed_names(err, &patch))?
        }
    };
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&current)?,
        Output::Yaml => printer.yaml(&current)?,
        Output::Name => printer.lines(rows(&current).map(|[name, _]| name))?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(["SETTING", "VALUE"]);
            for row in rows(&current) {
                table.plain_row(row);
            }
            printer.table(&table)?;
        }
    }
    if args.changes.is_empty() {
        settings.note_stale(&client, None);
    }
    Ok(DONE)
}

/// Rewrites a settings error in the names and units that the user typed.
fn with_typed_names(err: smr_client::Error, patch: &ClusterSettingsPatch) -> smr_client::Error {
    let down_after = patch.down_after_millis.map(|millis| format!("{millis}ms"));
    let is_of =
        |it: &ApiError| it.parameter.as_ref().is_some_and(|it| it.name == "downAfterMillis");
    let is_down_after = matches!(&err, smr_client::Error::Api(it) if is_of(it));
    let err = err.with_flag_names(&[
        ("voters", "voters", None),
        ("movesPerMinute", "moves_per_minute", None),
        ("downAfterMillis", "down_after", down_after),
    ]);
    match err {
        smr_client::Error::Api(it) if is_down_after => {
            (*it).hint("use 1s to 10m, or `default` to remove the override").into()
        }
        err => err,
    }
}

fn rows(settings: &ClusterSettings) -> [[String; 2]; 5] {
    let down_after = match settings.down_after_millis {
        None => "default".to_owned(),
        Some(millis) => {
            let length = jiff::SignedDuration::from_millis(millis.cast_signed());
            format!("{length:#}").replace(' ', "")
        }
    };
    [
        ["voters".to_owned(), settings.voters.to_string()],
        ["rebalance".to_owned(), settings.rebalance.as_str().to_owned()],
        ["moves_per_minute".to_owned(), settings.moves_per_minute.to_string()],
        ["down_after".to_owned(), down_after],
        ["workers".to_owned(), settings.workers.as_str().to_owned()],
    ]
}

/// Parses `KEY=VALUE` arguments into a patch. The cluster validates the ranges.
fn parse(changes: &[String]) -> Result<ClusterSettingsPatch, Error> {
    let mut patch = ClusterSettingsPatch::default();
    for change in changes {
        let (key, value) = change.split_once('=').ok_or_else(|| {
            Error::usage(format!("`{change}` is not an assignment"), "write `KEY=VALUE`")
        })?;
        let invalid = |allowed: &str| {
            Error::usage(format!("invalid value `{value}` for `{key}`"), format!("use {allowed}"))
        };
        let number = || value.parse::<u32>();
        match key.replace('-', "_").as_str() {
            "voters" => {
                patch.voters = Some(number().map_err(|_| invalid("an odd number from 1 to 9"))?);
            }
            "rebalance" => {
                patch.rebalance = Some(match value {
                    "off" => Rebalance::Off,
                    "on-join" => Rebalance::OnJoin,
                    "continuous" => Rebalance::Continuous,
                    _ => return Err(invalid("`off`, `on-join` or `continuous`")),
                });
            }
            "workers" => {
                parse_workers(value).map_err(|hint| {
                    Error::usage(format!("invalid value `{value}` for `{key}`"), hint)
                })?;
                patch.workers = Some(WorkerTrust::Restricted);
            }
            "moves_per_minute" | "movesPerMinute" => {
                patch.moves_per_minute =
                    Some(number().map_err(|_| invalid("a number from 1 to 1000"))?);
            }
            "down_after" | "downAfter" => {
                let duration = match value {
                    "default" => Duration::ZERO,
                    _ => {
                        let seconds: Seconds = value
                            .parse()
                            .map_err(|_| invalid("`5s`, up to `10m`, or `default`"))?;
                        seconds.0
                    }
                };
                let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
                patch.down_after_millis = Some(millis);
            }
            _ => {
                return Err(Error::usage(
                    format!("unknown setting `{key}`"),
                    "valid settings are voters, rebalance, moves_per_minute, down_after and workers",
                ));
            }
        }
    }
    Ok(patch)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(words: &[&str]) -> Result<ClusterSettingsPatch, Error> {
        parse(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn settings_are_read_as_they_are_shown() {
        let patch =
            words(&["voters=3", "rebalance=on-join", "down-after=1m", "moves_per_minute=5"]);
        let patch = patch.unwrap();
        assert_eq!((patch.voters, patch.rebalance), (Some(3), Some(Rebalance::OnJoin)));
        assert_eq!((patch.moves_per_minute, patch.down_after_millis), (Some(5), Some(60_000)));
        assert_eq!(words(&["down_after=default"]).unwrap().down_after_millis, Some(0));
        let shown = ClusterSettings { down_after_millis: Some(90_000), ..Default::default() };
        let shown = rows(&shown).map(|row| row.join("="));
        assert_eq!(
            shown,
            [
                "voters=5",
                "rebalance=off",
                "moves_per_minute=10",
                "down_after=1m30s",
                "workers=trusted"
            ]
        );
        assert_eq!(words(&["workers=restricted"]).unwrap().workers, Some(WorkerTrust::Restricted));
        for wrong in [
            "voters",
            "voters=x",
            "rebalance=yes",
            "down_after=soon",
            "color=red",
            "workers=trusted",
        ] {
            assert_eq!(words(&[wrong]).unwrap_err().exit_code(), 2, "{wrong}");
        }
    }
}
