//! HTTP routes: certificates of the cluster's authority, route options, and WebSockets.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener},
    thread,
};

use smr_integration::{Cluster, in_network, wait};

use super::{
    LIMIT, curl, idle_containers, rig_with_client, socket_address,
    tls::{TlsClient, TlsStream},
    wait_for_net_status, wait_for_text,
};

/// nginx on node 2 only, on Docker's default bridge. It answers with what it knows of the request.
const SHOP: &str = "
kind: resource
meta: {group: shop, name: site}
spec:
  data:
    site: |
      server { listen 80; return 200 '$request_uri for $http_x_forwarded_for by $http_x_forwarded_proto'; }
---
kind: httpauth
meta: {group: shop, name: staff}
spec: {username: staff, password: only-for-the-test}
---
kind: containers
meta: {group: shop, name: web}
spec:
  image: smr-examples/nginx
  tag: '1'
  spread: {spread: specific, agents: [2]}
  resources: [{group: shop, name: site, key: site, mountPoint: /etc/nginx/conf.d/default.conf}]
  readiness: [{tcp: '80'}]
";

const ROUTES: &str = "  routes:
    - shop.test
    - {host: shop.test, path: /admin, stripPath: true, auth: {group: shop, name: staff}}
    - {host: www.shop.test, redirect: shop.test}
";

/// Exports the certificate of the cluster's web authority, and returns its path.
fn export_root(cluster: &Cluster<'_>) -> String {
    cluster[1].file("root.pem", &cluster[1].ok(&["cert", "root"]).unwrap()).unwrap()
}

mod main_flow {
    use super::*;

    #[test]
    fn every_node_serves_a_host_name_over_https() {
        let Some((rig, client)) = rig_with_client() else { return };
        rig[2].image("nginx").unwrap();
        let cluster = Cluster::form(&rig, "").unwrap();
        cluster[1].apply(SHOP).unwrap();
        let container = rig[2].container_pid("shop-web-1").unwrap();
        // Without a route, ports 80 and 443 are free for other programs.
        let foreign = in_network(rig[3].namespace(), || TcpListener::bind("0.0.0.0:443").unwrap());
        let file = cluster[1].file("routes.yaml", &format!("{SHOP}{ROUTES}")).unwrap();
        let applied = cluster[1].smrctl(&["apply", &file, "--wait"]).unwrap();
        assert!(applied.code == 0 && applied.stderr.contains("https://shop.test"), "{applied:?}");
        assert_eq!(
            rig[2].container_pid("shop-web-1").unwrap(),
            container,
            "a route restarts nothing"
        );
        wait_for_net_status(&cluster, 3, "443/tcp is used by");
        drop(foreign);

        let root = export_root(&cluster);
        let client_address = rig.address_of(crate::ingress::CLIENT);
        for host in 1..=3 {
            let get = |arguments: &[&str]| {
                let summary = " %{http_version} %{http_code} %{redirect_url}";
                curl(client, &rig, host, &[&["--cacert", &root, "-w", summary], arguments].concat())
            };
            let page = wait_for_text(" 200", || get(&["--http2", "https://shop.test/a?b"]));
            assert_eq!(page, format!("/a?b for {client_address} by https 2 200 "));
            let expect = |arguments: &[&str], ending: &str| {
                let page = get(arguments).unwrap();
                assert!(page.trim_end().ends_with(ending), "{arguments:?} on host {host}: {page}");
            };
            expect(&["--http1.1", "https://shop.test/"], "1.1 200");
            expect(&["http://shop.test/a"], "308 https://shop.test/a");
            wait_for_text("https://shop.test/a", || get(&["https://www.shop.test/a"]));
            expect(&["https://shop.test/admin/users"], "401");
            let page =
                get(&["-u", "staff:only-for-the-test", "https://shop.test/admin/users"]).unwrap();
            assert!(page.starts_with("/users for "), "{page}");
            expect(&["http://other.test/"], "404");
            assert!(
                get(&["--insecure", "https://other.test/"]).is_err(),
                "no certificate of others"
            );
        }
        let routes = cluster[2].ok(&["get", "routes"]).unwrap();
        assert!(routes.contains("shop.test") && routes.contains("valid until"), "{routes}");

        cluster[1].apply(SHOP).unwrap();
        wait_for_text("free", || {
            let bound = in_network(rig[1].namespace(), || TcpListener::bind("0.0.0.0:80"));
            bound.map(|_| "free".to_owned()).map_err(|error| error.to_string())
        });
    }
}

/// Accepts one WebSocket in a container's network namespace, and echoes its bytes.
fn echo_one_websocket(pid: u32) {
    let server = in_network(pid, || TcpListener::bind("0.0.0.0:80").unwrap());
    thread::spawn(move || {
        let stream = super::accept_request(&server);
        drop(server);
        let mut reader = BufReader::new(&stream);
        reader.by_ref().lines().map_while(Result::ok).find(String::is_empty);
        let upgrade =
            "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
        (&stream).write_all(upgrade.as_bytes()).unwrap();
        io::copy(&mut reader, &mut &stream)
    });
}

fn open_websocket(client: &TlsClient, address: SocketAddr) -> io::Result<BufReader<TlsStream>> {
    let upgrade = "GET / HTTP/1.1\r\nHost: chat.test\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
                   Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    let mut socket = BufReader::new(client.connect(address, "chat.test")?);
    socket.get_mut().write_all(upgrade.as_bytes())?;
    let lines = socket.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let is_upgraded = head.first().is_some_and(|status| status.contains(" 101 "));
    if is_upgraded { Ok(socket) } else { Err(io::Error::other(head.join("\n"))) }
}

#[test]
fn the_web_example_works_as_its_readme_says() {
    let Some(lab) = smr_integration::Lab::require() else { return };
    lab.image("busybox").unwrap();
    let node = smr_integration::Node::start(&lab, "").unwrap();
    let example = fs::canonicalize("../examples/web").unwrap();
    node.ok(&["apply", example.to_str().unwrap(), "--wait"]).unwrap();
    let root = node.file("root.pem", &node.ok(&["cert", "root"]).unwrap()).unwrap();
    for url in ["https://web.localhost", "http://www.web.localhost", "http://127.0.0.1:8092"] {
        let page = lab.curl(&["--noproxy", "*", "--location", "--cacert", &root, url]).unwrap();
        assert!(page.starts_with("Hello from web-site-"), "{url}: {page}");
    }
}

#[test]
fn a_websocket_stays_open_while_other_replicas_are_replaced() {
    let Some((rig, client)) = rig_with_client() else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    // A rolling update waits for approval before it replaces the last of three replicas.
    let chat = |nodes: &[u32], version: u32| {
        let more =
            format!("routes: [chat.test]\n  envs: [VERSION={version}]\n  update: {{canary: 2}}");
        idle_containers("chat", nodes, &more)
    };
    let pid = |host: u32| rig[host].container_pid(&format!("shop-chat-{host}")).ok();
    super::apply_before_listening(&cluster[1], &chat(&[1, 2, 3], 1));
    let tls = TlsClient::trusting(&cluster);
    let mut sockets = [1, 2, 3].map(|host| {
        // Only this replica listens, so the proxy retries until it finds it.
        echo_one_websocket(pid(host).unwrap());
        let open =
            || open_websocket(&tls, socket_address(&rig, 3, 443)).map_err(|it| it.to_string());
        (host, pid(host), wait("a WebSocket", LIMIT, || in_network(client, open)).unwrap())
    });

    let file = cluster[1].file("chat.yaml", &chat(&[1, 2, 3], 2)).unwrap();
    cluster[1].ok(&["apply", &file]).unwrap();
    let mut listeners = Vec::new();
    wait("two new replicas", LIMIT, || {
        // A successor is ready only once it listens, if its predecessor was seen to.
        for new in
            sockets.iter().filter_map(|(host, old, _)| pid(*host).filter(|new| Some(*new) != *old))
        {
            listeners.extend(in_network(new, || TcpListener::bind("0.0.0.0:80")));
        }
        let is_replaced =
            |(host, old, _): &&(u32, _, _)| pid(*host).is_some_and(|new| Some(new) != *old);
        let (replaced, running) =
            (sockets.iter().filter(is_replaced).count(), cluster.running("shop-chat-").unwrap());
        if (replaced, running.len()) == (2, 3) {
            Ok(())
        } else {
            Err(format!("{replaced} of {running:?}"))
        }
    })
    .unwrap();
    let (kept, _, socket) = sockets.iter_mut().find(|(host, old, _)| pid(*host) == *old).unwrap();
    writeln!(socket.get_mut(), "still on host {kept}").unwrap();
    assert_eq!(socket.lines().next().unwrap().unwrap(), format!("still on host {kept}"));
}
