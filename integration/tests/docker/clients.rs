//! Clients of several ages and languages run, list, enter, read and remove containers.

use std::{collections::HashMap, process::Command, time::Duration};

use anyhow::{Context as _, Result, anyhow, ensure};
use bollard::{
    exec::StartExecResults,
    models::{ContainerCreateBody, ExecConfig},
    query_parameters::{
        CreateContainerOptions, ListContainersOptions, LogsOptions, RemoveContainerOptions,
    },
};
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde_json::{Value, json};
use smr_integration::{Docker, DockerVersion, Lab, Node, docker::encode, wait};

const LIMIT: Duration = Duration::from_secs(30);

/// The command of the containers that stay.
const SCRIPT: &str = "echo out; exec sleep 600";

fn use_command_line(node: &Node, version: DockerVersion) -> Result<()> {
    let programs = version.programs(&|_| ())?;
    let docker = |arguments: &[&str]| -> Result<(Option<i32>, String)> {
        let mut command = node.docker_command();
        // Debian's client comes first: `/usr/local/bin` may have another version.
        command.env("PATH", "/usr/bin:/usr/sbin");
        programs.put_on_path(&mut command);
        let output = command.args(arguments).output()?;
        ensure!(
            output.stderr.is_empty(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok((output.status.code(), String::from_utf8(output.stdout)?.trim().to_owned()))
    };
    let ok = |text: &str| (Some(0), text.to_owned());
    let (_, versions) =
        docker(&["version", "--format", "{{.Client.Version}} {{.Server.APIVersion}}"])?;
    ensure!(
        versions.starts_with(&format!("{version}.")) && versions.ends_with(" 1.49"),
        "{versions}"
    );

    assert_eq!(
        docker(&["run", "--rm", "busybox", "sh", "-c", "echo once; exit 2"])?,
        (Some(2), "once".into())
    );
    let name = format!("cli-{version}");
    let (_, id) = docker(&["run", "--detach", "--name", &name, "busybox", "sh", "-c", SCRIPT])?;
    let row = format!("{} {name} running", id.get(..12).context("no id")?);
    assert_eq!(docker(&["ps", "--format", "{{.ID}} {{.Names}} {{.State}}"])?, ok(&row));
    assert_eq!(docker(&["exec", &name, "sh", "-c", "echo in; exit 3"])?, (Some(3), "in".into()));
    wait("the log", LIMIT, || match docker(&["logs", &name]) {
        Ok(log) if log == ok("out") => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    assert_eq!(docker(&["rm", "--force", &name])?, ok(&name));
    Ok(())
}

fn use_docker_py(node: &Node) -> Result<()> {
    // Debian's interpreter, since another one on the path would not find Debian's package.
    let output = Command::new("/usr/bin/python3")
        .args(["-c", include_str!("client.py"), "python"])
        .env_clear()
        .env("HOME", node.dir().join("home"))
        .env("DOCKER_HOST", format!("unix://{}", node.docker_socket().display()))
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

async fn use_bollard(node: &Node<'_>) -> Result<()> {
    let socket = node.docker_socket().display().to_string();
    let docker =
        bollard::Docker::connect_with_unix(&socket, LIMIT.as_secs(), bollard::API_DEFAULT_VERSION)?;
    let docker = docker.negotiate_version().await?;
    let shell = |script: &str| Some(["sh", "-c", script].map(str::to_owned).into());
    // bollard parses responses into enums, and fails on a value that Docker does not have.
    docker.info().await?;

    let options = CreateContainerOptions { name: Some("rust".into()), ..Default::default() };
    let body = ContainerCreateBody {
        image: Some("busybox".into()),
        cmd: shell(SCRIPT),
        ..Default::default()
    };
    let id = docker.create_container(Some(options), body).await?.id;
    docker.start_container(&id, None).await?;
    let state = docker.inspect_container("rust", None).await?.state;
    assert_eq!(state.and_then(|state| state.running), Some(true));
    let filters = Some(HashMap::from([("name".to_owned(), vec!["rust".to_owned()])]));
    let rows = docker
        .list_containers(Some(ListContainersOptions { filters, ..Default::default() }))
        .await?;
    assert_eq!(rows.iter().map(|row| row.id.as_ref()).collect::<Vec<_>>(), [Some(&id)]);

    let exec = ExecConfig {
        cmd: shell("echo in; exit 3"),
        attach_stdout: Some(true),
        ..Default::default()
    };
    let exec = docker.create_exec(&id, exec).await?.id;
    let StartExecResults::Attached { output, .. } = docker.start_exec(&exec, None).await? else {
        return Err(anyhow!("the exec is detached"));
    };
    assert_eq!(output.map_ok(|frame| frame.to_string()).try_collect::<String>().await?, "in\n");
    assert_eq!(docker.inspect_exec(&exec).await?.exit_code, Some(3));

    let options = LogsOptions { stdout: true, follow: true, ..Default::default() };
    let line = docker.logs(&id, Some(options)).next().await.context("the log ended")??;
    assert_eq!(line.to_string(), "out\n");
    let options = RemoveContainerOptions { force: true, ..Default::default() };
    Ok(docker.remove_container(&id, Some(options)).await?)
}

/// Debian has no client 29 and no Compose 5, so these calls follow their source code.
fn call_as_version_29(node: &Node) -> Result<()> {
    // Clients 29.0 to 29.2 refuse a server below 1.44.
    let mut ping = Command::new("curl");
    ping.args(["-sS", "--head", "--unix-socket"])
        .arg(node.docker_socket())
        .arg("http://docker/_ping");
    let headers = String::from_utf8(ping.output()?.stdout)?.to_lowercase();
    ensure!(
        headers.starts_with("http/1.1 200") && headers.contains("\napi-version: 1.49\r"),
        "{headers}"
    );

    // A client with a pinned version sends one that is newer than the server's.
    let docker = Docker::new(&node.docker_socket());
    let call = |method, path: &str, body: Option<Value>| {
        docker.call(method, &format!("/v1.56{path}"), body.as_ref())
    };
    let images = call("GET", "/images/json?manifests=1", None)?;
    ensure!(images.to_string().contains("\"busybox:latest\""), "{images}");
    ensure!(call("GET", "/images/busybox/json?manifests=1", None)?["Id"].is_string());

    let create_network = |name: &str, revision: &str| {
        let body = json!({"Name": name, "Driver": "bridge", "IPAM": null, "Labels": {"revision": revision}});
        call("POST", "/networks/create", Some(body)).map(|created| created["Id"].clone())
    };
    let (front, back) = (create_network("front", "1")?, create_network("back", "1")?);
    let endpoint = json!({"IPAMConfig": null, "Aliases": ["web"], "GwPriority": 0, "Gateway": "", "MacAddress": ""});
    let body = json!({
        "Image": "busybox", "Cmd": ["sh", "-c", SCRIPT], "Entrypoint": null,
        "HostConfig": {"NetworkMode": "front", "Dns": null, "ConsoleSize": [0, 0]},
        "NetworkingConfig": {"EndpointsConfig": {"front": endpoint, "back": endpoint}},
    });
    call("POST", "/containers/create?name=new", Some(body))?;
    call("POST", "/containers/new/start", None)?;
    let list = format!("/containers/json?filters={}", encode(r#"{"name":{"new":true}}"#));
    let networks = || -> Result<_> {
        let row = call("GET", &list, None)?[0].take();
        // From 29.4 on, the client shows no name if all names have a second slash.
        assert_eq!(row["Names"][0], "/new");
        Ok(["front", "back"]
            .map(|name| row["NetworkSettings"]["Networks"][name]["NetworkID"].clone()))
    };
    assert_eq!(networks()?, [front.clone(), back]);

    // Compose recreates a network whose settings changed, and keeps the container.
    let pid = || call("GET", "/containers/new/json", None).map(|it| it["State"]["Pid"].clone());
    let before = pid()?;
    call("POST", "/networks/back/disconnect", Some(json!({"Container": "new", "Force": true})))?;
    call("DELETE", "/networks/back", None)?;
    let back = create_network("back", "2")?;
    call(
        "POST",
        "/networks/back/connect",
        Some(json!({"Container": "new", "EndpointConfig": endpoint})),
    )?;
    assert_eq!((networks()?, pid()?), ([front, back], before));
    call("DELETE", "/containers/new?force=1", None).map(drop)
}

#[test]
fn every_client_runs_lists_enters_reads_and_removes_containers() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let node = Node::start(&lab, "")?;
    for version in [DockerVersion::V20, DockerVersion::V26, DockerVersion::V28] {
        use_command_line(&node, version).with_context(|| format!("client {version}"))?;
    }
    use_docker_py(&node).context("docker-py")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime
        .block_on(async { tokio::time::timeout(LIMIT * 2, use_bollard(&node)).await? })
        .context("bollard")?;
    call_as_version_29(&node).context("the calls of client 29")?;
    ensure!(node.docker_ok(&["ps", "--all", "--quiet"])?.is_empty(), "containers remain");
    Ok(())
}
