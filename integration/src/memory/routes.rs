//! The routes of Docker's API that nodes and the judge use.

use std::sync::{MutexGuard, PoisonError};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    Shared, State,
    server::{Outcome, Refusal, Reply, Request},
};

pub(super) const API_VERSION: &str = "1.49";
const VERSION: &str = "28.1.0";

pub(super) fn handle(shared: &Shared, request: &Request, run: u64) -> Outcome {
    let mut state = shared.lock();
    if state.run != run {
        return Err(Refusal(503, "the engine has stopped".to_owned()));
    }
    let ok = |body: Value| Ok(Reply::Json(200, body));
    let parts: Vec<&str> = request.path.split('/').skip(1).collect();
    match (request.method.as_str(), parts.as_slice()) {
        (_, ["_ping"]) => Ok(Reply::Bytes(b"OK".to_vec())),
        ("GET", ["version"]) => ok(json!({
            "Version": VERSION, "ApiVersion": API_VERSION, "MinAPIVersion": "1.24", "Os": "linux",
        })),
        ("GET", ["info"]) => ok(json!({
            "ID": state.namespace.to_string(), "Name": "memory", "ServerVersion": VERSION,
            "OperatingSystem": "memory", "OSType": "linux", "KernelVersion": "6.1.0",
            "Architecture": std::env::consts::ARCH, "NCPU": 4, "MemTotal": 8_u64 << 30,
            "Driver": "overlay2", "SystemTime": Timestamp::now(),
        })),
        ("GET", ["events"]) => Ok(Reply::Events(nanoseconds(request.parameter("since")))),
        ("GET", ["containers", "json"]) => state.list_containers(request),
        ("POST", ["containers", "create"]) => state.create_container(request),
        (method, ["containers", name, rest @ ..]) => {
            let id = state.container_id(name)?;
            container(shared, state, &id, (method, rest), request)
        }
        // The judge asks for a terminal; the readiness checks of nodes do not.
        ("POST", ["exec", _, "start"]) if request.json()["Tty"] != true => Ok(Reply::Upgraded),
        ("POST", ["exec", id, "start"]) => Ok(Reply::Bytes(state.executed(id)?.1.into())),
        ("GET", ["exec", id, "json"]) => {
            ok(json!({"Running": false, "ExitCode": state.executed(id)?.0}))
        }
        ("GET", ["images", "json"]) => Ok(state.list_images()),
        ("POST", ["images", "create"]) => state.pull(request),
        ("GET", ["images", name @ .., "json"]) => state.inspect_image(&name.join("/")),
        ("POST", ["images", name @ .., "tag"]) => state.tag_image(&name.join("/"), request),
        ("GET", ["distribution", name @ .., "json"]) => state.resolve_image(&name.join("/")),
        ("GET", ["networks"]) => state.list_networks(request),
        ("POST", ["networks", "create"]) => state.create_network(&request.json()),
        ("GET", ["networks", name]) => ok(state.network(name)?.clone()),
        ("POST", ["networks", name, "connect"]) => state.connect(name, &request.json()),
        ("POST", ["networks", name, "disconnect"]) => state.disconnect(name, &request.json()),
        ("DELETE", ["networks", name]) => state.remove_network(name),
        ("GET", ["volumes"]) => state.list_volumes(request),
        ("POST", ["volumes", "create"]) => {
            Ok(Reply::Json(201, state.create_volume(&request.json())?))
        }
        ("GET", ["volumes", name]) => ok(state.volume(name)?.clone()),
        ("DELETE", ["volumes", name]) => state.remove_volume(name),
        _ => Err(Refusal(501, "unknown route".to_owned())),
    }
}

fn container(
    shared: &Shared,
    mut state: MutexGuard<'_, State>,
    id: &str,
    route: (&str, &[&str]),
    request: &Request,
) -> Outcome {
    let is_running = |state: &mut State| state.running_ids().iter().any(|it| it == id);
    let wait_for_exit = |state| {
        shared.changed.notify_all();
        shared.changed.wait_while(state, is_running).unwrap_or_else(PoisonError::into_inner)
    };
    match route {
        ("GET", ["json"]) => Ok(Reply::Json(200, state.containers[id].inspection())),
        ("POST", ["start"]) => state.start(id),
        ("POST", ["stop"]) if !is_running(&mut state) => Ok(Reply::Empty(304)),
        ("POST", ["stop"]) => {
            state.signal(id, if request.parameter("t") == "0" { "9" } else { "15" });
            drop(wait_for_exit(state));
            Ok(Reply::Empty(204))
        }
        ("POST", ["restart"]) => {
            state.signal(id, "15");
            let mut state = wait_for_exit(state);
            state.container_id(id)?;
            state.start(id)
        }
        ("POST", ["kill" | "exec"]) if !is_running(&mut state) => {
            Err(Refusal(409, format!("container {id} is not running")))
        }
        ("POST", ["kill"]) => {
            let is_term = matches!(request.parameter("signal"), "15" | "TERM" | "SIGTERM");
            state.signal(id, if is_term { "15" } else { "9" });
            Ok(Reply::Empty(204))
        }
        ("POST", ["wait"]) if request.parameter("condition") == "not-running" => {
            let code = wait_for_exit(state).containers.get(id).map_or(137, |it| it.exit_code);
            Ok(Reply::Json(200, json!({"StatusCode": code})))
        }
        ("POST", ["exec"]) => Ok(state.exec(id, &request.json()["Cmd"])),
        ("POST", ["rename"]) => state.rename(id, request.parameter("name")),
        ("POST", ["update"]) => Ok(Reply::Json(200, json!({"Warnings": []}))),
        ("GET", ["stats"]) => Ok(Reply::Json(200, json!({}))),
        ("GET", ["logs"]) => Ok(Reply::Bytes(Vec::new())),
        ("PUT", ["archive"]) => state.containers[id].unpack(request),
        ("GET", ["archive"]) => state.containers[id].archive(request.parameter("path")),
        ("DELETE", []) => state.remove_container(id, request),
        _ => Err(Refusal(501, "unknown route".to_owned())),
    }
}

/// Parses `SECONDS.NANOSECONDS`. Without a time, it is now.
fn nanoseconds(time: &str) -> i64 {
    let (seconds, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let parsed = seconds.parse::<i64>().ok().zip(fraction.parse::<i64>().ok());
    let now = || Timestamp::now().as_nanosecond() as i64;
    parsed.map_or_else(now, |(seconds, fraction)| seconds * 1_000_000_000 + fraction)
}
