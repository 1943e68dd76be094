//! The TCP and UDP relay.

use std::{io, net::SocketAddr};

use smr_proxy::{Backend, ProxyProtocol, Relay, RelayConfig, Transport};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream, UdpSocket},
};

use crate::{limits::skip, support::*};

fn to(backends: &[SocketAddr]) -> RelayConfig {
    let backend =
        |address: &SocketAddr| Backend { address: *address, id: format!("web-{address}") };
    RelayConfig { backends: backends.iter().map(backend).collect(), ..RelayConfig::default() }
}

fn bind(transport: Transport, config: RelayConfig) -> Relay {
    let relay = Relay::bind(transport, 0).unwrap();
    relay.set(config);
    relay
}

async fn connect(relay: &Relay) -> TcpStream {
    TcpStream::connect(("127.0.0.1", relay.port())).await.unwrap()
}

/// Returns a backend that sends its name and closes the connection.
async fn named(name: &'static str) -> SocketAddr {
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            write(&mut stream, name).await;
        }
    });
    address
}

async fn udp() -> (UdpSocket, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

async fn receive(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut buffer = vec![0; 65_536];
    let (length, sender) = soon(socket.recv_from(&mut buffer)).await.unwrap();
    (buffer[..length].to_vec(), sender)
}

#[tokio::test]
async fn a_port_is_reserved_until_the_relay_is_dropped() {
    for transport in [Transport::Tcp, Transport::Udp] {
        let relay = bind(transport, to(&[]));
        let port = relay.port();
        assert_eq!(Relay::bind(transport, port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(relay);
        Relay::bind(transport, port).unwrap();
    }
}

#[tokio::test]
async fn a_program_on_one_loopback_address_keeps_only_that() {
    let other = tokio::net::TcpListener::bind("127.0.0.53:0").await.unwrap();
    let address = other.local_addr().unwrap();
    let own =
        |interface: nix::ifaddrs::InterfaceAddress| Some(interface.address?.as_sockaddr_in()?.ip());
    if nix::ifaddrs::getifaddrs().unwrap().filter_map(own).all(|ip| ip.is_loopback()) {
        return;
    }
    let relay = Relay::bind(Transport::Tcp, address.port()).unwrap();
    relay.set(to(&[named("replica").await]));
    let mut text = String::new();
    soon(connect(&relay).await.read_to_string(&mut text)).await.unwrap();
    assert_eq!(text, "replica");
    let _client = TcpStream::connect(address).await.unwrap();
    soon(other.accept()).await.unwrap();
    let again = Relay::bind(Transport::Tcp, address.port());
    assert_eq!(
        again.unwrap_err().kind(),
        io::ErrorKind::AddrInUse,
        "the other addresses are taken"
    );
}

#[tokio::test]
async fn a_connection_to_a_lost_backend_is_reset() {
    let (listener, address) = listen().await;
    let relay = bind(Transport::Tcp, to(&[address]));
    let mut client = connect(&relay).await;
    let (mut backend, _) = soon(listener.accept()).await.unwrap();
    relay.set_lost(vec!["192.0.2.0/24".parse().unwrap()]);
    backend.write_u8(1).await.unwrap();
    assert_eq!(soon(client.read_u8()).await.unwrap(), 1);
    relay.set_lost(vec![address.ip().into()]);
    assert_eq!(soon(client.read_u8()).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_connection_outlives_the_relay_and_passes_on_a_half_close() {
    let (listener, address) = listen().await;
    let relay = bind(Transport::Tcp, to(&[address]));
    let mut client = connect(&relay).await;
    let mut backend = accept(&listener).await;
    drop(relay);
    write(&mut client, "question").await;
    client.shutdown().await.unwrap();
    assert_eq!(read_rest(&mut backend).await, "question");
    skip(86_400).await;
    write(&mut backend, "answer").await;
    drop(backend);
    assert_eq!(read_rest(&mut client).await, "answer");
}

#[tokio::test]
async fn backends_take_turns_unless_they_refuse_or_clients_have_affinity() {
    let (_socket, refuses) = refusing();
    let backends = [named("a").await, refuses, named("b").await];
    for (has_affinity, expected) in [(false, 2), (true, 1)] {
        let relay = bind(Transport::Tcp, RelayConfig { has_affinity, ..to(&backends) });
        let mut names = std::collections::BTreeSet::new();
        for _ in 0..6 {
            names.insert(read_rest(&mut connect(&relay).await).await);
        }
        assert!(names.len() == expected && !names.contains(""), "{names:?}");
    }
}

#[tokio::test]
async fn a_connection_waits_for_a_backend_and_is_reset_if_none_comes() {
    let (relay, empty) = (bind(Transport::Tcp, to(&[])), bind(Transport::Tcp, to(&[])));
    let (mut served, mut abandoned) = (connect(&relay).await, connect(&empty).await);
    skip(1).await;
    relay.set(to(&[named("late").await]));
    assert_eq!(read_rest(&mut served).await, "late");
    skip(11).await;
    assert_eq!(soon(abandoned.read_u8()).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn only_allowed_networks_are_served() {
    let allow = vec!["127.0.0.1/32".parse().unwrap()];
    let relay =
        bind(Transport::Tcp, RelayConfig { allow: allow.clone(), ..to(&[named("a").await]) });
    assert_eq!(read_rest(&mut connect(&relay).await).await, "a");
    let other = TcpSocket::new_v4().unwrap();
    other.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    if let Ok(mut stream) = other.connect(([127, 0, 0, 1], relay.port()).into()).await {
        assert_eq!(read_rest(&mut stream).await, "");
    }

    let (backend, address) = udp().await;
    let relay = bind(Transport::Udp, RelayConfig { allow, ..to(&[address]) });
    for source in ["127.0.0.2", "127.0.0.1"] {
        let client = UdpSocket::bind((source, 0)).await.unwrap();
        client.send_to(source.as_bytes(), ("127.0.0.1", relay.port())).await.unwrap();
    }
    assert_eq!(receive(&backend).await.0, b"127.0.0.1");
}

#[tokio::test]
async fn the_proxy_protocol_header_precedes_the_data() {
    let (listener, address) = listen().await;
    for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
        let relay =
            bind(Transport::Tcp, RelayConfig { proxy_protocol: Some(version), ..to(&[address]) });
        let mut client = TcpStream::connect(("127.0.0.2", relay.port())).await.unwrap();
        let (from, to) = (client.local_addr().unwrap().port(), relay.port());
        write(&mut client, "data").await;
        drop(client);
        let mut received = Vec::new();
        soon(accept(&listener).await.read_to_end(&mut received)).await.unwrap();
        let expected = match version {
            ProxyProtocol::V1 => {
                format!("PROXY TCP4 127.0.0.1 127.0.0.2 {from} {to}\r\ndata").into()
            }
            ProxyProtocol::V2 => {
                let start = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0C\x7F\0\0\x01\x7F\0\0\x02";
                [&start[..], &from.to_be_bytes(), &to.to_be_bytes(), b"data"].concat()
            }
        };
        assert_eq!(received, expected);
    }
}

#[tokio::test]
async fn ipv6_clients_reach_ipv4_backends() {
    let Ok(client) = UdpSocket::bind("[::1]:0").await else {
        return smr_testkit::skip("needs IPv6");
    };
    let (backend, address) = udp().await;
    let relay = bind(Transport::Udp, to(&[address]));
    client.send_to(b"query", ("::1", relay.port())).await.unwrap();
    backend.send_to(b"reply", receive(&backend).await.1).await.unwrap();
    assert_eq!(receive(&client).await.0, b"reply");

    let relay = bind(Transport::Tcp, to(&[named("a").await]));
    assert_eq!(read_rest(&mut TcpStream::connect(("::1", relay.port())).await.unwrap()).await, "a");
}

#[tokio::test]
async fn a_reply_comes_from_the_address_that_the_client_used() {
    let ((backend, address), (client, _)) = (udp().await, udp().await);
    let relay = bind(Transport::Udp, to(&[address]));
    for (last, size) in [(2, 60_000), (3, 0)] {
        let (entry, datagram) =
            (SocketAddr::from(([127, 0, 0, last], relay.port())), vec![7; size]);
        client.send_to(&datagram, entry).await.unwrap();
        let (received, session) = receive(&backend).await;
        backend.send_to(&received, session).await.unwrap();
        assert_eq!(receive(&client).await, (datagram, entry));
    }
}

#[tokio::test]
async fn a_session_stays_with_its_backend_until_that_is_removed_or_it_expires() {
    let ((old, old_address), (new, new_address), (client, _)) =
        (udp().await, udp().await, udp().await);
    let relay = bind(Transport::Udp, to(&[old_address]));
    client.connect(("127.0.0.1", relay.port())).await.unwrap();
    let session_at = async |backend| {
        client.send(b"query").await.unwrap();
        receive(backend).await.1
    };
    let first = session_at(&old).await;
    relay.set(to(&[new_address, old_address]));
    for _ in 0..3 {
        skip(100).await;
        assert_eq!(session_at(&old).await, first);
    }
    relay.set(to(&[new_address]));
    let moved = session_at(&new).await;

    skip(121).await;
    // The port of a session is free again once the session has ended.
    let _port = soon(async {
        loop {
            match UdpSocket::bind(moved).await {
                Ok(socket) => break socket,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    })
    .await;
    assert_ne!(session_at(&new).await, moved);
}
