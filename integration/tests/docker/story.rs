//! The guide of the first Docker Cluster, on three hosts that offer one processor and 2 GB each.

use std::{thread, time::Duration};

use smr_integration::{Client, Cluster, Rig, wait};

const LIMIT: Duration = Duration::from_mins(1);
const NO_RESOURCES: &str = "no resources available to schedule container";

fn form(rig: &Rig) -> Cluster<'_> {
    let info = rig[1].docker_cli().args(["info", "--format", "{{.NCPU}} {{.MemTotal}}"]).output();
    let info = String::from_utf8(info.unwrap().stdout).unwrap();
    let (cpus, memory) = info.trim().split_once(' ').unwrap();
    let reserved = format!(
        "[node.reserved]\ncpu = {}.0\nmemory = \"{}B\"\n",
        cpus.parse::<u64>().unwrap() - 1,
        memory.parse::<u64>().unwrap() - (2 << 30)
    );
    for host in rig.hosts() {
        host.image("redis").unwrap();
        host.image("nginx").unwrap();
    }
    let cluster = Cluster::form(rig, &reserved).unwrap();
    cluster.wait_voters(3).unwrap();
    cluster
}

fn arguments(line: &str) -> Vec<String> {
    let word = |word: &str| match word {
        "REDIS" | "NGINX" => smr_integration::images::image_name(&word.to_lowercase()),
        word => word.to_owned(),
    };
    ["run", "-d", "--stop-signal", "KILL"].into_iter().chain(line.split(' ')).map(word).collect()
}

/// Runs `docker run -d` and returns the id, or the error.
fn run(client: &Client, line: &str) -> Result<String, String> {
    let output = client.docker(&arguments(line).iter().map(String::as_str).collect::<Vec<_>>());
    let output = output.unwrap();
    match output.code {
        0 => Ok(output.stdout.trim().to_owned()),
        125 => Err(output.stderr),
        code => panic!("`docker run {line}` exited with {code}: {}", output.stderr),
    }
}

/// Returns columns of the container's row in `docker ps -a`.
fn row(client: &Client, id: &str, columns: &str) -> String {
    let format = columns.replace("NODE", "{{.Label \"io.smr.NODE\"}}");
    client.docker_ok(&["ps", "-a", "--filter", &format!("id={id}"), "--format", &format]).unwrap()
}

#[track_caller]
fn node_of(client: &Client, line: &str) -> String {
    let id = run(client, line).unwrap();
    let row = row(client, &id, "{{.State}} NODE");
    row.strip_prefix("running ").unwrap_or_else(|| panic!("{line}: {row}")).to_owned()
}

#[track_caller]
fn assert_refused(client: &Client, line: &str, reason: &str) {
    let before = client.docker_ok(&["ps", "-aq"]).unwrap();
    let error = run(client, line).unwrap_err();
    assert!(error.contains(NO_RESOURCES) && error.contains(reason), "{error}");
    assert_eq!(client.docker_ok(&["ps", "-aq"]).unwrap(), before);
}

fn remove_all(client: &Client) {
    let ids = client.docker_ok(&["ps", "-aq"]).unwrap();
    client.docker_ok(&["rm", "-f"].into_iter().chain(ids.lines()).collect::<Vec<_>>()).unwrap();
}

fn wait_for_row(client: &Client, id: &str, columns: &str, is_expected: impl Fn(&str) -> bool) {
    wait(&format!("`{columns}` of {id}"), LIMIT, || {
        let row = row(client, id, columns);
        if is_expected(&row) { Ok(()) } else { Err(row) }
    })
    .unwrap();
}

fn first_container(client: &Client, address: &str) {
    let id = run(client, "-P --name redis REDIS").unwrap();
    let published = client.docker_ok(&["port", "redis", "6379"]).unwrap();
    let port = published.strip_prefix(&format!("{address}:")).expect(&published);
    let shown = row(client, &id, "{{.State}} {{.Ports}} NODE {{.Names}}");
    assert_eq!(shown, format!("running {published}->6379/tcp n3 redis"));
    let inspected =
        client.docker_ok(&["inspect", "-f", "{{json .NetworkSettings.Ports}}", "redis"]);
    let expected = serde_json::json!({"6379/tcp": [{"HostIp": address, "HostPort": port}]});
    assert_eq!(inspected.unwrap().parse::<serde_json::Value>().unwrap(), expected);
    wait("the log of redis", LIMIT, || {
        let log = client.docker_ok(&["logs", "redis"]).unwrap();
        if log.contains("Ready to accept connections") { Ok(()) } else { Err(log) }
    })
    .unwrap();
    remove_all(client);
}

fn resources(clients: &[Client]) {
    let client = &clients[2];
    assert_refused(client, "-P -m 10g REDIS", "3 lack memory (need 10 GiB, at most free 2 GiB)");
    assert_refused(client, "--cpus 1.5 REDIS", "3 lack CPU");
    assert_eq!([(); 3].map(|()| node_of(client, "-P -m 1g REDIS")), ["n3", "n3", "n1"]);
    // Three gigabytes are left, and six clients ask for one each at the same time.
    let results: Vec<_> = thread::scope(|scope| {
        let clients = clients.iter().cycle().take(6);
        let threads: Vec<_> = clients.map(|it| scope.spawn(|| run(it, "-m 1g REDIS"))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let refusals =
        results.iter().filter(|it| it.as_ref().is_err_and(|it| it.contains(NO_RESOURCES)));
    assert_eq!(refusals.count(), 3, "{results:?}");
    assert_eq!(
        client.docker_ok(&["ps", "-a", "--format", "{{.State}}"]).unwrap(),
        ["running"; 6].join("\n")
    );
    remove_all(client);
}

fn ports(client: &Client, rig: &Rig) {
    for host in rig.hosts() {
        let id = run(client, "-p 80:80 NGINX").unwrap();
        let (address, number) = (host.address(), host.number());
        assert_eq!(row(client, &id, "{{.Ports}} NODE"), format!("{address}:80->80/tcp n{number}"));
        let page = || rig[1].curl(&[&format!("http://{address}/")]).map_err(|it| it.to_string());
        assert_eq!(wait("nginx", LIMIT, page).unwrap().trim(), "it works");
    }
    assert_refused(client, "-p 80:80 NGINX", "3 have port 80 in use");
    remove_all(client);
}

fn constraints(client: &Client) {
    client.ok(&["node", "label", "n1", "storage=ssd"]).unwrap();
    client.ok(&["node", "label", "n2", "storage=disk"]).unwrap();
    assert_eq!(node_of(client, "-e constraint:storage==disk --name frontend NGINX"), "n2");
    assert_eq!([(); 2].map(|()| node_of(client, "-e constraint:storage==ssd REDIS")), ["n1"; 2]);
    assert_eq!(node_of(client, "-e affinity:container==frontend REDIS"), "n2");
    assert_eq!(node_of(client, "-e constraint:storage==~tape REDIS"), "n3");
    assert_refused(client, "-e constraint:storage==tape REDIS", "storage==tape");
    assert_refused(client, "-e constraint:OperatingSystem==Plan9 REDIS", "Plan9");
    remove_all(client);
}

fn power_cut(cluster: &mut Cluster<'_>, rig: &Rig) {
    let client = &(*cluster[3]).clone();
    let on_first = |name: &str, rule: &str| {
        let id = run(client, &format!("-P --name {name} -e constraint:node==~n1 -e {rule} REDIS"))
            .unwrap();
        assert_eq!(row(client, &id, "{{.State}} NODE"), "running n1");
        id
    };
    let plain = on_first("plain", "A=1");
    let always = on_first("always", "constraint:reschedule=always");
    let never = on_first("never", "constraint:reschedule=never");
    let flash = on_first("flash", "constraint:storage==ssd");

    cluster.node(1).kill().unwrap();
    rig[1].power_off().unwrap();
    let columns = "{{.State}} {{.Names}} NODE";
    for (id, name) in [(&plain, "plain"), (&always, "always")] {
        let elsewhere = ["n2", "n3"].map(|node| format!("running {name} {node}"));
        wait_for_row(client, id, columns, |row| elsewhere.iter().any(|it| it == row));
        assert_eq!(client.docker_ok(&["exec", name, "hostname"]).unwrap(), id[..12]);
    }
    assert_eq!(row(client, &never, columns), "exited never n1");
    assert!(row(client, &never, "{{.Status}}").contains("`reschedule` is `never`"));
    assert_eq!(row(client, &flash, columns), "exited flash n1");
    assert!(row(client, &flash, "{{.Status}}").contains("storage==ssd"));

    client.ok(&["node", "label", "n3", "storage=ssd"]).unwrap();
    wait_for_row(client, &flash, columns, |row| row == "running flash n3");
    assert!(client.docker_ok(&["port", "flash"]).unwrap().contains(&rig[3].address()));
    assert_eq!(row(client, &never, columns), "exited never n1");
}

#[test]
fn the_guide_of_docker_cluster_works_from_the_first_run_to_a_power_cut() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = form(&rig);
    let clients: Vec<Client> = cluster.nodes().iter().map(|node| (**node).clone()).collect();
    // A random port opens on the client's node.
    first_container(&clients[2], &rig[3].address());
    resources(&clients);
    ports(&clients[2], &rig);
    constraints(&clients[2]);
    power_cut(&mut cluster, &rig);
}
