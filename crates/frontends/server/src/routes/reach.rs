//! Probes the cluster ports on a host that is about to join.
//!
//! The route makes a node connect to addresses that the caller chooses, so it does as little as
//! possible: the ports are fixed, no data from the request is sent, and the reply is only compared
//! with the nonce.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use axum::extract::State;
use futures_util::future::join_all;
use smr_wire::{Code, ReachOutcome, ReachRequest, ReachResponse, ReachResult};
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpStream, UdpSocket},
    sync::Semaphore,
    time::{Instant, timeout, timeout_at},
};

use crate::{api::Api, caller::Caller, extract::Json, respond::Failure};

/// The ports on which `smrmgr prepare` listens, each with whether it is a UDP port.
const PORTS: [(u16, bool); 3] = [(1443, false), (9212, false), (51820, true)];
const MAX_ADDRESSES: usize = 16;
const NONCE_BYTES: usize = 32;
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// A datagram may be lost, so several are sent within the timeout.
const DATAGRAMS: u32 = 3;

/// Limits the number of concurrent probe requests; further requests wait.
static PROBING: Semaphore = Semaphore::const_new(8);

pub(super) async fn reach(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<ReachRequest>,
) -> Result<Json<ReachResponse>, Failure> {
    check(&request).map_err(|message| Failure::new(Code::BadRequest, message))?;
    if let Some(node) = &request.node {
        let id = api.control.nodes().find_member(node)?.id;
        if id != api.control.node_id() {
            // A request is forwarded at most once.
            let forward = api.relays.reach.as_ref().filter(|_| !caller.role().is_node());
            let refusal = || Failure::new(Code::Conflict, format!("this node is not `{node}`"));
            return Ok(Json(forward.ok_or_else(refusal)?(id, request.clone()).await?));
        }
    }
    let _permit = PROBING.acquire().await;
    tracing::info!(by = %caller.actor().name, addresses = ?request.addresses, "probing a host");
    let nonce = request.nonce.as_bytes();
    let probes = request.addresses.iter().flat_map(|&address| {
        PORTS.map(|(port, udp)| async move {
            let target = SocketAddr::new(address.to_canonical(), port);
            ReachResult { address, port, udp, outcome: probe(target, udp, nonce).await }
        })
    });
    let results = join_all(probes.collect::<Vec<_>>()).await;
    let node = api.control.node_name().to_owned();
    Ok(Json(ReachResponse { node, results }))
}

fn check(request: &ReachRequest) -> Result<(), String> {
    if !(1..=MAX_ADDRESSES).contains(&request.addresses.len()) {
        return Err(format!("`addresses` must have 1 to {MAX_ADDRESSES} entries"));
    }
    if request.nonce.len() != NONCE_BYTES || !request.nonce.bytes().all(|it| it.is_ascii_hexdigit())
    {
        return Err(format!("`nonce` must be {NONCE_BYTES} hexadecimal digits"));
    }
    match request.addresses.iter().find(|address| !is_host_address(**address)) {
        Some(address) => Err(format!(
            "`{address}` is a link-local, multicast, broadcast or unspecified address, which no node can have"
        )),
        None => Ok(()),
    }
}

fn is_host_address(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(it) => {
            !(it.is_link_local() || it.is_multicast() || it.is_broadcast() || it.octets()[0] == 0)
        }
        IpAddr::V6(it) => !(it.is_unicast_link_local() || it.is_multicast() || it.is_unspecified()),
    }
}

async fn probe(target: SocketAddr, udp: bool, nonce: &[u8]) -> ReachOutcome {
    let result = if udp { probe_udp(target, nonce).await } else { probe_tcp(target, nonce).await };
    match result.map_err(|err| err.kind()) {
        Ok(true) => ReachOutcome::Answered,
        Ok(false) => ReachOutcome::Other,
        Err(io::ErrorKind::ConnectionRefused) => ReachOutcome::Refused,
        Err(io::ErrorKind::TimedOut) => ReachOutcome::Silent,
        Err(_) => ReachOutcome::Unreachable,
    }
}

/// Returns whether the program that accepts the connection sends the nonce.
async fn probe_tcp(target: SocketAddr, nonce: &[u8]) -> io::Result<bool> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let mut stream = timeout_at(deadline, TcpStream::connect(target)).await??;
    let mut answer = [0; NONCE_BYTES];
    let read = timeout_at(deadline, stream.read_exact(&mut answer)).await;
    Ok(matches!(read, Ok(Ok(_))) && answer == nonce)
}

/// Returns whether the reply to a datagram of zeros is the nonce.
async fn probe_udp(target: SocketAddr, nonce: &[u8]) -> io::Result<bool> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(target).await?;
    let mut answer = [0; NONCE_BYTES + 1];
    for _ in 0..DATAGRAMS {
        socket.send(&[0; NONCE_BYTES]).await?;
        if let Ok(length) = timeout(PROBE_TIMEOUT / DATAGRAMS, socket.recv(&mut answer)).await {
            return Ok(answer[..length?] == *nonce);
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt as _, net::TcpListener};

    use super::*;

    const NONCE: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn requests_are_limited_to_a_few_addresses_of_hosts() {
        let check = |addresses: &[&str], nonce: &str| {
            let addresses = addresses.iter().map(|it| it.parse().unwrap()).collect();
            check(&ReachRequest { addresses, nonce: nonce.to_owned(), node: None }).is_ok()
        };
        assert!(check(&["192.0.2.1", "10.0.0.1", "2001:db8::1", "fd00::1"], NONCE));
        assert!(check(&["192.0.2.1"; 16], NONCE));
        assert!(!check(&["192.0.2.1"; 17], NONCE) && !check(&[], NONCE));
        assert!(!check(&["192.0.2.1"], "abc") && !check(&["192.0.2.1"], &"x".repeat(32)));
        let refused = "169.254.1.1 ::ffff:169.254.1.1 fe80::1 224.0.0.1 ff02::1 255.255.255.255 0.0.0.0 0.1.2.3 ::";
        for address in refused.split(' ') {
            assert!(!check(&["192.0.2.1", address], NONCE), "{address}");
        }
    }

    #[tokio::test]
    async fn only_the_nonce_counts_as_an_answer() {
        let other = "f".repeat(32);
        for (answer, outcome) in [
            (NONCE, ReachOutcome::Answered),
            (&other, ReachOutcome::Other),
            ("short", ReachOutcome::Other),
        ] {
            let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let serve = async { tcp.accept().await.unwrap().0.write_all(answer.as_bytes()).await };
            let probed = probe(tcp.local_addr().unwrap(), false, NONCE.as_bytes());
            assert_eq!(tokio::join!(probed, serve).0, outcome);

            let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let serve = async {
                let mut request = [1; 64];
                let (length, from) = udp.recv_from(&mut request).await.unwrap();
                assert_eq!(request[..length], [0; 32], "an echo must not pass for the host");
                udp.send_to(answer.as_bytes(), from).await
            };
            let probed = probe(udp.local_addr().unwrap(), true, NONCE.as_bytes());
            assert_eq!(tokio::join!(probed, serve).0, outcome);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_that_never_replies_is_silent() {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let outcome = probe(udp.local_addr().unwrap(), true, NONCE.as_bytes()).await;
        assert_eq!(outcome, ReachOutcome::Silent);
    }
}
