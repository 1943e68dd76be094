//! Readiness and liveness probes and the check for the primary, run from the node.

mod first_check;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    time::Duration,
};

use futures_util::future::join_all;
use smr_engine::{Container, ContainerEngine, ErrorClass, Health};
use smr_model::{ReasonCode, spec::HttpMethod};
use smr_reconcile::{ActionError, ActionErrorKind, Outcome, Probe, ProbeCheck, Rendered};
use smr_replicas::PrimaryCheck;
use tokio::{
    net::TcpStream,
    sync::broadcast::{self, error::RecvError},
    time::Instant,
};

use self::first_check::FirstCheck;
use crate::convert::{action_error, error_chain};

/// Initial and maximum delay between attempts.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// An effectively infinite timeout that can be added to an instant without overflow.
const MAX_TIMEOUT: Duration = Duration::from_hours(24 * 365);
/// The exit code of a shell that cannot find a program.
const COMMAND_NOT_FOUND: i64 = 127;
/// Timeout of a single readiness attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// A container on this node accepts or refuses a connection well within this time.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The reason that a probe attempt did not succeed.
enum ProbeError {
    /// The replica is not ready; try again.
    Retry(String),
    /// The engine's health check has not passed yet.
    Starting(Box<Container>),
    /// The engine's health check is failing, with this output.
    Unhealthy { output: String, command: Vec<String> },
    /// The engine runs no health check for the container.
    NoHealthcheck,
    /// The container has exited, or the engine is unreachable.
    ContainerGone(ActionError),
}

/// Tells the probes that wait for the engine's health check when to look at their container again.
pub(crate) struct ContainerChanges(broadcast::Sender<Option<String>>);

impl ContainerChanges {
    pub(crate) fn new() -> Self {
        Self(broadcast::Sender::new(256))
    }

    /// Announces an event of one container, or with `None` that events may have been missed.
    pub(crate) fn announce(&self, id: Option<&str>) {
        let _ = self.0.send(id.map(str::to_owned));
    }
}

/// Waits until the container may have changed.
async fn change_of(id: &str, changes: &mut broadcast::Receiver<Option<String>>) {
    loop {
        match changes.recv().await {
            Ok(Some(other)) if other != id => {}
            Ok(_) | Err(RecvError::Lagged(_)) => return,
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}

/// Runs the readiness probes in order, retrying each until it succeeds or times out.
pub(crate) async fn readiness(
    engine: &dyn ContainerEngine,
    id: &str,
    replica: &Rendered,
    changes: &ContainerChanges,
) -> Outcome {
    // Only a Swarm client's service has this liveness probe. Its image may or may not have a health
    // check, and its unhealthy containers are replaced.
    let has_healthcheck_liveness =
        replica.liveness.iter().any(|it| it.check == ProbeCheck::Healthcheck);
    // Without probes, the planner asks only if the image has a check.
    let of_image = [Probe {
        name: "healthcheck".to_owned(),
        check: ProbeCheck::Healthcheck,
        timeout: Duration::MAX,
        interval: Duration::ZERO,
        failures: 0,
    }];
    let probes = if replica.readiness.is_empty() { &of_image[..] } else { &replica.readiness };

    let mut changes = changes.0.subscribe();

    for probe in probes {
        // `Duration::MAX` means no timeout and would overflow.
        let deadline = Instant::now() + probe.timeout.min(MAX_TIMEOUT);
        let mut delay = MIN_RETRY_DELAY;
        let mut last_error = "no response".to_owned();
        let mut first_check = FirstCheck::new();
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return failed(engine, ReasonCode::ReadinessFailed, "readiness", probe, last_error)
                    .await;
            }

            // The engine announces the results of its own check, so only our own runs need a timer.
            let mut retry_at = deadline;
            match attempt(engine, id, probe, remaining.min(ATTEMPT_TIMEOUT)).await {
                Ok(()) => break,
                Err(ProbeError::ContainerGone(problem)) => return Outcome::Failed(problem),
                Err(ProbeError::NoHealthcheck) if has_healthcheck_liveness => break,
                Err(ProbeError::NoHealthcheck) => {
                    let why = "neither the definition nor the image has a `healthcheck`".to_owned();
                    return failed(engine, ReasonCode::ReadinessFailed, "readiness", probe, why)
                        .await;
                }
                Err(ProbeError::Starting(container)) => {
                    if first_check.passes(engine, &container, replica).await {
                        break;
                    }
                    "the engine has not reported the container as healthy yet"
                        .clone_into(&mut last_error);
                    retry_at = first_check.next_run().unwrap_or(deadline);
                }
                Err(ProbeError::Retry(why)) => {
                    last_error = why;
                    retry_at = Instant::now() + delay;
                    delay = delay.mul_f64(1.5).min(MAX_RETRY_DELAY);
                }
                Err(ProbeError::Unhealthy { output, command }) => {
                    last_error =
                        smr_reconcile::describe_failed_check(&output, &command, &replica.mask);
                    // With an explicit timeout, keep waiting for a recovery instead.
                    if probe.timeout == Duration::MAX {
                        let kind = if has_healthcheck_liveness {
                            ActionErrorKind::CheckFailed
                        } else {
                            ActionErrorKind::Unhealthy
                        };
                        let code = ReasonCode::Unhealthy;
                        return Outcome::Failed(ActionError { kind, code, message: last_error });
                    }
                }
            }

            let _ =
                tokio::time::timeout_at(retry_at.min(deadline), change_of(id, &mut changes)).await;
        }
    }
    Outcome::Done
}

/// Tries each port once. It counts as open if any address of the container accepts.
pub(crate) async fn connect(
    engine: &dyn ContainerEngine,
    id: &str,
    ports: &BTreeSet<u16>,
    published: &BTreeSet<u16>,
) -> Outcome {
    let (mut answers, mut on_loopback) = (BTreeMap::new(), BTreeSet::new());
    let Ok(container) = running_container(engine, id).await else {
        return Outcome::Connected(answers, on_loopback);
    };

    if let Some(pid) = container.pid.filter(|_| !published.is_empty())
        && let Some(listening) = crate::sockets::listening_ports(pid, &container.id).await
    {
        for &port in published {
            let is_reachable = listening.contains(&(port, crate::sockets::Scope::Any));
            answers.insert(port, is_reachable);
            on_loopback.extend(
                (!is_reachable && listening.contains(&(port, crate::sockets::Scope::Loopback)))
                    .then_some(port),
            );
        }
    }

    for address in container.addresses.into_values() {
        let closed: Vec<u16> =
            ports.iter().copied().filter(|port| answers.get(port) != Some(&true)).collect();
        answers.extend(
            join_all(closed.into_iter().map(|port| try_port(address, port)))
                .await
                .into_iter()
                .flatten(),
        );
    }
    Outcome::Connected(answers, on_loopback)
}

async fn try_port(address: IpAddr, port: u16) -> Option<(u16, bool)> {
    match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await.ok()? {
        Ok(_) => Some((port, true)),
        Err(error) => (error.kind() == io::ErrorKind::ConnectionRefused).then_some((port, false)),
    }
}

/// Runs each liveness probe once.
pub(crate) async fn liveness(engine: &dyn ContainerEngine, id: &str, probes: &[Probe]) -> Outcome {
    for probe in probes {
        match attempt(engine, id, probe, probe.timeout).await {
            Ok(()) | Err(ProbeError::NoHealthcheck) => {}
            // The engine starts its check over when it restarts.
            Err(ProbeError::Starting(_)) => {}
            Err(ProbeError::ContainerGone(problem)) => return Outcome::Failed(problem),
            Err(ProbeError::Unhealthy { .. }) => {
                let why = "the engine reports the container as unhealthy".to_owned();
                return failed(engine, ReasonCode::LivenessFailed, "liveness", probe, why).await;
            }
            Err(ProbeError::Retry(why)) => {
                return failed(engine, ReasonCode::LivenessFailed, "liveness", probe, why).await;
            }
        }
    }
    Outcome::Done
}

/// Repeats the check for the primary until it is dropped, and calls `report` with each new result.
///
/// A check that times out says nothing. If it cost a busy primary its clients, they could go to a former
/// one that has yet to notice. A primary that hangs loses them to its successor anyway.
pub(crate) async fn follow_primary(
    engine: &dyn ContainerEngine,
    PrimaryCheck { container, probe }: &PrimaryCheck,
    report: impl Fn(Result<(), String>),
) {
    let mut ticks = tokio::time::interval(probe.interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let mut last = None;
    loop {
        ticks.tick().await;
        let started = Instant::now();
        let result = match attempt(engine, container, probe, probe.timeout).await {
            Ok(()) => Ok(()),
            Err(_) if started.elapsed() >= probe.timeout => continue,
            // The controller learns of an exit by itself, and a container outlives a restart of its engine.
            Err(ProbeError::ContainerGone(_)) => continue,
            Err(ProbeError::Retry(why)) => Err(why),
            Err(_) => Err("its health check does not pass".to_owned()),
        };
        if last.replace(result.is_ok()) != Some(result.is_ok()) {
            report(result);
        }
    }
}

async fn failed(
    engine: &dyn ContainerEngine,
    code: ReasonCode,
    what: &str,
    probe: &Probe,
    mut why: String,
) -> Outcome {
    let is_from_host = !matches!(probe.check, ProbeCheck::Command(_));
    if is_from_host && engine.info().await.is_ok_and(|info| info.rootless) {
        why += "; the engine is rootless, so its containers are unreachable from the host: use a `command` check";
    }
    let within = match probe.timeout {
        Duration::MAX => String::new(),
        timeout => format!(" within {timeout:?}"),
    };
    let message = format!("{what} check `{}` did not succeed{within}: {why}", probe.name);
    Outcome::Failed(ActionError { kind: ActionErrorKind::CheckFailed, code, message })
}

async fn attempt(
    engine: &dyn ContainerEngine,
    id: &str,
    probe: &Probe,
    limit: Duration,
) -> Result<(), ProbeError> {
    match &probe.check {
        ProbeCheck::Command(command) => run_command(engine, id, command, limit).await,
        ProbeCheck::Tcp(port) => {
            let address = address(engine, id).await?;
            match tokio::time::timeout(limit, TcpStream::connect((address, *port))).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => Err(ProbeError::Retry(format!("port {port}: {error}"))),
                Err(_) => Err(ProbeError::Retry(format!("connection to port {port} timed out"))),
            }
        }
        ProbeCheck::Healthcheck => health(engine, id).await,
        ProbeCheck::Url { url, method, body } => {
            let url = url_of_container(engine, id, url).await?;
            // The URL may contain rendered secrets, so errors omit it.
            http_check(&url, *method, body, limit).await.map_err(ProbeError::Retry)
        }
    }
}

async fn run_command(
    engine: &dyn ContainerEngine,
    id: &str,
    command: &[String],
    limit: Duration,
) -> Result<(), ProbeError> {
    match engine.exec_check(id, command, limit).await {
        Ok(outcome) if outcome.timed_out => {
            Err(ProbeError::Retry(format!("command timed out after {limit:?}")))
        }
        Ok(outcome) if outcome.exit_code == 0 => Ok(()),
        Ok(outcome) if outcome.exit_code == COMMAND_NOT_FOUND => Err(ProbeError::Retry(format!(
            "command exited with code {COMMAND_NOT_FOUND}: the image lacks a program that it calls"
        ))),
        // Omit the output, which may echo secret arguments.
        Ok(outcome) => {
            Err(ProbeError::Retry(format!("command exited with code {}", outcome.exit_code)))
        }
        Err(error) => Err(match error.class() {
            ErrorClass::Unavailable | ErrorClass::NotFound | ErrorClass::Conflict => {
                ProbeError::ContainerGone(ActionError {
                    kind: ActionErrorKind::NotFound,
                    ..action_error(&error)
                })
            }
            _ => ProbeError::Retry(error_chain(&error)),
        }),
    }
}

/// Checks the status of the engine's own health check.
async fn health(engine: &dyn ContainerEngine, id: &str) -> Result<(), ProbeError> {
    let container = running_container(engine, id).await?;
    match container.health {
        Health::Healthy => Ok(()),
        Health::Starting => Err(ProbeError::Starting(Box::new(container))),
        Health::Unhealthy => {
            let command = crate::convert::health_command(&container);
            Err(ProbeError::Unhealthy { output: container.health_output, command })
        }
        Health::None => Err(ProbeError::NoHealthcheck),
    }
}

async fn running_container(
    engine: &dyn ContainerEngine,
    id: &str,
) -> Result<Container, ProbeError> {
    let gone = |message: String| {
        ProbeError::ContainerGone(ActionError {
            kind: ActionErrorKind::NotFound,
            code: ReasonCode::NotFound,
            message,
        })
    };
    match engine.inspect(id).await {
        Ok(Some(container)) if container.is_running() => Ok(container),
        Ok(_) => Err(gone("the container is not running".to_owned())),
        Err(error) => Err(ProbeError::ContainerGone(action_error(&error))),
    }
}

/// Returns the container's address as seen from the node, or loopback if it uses the host network.
async fn address(engine: &dyn ContainerEngine, id: &str) -> Result<IpAddr, ProbeError> {
    running_container(engine, id).await.map(|container| node_side_address(&container))
}

fn node_side_address(container: &Container) -> IpAddr {
    let bridge = container.addresses.get("bridge");
    let address = bridge.or_else(|| container.addresses.values().next());
    address.copied().unwrap_or(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST))
}

/// Parses a probe URL, replacing `localhost` and cluster-internal names with the container's
/// address.
async fn url_of_container(
    engine: &dyn ContainerEngine,
    id: &str,
    url: &str,
) -> Result<reqwest::Url, ProbeError> {
    let mut url: reqwest::Url = url
        .parse()
        .map_err(|_| ProbeError::Retry("the check's `url` is not a valid URL".to_owned()))?;
    let host = url.host_str().unwrap_or_default();
    if matches!(host, "localhost" | "127.0.0.1" | "[::1]") || host.ends_with(".private") {
        let address = address(engine, id).await?;
        if url.set_ip_host(address).is_err() {
            return Err(ProbeError::Retry(
                "cannot use the container's IP address in the check's `url`".to_owned(),
            ));
        }
    }
    Ok(url)
}

async fn http_check(
    url: &reqwest::Url,
    method: HttpMethod,
    body: &BTreeMap<String, String>,
    limit: Duration,
) -> Result<(), String> {
    let client = reqwest::Client::builder()
        .timeout(limit)
        .redirect(reqwest::redirect::Policy::none())
        // Probes connect by IP address, which container certificates are not issued for.
        .tls_danger_accept_invalid_certs(true)
        .tls_certs_only(std::iter::empty())
        .no_proxy()
        .build()
        .map_err(|error| error_chain(&error.without_url()))?;
    let mut request = match method {
        HttpMethod::Get => client.get(url.clone()),
        HttpMethod::Post => client.post(url.clone()),
    };
    if !body.is_empty() {
        request = request.json(body);
    }
    let response = request.send().await.map_err(|error| error_chain(&error.without_url()))?;
    let status = response.status();
    if status.is_success() { Ok(()) } else { Err(format!("responded with status {status}")) }
}
