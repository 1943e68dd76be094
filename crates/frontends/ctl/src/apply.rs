//! `apply` and `diff`.

mod losses;
mod report;
mod stopped;
mod take_over;
mod wait;

use std::{collections::BTreeSet, io::IsTerminal as _, path::Path};

use serde_json::Value;
use smr_cli_runtime::{
    args::{ApplyArgs, DiffArgs, SourceArgs},
    error::{Error, exit},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{Feature, Kind, MASK, ObjectKey, PortMapping, ReplicaKey};
use smr_pack::BuildSelection;
use smr_wire::{
    ApplyAction, ApplyQuery, ApplyResponse, FieldChange, NodeView, PackApply, ReplicaQuery,
};

use super::{DONE, Outcome, image, pack};
use crate::{
    source::{self, Body, ReadOptions, Source},
    volume::project_backups::Project,
};

/// Runs `apply`.
pub(crate) async fn run(settings: &Settings, args: ApplyArgs) -> Outcome {
    let built_services = args.build.as_deref().or(args.builds_from.as_ref().map(|_| &[][..]));
    let repeats_warnings = args.verbose || args.dry_run;
    let input = ApplyInput::read(settings, &args.source, built_services, repeats_warnings).await?;
    let client = settings.client()?;
    let mut query = ApplyQuery {
        dry_run: args.dry_run,
        settle: args.waiting.wait,
        here: args.here,
        ignore_pull_failures: args.ignore_pull_failures,
        remove_orphans: args.remove_orphans,
        further_file: is_further_file(&args.source),
        ..ApplyQuery::default()
    };
    if input.body.project.is_some() {
        query.commit = args.source.sources.first().map(|it| git_commit(it)).unwrap_or_default();
    }

    if args.backup && input.body.project.is_none() {
        return Err(Error::usage(
            "`--backup` needs one whole Compose project",
            "apply its directory or file alone, or run `smrctl volume backup GROUP --wait` first",
        ));
    }

    let builds = input.body.builds();
    let large_images = input.body.large_images();
    if !large_images.is_empty() {
        crate::features::require_feature(&client, Feature::SafeDefaults, "largeData").await?;
    }
    let large_images = if args.dry_run { Vec::new() } else { large_images };
    if args.take_over {
        image::push_large_files(settings, &client, &large_images).await?;
        return take_over::run(settings, &client, &input, query, &args).await;
    }

    let is_terminal =
        std::io::stdin().is_terminal() && smr_cli_runtime::settings::stderr_is_terminal();
    let asks = is_terminal && !args.yes;
    // A mistake in the file should not take a whole build, upload or backup to show.
    let is_slow =
        (args.build.is_some() && !builds.is_empty()) || args.backup || !large_images.is_empty();
    if (is_slow || asks) && !args.dry_run {
        let planned = preview(&client, &input, &query).await?;
        if asks {
            query.confirmed = losses::confirm(settings, &planned)?;
        }
    }

    if let Some(project) = &args.builds_from {
        let promoted = image::build::promote(&client, project, &builds).await?;
        query.builds = serde_json::json!(promoted).to_string();
    } else if args.build.is_none() || builds.is_empty() {
        // `up` asks for a build whether or not the project has one.
    } else if args.dry_run {
        settings
            .printer
            .note("note: a dry run builds nothing, so changes to the source are not shown");
    } else {
        query.builds =
            serde_json::json!(image::build::ship(settings, &client, builds).await?).to_string();
    }

    image::push_large_files(settings, &client, &large_images).await?;

    // After the build, so that the backup lacks as little as possible.
    if args.backup && !args.dry_run {
        query.backup = back_up(settings, &client, &input.body).await?;
    }

    let is_confirmed = !query.confirmed.is_empty();
    let response = send_confirmed(settings, &client, &input, query).await?;
    report::print_results(settings, &input.body, &response, &args)?;
    report::print_warnings(settings, &input.body, &response, is_confirmed);
    report::print_orphans(settings, &input.body, &response, &args);

    if args.waiting.wait && !args.dry_run {
        wait::run(settings, &client, &input.body, &response, &args).await?;
    }
    if !args.dry_run && response.results.iter().any(|it| it.action != ApplyAction::Unchanged) {
        for release in &response.releases {
            crate::volume::owners::print_risks(settings, &client, &release.group).await;
        }
    }
    Ok(DONE)
}

/// Returns whether the sources are files such as `tools.yaml`, without the project's usual one.
fn is_further_file(source: &SourceArgs) -> bool {
    source.sources.iter().all(|name| smr_pack::is_further_file(Path::new(name)))
}

/// Backs up the project as it runs now. Returns the name, or nothing before its first release.
async fn back_up(settings: &Settings, client: &Client, body: &Body) -> Result<String, Error> {
    let group = smr_model::project_group(&body.projects());
    let Some(project) = Project::find(settings, client, &group).await? else {
        settings
            .printer
            .note(format_args!("note: `{group}` has no replicas, so nothing is backed up"));
        return Ok(String::new());
    };
    let name = project.back_up_before_release().await;
    name.inspect_err(|_| settings.printer.note("note: nothing is released without the backup"))
}

/// Returns the Git commit that a project's directory has checked out, or nothing.
fn git_commit(source: &str) -> String {
    let path = Path::new(source);
    let directory = if path.is_file() { path.parent().unwrap_or(path) } else { path };

    source::git(directory, &["rev-parse", "--verify", "--quiet", "HEAD"]).unwrap_or_default()
}

/// Prints what the nodes noticed when they started the changed objects, such as a volume of the
/// image that pins a replica.
pub(crate) async fn print_replica_warnings(
    settings: &Settings,
    client: &Client,
    changed: BTreeSet<&ObjectKey>,
    releases: &[smr_wire::AppliedRelease],
) -> Result<(), Error> {
    if changed.iter().all(|key| key.kind != Kind::Containers) {
        return Ok(());
    }

    let query = ReplicaQuery::default();
    let (replicas, volumes) = tokio::join!(client.replicas(&query), client.volumes());
    let mut replicas = replicas?.items;
    replicas.retain(|replica| changed.contains(&replica.key.object()));

    let mut warnings = BTreeSet::new();
    for volume in volumes.into_iter().flat_map(|list| list.items) {
        let is_own =
            |key: &ReplicaKey| key.group == volume.group && key.generated_name() == volume.replica;
        if replicas.iter().any(|replica| is_own(&replica.key)) {
            warnings.extend(volume.problem.map(|problem| problem.message));
        }
    }

    for replica in replicas {
        let refusal = replica.reason.clone().filter(|_| replica.is_not_listening());
        warnings.extend(replica.warnings.into_iter().chain(refusal.map(|it| it.message)));
    }

    for warning in warnings {
        settings
            .printer
            .note(format_args!("warning: {}", crate::release_plan::reword(&warning, releases)));
    }
    Ok(())
}

/// Returns the addresses of the objects' published ports: `web: http://node-2:8080`. Ports with
/// `mode: host` are only listed for a Compose project.
pub(crate) async fn published_addresses(
    client: &Client,
    applied: &[&ObjectKey],
    is_project: bool,
) -> Result<Vec<String>, Error> {
    let containers = applied.iter().filter(|it| it.kind == Kind::Containers);
    let applied: BTreeSet<_> = containers.map(|it| (&it.group, &it.name)).collect();
    if applied.is_empty() {
        return Ok(Vec::new());
    }
    let mut replicas = client.replicas(&ReplicaQuery::default()).await?.items;
    replicas.retain(|it| applied.contains(&(&it.key.group, &it.key.name)));
    // An ingress port needs one address only. A node with a ready replica leads to this object even
    // if another one publishes the same port.
    replicas.sort_by_key(|it| !it.ready);
    let mut listed = BTreeSet::new();
    for replica in &mut replicas {
        let is_first = listed.insert((replica.key.group.clone(), replica.key.name.clone()));
        replica.ports.retain(|port| if port.is_ingress() { is_first } else { is_project });
    }
    replicas.retain(|it| !it.ports.is_empty());
    if replicas.is_empty() {
        return Ok(Vec::new());
    }
    let nodes = client.nodes().await?.items;
    let mut lines = Vec::new();
    for replica in &replicas {
        // Node names do not resolve, so use the host of the node's peer address.
        let node = nodes.iter().find(|node| node.status.id == replica.node_id);
        // A restricted worker may be behind a router, and such ports answer on a manager too.
        let is_restricted = |node: &NodeView| node.member.as_ref().is_some_and(|it| it.restricted);
        let node = if node.is_some_and(is_restricted)
            && replica.ports.iter().all(PortMapping::is_ingress)
        {
            nodes.iter().find(|node| node.leader).or(node)
        } else {
            node
        };
        let host = node.and_then(|node| node.status.peer.rsplit_once(':')).map(|(host, _)| host);
        let host = host.filter(|host| !matches!(*host, "0.0.0.0" | "[::]"));
        lines.extend(addresses(&replica.key.name, host.unwrap_or(&replica.node), &replica.ports));
    }
    lines.sort();
    lines.dedup();

    // A firewall rule that closes such a port on one server leaves it open on the others.
    let everywhere =
        replicas.iter().flat_map(|it| &it.ports).filter(|port| port.is_ingress() && is_project);
    let everywhere =
        Vec::from_iter(everywhere.map(|port| port.host.as_str()).collect::<BTreeSet<_>>());
    if nodes.len() > 1 && !everywhere.is_empty() {
        lines.push(format!("note: these ports answer on every node: {}", everywhere.join(", ")));
    }
    Ok(lines)
}

/// Formats a replica's published ports. TCP ports are shown as HTTP URLs, the most common case, except
/// those of SSH, mail, DNS, message brokers and databases.
fn addresses(name: &str, node: &str, ports: &[PortMapping]) -> Vec<String> {
    const OTHER_PROTOCOLS: [&str; 15] = [
        "22", "25", "53", "143", "465", "587", "993", "1883", "2222", "3306", "5432", "5672",
        "6379", "8883", "27017",
    ];
    let published = ports.iter().filter(|port| !port.host.is_empty());
    let address = |port: &PortMapping| {
        let (address, host) = port.host.rsplit_once(':').unwrap_or(("", &port.host));
        let is_any = matches!(address, "" | "0.0.0.0" | "[::]" | "::");
        let machine = if is_any { node } else { address };
        match port.container.split_once('/') {
            Some((_, protocol)) if protocol != "tcp" => {
                format!("{name}: {machine}:{host}/{protocol}")
            }
            _ if OTHER_PROTOCOLS.contains(&port.container.trim_end_matches("/tcp")) => {
                format!("{name}: {machine}:{host}")
            }
            _ => format!("{name}: http://{machine}:{host}"),
        }
    };
    published.map(address).collect()
}

/// Runs `diff`, which shows field by field what an apply would change.
pub(crate) async fn diff(settings: &Settings, args: DiffArgs) -> Outcome {
    let input = ApplyInput::read(settings, &args.source, None, true).await?;
    let query = ApplyQuery { dry_run: true, ..ApplyQuery::default() };
    let client = settings.client()?;
    let response = request(&client, &input, query).await?;
    report::print_warnings(settings, &input.body, &response, false);
    let mut text = diff_text(&response, args.reveal || settings.printer.is_terminal());
    text.push_str(&crate::volume::files::conflict_lines(&client, &response).await?);
    settings.printer.text(&text)?;
    Ok(if args.exit_code && !text.is_empty() { exit::REFUSED } else { DONE })
}

/// The input of an apply.
struct ApplyInput {
    /// Definitions rendered by the client.
    body: Body,
    /// Packs from registries. The node verifies their signatures, so it also renders them.
    packs: Vec<Value>,
    set: Vec<String>,
    /// Whether the target node is on this machine.
    is_local: bool,
}

impl ApplyInput {
    /// Reads the sources. `build` has the services after `--build`; all are built if it is empty.
    async fn read(
        settings: &Settings,
        args: &SourceArgs,
        build: Option<&[String]>,
        repeats_warnings: bool,
    ) -> Result<Self, Error> {
        let selection = match build {
            None => BuildSelection::None,
            Some([]) => BuildSelection::All,
            Some(names) => BuildSelection::Named(names.to_vec()),
        };
        let input = Self::read_with(settings, args, selection, repeats_warnings).await?;

        let plans = input.body.builds();
        let is_unknown = |name: &&String| plans.iter().all(|plan| plan.name != **name);
        match build.unwrap_or_default().iter().find(is_unknown) {
            None => Ok(input),
            Some(name) => Err(Error::usage(
                format!("`--build` names `{name}`, which is no active service with `build`"),
                "write the names as in the Compose file, or `--build` alone for all services",
            )),
        }
    }

    async fn read_with(
        settings: &Settings,
        args: &SourceArgs,
        selection: BuildSelection,
        repeats_warnings: bool,
    ) -> Result<Self, Error> {
        let builds = selection != BuildSelection::None;
        let is_remote =
            |name: &&String| *name == "-" || name.contains("://") || source::is_archive(name);
        if let Some(name) = args.sources.iter().find(is_remote).filter(|_| builds) {
            return Err(Error::usage(
                format!("`--build` needs local files, which `{name}` is not"),
                "apply the project's directory",
            ));
        }
        let mut options = ReadOptions::for_cluster(settings, &args.variables)?;
        options.compose.builds = selection;
        let dir = settings.home.join(".smrctl").join("warnings");
        options.known_warnings =
            settings.context().ok().filter(|_| !repeats_warnings).map(|it| dir.join(it.name()));
        if builds {
            options.refuse_empty_project()?;
        }
        let is_local = options.compose.local;
        let (in_registries, others): (Vec<String>, Vec<String>) =
            args.sources.iter().cloned().partition(|name| name.starts_with("oci://"));
        if in_registries.is_empty() {
            let body = source::read_all(&others, &options).await?;
            return Ok(Self { body, packs: Vec::new(), set: options.set, is_local });
        }
        let (mut packs, mut pieces) = (Vec::new(), Vec::new());
        for name in &in_registries {
            packs.push(pack::bundle(settings, name, &options.registry).await?);
        }
        for group in source::group_by_project(&others) {
            match source::read(&group, &options).await? {
                Source::Loaded(more) => pieces.extend(more.sources),
                Source::NotAPath => {
                    return Err(Error::NoSuchSource { source_name: group[0].to_owned() });
                }
            }
        }
        Ok(Self { body: Body::new(pieces), packs, set: options.set, is_local })
    }
}

/// Sends an apply, and asks again if the cluster has changed so that the answer no longer covers it.
async fn send_confirmed(
    settings: &Settings,
    client: &Client,
    input: &ApplyInput,
    mut query: ApplyQuery,
) -> Result<ApplyResponse, Error> {
    loop {
        let error = match request(client, input, query.clone()).await {
            Err(error) if !query.confirmed.is_empty() && losses::is_conflict(&error) => error,
            sent => return sent,
        };

        let planned = preview(client, input, &query).await?;
        if planned.confirmation == query.confirmed {
            return Err(error);
        }
        settings.printer.note("note: the cluster has changed in the meantime");
        query.confirmed = losses::confirm(settings, &planned)?;
    }
}

/// Returns what the apply would do now.
async fn preview(
    client: &Client,
    input: &ApplyInput,
    query: &ApplyQuery,
) -> Result<ApplyResponse, Error> {
    let confirmed = String::new();
    request(client, input, ApplyQuery { dry_run: true, settle: false, confirmed, ..query.clone() })
        .await
}

impl ApplyInput {
    /// Adds what the query says about the sources.
    fn describe(&self, query: ApplyQuery) -> ApplyQuery {
        let Self { body, is_local, .. } = self;
        let project = body.project.is_some();

        ApplyQuery {
            source: Some(body.source.clone()),
            projects: body.projects(),
            mounts_here: body.is_project && *is_local,
            project,
            inactive: body.project.as_deref().unwrap_or_default().join(","),
            compose_services: if project { String::new() } else { body.compose_services() },
            ..query
        }
    }

    /// Gives an error the positions in the user's files.
    fn localize(&self, error: smr_client::Error) -> Error {
        match error {
            smr_client::Error::Api(error) => Error::from(self.body.localize(*error)),
            error => error.into(),
        }
    }
}

async fn request(
    client: &Client,
    input: &ApplyInput,
    query: ApplyQuery,
) -> Result<ApplyResponse, Error> {
    let ApplyInput { body, packs, set, .. } = input;
    let query = input.describe(query);

    let response = if packs.is_empty() {
        client.apply(&query, body.text.clone()).await
    } else {
        let (packs, set) = (packs.clone(), set.clone());
        client.apply_packs(&query, &PackApply { packs, set, documents: body.text.clone() }).await
    };
    response.map_err(|error| input.localize(error))
}

/// Formats the changed objects, each followed by its changed fields.
fn diff_text(response: &ApplyResponse, reveals: bool) -> String {
    let mut text = String::new();
    for result in response.results.iter().chain(&response.followers) {
        match result.action {
            ApplyAction::Unchanged => continue,
            ApplyAction::Created => text.push_str(&format!("+ {}\n", result.key)),
            ApplyAction::Updated => text.push_str(&format!("~ {}\n", result.key)),
        }
        for change in &result.changes {
            text.push_str(&format!("    {}\n", change_line(change, reveals)));
        }
    }
    text
}

/// Returns the value of the field at `path` without variables and files, because many can read a pipeline's log.
fn mask_variables(path: &str, value: &Value) -> Value {
    let is_in = |field| path.split(['.', '[']).nth(1) == Some(field);
    match value {
        Value::Array(items) => items.iter().map(|item| mask_variables(path, item)).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| (name, mask_variables(&format!("{path}.{name}"), field)))
            .collect(),
        Value::String(text) if is_in("envs") => match text.split_once('=') {
            Some((name, _)) => format!("{name}={MASK}").into(),
            None => value.clone(),
        },
        _ if ["configuration", "data", "binaryData"].into_iter().any(is_in) => MASK.into(),
        _ if is_in("logging") && path.contains(".logging.options") => MASK.into(),
        _ => value.clone(),
    }
}

/// Formats a changed field as a diff line.
pub(super) fn change_line(change: &FieldChange, reveals: bool) -> String {
    let value = |value: &Option<Value>| match value {
        Some(value) if reveals => value.to_string(),
        Some(value) => mask_variables(&change.path, value).to_string(),
        None => "(none)".to_owned(),
    };
    match change.op.as_str() {
        "add" => format!("+ {}: {}", change.path, value(&change.new)),
        "remove" => format!("- {}: {}", change.path, value(&change.old)),
        _ => format!("~ {}: {} -> {}", change.path, value(&change.old), value(&change.new)),
    }
}

#[cfg(test)]
mod tests {
    use smr_wire::ApplyResult;

    use super::*;

    #[test]
    fn variables_lose_their_values_at_any_depth() {
        let masked = |path, value| mask_variables(path, &value).to_string();
        assert_eq!(masked("spec.envs[0]", "A=b=c".into()), r#""A=******""#);
        assert_eq!(masked("spec.configuration.a", "b".into()), r#""******""#);
        let init = serde_json::json!({"tag": "1", "envs": ["A=b"]});
        assert_eq!(masked("initContainer", init), r#"{"tag":"1","envs":["A=******"]}"#);
    }

    #[test]
    fn published_ports_have_addresses() {
        let port = |container: &str, host: &str| PortMapping {
            container: container.into(),
            host: host.into(),
            mode: None,
        };
        let ports =
            [port("80", "8080"), port("53/udp", "53"), port("81", "127.0.0.1:81"), port("82", "")];
        assert_eq!(
            addresses("web", "node-2", &ports),
            ["web: http://node-2:8080", "web: node-2:53/udp", "web: http://127.0.0.1:81"]
        );
        assert_eq!(addresses("git", "node-2", &[port("22", "2222")]), ["git: node-2:2222"]);
    }

    #[test]
    fn differences_name_object_field_and_values() {
        let change = |op: &str, path: &str, old: Option<&str>, new: Option<&str>| FieldChange {
            op: op.into(),
            path: path.into(),
            old: old.map(Into::into),
            new: new.map(Into::into),
        };
        let result = |name: &str, action, changes| ApplyResult {
            key: ObjectKey::new(Kind::Containers, "a", name),
            action,
            generation: 2,
            changes,
        };
        let results = vec![
            result("new", ApplyAction::Created, vec![]),
            result("same", ApplyAction::Unchanged, vec![]),
            result(
                "web",
                ApplyAction::Updated,
                vec![
                    change("replace", "spec.tag", Some("1"), Some("2")),
                    change("add", "spec.user", None, Some("www")),
                    change("remove", "spec.args[0]", Some("-x"), None),
                ],
            ),
        ];
        let response = ApplyResponse { revision: 1, results, ..ApplyResponse::default() };
        assert_eq!(
            diff_text(&response, true),
            "+ containers/a/new\n~ containers/a/web\n    ~ spec.tag: \"1\" -> \"2\"\n    \
             + spec.user: \"www\"\n    - spec.args[0]: \"-x\"\n"
        );
    }
}
