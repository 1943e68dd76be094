//! Volumes determine placement: a new replica goes to the node that has its volume, regardless of
//! who created it.

use std::{fs, time::Duration};

use serde_json::json;
use smr_integration::{Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);

/// Returns a project whose service counts its starts in a volume.
fn project(service: &str, volume: &str) -> String {
    format!(
        "services:\n  {service}:\n    image: busybox:latest\n    stop_signal: SIGKILL\n    \
         command: sh -c 'echo start >>/data/starts; exec sleep 3600'\n    volumes: ['data:/data']\n\
         volumes:\n  data: {volume}\n"
    )
}

/// Writes a project with this name and applies it at a node.
fn apply(rig: &Rig, cluster: &Cluster, host: u32, name: &str, text: &str) {
    let dir = rig.dir().join(name);
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("compose.yaml"), text).unwrap();
    cluster[host].ok(&["apply", &dir.display().to_string()]).unwrap();
}

/// Creates a volume with one recorded start, as another tool would have left it.
fn leave_volume(rig: &Rig, host: u32, volume: &str, labels: &serde_json::Value) {
    let docker = rig[host].docker();
    docker
        .call("POST", "/volumes/create", Some(&json!({"Name": volume, "Labels": labels})))
        .unwrap();
    let body = json!({
        "Image": "busybox:latest", "Cmd": ["sh", "-c", "echo start >/data/starts"],
        "HostConfig": {"Binds": [format!("{volume}:/data")]},
    });
    let id = docker.call("POST", "/containers/create", Some(&body)).unwrap()["Id"].clone();
    let id = id.as_str().unwrap();
    docker.call("POST", &format!("/containers/{id}/start"), None).unwrap();
    docker.call("POST", &format!("/containers/{id}/wait"), None).unwrap();
    docker.remove(id).unwrap();
}

/// Waits until a container runs only on `host` and its volume records `starts` starts.
fn wait_starts(rig: &Rig, cluster: &Cluster, container: &str, host: u32, starts: u32) {
    let what = format!("start {starts} of {container} on host {host}");
    let found = wait(&what, LIMIT, || {
        let running = cluster.running(container).map_err(|error| format!("{error:#}"))?;
        if running != [(container.to_owned(), host)] {
            let why = cluster[1].ok(&["ps"]);
            return Err(format!("{running:?}\n{}", why.unwrap_or_default()));
        }
        let count = rig[host].docker().exec(container, &["grep", "-c", "start", "/data/starts"]);
        let count = count.map_err(|error| format!("{error:#}"))?.output;
        if count.trim() == starts.to_string() { Ok(()) } else { Err(count) }
    });
    found.unwrap_or_else(|error| panic!("{error:#}"));
}

#[test]
fn a_replica_goes_to_its_volume_regardless_of_who_created_it() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let labels = |project: &str| json!({"com.docker.compose.project": project, "com.docker.compose.volume": "data"});

    // A project that Compose ran on host 3, applied there and at another node.
    for (project_name, at) in [("here", 3), ("there", 1)] {
        leave_volume(&rig, 3, &format!("{project_name}_data"), &labels(project_name));
        apply(&rig, &cluster, at, project_name, &project("db", "{}"));
        wait_starts(&rig, &cluster, &format!("{project_name}-db-1"), 3, 2);
    }

    // Rename the service: the old one is removed, but its volume stays.
    cluster[1].ok(&["remove", "containers/here/db", "--wait"]).unwrap();
    apply(&rig, &cluster, 1, "here", &project("store", "{}"));
    wait_starts(&rig, &cluster, "here-store-1", 3, 3);

    // The replica waits for an external volume to appear.
    apply(&rig, &cluster, 1, "outer", &project("db", "{external: true, name: kept}"));
    let reported = wait("the volume to be missed", LIMIT, || {
        let reported =
            cluster[1].ok(&["explain", "containers/outer/db"]).map_err(|it| format!("{it:#}"))?;
        if reported.contains("external volume `kept` not found on any node") {
            Ok(())
        } else {
            Err(reported)
        }
    });
    reported.unwrap_or_else(|error| panic!("{error:#}"));
    leave_volume(&rig, 2, "kept", &json!({}));
    wait_starts(&rig, &cluster, "outer-db-1", 2, 2);

    // If two nodes have the volume, the user must choose.
    for host in [1, 2] {
        leave_volume(&rig, host, "twice_data", &labels("twice"));
    }
    apply(&rig, &cluster, 3, "twice", &project("db", "{}"));
    let reported = wait("both to be named", LIMIT, || {
        let reported =
            cluster[1].ok(&["explain", "containers/twice/db"]).map_err(|it| format!("{it:#}"))?;
        let is_told = reported.contains("several nodes have a volume `twice_data`: n1, n2");
        if is_told { Ok(()) } else { Err(reported) }
    });
    reported.unwrap_or_else(|error| panic!("{error:#}"));
    let refused = cluster[1].smrctl(&["volume", "place", "twice_data", "n3"]).unwrap();
    assert!(
        refused.stderr.contains("a node that has a volume `twice_data`: n1, n2"),
        "{refused:?}"
    );
    cluster[1].ok(&["volume", "place", "twice_data", "n2"]).unwrap();
    wait_starts(&rig, &cluster, "twice-db-1", 2, 2);
}
