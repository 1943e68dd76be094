//! A mock registry with canned responses, for behavior that the real one lacks.

use std::sync::{Arc, Mutex};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

/// A mock registry on a free port, stopped on drop.
pub(crate) struct Canned {
    /// The registry name: address and port.
    pub(crate) name: String,
    /// The requests received: method, path and `Authorization` header.
    pub(crate) asked: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl Drop for Canned {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Canned {
    /// Starts a mock. `answer` maps the registry name, request and `Authorization` header to a
    /// status, headers and body.
    pub(crate) async fn start(
        answer: impl Fn(&str, &str, &str) -> (u16, String, String) + Send + Sync + 'static,
    ) -> Self {
        Self::start_at("127.0.0.1", answer).await
    }

    /// Starts a mock on another local address.
    pub(crate) async fn start_at(
        address: &str,
        answer: impl Fn(&str, &str, &str) -> (u16, String, String) + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind((address, 0)).await.unwrap();
        let name = listener.local_addr().unwrap().to_string();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let (own, log) = (name.clone(), asked.clone());
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (request, authorization, has_length, mut stream) = read(stream).await;
                log.lock().unwrap().push(format!("{request} {authorization}").trim().to_owned());
                let (status, headers, body) = if request.starts_with("POST") && !has_length {
                    // Require `Content-Length`, as strict registries and proxies do.
                    (411, String::new(), String::new())
                } else {
                    answer(&own, &request, &authorization)
                };
                let length = body.len();
                let head = format!("HTTP/1.1 {status} X\r\nConnection: close\r\n{headers}");
                let text = format!("{head}Content-Length: {length}\r\n\r\n{body}");
                let _ = stream.write_all(text.as_bytes()).await;
            }
        });
        Self { name, asked, task }
    }
}

/// Reads a request. Returns its method and path, its `Authorization` header, whether it has a
/// `Content-Length`, and the stream.
async fn read(stream: TcpStream) -> (String, String, bool, TcpStream) {
    let mut stream = BufReader::new(stream);
    let (mut request, mut authorization, mut length) = (String::new(), String::new(), None);
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.unwrap();
        let line = line.trim();
        if line.is_empty() {
            break;
        }
        match line.split_once(": ") {
            _ if request.is_empty() => request = line.replace(" HTTP/1.1", ""),
            Some((name, value)) if name.eq_ignore_ascii_case("authorization") => {
                authorization = value.to_owned();
            }
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                length = Some(value.parse().unwrap());
            }
            _ => {}
        }
    }
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
    (request, authorization, length.is_some(), stream.into_inner())
}
