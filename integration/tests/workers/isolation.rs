//! What root on a restricted worker can and cannot do.

use smr_docker_api::DockerApi;
use smr_pki::Role;

use super::*;

/// Requests `url` from a worker with its certificate. Returns the status and the body.
fn as_worker(
    host: &Lab,
    worker: &Node,
    method: &str,
    url: &str,
    headers: &[String],
) -> (u16, String) {
    let mut curl = host.command("curl");
    curl.args(["-sk", "-m", "10", "-w", "\n%{http_code}", url]);
    curl.args(if method == "HEAD" { vec!["-I"] } else { vec!["-X", method] });
    curl.arg("--cert").arg(worker.data_dir().join("pki/node.pem"));
    curl.arg("--key").arg(worker.data_dir().join("pki/node.key"));
    curl.args(headers.iter().flat_map(|it| ["-H", it]));
    let text = String::from_utf8_lossy(&curl.output().unwrap().stdout).into_owned();
    let (body, status) = text.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), body.to_owned())
}

/// Returns every route of the control API and of Docker's API, with `1` for each placeholder.
fn api_routes() -> Vec<(String, String)> {
    let control = smr_wire::endpoints::ALL.iter().map(|it| (it.method.as_str(), it.path));
    let docker = DockerApi::routes(Role::Admin).map(|(method, path, _)| (method, path));
    let fill = |path: &str| {
        let segments = path.split('/').map(|it| if it.starts_with('{') { "1" } else { it });
        segments.collect::<Vec<_>>().join("/")
    };
    control.chain(docker).map(|(method, path)| (method.to_uppercase(), fill(path))).collect()
}

/// Returns every path of the peer port, from the source of its protocol.
fn peer_paths() -> Vec<String> {
    let source = include_str!("../../../crates/cluster/peer/src/protocol.rs");
    let declared =
        source.lines().filter_map(|it| it.split_once(": &str = \"/")?.1.strip_suffix("\";"));
    let complete = |path: &str| match path {
        "api" => api_routes()
            .into_iter()
            .map(|(_, path)| path)
            .filter(|it| it.starts_with("/api"))
            .collect(),
        "peer/v1/raft/" => {
            smr_store::RpcKind::ALL.map(|it| format!("/{path}{}", it.name())).to_vec()
        }
        _ => vec![format!("/{path}{}", if path.ends_with('/') { "1" } else { "" })],
    };
    declared.flat_map(complete).collect()
}

#[test]
fn every_route_of_every_port_refuses_a_worker() -> Result<()> {
    let Some(rig) = Rig::require(3) else { return Ok(()) };
    let cluster = form(&rig, 1, "")?;
    let id = cluster.status(1)?["id"].as_str().unwrap().to_owned();
    let (routes, paths) = (api_routes(), peer_paths());
    assert!(routes.len() > 150 && paths.len() > 80, "{} {}", routes.len(), paths.len());
    for (method, path) in routes {
        let url = format!("https://{}:1443{path}", rig[1].address());
        let (status, body) = as_worker(&rig[2], &cluster[2], &method, &url, &[]);
        assert_eq!(status, 403, "{method} {path}: {body}");
    }
    let url = format!("https://{}:1443/api/v1/version", rig[3].address());
    assert_eq!(as_worker(&rig[2], &cluster[2], "GET", &url, &[]).0, 403, "at another worker");
    for target in [1, 3] {
        let headers = [
            "smr-protocol: 1.0".to_owned(),
            format!("smr-cluster: {id}"),
            "smr-node: 2".to_owned(),
            format!("smr-target: {target}"),
            "smr-user: admin".to_owned(),
            "smr-role: admin".to_owned(),
        ];
        let is_open = |path: &&String| {
            let url = format!("https://{}:9212{path}", rig[target].address());
            as_worker(&rig[2], &cluster[2], "POST", &url, &headers).0 != 403
        };
        let open: Vec<&str> =
            paths.iter().filter(is_open).map(|it| &it["/peer/v1/".len()..]).collect();
        // Each of these checks what is asked for, or tells nothing.
        let expected = [
            "zone/1",
            "requests",
            "alive",
            "enrol",
            "register",
            "images",
            "image",
            "volume",
            "worker/request",
            "worker/feed",
        ];
        assert_eq!(open, if target == 1 { &expected[..] } else { &[] }, "at node {target}");
    }
    Ok(())
}

#[test]
fn after_swarm_init_and_join_a_worker_has_only_its_own_secrets() -> Result<()> {
    let Some(rig) = Rig::require(2) else { return Ok(()) };
    let config = |name: &str| {
        format!("[node]\nname = \"{name}\"\nlabels = {{ zone = \"safe\" }}\n{NO_UPSTREAM}")
    };
    let (manager, worker) =
        (Node::start(&rig[1], &config("n1"))?, Node::start(&rig[2], &config("n2"))?);
    let docker = |node: &Node, line: &str| node.docker_ok(&line.split(' ').collect::<Vec<_>>());
    docker(&manager, &format!("swarm init --advertise-addr {}", rig[1].address()))?;
    let token = docker(&manager, "swarm join-token -q worker")?;
    let joined = docker(&worker, &format!("swarm join --token {token} {}:2377", rig[1].address()));
    assert_eq!(joined.with_context(|| worker.log())?, "This node joined a swarm as a worker.");
    for (name, role) in [("near", "worker"), ("far", "manager")] {
        for kind in ["secret", "config"] {
            let file = manager.file("value", &format!("{kind}-of-{name}"))?;
            docker(&manager, &format!("{kind} create {name}-{kind} {file}"))?;
        }
        let options =
            format!("--secret {name}-secret --config {name}-config -e MARK=variable-of-{name}");
        let placed =
            format!("--constraint node.role=={role} --stop-signal KILL --update-monitor 1ms");
        docker(
            &manager,
            &format!("service create -q --name {name} {options} {placed} busybox sleep 3600"),
        )
        .with_context(|| worker.log())?;
    }
    let task = docker(&worker, "ps -q --filter name=near")?;
    assert_eq!(
        docker(&worker, &format!("exec {task} cat /run/secrets/near-secret"))?,
        "secret-of-near"
    );
    assert_eq!(docker(&worker, &format!("exec {task} cat /near-config"))?, "config-of-near");

    let on_disk = files(&worker.data_dir());
    let mentions = |text: &str| {
        let found =
            on_disk.iter().filter(|(_, it)| it.windows(text.len()).any(|it| it == text.as_bytes()));
        found.map(|(name, _)| name).collect::<Vec<_>>()
    };
    assert!(!mentions("near-secret").is_empty(), "the search finds what the worker has");
    let data_key = fs::read_to_string(manager.data_dir().join("pki/data.key")).unwrap_or_default();
    for text in ["far-secret", "far-config", "of-far", "secret-of-near", data_key.trim()] {
        assert!(
            text.is_empty() || mentions(text).is_empty(),
            "`{text}` is in {:?}",
            mentions(text)
        );
    }
    assert!(!worker.data_dir().join("pki/data.key").exists());

    for line in [
        "secret ls",
        "config inspect far-config",
        "service ls",
        "service create --name x busybox",
        "stack ls",
        "swarm join-token manager",
        "node promote n2",
        "node update --label-add zone=safe n2",
        "run -d -e constraint:node==n1 busybox",
    ] {
        let refused = format!("{:#}", docker(&worker, line).unwrap_err());
        assert!(refused.contains("This node is not a swarm manager"), "{refused}");
    }
    assert!(docker(&worker, "info")?.contains("Is Manager: false"));
    for line in [
        "get secret/docker/far-secret --reveal",
        "token create",
        "node label n2 zone=safe",
        "node promote n2",
        "node drain n1",
        "cluster settings voters=1",
        "exec containers/docker/docker-far-1 -- true",
    ] {
        let output = worker.smrctl(&line.split(' ').collect::<Vec<_>>())?;
        assert!(output.code != 0 && output.stderr.contains("manager"), "{line}: {output:?}");
    }
    let labels = "node inspect n2 -f {{.Spec.Labels}}{{.Description.Engine.Labels}}";
    assert_eq!(docker(&manager, labels)?, "map[]map[zone:safe]");

    // What it may do: look at itself, drain itself, and leave.
    smr(&worker, &["status"])?;
    for line in ["health", "net status", "node drain n2", "node uncordon n2"] {
        worker.ok(&line.split(' ').collect::<Vec<_>>())?;
    }
    manager.ok(&["node", "drain", "n2"])?;
    assert_ne!(
        worker.smrctl(&["node", "uncordon", "n2"])?.code,
        0,
        "an administrator's drain stays"
    );
    assert_eq!(docker(&worker, "swarm leave")?, "Node left the swarm.");
    assert_eq!(docker(&manager, "node ls --format {{.Hostname}}")?, "n1");
    wait_restricted(&worker, false)?;
    let token = docker(&manager, "swarm join-token -q manager")?;
    docker(&worker, &format!("swarm join --token {token} {}:2377", rig[1].address()))?;
    assert_eq!(docker(&worker, "node ls --format {{.Hostname}}")?, "n1\nn2");
    Ok(())
}
