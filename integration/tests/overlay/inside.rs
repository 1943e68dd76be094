//! Networking from inside a container. It is attached to Docker's default bridge and to each listed
//! network; all of them work however it was started, and short names resolve.

use std::net::{Ipv4Addr, SocketAddr};

use smr_integration::{Cluster, Lab, Rig, wait};

use super::{
    dnsmasq::Dnsmasq,
    query::ask,
    support::{LIMIT, MARKER, address, eventually, status, wait_mesh},
};

/// A network whose name sorts before the engine's and smr's. Engines that offer no choice give it
/// the default route.
const FIRST: &str = "aaa";

fn network(name: &str) -> String {
    format!(
        "prefix: simplecontainer.io/v1\nkind: network\nmeta: {{group: shop, name: {name}}}\nspec: {{driver: bridge}}\n"
    )
}

/// Returns a web server for each of hosts 1 and 2, on these networks and the default bridge.
fn server(name: &str, networks: &[(&str, &str)], more: &str) -> String {
    let networks: Vec<String> =
        networks.iter().map(|(group, name)| format!("{{group: {group}, name: {name}}}")).collect();
    format!(
        "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {{group: shop, name: {name}}}\nspec:\n  \
         image: busybox\n  tag: latest\n  replicas: 2\n  \
         spread: {{spread: specific, agents: [1, 2]}}\n  networks: [{}]\n  entrypoint: [sh, -c]\n  \
         args: ['mkdir -p /www && echo {MARKER} > /www/index.html && exec httpd -f -p 80 -h /www']\n  \
         stopSignal: SIGKILL\n{more}",
        networks.join(", ")
    )
}

fn deploy(cluster: &Cluster<'_>, name: &str, yaml: &str) {
    cluster[1].apply(yaml).unwrap();
    let each = |found: &[(String, u32)]| found.len() == 2;
    cluster.wait_running(name, &format!("shop-{name}-"), LIMIT, each).unwrap();
}

/// Returns a container's address on the given network.
fn address_on(rig: &Rig, host: u32, container: &str, network: &str) -> Ipv4Addr {
    let inside = rig[host].docker().inspect(container).unwrap();
    let address = &inside["NetworkSettings"]["Networks"][network]["IPAddress"];
    let text = address.as_str().unwrap_or_else(|| panic!("{container} is not on {network}"));
    text.parse().unwrap_or_else(|_| panic!("{container} has no address on {network}"))
}

/// Fetches a server's page from a container.
fn get(rig: &Rig, host: u32, container: &str, from: &str) {
    let command = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {from} | grep plain-text");
    eventually(rig, host, container, &command);
}

/// Fetches a server's page from a host.
fn get_from_host(rig: &Rig, host: u32, url: &str) {
    wait(&format!("{url} from host {host}"), LIMIT, || match rig[host].curl(&[url]) {
        Ok(page) if page.contains(MARKER) => Ok(()),
        Ok(page) => Err(page),
        Err(error) => Err(format!("{error:#}")),
    })
    .unwrap();
}

/// Checks all inbound and outbound paths of the web servers on both hosts.
fn all_ways_work(rig: &Rig) {
    for (here, there) in [(1, 2), (2, 1)] {
        let container = format!("shop-web-{here}");
        let far = address(rig, there, &format!("shop-web-{there}"));
        // To the other host and back, with the source address preserved.
        get(rig, here, &container, &format!("{far} 80"));
        eventually(rig, here, &container, &format!("ping -c 1 -W 2 {far}"));
        let own = address(rig, here, &container);
        let command = format!("ip route get {far} | grep 'src {own}'");
        eventually(rig, here, &container, &command);
        // To and from the outside, represented by the other host's published port.
        get(rig, here, &container, &format!("{} 8080", rig[there].address()));
        get_from_host(rig, there, &format!("http://{}:8080/", rig[here].address()));
        // From local containers that share only one of its networks.
        let bridge = address_on(rig, here, &container, "bridge");
        get(rig, here, "plain", &format!("{bridge} 80"));
    }
}

#[test]
fn the_host_may_ask_its_resolver_whatever_its_address() {
    let Some(rig) = Rig::require(1) else { return };
    let cluster = Cluster::form(&rig, "[overlay]\npublic_address = \"192.0.2.77\"\n").unwrap();
    wait_mesh(&cluster, 1);
    let gateway = status(&cluster, 1)["gateway"].as_str().unwrap().to_owned();
    let server: SocketAddr = format!("{gateway}:53").parse().unwrap();
    let client = (*cluster[1]).clone();
    let asked = std::thread::spawn(move || {
        client.enter().unwrap();
        wait("an answer to the host", LIMIT, || match ask(server, "node.private", 7) {
            Some(answer) if answer.code == 0 && !answer.addresses.is_empty() => Ok(()),
            other => Err(format!("{other:?}")),
        })
    });
    asked.join().unwrap().unwrap();
}

#[test]
fn port_53_of_the_host_stays_free_and_names_still_resolve() {
    let Some(rig) = Rig::require(1) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    wait_mesh(&cluster, 1);
    let ports = "  ports: [{container: 53/udp, host: '53'}, {container: 53/tcp, host: '53'}]\n";
    for (name, more) in [("other", ports), ("web", "")] {
        let yaml = server(name, &[("internal", "cluster")], more);
        let yaml = yaml.replace("replicas: 2", "replicas: 1").replace("[1, 2]", "[1]");
        cluster[1].apply(&yaml).unwrap();
    }
    let gateway = status(&cluster, 1)["gateway"].as_str().unwrap().to_owned();
    for server in ["", &gateway] {
        let command = format!("nslookup web.shop.cluster.svc.private {server}");
        eventually(&rig, 1, "shop-other-1", &command);
    }
}

#[test]
fn a_short_name_finds_the_replicas_of_the_same_group() {
    let Some(rig) = Rig::require(2) else { return };
    if !Lab::is_supported(&["dnsmasq"]) {
        return;
    }
    // The node's upstream returns NXDOMAIN for `corp.example`; another resolver knows the domain.
    let _upstream = Dnsmasq::start(&rig, 5353, "--local=/corp.example/");
    let _other = Dnsmasq::start(&rig, 53, "--address=/corp.example/192.0.2.99");
    let cluster = Cluster::form(&rig, "[dns]\nupstreams = [\"10.77.0.1:5353\"]\n").unwrap();
    wait_mesh(&cluster, 2);
    cluster[1].apply(&network("inner")).unwrap();
    let own = "  dns: [10.77.0.1]\n";
    deploy(&cluster, "web", &server("web", &[("internal", "cluster")], ""));
    deploy(&cluster, "inner", &server("inner", &[("shop", "inner")], own));
    deploy(&cluster, "plain", &server("plain", &[], own));
    for host in [1, 2] {
        let container = |name: &str| format!("shop-{name}-{host}");
        // Resolve as libc does, with search domains and all of the container's resolvers.
        let find = |from: &str, name: &str, expected: &[Ipv4Addr]| {
            let command = format!("ping -c 1 -W 2 {name}");
            let text = eventually(&rig, host, &container(from), &command);
            let is_one = expected.iter().any(|it| text.contains(&format!("({it})")));
            assert!(is_one, "{name} in {from} on host {host}: {text}");
        };
        let all = [1, 2].map(|host| address(&rig, host, &format!("shop-web-{host}")));
        // Other networks are local to the host.
        let plain = address_on(&rig, host, &container("plain"), "bridge");
        let inner = address_on(&rig, host, &container("inner"), "inner");
        find("web", "web", &all);
        find("web", "web.shop", &all);
        find("web", "plain", &[plain]);
        find("plain", "plain", &[plain]);
        find("plain", "plain.shop", &[plain]);
        find("inner", "inner", &[inner]);
        find("inner", "plain", &[plain]);
        // External names go to the resolvers listed in the definition.
        for from in ["plain", "inner"] {
            let command = "ping -c 1 -W 1 db.corp.example | grep 192.0.2.99";
            eventually(&rig, host, &container(from), command);
        }
        // The definition's DNS settings follow the node's, both where programs read them directly
        // ...
        let text = eventually(&rig, host, &container("plain"), "cat /etc/resolv.conf");
        let servers: Vec<&str> =
            text.lines().filter_map(|line| line.strip_prefix("nameserver ")).collect();
        assert_eq!(servers, ["172.17.0.1", "10.77.0.1"], "{text}");
        assert!(text.contains("search shop.bridge.svc.private bridge.svc.private"), "{text}");
        // ... and where the engine does.
        let text = eventually(&rig, host, &container("web"), "cat /etc/resolv.conf");
        assert!(text.contains("nameserver 127.0.0.11"), "{text}");
        assert!(text.contains("search shop.cluster.svc.private"), "{text}");
    }
}

#[test]
fn a_container_on_several_networks_has_all_of_them_however_it_is_started() {
    let Some(rig) = Rig::require(2) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    wait_mesh(&cluster, 2);
    cluster[1].apply(&network(FIRST)).unwrap();
    let networks = [("internal", "cluster"), ("shop", FIRST)];
    let published = "  ports: [{container: \"80\", host: \"8080\"}]\n";
    deploy(&cluster, "web", &server("web", &networks, published));
    // Repeat with an isolated network.
    cluster[1].apply(&network("back").replace("driver: bridge", "driver: overlay")).unwrap();
    deploy(&cluster, "db", &server("db", &[("shop", "back"), ("shop", FIRST)], ""));
    for (here, there) in [(1, 2), (2, 1)] {
        let far = address_on(&rig, there, &format!("shop-db-{there}"), "back");
        get(&rig, here, &format!("shop-db-{here}"), &format!("{far} 80"));
    }
    for host in [1, 2] {
        rig[host].docker().run("plain", "busybox", &["sleep", "100000"]).unwrap();
    }
    all_ways_work(&rig);

    // Another Docker client restarts or pauses the container, or disconnects and reconnects its
    // network.
    let docker = rig[1].docker();
    let post = |path: &str, body: Option<&serde_json::Value>| {
        docker.call("POST", path, body).unwrap();
    };
    post("/containers/shop-web-1/restart?t=0", None);
    all_ways_work(&rig);
    post("/containers/shop-web-1/pause", None);
    post("/containers/shop-web-1/unpause", None);
    all_ways_work(&rig);
    let this = serde_json::json!({"Container": "shop-web-1", "Force": true});
    post("/networks/cluster/disconnect", Some(&this));
    post("/networks/cluster/connect", Some(&this));
    all_ways_work(&rig);

    // smr restarts the container, on request and by its restart policy.
    cluster[1].ok(&["restart", "containers/shop/web", "--wait"]).unwrap();
    all_ways_work(&rig);
    docker.kill("shop-web-1").unwrap();
    all_ways_work(&rig);

    // A container that is not on the default bridge, as earlier versions created them, is left as
    // it is.
    let id = |name: &str| docker.inspect(name).unwrap()["Id"].clone();
    let before = id("shop-web-1");
    post("/networks/bridge/disconnect", Some(&this));
    cluster.node(1).kill().unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().unwrap();
    let far = address(&rig, 2, "shop-web-2");
    get(&rig, 1, "shop-web-1", &format!("{far} 80"));
    let near = address(&rig, 1, "shop-web-1");
    get(&rig, 2, "shop-web-2", &format!("{near} 80"));
    let text = cluster[1].ok(&["get", "containers/shop/web"]).unwrap();
    assert!(text.contains("web"), "{text}");
    assert_eq!(before, id("shop-web-1"), "the container was recreated");
}
