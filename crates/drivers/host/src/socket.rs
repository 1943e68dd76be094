//! Notices that a mounted socket file has been replaced on the host.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use tokio::{net::UnixStream, time::sleep};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Resolves once the file is deleted and its successor listens. A node that exited sooner would
/// take its routes and overlay away for as long as the engine is down.
pub(crate) async fn replaced(path: &Path) {
    let peer = UnixStream::connect(path).await.and_then(|it| it.peer_addr()).ok();
    // Without the host's network, the listener cannot be seen, and there are no routes to keep.
    let on_host = peer.as_ref().and_then(|it| it.as_pathname()?.to_str()).filter(|it| listens(it));
    while !(fs::metadata(path).is_ok_and(|it| it.nlink() == 0) && on_host.is_none_or(listens)) {
        sleep(POLL_INTERVAL).await;
    }
}

fn listens(path: &str) -> bool {
    const LISTENING: &str = "00010000";
    let sockets = fs::read("/proc/net/unix").unwrap_or_default();
    String::from_utf8_lossy(&sockets).lines().any(|line| {
        // Num RefCount Protocol Flags Type St Inode Path
        let mut fields = line.split_whitespace();
        fields.nth(3) == Some(LISTENING)
            && fields
                .nth(3)
                .is_some_and(|it| it.trim_start_matches("/var") == path.trim_start_matches("/var"))
    })
}
