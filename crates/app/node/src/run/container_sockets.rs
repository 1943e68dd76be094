//! Connects the engine driver, which mounts sockets into containers, with Docker's API, which
//! serves them.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use smr_config::Config;
use smr_control::{Actor, Control, Error};
use smr_docker_api::{MountedListener, MountedSockets, SocketFile};
use smr_engine::{SocketOwner, SocketProvider};
use smr_keyspace::ASSIGNMENTS;
use smr_model::{ReplicaKey, Spec, spec::RestartPolicy};
use tokio::sync::mpsc;

/// The delay between attempts to request a restart, which needs a quorum.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The sockets that are ready to be served.
pub(super) type Listeners = mpsc::UnboundedReceiver<MountedListener>;

struct ContainerSockets {
    sockets: MountedSockets,
    control: Control,
}

/// Returns the provider for the engine driver, and its sockets for the server. They are next to the
/// node's own socket, in the directory that a node in a container shares with its host.
pub(super) fn provider(config: &Config, control: &Control) -> (Arc<dyn SocketProvider>, Listeners) {
    let roots =
        [config.docker_api.socket.with_added_extension("d"), config.data.dir.join("docker.sock.d")];
    // Processes in a container need the same group as for the engine's socket.
    let engine_socket = Path::new(config.docker.host.trim_start_matches("unix://"));
    let group = SocketFile::group_id("", engine_socket).ok().flatten();
    let (sockets, listeners) = MountedSockets::new(roots, group);
    (Arc::new(ContainerSockets { sockets, control: control.clone() }), listeners)
}

impl std::fmt::Debug for ContainerSockets {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.sockets.fmt(formatter)
    }
}

impl SocketProvider for ContainerSockets {
    fn open(&self, owner: &SocketOwner) -> io::Result<(PathBuf, bool)> {
        self.sockets.open(owner)
    }

    fn retain(&self, used: &BTreeSet<SocketOwner>) {
        self.sockets.retain(used);
    }

    fn restart(&self, replica: ReplicaKey) {
        let control = self.control.clone();
        tokio::spawn(async move {
            while let Err(error) = restart(&control, &replica).await {
                tracing::debug!(%replica, %error, "cannot request a restart, retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
    }
}

/// Restarts a replica, unless it has moved meanwhile or its command must not run twice.
async fn restart(control: &Control, replica: &ReplicaKey) -> Result<(), Error> {
    control.strict_barrier().await?;
    let node = control.row(&ASSIGNMENTS.key(replica))?.and_then(|it| it.node);
    if node == Some(control.node_id())
        && let Some(object) = control.object(&replica.object()).await?
        && let Spec::Containers(spec, _) = &object.definition.spec
        && spec.restart == RestartPolicy::Always
    {
        tracing::info!(%replica, "restarting a replica, because its Docker socket was recreated");
        let actor = Actor::node(control.node_name());
        control
            .replicas()
            .restart_with(&replica.group, &replica.generated_name(), true, &actor)
            .await?;
    }
    Ok(())
}
