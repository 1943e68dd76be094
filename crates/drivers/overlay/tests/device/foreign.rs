//! Interoperability tests, with Debian's wireguard-go as a peer and stock `wg` as a UAPI client.

use std::{
    fs,
    io::{self, BufRead, BufReader},
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use smr_overlay::device::{DeviceOptions, PrivateKey};

use crate::lab::{Killed, Lab, Node, Space, peer, transfer};

const SOCKETS: &str = "/var/run/wireguard";

/// wireguard-go in a namespace, configured by `wg`.
struct Go {
    _process: Killed,
    files: [PathBuf; 2],
}

impl Drop for Go {
    fn drop(&mut self) {
        for file in &self.files {
            let _ = fs::remove_file(file);
        }
    }
}

fn wireguard_go(space: &Space, key: &PrivateKey, other: &Node) -> Go {
    let name = &space.interface;
    let mut command = space.command("wireguard-go");
    command.args(["-f", name]).env("WG_PROCESS_FOREGROUND", "1").env("LOG_LEVEL", "verbose");
    let mut process = Killed(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut message = BufReader::new(process.0.stdout.take().unwrap());
    let mut line = String::new();
    while !line.contains("UAPI listener started") {
        line.clear();
        assert_ne!(message.read_line(&mut line).unwrap(), 0, "wireguard-go did not start");
    }
    // Drain the remaining output, so that the process does not block.
    std::thread::spawn(move || io::copy(&mut message, &mut io::sink()));
    let socket = PathBuf::from(SOCKETS).join(format!("{name}.sock"));
    let configuration = std::env::temp_dir().join(format!("{name}.conf"));
    let text = format!(
        "[Interface]\nPrivateKey={}\nListenPort=51820\n[Peer]\nPublicKey={}\nEndpoint=10.99.0.1:51820\nAllowedIPs=10.88.1.0/24,fd88:1::/32\n",
        *key.to_base64(),
        other.key()
    );
    fs::write(&configuration, text).unwrap();
    space.run(&format!("wg setconf {name} {}", configuration.display()));
    space.ip(&format!("addr add 10.88.2.1/32 dev {name}"));
    space.ip(&format!("link set {name} mtu 1420 up"));
    space.ip(&format!("addr add fd88:2::1/128 dev {name}"));
    space.ip(&format!("route add 10.88.0.0/16 dev {name}"));
    space.ip(&format!("-6 route add fd88::/16 dev {name}"));
    Go { _process: process, files: [configuration, socket] }
}

#[test]
fn wireguard_go_is_a_peer_like_any_other() {
    let Some(lab) = Lab::new() else { return };
    let key = PrivateKey::generate();
    let a = Node::start(&lab.a, 1);
    a.device.apply(&[peer(2, key.public())]);
    let _go = wireguard_go(&lab.b, &key, &a);
    lab.a.until_ping("10.88.2.1", Duration::from_secs(5));
    assert!(lab.b.ping("10.88.1.1"));
    assert!(lab.b.ping("fd88:1::1"));
    transfer(&lab.a, &lab.b, "10.88.2.1", 5 << 20);
    transfer(&lab.b, &lab.a, "fd88:1::1", 5 << 20);
    for (extra, limit) in [(&[][..], 20e6), (&["-R"][..], 20e6)] {
        let rate = lab.a.iperf(&lab.b, "10.88.2.1", extra);
        assert!(rate > limit, "{extra:?}: {rate}");
    }
}

#[test]
fn wg_shows_the_device_and_may_not_change_it() {
    let Some(lab) = Lab::new() else { return };
    let key = PrivateKey::generate();
    let options = DeviceOptions::new(&lab.a.interface, key.clone());
    let a = Node::start_as(&lab.a, 1, options);
    let b = Node::start(&lab.b, 2);
    a.device.apply(&[b.peer()]);
    b.device.apply(&[a.peer()]);
    lab.a.until_ping("10.88.2.1", Duration::from_secs(5));
    let socket = PathBuf::from(SOCKETS).join(format!("{}.sock", lab.a.interface));
    assert_eq!(fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o600);
    let wg = |words: &[&str]| Command::new("wg").args(words).output().unwrap();
    let name = lab.a.interface.as_str();
    let shown = String::from_utf8(wg(&["show", name]).stdout).unwrap();
    for part in [
        format!("public key: {}", key.public()),
        "listening port: 51820".to_owned(),
        format!("peer: {}", b.key()),
        "endpoint: 10.99.0.2:51820".to_owned(),
        "allowed ips: 10.88.2.0/24, fd88:2::/32".to_owned(),
        "latest handshake: ".to_owned(),
        "transfer: ".to_owned(),
        "persistent keepalive: every 25 seconds".to_owned(),
    ] {
        assert!(shown.contains(&part), "{part} is not in {shown}");
    }
    let dump = String::from_utf8(wg(&["show", name, "dump"]).stdout).unwrap();
    assert_eq!(dump.lines().count(), 2, "{dump}");
    let refused = wg(&["set", name, "listen-port", "1234"]);
    assert!(!refused.status.success());
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(message.contains("Operation not permitted"), "{message}");
    assert!(lab.a.ping("10.88.2.1"));
    a.device.stop();
    assert!(!socket.exists());
}
