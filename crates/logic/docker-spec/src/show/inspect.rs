//! The response of `docker inspect` for a container.

use jiff::Timestamp;
use serde_json::Value;
use smr_model::{MASK, PublishedPort, spec::is_emptied};

use super::{
    ContainerState, ContainerView, arguments, as_sent::SentRequest, list, list_or_null, object,
    set, set_defaults, state::is_lost, text_map, texts,
};
use crate::identity::{docker_id, short_id};

/// Go's zero time, which Docker uses for "never".
const NEVER: &str = "0001-01-01T00:00:00Z";
/// The exit code that Docker reports for a container that was lost with its host.
const LOST_EXIT_CODE: i64 = 255;

/// Returns the body of `containers/ID/json`.
///
/// `reported` is the engine's response, or null if there is no container or its engine does not
/// respond. In that case, the response is built from the last known status. `image` is the `Config`
/// of the image, or null.
pub fn inspect(view: &ContainerView<'_>, reported: Value, image: &Value) -> Value {
    let request = SentRequest::new(view);
    let is_reported = reported.is_object();
    let mut response = if is_reported { reported } else { from_status(view) };
    let (entrypoint, command) = process(view, image);
    let mut words =
        if image.is_object() { [&entrypoint[..], &command].concat() } else { view.command_line() };
    let path = if words.is_empty() { String::new() } else { words.remove(0) };
    set(
        &mut response,
        vec![
            ("Id", view.id.into()),
            ("Name", format!("/{}", view.name).into()),
            ("Path", path.into()),
            ("Args", words.into()),
            ("RestartCount", view.status.restarts.into()),
            ("Node", view.node.map_or(Value::Null, |node| node.to_json())),
        ],
    );
    if !view.image_id.is_empty() || !is_reported {
        response["Image"] = view.image_id.into();
    }
    if docker_id(view.definition).is_some() || !is_reported {
        response["Created"] = view.created.to_string().into();
    }
    set(
        &mut response["Config"],
        vec![("Entrypoint", list_or_null(entrypoint)), ("Cmd", list_or_null(command))],
    );
    adjust_config(view, &mut response["Config"], &request, image);
    adjust_state(view, &mut response["State"]);
    request.restore(&mut response, image);
    adjust_network_settings(view, &mut response["NetworkSettings"], &request, is_reported);
    if is_reported {
        hide_rendered(view, &mut response);
    }
    response
}

/// Replaces the engine's error and confidential host paths with their masked forms from the status.
fn hide_rendered(view: &ContainerView<'_>, response: &mut Value) {
    let status = view.status;
    if response["State"]["Error"].as_str().is_some_and(|it| !it.is_empty()) {
        let refusal =
            status.run.as_ref().map(|it| it.start_error.as_str()).filter(|it| !it.is_empty());
        let reason = status.reason.as_ref().map(|it| it.message.as_str());
        response["State"]["Error"] = refusal.or(reason).unwrap_or(MASK).into();
    }
    for hidden in status.container.mounts.iter().filter(|it| it.source.contains(MASK)) {
        let is_it = |path: &str| smr_model::is_same_path(path, &hidden.destination);
        for pointer in ["/Mounts", "/HostConfig/Mounts", "/HostConfig/Binds"] {
            for mount in
                response.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
            {
                if let Some((_, rest)) = mount.as_str().and_then(|it| it.split_once(':')) {
                    if rest.split(':').next().is_some_and(is_it) {
                        *mount = format!("{}:{rest}", hidden.source).into();
                    }
                } else if mount["Destination"]
                    .as_str()
                    .or(mount["Target"].as_str())
                    .is_some_and(is_it)
                {
                    mount["Source"] = hidden.source.as_str().into();
                }
            }
        }
    }
}

/// Returns the `Command` of `docker ps`, given the `Config` of the image.
pub fn full_command(view: &ContainerView<'_>, image: &Value) -> String {
    let (entrypoint, command) = process(view, image);
    list::command_text([entrypoint, command].concat())
}

/// Builds a substitute for the engine's response from the status and the definition.
fn from_status(view: &ContainerView<'_>) -> Value {
    let (status, spec, state) = (view.status, view.spec, view.state());
    let time = |time: Option<Timestamp>| time.map_or(NEVER.to_owned(), |it| it.to_string()).into();
    let reason =
        status.reason.as_ref().filter(|_| is_lost(status) || state == ContainerState::Pending);
    let code = if is_lost(status) { LOST_EXIT_CODE } else { status.exit_code.unwrap_or(0) };
    let mut state = object(vec![
        ("Status", state.as_str().into()),
        ("Running", state.is_running().into()),
        ("Paused", (state == ContainerState::Paused).into()),
        ("Restarting", (state == ContainerState::Restarting).into()),
        ("OOMKilled", false.into()),
        ("Dead", (state == ContainerState::Dead).into()),
        ("Pid", 0.into()),
        ("ExitCode", code.into()),
        ("Error", reason.map_or("", |it| it.message.as_str()).into()),
        ("StartedAt", time(status.started_at)),
        ("FinishedAt", time(status.container.finished_at)),
    ]);
    if !status.container.health.is_empty() && !is_lost(status) {
        state["Health"] = object(vec![("Status", status.container.health.as_str().into())]);
    }
    let driver = spec.logging.as_ref().map_or("json-file", |it| &it.driver);
    let host_config = object(vec![
        ("LogConfig", object(vec![("Type", driver.into())])),
        ("Memory", spec.memory.map_or(0, |it| it.0).into()),
        ("NanoCpus", spec.cpus.map_or(0, |it| it.0.saturating_mul(1_000_000)).into()),
        ("PidsLimit", spec.engine.pids_limit.into()),
        ("MemoryReservation", spec.memory_reservation.map_or(0, |it| it.0).into()),
        ("Privileged", spec.privileged.into()),
    ]);
    let config = object(vec![
        ("Hostname", spec.engine.hostname.as_str().into()),
        ("Domainname", spec.engine.domainname.as_str().into()),
        ("User", spec.user.as_str().into()),
        ("Tty", spec.engine.tty.into()),
        ("OpenStdin", spec.engine.stdin_open.into()),
        ("StdinOnce", spec.engine.stdin_once.into()),
        ("WorkingDir", spec.working_dir.as_str().into()),
    ]);
    object(vec![
        ("Id", view.id.into()),
        ("State", state),
        ("Driver", view.node.map_or("", |node| &node.status.driver).into()),
        ("Platform", "linux".into()),
        ("HostConfig", host_config),
        ("Mounts", status.container.mounts.iter().map(list::mount).collect()),
        ("Config", config),
    ])
}

/// Returns the entrypoint and the command. As in Docker, overriding the entrypoint discards the
/// image's command.
fn process(view: &ContainerView<'_>, image: &Value) -> (Vec<String>, Vec<String>) {
    let (entrypoint, args) = (&view.spec.entrypoint, &view.spec.args);
    let keeps_command = args.is_empty() && (entrypoint.is_empty() || is_emptied(entrypoint));
    (
        if entrypoint.is_empty() { texts(&image["Entrypoint"]) } else { arguments(entrypoint) },
        if keeps_command { texts(&image["Cmd"]) } else { arguments(args) },
    )
}

fn adjust_config(
    view: &ContainerView<'_>,
    config: &mut Value,
    request: &SentRequest,
    image: &Value,
) {
    let mut labels = view.labels();
    // An image that was committed from a replica has that replica's ownership labels.
    let is_committed = image["Labels"]["managed"] == "smr";
    let is_ours = |key: &str| {
        key.starts_with("smr.") || matches!(key, "managed" | "group" | "name" | "created")
    };
    for (key, value) in image["Labels"].as_object().into_iter().flatten() {
        if !(is_committed && is_ours(key)) {
            labels
                .entry(key.clone())
                .or_insert_with(|| value.as_str().unwrap_or_default().to_owned());
        }
    }
    let mut fields = vec![
        ("Image", view.image().into()),
        ("Env", list_or_null(variables(request, image))),
        ("Labels", text_map(labels)),
    ];
    let hostname = &view.spec.engine.hostname;
    // In the host's UTS namespace, the engine reports its own id for the container.
    if hostname.contains("((") || !(hostname.is_empty() || view.spec.engine.uts_mode.is_empty()) {
        fields.push(("Hostname", hostname.replace("(( .node ))", &view.status.node).into()));
    }
    set(config, fields);
    let test = health_command(view, request, image);
    if !test.is_empty() || config["Healthcheck"].is_object() {
        set(&mut config["Healthcheck"], vec![("Test", test.into())]);
    } else if let Some(config) = config.as_object_mut() {
        config.shift_remove("Healthcheck");
    }
}

/// Returns the request's variables, followed by the image's variables that are not overridden.
fn variables(request: &SentRequest, image: &Value) -> Vec<String> {
    let name = |variable: &'_ str| variable.split('=').next().unwrap_or_default().to_owned();
    let mut all = request.variables();
    let names: Vec<String> = all.iter().map(|it| name(it)).collect();
    all.extend(texts(&image["Env"]).into_iter().filter(|it| !names.contains(&name(it))));
    all
}

fn health_command(view: &ContainerView<'_>, request: &SentRequest, image: &Value) -> Vec<String> {
    let sent = request.health_command();
    match &view.spec.healthcheck {
        _ if !sent.is_empty() => sent,
        Some(check) if check.inherits_command() => texts(&image["Healthcheck"]["Test"]),
        Some(check) if check.command.is_empty() => vec!["NONE".to_owned()],
        Some(check) => [&["CMD".to_owned()][..], &check.command].concat(),
        None => texts(&image["Healthcheck"]["Test"]),
    }
}

fn adjust_state(view: &ContainerView<'_>, state: &mut Value) {
    // The cluster restarts containers itself, so the engine reports only `exited`. Report
    // `restarting` instead, or Compose would stop following the container's log.
    if state["Status"] == "exited" && view.state() == ContainerState::Restarting {
        let fields = vec![
            ("Status", "restarting".into()),
            ("Running", true.into()),
            ("Restarting", true.into()),
        ];
        set(state, fields);
    }
}

fn adjust_network_settings(
    view: &ContainerView<'_>,
    settings: &mut Value,
    request: &SentRequest,
    is_reported: bool,
) {
    let ports = if is_reported {
        view.with_ingress_ports(reported_ports(&settings["Ports"]))
    } else {
        view.listed_ports()
    };
    let mut networks = object(Vec::new());
    for network in &view.networks {
        let reported = settings["Networks"][network.engine_name].clone();
        let mut endpoint = list::endpoint(view, network, reported);
        // The engine's aliases include internal names for the cluster's resolver, so report the
        // user's aliases instead.
        let is_named = !matches!(network.name, "bridge" | "host" | "none");
        let mut names = vec![view.name.to_owned()];
        names.extend(network.aliases.iter().filter(|it| *it != view.name).cloned());
        names.push(short_id(view.id).to_owned());
        set(&mut endpoint, request.endpoint(view.spec, network));
        endpoint["DNSNames"] = if is_named { names.into() } else { Value::Null };
        networks[network.name] = endpoint;
    }
    // These top-level fields describe the default network. Many scripts read `IPAddress` from here.
    let default = &networks["bridge"];
    let mut fields = Vec::from(
        ["EndpointID", "Gateway", "IPAddress", "MacAddress"]
            .map(|key| (key, default[key].as_str().unwrap_or_default().into())),
    );
    fields.push(("IPPrefixLen", default["IPPrefixLen"].as_u64().unwrap_or(0).into()));
    fields.extend([("Ports", port_map(view, &ports)), ("Networks", networks)]);
    set(settings, fields);
    set_defaults(settings, vec![("SandboxID", "".into()), ("SandboxKey", "".into())]);
}

/// Reads an engine's `NetworkSettings.Ports`.
fn reported_ports(map: &Value) -> Vec<PublishedPort> {
    let mut ports = Vec::new();
    for (name, bindings) in map.as_object().into_iter().flatten() {
        let Some((Ok(container), protocol)) = name.split_once('/').map(|(n, p)| (n.parse(), p))
        else {
            continue;
        };
        let exposed =
            PublishedPort { container, protocol: protocol.to_owned(), ..Default::default() };
        let bindings = bindings.as_array().map_or(&[][..], Vec::as_slice);
        // A port on all addresses is listed once for IPv4 and once for IPv6.
        let has_ipv4 = bindings.iter().any(|it| it["HostIp"] == "0.0.0.0");
        for binding in bindings.iter().filter(|it| !(has_ipv4 && it["HostIp"] == "::")) {
            ports.push(PublishedPort {
                address: binding["HostIp"].as_str().unwrap_or_default().to_owned(),
                host: binding["HostPort"].as_str().and_then(|it| it.parse().ok()),
                ..exposed.clone()
            });
        }
        if bindings.is_empty() {
            ports.push(exposed);
        }
    }
    ports
}

fn port_map(view: &ContainerView<'_>, ports: &[PublishedPort]) -> Value {
    let mut map = object(Vec::new());
    for port in ports {
        let bindings = &mut map[format!("{}/{}", port.container, port.protocol)];
        let Some(host) = port.host else { continue };
        let address = view.reachable_address(&port.address);
        let binding =
            object(vec![("HostIp", address.into()), ("HostPort", host.to_string().into())]);
        match bindings {
            Value::Array(list) => list.push(binding),
            none => *none = vec![binding].into(),
        }
    }
    map
}
