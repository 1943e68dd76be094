//! Benchmarks the device against wireguard-go and the plain link, on the same veth pair in the same
//! run.
//!
//! `device_bench [SECONDS [ROUNDS]]` needs root, `iperf3`, `wireguard-go`, `wg`, and the `device`
//! example in the same directory. Each figure is the median of the rounds. Every round measures all
//! candidates, so background load affects them equally.
//!
//! Single-core encryption speed is measured in CPU time, so on a busy machine the device's share of
//! it looks smaller than it is. `device_bench crypto` prints only that speed.

use std::{
    collections::BTreeMap,
    env,
    error::Error,
    fs,
    io::{self, BufRead, BufReader, Write},
    path::PathBuf,
    process::{Child, ChildStdin, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use smr_overlay::device::{PrivateKey, PublicKey};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const SPACES: [&str; 2] = ["smrbencha", "smrbenchb"];
const PORTS: [u16; 2] = [51820, 51821];

fn main() -> Result<()> {
    let mut words = env::args().skip(1).peekable();
    if words.next_if_eq("crypto").is_some() {
        writeln!(io::stdout(), "{:.2} Gbit/s", crypto()?)?;
        return Ok(());
    }
    let seconds: u64 = words.next().map_or(Ok(4), |word| word.parse())?;
    let rounds: usize = words.next().map_or(Ok(3), |word| word.parse())?;
    let _spaces = Spaces::new()?;
    let ours = Pair::ours()?;
    let theirs = Pair::wireguard_go()?;
    let mut all: BTreeMap<&str, BTreeMap<&str, Vec<f64>>> = BTreeMap::new();
    let mut crypto = Vec::new();
    for _ in 0..rounds {
        crypto.push(self::crypto()?);
        for (who, address, pair) in [
            ("plain veth", "10.99.0.2", None),
            ("smr", "10.88.2.1", Some(&ours)),
            ("wireguard-go", "10.89.2.1", Some(&theirs)),
        ] {
            let mut note = |what: &'static str, value: f64| {
                all.entry(who).or_default().entry(what).or_default().push(value);
            };
            let before = pair.map(Pair::cpu).transpose()?;
            let (one, _) = iperf(address, seconds, &[])?;
            if let (Some(pair), Some(before)) = (pair, before) {
                let gigabits = one * seconds as f64 / 1e9;
                note("cpu s/Gbit", (pair.cpu()? - before) / gigabits);
            }
            note("tcp 1 Gbit/s", one / 1e9);
            note("tcp 4 Gbit/s", iperf(address, seconds, &["-P", "4"])?.0 / 1e9);
            // Count the packets that the device carried; a receiver that is not scheduled reads
            // fewer.
            let before = pair.map(|pair| Ok::<_, Box<dyn Error>>((pair.cpu()?, pair.arrived()?)));
            let before = before.transpose()?;
            let (_, mut packets) = iperf(address, seconds, &["-u", "-b", "0", "-l", "64"])?;
            if let (Some(pair), Some((cpu, arrived))) = (pair, before) {
                packets = pair.arrived()? - arrived;
                note("udp 64 cpu us", (pair.cpu()? - cpu) / packets * 1e6);
            }
            note("udp 64 kpps", packets / seconds as f64 / 1e3);
            note("ping ms", ping(address)?);
        }
    }
    for (who, pair) in [("smr", &ours), ("wireguard-go", &theirs)] {
        all.entry(who).or_default().insert("rss MB", vec![pair.resident()? / 1e6]);
    }
    crypto.sort_by(f64::total_cmp);
    let crypto = crypto[crypto.len() / 2];
    let median = |who: &str, what: &str| {
        let mut values = all.get(who)?.get(what)?.clone();
        values.sort_by(f64::total_cmp);
        values.get(values.len() / 2).copied()
    };
    let mut out = io::stdout().lock();
    writeln!(out, "| | No tunnel | smr | wireguard-go |\n| --- | --- | --- | --- |")?;
    for (what, name, unit) in [
        ("tcp 1 Gbit/s", "TCP, 1 stream", "Gbit/s"),
        ("tcp 4 Gbit/s", "TCP, 4 streams", "Gbit/s"),
        ("udp 64 kpps", "UDP packets of 64 bytes", "thousand/s"),
        ("udp 64 cpu us", "CPU time per such packet", "µs"),
        ("ping ms", "ping", "ms"),
        ("cpu s/Gbit", "CPU time per Gbit, both ends", "s"),
        ("rss MB", "resident memory", "MB"),
    ] {
        let cell = |who| median(who, what).map(|it| format!("{it:.2} {unit}")).unwrap_or_default();
        writeln!(
            out,
            "| {name} | {} |",
            ["plain veth", "smr", "wireguard-go"].map(cell).join(" | ")
        )?;
    }
    writeln!(out, "\n| | % of one core's cipher rate, {crypto:.1} Gbit/s |\n| --- | --- |")?;
    for (what, name) in [("tcp 1 Gbit/s", "1 stream"), ("tcp 4 Gbit/s", "4 streams")] {
        let share = 100.0 * median("smr", what).unwrap_or(f64::NAN) / crypto;
        writeln!(
            out,
            "| {name} | {share:.0} (at least 50{}) |",
            if share >= 50.0 { "" } else { ", **not met**" }
        )?;
    }
    // Both ends run on this machine: every bit is encrypted and decrypted, and passes TCP twice.
    let cores = thread::available_parallelism()?.get() as f64;
    let plain = median("plain veth", "tcp 4 Gbit/s").unwrap_or(f64::NAN);
    let limit = 100.0 / (2.0 / cores + crypto / plain);
    writeln!(out, "| limit of these cores, with only the cipher and TCP | {limit:.0} |")?;
    Ok(())
}

/// Returns the Gbit that one core encrypts per second of CPU time, in 1420-byte packets.
fn crypto() -> Result<f64> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, &[7; 32]).map_err(|_| "no key")?;
    let key = LessSafeKey::new(key);
    let mut packet = [0; 1420];
    let (start, before, mut count) = (Instant::now(), processor_time()?, 0_u64);
    while start.elapsed() < Duration::from_secs(1) {
        for _ in 0..1000 {
            let mut nonce = [0; 12];
            nonce[4..].copy_from_slice(&count.to_le_bytes());
            let nonce = Nonce::assume_unique_for_key(nonce);
            let _tag = key
                .seal_in_place_separate_tag(nonce, Aad::empty(), &mut packet)
                .map_err(|_| "cannot encrypt")?;
            count += 1;
        }
    }
    Ok(count as f64 * 1420.0 * 8.0 / (processor_time()? - before) / 1e9)
}

/// Returns this thread's CPU time in seconds.
fn processor_time() -> Result<f64> {
    let text = fs::read_to_string("/proc/thread-self/schedstat")?;
    let nanos: f64 = text.split(' ').next().unwrap_or_default().parse()?;
    Ok(nanos / 1e9)
}

/// Runs iperf3 and returns the bits per second and the number of packets received.
fn iperf(address: &str, seconds: u64, extra: &[&str]) -> Result<(f64, f64)> {
    let mut server = within(1, "iperf3").args(["-s", "-1"]).stdout(Stdio::null()).spawn()?;
    let start = Instant::now();
    loop {
        let mut client = within(0, "iperf3");
        let output =
            client.args(["-c", address, "-t", &seconds.to_string(), "-J"]).args(extra).output()?;
        let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        let end = &report["end"];
        let sum = if end["sum_received"].is_object() { &end["sum_received"] } else { &end["sum"] };
        if let Some(bits) = sum["bits_per_second"].as_f64() {
            server.wait()?;
            let total = sum["packets"].as_f64().unwrap_or(0.0);
            let lost = sum["lost_packets"].as_f64().unwrap_or(0.0);
            return Ok((bits, total - lost));
        }
        if start.elapsed() > Duration::from_secs(10) {
            server.kill()?;
            return Err(format!("iperf3 to {address}: {}", report["error"]).into());
        }
    }
}

/// Returns the median ping time in milliseconds.
fn ping(address: &str) -> Result<f64> {
    let output = within(0, "ping").args(["-n", "-i", "0.01", "-c", "100", address]).output()?;
    let text = String::from_utf8(output.stdout)?;
    let mut times: Vec<f64> = text
        .lines()
        .filter_map(|line| line.split("time=").nth(1)?.split(' ').next()?.parse().ok())
        .collect();
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied().ok_or_else(|| format!("no ping from {address}").into())
}

fn within(space: usize, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{}", SPACES[space])).arg(program);
    command
}

fn ip(words: &str) -> Result<()> {
    run(Command::new("ip").args(words.split_whitespace()))
}

fn ip_in(space: usize, words: &str) -> Result<()> {
    run(within(space, "ip").args(words.split_whitespace()))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)).into())
}

/// Two network namespaces joined by a veth pair.
struct Spaces;

impl Spaces {
    fn new() -> Result<Self> {
        drop(Self);
        for space in SPACES {
            ip(&format!("netns add {space}"))?;
        }
        let [a, b] = SPACES;
        ip(&format!("link add eth0 netns {a} type veth peer name eth0 netns {b}"))?;
        for space in 0..2 {
            ip_in(space, &format!("addr add 10.99.0.{}/24 dev eth0", space + 1))?;
            ip_in(space, "link set eth0 up")?;
            ip_in(space, "link set lo up")?;
        }
        Ok(Self)
    }
}

impl Drop for Spaces {
    fn drop(&mut self) {
        for space in SPACES {
            let _ = Command::new("ip").args(["netns", "del", space]).stderr(Stdio::null()).status();
        }
    }
}

/// A device in each namespace.
struct Pair {
    processes: Vec<Child>,
    /// Kept open, because our device exits when its input closes.
    inputs: Vec<ChildStdin>,
    files: Vec<PathBuf>,
    names: Vec<String>,
    /// The wire length of a small datagram.
    length: f64,
}

impl Drop for Pair {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
        for file in &self.files {
            let _ = fs::remove_file(file);
        }
    }
}

impl Pair {
    fn new(length: u32) -> Self {
        Self {
            processes: Vec::new(),
            inputs: Vec::new(),
            files: Vec::new(),
            names: Vec::new(),
            length: length.into(),
        }
    }

    fn ours() -> Result<Self> {
        let program = env::current_exe()?.with_file_name("device");
        let keys = [PrivateKey::generate(), PrivateKey::generate()];
        let mut pair = Self::new(64 + 28 + 32);
        for (space, key) in keys.iter().enumerate() {
            let name = format!("smrb{space}");
            pair.names.push(name.clone());
            let mut child = within(space, &program.display().to_string())
                .args([&name, &PORTS[0].to_string(), "1420", "0"])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?;
            let mut input = child.stdin.take().ok_or("no input")?;
            let mut output = BufReader::new(child.stdout.take().ok_or("no output")?);
            writeln!(input, "{}", *key.to_base64())?;
            output.read_line(&mut String::new())?;
            addresses(space, &name, 88)?;
            let (other, public) = (2 - space, keys[1 - space].public());
            writeln!(input, "peer {public} 10.99.0.{other}:{} 10.88.{other}.0/24 25", PORTS[0])?;
            writeln!(input, "apply")?;
            // Drain the remaining output, so that the process does not block.
            thread::spawn(move || io::copy(&mut output, &mut io::sink()));
            pair.processes.push(child);
            pair.inputs.push(input);
            pair.files.push(PathBuf::from(format!("/var/run/wireguard/{name}.sock")));
        }
        pair.wait("10.88.2.1")
    }

    fn wireguard_go() -> Result<Self> {
        let keys = [PrivateKey::generate(), PrivateKey::generate()];
        let mut pair = Self::new(96 + 32);
        for (space, key) in keys.iter().enumerate() {
            let name = format!("gob{space}");
            pair.names.push(name.clone());
            let socket = PathBuf::from(format!("/var/run/wireguard/{name}.sock"));
            // A stale socket from a killed process would be mistaken for the new one.
            let _ = fs::remove_file(&socket);
            let mut command = within(space, "wireguard-go");
            let command = command.args(["-f", &name]).env("WG_PROCESS_FOREGROUND", "1");
            pair.processes.push(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
            let start = Instant::now();
            while !socket.exists() && start.elapsed() < Duration::from_secs(5) {
                thread::sleep(Duration::from_millis(10));
            }
            let (other, public) = (2 - space, keys[1 - space].public());
            let file = env::temp_dir().join(format!("{name}.conf"));
            fs::write(&file, configuration(key, public, other))?;
            run(within(space, "wg").args(["setconf", &name, &file.display().to_string()]))?;
            pair.files.extend([file, socket]);
            ip_in(space, &format!("link set {name} mtu 1420 up"))?;
            addresses(space, &name, 89)?;
        }
        pair.wait("10.89.2.1")
    }

    fn wait(self, address: &str) -> Result<Self> {
        let start = Instant::now();
        while ping(address).is_err() {
            if start.elapsed() > Duration::from_secs(20) {
                return Err(format!("no answer from {address}").into());
            }
        }
        Ok(self)
    }

    /// Returns the CPU time of both ends in seconds.
    fn cpu(&self) -> Result<f64> {
        let mut ticks = 0.0;
        for process in &self.processes {
            let text = fs::read_to_string(format!("/proc/{}/stat", process.id()))?;
            let fields = text.rsplit(") ").next().unwrap_or_default();
            for field in fields.split(' ').skip(11).take(2) {
                ticks += field.parse::<f64>()?;
            }
        }
        Ok(ticks / 100.0)
    }

    /// Returns the number of packets that the device received: the bytes on the wire divided by the
    /// length of one, because coalescing hides the count.
    fn arrived(&self) -> Result<f64> {
        let output = Command::new("wg").args(["show", &self.names[1], "transfer"]).output()?;
        let text = String::from_utf8(output.stdout)?;
        let bytes: f64 = text.split_whitespace().nth(1).ok_or("no transfer")?.parse()?;
        // 64 bytes of payload, 28 of inner headers and 32 of WireGuard; wireguard-go pads to a
        // multiple of 16.
        Ok(bytes / self.length)
    }

    /// Returns the resident memory of the larger end, in bytes.
    fn resident(&self) -> Result<f64> {
        let mut most = 0.0_f64;
        for process in &self.processes {
            let text = fs::read_to_string(format!("/proc/{}/statm", process.id()))?;
            let pages: f64 = text.split(' ').nth(1).unwrap_or_default().parse()?;
            most = most.max(pages * 4096.0);
        }
        Ok(most)
    }
}

fn configuration(key: &PrivateKey, public: PublicKey, other: usize) -> String {
    let port = PORTS[1];
    format!(
        "[Interface]\nPrivateKey={}\nListenPort={port}\n[Peer]\nPublicKey={public}\nEndpoint=10.99.0.{other}:{port}\nAllowedIPs=10.89.{other}.0/24\n",
        *key.to_base64()
    )
}

fn addresses(space: usize, name: &str, net: u8) -> Result<()> {
    ip_in(space, &format!("addr add 10.{net}.{}.1/32 dev {name}", space + 1))?;
    ip_in(space, &format!("route add 10.{net}.0.0/16 dev {name}"))
}
