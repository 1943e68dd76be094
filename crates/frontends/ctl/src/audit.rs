//! `audit`: who has changed, entered or revealed what.

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{AuditArgs, Output},
    error::exit,
    output::Table,
    settings::Settings,
};
use smr_wire::{AuditEntry, AuditQuery};

use crate::{DONE, Outcome, events::local_time, names, selection::Selection, top::note_silent};

pub(crate) async fn run(settings: &Settings, args: AuditArgs) -> Outcome {
    let (printer, now) = (settings.printer, Timestamp::now());
    let selection = match &args.project {
        Some(text) => Some(Selection::read(settings, text).await?),
        None => None,
    };
    let group = match &selection {
        Some((Selection::Project(project), _)) => Some(project.clone()),
        Some((Selection::Services { services, .. }, _)) => {
            services.first().map(|service| service.group.clone())
        }
        None => settings.only_group.clone(),
    };

    let query = AuditQuery {
        since: args.since.seconds(now),
        until: args.until.map(|it| it.seconds(now)),
        user: args.user.unwrap_or_default(),
        group: group.unwrap_or_default(),
        local: false,
    };
    let client = settings.client()?;
    let mut list = client.audit(&query).await?;
    if let Some((Selection::Services { services, .. }, _)) = &selection {
        list.items.retain(|entry| services.iter().any(|it| is_about(entry, &it.group, &it.name)));
    }

    match args.output.output {
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name | Output::Table | Output::Wide => {
            let mut table = Table::new(["TIME", "USER", "VIA", "RESULT", "ACTION", "OBJECTS"]);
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

/// Returns whether a request names a service, one of its replicas, or its whole project.
fn is_about(entry: &AuditEntry, group: &str, name: &str) -> bool {
    let replica_prefixes = [format!("{group}-{name}-"), format!("{name}-")];
    let is_own = |word: &str| {
        let is_index =
            |prefix: &String| word.strip_prefix(prefix).is_some_and(|it| it.parse::<u32>().is_ok());
        word == name || replica_prefixes.iter().any(is_index)
    };

    entry.objects.iter().chain([&entry.path]).any(|path| {
        let parts: Vec<&str> = path.split('/').collect();
        parts
            .windows(2)
            .any(|pair| (pair[0] == group && is_own(pair[1])) || pair == ["projects", group])
            || parts.contains(&format!("{group}_{name}").as_str())
    })
}

fn row(entry: &AuditEntry) -> [String; 6] {
    let result = match entry.status {
        0 => "interrupted",
        1..=399 => "ok",
        401 | 403 => "denied",
        _ => "failed",
    };
    let objects = if entry.objects.is_empty() { "-".to_owned() } else { entry.objects.join(" ") };
    [
        local_time(entry.time),
        entry.user.clone(),
        format!("{}@{}", entry.api, entry.node),
        result.to_owned(),
        action(&entry.method, &entry.path),
        objects,
    ]
}

/// Says in the words of commands what a request did. `-o json` has its path.
fn action(method: &str, path: &str) -> String {
    // Docker's ids are known by their beginning.
    let short = |part| str::get(part, ..12).filter(|_| part.len() == 64).unwrap_or(part);
    let parts: Vec<&str> = path.split('/').skip(1).map(short).collect();

    match (method, &parts[..]) {
        ("REVEAL", ["backup"]) => "create a cluster backup".to_owned(),
        (_, ["projects", name, "variables", ..]) => {
            format!("{} the variables of {name}", verb_of(method))
        }
        ("POST", ["apply", ..]) => "apply".to_owned(),
        ("POST", ["take-overs"]) => "take over".to_owned(),
        ("POST", ["operations" | "copies"]) => "operate on a volume".to_owned(),
        ("POST", [kind @ ("users" | "tokens")]) => format!("create a {}", singular(kind)),
        ("POST", ["images", "checks"]) => "check for newer images".to_owned(),
        ("PUT", ["images", "pushed"]) => "push an image".to_owned(),
        ("DELETE", ["images", "pushed"]) => "remove a pushed image".to_owned(),

        ("PUT", ["replicas", group, name, "files"]) => format!("copy to {group}/{name}"),
        (_, ["replicas", group, name, "files"]) => format!("copy from {group}/{name}"),
        (_, ["replicas", group, name, "port"]) => format!("port-forward {group}/{name}"),
        (_, ["jobs", group, name, job]) => format!("run or cancel job {group}/{name}/{job}"),
        ("GET" | "POST", ["replicas" | "rollouts" | "gitops", group, name, verb]) => {
            format!("{verb} {group}/{name}")
        }

        ("GET" | "POST", [kind, verb @ "create"]) => format!("{verb} a {}", singular(kind)),
        ("GET" | "POST", [kind, name @ .., verb]) if !name.is_empty() => {
            format!("{verb} {} {}", singular(kind), name.join("/"))
        }
        ("GET" | "POST", _) => parts.join(" "),

        (_, ["objects", name @ ..]) => format!("{} {}", verb_of(method), name.join("/")),
        (_, [kind, name @ ..]) => {
            format!("{} {} {}", verb_of(method), singular(kind), name.join("/"))
                .trim_end()
                .to_owned()
        }
        (_, []) => method.to_owned(),
    }
}

fn verb_of(method: &str) -> &'static str {
    match method {
        "DELETE" => "delete",
        "REVEAL" => "reveal",
        _ => "change",
    }
}

fn singular(kind: &str) -> &str {
    kind.strip_suffix('s').unwrap_or(kind)
}

#[cfg(test)]
mod tests {
    use super::action;

    #[test]
    fn a_request_is_described_in_the_words_of_commands() {
        let container = format!("/containers/{}/stop", "a".repeat(64));

        for (method, path, expected) in [
            ("GET", "/replicas/shop/shop-web-1/exec", "exec shop/shop-web-1"),
            ("GET", "/replicas/shop/web/files", "copy from shop/web"),
            ("POST", "/rollouts/shop/web/undo", "undo shop/web"),
            ("POST", "/rollback", "rollback"),
            ("REVEAL", "/projects/shop/variables/values", "reveal the variables of shop"),
            ("POST", "/users", "create a user"),
            ("REVEAL", "/objects/secret/shop/db", "reveal secret/shop/db"),
            ("DELETE", "/nodes/node-2", "delete node node-2"),
            ("PATCH", "/cluster/settings", "change cluster settings"),
            ("POST", "/containers/create", "create a container"),
            ("POST", &container, "stop container aaaaaaaaaaaa"),
        ] {
            assert_eq!(action(method, path), expected);
        }
    }
}
