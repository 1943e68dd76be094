//! A read-only implementation of WireGuard's cross-platform UAPI socket, for stock `wg show`.
//!
//! `set` is rejected: peers follow the cluster state, so the next update would undo the change. The
//! protocol is described at <https://www.wireguard.com/xplatform/>.

use std::{
    fmt::Write as _,
    fs::{self, Permissions},
    io::{self, BufRead, BufReader, Read as _, Write as _},
    os::unix::{
        fs::{MetadataExt as _, PermissionsExt as _},
        net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use zeroize::Zeroizing;

use super::{
    Error,
    data_plane::DataPlane,
    wake::{Ready, Signal, wait},
};

/// The timeout for reading a request and for writing the response.
const IO_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum size of a request.
const MAX_REQUEST_BYTES: u64 = 64 << 10;
/// `EPERM`, as encoded in a response.
const ERRNO_EPERM: i32 = -1;
/// `EPROTO`.
const ERRNO_EPROTO: i32 = -71;

/// The interval between attempts to bind a path that another process holds.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The UAPI socket, removed on drop. `listener` is `None` while another process holds the path.
pub(super) struct Uapi {
    listener: Option<UnixListener>,
    path: PathBuf,
    /// The device and inode of the socket file that we created.
    file: Option<(u64, u64)>,
}

impl Uapi {
    /// Binds `directory/interface.sock`, accessible only to root from the start.
    ///
    /// If another process is listening there, binding is deferred until it exits. That happens when
    /// two hosts share a file system, or two programs use the same interface name.
    pub(super) fn bind(directory: &Path, interface: &str) -> Result<Self, Error> {
        let path = directory.join(format!("{interface}.sock"));
        let mut uapi = Self { listener: None, path, file: None };
        match uapi.try_bind() {
            Ok(()) => {
                if uapi.listener.is_none() {
                    tracing::warn!(
                        path = %uapi.path.display(),
                        "another process is using the `wg show` socket; waiting for it to exit"
                    );
                }
                Ok(uapi)
            }
            Err(source) => Err(Error::Uapi { path: uapi.path.clone(), source }),
        }
    }

    fn try_bind(&mut self) -> io::Result<()> {
        let directory = self.path.parent().unwrap_or(Path::new("/"));
        fs::create_dir_all(directory)?;
        if UnixStream::connect(&self.path).is_ok() {
            return Ok(());
        }
        // Set the permissions before renaming the socket into place. This replaces a stale socket
        // of a killed process.
        let name = self.path.file_stem().unwrap_or_default().to_string_lossy();
        let temp_path = directory.join(format!(".{name}.{}", std::process::id()));
        let _ = fs::remove_file(&temp_path);
        let listener = UnixListener::bind(&temp_path)?;
        fs::set_permissions(&temp_path, Permissions::from_mode(0o600))?;
        listener.set_nonblocking(true)?;
        self.file = file_id(&temp_path);
        fs::rename(&temp_path, &self.path)?;
        self.listener = Some(listener);
        Ok(())
    }

    /// Serves requests until `stop` is raised.
    pub(super) fn serve(
        mut self,
        plane: &Arc<DataPlane>,
        port: u16,
        stop: &Signal,
    ) -> io::Result<()> {
        loop {
            let Some(listener) = &self.listener else {
                if wait(stop, None, Some(BIND_RETRY_INTERVAL))? == Ready::Signal {
                    return Ok(());
                }
                if let Err(error) = self.try_bind() {
                    tracing::debug!(%error, "cannot bind the `wg show` socket");
                }
                continue;
            };
            if wait(stop, Some((listener, false)), None)? == Ready::Signal {
                return Ok(());
            }
            if let Ok((stream, _)) = listener.accept() {
                // A client that disconnects early affects only itself.
                let _ = handle_request(&stream, plane, port);
            }
        }
    }
}

impl Drop for Uapi {
    fn drop(&mut self) {
        // Another process may have replaced the socket.
        if self.file.is_some() && file_id(&self.path) == self.file {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Returns the device and inode of a file.
fn file_id(path: &Path) -> Option<(u64, u64)> {
    fs::symlink_metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

fn handle_request(stream: &UnixStream, plane: &DataPlane, port: u16) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    let mut lines = BufReader::new(stream.take(MAX_REQUEST_BYTES)).lines();
    let mut request = Vec::new();
    for line in &mut lines {
        let line = line?;
        if line.is_empty() {
            break;
        }
        request.push(line);
    }
    let text = match request.first().map(String::as_str) {
        Some("get=1") => describe(plane, port),
        Some("set=1") => Zeroizing::new(format!("errno={ERRNO_EPERM}\n\n")),
        _ => Zeroizing::new(format!("errno={ERRNO_EPROTO}\n\n")),
    };
    let mut stream = stream;
    stream.write_all(text.as_bytes())
}

fn describe(plane: &DataPlane, port: u16) -> Zeroizing<String> {
    let now = Instant::now();
    let table = plane.table();
    // Allocate up front: reallocating would leave copies of the key in freed memory.
    let mut text = Zeroizing::new(String::with_capacity(1024 + table.peers.len() * 2048));
    let identities = plane.identities();
    let line = |text: &mut String, name: &str, value: &dyn std::fmt::Display| {
        writeln!(text, "{name}={value}").expect("writing to a `String` cannot fail");
    };
    line(&mut text, "private_key", &Hex(identities.current.key.bytes()));
    line(&mut text, "listen_port", &port);
    for peer in &table.peers {
        let status = peer.status(now);
        line(&mut text, "public_key", &Hex(status.key.bytes()));
        if let Some(endpoint) = status.endpoint {
            line(&mut text, "endpoint", &endpoint);
        }
        let since = status.latest_handshake.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        let since = since.unwrap_or_default();
        line(&mut text, "last_handshake_time_sec", &since.as_secs());
        line(&mut text, "last_handshake_time_nsec", &since.subsec_nanos());
        line(&mut text, "tx_bytes", &status.tx_bytes);
        line(&mut text, "rx_bytes", &status.rx_bytes);
        line(&mut text, "persistent_keepalive_interval", &status.keepalive.unwrap_or(0));
        for network in &status.allowed_ips {
            line(&mut text, "allowed_ip", network);
        }
        line(&mut text, "protocol_version", &1);
    }
    text.push_str("errno=0\n\n");
    text
}

struct Hex<'a>(&'a [u8; 32]);

impl std::fmt::Display for Hex<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(name: &str) -> PathBuf {
        let folder = std::env::temp_dir().join(format!("smr-uapi-{name}-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        folder
    }

    #[test]
    fn a_socket_that_another_process_serves_is_left_alone() {
        let folder = folder("served");
        let path = folder.join("smr0.sock");
        let other = UnixListener::bind(&path).unwrap();
        let theirs = file_id(&path);
        let mut ours = Uapi::bind(&folder, "smr0").unwrap();
        assert!(ours.listener.is_none());
        drop(Uapi::bind(&folder, "smr0").unwrap());
        assert_eq!(file_id(&path), theirs);
        drop(other);
        ours.try_bind().unwrap();
        assert!(ours.listener.is_some() && file_id(&path) != theirs, "a killed process left it");
        drop(ours);
        assert!(!path.exists());
        fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn a_file_that_replaced_the_socket_is_kept() {
        let folder = folder("replaced");
        let path = folder.join("smr0.sock");
        let ours = Uapi::bind(&folder, "smr0").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let other = UnixListener::bind(folder.join("new")).unwrap();
        fs::rename(folder.join("new"), &path).unwrap();
        drop(ours);
        assert!(UnixStream::connect(&path).is_ok());
        drop(other);
        fs::remove_dir_all(folder).unwrap();
    }
}
