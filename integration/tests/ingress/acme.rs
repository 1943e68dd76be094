//! Certificates from a real ACME server, pebble, which runs on the client's machine.

use std::{fs, net::Ipv4Addr, os::unix::fs::PermissionsExt as _, path::PathBuf, process::Command};

use smr_integration::{Cluster, Pebble, PebbleOptions, Rig, smr_binary};

use super::{CLIENT, curl, rig_with_client, wait_for_text};

const HOST: &str = "shop.example.com";
const BLOCKED: &str = "blocked.example.com";

fn web(host: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: web}}\nspec:\n  image: busybox\n  tag: latest\n  replicas: 3\n  \
         spread: {{spread: uniform}}\n  args: [sh, -c, 'echo served > /index.html; exec httpd -f -h /']\n  \
         stopSignal: SIGKILL\n  routes: [{host}]\n"
    )
}

/// Returns a script that runs the program with pebble's DNS server as its only resolver.
fn with_pebble_as_resolver(rig: &Rig) -> PathBuf {
    let (script, resolver) = (rig.dir().join("smr"), rig.dir().join("resolv.conf"));
    fs::write(&resolver, format!("nameserver {}\n", rig.address_of(CLIENT))).unwrap();
    let text = format!(
        "#!/bin/bash\nexec unshare --mount bash -c 'mount --bind \"$1\" /etc/resolv.conf && exec -a \"$0\" \"${{@:2}}\"' \
         \"$0\" '{}' '{}' \"$@\"\n",
        resolver.display(),
        smr_binary().unwrap().display()
    );
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    script
}

#[test]
fn a_certificate_survives_the_loss_of_the_leader_and_is_renewed() {
    let Some((rig, client)) = rig_with_client() else { return };
    let address = |host: u32| rig.address_of(host).parse::<Ipv4Addr>().unwrap();
    let launch = |program: &str| {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{client}/ns/net"));
        command.args(["setpriv", "--pdeathsig", "KILL", program]);
        command
    };
    let options = PebbleOptions {
        listen: address(CLIENT),
        dns_port: Some(53),
        blocked: vec![BLOCKED.to_owned()],
        ..PebbleOptions::loopback(80, 443)
    };
    let Some(pebble) = Pebble::require(rig.dir(), &launch, &options) else { return };
    let mut cluster = Cluster::form_binary(&rig, &with_pebble_as_resolver(&rig), "").unwrap();
    cluster.wait_voters(3).unwrap();
    let leader = cluster.leader(1).unwrap();
    let entry = leader % 3 + 1;
    pebble.set_default_address(address(entry)).unwrap();
    let ca_file = pebble.ca_file().display().to_string();
    let settings = ["acme", "set", "--directory", pebble.directory(), "--ca-file", &ca_file];
    cluster[entry].ok(&settings).unwrap();

    // Validation hangs until the leader is dead.
    rig.cut_one_way(CLIENT, entry).unwrap();
    let file = cluster[entry].file("web.yaml", &web(HOST)).unwrap();
    cluster[entry].ok(&["apply", &file]).unwrap();
    wait_for_text("Attempting to validate", || Ok(pebble.log()));
    cluster.node(leader).kill().unwrap();
    rig.heal().unwrap();
    wait_for_text("valid until", || {
        cluster[entry].ok(&["get", "routes"]).map_err(|it| it.to_string())
    });
    assert_eq!(pebble.orders().unwrap(), 1, "the next leader continued the order");

    cluster.node(leader).restart().unwrap();
    cluster.wait_ready().unwrap();
    let root = cluster[1].file("root.pem", &pebble.root().unwrap()).unwrap();
    let get = |host| {
        let url = format!("https://{HOST}/");
        curl(
            client,
            &rig,
            host,
            &["--http2", "--cacert", &root, "-w", "%{http_version} %{certs}", &url],
        )
    };
    let first = [1, 2, 3].map(|host| wait_for_text("served\n2 ", || get(host)));
    assert!(first[0].contains("BEGIN CERTIFICATE") && first.iter().all(|it| *it == first[0]));

    cluster[1].ok(&["cert", "renew", HOST]).unwrap();
    for host in 1..=3 {
        wait_for_text("served", || {
            get(host).map(|it| if it == first[0] { String::new() } else { it })
        });
    }

    let refused = cluster[1].apply(&web(BLOCKED)).unwrap_err().to_string();
    assert!(refused.contains(BLOCKED) && refused.contains("forbidden by policy"), "{refused}");
    let page = curl(client, &rig, 2, &[&format!("http://{BLOCKED}/")]).unwrap();
    assert!(page.contains("has no certificate yet") && !page.contains("policy"), "{page}");
}
