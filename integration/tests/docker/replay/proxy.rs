//! A proxy on a Unix socket that copies bytes unchanged and reports the HTTP calls among them.

use std::{
    io::{Read as _, Write as _},
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    thread,
};

use anyhow::Result;

/// The first segments of paths that continue with the name of an object.
const COLLECTIONS: &str = "containers exec images networks volumes plugins distribution \
                           services tasks nodes secrets configs";

/// The segments that follow a collection or a name, and are not names themselves.
const OPERATIONS: &str = "json create prune load get search start stop restart kill pause unpause \
                          rename update wait attach resize logs top stats changes export archive \
                          exec checkpoints history push tag connect disconnect";

/// A request and its response.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Call {
    /// Method, path pattern, status and content type.
    pub(super) summary: String,
    pub(super) body: Vec<u8>,
    /// Whether the response ended before the client disconnected.
    pub(super) is_complete: bool,
}

type Captured = Arc<Mutex<Vec<u8>>>;

struct Connection {
    server: UnixStream,
    requests: Captured,
    responses: Captured,
}

pub(super) struct Proxy {
    socket: PathBuf,
    connections: Arc<Mutex<Vec<Connection>>>,
}

impl Proxy {
    pub(super) fn start(socket: &Path, server: &Path) -> Result<Self> {
        let listener = UnixListener::bind(socket)?;
        let connections = Arc::new(Mutex::new(Vec::new()));
        let (shared, server) = (Arc::downgrade(&connections), server.to_owned());
        thread::spawn(move || -> Result<()> {
            for client in listener.incoming() {
                let Some(connections) = shared.upgrade() else { break };
                let (client, server) = (client?, UnixStream::connect(&server)?);
                // Locked first, so that no response reaches the client before it can be found here.
                let mut connections = connections.lock().unwrap();
                let requests = copy(client.try_clone()?, server.try_clone()?);
                let responses = copy(server.try_clone()?, client);
                connections.push(Connection { server, requests, responses });
            }
            Ok(())
        });
        Ok(Self { socket: socket.to_owned(), connections })
    }

    /// Closes all connections and returns their calls.
    pub(super) fn take_calls(&self) -> Vec<Call> {
        let mut calls = Vec::new();
        for connection in self.connections.lock().unwrap().drain(..) {
            let _ = connection.server.shutdown(Shutdown::Both);
            let requests = connection.requests.lock().unwrap();
            calls.extend(parse(&requests, &connection.responses.lock().unwrap()));
        }
        calls
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // The accepting thread ends at the next connection that finds the list gone.
        self.connections = Arc::default();
        let _ = UnixStream::connect(&self.socket);
    }
}

/// Copies one direction in a thread. The end of input is passed on as a half-close.
fn copy(mut from: UnixStream, mut to: UnixStream) -> Captured {
    let captured = Captured::default();
    let shared = Arc::clone(&captured);
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            shared.lock().unwrap().extend(&buffer[..length]);
            if to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Write);
    });
    captured
}

fn parse(mut requests: &[u8], mut responses: &[u8]) -> Vec<Call> {
    let mut calls = Vec::new();
    while let Some((request, response)) = Head::read(&mut requests).zip(Head::read(&mut responses))
    {
        request.read_body(&mut requests, &mut Vec::new());
        let (method, status) = (request.word(0), response.word(1));
        let content_type = response.header("content-type").unwrap_or_default();
        let content_type = content_type.split(';').next().unwrap_or_default();
        let summary = format!("{method} {} {status} {content_type}", pattern(request.word(1)));
        let mut body = Vec::new();
        let is_complete =
            method == "HEAD" || response.read_body(&mut responses, &mut body).is_some();
        calls.push(Call { summary: summary.trim_end().to_owned(), body, is_complete });
        if status == "101" {
            break;
        }
    }
    calls
}

/// Removes the version and the query from a path, and replaces the name in it with `{}`.
fn pattern(target: &str) -> String {
    let is_in = |list: &str, segment: &str| list.split(' ').any(|it| it == segment);
    let path = target.split('?').next().unwrap_or_default();
    let segments: Vec<_> = path.split('/').skip(1).skip_while(|it| it.starts_with("v1.")).collect();
    match segments[..] {
        [first, _, .., last] if is_in(COLLECTIONS, first) && is_in(OPERATIONS, last) => {
            format!("/{first}/{{}}/{last}")
        }
        [first, .., last] if is_in(COLLECTIONS, first) && !is_in(OPERATIONS, last) => {
            format!("/{first}/{{}}")
        }
        _ => format!("/{}", segments.join("/")),
    }
}

/// The first line and the headers of a message.
struct Head(Vec<String>);

impl Head {
    fn read(input: &mut &[u8]) -> Option<Self> {
        let mut lines = Vec::new();
        loop {
            match read_line(input)? {
                line if line.is_empty() => return Some(Self(lines)),
                line => lines.push(line),
            }
        }
    }

    fn word(&self, index: usize) -> &str {
        self.0.first().and_then(|line| line.split(' ').nth(index)).unwrap_or_default()
    }

    fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.0.iter().filter_map(|line| line.split_once(':'));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    /// Appends the message's body to `body`. Returns `None` if the input ends before the body does.
    fn read_body(&self, input: &mut &[u8], body: &mut Vec<u8>) -> Option<()> {
        if self.header("transfer-encoding").is_none() {
            let length = self.header("content-length").unwrap_or("0").parse().ok()?;
            body.extend(input.split_off(..length)?);
            return Some(());
        }
        loop {
            let length = usize::from_str_radix(&read_line(input)?, 16).ok()?;
            body.extend(input.split_off(..length)?);
            read_line(input)?;
            if length == 0 {
                return Some(());
            }
        }
    }
}

fn read_line(input: &mut &[u8]) -> Option<String> {
    let end = input.iter().position(|byte| *byte == b'\n')?;
    Some(String::from_utf8_lossy(input.split_off(..=end)?).trim_end().to_owned())
}

#[test]
fn calls_are_found_on_a_reused_connection() {
    let requests = "POST /v1.44/images/a/b:1/tag?repo=c HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}\
                    GET /v1.44/volumes/data HTTP/1.1\r\n\r\n";
    let responses = "HTTP/1.1 201 Created\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\
                     Content-Type: text/plain; charset=utf-8\r\n\r\n2\r\nab\r\n";
    let call = |summary: &str, body: &str, is_complete| Call {
        summary: summary.to_owned(),
        body: body.into(),
        is_complete,
    };
    assert_eq!(
        parse(requests.as_bytes(), responses.as_bytes()),
        [
            call("POST /images/{}/tag 201", "", true),
            call("GET /volumes/{} 200 text/plain", "ab", false)
        ]
    );
}
