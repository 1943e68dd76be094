//! Certificates from a real ACME server, pebble, which runs on the client's machine.

use std::{fs, net::Ipv4Addr, os::unix::fs::PermissionsExt as _, process::Command};

use smr_integration::{
    Cluster, Daemon, DebianPackage, Lab, Node, NodeForm, Pebble, PebbleOptions, Rig, smr_binary,
};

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

/// Forms a cluster whose only resolver is pebble's DNS server.
fn form_with_pebble_as_resolver(rig: &Rig) -> Cluster<'_> {
    let (mut cluster, file) = (Cluster::prepare(rig, "").unwrap(), rig.dir().join("resolv.conf"));
    fs::write(&file, format!("nameserver {}\n", rig.address_of(CLIENT))).unwrap();
    for host in 1..=3 {
        cluster.node(host).mount = Some([file.clone(), "/etc/resolv.conf".into()]);
    }
    cluster.start().unwrap()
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
    let mut cluster = form_with_pebble_as_resolver(&rig);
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

/// The node is in a container, whose image has no shell for the hook.
#[test]
fn the_hook_of_the_guide_gets_a_wildcard_through_acme_sh() -> anyhow::Result<()> {
    const KEY: &str = "b25seS1mb3ItdGhlLXRlc3Q=";
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (dir, hook) = (lab.dir().display(), lab.dir().join("dns-hook"));
    let (knot, acme) = (DebianPackage::KNOT.tree(&|_| ())?, DebianPackage::ACME_SH.tree(&|_| ())?);
    let settings = format!(
        "server:\n listen: 127.0.0.1@53\n rundir: {dir}\ndatabase:\n storage: {dir}\n\
         key:\n - id: smr\n   algorithm: hmac-sha256\n   secret: {KEY}\nacl:\n - id: smr\n   key: smr\n   action: update\n\
         zone:\n - domain: example.com\n   file: {dir}/zone\n   acl: smr\n"
    );
    fs::write(lab.dir().join("knot.conf"), settings)?;
    fs::write(
        lab.dir().join("zone"),
        "@ 1 SOA ns1 root 1 1 1 1 1\n@ 1 NS ns1\nns1 1 A 127.0.0.1\n",
    )?;
    fs::write(
        lab.dir().join("dns.key"),
        format!("key smr {{ algorithm hmac-sha256; secret \"{KEY}\"; }};\n"),
    )?;
    let libraries =
        format!("LD_LIBRARY_PATH={}/usr/lib/{}-linux-gnu", knot.display(), std::env::consts::ARCH);
    let _knot = Daemon(
        lab.command("env")
            .arg(libraries)
            .arg(knot.join("usr/sbin/knotd"))
            .arg(format!("--config={dir}/knot.conf"))
            .spawn()?,
    );
    let script = super::guide_block("Get a wildcard certificate")
        .replace("/usr/", &format!("{}/usr/", acme.display()))
        .replace("/etc/smr", &dir.to_string())
        .replace("ns1.example.com", "127.0.0.1")
        .replace("sleep 60", "true");
    fs::write(&hook, script)?;
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o755))?;
    let options = PebbleOptions {
        resolver: Some("127.0.0.1:53".to_owned()),
        ..PebbleOptions::loopback(80, 443)
    };
    let launch = |program: &str| lab.command(program);
    let Some(pebble) = Pebble::require(lab.dir(), &launch, &options) else { return Ok(()) };
    let mut node =
        Node::prepare(&lab, &smr_binary()?, &format!("[acme]\ndns_hook = \"{dir}/dns-hook\"\n"))?;
    node.form = NodeForm::Image;
    node.restart()?;
    node.ok(&[
        "acme",
        "set",
        "--directory",
        pebble.directory(),
        "--ca-file",
        &pebble.ca_file().to_string_lossy(),
    ])?;
    node.apply(&web("'*.example.com'")).inspect_err(|_| println!("{}", node.log()))?;
    let root = node.file("root.pem", &pebble.root()?)?;
    assert_eq!(
        lab.curl(&["--cacert", &root, "--connect-to", "::127.0.0.1:", "https://any.example.com"])?
            .trim(),
        "served"
    );
    wait_for_text("NXDOMAIN", || {
        let answer = lab
            .command("dig")
            .args(["@127.0.0.1", "_acme-challenge.example.com", "TXT"])
            .output()
            .unwrap();
        Ok(String::from_utf8_lossy(&answer.stdout).into_owned())
    });
    Ok(())
}
