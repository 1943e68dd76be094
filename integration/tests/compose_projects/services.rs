//! Compose services whose behaviour depends on the cluster: one-off jobs, external networks and
//! the network of another service.

use std::{fs, time::Duration};

use serde_json::json;
use smr_integration::{Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);
const SLEEPER: &str = "image: busybox:latest, command: sleep 3600, stop_signal: SIGKILL";

#[test]
fn jobs_run_once_and_external_networks_are_found() {
    let Some(rig) = Rig::require(2) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let apply = |name: &str, text: &str| {
        let dir = rig.dir().join(name);
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("compose.yaml"), text).unwrap();
        let path = dir.display().to_string();
        let applied = cluster[1].smrctl(&["apply", &path, "--wait", "--timeout", "60s"]).unwrap();
        assert_eq!(applied.code, 0, "{applied:?}\n{}", cluster[1].log());
        applied.stderr
    };

    let jobs = format!(
        "services:\n  migrate: {{image: 'busybox:latest', command: 'sh -c \"echo ran >>/data/log\"', \
     volumes: ['data:/data']}}\n  web: {{{SLEEPER}, volumes: ['data:/data']}}\nvolumes: {{data: {{}}}}\n"
    );
    for _ in 0..2 {
        apply("jobs", &jobs);
    }
    let table = cluster[1].ok(&["ps"]).unwrap();
    assert!(table.contains("completed"), "{table}");

    let project = |network: &str| {
        format!("services:\n  web: {{{SLEEPER}, networks: [net]}}\nnetworks:\n  net: {network}\n")
    };
    apply("edge", &project("{name: Front}"));
    apply("other", &project("{name: Front, external: true}"));

    // Each host once, so that one of them is not the emptier one.
    for host in [1, 2] {
        let name = format!("proxy{host}");
        rig[host].docker().call("POST", "/networks/create", Some(&json!({"Name": name}))).unwrap();
        wait("the network in the node's status", LIMIT, || {
            let nodes =
                cluster[1].ok(&["node", "ls", "-o", "json"]).map_err(|it| it.to_string())?;
            if nodes.contains(&name) { Ok(()) } else { Err(nodes) }
        })
        .unwrap();
        apply(&name, &project(&format!("{{name: {name}, external: true}}")));
        assert_eq!(cluster.running(&name).unwrap(), [(format!("{name}-web-1"), host)]);
    }

    // A service follows the one whose network it shares, to either host.
    for host in [1, 2] {
        let name = format!("vpn{host}");
        let text = format!(
            "services:\n  tunnel: {{{SLEEPER}, ports: ['8080:8080'], \
         deploy: {{placement: {{constraints: ['node.name==n{host}']}}}}}}\n  \
         loader: {{{SLEEPER}, network_mode: 'service:tunnel', depends_on: [tunnel]}}\n"
        );
        let message = apply(&name, &text);
        let (loader, tunnel) = (format!("{name}-loader-1"), format!("{name}-tunnel-1"));
        let expected = [(loader.clone(), host), (tunnel.clone(), host)];
        assert_eq!(cluster.running(&name).unwrap(), expected);
        let namespace = |container: &str| {
            let found = rig[host].docker().inspect(container).unwrap();
            fs::read_link(format!("/proc/{}/ns/net", found["State"]["Pid"])).unwrap()
        };
        assert_eq!(namespace(&loader), namespace(&tunnel));
        // Node names do not resolve, so the port is shown with the address of its host.
        let address = format!("tunnel: http://{}:8080", rig[host].address());
        assert!(message.lines().any(|line| line == address), "{message}");
    }

    let (_, host) = cluster.running("jobs-web-1").unwrap().remove(0);
    let log = rig[host].docker().exec("jobs-web-1", &["cat", "/data/log"]).unwrap().output;
    assert_eq!(log, "ran\n");
}
