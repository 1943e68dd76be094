//! `top`: resource usage of nodes and replicas.

use std::cmp::Reverse;

use jiff::{Timestamp, tz::TimeZone};
use smr_cli_runtime::{
    args::{Output, TopArgs, TopKind, TopSort},
    error::Error,
    output::Table,
    settings::Settings,
};
use smr_client::Client;
use smr_wire::{
    ApiError, Code, NodeUsage, PastUsageQuery, ReplicaQuery, ReplicaUsage, SilentNode, UsagePeriod,
    UsageQuery, UsageSample,
};

use super::{DONE, Outcome, names, projects::Projects, selection::Selection, with_progress_note};

/// Runs `top`.
pub(crate) async fn run(settings: &Settings, args: TopArgs) -> Outcome {
    let client = settings.client()?;
    let selection = match &args.what {
        TopKind::Selected(text) => Some(select(settings, text).await?),
        TopKind::Replicas | TopKind::Nodes => None,
    };
    let is_selected = |path: &str| {
        selection
            .as_ref()
            .is_none_or(|(selection, projects)| selection.includes_path(projects, path))
    };
    if let Some(since) = args.since {
        return past(settings, &client, &args, since.seconds(Timestamp::now()), is_selected).await;
    }

    let query = UsageQuery::default();
    let mut report =
        with_progress_note(settings, "collecting usage from the nodes", client.usage(&query))
            .await?;
    let descending = |samples: &[UsageSample]| Reverse(sort_key(samples, args.sort));
    report.nodes.sort_by_key(|node| descending(&node.samples));
    report.replicas.sort_by_key(|replica| descending(&replica.samples));
    report.replicas.retain(|replica| is_selected(&replica.replica));
    if let Some(group) = &settings.only_group {
        let prefix = format!("containers/{group}/");
        report.replicas.retain(|replica| replica.replica.starts_with(&prefix));
    }
    let (printer, is_nodes) = (settings.printer, args.what == TopKind::Nodes);
    match args.output.output {
        Output::Json if is_nodes => printer.json(&report.nodes)?,
        Output::Json => printer.json(&report.replicas)?,
        Output::Yaml if is_nodes => printer.yaml(&report.nodes)?,
        Output::Yaml => printer.yaml(&report.replicas)?,
        Output::Name if is_nodes => printer.lines(report.nodes.iter().map(|it| &it.node))?,
        Output::Name => printer.lines(report.replicas.iter().map(|it| &it.replica))?,
        Output::Table | Output::Wide if is_nodes => printer.table(&nodes(&report.nodes))?,
        Output::Table | Output::Wide => {
            printer.table(&names::add_to(replicas(&report.replicas), &client).await)?
        }
    }
    note_silent(settings, &report.silent);
    Ok(DONE)
}

/// Resolves an argument, and refuses one that names nothing, such as a misspelled `nodes`.
async fn select(settings: &Settings, text: &str) -> Result<(Selection, Projects), Error> {
    let client = settings.client()?;
    let (projects, replicas) =
        (Projects::read(&client).await?, client.replicas(&ReplicaQuery::default()).await?);
    let selection = Selection::new(settings, text, &projects, &replicas.items)?;

    if replicas.items.iter().any(|it| selection.includes(&projects, &it.key.group, &it.key.name)) {
        return Ok((selection, projects));
    }
    let error =
        ApiError::new(Code::NotFound, format!("no project, service or replica is named `{text}`"));
    Err(error.hint("write `replicas`, `nodes`, or a name that `smrctl ps` lists").into())
}

pub(crate) fn note_silent(settings: &Settings, nodes: &[SilentNode]) {
    for SilentNode { node, message } in nodes {
        settings.printer.note(format_args!("no data from node `{node}`: {message}"));
    }
}

/// Runs `top --since`.
async fn past(
    settings: &Settings,
    client: &Client,
    args: &TopArgs,
    since: i64,
    is_selected: impl Fn(&str) -> bool,
) -> Outcome {
    let (printer, nodes) = (settings.printer, args.what == TopKind::Nodes);
    let query = PastUsageQuery {
        nodes,
        of: settings.only_group.clone().unwrap_or_default(),
        since,
        ..PastUsageQuery::default()
    };
    let mut usage = client.past_usage(&query).await?;
    usage.series.retain(|name, _| is_selected(&format!("containers/{name}")));
    let mut rows: Vec<_> = usage
        .series
        .iter()
        .map(|(name, it)| {
            past_row(if nodes { name.clone() } else { format!("containers/{name}") }, it, args.sort)
        })
        .collect();
    rows.sort();
    match args.output.output {
        Output::Json => printer.json(&usage)?,
        Output::Yaml => printer.yaml(&usage)?,
        Output::Name => printer.lines(rows.iter().map(|it| &it.1[0]))?,
        Output::Table | Output::Wide => {
            let mut table = Table::new([
                if nodes { "NODE" } else { "SERVICE" },
                "FROM",
                "CPU",
                "PEAK",
                "AT",
                "MEMORY",
                "PEAK",
                "AT",
                "REQUESTS",
                "5XX",
            ]);
            for (_, row) in rows {
                table.plain_row(row);
            }
            printer.table(&names::add_to(table, client).await)?;
        }
    }
    note_silent(settings, &usage.silent);
    Ok(if usage.silent.is_empty() { DONE } else { smr_cli_runtime::error::exit::REFUSED })
}

/// Returns a row with its sort key.
fn past_row(name: String, periods: &[UsagePeriod], sort: TopSort) -> (Reverse<u64>, [String; 10]) {
    let sum =
        |value: fn(&UsagePeriod) -> u64| periods.iter().map(value).fold(0, u64::saturating_add);
    let mean = |value| sum(value).checked_div(sum(|it| (it.peak_memory > 0).into()));
    let peak = |value: fn(&UsagePeriod) -> u64| {
        periods.iter().map(|it| (value(it), it.time)).max().unwrap_or_default()
    };
    let clock = |time| {
        Timestamp::from_second(time)
            .unwrap_or_default()
            .to_zoned_datetime(TimeZone::system())
            .strftime("%H:%M")
            .to_string()
    };
    let (cpu_peak, memory_peak) = (peak(|it| it.peak_cpu_millis.into()), peak(|it| it.peak_memory));
    let row = [
        name,
        clock(periods.first().map_or(0, |it| it.time)),
        cpu(mean(|it| it.cpu_millis.into())),
        cpu(Some(cpu_peak.0)),
        clock(cpu_peak.1),
        memory(mean(|it| it.memory)),
        memory(Some(memory_peak.0)),
        clock(memory_peak.1),
        sum(|it| it.requests.into()).to_string(),
        sum(|it| it.errors.into()).to_string(),
    ];
    (Reverse(if sort == TopSort::Cpu { cpu_peak.0 } else { memory_peak.0 }), row)
}

/// Returns the sort key: the latest sample, with the selected metric first.
fn sort_key(samples: &[UsageSample], sort: TopSort) -> (u64, u64) {
    let newest = samples.last().map_or((0, 0), |sample| (sample.cpu_millis, sample.memory));
    match sort {
        TopSort::Cpu => newest,
        TopSort::Memory => (newest.1, newest.0),
    }
}

fn nodes(list: &[NodeUsage]) -> Table {
    let mut table = Table::new([
        "NODE", "CPU", "CPU%", "RESERVED", "OF", "MEMORY", "MEMORY%", "RESERVED", "OF",
    ]);
    for node in list {
        let newest = node.samples.last();
        let percent = |used: Option<u64>, all: u64| match used {
            Some(used) if all > 0 => format!("{}%", used * 100 / all),
            _ => "-".to_owned(),
        };
        let (cpu_used, memory_used) = (newest.map(|it| it.cpu_millis), newest.map(|it| it.memory));
        table.plain_row([
            node.node.clone(),
            cpu(cpu_used),
            percent(cpu_used, node.cpu_millis),
            cpu(Some(node.reserved_cpu_millis)),
            cpu(Some(node.cpu_millis)),
            memory(memory_used),
            percent(memory_used, node.memory),
            memory(Some(node.reserved_memory)),
            memory(Some(node.memory)),
        ]);
    }
    table
}

fn replicas(list: &[ReplicaUsage]) -> Table {
    let mut table =
        Table::new(["REPLICA", "NODE", "CPU", "RESERVED", "LIMIT", "MEMORY", "RESERVED", "LIMIT"]);
    for replica in list {
        let newest = replica.samples.last();
        table.plain_row([
            replica.replica.clone(),
            replica.node.clone(),
            cpu(newest.map(|it| it.cpu_millis)),
            cpu(replica.reserved_cpu_millis),
            cpu(replica.limit_cpu_millis),
            memory(newest.map(|it| it.memory)),
            memory(replica.reserved_memory),
            memory(replica.limit_memory),
        ]);
    }
    table
}

/// Formats millicores as CPUs: `0.250`.
fn cpu(millis: Option<u64>) -> String {
    millis.map_or("-".to_owned(), |millis| format!("{}.{:03}", millis / 1000, millis % 1000))
}

/// Formats a size as `12.5 MiB`.
fn memory(bytes: Option<u64>) -> String {
    bytes.map_or("-".to_owned(), super::net::format_bytes)
}
