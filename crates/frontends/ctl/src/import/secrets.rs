//! Reads the values of a Swarm's secrets, which its API never returns.
//!
//! An engine keeps the secrets of its running tasks in files. For the others, a temporary service on this manager
//! mounts them. It has an empty image and runs this host's `sleep`, so it needs no registry.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
    time::Duration,
};

use http::Method;
use serde_json::{Value, json};
use smr_cli_runtime::error::Error;
use smr_swarm_spec::import::{MAX_SECRET_BYTES, Swarm};
use smr_wire::{ApiError, Code};
use tokio::time::{Instant, sleep};

use crate::host_engine::HostEngine;

/// The name of the temporary service.
pub(super) const READER: &str = "smr-read-secrets";
const EMPTY_IMAGE: &str = "smr.invalid/empty:latest";
/// Where a program and its libraries may be.
const PROGRAM_DIRECTORIES: [&str; 5] = ["/usr", "/bin", "/lib", "/lib64", "/nix"];

const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn failed(cause: &str) -> Error {
    let hint = "run this command as root, on the machine of a manager that accepts tasks";
    ApiError::new(Code::Conflict, format!("cannot read Swarm's secrets: {cause}")).hint(hint).into()
}

/// Adds the value of every secret, or fails. `info` is the manager's answer to `GET /info`.
pub(super) async fn read(
    docker: &HostEngine,
    info: &Value,
    swarm: &mut Swarm,
) -> Result<(), Error> {
    let own = swarm.local_secret_files(info).into_iter();
    swarm.secret_values.extend(own.filter_map(|(id, path)| Some((id, read_file(&path).ok()?))));

    let is_missing = |secret: &&Value| {
        secret["ID"].as_str().is_some_and(|id| !swarm.secret_values.contains_key(id))
    };
    let missing: Vec<Value> = swarm.secrets.iter().filter(is_missing).cloned().collect();
    if missing.is_empty() {
        return Ok(());
    }

    // An interrupted command may have left one.
    let _ = docker.delete(&format!("services/{READER}")).await;
    let read = read_through_service(docker, info, &missing).await;
    remove_reader(docker).await;

    swarm.secret_values.extend(read?);
    Ok(())
}

async fn read_through_service(
    docker: &HostEngine,
    info: &Value,
    secrets: &[Value],
) -> Result<Vec<(String, Vec<u8>)>, Error> {
    // An archive without files is two blocks of zeros.
    let import = format!("images/create?fromSrc=-&repo={EMPTY_IMAGE}");
    docker.send(Method::POST, &import, vec![0; 1024].into()).await?;
    let image = docker.get(&format!("images/{EMPTY_IMAGE}/json")).await?["Id"].take();

    let created = docker.post("services/create", &reader_spec(info, &image, secrets)?).await?;
    let deadline = Instant::now() + START_TIMEOUT;

    loop {
        let mut tasks = docker.get("tasks").await?.as_array().cloned().unwrap_or_default();
        tasks.retain(|task| task["ServiceID"] == created["ID"]);
        let status = tasks.first().map(|task| task["Status"].clone()).unwrap_or_default();

        if status["State"] == "running" {
            let files = Swarm { tasks, ..Swarm::default() }.local_secret_files(info).into_iter();
            let read = |(id, path): (String, String)| match read_file(&path) {
                Ok(value) => Ok((id, value)),
                Err(error) => Err(failed(&format!("`{path}`: {error}"))),
            };
            return files.map(read).collect();
        }

        if matches!(status["State"].as_str(), Some("failed" | "rejected"))
            || Instant::now() > deadline
        {
            let cause = status["Err"].as_str().unwrap_or("it has timed out");
            return Err(failed(&format!("a temporary service does not start: {cause}")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn reader_spec(info: &Value, image: &Value, secrets: &[Value]) -> Result<Value, Error> {
    let grant = |secret: &Value| {
        json!({"SecretID": secret["ID"], "SecretName": secret["Spec"]["Name"],
            "File": {"Name": secret["ID"], "UID": "0", "GID": "0", "Mode": 0o400}})
    };
    let mount =
        |path: &&str| json!({"Type": "bind", "Source": path, "Target": path, "ReadOnly": true});
    let directories = PROGRAM_DIRECTORIES.iter().filter(|path| Path::new(path).exists());

    let program = find_sleep().ok_or_else(|| failed("this machine has no `sleep`"))?;
    let container = json!({
        "Image": image,
        "Command": [program, "300"],
        "StopSignal": "SIGKILL",
        "Mounts": directories.map(mount).collect::<Vec<_>>(),
        "Secrets": secrets.iter().map(grant).collect::<Vec<_>>(),
    });

    let here = format!("node.id=={}", info["Swarm"]["NodeID"].as_str().unwrap_or_default());
    Ok(json!({"Name": READER, "TaskTemplate": {
        "ContainerSpec": container, "Placement": {"Constraints": [here]}, "RestartPolicy": {"Condition": "none"},
    }}))
}

/// Keeps the file's own name, by which a program such as BusyBox knows what to be.
fn find_sleep() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories =
        std::env::split_paths(&path).chain(["/bin".into()]).filter_map(|it| it.canonicalize().ok());

    let mut mounted =
        directories.filter(|it| PROGRAM_DIRECTORIES.iter().any(|root| it.starts_with(root)));
    mounted.find_map(|directory| Some(directory.join("sleep")).filter(|program| program.exists()))
}

async fn remove_reader(docker: &HostEngine) {
    let _ = docker.delete(&format!("services/{READER}")).await;

    // The image is in use until Swarm has removed the task's container.
    for _ in 0..50 {
        match docker.delete(&format!("images/{EMPTY_IMAGE}")).await {
            Err(error) if !error.is_not_found() => sleep(POLL_INTERVAL).await,
            _ => return,
        }
    }
}

fn read_file(path: &str) -> std::io::Result<Vec<u8>> {
    let mut value = Vec::new();
    std::fs::File::open(path)?.take(MAX_SECRET_BYTES + 1).read_to_end(&mut value)?;

    if value.is_empty() || value.len() as u64 > MAX_SECRET_BYTES {
        return Err(std::io::ErrorKind::InvalidData.into());
    }
    Ok(value)
}
