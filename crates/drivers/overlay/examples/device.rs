//! A standalone device controlled through standard input, for benchmarks and manual testing.
//!
//! `device INTERFACE PORT MTU WORKERS`, the private key in base64 as first line of standard input, then
//!
//! ```text
//! peer KEY ENDPOINT|- NETWORK,NETWORK KEEPALIVE|-    notes a peer
//! apply                                              makes the peers those noted since the last time
//! rotate PRIVATE-KEY
//! kick KEY
//! status
//! ```
//!
//! Each command is acknowledged with a line `ok`. The device stops when its input closes.

use std::{
    env,
    error::Error,
    io::{self, BufRead, Write},
};

use smr_overlay::device::{Device, DeviceOptions, PeerConfig};

fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = env::args().skip(1).collect();
    let [interface, port, mtu, workers] = words.as_slice() else {
        return Err("call it as `device INTERFACE PORT MTU WORKERS`".into());
    };
    let mut lines = io::stdin().lock().lines();
    let key = lines.next().ok_or("the key is missing")??.parse()?;
    let device = Device::start(DeviceOptions {
        port: port.parse()?,
        mtu: mtu.parse()?,
        workers: workers.parse()?,
        ..DeviceOptions::new(interface, key)
    })?;
    let mut out = io::stdout().lock();
    writeln!(out, "ok")?;
    let mut peers = Vec::new();
    for line in lines {
        let line = line?;
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["peer", rest @ ..] => peers.push(peer(rest)?),
            ["apply"] => device.apply(&std::mem::take(&mut peers)),
            ["rotate", key] => device.rotate(key.parse()?),
            ["kick", key] => {
                device.force_handshake(&key.parse()?);
            }
            ["status"] => writeln!(out, "{:#?}", device.status())?,
            _ => return Err(format!("`{line}` is no command").into()),
        }
        writeln!(out, "ok")?;
    }
    device.stop();
    Ok(())
}

fn peer(words: &[&str]) -> Result<PeerConfig, Box<dyn Error>> {
    let [key, endpoint, networks, keepalive] = words else {
        return Err("`peer KEY ENDPOINT NETWORKS KEEPALIVE`".into());
    };
    let given = |word: &&str| (*word != "-").then(|| (*word).to_owned());
    let networks = networks.split(',').map(str::parse).collect::<Result<_, _>>()?;
    Ok(PeerConfig {
        key: key.parse()?,
        endpoint: given(endpoint).map(|text| text.parse()).transpose()?,
        allowed_ips: networks,
        keepalive: given(keepalive).map(|text| text.parse()).transpose()?,
        preshared: None,
        primary_key: None,
    })
}
