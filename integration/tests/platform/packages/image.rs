//! The container image.

use std::{fs, path::Path, process::Command, time::Duration};

use serde_json::{Value, json};
use smr_integration::{Lab, wait};

use super::{output, xtask};

/// Builds the image in a directory and returns its path.
fn write(folder: &Path) -> String {
    let file = folder.join("smr.tar").to_string_lossy().into_owned();
    xtask(&["image", "--out", &file]);
    file
}

#[test]
fn an_engine_loads_it_and_runs_a_node_that_becomes_healthy() {
    let Some(lab) = Lab::require() else { return };
    let folder = tempfile::tempdir().unwrap();
    let file = write(folder.path());
    output(lab.docker_cli().args(["load", "--input", &file]));
    let docker = lab.docker();
    let title = "org.opencontainers.image.title";
    assert_eq!(docker.image_label("smr:dev", title).as_deref(), Some("smr"));
    let image = docker.call("GET", "/images/smr:dev/json", None).unwrap();
    let version = image["Config"]["Labels"]["org.opencontainers.image.version"].as_str().unwrap();
    let message =
        output(lab.docker_cli().args(["run", "--rm", &format!("smr:{version}"), "--version"]));
    assert!(message.contains(version), "{message}");

    let socket = docker.socket().display();
    let binds = [format!("{socket}:/var/run/docker.sock"), "smr:/var/lib/smr".to_owned()];
    let body = json!({
        "Image": "smr:dev",
        // The other settings come from the image. Engines before 25 wait a full interval before the
        // first check.
        "Healthcheck": {"Interval": 1_000_000_000},
        "HostConfig": {"NetworkMode": "host", "Binds": binds, "CapAdd": ["NET_ADMIN"]},
    });
    docker.call("POST", "/containers/create?name=smr", Some(&body)).unwrap();
    docker.call("POST", "/containers/smr/start", None).unwrap();
    let healthy = wait("a healthy node", Duration::from_secs(60), || {
        let health = docker.inspect("smr").unwrap()["State"]["Health"].clone();
        if health["Status"] == "healthy" { Ok(()) } else { Err(health.to_string()) }
    });
    healthy.unwrap();
    let volumes = docker.call("GET", "/volumes", None).unwrap();
    assert_eq!(volumes["Volumes"].as_array().unwrap().len(), 1, "none without a name: {volumes}");
}

/// Follows the digests of an unpacked layout from its index to its layer.
fn check_layout(folder: &Path) {
    let read = |path: &str| -> Value {
        serde_json::from_slice(&fs::read(folder.join(path)).unwrap()).unwrap()
    };
    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().unwrap().replace(':', "/");
        let path = format!("blobs/{digest}");
        let size = fs::metadata(folder.join(&path)).unwrap().len();
        assert_eq!(descriptor["size"], size, "{path}");
        path
    };
    assert_eq!(read("oci-layout")["imageLayoutVersion"], "1.0.0");
    let manifest = read(&blob(&read("index.json")["manifests"][0]));
    let config = read(&blob(&manifest["config"]));
    let layer = folder.join(blob(&manifest["layers"][0]));
    let sum = Command::new("sh").args(["-c", "gunzip -c \"$0\" | sha256sum"]).arg(&layer).output();
    let sum = String::from_utf8(sum.unwrap().stdout).unwrap();
    let expected = config["rootfs"]["diff_ids"][0].as_str().unwrap();
    assert_eq!(format!("sha256:{}", sum.split(' ').next().unwrap()), expected);
}

#[test]
fn two_builds_give_the_same_image_that_oci_tools_can_read() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [a, b] = folders.each_ref().map(|folder| fs::read(write(folder.path())).unwrap());
    assert!(a == b, "the archives of {} and {} bytes differ", a.len(), b.len());
    let names = |folder: &Path| {
        let entries = fs::read_dir(folder).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    };
    assert_eq!(names(folders[0].path()), ["smr.cdx.json", "smr.tar"], "nothing else is left");
    let sbom = fs::read(folders[0].path().join("smr.cdx.json")).unwrap();
    let sbom: Value = serde_json::from_slice(&sbom).unwrap();
    assert_eq!(sbom["metadata"]["component"]["name"], "smr");
    assert!(sbom["components"].as_array().unwrap().iter().any(|it| it["name"] == "rustls"));
    let layout = folders[0].path();
    output(Command::new("tar").arg("-xf").arg(layout.join("smr.tar")).arg("-C").arg(layout));
    check_layout(layout);
}
