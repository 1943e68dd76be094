//! Mock servers, and helpers to craft repositories that Git would not write.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    path::Path,
    sync::{Arc, Mutex},
};

use git2::{Oid, Repository, Signature};
use smr_git::{Credentials, Limits, RepoUrl, Source};

pub(crate) const COMMIT: &str = "1234567890123456789012345678901234567890";

/// A loopback server that passes each request, with its headers, to a function and sends back the
/// result.
pub(crate) struct Mock {
    pub(crate) address: SocketAddr,
    pub(crate) requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    pub(crate) fn start(answer: impl Fn(&str) -> Vec<u8> + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let request = read_request(&mut stream);
                seen.lock().unwrap().push(request.clone());
                // The client may close the connection early.
                let _ = stream.write_all(&answer(&request));
            }
        });
        Self { address, requests }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/app", self.address)
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

/// Reads the headers and body of a request.
fn read_request(stream: &mut TcpStream) -> String {
    let (mut bytes, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let text = String::from_utf8_lossy(&bytes).to_lowercase();
        if let Some((headers, body)) = text.split_once("\r\n\r\n") {
            let length = headers.lines().find_map(|line| line.strip_prefix("content-length: "));
            if body.len() >= length.map_or(0, |it| it.trim().parse().unwrap()) {
                return text;
            }
        }
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => return text,
            Ok(count) => bytes.extend_from_slice(&buffer[..count]),
        }
    }
}

pub(crate) fn answer(status: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n"
    );
    [head.as_bytes(), body].concat()
}

/// Encodes a pkt-line.
pub(crate) fn line(text: &str) -> String {
    format!("{:04x}{text}", text.len() + 4)
}

/// Builds a ref advertisement with `HEAD`, `main` and the refs in `more`.
pub(crate) fn names(more: &str) -> Vec<u8> {
    let first = format!("{COMMIT} HEAD\0shallow ofs-delta\n");
    let main = format!("{COMMIT} refs/heads/main\n");
    let service = line("# service=git-upload-pack\n");
    let body = format!("{service}0000{}{}{more}0000", line(&first), line(&main));
    let kind = "content-type: application/x-git-upload-pack-advertisement\r\n";
    answer("200 OK", kind, body.as_bytes())
}

pub(crate) fn source(url: &str, credentials: Credentials) -> Source {
    let address = RepoUrl::parse(url).unwrap();
    Source { address, credentials, host_key: None, limits: Limits::default() }
}

/// Runs `test` on a blocking thread.
pub(crate) fn run(test: impl FnOnce(&Path) + Send + 'static) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    runtime.block_on(runtime.spawn_blocking(move || test(&path))).unwrap();
}

/// Writes a blob that declares `size` bytes but has no content. Querying its size succeeds; reading
/// it fails.
pub(crate) fn hollow_blob(repository: &Repository, size: u64) -> Oid {
    let content = format!("blob {size}\0");
    let length = u16::try_from(content.len()).unwrap();
    let (mut low, mut high) = (1_u32, 0_u32);
    for byte in content.bytes() {
        low = (low + u32::from(byte)) % 65_521;
        high = (high + low) % 65_521;
    }
    let mut bytes = vec![0x78, 0x01, 0x01];
    bytes.extend(length.to_le_bytes());
    bytes.extend((!length).to_le_bytes());
    bytes.extend(content.as_bytes());
    bytes.extend((high << 16 | low).to_be_bytes());
    let id = format!("{size:040x}");
    let dir = repository.path().join("objects").join(&id[..2]);
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join(&id[2..]), bytes).unwrap();
    Oid::from_str(&id).unwrap()
}

/// Writes a tree with these entries, without validating their names.
pub(crate) fn tree(repository: &Repository, entries: &[(Vec<u8>, i32, Oid)]) -> Oid {
    let mut entries = entries.to_vec();
    let order = |(name, mode, _): &(Vec<u8>, i32, Oid)| {
        let end: &[u8] = if *mode == 0o040_000 { b"/" } else { b"" };
        [name, end].concat()
    };
    entries.sort_by_key(order);
    let mut bytes = Vec::new();
    for (name, mode, id) in entries {
        bytes.extend(format!("{mode:o} ").as_bytes());
        bytes.extend(name);
        bytes.push(0);
        bytes.extend(id.as_bytes());
    }
    repository.odb().unwrap().write(git2::ObjectType::Tree, &bytes).unwrap()
}

pub(crate) fn commit(repository: &Repository, tree: Oid, message: &str) -> String {
    let time = git2::Time::new(0, 0);
    let author = Signature::new("Tester", "tester@example.com", &time).unwrap();
    let tree = repository.find_tree(tree).unwrap();
    repository.commit(None, &author, &author, message, &tree, &[]).unwrap().to_string()
}
