//! Scripted upstream servers and test clients.

#![allow(unreachable_pub, reason = "only this test binary uses the module")]
use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use hickory_proto::{
    op::{Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType, rdata},
};
use smr_dns::{Options, Replica, Server, Zone, ZoneBuilder};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    time::timeout,
};

/// The timeout for expected events.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// A mock upstream that sends the datagrams a function returns for each query.
pub struct Upstream {
    pub address: SocketAddr,
    asked: Arc<AtomicUsize>,
}

impl Upstream {
    /// Starts the upstream. `answer` receives the query and the number of previous queries,
    /// excluding probes.
    pub async fn start<F>(answer: F) -> Self
    where
        F: Fn(&Message, usize) -> Vec<Vec<u8>> + Send + Sync + 'static,
    {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let asked = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&asked);
        tokio::spawn(async move {
            let mut buffer = [0; 4096];
            loop {
                let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
                let question = Message::from_vec(&buffer[..length]).unwrap();
                if is_probe(&question) {
                    let reply = answer_to(&question, ResponseCode::NXDomain, &[]);
                    if answer(&question, usize::MAX).is_empty() {
                        continue;
                    }
                    socket.send_to(&reply, from).await.unwrap();
                    continue;
                }
                for reply in answer(&question, count.fetch_add(1, SeqCst)) {
                    socket.send_to(&reply, from).await.unwrap();
                }
            }
        });
        Self { address, asked }
    }

    /// Returns the number of queries so far.
    pub fn asked(&self) -> usize {
        self.asked.load(SeqCst)
    }
}

fn is_probe(question: &Message) -> bool {
    question.queries[0].name().to_ascii().contains("loop-probe")
}

/// Serves TCP on an address that already serves UDP.
pub async fn over_tcp<F>(address: SocketAddr, answer: F)
where
    F: Fn(&Message) -> Vec<u8> + Send + Sync + 'static,
{
    let listener = TcpListener::bind(address).await.unwrap();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let length = stream.read_u16().await.unwrap();
            let mut bytes = vec![0; usize::from(length)];
            stream.read_exact(&mut bytes).await.unwrap();
            let reply = answer(&Message::from_vec(&bytes).unwrap());
            stream.write_u16(reply.len() as u16).await.unwrap();
            stream.write_all(&reply).await.unwrap();
        }
    });
}

/// Builds a response with A records, each given as TTL and address.
pub fn answer_to(question: &Message, code: ResponseCode, records: &[(u32, [u8; 4])]) -> Vec<u8> {
    message_to(question, code, records).to_vec().unwrap()
}

pub fn message_to(question: &Message, code: ResponseCode, records: &[(u32, [u8; 4])]) -> Message {
    let mut message = Message::new(question.metadata.id, MessageType::Response, OpCode::Query);
    message.metadata.response_code = code;
    message.metadata.recursion_desired = true;
    message.metadata.recursion_available = true;
    let query = question.queries[0].clone();
    for (ttl, [a, b, c, d]) in records {
        let data = RData::A(rdata::A::new(*a, *b, *c, *d));
        message.add_answer(Record::from_rdata(query.name().clone(), *ttl, data));
    }
    message.add_query(query);
    message
}

/// Adds an SOA record with this negative caching TTL.
pub fn with_soa(mut message: Message, ttl: u32) -> Vec<u8> {
    let name = Name::from_ascii("example.").unwrap();
    let soa = rdata::SOA::new(name.clone(), name.clone(), 1, 1, 1, 1, ttl);
    message.add_authority(Record::from_rdata(name, ttl, RData::SOA(soa)));
    message.to_vec().unwrap()
}

/// Builds a zone with one replica of `web`.
pub fn zone(revision: u64, address: [u8; 4]) -> Zone {
    let mut builder = ZoneBuilder::new("private").unwrap();
    builder.revision(revision).replica(&Replica {
        network: "cluster",
        group: "shop",
        name: "web",
        replica: "shop-web-1",
        addresses: &[address.into()],
        ports: &[],
        revision: "",
    });
    builder.build()
}

/// Starts a server on a free loopback port.
pub fn serve(change: impl FnOnce(&mut Options)) -> (Server, SocketAddr) {
    let mut options = Options::new(zone(1, [10, 10, 0, 1]));
    options.workers = 2;
    change(&mut options);
    let server = Server::start(options).unwrap();
    let asked: BTreeSet<SocketAddr> = ["127.0.0.1:0".parse().unwrap()].into();
    assert!(server.listen(&asked).is_empty());
    let address = *server.listening().first().unwrap();
    (server, address)
}

/// Builds an A query.
pub fn question(name: &str) -> Message {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    message
}

/// Sends a query over UDP.
pub async fn ask(server: SocketAddr, name: &str) -> Message {
    let message = question(name);
    let any = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any).await.unwrap();
    socket.connect(server).await.unwrap();
    socket.send(&message.to_vec().unwrap()).await.unwrap();
    let mut buffer = [0; 4096];
    let length = timeout(PATIENCE, socket.recv(&mut buffer)).await.unwrap().unwrap();
    let answer = Message::from_vec(&buffer[..length]).unwrap();
    assert_eq!(answer.metadata.id, message.metadata.id);
    answer
}

/// Sends a query over TCP.
pub async fn ask_tcp(server: SocketAddr, name: &str) -> Message {
    let mut stream = TcpStream::connect(server).await.unwrap();
    send_tcp(&mut stream, &question(name)).await;
    receive_tcp(&mut stream).await
}

pub async fn send_tcp(stream: &mut TcpStream, message: &Message) {
    let bytes = message.to_vec().unwrap();
    let framed = [&(bytes.len() as u16).to_be_bytes(), bytes.as_slice()].concat();
    stream.write_all(&framed).await.unwrap();
}

pub async fn receive_tcp(stream: &mut TcpStream) -> Message {
    let length = timeout(PATIENCE, stream.read_u16()).await.unwrap().unwrap();
    let mut bytes = vec![0; usize::from(length)];
    stream.read_exact(&mut bytes).await.unwrap();
    Message::from_vec(&bytes).unwrap()
}

/// Returns the response code, and the address and TTL of each answer.
pub fn summarize(message: &Message) -> (ResponseCode, Vec<(String, u32)>) {
    let answers = message.answers.iter().map(|it| (it.data.to_string(), it.ttl)).collect();
    (message.metadata.response_code, answers)
}

/// Waits until a condition holds.
pub async fn until(what: &str, mut so: impl FnMut() -> bool) {
    let mut tick = tokio::time::interval(Duration::from_millis(5));
    let wait = async {
        while !so() {
            tick.tick().await;
        }
    };
    assert!(timeout(PATIENCE, wait).await.is_ok(), "never: {what}");
}
