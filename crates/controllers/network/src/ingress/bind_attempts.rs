//! Retries ports that could not be bound, without taking them from a program that is restarting.

use std::{collections::BTreeMap, io, time::Duration};

use smr_listener::PortHolder;
use smr_mesh::{HostPort, Transport};
use tokio::time::Instant;

/// How long a port must stay free after another program used it. Otherwise a web server or database
/// on the host would lose its port during a restart.
const FREE_TIME: Duration = Duration::from_secs(15);

/// The engine's programs. Unless they do it for a neighbour, they bind ports for this node and do not reclaim them.
const ENGINE_PROGRAMS: [&str; 2] = ["docker-proxy", "dockerd"];

/// The ports whose last bind attempt failed.
#[derive(Default)]
pub(super) struct BindAttempts(BTreeMap<HostPort, Failure>);

struct Failure {
    /// Kept between attempts, because finding the holder reads the descriptors of every process.
    reason: String,
    /// Whether the port belongs to an unrelated program, which may bind it again after a restart.
    is_foreign: bool,
    is_reported: bool,
    last_seen: Instant,
}

impl BindAttempts {
    /// Returns the result of `bind`, or why the port cannot be used yet. `neighbour` describes the container
    /// that publishes it, if that is not the cluster's.
    pub(super) fn bind<T>(
        &mut self,
        port: HostPort,
        neighbour: Option<String>,
        bind: impl FnOnce() -> io::Result<T>,
    ) -> Result<T, String> {
        match (bind(), self.0.get(&port)) {
            (Ok(_), Some(failure))
                if failure.is_foreign && failure.last_seen.elapsed() < FREE_TIME =>
            {
                Err(format!("port {port} was in use less than {} s ago", FREE_TIME.as_secs()))
            }
            (Ok(bound), _) => {
                self.0.remove(&port);
                Ok(bound)
            }
            (Err(error), _) => {
                let failure = self.0.entry(port).or_insert_with(|| Failure::new(port, &error));
                failure.last_seen = Instant::now();
                if let Some(neighbour) = neighbour {
                    failure.reason =
                        format!("port {port} is published by {neighbour} on this node");
                    failure.is_foreign = true;
                }
                Err(failure.reason.clone())
            }
        }
    }

    /// Returns `true` once per conflict if another program holds the port.
    pub(super) fn take_new_conflict(&mut self, port: HostPort) -> bool {
        let failure = self.0.get_mut(&port).filter(|failure| failure.is_foreign);
        failure.is_some_and(|failure| !std::mem::replace(&mut failure.is_reported, true))
    }

    /// Forgets the ports that are no longer wanted.
    pub(super) fn retain(&mut self, is_wanted: impl Fn(&HostPort) -> bool) {
        self.0.retain(|port, _| is_wanted(port));
    }
}

impl Failure {
    fn new(port: HostPort, error: &io::Error) -> Self {
        let is_used = error.kind() == io::ErrorKind::AddrInUse;
        let holder = match port.transport {
            _ if !is_used => None,
            Transport::Tcp => PortHolder::find_tcp(port.number),
            Transport::Udp => PortHolder::find_any(port.number),
        };
        let is_ours = holder.as_ref().is_some_and(|holder| {
            holder.pid == std::process::id() || ENGINE_PROGRAMS.contains(&holder.name.as_str())
        });
        let reason = match holder {
            Some(PortHolder { name, pid }) => {
                format!("port {port} is used by `{name}` (PID {pid}) on this node")
            }
            None if is_used => format!("port {port} is used by another program on this node"),
            None => format!("port {port} cannot be opened on this node ({error})"),
        };
        Self {
            reason,
            is_foreign: is_used && !is_ours,
            is_reported: false,
            last_seen: Instant::now(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_port_is_taken_only_after_it_has_stayed_free() {
        // Nothing listens on port 0, so the holder is unknown and counts as another program.
        let port = HostPort { transport: Transport::Tcp, number: 0 };
        let mut attempts = BindAttempts::default();
        for round in 0..2 {
            let used = attempts.bind::<()>(port, None, || Err(io::ErrorKind::AddrInUse.into()));
            assert!(used.unwrap_err().contains("is used by another program"));
            assert_eq!(attempts.take_new_conflict(port), round == 0);
            tokio::time::advance(FREE_TIME / 2).await;
            assert!(attempts.bind(port, None, || Ok(())).is_err(), "the program may be restarting");
        }
        tokio::time::advance(FREE_TIME / 2).await;
        assert_eq!(attempts.bind(port, None, || Ok(())), Ok(()));
    }
}
