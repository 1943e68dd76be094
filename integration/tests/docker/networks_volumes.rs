//! `docker network` and `docker volume` across nodes.

use smr_integration::{Client, Cluster, Rig};

/// Runs a command line whose last argument, after ` -- `, may contain spaces.
fn arguments(line: &str) -> Vec<&str> {
    let (words, last) =
        line.split_once(" -- ").map_or((line, None), |(words, last)| (words, Some(last)));
    words.split(' ').chain(last).collect()
}

#[track_caller]
pub(crate) fn ok(client: &Client, line: &str) -> String {
    client.docker_ok(&arguments(line)).unwrap_or_else(|error| panic!("{error:#}\n{}", client.log()))
}

#[track_caller]
fn refused(client: &Client, line: &str, expected: &str) {
    let output = client.docker(&arguments(line)).unwrap();
    assert!(
        output.code != 0 && output.stderr.contains(expected),
        "`{line}`: {}{}",
        output.stdout,
        output.stderr
    );
}

/// Starts a container on a node that answers with its name on port 80.
fn serve(client: &Client, name: &str, node: u32, flags: &str) {
    let script = format!("echo {name} >/index.html; exec httpd -f -h /");
    let placed = format!("--stop-signal KILL -e constraint:node==n{node}");
    ok(client, &format!("run -d --name {name} {placed} {flags} busybox sh -c -- {script}"));
}

#[test]
fn networks_span_nodes_and_keep_their_names_apart() {
    let Some(rig) = Rig::require(2) else { return };
    rig.hosts().iter().for_each(|host| host.image("busybox").unwrap());
    let cluster = Cluster::form(&rig, "").unwrap();
    let (one, two): (&Client, &Client) = (&cluster[1], &cluster[2]);

    let create = |client: &Client| {
        client.docker(&arguments("network create --label a=1 My.Net")).unwrap().code
    };
    let codes = std::thread::scope(|scope| {
        [one, two].map(|it| scope.spawn(move || create(it))).map(|it| it.join())
    });
    assert_eq!(codes.into_iter().filter(|code| matches!(code, Ok(0))).count(), 1);
    ok(two, "network create other");
    assert_eq!(
        ok(one, "network ls --filter label=a=1 --format {{.Name}}:{{.Driver}}"),
        "My.Net:bridge"
    );

    serve(one, "First_Db", 2, "--network My.Net --network-alias db");
    serve(two, "second", 2, "--network other --network-alias db");
    let id = ok(one, "ps -q --filter name=First_Db");
    let fetch = format!("for name in db First_Db {id}; do wget -qO- http://$name; done");
    let run = "run --rm -e constraint:node==n1 --network My.Net busybox sh -c";
    assert_eq!(ok(two, &format!("{run} -- {fetch}")), "First_Db\nFirst_Db\nFirst_Db");
    serve(one, "client", 1, "--network other --network-alias db");
    refused(one, "exec client wget -qO- http://First_Db", "bad address");
    let addresses = ok(one, "exec client nslookup -type=a db.");
    assert_eq!(addresses.matches("Address: 10.").count(), 2, "{addresses}");

    ok(two, "network connect --alias guest My.Net client");
    assert_eq!(ok(one, "exec client wget -qO- http://First_Db"), "First_Db");
    assert_eq!(ok(one, "exec First_Db wget -qO- http://guest"), "client");
    assert_eq!(ok(one, "network inspect My.Net -f -- {{len .Containers}}"), "2");
    ok(two, "network disconnect My.Net client");
    refused(one, "exec client wget -qO- http://First_Db", "bad address");

    refused(one, "network rm My.Net", "active endpoints (First_Db)");
    refused(one, "network rm bridge", "pre-defined");
    ok(one, "rm -f First_Db");
    assert_eq!(ok(two, "network prune -f"), "Deleted Networks:\nMy.Net");

    ok(one, "network create --internal closed");
    let reach = |network| {
        format!(
            "run --rm -e constraint:node==n1 --network {network} busybox nc -w 1 {} 1443 -e true",
            rig[2].address()
        )
    };
    ok(one, &reach("other"));
    assert_eq!(one.docker(&arguments(&reach("closed"))).unwrap().code, 1);
}

#[test]
fn a_volume_is_found_on_its_node_and_removed_only_with_its_data() {
    let Some(rig) = Rig::require(3) else { return };
    rig.hosts().iter().for_each(|host| host.image("busybox").unwrap());
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    let write =
        "run --rm -e constraint:node==n3 -v Data:/data busybox sh -c -- echo kept >/data/file";
    let list = "run --rm -v Data:/data:ro busybox ls /data";
    let one = &cluster[1];

    // A generated name looks like that of an anonymous volume, which `--rm` would remove.
    let generated = ok(one, "volume create");
    ok(one, &format!("run --rm -v {generated}:/data busybox touch /data/file"));
    for _ in 0..2 {
        assert_eq!(ok(one, &format!("run --rm -v {generated}:/data:ro busybox ls /data")), "file");
    }
    ok(one, &format!("volume rm {generated}"));

    ok(one, "volume create --label a=1 Data");
    ok(one, write);
    assert_eq!(ok(&cluster[2], list), "file");
    assert_eq!(ok(one, "volume inspect Data -f {{.Status.Nodes}}{{.Labels.a}}"), "[n3]1");
    ok(one, "run --name user -v Data:/data -v /anonymous busybox true");
    refused(one, "volume rm Data", "volume is in use");
    ok(one, "rm user");

    one.apply("kind: volume\nmeta: {group: shop, name: data}\n").unwrap();
    refused(one, "volume rm shop-data", "smrctl remove");
    assert!(
        rig[2]
            .docker_cli()
            .args(["volume", "create", "foreign"])
            .output()
            .unwrap()
            .status
            .success()
    );
    ok(one, "run --rm -e constraint:node==n2 -v foreign:/data busybox true");
    refused(one, "volume rm foreign", "smr did not create it");
    ok(one, "volume prune -f");
    assert_eq!(ok(one, "volume ls -q"), "Data\nforeign\nshop-data");

    ok(one, "volume rm Data");
    assert_eq!(ok(one, "run --rm -e constraint:node==n3 -v Data:/data busybox ls /data"), "");
    ok(one, write);

    cluster.node(3).kill().unwrap();
    refused(&cluster[1], "volume rm Data", "its data is on n3");
    cluster.wait_ready_of(&[1], &[1, 2]).unwrap();
    refused(&cluster[1], list, "do not have its data");
    cluster.node(3).restart().unwrap();
    cluster.wait_ready().unwrap();
    assert_eq!(ok(&cluster[1], list), "file");
    ok(&cluster[1], "volume prune -f --filter all=1");
    assert_eq!(ok(&cluster[2], "volume ls -q"), "foreign\nshop-data");
}

#[test]
fn a_helper_that_was_left_behind_keeps_no_volume_from_being_removed() {
    let Some(rig) = Rig::require(1) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let (node, engine): (&Client, _) = (&cluster[1], rig[1].docker());
    ok(node, "run --rm -v data:/data busybox touch /data/file");
    let mut labels = engine.call("GET", "/volumes/data", None).unwrap()["Labels"].take();
    labels["smr.helper"] = "left".into();
    let helper = serde_json::json!({"Image": "busybox", "Cmd": ["none"], "Labels": labels,
        "HostConfig": {"Binds": ["data:/data"]}});
    engine.call("POST", "/containers/create", Some(&helper)).unwrap();

    ok(node, "volume rm data");

    assert!(engine.call("GET", "/volumes/data", None).is_err());
}
