//! HTTP/1.1 on the engine's socket, with a thread for each connection.

use std::{
    io::{self, BufRead, BufReader, Read as _, Write as _},
    os::unix::net::{UnixListener, UnixStream},
    sync::{Arc, PoisonError},
    thread,
};

use serde_json::{Value, json};

use super::{Shared, State, elements, routes, text};

pub(super) struct Request {
    pub(super) method: String,
    /// The path without the API version.
    pub(super) path: String,
    query: Vec<(String, String)>,
    pub(super) body: Vec<u8>,
}

pub(super) enum Reply {
    Empty(u16),
    Json(u16, Value),
    Bytes(Vec<u8>),
    /// A hijacked connection that ends without output.
    Upgraded,
    /// The stream of events, from this time in nanoseconds.
    Events(i64),
}

/// An error response: its status and message.
#[derive(Debug)]
pub(super) struct Refusal(pub(super) u16, pub(super) String);

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self(500, error.to_string())
    }
}

pub(super) type Outcome = Result<Reply, Refusal>;

impl Request {
    /// Returns a query parameter, or an empty string.
    pub(super) fn parameter(&self, name: &str) -> &str {
        self.query.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        matches!(self.parameter(name), "1" | "true")
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Returns the request's filters, each with its values.
    pub(super) fn filters(&self) -> Filters {
        let filters: Value = serde_json::from_str(self.parameter("filters")).unwrap_or_default();
        let values = |values: &Value| match values.as_object() {
            Some(set) => set.keys().cloned().collect(),
            None => elements(values).map(|it| text(it).to_owned()).collect(),
        };
        let filters = filters.as_object().into_iter().flatten();
        Filters(filters.map(|(name, it)| (name.clone(), values(it))).collect())
    }
}

pub(super) struct Filters(Vec<(String, Vec<String>)>);

impl Filters {
    /// Returns whether an object has all wanted labels, and one value of every other filter.
    /// `matches` gets a filter's name and value, and returns `None` if it does not know the name.
    pub(super) fn accept(
        &self,
        labels: &Value,
        matches: impl Fn(&str, &str) -> Option<bool>,
    ) -> Result<bool, Refusal> {
        let has_label = |label: &String| match label.split_once('=') {
            Some((key, value)) => labels[key] == value,
            None => labels.get(label).is_some(),
        };
        let mut is_accepted = true;
        for (name, values) in &self.0 {
            is_accepted &= if name == "label" {
                values.iter().all(has_label)
            } else {
                let found: Option<Vec<bool>> = values.iter().map(|it| matches(name, it)).collect();
                let found = found.ok_or_else(|| Refusal(501, format!("filter `{name}`")))?;
                found.is_empty() || found.contains(&true)
            };
        }
        Ok(is_accepted)
    }
}

/// Serves connections until the engine's `run` ends.
pub(super) fn accept(shared: &Arc<Shared>, listener: &UnixListener, run: u64) {
    for (number, stream) in (run << 32..).zip(listener.incoming().flatten()) {
        let mut state = shared.lock();
        if state.run != run {
            return;
        }
        state.connections.extend(stream.try_clone().map(|copy| (number, copy)));
        let shared = Arc::clone(shared);
        thread::spawn(move || {
            // An error means that the client or the engine has gone away.
            let _ = serve(&shared, &stream, run);
            shared.lock().connections.remove(&number);
        });
    }
}

fn serve(shared: &Shared, mut stream: &UnixStream, run: u64) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    while let Some(request) = read_request(&mut reader)? {
        let outcome = routes::handle(shared, &request, run);
        shared.changed.notify_all();
        let (status, kind, body) = match outcome {
            Ok(Reply::Events(since)) => return send_events(shared, stream, since, run),
            Ok(Reply::Upgraded) => {
                let head = "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n";
                return stream.write_all(head.as_bytes());
            }
            Ok(Reply::Empty(status)) => (status, "text/plain", Vec::new()),
            Ok(Reply::Bytes(bytes)) => (200, "application/octet-stream", bytes),
            Ok(Reply::Json(status, body)) => {
                (status, "application/json", format!("{body}\n").into())
            }
            Err(Refusal(status, message)) => {
                if status == 501 {
                    let line = format!("{} {}: {message}", request.method, request.path);
                    shared.lock().unknown_requests.push(line);
                }
                (status, "application/json", json!({"message": message}).to_string().into())
            }
        };
        let head = format!(
            "HTTP/1.1 {status} -\r\nApi-Version: {}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n",
            routes::API_VERSION,
            body.len()
        );
        let body = if request.method == "HEAD" { &[] } else { body.as_slice() };
        stream.write_all(&[head.as_bytes(), body].concat())?;
    }
    Ok(())
}

fn send_events(shared: &Shared, mut stream: &UnixStream, since: i64, run: u64) -> io::Result<()> {
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked";
    write!(stream, "{head}\r\n\r\n")?;
    let mut sent = 0;
    loop {
        let is_quiet = |state: &mut State| state.run == run && state.events.len() == sent;
        let state = shared.changed.wait_while(shared.lock(), is_quiet);
        let state = state.unwrap_or_else(PoisonError::into_inner);
        if state.run != run {
            return Ok(());
        }
        let new = state.events[sent..].iter().filter(|it| it["timeNano"].as_i64() >= Some(since));
        let lines: Vec<String> = new.map(|event| format!("{event}\n")).collect();
        sent = state.events.len();
        drop(state);
        for line in lines {
            stream.write_all(format!("{:x}\r\n{line}\r\n", line.len()).as_bytes())?;
        }
    }
}

/// Reads the next request, or returns `None` at the end of the connection.
fn read_request(reader: &mut impl BufRead) -> io::Result<Option<Request>> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if reader.read_until(b'\n', &mut head)? == 0 {
            return Ok(None);
        }
    }
    let mut headers = [httparse::EMPTY_HEADER; 64];
    let mut parsed = httparse::Request::new(&mut headers);
    parsed.parse(&head).map_err(io::Error::other)?;
    let header = |name: &str| {
        let found = parsed.headers.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        found.map(|it| String::from_utf8_lossy(it.value).into_owned())
    };
    let mut body = Vec::new();
    if header("transfer-encoding").is_some() {
        loop {
            let mut line = String::new();
            reader.read_line(&mut line)?;
            let size = u64::from_str_radix(line.trim(), 16).map_err(io::Error::other)?;
            reader.by_ref().take(size).read_to_end(&mut body)?;
            reader.read_line(&mut line)?;
            if size == 0 {
                break;
            }
        }
    } else {
        let length = header("content-length").and_then(|it| it.parse().ok());
        reader.by_ref().take(length.unwrap_or(0)).read_to_end(&mut body)?;
    }
    let target = parsed.path.unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let versioned = path.strip_prefix("/v1.").and_then(|rest| rest.find('/').map(|at| &rest[at..]));
    let path = form_urlencoded::parse(versioned.unwrap_or(path).as_bytes()).next();
    Ok(Some(Request {
        method: parsed.method.unwrap_or_default().to_owned(),
        path: path.unwrap_or_default().0.into_owned(),
        query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
        body,
    }))
}
