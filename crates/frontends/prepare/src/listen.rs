//! Answers the probes of `POST /api/v1/reach` on the cluster's ports.
//!
//! The listener writes the nonce to each TCP connection and closes it, and replies to datagrams
//! with the nonce. It runs as a background process, so that the client can request the probes in
//! the meantime. It exits after [`LISTEN_SECONDS`], or when its nonce file is deleted.

use std::{
    fs::{self, File},
    io::{self, BufRead as _, BufReader, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket},
    os::unix::process::CommandExt as _,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use socket2::{Domain, Socket, Type};

use crate::{
    Result, cannot_write, command,
    node::{Node, UNIT, is_started},
    plan::is_nonce,
    protocol::{Code, Failure, LISTEN_SECONDS, Line},
    report::Report,
    run_file, write,
};

/// The ports that members probe: the defaults of the control API, of Raft and of the overlay.
const TCP_PORTS: [u16; 2] = [1443, 9212];
const UDP_PORT: u16 = 51820;

const NONCE_FILE: &str = "nonce";
/// Locked by the listener for as long as its ports are bound.
const LOCK_FILE: &str = "listener";
/// Exists while the node is stopped to free its ports for the listener.
const RESUME_FILE: &str = "resume";
const CONTACT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Starts the listener, after stopping the node if necessary. Returns `false` and leaves the node
/// running if it is in contact with its cluster.
pub(crate) fn start(nonce: &str, node: &Node, report: &mut Report) -> Result<bool> {
    stop()?;
    if is_started() {
        // Stopping a voter can break the quorum, so give a node that has just started time to
        // contact its cluster.
        if report.wait("waiting for the node", CONTACT_TIMEOUT, &mut || node.is_in_contact()) {
            return Ok(false);
        }
        report.change("stopping the node to check its address; containers keep running");
        write(&run_file(RESUME_FILE), "")?;
        command::run(&["systemctl", "stop", UNIT])?;
    }
    report.send(Line::Step("listening on the cluster's ports".to_owned()));
    write(&run_file(NONCE_FILE), nonce)?;
    let mut listener = Command::new("/proc/self/exe");
    listener.arg0("smrmgr").args(["prepare", "--answer-probes"]).current_dir("/");
    listener.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut line = String::new();
    if let Some(output) = listener.spawn().ok().and_then(|child| child.stdout) {
        let _ = BufReader::new(output).read_line(&mut line);
    }
    let failure = match Line::parse(&line) {
        Some(Line::Done { .. }) => return Ok(true),
        Some(Line::Failure(failure)) => failure,
        _ => Failure::new(Code::Other, "the listener did not start", ""),
    };
    resume_node();
    Err(failure)
}

/// Stops the listener, if there is one, and waits until its ports are free.
pub(crate) fn stop() -> Result {
    let _ = fs::remove_file(run_file(NONCE_FILE));
    lock().map(drop)
}

fn lock() -> Result<File> {
    let path = run_file(LOCK_FILE);
    let file = File::create(&path).and_then(|file| file.lock().map(|()| file));
    file.map_err(|err| cannot_write(&path, err))
}

/// Starts the node again if [`start`] stopped it.
pub(crate) fn resume_node() {
    if fs::remove_file(run_file(RESUME_FILE)).is_ok() {
        let _ = command::run(&["systemctl", "start", "--no-block", UNIT]);
    }
}

/// Cancels the pending [`resume_node`], because the caller starts the node itself.
pub(crate) fn cancel_resume() {
    let _ = fs::remove_file(run_file(RESUME_FILE));
}

/// The entry point of the listener process. Passes `Done` to `output` once the ports are bound.
pub fn answer_probes(output: &mut dyn FnMut(Line)) -> Result {
    let _ = rustix::process::setsid();
    let _lock = lock()?;
    let file = run_file(NONCE_FILE);
    let nonce = fs::read_to_string(&file).ok().filter(|nonce| is_nonce(nonce));
    let nonce = nonce.ok_or_else(|| Failure::new(Code::InvalidPlan, "there is no nonce", ""))?;
    let (mut tcp, mut udp) = (Vec::new(), Vec::new());
    for ip in [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()] {
        for port in TCP_PORTS {
            tcp.extend(bind_tcp((ip, port).into())?);
        }
        // Failing to bind the UDP port is not an error, because the overlay uses another port if
        // this one is taken.
        udp.extend(bind((ip, UDP_PORT).into(), Type::DGRAM).map(UdpSocket::from));
    }
    output(Line::Done { changed: false });
    let start = Instant::now();
    while file.exists() {
        if start.elapsed().as_secs() >= LISTEN_SECONDS {
            drop((tcp, udp));
            resume_node();
            break;
        }
        answer(&tcp, &udp, &nonce);
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Answers waiting probes, a limited number per socket.
fn answer(tcp: &[TcpListener], udp: &[UdpSocket], nonce: &str) {
    for listener in tcp {
        for mut stream in listener.incoming().take(32).map_while(io::Result::ok) {
            let _ = stream.write_all(nonce.as_bytes());
        }
    }
    for socket in udp {
        for _ in 0..32 {
            let Ok((length, from)) = socket.recv_from(&mut [0; 64]) else { break };
            // The source address may be spoofed. To prevent amplification, never send a reply that
            // is larger than the request.
            if length >= nonce.len() {
                let _ = socket.send_to(nonce.as_bytes(), from);
            }
        }
    }
}

fn bind(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(kind == Type::STREAM)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Listens on a port. Fails if it is in use; returns `None` if the host lacks the address family.
pub(crate) fn bind_tcp(address: SocketAddr) -> Result<Option<TcpListener>> {
    match bind(address, Type::STREAM).and_then(|socket| socket.listen(64).map(|()| socket)) {
        Err(err) if err.kind() == io::ErrorKind::AddrInUse => Err(Failure::new(
            Code::PortInUse,
            format!("another program uses TCP port {}", address.port()),
            "`ss -ltnp` on the host names it; if it is a node that does not run as a service, stop \
             it with `smrmgr stop --now`",
        )),
        result => Ok(result.ok().map(TcpListener::from)),
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, net::TcpStream};

    use super::*;

    const NONCE: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn probes_get_the_nonce_but_short_datagrams_do_not() {
        let tcp = [bind_tcp(([127, 0, 0, 1], 0).into()).unwrap().unwrap()];
        let address = tcp[0].local_addr().unwrap();
        assert_eq!(bind_tcp(address).unwrap_err().code, Code::PortInUse);
        let udp = [UdpSocket::from(bind(([127, 0, 0, 1], 0).into(), Type::DGRAM).unwrap())];
        let mut stream = TcpStream::connect(address).unwrap();
        let [short, long] = [31, 32].map(|length| {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            socket.set_nonblocking(true).unwrap();
            socket.send_to(&vec![0; length], udp[0].local_addr().unwrap()).unwrap();
            socket
        });
        stream.set_nonblocking(true).unwrap();
        let (mut text, mut reply) = (Vec::new(), [0; 32]);
        while stream.read_to_end(&mut text).is_err() || long.recv(&mut reply).is_err() {
            answer(&tcp, &udp, NONCE);
        }
        assert_eq!((&text[..], &reply[..]), (NONCE.as_bytes(), NONCE.as_bytes()));
        assert!(short.recv(&mut reply).is_err());
    }
}
